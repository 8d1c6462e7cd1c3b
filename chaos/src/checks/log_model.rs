//! A model of the log on one disk: what it must contain after a crash, and what it may contain.

use std::collections::VecDeque;

use bytes::Bytes;
use muster_cluster::log::{EntryId, HardState, LoadedLog, LogBatch, LogEntry};
use muster_system::saturating_cast;

use crate::simulation::hash::StableHasher;

/// An entry without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryDigest {
    pub(crate) term: u64,
    pub(crate) digest: u64,
}

impl EntryDigest {
    pub(crate) fn of(entry: &LogEntry) -> Self {
        let mut digest = StableHasher::new();
        digest.add_bytes(&[entry.kind]);
        digest.add_bytes(&entry.data);
        digest.add_bytes(&entry.context);
        Self { term: entry.term, digest: digest.finish() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogModel {
    pub(crate) compacted: EntryId,
    pub(crate) entries: VecDeque<EntryDigest>,
    pub(crate) hard_state: HardState,
    pub(crate) conf: Option<Bytes>,
}

impl LogModel {
    pub(crate) fn of(loaded: &LoadedLog) -> Self {
        Self {
            compacted: loaded.compacted,
            entries: loaded.entries.iter().map(EntryDigest::of).collect(),
            hard_state: loaded.hard_state,
            conf: loaded.conf.clone(),
        }
    }

    /// The entry at `index`, unless it was compacted.
    pub(crate) fn get(&self, index: u64) -> Option<EntryDigest> {
        let offset = index.checked_sub(self.compacted.index + 1)?;
        self.entries.get(usize::try_from(offset).ok()?).copied()
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.compacted.index + self.entries.len() as u64
    }

    fn apply(&mut self, step: &LogOperation) {
        match step {
            LogOperation::Write(batch) => self.apply_batch_digest(batch),
            LogOperation::Compact(through) => self.compact(*through),
        }
    }

    pub(crate) fn apply_batch(&mut self, batch: &LogBatch) {
        self.apply_batch_digest(&BatchDigest::of(batch));
    }

    fn apply_batch_digest(&mut self, batch: &BatchDigest) {
        if let Some(mark) = batch.reset {
            self.entries.clear();
            self.compacted = mark;
        }
        if let Some(first) = batch.first {
            let keep = first.saturating_sub(self.compacted.index + 1);
            self.entries.truncate(saturating_cast::<usize>(keep));
            self.entries.extend(&batch.entries);
        }
        if let Some(hard_state) = batch.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(conf) = &batch.conf {
            self.conf = Some(conf.clone());
        }
    }

    pub(crate) fn compact(&mut self, through: EntryId) {
        if through.index > self.compacted.index {
            let gone = saturating_cast::<usize>(through.index - self.compacted.index);
            self.entries.drain(..gone.min(self.entries.len()));
            self.compacted = through;
        }
    }
}

#[derive(Clone, Debug)]
struct BatchDigest {
    reset: Option<EntryId>,
    first: Option<u64>,
    entries: Vec<EntryDigest>,
    hard_state: Option<HardState>,
    conf: Option<Bytes>,
}

impl BatchDigest {
    fn of(batch: &LogBatch) -> Self {
        Self {
            reset: batch.reset,
            first: batch.entries.first().map(|entry| entry.index),
            entries: batch.entries.iter().map(EntryDigest::of).collect(),
            hard_state: batch.hard_state,
            conf: batch.conf.clone(),
        }
    }
}

#[derive(Clone, Debug)]
enum LogOperation {
    Write(BatchDigest),
    Compact(EntryId),
}

/// The durable content of one disk, and the operations that may or may not be on it.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskLogModel {
    durable: LogModel,
    /// Unsynced and future operations, in order.
    pending: VecDeque<LogOperation>,
    /// Number of them that were passed to the log.
    submitted: usize,
}

impl DiskLogModel {
    pub(crate) fn durable(&self) -> &LogModel {
        &self.durable
    }

    pub(crate) fn add_write(&mut self, batch: &LogBatch) {
        self.pending.push_back(LogOperation::Write(BatchDigest::of(batch)));
    }

    pub(crate) fn add_compaction(&mut self, through: EntryId) {
        self.pending.push_back(LogOperation::Compact(through));
    }

    /// The next `count` operations are passed to the log.
    pub(crate) fn submit(&mut self, count: usize) {
        self.submitted += count;
    }

    /// The passed operations succeeded; with `synced` they are durable.
    pub(crate) fn complete(&mut self, synced: bool) {
        if synced {
            for step in self.pending.drain(..self.submitted) {
                self.durable.apply(&step);
            }
            self.submitted = 0;
        }
    }

    /// Whether the log may contain `found` after a crash: the durable content and a prefix of the
    /// unsynced operations.
    pub(crate) fn allows(&self, found: &LogModel) -> bool {
        let mut model = self.durable.clone();
        for step in self.pending.iter().take(self.submitted) {
            if model == *found {
                return true;
            }
            model.apply(step);
        }
        model == *found
    }

    /// Continues with the content found at a start.
    pub(crate) fn restart_from(&mut self, found: LogModel) {
        self.durable = found;
        self.pending.clear();
        self.submitted = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(index: u64, term: u64) -> LogBatch {
        let entry = LogEntry { index, term, ..LogEntry::default() };
        LogBatch { entries: vec![entry], sync: true, ..LogBatch::default() }
    }

    fn write(shadow: &mut DiskLogModel, batch: &LogBatch) {
        shadow.add_write(batch);
        shadow.submit(1);
    }

    #[test]
    fn synced_entries_must_not_be_lost() {
        let mut shadow = DiskLogModel::default();
        write(&mut shadow, &batch(1, 1));
        assert!(shadow.allows(&LogModel::default()));
        shadow.complete(true);
        assert!(!shadow.allows(&LogModel::default()));
        assert_eq!(shadow.durable().last_index(), 1);
    }

    #[test]
    fn unsynced_overwrites_may_be_lost() {
        let mut shadow = DiskLogModel::default();
        write(&mut shadow, &batch(1, 1));
        write(&mut shadow, &batch(2, 1));
        shadow.complete(true);
        let old = shadow.durable().clone();
        write(&mut shadow, &batch(1, 2));
        assert!(shadow.allows(&old));
        let mut new = shadow.clone();
        new.complete(true);
        assert_eq!(new.durable().last_index(), 1);
        assert!(shadow.allows(new.durable()));
    }

    #[test]
    fn operations_not_submitted_must_not_appear() {
        let mut shadow = DiskLogModel::default();
        shadow.add_write(&batch(1, 1));
        let mut tried = shadow.clone();
        tried.submit(1);
        tried.complete(true);
        assert!(!shadow.allows(tried.durable()));
    }
}
