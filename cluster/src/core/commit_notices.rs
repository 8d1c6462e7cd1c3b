//! Decides which followers learn of a commit at once.
//!
//! raft-rs sends every follower an empty append after each commit, and each follower responds. For a
//! single client, those messages cost nearly as much as the write. So the commit of a *routine* command,
//! which nobody but its sender waits for, is announced only to the replica that has proposed it. The
//! others learn of it with the next append or heartbeat.

use std::collections::{BTreeMap, BTreeSet};

use raft::eraftpb::MessageType;
use raft::{Raft, StateRole};

use super::raft_storage::RaftStorage;
use crate::types::ReplicaId;

#[derive(Default)]
pub(super) struct CommitNotices {
    /// The proposer of each routine entry that is not committed yet, by index.
    routine: BTreeMap<u64, ReplicaId>,
    /// The commit index at the previous flush.
    committed: u64,
    /// Followers that wait for a commit index that was not sent yet.
    waiting: BTreeSet<u64>,
}

impl CommitNotices {
    pub(super) fn add_routine(&mut self, index: u64, proposer: ReplicaId) {
        self.routine.insert(index, proposer);
    }

    /// Sends the commit index to the followers that wait for it.
    pub(super) fn flush(&mut self, raft: &mut Raft<RaftStorage>) {
        let committed = raft.raft_log.committed;
        if raft.state != StateRole::Leader {
            *self = Self { committed, ..Self::default() };
            return;
        }

        // The entries are counted, not visited: the log of a restored group begins at a huge index.
        let mut others = committed - self.committed;
        while let Some(first) = self.routine.first_entry()
            && *first.key() <= committed
        {
            self.waiting.insert(first.remove().0);
            others = others.saturating_sub(1);
        }
        if others > 0 {
            self.waiting.extend(raft.prs().iter().map(|(id, _)| *id));
        }
        self.committed = committed;
        self.waiting.extend(lagging_readers(raft));
        self.waiting.remove(&raft.id);

        for message in &raft.msgs {
            if message.get_msg_type() == MessageType::MsgAppend && message.commit == committed {
                self.waiting.remove(&message.to);
            }
        }
        for follower in std::mem::take(&mut self.waiting) {
            let Some(progress) = raft.prs().get(follower) else { continue };
            if progress.is_paused() {
                self.waiting.insert(follower);
            } else {
                raft.send_append(follower);
            }
        }
    }
}

/// A follower takes the commit index from the response to its read, but only if it has that entry
/// already. The response can overtake the entry, because appends have a lane of their own.
fn lagging_readers(raft: &Raft<RaftStorage>) -> impl Iterator<Item = u64> {
    raft.msgs.iter().filter_map(|message| {
        let is_read = message.get_msg_type() == MessageType::MsgReadIndexResp;
        (is_read && raft.prs().get(message.to)?.matched < message.index).then_some(message.to)
    })
}
