//! Decides when the leader reports a change of the replicas to fleet monitoring.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_cluster::group::GroupStatus;
use muster_cluster::types::ReplicaId;
use muster_log::GroupMemberState;
use tokio::time::Instant;

/// The time without a message after which a replica is unreachable.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(7);
/// A change is reported when it has lasted this long. So the replicas of a region, which are lost
/// and reconnect a moment apart, are in one report.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The view of the leader of one term.
pub(super) struct MemberReports {
    leading_since: Instant,
    /// When each replica was last known to answer.
    answered: BTreeMap<ReplicaId, Instant>,
    /// The replicas, and since when they are like this.
    observed: (Vec<GroupMemberState>, Instant),
}

impl MemberReports {
    pub(super) fn new(now: Instant) -> MemberReports {
        MemberReports { leading_since: now, answered: BTreeMap::new(), observed: (Vec::new(), now) }
    }

    /// Only answers count, because a replica whose port is closed still sends requests for votes.
    fn note_answers(&mut self, status: &GroupStatus, now: Instant) {
        for member in status.members.iter().filter(|member| member.round_trip.is_some()) {
            let contact = member.contact_age.and_then(|age| now.checked_sub(age));
            if let Some(at) = contact.filter(|at| *at >= self.leading_since) {
                self.answered.insert(member.member.id, at);
            }
        }
    }

    /// The replicas of the group, ordered by ID, if they differ from the `reported` ones.
    pub(super) fn changed(
        &mut self,
        status: GroupStatus,
        reported: &[GroupMemberState],
        now: Instant,
    ) -> Vec<GroupMemberState> {
        let leading = now - self.leading_since;
        self.note_answers(&status, now);
        let silence_max = CONTACT_AGE_MAX.max(2 * status.election_timeout);
        let members = status.members.into_iter().map(|it| {
            let id = it.member.id.to_string();
            // A new leader has not waited for the replica yet.
            let was_unreachable = reported.iter().any(|old| old.id == id && old.unreachable);
            let unreachable = match self.answered.get(&it.member.id) {
                _ if it.member.id == status.me => false,
                Some(at) => now - *at > silence_max,
                None => was_unreachable || leading > silence_max,
            };
            let name = it.member.name;
            let region = it.placement.region;
            GroupMemberState { id, name, votes: it.is_voter, unreachable, region }
        });
        let mut members: Vec<_> = members.collect();
        members.sort_by(|a, b| a.id.cmp(&b.id));
        if members != self.observed.0 {
            self.observed = (members, now);
        }
        let (members, since) = &self.observed;
        let is_due = members != reported && (reported.is_empty() || now - *since >= SETTLE_TIME);
        if is_due { members.clone() } else { Vec::new() }
    }
}
