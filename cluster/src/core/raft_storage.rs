//! The in-memory log that raft reads. It contains every entry that is not compacted, whether it is
//! persisted yet or not.

use std::cell::Cell;
use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::raft_conf;
use crate::client_sessions;
use crate::log::{EntryId, LoadedLog, LogEntry};
use crate::members::Conf;
use crate::snapshot::SnapshotMeta;
use crate::types::ReplicaId;

pub(super) struct RaftStorage {
    compacted: EntryId,
    entries: VecDeque<Entry>,
    bytes: u64,
    hard_state: HardState,
    conf: ConfState,
    newest_snapshot: Option<NewestSnapshot>,
    /// A peer needs a snapshot whose configuration contains it, and the newest one does not.
    needs_newer_snapshot: Cell<bool>,
}

struct NewestSnapshot {
    meta: SnapshotMeta,
    conf: Conf,
}

impl RaftStorage {
    pub(super) fn new(log: LoadedLog, conf: &Conf, newest: Option<SnapshotMeta>) -> Self {
        let mut hard_state = HardState::default();
        hard_state.term = log.hard_state.term;
        hard_state.vote = log.hard_state.vote;
        hard_state.commit = log.hard_state.commit;
        let entries: VecDeque<Entry> = log.entries.into_iter().map(to_raft_entry).collect();
        let bytes = entries.iter().map(entry_size).sum();
        let newest_snapshot = newest.map(|meta| NewestSnapshot { meta, conf: conf.clone() });
        let conf = raft_conf::to_raft(conf);
        let needs_newer_snapshot = Cell::new(false);
        Self {
            compacted: log.compacted,
            entries,
            bytes,
            hard_state,
            conf,
            newest_snapshot,
            needs_newer_snapshot,
        }
    }

    pub(super) fn first(&self) -> u64 {
        self.compacted.index + 1
    }

    pub(super) fn last(&self) -> u64 {
        self.compacted.index + self.entries.len() as u64
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn newest_snapshot(&self) -> Option<&SnapshotMeta> {
        self.newest_snapshot.as_ref().map(|newest| &newest.meta)
    }

    pub(super) fn take_needs_newer_snapshot(&self) -> bool {
        self.needs_newer_snapshot.replace(false)
    }

    pub(super) fn timestamp_at(&self, index: u64) -> Option<crate::types::Timestamp> {
        client_sessions::context_timestamp(&self.get(index)?.context)
    }

    /// Appends `entries` and truncates the log before, if they overlap.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        while self.last() >= first.index {
            let Some(dropped) = self.entries.pop_back() else { break };
            self.bytes -= entry_size(&dropped);
        }
        self.bytes += entries.iter().map(entry_size).sum::<u64>();
        self.entries.extend(entries.iter().cloned());
    }

    pub(super) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    pub(super) fn reset_to_snapshot(&mut self, meta: SnapshotMeta, conf: Conf) {
        self.compacted = EntryId { index: meta.index, term: meta.term };
        self.entries.clear();
        self.bytes = 0;
        self.newest_snapshot = Some(NewestSnapshot { meta, conf });
    }

    pub(super) fn set_newest_snapshot(&mut self, meta: SnapshotMeta, conf: Conf) {
        self.newest_snapshot = Some(NewestSnapshot { meta, conf });
    }

    /// The last entry that can be compacted if, of the entries up to `covered`, at most `entries`
    /// entries and `bytes` bytes are kept.
    pub(super) fn compactable(&self, covered: u64, entries: u64, bytes: u64) -> Option<EntryId> {
        let mut through = None;
        let mut kept_bytes = self
            .entries
            .iter()
            .take_while(|entry| entry.index <= covered)
            .map(entry_size)
            .sum::<u64>();
        for entry in self.entries.iter().take_while(|entry| entry.index <= covered) {
            if kept_bytes <= bytes && covered - entry.index < entries {
                break;
            }
            kept_bytes -= entry_size(entry);
            through = Some(EntryId { index: entry.index, term: entry.term });
        }
        through
    }

    pub(super) fn compact(&mut self, through: EntryId) {
        while self.first() <= through.index {
            let Some(dropped) = self.entries.pop_front() else { break };
            self.bytes -= entry_size(&dropped);
            self.compacted = EntryId { index: dropped.index, term: dropped.term };
        }
        self.entries.shrink_to_fit();
    }

    fn get(&self, index: u64) -> Option<&Entry> {
        let place = index.checked_sub(self.first())?;
        self.entries.get(usize::try_from(place).ok()?)
    }
}

pub(super) fn entry_size(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len()) as u64 + 32
}

pub(super) fn to_log_entry(entry: Entry) -> LogEntry {
    LogEntry {
        index: entry.index,
        term: entry.term,
        kind: match entry.entry_type {
            EntryType::EntryNormal if client_sessions::is_membership_context(&entry.context) => {
                client_sessions::MEMBERSHIP_REQUEST
            }
            EntryType::EntryNormal => 0,
            EntryType::EntryConfChange => 1,
            EntryType::EntryConfChangeV2 => 2,
        },
        data: entry.data,
        context: entry.context,
    }
}

fn to_raft_entry(entry: LogEntry) -> Entry {
    let mut raft = Entry::default();
    raft.set_entry_type(match entry.kind {
        0 | client_sessions::MEMBERSHIP_REQUEST => EntryType::EntryNormal,
        1 => EntryType::EntryConfChange,
        _ => EntryType::EntryConfChangeV2,
    });
    raft.index = entry.index;
    raft.term = entry.term;
    raft.data = entry.data;
    raft.context = entry.context;
    raft
}

impl Storage for RaftStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low < self.first() {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }

        let limit = max_size.into().unwrap_or(u64::MAX);
        let mut entries = Vec::new();
        let mut size = 0_u64;
        for index in low..high {
            let Some(entry) = self.get(index) else { break };
            size = size.saturating_add(entry_size(entry));
            if size > limit && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.compacted.index {
            return Ok(self.compacted.term);
        }
        if index < self.compacted.index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        self.get(index).map(|entry| entry.term).ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns the metadata of the newest snapshot; the content is transferred separately. The log
    /// is compacted only up to a snapshot, so there is one whenever a peer needs it. Its
    /// configuration must contain the peer, otherwise raft-rs panics there.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let is_recent = |newest: &&NewestSnapshot| newest.meta.index >= request_index;
        let contains_peer = |newest: &&NewestSnapshot| newest.conf.contains(ReplicaId(to));
        let Some(NewestSnapshot { meta, conf }) =
            self.newest_snapshot.as_ref().filter(is_recent).filter(contains_peer)
        else {
            self.needs_newer_snapshot.set(true);
            return Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        };

        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = meta.index;
        metadata.term = meta.term;
        metadata.set_conf_state(raft_conf::to_raft(conf));
        Ok(snapshot)
    }
}
