//! Probes: the appends with which a leader finds the end of a follower's log.
//!
//! raft-rs fills a probe with entries and repeats it after every heartbeat response, and every round
//! of reads causes one. On a slow connection, the copies would delay all later entries.

use raft::eraftpb::{Entry, Message, MessageType};
use raft::{ProgressState, Raft};

use super::raft_storage::RaftStorage;

/// If the message is an append to a follower that is being probed, removes the entries that are not
/// needed for that.
///
/// raft-rs starts replication only when a response acknowledges a new index, so the entry after the
/// last acknowledged one stays. So does the empty first entry of a new leader, which would otherwise
/// need another round trip.
pub(super) fn shorten(raft: &Raft<RaftStorage>, message: &mut Message) {
    if message.get_msg_type() == MessageType::MsgAppend
        && let Some(peer) = raft.prs().get(message.to)
        && peer.state == ProgressState::Probe
    {
        let is_needed = |entry: &&Entry| entry.index <= peer.matched + 1 || entry.data.is_empty();
        let needed = message.entries.iter().take_while(is_needed).count();
        message.entries.truncate(needed);
    }
}
