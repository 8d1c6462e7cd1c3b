//! Decides when the leader reports a change of the replicas to fleet monitoring.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_cluster::group::GroupStatus;
use muster_cluster::types::ReplicaId;
use muster_log::GroupMemberState;
use muster_replica::Replica;
use muster_replica::health::{Absence, Delays, Episodes};
use muster_state::State;
use tokio::time::Instant;

/// The least time without an answer after which a replica is unreachable.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(7);
/// A change is reported when it has lasted this long. So the replicas of a region, which disconnect
/// and reconnect a moment apart, are in one report.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The view of the leader of one term.
pub(super) struct MemberReports {
    leading_since: Instant,
    /// When each replica was last known to answer.
    last_answers: BTreeMap<ReplicaId, Instant>,
    /// When each replica was unreachable, by its ID.
    links: BTreeMap<String, Episodes>,
    /// The replicas at the last check.
    observed: Vec<GroupMemberState>,
    /// When `observed` last changed.
    observed_since: Instant,
}

impl MemberReports {
    pub(super) fn new(now: Instant) -> MemberReports {
        MemberReports {
            leading_since: now,
            last_answers: BTreeMap::new(),
            links: BTreeMap::new(),
            observed: Vec::new(),
            observed_since: now,
        }
    }

    /// Only answers count, because a replica whose port is closed still sends requests for votes.
    /// A member has a `round_trip` only while it answers.
    fn note_answers(&mut self, status: &GroupStatus, now: Instant) {
        for member in status.members.iter().filter(|member| member.round_trip.is_some()) {
            let contact = member.contact_age.and_then(|age| now.checked_sub(age));
            if let Some(at) = contact
                && at >= self.leading_since
            {
                self.last_answers.insert(member.member.id, at);
            }
        }
    }

    /// The replicas of the group, ordered by ID, once they differ from those in the state and have
    /// settled. The first report does not wait. An empty list means that no report is due.
    pub(super) fn due_report(
        &mut self,
        replica: &Replica,
        state: &State,
        delays: Delays,
        now: Instant,
    ) -> Vec<GroupMemberState> {
        let status = replica.group().status();
        let reported = state.monitoring().members();
        self.note_answers(&status, now);
        let mut members = self.member_states(&status, reported, now);
        for id in status.members.iter().map(|it| it.member.id) {
            if let Some(member) = members.iter_mut().find(|it| it.id == id.to_string()) {
                judge_absence(id, member, replica, reported, delays);
            }
        }
        self.mark_unsteady(&mut members, reported, delays, now);

        if members != self.observed {
            self.observed = members;
            self.observed_since = now;
        }

        let has_settled = now - self.observed_since >= SETTLE_TIME;
        let is_due = self.observed != reported && (reported.is_empty() || has_settled);
        if is_due { self.observed.clone() } else { Vec::new() }
    }

    fn mark_unsteady(
        &mut self,
        members: &mut [GroupMemberState],
        reported: &[GroupMemberState],
        delays: Delays,
        now: Instant,
    ) {
        self.links.retain(|id, _| members.iter().any(|member| member.id == *id));
        for member in members {
            // A new leader does not know for how long the link has worked.
            let is_inherited = !self.links.contains_key(&member.id)
                && reported
                    .iter()
                    .any(|old| old.id == member.id && (old.unsteady || old.unreachable));

            let link = self.links.entry(member.id.clone()).or_default();
            if member.unreachable || is_inherited {
                link.note_present(now);
            } else {
                link.note_absent(now, delays);
            }
            member.unsteady = !member.unreachable && !link.has_settled(now, delays);
        }
    }

    fn member_states(
        &self,
        status: &GroupStatus,
        reported: &[GroupMemberState],
        now: Instant,
    ) -> Vec<GroupMemberState> {
        let time_as_leader = now - self.leading_since;
        let silence_max = CONTACT_AGE_MAX.max(2 * status.election_timeout);

        let mut members = Vec::new();
        for replica in &status.members {
            let id = replica.member.id.to_string();
            let was_unreachable = reported.iter().any(|old| old.id == id && old.unreachable);
            let unreachable = match self.last_answers.get(&replica.member.id) {
                _ if replica.member.id == status.me => false,
                Some(at) => now - *at > silence_max,
                // A new leader keeps the last report until it has waited long enough for an answer.
                None => was_unreachable || time_as_leader > silence_max,
            };
            members.push(GroupMemberState {
                id,
                name: replica.member.name.clone(),
                votes: replica.is_voter,
                unreachable,
                unsteady: false,
                restarting: false,
                region: replica.placement.region.clone(),
            });
        }

        members.sort_by(|a, b| a.id.cmp(&b.id));
        members
    }
}

fn judge_absence(
    id: ReplicaId,
    member: &mut GroupMemberState,
    replica: &Replica,
    reported: &[GroupMemberState],
    delays: Delays,
) {
    let was_restarting = reported.iter().any(|old| old.id == member.id && old.restarting);

    match replica.absence_of(id, delays) {
        Absence::Planned => member.restarting = member.unreachable,
        // Each of its absences may be too short to count by itself.
        Absence::Repeated => member.unreachable = true,
        // A leader that has started since the announcement knows it only from the last report.
        Absence::Unannounced if member.unreachable && was_restarting => {
            replica.assume_shutdown_of(id);
            member.restarting = true;
        }
        Absence::Unannounced | Absence::Overdue => {}
    }
}
