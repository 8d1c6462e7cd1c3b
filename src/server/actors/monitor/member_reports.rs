//! Decides when the leader reports a change of the replicas to fleet monitoring.

use std::time::Duration;

use muster_cluster::group::GroupStatus;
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
    /// The replicas, and since when they are like this.
    observed: (Vec<GroupMemberState>, Instant),
}

impl MemberReports {
    pub(super) fn new(now: Instant) -> MemberReports {
        MemberReports { leading_since: now, observed: (Vec::new(), now) }
    }

    /// The replicas of the group, ordered by ID, if they differ from the `reported` ones.
    pub(super) fn changed(
        &mut self,
        status: GroupStatus,
        reported: &[GroupMemberState],
        now: Instant,
    ) -> Vec<GroupMemberState> {
        let leading = now - self.leading_since;
        let members = status.members.into_iter().map(|it| {
            let id = it.member.id.to_string();
            // A new leader has not waited for the replica yet.
            let was_unreachable = reported.iter().any(|old| old.id == id && old.unreachable);
            let unreachable = match it.contact_age.filter(|age| *age <= leading) {
                _ if it.member.id == status.me => false,
                Some(age) => age > CONTACT_AGE_MAX,
                None => was_unreachable || leading > CONTACT_AGE_MAX,
            };
            let (name, region) = (it.member.name, it.placement.region);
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
