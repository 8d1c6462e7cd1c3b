//! Log time of a replica: stamped by the leader and sent to the other members.

use raft::StateRole;

use super::clock::ClockContext;
use super::message::{Kind, LogTimeUpdate};
use super::{Core, Output};
use crate::types::{ReplicaId, Timestamp};

/// Heartbeat intervals within which all members have reported their clocks.
const CLOCK_REPORT_HEARTBEATS: u64 = 3;

impl Core {
    /// Log time: on a follower, the last time from the leader plus the time since then.
    pub(super) fn log_time(&mut self) -> Timestamp {
        let newest = self.proposals.newest_timestamp();
        if self.node.raft.state != StateRole::Leader {
            return self.clock.follower_time(self.now).unwrap_or_default().max(newest);
        }
        let voters: Vec<ReplicaId> = self.membership.conf.voters.iter().copied().collect();
        let facts = self.clock_context(&voters);
        let now = self.now;
        self.clock.leader_time(facts, now)
    }

    fn clock_context<'a>(&self, voters: &'a [ReplicaId]) -> ClockContext<'a> {
        ClockContext {
            me: self.config.me,
            voters,
            newest_timestamp: self.proposals.newest_timestamp(),
            accepted_until: self.membership.record.accepted_clock_until,
            had_time_to_report: voters.len() == 1
                || self.ticks_as_leader() > self.heartbeat_ticks() * CLOCK_REPORT_HEARTBEATS,
        }
    }

    pub(super) fn send_log_time(&self, now: Timestamp, out: &mut Vec<Output>) {
        let due = self.ticks.is_multiple_of(self.heartbeat_ticks());
        if self.node.raft.state != StateRole::Leader || !due || !self.clock.is_known() {
            return;
        }
        let raft = &self.node.raft;
        let last = raft.raft_log.last_index();
        let matched = |id: ReplicaId| raft.prs().get(id.0).map_or(last, |peer| peer.matched);
        let members = self.membership.record.members.keys().filter(|id| **id != self.config.me);
        out.extend(members.map(|&to| {
            let behind = last.saturating_sub(matched(to));
            let time = LogTimeUpdate {
                time: now.0,
                ticks_since_contact: self.ticks_since_contact(to),
                missing_entries: behind,
            };
            Output::control(to, Kind::LogTime(time))
        }));
    }

    pub(super) fn handle_log_time(&mut self, from: ReplicaId, told: LogTimeUpdate) {
        if self.leadership.leader != Some(from) {
            return;
        }
        self.clock.follow(Timestamp(told.time), self.now);
        // A new leader has received no messages yet.
        self.ticks_without_leader_contact = told.ticks_since_contact.unwrap_or(0);
        self.missing_entries = told.missing_entries;
    }
}
