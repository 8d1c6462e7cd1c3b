//! Evaluates the health of a group from the status of its replicas.

pub mod findings;
mod layout;
mod leader;
mod redundancy;

use std::collections::BTreeMap;

use muster_proto::v1::{
    Expiry, GroupHealth, GroupStatus, HealthEffect, HealthFinding, HealthLevel, ReplicaStatus,
    Report,
};
use muster_replica::health::{ProblemKind, Scope};
use muster_system::saturating_cast;
use muster_text::{format_duration, format_seconds, rounded_seconds};

use self::findings::{notice, problem};
pub use self::leader::confirmed_leader;
use self::leader::{leader_id, leader_with_quorum};
pub use self::redundancy::Redundancy;
use crate::shell::quote;

/// The number of entries that a replica may be behind the leader.
const LAG_MAX: u64 = 10_000;

/// A notice is given this many seconds before something expires.
const EXPIRY_NOTICE_SECONDS: i64 = 30 * 24 * 60 * 60;

/// The values of [`Expiry::what`] for the two things that all replicas report.
const LICENSE: &str = "the license";
const PUBLIC_CERTIFICATE: &str = muster_replica::Expiry::PUBLIC_CERTIFICATE;

/// The value of `group.health`. It depends only on the other fields.
pub fn evaluate(group: &GroupStatus) -> GroupHealth {
    let total = count(voters(group));
    let responding = count(voter_statuses(group));
    let quorum = quorum(group);
    let leader = leader_with_quorum(group);
    let leader_id = leader_id(group);
    let redundancy = Redundancy::of(group);

    let mut findings = Vec::new();
    if leader_id.is_none() {
        let text = if responding < quorum {
            format!("{responding} of {total} voters respond, {quorum} are needed for a quorum")
        } else {
            "no leader is recognized by a majority of the voters".to_owned()
        };
        findings.push(problem(findings::NO_QUORUM, text));
        findings.extend(newest_data(group));
    }
    let absent = group.replicas.iter().filter_map(|report| {
        replica_problem(report, leader).or_else(|| redundancy.unexplained_shortfall(report))
    });
    findings.extend(absent.map(|text| problem(findings::REPLICA_ABSENT, text)));
    findings.extend(
        redundancy.broken_links().into_iter().map(|text| problem(findings::BROKEN_LINK, text)),
    );
    findings.extend(with_replica_names(group, own_problems, problem));
    let closed = license_key_problems(group).into_iter();
    findings.extend(closed.map(|text| problem(findings::DATA_KEY, text)));
    findings.extend(leader.into_iter().flat_map(group_problems));
    findings.extend(leader.and_then(|leader| copy_seen_by_follower(group, leader)));

    findings.extend(expiries(group));
    findings.extend(with_replica_names(group, own_notices, notice));
    findings.extend(layout::indispensable_region(group, quorum));
    findings.extend(layout::warnings(group).into_iter().map(|text| notice(findings::LAYOUT, text)));
    findings.extend(layout::single_points_of_failure(group, quorum));
    if leader.is_some_and(|leader| leader.quarantined) {
        let text = "in quarantine after a restore: run muster restore status";
        findings.push(problem(findings::QUARANTINE, text.to_owned()));
    }

    let is_degraded = findings.iter().any(|finding| finding.effect() == HealthEffect::Degrades);
    let level = match leader_id {
        None => HealthLevel::Down,
        Some(_) if is_degraded => HealthLevel::Degraded,
        Some(_) => HealthLevel::Healthy,
    };
    let (notices, problems): (Vec<_>, Vec<_>) =
        findings.iter().partition(|finding| finding.effect() == HealthEffect::Notice);
    let texts = |findings: Vec<&HealthFinding>| findings.iter().map(|it| it.text.clone()).collect();

    let counted = count(voters(group).filter(|voter| redundancy.counts(voter)));
    // A confirmed leader has a quorum, but it is unknown in which failure domains.
    let available = if group.confirmed_leader.is_some() { counted.max(quorum) } else { counted };
    let tolerated_failures = available.checked_sub(quorum);
    GroupHealth {
        level: level.into(),
        problems: texts(problems),
        notices: texts(notices),
        findings,
        leader: leader_id.map(str::to_owned),
        voters: total,
        quorum,
        responding,
        available,
        tolerated_failures,
        failure_domains: layout::failure_domains(group, &redundancy, counted.checked_sub(quorum)),
        license_seconds_left: license_seconds_left(group),
    }
}

fn voters(group: &GroupStatus) -> impl Iterator<Item = &Report> {
    group.replicas.iter().filter(|report| report.voter)
}

/// The statuses of the voters that respond.
fn voter_statuses(group: &GroupStatus) -> impl Iterator<Item = &ReplicaStatus> {
    voters(group).filter_map(|report| report.status.as_ref())
}

