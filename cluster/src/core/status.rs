use raft::StateRole;

use super::io::Leadership;
use super::promotion::PromotionBlocker;
use super::{Contact, Core, TimeoutTicks};
use crate::copies::LogExtent;
use crate::disk::DiskHealth;
use crate::members::Formats;
use crate::types::{ReplicaId, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoreStatus {
    pub leadership: Leadership,
    pub commit: u64,
    pub applied: u64,
    pub first_index: u64,
    pub last_index: u64,
    /// See [`LogExtent::stored`].
    pub stored_index: u64,
    pub log_bytes: u64,
    /// Ticks since the start.
    pub ticks: u64,
    /// Ticks since the last message of the leader; 0 on the leader, `None` without one.
    pub ticks_since_leader_contact: Option<u64>,
    pub disk: DiskHealth,
    pub members: Vec<MemberStatus>,
    /// A joint configuration is active: the membership change cannot be cancelled.
    pub is_joint: bool,
    /// See [`crate::members::GroupRecord::is_partly_applied`].
    pub is_partly_applied: bool,
    /// Number of invalid messages from peers.
    pub dropped_messages: u64,
    /// Log time; `None` until the leader has sent it.
    pub time: Option<Timestamp>,
    /// How many microseconds `time` may be behind, because messages take time.
    pub time_delay_max_us: u64,
    /// The voters' time, if an operator must accept it before log time steps to it.
    pub unaccepted_clock: Option<Timestamp>,
    /// Ticks since the leader last received a message of this replica; 0 on the leader.
    pub ticks_without_leader_contact: u64,
    /// Entries that this replica lacked when the leader last reported it; 0 on the leader.
    pub missing_entries: u64,
    /// The chunks that have arrived of a snapshot that this replica is receiving.
    pub snapshot_chunks: Option<u64>,
    pub formats: Formats,
    pub timeouts: TimeoutTicks,
    /// The longest round trip that a write of this replica waits for, in microseconds; 0 in a local
    /// network.
    pub write_round_trip_us: u64,
    /// The slowest current round trip to any peer, including the time in queues.
    pub slowest_round_trip_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: ReplicaId,
    pub is_voter: bool,
    /// The last index that it acknowledged; known to the leader only.
    pub matched: Option<u64>,
    /// Ticks since its last message; `None` if never, 0 for this replica itself.
    pub last_contact: Option<u64>,
    /// `None` shortly after the start of this replica, until the member responds.
    pub contact: Option<Contact>,
    /// Why an observer does not vote yet; known to the leader only.
    pub promotion_blocker: Option<PromotionBlocker>,
    /// From this replica, in microseconds; `None` if it does not respond.
    pub round_trip_us: Option<u64>,
}

impl Core {
    pub fn commit_index(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    pub fn log_extent(&self) -> LogExtent {
        let log = &self.node.raft.raft_log;
        LogExtent { end: log.last_index(), stored: log.committed.min(log.persisted) }
    }

    pub fn status(&self) -> CoreStatus {
        let raft = &self.node.raft;
        let leads = raft.state == StateRole::Leader;
        let conf = &self.membership.conf;
        let members = self
            .membership
            .record
            .members
            .iter()
            .map(|(&id, member)| MemberStatus {
                id,
                is_voter: conf.votes(id),
                matched: leads.then(|| raft.prs().get(id.0).map_or(0, |peer| peer.matched)),
                last_contact: self.ticks_since_contact(id),
                contact: self.contact_with(id),
                promotion_blocker: self.promotion_blocker(member),
                round_trip_us: self.round_trips.to(id),
            })
            .collect();

        CoreStatus {
            leadership: self.leadership,
            commit: raft.raft_log.committed,
            applied: self.snapshots.applied_index(),
            first_index: self.node.store().first(),
            last_index: raft.raft_log.last_index(),
            stored_index: self.log_extent().stored,
            log_bytes: self.node.store().bytes(),
            ticks: self.ticks,
            disk: self.disk,
            ticks_since_leader_contact: self
                .leadership
                .leader
                .and_then(|id| self.ticks_since_contact(id)),
            members,
            is_joint: conf.is_joint(),
            is_partly_applied: self.membership.record.is_partly_applied(conf),
            dropped_messages: self.dropped_messages,
            time: self.clock.follower_time(self.now),
            time_delay_max_us: self.clock.delay_max(),
            unaccepted_clock: if leads { self.clock.unaccepted() } else { None },
            ticks_without_leader_contact: if leads { 0 } else { self.ticks_without_leader_contact },
            missing_entries: if leads { 0 } else { self.missing_entries },
            snapshot_chunks: self.transfers.received_chunks(),
            formats: self.membership.record.formats,
            timeouts: self.timeouts(),
            write_round_trip_us: self.write_round_trip(),
            slowest_round_trip_us: self.slowest_round_trip(),
        }
    }
}
