//! Presents the health of a group, which the server evaluates.

use muster_proto::v1::{FailureDomain, GroupHealth, GroupStatus, HealthLevel};
use muster_text::escape::escape;
use muster_views::group_health;
use serde::Serialize;

use crate::output::{Exit, Failure};

/// The health in a response. That of the server has priority over an evaluation here.
pub fn health_of(group: &GroupStatus) -> GroupHealth {
    group.health.clone().unwrap_or_else(|| group_health::evaluate(group))
}

pub(crate) fn level_name(health: &GroupHealth) -> &'static str {
    match health.level() {
        HealthLevel::Healthy => "healthy",
        HealthLevel::Degraded | HealthLevel::Unspecified => "degraded",
        HealthLevel::Down => "down",
    }
}

/// Fails with the exit code for the health, unless the group is healthy.
pub(crate) fn require_healthy(health: &GroupHealth) -> Result<(), Failure> {
    let exit = match health.level() {
        HealthLevel::Healthy => return Ok(()),
        HealthLevel::Degraded | HealthLevel::Unspecified => Exit::Degraded,
        HealthLevel::Down => Exit::Down,
    };
    Err(Failure::new(format!("the group is {}", level_name(health))).exit(exit))
}

/// Such as `any one replica; region eu: yes; region us: no, it has 2 of 3 voters`.
pub(crate) fn survives_text(health: &GroupHealth) -> String {
    let (further, available) =
        if health.available < health.voters { ("further ", "available ") } else { ("", "") };
    let replicas = match health.tolerated_failures {
        None => return "nothing, the group has no quorum".to_owned(),
        Some(0) => format!("no {further}failure of a voter"),
        Some(1) => format!("any one {further}replica"),
        Some(count) => format!("any {count} {further}replicas"),
    };
    let domains = health.failure_domains.iter().map(|domain| {
        let kind = &domain.kind;
        let name = escape(&domain.name);
        let own = domain.available;
        if domain.survivable {
            format!("{kind} {name}: yes")
        } else {
            format!("{kind} {name}: no, it has {own} of {} {available}voters", health.available)
        }
    });
    std::iter::once(replicas).chain(domains).collect::<Vec<_>>().join("; ")
}

#[derive(Serialize)]
pub(crate) struct SurvivesJson {
    replicas: u32,
    domains: Vec<DomainJson>,
}

#[derive(Serialize)]
struct DomainJson {
    kind: String,
    name: String,
    voters: u32,
    survives: bool,
}

pub(crate) fn survives_json(health: &GroupHealth) -> SurvivesJson {
    let domain = |it: &FailureDomain| DomainJson {
        kind: it.kind.clone(),
        name: escape(&it.name).into_owned(),
        voters: it.voters,
        survives: it.survivable,
    };
    let domains = health.failure_domains.iter().map(domain).collect();
    SurvivesJson { replicas: health.tolerated_failures(), domains }
}

#[cfg(test)]
pub(crate) mod tests {
    use muster_proto::v1::{Disk, ReplicaStatus, Report, Role};

    use super::*;
    use crate::output;

    /// A replica that follows `leader` in term 3, or does not respond.
    pub(crate) fn report(name: &str, leader: Option<&str>) -> Report {
        let role = if leader == Some(name) { Role::Leader } else { Role::Follower };
        let status = leader.map(|leader| ReplicaStatus {
            id: name.to_owned(),
            name: name.to_owned(),
            role: role.into(),
            leader: leader.to_owned(),
            term: 3,
            commit_index: 20_000,
            applied_index: 20_000,
            last_index: 20_001,
            version: "0.1.0".to_owned(),
            leader_seen_ms: Some(4_000),
            disk: Disk::Sound.into(),
            ..ReplicaStatus::default()
        });
        Report {
            id: name.to_owned(),
            name: name.to_owned(),
            peer_address: format!("{name}:31659"),
            voter: true,
            silence: if status.is_some() { String::new() } else { "no connection".to_owned() },
            status,
            ..Report::default()
        }
    }

    /// Without the health, which [`health_of`] then evaluates.
    pub(crate) fn group(replicas: Vec<Report>) -> GroupStatus {
        GroupStatus { group: "ab".repeat(16), replicas, ..GroupStatus::default() }
    }

    /// Voters at `REGION` or `REGION/ZONE`.
    fn placed(places: &[&str]) -> GroupStatus {
        let voter = |(number, place): (usize, &&str)| {
            let (region, zone) = place.split_once('/').unwrap_or((place, ""));
            let region = region.to_owned();
            let zone = zone.to_owned();
            Report { region, zone, ..report(&format!("r{number}"), Some("r0")) }
        };
        group(places.iter().enumerate().map(voter).collect())
    }

    #[test]
    fn the_evaluation_of_the_server_has_priority() {
        let mut group = placed(&[""]);
        require_healthy(&health_of(&group)).unwrap();
        // A level that a later release has added.
        group.health = Some(GroupHealth { level: 99, ..GroupHealth::default() });
        let degraded = Failure::new("the group is degraded").exit(Exit::Degraded);
        assert_eq!(require_healthy(&health_of(&group)), Err(degraded));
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
            assert_eq!(survives_text(&health_of(&placed(places))), text);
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
            let health = health_of(&group);
            assert_eq!(survives_text(&health), text);
            assert_eq!(output::to_json(survives_json(&health))["replicas"], u32::from(down == 4));
        }
        assert_eq!(
            output::to_json(survives_json(&health_of(&group)))["domains"][0]["survives"],
            false
        );
    }

    #[test]
    fn a_voter_that_the_leader_does_not_hear_counts_as_failed() {
        let mut group = placed(&["", "", ""]);
        group.replicas[2].status.as_mut().unwrap().problem_labels = vec!["unheard".to_owned()];
        assert_eq!(survives_text(&health_of(&group)), "no further failure of a voter");
    }

    #[test]
    fn observers_are_no_part_of_the_layout() {
        let mut group = placed(&["eu", "eu", "eu", "us"]);
        group.replicas[3].voter = false;
        assert_eq!(
            survives_text(&health_of(&group)),
            "any one replica; region eu: no, it has 3 of 3 voters"
        );
        assert!(health_of(&group).notices.is_empty());
    }
}
