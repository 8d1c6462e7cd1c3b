//! The regions, zones and nodes of the voters: which of them may fail, and ineffective settings.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use muster_proto::v1::{FailureDomain, GroupStatus, HealthFinding, Report};
use muster_text::escape::escape;

use super::findings::{self, notice};
use super::{Redundancy, count, voters};
use crate::shell::quote;

/// A kind of failure domain.
struct Kind {
    name: &'static str,
    domain_of: fn(&Report) -> &str,
}

const NODE: Kind = Kind { name: "node", domain_of: node_of };
const ZONE: Kind = Kind { name: "zone", domain_of: |voter| &voter.zone };
const REGION: Kind = Kind { name: "region", domain_of: |voter| &voter.region };

/// Empty if it is unknown. Replicas with loopback addresses share a machine on purpose.
fn node_of(voter: &Report) -> &str {
    if let Some(status) = &voter.status
        && !status.node.is_empty()
    {
        return &status.node;
    }
    let host =
        voter.peer_address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
    let is_local = host == "localhost"
        || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified());
    if is_local { "" } else { host }
}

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

    /// By the name of the domain and its region, because two regions may use the same names.
    fn voters_by_domain<'a>(
        &self,
        group: &'a GroupStatus,
    ) -> BTreeMap<(&'a str, &'a str), Vec<&'a Report>> {
        let mut domains = BTreeMap::<_, Vec<&Report>>::new();
        for voter in voters(group).filter(|voter| !(self.domain_of)(voter).is_empty()) {
            let key = ((self.domain_of)(voter), voter.region.as_str());
            domains.entry(key).or_default().push(voter);
        }
        domains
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
    redundancy: &Redundancy<'_>,
    tolerated_failures: Option<u32>,
) -> Vec<FailureDomain> {
    let mut domains = Vec::new();
    for kind in [&NODE].into_iter().chain(Kind::all(group)) {
        for ((name, _), sharing) in kind.voters_by_domain(group) {
            // The failure of a node with one voter is that of any replica.
            if kind.name == NODE.name && sharing.len() == 1 {
                continue;
            }
            let available = count(sharing.iter().filter(|voter| redundancy.counts(voter)));
            domains.push(FailureDomain {
                kind: kind.name.to_owned(),
                name: name.to_owned(),
                voters: count(sharing.iter()),
                available,
                survivable: tolerated_failures.is_some_and(|tolerated| available <= tolerated),
            });
        }
    }
    domains
}

/// The nodes and zones with several voters whose failure would cost the quorum, even if all other voters run.
pub(super) fn single_points_of_failure(group: &GroupStatus, quorum: u32) -> Vec<HealthFinding> {
    let total = count(voters(group));
    let mut found = Vec::new();
    for (kind, label) in [(NODE, findings::SHARED_NODE), (ZONE, findings::SHARED_ZONE)] {
        for ((domain, _), sharing) in kind.voters_by_domain(group) {
            let [_, .., last] = sharing.as_slice() else { continue };
            if total - count(sharing.iter()) >= quorum {
                continue;
            }
            let names: Vec<&str> = sharing.iter().map(|voter| voter.name.as_str()).collect();
            let text = format!(
                "the voters {names} share the {kind} {domain}, whose failure would stop the group: move {last} to another {kind}",
                names = names.join(", "),
                kind = kind.name,
                domain = escape(domain),
                last = last.name,
            );
            if voters(group).all(|voter| voter.status.is_some()) {
                found.push(HealthFinding { command: command_to_move(last), ..notice(label, text) });
            } else {
                let text = format!("{text} once all voters respond, or it may cost the quorum");
                found.push(notice(label, text));
            }
        }
    }
    found
}

/// If there are several regions, the one whose loss would cost the quorum.
pub(super) fn indispensable_region(group: &GroupStatus, quorum: u32) -> Option<HealthFinding> {
    let regions = REGION.domains(group);
    let total = count(voters(group));
    let (held, largest) =
        regions.iter().map(|it| (count(REGION.voters_in(group, it)), it)).max()?;

    if regions.len() == 2 {
        return Some(notice(findings::LAYOUT, findings::TWO_REGIONS.to_owned()));
    }
    if regions.len() < 2 || total - held >= quorum {
        return None;
    }
    let text = format!(
        "the region {} has {held} of {total} voters, so its loss would stop the group: \
         move a voter to another region",
        escape(largest)
    );
    Some(notice(findings::SHARED_REGION, text))
}

fn command_to_move(voter: &Report) -> String {
    if voter.status.as_ref().is_some_and(|status| status.is_pod) {
        return format!("kubectl delete pod {}", quote(&voter.name));
    }
    // With this token, a replica of the same name on another host replaces it.
    "muster replica token".to_owned()
}

/// Settings of regions and roles that probably do not have the intended effect.
pub(super) fn warnings(group: &GroupStatus) -> Vec<String> {
    let mut warnings = Vec::new();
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
    fn a_node_or_zone_that_the_quorum_depends_on_is_reported() {
        let findings = |places: &[(&str, &str)]| {
            let voter = |(number, (node, zone)): (usize, &(&str, &str))| {
                let mut voter = report(&format!("r{number}"), Some("r0"));
                voter.peer_address = format!("127.0.0.1:{number}");
                voter.zone = (*zone).to_owned();
                voter.status.as_mut().unwrap().node = (*node).to_owned();
                voter.status.as_mut().unwrap().is_pod = true;
                voter
            };
            let health =
                super::super::evaluate(&group(places.iter().enumerate().map(voter).collect()));
            assert_eq!(health.problems, [""; 0]);
            health
                .findings
                .iter()
                .map(|it| format!("{}: {}", it.kind, it.command))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            findings(&[("x", ""), ("y", ""), ("x", "")]),
            ["shared_node: kubectl delete pod r2"]
        );
        assert_eq!(
            findings(&[("x", "1"), ("y", "1"), ("z", "2")]),
            ["shared_zone: kubectl delete pod r1"]
        );
        assert_eq!(findings(&[("x", ""), ("x", ""), ("y", ""), ("y", ""), ("z", "")]), [""; 0]);
        assert_eq!(findings(&[("", ""); 3]), [""; 0]);
        assert_eq!(findings(&[("x", "1")]), [""; 0]);
    }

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
        let starts = ["r2 has no --region", "the preferred region ap", "r1 runs"];
        assert_eq!(warnings.len(), starts.len(), "{warnings:?}");
        assert!(warnings.iter().zip(starts).all(|(text, start)| text.starts_with(start)));
    }

    #[test]
    fn a_region_that_the_quorum_needs_is_reported() {
        for (regions, expected) in [
            (["eu"; 5], None),
            (["eu", "eu", "us", "us", "ap"], None),
            (["eu", "eu", "eu", "us", "ap"], Some(findings::SHARED_REGION)),
            (["eu", "eu", "eu", "us", "us"], Some(findings::LAYOUT)),
        ] {
            let voter = |region: &str| Report { region: region.to_owned(), ..report("r", None) };
            let found = indispensable_region(&group(regions.map(voter).to_vec()), 3);
            assert!(found.iter().all(findings::is_indispensable_region));
            assert_eq!(found.map(|finding| finding.kind).as_deref(), expected, "{regions:?}");
        }
    }
}
