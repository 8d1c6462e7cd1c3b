//! Turns an access report into facts.

use muster_log::{AccessFact, AccessFactKind};
use muster_types::v1::{AccessFacts, ClusterMember, ResourceBinding};

use crate::limits;

/// Pipelines get and lose roles all day, and are no people.
const PIPELINE_PREFIX: &str = "pipeline:";

/// A name as the history stores it.
pub fn name(text: &str) -> String {
    text.get(..text.floor_char_boundary(limits::HISTORY_NAME_BYTES_MAX))
        .unwrap_or_default()
        .to_owned()
}

pub fn about(kind: AccessFactKind, principal: &str, other: &str) -> AccessFact {
    AccessFact {
        kind: kind.into(),
        principal: name(principal),
        name: name(other),
        ..AccessFact::default()
    }
}

pub fn of_report(report: &AccessFacts) -> impl Iterator<Item = AccessFact> {
    report.bindings.iter().flat_map(of_binding).chain(report.members.iter().flat_map(of_member))
}

pub fn of_binding(binding: &ResourceBinding) -> impl Iterator<Item = AccessFact> {
    let entries = binding.entries.iter().filter(|it| !it.principal.starts_with(PIPELINE_PREFIX));
    entries.flat_map(move |entry| {
        let direct = entry.direct.iter().map(|role| (AccessFactKind::DirectRole, role));
        let by_agent = entry.by_agent.iter().map(|role| (AccessFactKind::AgentRole, role));
        direct.chain(by_agent).map(move |(kind, role)| AccessFact {
            project: name(&binding.project),
            repo: name(&binding.repo),
            role: name(role),
            ..about(kind, &entry.principal, "")
        })
    })
}

pub fn of_member(member: &ClusterMember) -> impl Iterator<Item = AccessFact> {
    member.groups.iter().map(|group| about(AccessFactKind::Member, &member.principal, group))
}
