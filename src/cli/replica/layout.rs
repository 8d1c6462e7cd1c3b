//! Which failures a group survives now, with the regions and zones of its voters.

use std::collections::BTreeMap;

use muster_proto::muster::v1::{GroupStatus, Report};
use muster_text::escape::escape;
use serde_json::{Value, json};

use super::health::is_available;

/// The further failures after which a majority of the voters is still available.
#[derive(Debug)]
pub(crate) struct Layout {
    voters: usize,
    available: usize,
    /// The regions; the zones, if all voters are in one region. Empty if no voter has either.
    domains: Vec<FailureDomain>,
    /// The names of the voters without a region or zone, while others have one.
    unplaced: Vec<String>,
}

#[derive(Debug)]
struct FailureDomain {
    /// `region` or `zone`.
    kind: &'static str,
    name: String,
    voters: usize,
    available: usize,
}

impl Layout {
    pub(crate) fn of(group: &GroupStatus) -> Layout {
        let voters: Vec<&Report> = group.replicas.iter().filter(|it| it.voter).collect();
        let is_one_region = voters.iter().all(|it| voters.iter().all(|to| to.region == it.region));
        let mut layout = Layout {
            voters: voters.len(),
            available: count_available(&voters),
            domains: Vec::new(),
            unplaced: Vec::new(),
        };
        if is_one_region {
            layout.add_domains("zone", voters.iter().map(|it| (&it.zone, *it)));
        }
        layout.add_domains("region", voters.iter().map(|it| (&it.region, *it)));
        layout
    }

    fn add_domains<'a>(
        &mut self,
        kind: &'static str,
        voters: impl Iterator<Item = (&'a String, &'a Report)>,
    ) {
        let mut by_name: BTreeMap<&str, Vec<&Report>> = BTreeMap::new();
        for (domain, voter) in voters {
            by_name.entry(domain).or_default().push(voter);
        }
        let unplaced = by_name.remove("");
        if !by_name.is_empty() {
            let missing = unplaced.into_iter().flatten();
            self.unplaced.extend(missing.map(|voter| format!("{} has no --{kind}", voter.name)));
        }
        self.domains.extend(by_name.into_iter().map(|(name, voters)| FailureDomain {
            kind,
            name: escape(name).into_owned(),
            voters: voters.len(),
            available: count_available(&voters),
        }));
    }

    /// How many more voters may fail; `None` without a quorum.
    fn tolerated_voters(&self) -> Option<usize> {
        self.available.checked_sub(self.voters / 2 + 1)
    }

    fn survives(&self, domain: &FailureDomain) -> bool {
        self.tolerated_voters().is_some_and(|tolerated| domain.available <= tolerated)
    }

    /// Such as `any one replica; region eu: yes; region us: no, it has 2 of 3 voters`.
    pub(crate) fn text(&self) -> String {
        let (further, available) =
            if self.available < self.voters { ("further ", "available ") } else { ("", "") };
        let replicas = match self.tolerated_voters() {
            None => return "nothing, the group has no quorum".to_owned(),
            Some(0) => format!("no {further}failure of a voter"),
            Some(1) => format!("any one {further}replica"),
            Some(count) => format!("any {count} {further}replicas"),
        };
        let domains = self.domains.iter().map(|it| {
            let FailureDomain { kind, name, available: own, .. } = it;
            if self.survives(it) {
                format!("{kind} {name}: yes")
            } else {
                format!("{kind} {name}: no, it has {own} of {} {available}voters", self.available)
            }
        });
        std::iter::once(replicas).chain(domains).collect::<Vec<_>>().join("; ")
    }

    pub(crate) fn to_json(&self) -> Value {
        let domains = self.domains.iter().map(|it| {
            json!({
                "kind": it.kind, "name": it.name, "voters": it.voters, "survives": self.survives(it),
            })
        });
        json!({ "replicas": self.tolerated_voters().unwrap_or(0), "domains": domains.collect::<Vec<_>>() })
    }
}

fn count_available(voters: &[&Report]) -> usize {
    voters.iter().filter(|voter| is_available(voter)).count()
}

