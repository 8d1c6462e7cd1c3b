//! When a leader steps down without a successor, and how its followers learn of that.
//!
//! A leader that can send but not receive keeps the timers of its followers from expiring. So it tells them
//! when it steps down, and they hold an election at once instead of after a further election timeout.

use raft::INVALID_ID;

use super::message::{Kind, MemberHealthReport};
use super::{Core, Output};
use crate::disk::DiskHealth;
use crate::types::ReplicaId;

/// Election timeouts for which entries may wait for their commit before the leader steps down.
const STUCK_TIMEOUTS: u64 = 8;
/// Election timeouts that the other voters then get for an election among themselves.
const ABSTENTION_TIMEOUTS: u64 = 6;
/// Election timeouts for which the links count as unreliable after the quorum has responded late.
const UNRELIABLE_TIMEOUTS: u64 = 300;

/// What a leader has observed of its quorum during one term.
#[derive(Default)]
pub(super) struct QuorumWatch {
    term: u64,
    pending_commit: Option<PendingCommit>,
    is_late: bool,
    /// The tick at which the quorum last responded after being late.
    recovered_at: Option<u64>,
}

/// The leader's commit index, and the tick since which later entries have waited.
#[derive(Clone, Copy)]
struct PendingCommit {
    index: u64,
    since: u64,
}

impl Core {
    /// Runs before the tick of raft-rs. Otherwise a last heartbeat could follow the announcement, and restart
    /// the timers of the followers.
    pub(super) fn step_down_if_useless(&mut self) {
        let term = self.node.raft.term;
        if self.quorum_watch.term != term {
            self.quorum_watch = QuorumWatch { term, ..QuorumWatch::default() };
        }
        self.note_late_responses();

        if self.has_lost_quorum() {
            tracing::warn!(term, "stepping down as leader: no majority of the voters responds");
            self.node.raft.become_follower(term, INVALID_ID);
        } else if self.is_stuck() {
            tracing::warn!(
                term,
                "stepping down as leader: a majority of the voters responds, but does not acknowledge \
                 new log entries"
            );
            // With the longest log, this replica would win the next election.
            self.abstains_until = self.ticks + ABSTENTION_TIMEOUTS * self.election_ticks();
            self.node.raft.become_follower(term, INVALID_ID);
        }
    }

    pub(super) fn announce_step_down(&self, out: &mut Vec<Output>) {
        for peer in self.membership.record.members.keys().filter(|id| **id != self.config.me) {
            out.push(Output::control(*peer, Kind::SteppedDown(self.node.raft.term)));
        }
    }

    pub(super) fn handle_step_down(&mut self, from: ReplicaId, term: u64) {
        if term == self.node.raft.term {
            self.expire_lease(from, 0);
        }
    }

    fn has_heard_quorum_within(&self, ticks: u64) -> bool {
        let is_heard = |id| self.ticks_since_contact(id).is_some_and(|silence| silence <= ticks);
        self.membership.conf.is_quorum(|id| id == self.config.me || is_heard(id))
    }

    fn note_late_responses(&mut self) {
        let is_late = !self.has_heard_quorum_within(2 * self.heartbeat_ticks());
        if self.quorum_watch.is_late && !is_late {
            self.quorum_watch.recovered_at = Some(self.ticks);
        }
        self.quorum_watch.is_late = is_late;
    }

    /// Whether a heartbeat has had no response from a quorum for a whole election timeout.
    ///
    /// On lossy or congested links, such a silence often ends by itself, and an election would not help. There,
    /// only the check of raft-rs applies, which takes up to two election timeouts.
    fn has_lost_quorum(&self) -> bool {
        let election = self.election_ticks();
        let is_recent = |tick| self.ticks - tick <= UNRELIABLE_TIMEOUTS * election;
        if self.quorum_watch.recovered_at.is_some_and(is_recent) {
            return false;
        }
        let silence_max = election + self.heartbeat_ticks();
        !self.has_heard_quorum_within(silence_max)
    }

    /// Whether heartbeats reach a majority but entries do not, as when large packets are lost. A transfer
    /// cannot help then, because the successor would need those entries.
    fn is_stuck(&mut self) -> bool {
        let log = &self.node.raft.raft_log;
        let pending = &mut self.quorum_watch.pending_commit;
        pending.take_if(|pending| pending.index != log.committed);
        if log.committed == log.last_index() {
            return false;
        }
        let since =
            pending.get_or_insert(PendingCommit { index: log.committed, since: self.ticks }).since;
        if self.ticks - since < STUCK_TIMEOUTS * self.election_ticks() {
            return false;
        }

        // A leader that still serves reads is better than none.
        let can_elect = |id| {
            let disk = self.controller.health_report(id).map(MemberHealthReport::disk);
            self.is_in_contact(id) && disk.is_some_and(|disk| disk != DiskHealth::Stalled)
        };
        self.membership.conf.is_quorum(|id| id != self.config.me && can_elect(id))
    }
}
