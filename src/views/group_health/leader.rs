//! Whether the group has a leader that can commit writes.
//!
//! A status needs a new connection, which can fail or be slow while those of Raft work. So missing
//! statuses do not show that the group is down.

use muster_proto::v1::{Contact, GroupStatus, MemberStatus, ReplicaStatus, Role};

use super::{count, quorum, voter_statuses};

pub(super) fn leader_id(group: &GroupStatus) -> Option<&str> {
    let leader = leader_with_quorum(group).map(|leader| leader.id.as_str());
    leader.or(group.confirmed_leader.as_deref())
}

/// The leader with the highest term, if a quorum follows it in that term.
pub(super) fn leader_with_quorum(group: &GroupStatus) -> Option<&ReplicaStatus> {
    let leaders = voter_statuses(group).filter(|status| status.role() == Role::Leader);
    let leader = leaders.max_by_key(|status| status.term)?;
    let followers = voter_statuses(group)
        .filter(|status| status.leader == leader.id && status.term == leader.term);
    (count(followers) >= quorum(group)).then_some(leader)
}

/// The value of `group.confirmed_leader`: a leader that the recent messages of Raft show to be working,
/// although too few voters have reported their status.
pub fn confirmed_leader(group: &GroupStatus) -> Option<String> {
    if leader_with_quorum(group).is_some() {
        return None;
    }

    let statuses = || group.replicas.iter().flat_map(|report| &report.status);
    let is_confirmed_by = |witness: &&ReplicaStatus| {
        // If the leader has answered, it knows best.
        let leader = statuses().find(|it| it.id == witness.leader && responding_voters(it) > 0);
        match leader {
            Some(leader) => {
                leader.role() == Role::Leader && responding_voters(leader) >= quorum(group)
            }
            None => hears_its_leader(witness),
        }
    };
    statuses().find(is_confirmed_by).map(|witness| witness.leader.clone())
}

/// The voters that respond to this replica, including itself.
fn responding_voters(status: &ReplicaStatus) -> u32 {
    let responds = |it: &&MemberStatus| {
        matches!(it.contact(), Contact::BothWays | Contact::OnlySmall | Contact::OnlyEstablished)
    };
    count(status.members.iter().filter(|member| member.voter).filter(responds))
}

/// A leader without a quorum stops sending heartbeats within two election timeouts.
fn hears_its_leader(status: &ReplicaStatus) -> bool {
    let timeout_ms = status.timeouts.unwrap_or_default().election_ms;
    let is_recent = status.leader_seen_ms.is_some_and(|age| age < timeout_ms);
    let leader = status.members.iter().find(|member| member.id == status.leader);
    let has_disconnected = leader.is_some_and(|leader| leader.contact() == Contact::Silent);
    !status.leader.is_empty() && is_recent && !has_disconnected
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::RaftTimeouts;

    use super::super::tests::{group, report};
    use super::*;

    /// The confirmed leader if only `a` has a status, in which it has these contacts with `b` and `c`.
    fn confirmed(leader: &str, seen_ms: u64, [b, c]: [Contact; 2]) -> Option<String> {
        let mut own = report("a", Some(leader));
        let status = own.status.as_mut().unwrap();
        status.leader_seen_ms = Some(seen_ms);
        status.timeouts = Some(RaftTimeouts { election_ms: 1000, heartbeat_ms: 100 });
        for (id, contact) in [("a", Contact::BothWays), ("b", b), ("c", c)] {
            let member = MemberStatus { id: id.to_owned(), voter: true, ..MemberStatus::default() };
            status.members.push(MemberStatus { contact: contact.into(), ..member });
        }
        confirmed_leader(&group(vec![own, report("b", None), report("c", None)]))
    }

    #[test]
    fn a_leader_works_while_a_majority_responds_to_it() {
        assert_eq!(confirmed("a", 0, [Contact::BothWays, Contact::Silent]).as_deref(), Some("a"));
        assert_eq!(confirmed("a", 0, [Contact::OnlyInbound, Contact::Silent]), None);
    }

    #[test]
    fn a_follower_that_only_hears_the_leader_knows_that_the_group_serves() {
        assert_eq!(confirmed("b", 100, [Contact::OnlyInbound; 2]).as_deref(), Some("b"));
        assert_eq!(confirmed("b", 2000, [Contact::OnlyInbound; 2]), None);
        assert_eq!(confirmed("b", 100, [Contact::Silent; 2]), None);
    }
}