/// Settings of regions and roles that probably do not have the intended effect.
pub(super) fn warnings(group: &GroupStatus) -> Vec<String> {
    let layout = Layout::of(group);
    let mut warnings = Vec::new();
    if layout.domains.iter().filter(|it| it.kind == "region").count() == 2 {
        let text = "the voters are in two regions, so the loss of one of them stops the group: \
                    put a voter in a third region";
        warnings.push(text.to_owned());
    }
    let unplaced = layout.unplaced.iter();
    warnings.extend(unplaced.map(|voter| format!("{voter}: it may fail together with others")));
    let voters = || group.replicas.iter().filter(|it| it.voter);
    for region in group.leader_preference.iter().flat_map(|it| &it.regions) {
        if !voters().any(|voter| voter.region == *region) {
            warnings.push(format!("the preferred region {} has no voter", escape(region)));
        }
    }
    warnings.extend(voters().filter(|it| it.observer_only).map(|Report { name, .. }| {
        format!(
            "{name} runs with --role observer, but stays a voter until it is replaced or removed"
        )
    }));
    warnings
}

#[cfg(test)]
mod tests {
    use muster_proto::muster::v1::LeaderPreference;

    use super::super::health::tests::{group, report};
    use super::*;

    /// Voters at `REGION` or `REGION/ZONE`.
    fn placed(places: &[&str]) -> GroupStatus {
        let voter = |(number, place): (usize, &&str)| {
            let (region, zone) = place.split_once('/').unwrap_or((place, ""));
            let (region, zone) = (region.to_owned(), zone.to_owned());
            Report { region, zone, ..report(&format!("r{number}"), Some("r0")) }
        };
        group(places.iter().enumerate().map(voter).collect())
    }

    #[test]
    fn a_domain_may_fail_if_it_has_a_minority_of_the_voters() {
        for (places, text) in [
            (&[""][..], "no failure of a voter"),
            (&["", "", ""], "any one replica"),
            (
                &["eu", "us", "us"],
                "any one replica; region eu: yes; region us: no, it has 2 of 3 voters",
            ),
            (
                &["eu/a", "eu/b", "us/a", "us/b", "ap/a"],
                "any 2 replicas; region ap: yes; region eu: yes; region us: yes",
            ),
            (
                &["eu", "eu", "us", "ap"],
                "any one replica; region ap: yes; region eu: no, it has 2 of 4 voters; region us: yes",
            ),
            (
                &["eu/a", "eu/b", "eu/b"],
                "any one replica; zone a: yes; zone b: no, it has 2 of 3 voters; region eu: no, it \
                 has 3 of 3 voters",
            ),
        ] {
            assert_eq!(Layout::of(&placed(places)).text(), text);
        }
    }

    #[test]
    fn voters_that_are_down_count_as_failed() {
        let mut group = placed(&["eu", "eu", "us", "us", "ap"]);
        for (down, text) in [
            (
                4,
                "any one further replica; region ap: yes; region eu: no, it has 2 of 4 available \
                 voters; region us: no, it has 2 of 4 available voters",
            ),
            (
                3,
                "no further failure of a voter; region ap: yes; region eu: no, it has 2 of 3 \
                 available voters; region us: no, it has 1 of 3 available voters",
            ),
            (2, "nothing, the group has no quorum"),
        ] {
            group.replicas[down].status = None;
            let layout = Layout::of(&group);
            assert_eq!(layout.text(), text);
            let can_lose = super::super::health::evaluate(&group).tolerated_failures();
            assert_eq!(layout.to_json()["replicas"], can_lose);
        }
        assert_eq!(Layout::of(&group).to_json()["domains"][0]["survives"], false);
    }

    #[test]
    fn a_voter_that_the_leader_does_not_hear_counts_as_failed() {
        let mut group = placed(&["", "", ""]);
        group.replicas[2].status.as_mut().unwrap().problem_labels = vec!["unheard".to_owned()];
        assert_eq!(Layout::of(&group).text(), "no further failure of a voter");
    }

    #[test]
    fn observers_are_no_part_of_the_layout() {
        let mut group = placed(&["eu", "eu", "eu", "us"]);
        group.replicas[3].voter = false;
        assert_eq!(
            Layout::of(&group).text(),
            "any one replica; region eu: no, it has 3 of 3 voters"
        );
        assert!(warnings(&group).is_empty());
    }

    #[test]
    fn ineffective_settings_have_warnings() {
        let mut group = placed(&["eu", "us", ""]);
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