fn quorum(group: &GroupStatus) -> u32 {
    count(voters(group)) / 2 + 1
}

/// If outdated voters prevent a quorum for good: the replica from which to recover the group.
fn newest_data(group: &GroupStatus) -> Option<HealthFinding> {
    let usable = count(voters(group).filter(|voter| !voter.has_outdated_data));
    if usable > count(voters(group)) / 2 {
        return None;
    }
    let statuses = group.replicas.iter().filter_map(|report| report.status.as_ref());
    let name = &statuses.max_by_key(|status| (status.commit_index, status.last_index))?.name;
    let text = format!(
        "{name} has the newest data: do not revert or empty it; stop the other replicas first, then {name}, \
         and recover the group from it, as the runbook \"Restored volumes\" describes"
    );
    let command = format!("muster recover force-new-group --data DIR --survivor {}", quote(name));
    Some(HealthFinding { command, ..problem(findings::NEWEST_DATA, text) })
}

/// A copy with an empty data directory may ask only one replica to join.
fn copy_seen_by_follower(group: &GroupStatus, leader: &ReplicaStatus) -> Option<HealthFinding> {
    let copy_at = |status| {
        labelled_problems(status).find(|(label, _)| *label == ProblemKind::CopyRunning.label())
    };
    if copy_at(leader).is_some() {
        return None;
    }
    let (label, text) =
        group.replicas.iter().flat_map(|report| &report.status).find_map(copy_at)?;
    Some(problem(label, text.to_owned()))
}

fn count(items: impl Iterator) -> u32 {
    saturating_cast::<u32>(items.count())
}

fn replica_problem(report: &Report, leader: Option<&ReplicaStatus>) -> Option<String> {
    let name = &report.name;
    let Some(status) = &report.status else {
        return Some(format!("{name} does not respond: {}", report.silence));
    };
    if status.draining {
        return Some(format!("{name} is shutting down"));
    }
    let leader = leader?;
    if status.id != leader.id && status.leader != leader.id {
        let seen = status
            .leader_seen_ms
            .map_or_else(|| "never".to_owned(), |ms| format!("{} ago", format_duration(ms)));
        return Some(format!("{name} does not follow the leader; last contact: {seen}"));
    }
    let lag = leader.commit_index.saturating_sub(status.applied_index);
    (lag > LAG_MAX).then(|| format!("{name} is {lag} entries behind"))
}

/// The label and the text of a problem or a notice.
type Labelled<'a> = (&'a str, &'a str);

fn labelled_problems(status: &ReplicaStatus) -> impl Iterator<Item = Labelled<'_>> {
    status.problem_labels.iter().map(String::as_str).zip(status.problems.iter().map(String::as_str))
}

fn own_problems(status: &ReplicaStatus) -> Vec<Labelled<'_>> {
    let is_own =
        |label: &str| matches!(findings::scope(label), Scope::Replica | Scope::ExternalFromReplica);
    labelled_problems(status).filter(|(label, _)| is_own(label)).collect()
}

fn own_notices(status: &ReplicaStatus) -> Vec<Labelled<'_>> {
    let labels = status.notice_labels.iter().map(String::as_str).chain(std::iter::repeat(""));
    labels.zip(status.notices.iter().map(String::as_str)).collect()
}

