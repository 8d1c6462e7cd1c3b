//! Applies the rule for which voters count to the status of a group.

use std::collections::BTreeMap;

use muster_proto::v1::{self, GroupStatus, MemberStatus, Report};
use muster_replica::health::ProblemKind;
use muster_replica::health::redundancy::{BrokenLink, Contact, Shortfall, Voter, shortfalls};

use super::{leader_id, voters};

/// Which voters of a group count towards its redundancy.
pub struct Redundancy<'a> {
    group: &'a GroupStatus,
    shortfalls: BTreeMap<String, Shortfall>,
}

impl Redundancy<'_> {
    pub fn of(group: &GroupStatus) -> Redundancy<'_> {
        let voters: Vec<Voter> = voters(group).map(evidence).collect();
        Redundancy { group, shortfalls: shortfalls(&voters, leader_id(group).as_deref()) }
    }

    pub fn counts(&self, replica: &Report) -> bool {
        replica.voter && !self.shortfalls.contains_key(&replica.id)
    }

    /// Why a voter does not count. `None` if it does, and for other members.
    pub fn shortfall(&self, replica: &Report) -> Option<String> {
        let name = &replica.name;
        Some(match self.shortfalls.get(&replica.id)? {
            Shortfall::Silent => format!("{name} does not respond: {}", replica.silence),
            Shortfall::BrokenLink(link) => self.describe(link)?,
            Shortfall::NotFollowing => format!("{name} does not follow the leader"),
            Shortfall::Problem(kind) => format!("{name} has the problem {}", kind.label()),
        })
    }

    /// The directions in which messages do not arrive.
    pub(super) fn broken_links(&self) -> impl Iterator<Item = String> {
        self.shortfalls.values().filter_map(|shortfall| match shortfall {
            Shortfall::BrokenLink(link) => self.describe(link),
            Shortfall::Silent | Shortfall::NotFollowing | Shortfall::Problem(_) => None,
        })
    }

    fn describe(&self, link: &BrokenLink) -> Option<String> {
        let find = |id: &str| self.group.replicas.iter().find(|replica| replica.id == id);
        let from = find(&link.from)?;
        let to = find(&link.to)?;

        if link.is_mutual {
            return Some(format!(
                "no messages pass between {} and {}: check the network in both directions, to {} and to {}",
                from.name, to.name, from.peer_address, to.peer_address
            ));
        }
        // The finding about its missing status has the cause, which may be a new address.
        if to.status.is_none() {
            return Some(format!(
                "messages from {} do not reach {}, but the opposite direction works",
                from.name, to.name
            ));
        }
        Some(format!(
            "messages from {from} do not reach {to}: check the network from {from} to {address}",
            from = from.name,
            to = to.name,
            address = to.peer_address
        ))
    }
}

fn evidence(report: &Report) -> Voter {
    let id = report.id.clone();
    let Some(status) = &report.status else { return Voter { id, ..Voter::default() } };

    let labels = status.problem_labels.iter();
    let mut problems: Vec<_> = labels.filter_map(|label| ProblemKind::with_label(label)).collect();
    // Early releases send no labels.
    if status.draining {
        problems.push(ProblemKind::Draining);
    }
    Voter {
        id,
        responds: true,
        leader: Some(status.leader.clone()).filter(|leader| !leader.is_empty()),
        problems,
        contacts: status.members.iter().filter_map(contact).collect(),
    }
}

fn contact(member: &MemberStatus) -> Option<(String, Contact)> {
    let contact = match member.contact() {
        v1::Contact::Unspecified => return None,
        v1::Contact::BothWays => Contact::BothWays,
        v1::Contact::OnlyInbound => Contact::OnlyInbound,
        v1::Contact::Silent => Contact::Silent,
    };
    Some((member.id.clone(), contact))
}
