//! Limits the appends that a follower has not acknowledged, so that they fit into the send queue.
//! After an overflow of the queue, the leader would send all of them again.
//!
//! The window of raft-rs does not suffice: it counts messages, not bytes, and lets another one pass
//! after each heartbeat response.

use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, Raft};

use super::raft_storage::RaftStorage;
use crate::net::{MAX_PAYLOAD, QUEUED_BYTES_MAX};

/// The window in bytes. The append that exceeds it still fits into the queue.
pub const APPEND_WINDOW_BYTES: usize = QUEUED_BYTES_MAX - MAX_PAYLOAD;
/// The window in messages: enough for the heartbeats of four round trips between regions.
pub(super) const MESSAGES_MAX: usize = 128;

pub(super) struct AppendWindows {
    bytes_max: usize,
    /// By follower.
    windows: BTreeMap<u64, Window>,
}

#[derive(Default)]
struct Window {
    /// The last index and the size of each append.
    appends: VecDeque<(u64, usize)>,
    /// The tick of the last append that was sent without its entries.
    emptied_at: Option<u64>,
}

impl AppendWindows {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, windows: BTreeMap::new() }
    }

    /// Whether to send the message. If the follower's window is full, raft sends the entries again
    /// after an acknowledgement.
    pub(super) fn admit(
        &mut self,
        raft: &mut Raft<RaftStorage>,
        message: &mut Message,
        tick: u64,
    ) -> bool {
        if message.get_msg_type() != MessageType::MsgAppend {
            return true;
        }
        let peer = raft.mut_prs().get_mut(message.to);
        let Some(peer) = peer.filter(|peer| peer.state == ProgressState::Replicate) else {
            self.windows.retain(|id, _| *id != message.to && raft.prs().get(*id).is_some());
            return true;
        };
        if message.index >= peer.next_idx {
            // This append follows an append that was held back.
            return false;
        }
        let Some(last) = message.entries.last().map(|entry| entry.index) else { return true };

        let Window { appends, emptied_at } = self.windows.entry(message.to).or_default();
        appends.retain(|(index, _)| (peer.matched + 1..=message.index).contains(index));
        let bytes: usize = appends.iter().map(|(_, bytes)| bytes).sum();
        if appends.len() < MESSAGES_MAX && bytes < self.bytes_max {
            appends.push_back((last, protobuf::Message::compute_size(message) as usize));
            return true;
        }

        peer.next_idx = message.index + 1;
        // A full window pauses raft.
        peer.ins.reset();
        let sent = appends.iter().map(|(index, _)| *index).chain(std::iter::repeat(message.index));
        sent.take(MESSAGES_MAX).for_each(|index| peer.ins.add(index));

        // The response to an empty append reveals a lost append, and replaces a lost acknowledgement.
        message.entries.clear();
        emptied_at.replace(tick) != Some(tick)
    }
}