/// Each text of the replicas once, after the names of those that report it.
fn with_replica_names(
    group: &GroupStatus,
    reported: fn(&ReplicaStatus) -> Vec<Labelled<'_>>,
    finding: fn(&str, String) -> HealthFinding,
) -> Vec<HealthFinding> {
    let mut lines: Vec<(Labelled<'_>, Vec<&str>)> = Vec::new();
    for report in &group.replicas {
        for line in report.status.iter().flat_map(reported) {
            match lines.iter_mut().find(|(known, _)| *known == line) {
                Some((_, names)) => names.push(&report.name),
                None => lines.push((line, vec![&report.name])),
            }
        }
    }

    let lines = lines.into_iter();
    lines
        .map(|((label, text), names)| finding(label, format!("{}: {text}", names.join(", "))))
        .collect()
}

fn group_problems(leader: &ReplicaStatus) -> impl Iterator<Item = HealthFinding> {
    labelled_problems(leader)
        .filter(|(label, _)| matches!(findings::scope(label), Scope::Group | Scope::External))
        .map(|(label, text)| problem(label, text.to_owned()))
}

/// What has expired, and what will soon. What all replicas report is listed once.
fn expiries(group: &GroupStatus) -> Vec<HealthFinding> {
    let mut by_subject = BTreeMap::new();
    for report in &group.replicas {
        for Expiry { what, seconds_left, warning_seconds } in
            report.status.iter().flat_map(|it| &it.expiries)
        {
            let (kind, subject) = match what.as_str() {
                LICENSE => (findings::LICENSE_EXPIRY, what.clone()),
                PUBLIC_CERTIFICATE => (findings::PUBLIC_CERTIFICATE_EXPIRY, what.clone()),
                _ => (findings::CERTIFICATE_EXPIRY, format!("{what} of {}", report.name)),
            };
            let notice_seconds =
                if *warning_seconds == 0 { EXPIRY_NOTICE_SECONDS } else { *warning_seconds };

            if *seconds_left <= 0 {
                let finding = problem(kind, format!("{subject} has expired: renew it"));
                by_subject.insert(subject, finding);
            } else if *seconds_left <= notice_seconds {
                let left = format_seconds(rounded_seconds(seconds_left.unsigned_abs()));
                let finding = notice(kind, format!("{subject} expires in {left}: renew it"));
                by_subject.entry(subject).or_insert(finding);
            }
        }
    }
    by_subject.into_values().collect()
}

/// Seconds until the license expires; none if there is no license.
fn license_seconds_left(group: &GroupStatus) -> Option<i64> {
    let expiries = group.replicas.iter().flat_map(|it| &it.status).flat_map(|it| &it.expiries);
    expiries.filter(|it| it.what == LICENSE).map(|it| it.seconds_left).min()
}

fn license_key_problems(group: &GroupStatus) -> Vec<String> {
    let statuses = || group.replicas.iter().filter_map(|it| Some((&it.name, it.status.as_ref()?)));
    let closed: Vec<_> = statuses().filter(|(_, status)| status.license_closed).collect();
    if !closed.is_empty() && closed.len() == statuses().count() {
        let text = "no replica can decrypt the license, so heartbeats fail: configure the previous \
                    data key, or activate the license again";
        return vec![text.to_owned()];
    }
    let problem = |name| {
        format!(
            "{name} cannot decrypt the license, so heartbeats fail: set --data-key-file to that of \
             the other replicas"
        )
    };
    closed.into_iter().map(|(name, _)| problem(name)).collect()
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::{Disk, Role};

    use super::*;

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

    /// A follower of `a` with a problem.
    fn report_with(name: &str, problem: ProblemKind) -> Report {
        let mut report = report(name, Some("a"));
        let status = report.status.as_mut().unwrap();
        status.problems = vec![format!("{problem:?}")];
        status.problem_labels = vec![problem.label().to_owned()];
        report
    }

    pub(crate) fn group(replicas: Vec<Report>) -> GroupStatus {
        GroupStatus { group: "ab".repeat(16), replicas, ..GroupStatus::default() }
    }

    fn health_and_problems(replicas: Vec<Report>) -> (HealthLevel, Vec<String>) {
        let health = evaluate(&group(replicas));
        (health.level(), health.problems)
    }

    #[test]
    fn a_group_with_one_leader_is_healthy() {
        let all = vec![report("a", Some("a")), report("b", Some("a")), report("c", Some("a"))];
        let health = evaluate(&group(all));
        assert_eq!(health.level(), HealthLevel::Healthy);
        assert_eq!(health.leader.as_deref(), Some("a"));
        assert_eq!((health.quorum, health.tolerated_failures), (2, Some(1)));
    }

    #[test]
    fn unreachable_or_lagging_replicas_degrade_the_group() {
        let with = |third: Report| {
            health_and_problems(vec![report("a", Some("a")), report("b", Some("a")), third])
        };
        let (health, problems) = with(report("c", None));
        assert_eq!(health, HealthLevel::Degraded);
        assert_eq!(problems, ["c does not respond: no connection"]);
        let (health, problems) = with(report("c", Some("x")));
        assert_eq!(health, HealthLevel::Degraded);
        assert_eq!(problems, ["c does not follow the leader; last contact: 4s ago"]);
        let mut late = report("c", Some("a"));
        late.status.as_mut().unwrap().applied_index = 9_999;
        assert_eq!(
            with(late),
            (HealthLevel::Degraded, vec!["c is 10001 entries behind".to_owned()])
        );
        let mut draining = report("c", Some("a"));
        draining.status.as_mut().unwrap().draining = true;
        assert_eq!(with(draining).0, HealthLevel::Degraded);
    }

    #[test]
    fn a_voter_that_the_leader_does_not_hear_is_no_reserve() {
        for problem in [ProblemKind::Unheard, ProblemKind::LogStuck] {
            let third = report_with("c", problem);
            let health =
                evaluate(&group(vec![report("a", Some("a")), report("b", Some("a")), third]));
            assert_eq!(health.level(), HealthLevel::Degraded);
            assert_eq!((health.responding, health.tolerated_failures()), (3, 0), "{problem:?}");
        }
    }

    #[test]
    fn each_problem_is_listed_once_with_the_replicas_that_have_it() {
        for (kind, expected) in [
            (ProblemKind::DiskLow, "a, c: DiskLow"),
            (ProblemKind::BackupsFailing, "BackupsFailing"),
            (ProblemKind::TimeBehind, "TimeBehind"),
        ] {
            let replicas =
                vec![report_with("a", kind), report("b", Some("a")), report_with("c", kind)];
            assert_eq!(
                health_and_problems(replicas),
                (HealthLevel::Degraded, vec![expected.to_owned()])
            );
        }
    }

    #[test]
    fn a_failure_of_another_system_is_a_problem_of_a_healthy_group() {
        for kind in [
            ProblemKind::ConnectorFailing,
            ProblemKind::RemovalsHeld,
            ProblemKind::DirectoryFailing,
        ] {
            let health = evaluate(&group(vec![report_with("a", kind)]));
            assert_eq!((health.level(), health.problems.len()), (HealthLevel::Healthy, 1));
            assert!(findings::has_outside_failure(&health), "{kind:?}");
        }
    }

    #[test]
    fn a_notice_does_not_degrade_the_group() {
        let mut leader = report("a", Some("a"));
        leader.status.as_mut().unwrap().notices = vec!["settings differ".to_owned()];
        let health = evaluate(&group(vec![leader]));
        assert_eq!(health.level(), HealthLevel::Healthy);
        assert_eq!(health.notices, ["a: settings differ"]);
    }

    #[test]
    fn a_wrong_data_key_degrades_the_group() {
        let mut other = report("b", Some("a"));
        other.status.as_mut().unwrap().license_closed = true;
        let (health, problems) = health_and_problems(vec![report("a", Some("a")), other.clone()]);
        assert_eq!(health, HealthLevel::Degraded);
        assert!(problems[0].starts_with("b cannot decrypt the license"), "{problems:?}");
        // No other replica has the right key.
        let mut leader = report("a", Some("a"));
        leader.status.as_mut().unwrap().license_closed = true;
        let (_, problems) = health_and_problems(vec![leader, other]);
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].contains("activate the license again"), "{problems:?}");
    }

    #[test]
    fn expirations_are_notices_first_and_problems_later() {
        let with = |what: &str, seconds_left| {
            let replica = |name| {
                let mut report = report(name, Some("a"));
                let expiry = Expiry { what: what.to_owned(), seconds_left, warning_seconds: 0 };
                report.status.as_mut().unwrap().expiries = vec![expiry];
                report
            };
            let health = evaluate(&group(vec![replica("a"), replica("b")]));
            (health.level(), health.problems, health.notices)
        };
        let day = 24 * 60 * 60;
        assert_eq!(with("the license", 31 * day), (HealthLevel::Healthy, vec![], vec![]));
        let (health, problems, notices) = with("the license", 3 * day);
        assert_eq!((health, problems), (HealthLevel::Healthy, vec![]));
        assert_eq!(notices, ["the license expires in 3 days: renew it"]);
        let (health, problems, _) = with("the peer certificate", 0);
        assert_eq!(health, HealthLevel::Degraded);
        assert_eq!(
            problems,
            [
                "the peer certificate of a has expired: renew it",
                "the peer certificate of b has expired: renew it"
            ]
        );
    }

    #[test]
    fn a_restored_group_is_degraded_until_it_is_confirmed() {
        let mut leader = report("a", Some("a"));
        leader.status.as_mut().unwrap().quarantined = true;
        let (health, problems) = health_and_problems(vec![leader]);
        assert_eq!(health, HealthLevel::Degraded);
        assert!(problems[0].contains("muster restore status"), "{problems:?}");
    }

    #[test]
    fn a_confirmed_leader_outweighs_missing_reports() {
        let mut group = group(vec![report("a", Some("b")), report("b", None), report("c", None)]);
        group.confirmed_leader = Some("b".to_owned());
        let health = evaluate(&group);
        assert_eq!((health.level(), health.tolerated_failures), (HealthLevel::Degraded, Some(0)));
    }

    #[test]
    fn a_group_without_quorum_is_down() {
        let (health, problems) =
            health_and_problems(vec![report("a", Some("a")), report("b", None), report("c", None)]);
        assert_eq!(health, HealthLevel::Down);
        assert_eq!(problems[0], "1 of 3 voters respond, 2 are needed for a quorum");
        let (health, problems) = health_and_problems(vec![
            report("a", Some("a")),
            report("b", Some("")),
            report("c", Some("")),
        ]);
        assert_eq!(health, HealthLevel::Down);
        assert_eq!(problems[0], "no leader is recognized by a majority of the voters");
        // A leader of an older term that has not noticed the election.
        let mut old = report("c", Some("c"));
        old.status.as_mut().unwrap().term = 2;
        let (health, _) =
            health_and_problems(vec![report("a", Some("a")), report("b", Some("a")), old]);
        assert_eq!(health, HealthLevel::Degraded);
    }
}
