//! The regions and zones of the voters: which of them may fail, and ineffective settings.

use std::collections::BTreeSet;

use muster_proto::v1::{FailureDomain, GroupStatus, Report};
use muster_text::escape::escape;

use super::{count, is_available, voters};

/// A kind of failure domain.
struct Kind {
    name: &'static str,
    domain_of: fn(&Report) -> &str,
}

const ZONE: Kind = Kind { name: "zone", domain_of: |voter| &voter.zone };
const REGION: Kind = Kind { name: "region", domain_of: |voter| &voter.region };

impl Kind {
    /// The kinds that apply: zones only if all voters are in one region.
    fn all(group: &GroupStatus) -> &'static [Kind] {
        let regions: BTreeSet<&str> = voters(group).map(REGION.domain_of).collect();
        if regions.len() > 1 { &[REGION] } else { &[ZONE, REGION] }
    }

    /// The names of the domains with a voter.
    fn domains<'a>(&self, group: &'a GroupStatus) -> BTreeSet<&'a str> {
        voters(group).map(self.domain_of).filter(|name| !name.is_empty()).collect()
    }

    fn voters_in<'a>(
        &self,
        group: &'a GroupStatus,
        domain: &str,
    ) -> impl Iterator<Item = &'a Report> {
        voters(group).filter(move |voter| (self.domain_of)(voter) == domain)
    }
}

pub(super) fn failure_domains(
    group: &GroupStatus,
    tolerated_failures: Option<u32>,
) -> Vec<FailureDomain> {
    let mut domains = Vec::new();
    for kind in Kind::all(group) {
        for name in kind.domains(group) {
            let available = count(kind.voters_in(group, name).filter(|voter| is_available(voter)));
            domains.push(FailureDomain {
                kind: kind.name.to_owned(),
                name: name.to_owned(),
                voters: count(kind.voters_in(group, name)),
                available,
                survivable: tolerated_failures.is_some_and(|tolerated| available <= tolerated),
            });
        }
    }
    domains
}

/// Settings of regions and roles that probably do not have the intended effect.
pub(super) fn warnings(group: &GroupStatus) -> Vec<String> {
    let mut warnings = Vec::new();
    if REGION.domains(group).len() == 2 {
        let text = "the voters are in two regions, so the loss of one of them stops the group: \
                    put a voter in a third region";
        warnings.push(text.to_owned());
    }
    for kind in Kind::all(group).iter().filter(|kind| !kind.domains(group).is_empty()) {
        warnings.extend(kind.voters_in(group, "").map(|Report { name, .. }| {
            format!("{name} has no --{}: it may fail together with others", kind.name)
        }));
    }
    for region in group.leader_preference.iter().flat_map(|it| &it.regions) {
        if !voters(group).any(|voter| voter.region == *region) {
            warnings.push(format!("the preferred region {} has no voter", escape(region)));
        }
    }
    warnings.extend(voters(group).filter(|it| it.observer_only).map(|Report { name, .. }| {
        format!(
            "{name} runs with --role observer, but stays a voter until it is replaced or removed"
        )
    }));
    warnings
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::LeaderPreference;

    use super::super::tests::{group, report};
    use super::*;

    #[test]
    fn ineffective_settings_have_warnings() {
        let voter = |(name, region): (&str, &str)| Report {
            region: region.to_owned(),
            ..report(name, Some("r0"))
        };
        let mut group = group([("r0", "eu"), ("r1", "us"), ("r2", "")].map(voter).to_vec());
        group.replicas[1].observer_only = true;
        let regions = vec!["ap".to_owned(), "eu".to_owned()];
        group.leader_preference = Some(LeaderPreference { regions, interval_seconds: 1 });
        let warnings = warnings(&group);
        let starts =
            ["the voters are in two", "r2 has no --region", "the preferred region ap", "r1 runs"];
        assert_eq!(warnings.len(), starts.len(), "{warnings:?}");
        assert!(warnings.iter().zip(starts).all(|(text, start)| text.starts_with(start)));
    }
}
