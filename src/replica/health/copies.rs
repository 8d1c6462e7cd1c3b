//! Reports the processes that are kept out of the group, because their data folder is a copy or old.

use muster_cluster::group::GroupStatus;
use muster_cluster::net::{ExcludedProcess, Exclusion};

use super::{HealthProblem, ProblemKind};

/// A copy of five replicas is named completely, and health updates stay small.
const NAMED_MAX: usize = 5;

pub(super) fn problems(status: &GroupStatus, excluded: &[ExcludedProcess]) -> Vec<HealthProblem> {
    let mut problems = Vec::new();
    if let Some(copies) = list(status, excluded, &[Exclusion::Copy, Exclusion::DuplicateName]) {
        let text = format!(
            "a copy of a replica is running, and the group rejects it ({copies}): stop it, and \
             test backups with --drill instead"
        );
        problems.push(HealthProblem::new(ProblemKind::CopyRunning, text));
    }
    if let Some(replicas) = list(status, excluded, &[Exclusion::OldData]) {
        let text = format!(
            "a replica was started with outdated data, and the group rejects it ({replicas}): \
             stop it if it is a copy, and otherwise follow the runbook \"Restored volumes\""
        );
        problems.push(HealthProblem::new(ProblemKind::OldData, text));
    }
    problems
}

/// Such as `192.0.2.7:31659 with the data of a, 192.0.2.8:31659 with the data of b`.
fn list(
    status: &GroupStatus,
    excluded: &[ExcludedProcess],
    wanted: &[Exclusion],
) -> Option<String> {
    let mut places = Vec::new();
    for process in excluded.iter().filter(|process| wanted.contains(&process.exclusion)) {
        let member = status.members.iter().find(|it| it.member.id == process.replica);
        let name = member.map_or("a former replica", |it| &it.member.name);
        let copied = if process.exclusion == Exclusion::DuplicateName { "name" } else { "data of" };
        // Behind a sidecar, every caller has a loopback address.
        let is_local = |address: &str| address.starts_with("127.") || address.starts_with("[::1]");
        let mut place = process.address.clone();
        if is_local(&place) && member.is_some_and(|it| !is_local(&it.member.address)) {
            "a process".clone_into(&mut place);
        }
        places.push(format!("{place} with the {copied} {name}"));
    }

    places.sort();
    places.truncate(NAMED_MAX);
    (!places.is_empty()).then(|| places.join(", "))
}
