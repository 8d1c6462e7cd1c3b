//! Handles the `Ready` state of raft-rs: persists, sends and applies what it contains.

use std::collections::{BTreeSet, VecDeque};

use muster_hooks::mutant;
use protobuf::Message as _;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{Ready, StateRole};

use super::io::{Leadership, Output, RaftRole};
use super::message::{Kind, PeerMessage};
use super::{Core, CoreError, append_probes, membership, raft_conf, raft_storage};
use crate::client_sessions;
use crate::log::{EntryId, HardState, LogBatch, LogEntry};
use crate::net::Lane;
use crate::snapshot::SnapshotMeta;
use crate::types::ReplicaId;

struct PendingWrite {
    number: u64,
    /// The write contains a term or vote that is not persisted yet. Also set with `commits_conf`.
    has_vote: bool,
    /// The write contains entries or a snapshot.
    has_data: bool,
    /// The write contains the commit index of a configuration change.
    commits_conf: bool,
}

#[derive(Default)]
pub(super) struct PendingWrites {
    pending: VecDeque<PendingWrite>,
    held_messages: Vec<(u64, Message)>,
    /// Term and vote of the newest write.
    vote: (u64, u64),
    commit: u64,
}

impl PendingWrites {
    pub(super) fn new(term: u64, vote: u64, commit: u64) -> Self {
        Self { vote: (term, vote), commit, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn has_data(&self) -> bool {
        self.pending.iter().any(|write| write.has_data)
    }

    pub(super) fn has_vote(&self) -> bool {
        self.pending.iter().any(|write| write.has_vote)
    }

    pub(super) fn commits_conf(&self) -> bool {
        self.pending.iter().any(|write| write.commits_conf)
    }

    fn last(&self) -> Option<u64> {
        self.pending.back().map(|write| write.number)
    }

    fn last_with_vote(&self) -> Option<u64> {
        self.pending.iter().rfind(|write| write.has_vote).map(|write| write.number)
    }

    /// Completes the writes up to `number`, and returns the messages that waited for them.
    fn finish(&mut self, number: u64) -> Vec<Message> {
        self.pending.retain(|write| write.number > number);
        let held = std::mem::take(&mut self.held_messages);
        let (free, held) = held.into_iter().partition(|(waits_for, _)| *waits_for <= number);
        self.held_messages = held;
        free.into_iter().map(|(_, message)| message).collect()
    }
}

impl Core {
    pub(super) fn handle_ready(&mut self, out: &mut Vec<Output>) -> Result<(), CoreError> {
        let mut ready = self.node.ready();
        let number = ready.number();
        self.update_leadership(&ready, out);
        let appended = ready.entries().clone();
        let installed = self.persist_ready(&mut ready, number, out);

        let leader_messages = ready.take_messages();
        let follower_messages = ready.take_persisted_messages();
        let committed = ready.take_committed_entries();
        let committed = if mutant!(ApplyUncommitted) { appended } else { committed };
        let read_states = ready.take_read_states();
        self.node.advance_append_async(ready);
        if self.writes.is_empty() {
            self.node.on_persist_ready(number);
        }

        self.send_leader_messages(leader_messages, out);
        self.send_follower_messages(follower_messages, out);

        if let Some(meta) = installed {
            self.snapshots.install(meta.index);
            self.install_membership(&meta, out);
            self.renew_incarnation(out);
            out.push(Output::Install { meta });
        }
        if !committed.is_empty() {
            let own = self.take_own_entries(&committed, out);
            self.apply_membership_entries(&committed, &own, out)?;
            if self.membership.is_removed {
                return Ok(());
            }
            let mut committed = committed;
            committed.retain(|entry| self.is_before_own_removal(entry.index));
            self.send_to_applier(committed, own, out);
        }
        for read_state in read_states {
            if self.reads.complete_round(&read_state.request_ctx, read_state.index, out) {
                self.incarnation.note_read(read_state.index);
            }
        }
        Ok(())
    }

    /// Sends the messages of a leader, which do not wait until its entries are persisted.
    fn send_leader_messages(&mut self, messages: Vec<Message>, out: &mut Vec<Output>) {
        for mut message in messages {
            append_probes::shorten(&self.node.raft, &mut message);
            if !self.append_windows.admit(&mut self.node.raft, &mut message, self.ticks) {
                continue;
            }
            // After a crash, another leader could replace appends of a term that was not persisted.
            let awaited_write = self.writes.last_with_vote();
            self.send_after_write(message, awaited_write, out);
        }
    }

    /// Sends the messages of a follower or candidate after the writes that they depend on.
    fn send_follower_messages(&mut self, messages: Vec<Message>, out: &mut Vec<Output>) {
        for message in messages {
            let needs_only_vote = message.get_msg_type() == MessageType::MsgHeartbeatResponse
                || message.get_msg_type() == MessageType::MsgReadIndex;
            let mut awaited_write =
                if needs_only_vote { self.writes.last_with_vote() } else { self.writes.last() };
            if awaited_write.is_some() && mutant!(SendBeforePersist) {
                awaited_write = None;
            }
            self.send_after_write(message, awaited_write, out);
        }
    }

    fn send_to_applier(
        &mut self,
        committed: Vec<Entry>,
        own: BTreeSet<u64>,
        out: &mut Vec<Output>,
    ) {
        if committed.is_empty() {
            return;
        }
        self.snapshots.applying(&committed);
        let entries: Vec<LogEntry> =
            committed.into_iter().map(raft_storage::to_log_entry).collect();
        out.push(Output::Apply { entries, own });
    }

    /// Updates the in-memory log, and requests a write if one is needed. Returns the snapshot that
    /// raft installs, if any.
    fn persist_ready(
        &mut self,
        ready: &mut Ready,
        number: u64,
        out: &mut Vec<Output>,
    ) -> Option<SnapshotMeta> {
        let mut batch = LogBatch { sync: true, ..LogBatch::default() };
        let vote = (self.node.raft.term, self.node.raft.vote);
        let has_new_vote = vote != self.writes.vote;
        self.writes.vote = vote;

        let snapshot_index = ready.snapshot().get_metadata().index;
        let installed = self.snapshots.take_received(snapshot_index);
        if let Some(meta) = &installed {
            let conf = raft_conf::from_raft(ready.snapshot().get_metadata().get_conf_state());
            self.node.mut_store().reset_to_snapshot(meta.clone(), conf);
            self.proposals.observe_timestamp(meta.time);
            if !mutant!(KeepLogAtInstall) {
                batch.reset = Some(EntryId { index: meta.index, term: meta.term });
            }
        }

        let entries = ready.take_entries();
        self.node.mut_store().append(&entries);
        for entry in &entries {
            if let Some(stamp) = client_sessions::context_timestamp(&entry.context) {
                self.proposals.observe_timestamp(stamp);
            }
        }
        if let Some(hard_state) = ready.hs() {
            self.node.mut_store().set_hard_state(hard_state.clone());
        }

        let has_data = !entries.is_empty() || installed.is_some();
        let commit = self.durable_commit(ready.committed_entries()).max(self.writes.commit);
        // A commit index alone causes no write: the next write contains it. Configuration changes
        // are the exception: a removed replica may stop after them, and the remaining ones could
        // not receive the commit index from any replica after a crash.
        let commits_conf = ready
            .committed_entries()
            .iter()
            .any(|entry| membership::conf_change_in(entry).is_some());
        let has_vote = has_new_vote || commits_conf;
        if has_data || commits_conf || (has_vote && !mutant!(ForgetVote)) {
            let raft = &self.node.raft;
            self.writes.commit = commit;
            batch.entries = entries.into_iter().map(raft_storage::to_log_entry).collect();
            batch.hard_state = Some(HardState { term: raft.term, vote: raft.vote, commit });
            batch.conf = self.unpersisted_conf.take();
            let write = PendingWrite { number, has_vote, has_data, commits_conf };
            self.writes.pending.push_back(write);
            out.push(Output::Persist { number, batch });
        }
        installed
    }

    pub(super) fn persisted(&mut self, number: u64, out: &mut Vec<Output>) {
        let freed = self.writes.finish(number);
        self.node.on_persist_ready(number);
        for message in freed {
            self.send(&message, out);
        }
        self.report_applied();
    }

    /// Reports the applied index to raft, limited to the persisted entries.
    pub(super) fn report_applied(&mut self) {
        let log = &self.node.raft.raft_log;
        let applied = self.snapshots.applied_index().min(log.committed).min(log.persisted);
        if applied > log.applied() {
            self.node.advance_apply_to(applied);
        }
    }

    fn send_after_write(
        &mut self,
        message: Message,
        awaited_write: Option<u64>,
        out: &mut Vec<Output>,
    ) {
        match awaited_write {
            Some(number) => self.writes.held_messages.push((number, message)),
            None => self.send(&message, out),
        }
    }

    fn send(&mut self, message: &Message, out: &mut Vec<Output>) {
        let to = ReplicaId(message.to);
        // Appends have a lane of their own: they stay in order and never delay a heartbeat.
        let is_bulk = message.get_msg_type() == MessageType::MsgAppend;
        let lane = if is_bulk { Lane::Bulk } else { Lane::Control };
        let snapshot_index = (message.get_msg_type() == MessageType::MsgSnapshot)
            .then(|| message.get_snapshot().get_metadata().index);
        let Ok(bytes) = message.write_to_bytes() else {
            // Cannot happen: raft sets all required fields. Lost messages are sent again.
            self.dropped_messages += 1;
            return;
        };

        if let Some(index) = snapshot_index {
            self.offer_snapshot(to, index, bytes.into(), out);
            return;
        }
        let payload = PeerMessage::payload(Kind::Raft(bytes.into()));
        out.push(Output::Send { to, lane, payload });
    }

    fn update_leadership(&mut self, ready: &Ready, out: &mut Vec<Output>) {
        let raft = &self.node.raft;
        let leadership = Leadership {
            term: raft.term,
            leader: (raft.leader_id != 0).then_some(ReplicaId(raft.leader_id)),
            role: match raft.state {
                StateRole::Follower => RaftRole::Follower,
                StateRole::PreCandidate | StateRole::Candidate => RaftRole::Candidate,
                StateRole::Leader => RaftRole::Leader,
            },
        };
        if ready.ss().is_none() && leadership == self.leadership {
            return;
        }

        if leadership.role != RaftRole::Leader {
            self.transfers.abort_all_sending();
        }
        self.leadership = leadership;
        out.push(Output::LeadershipChanged(leadership));
    }
}
