//! Notices a log that stands still although the leader and this replica hear each other.

use std::time::Duration;

use muster_cluster::group::GroupStatus;
use muster_cluster::links::Contact;
use tokio::time::Instant;

use super::{HealthProblem, ProblemKind};

/// Election timeouts for which entries may wait while none is applied.
const ENTRY_TIMEOUTS: u32 = 5;
/// Election timeouts for one chunk of a snapshot, which has up to 1 MiB. Its sender waits as long.
const CHUNK_TIMEOUTS: u32 = 30;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Position {
    applied: u64,
    /// `None` unless a snapshot is being received.
    snapshot_chunks: Option<u64>,
}

#[derive(Default)]
pub(super) struct LogProgress {
    position: Position,
    /// Since when entries after the `position` have waited.
    waiting_since: Option<Instant>,
}

impl LogProgress {
    pub(super) fn problem(&mut self, status: &GroupStatus, now: Instant) -> Option<HealthProblem> {
        let position =
            Position { applied: status.applied, snapshot_chunks: status.snapshot_chunks };
        let has_waiting_entries = status.missing_entries > 0 || status.last_index > status.applied;
        // If even small messages do not pass, other problems name the cause.
        let leader = status.members.iter().find(|it| Some(it.member.id) == status.leader);
        let is_in_contact = leader.and_then(|it| it.contact).is_some_and(Contact::responds);

        let is_waiting = has_waiting_entries && is_in_contact;
        if !self.is_stuck(position, is_waiting, status.election_timeout, now) {
            return None;
        }
        let text = "its log makes no progress: check that large packets pass between the replicas \
                    (MTU), and check its disk";
        Some(HealthProblem::new(ProblemKind::LogStuck, text))
    }

    fn is_stuck(
        &mut self,
        position: Position,
        is_waiting: bool,
        election_timeout: Duration,
        now: Instant,
    ) -> bool {
        let has_progressed = std::mem::replace(&mut self.position, position) != position;
        if has_progressed || !is_waiting {
            self.waiting_since = None;
            return false;
        }

        let timeouts =
            if position.snapshot_chunks.is_some() { CHUNK_TIMEOUTS } else { ENTRY_TIMEOUTS };
        now - *self.waiting_since.get_or_insert(now) >= timeouts * election_timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second at which the log counts as stuck, if it has these chunks at each second.
    fn stuck_at(snapshot_chunks: impl Fn(u64) -> Option<u64>) -> Option<u64> {
        let start = Instant::now();
        let mut progress = LogProgress::default();
        (0..300).find(|second| {
            let position = Position { applied: 0, snapshot_chunks: snapshot_chunks(*second) };
            let now = start + Duration::from_secs(*second);
            progress.is_stuck(position, true, Duration::from_secs(1), now)
        })
    }

    #[test]
    fn a_snapshot_that_arrives_slowly_is_progress() {
        assert_eq!(stuck_at(|_| None), Some(5));
        assert_eq!(stuck_at(|second| Some(second / 20)), None);
        assert_eq!(stuck_at(|_| Some(0)), Some(31));
    }
}
