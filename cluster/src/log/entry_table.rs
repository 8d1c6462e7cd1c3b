//! The state of the log without the data of the entries.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{EntryId, HardState, LogBatch, LogEntry, LogError};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogMetadata {
    pub(super) compacted: EntryId,
    /// Index of the last entry, or `compacted.index` if there is none.
    pub(super) last: u64,
    pub(super) hard_state: HardState,
    pub(super) conf: Option<Bytes>,
}

#[derive(Clone, Copy, Debug)]
struct EntryInfo {
    term: u64,
    size: usize,
    /// The extent in which its commit starts; `None` until it is written.
    extent: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct EntryTable {
    pub(super) metadata: LogMetadata,
    /// The last element is the entry `metadata.last`.
    entries: VecDeque<EntryInfo>,
    bytes: usize,
}

impl EntryTable {
    pub(super) fn with_metadata(metadata: LogMetadata) -> EntryTable {
        EntryTable { metadata, entries: VecDeque::new(), bytes: 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn count(&self) -> usize {
        self.entries.len()
    }

    /// Whether it contains all entries after the compacted ones.
    pub(super) fn is_complete(&self) -> bool {
        self.metadata.last.checked_sub(self.metadata.compacted.index)
            == Some(self.entries.len() as u64)
    }

    /// The extent in which the commit of the first entry starts; `None` if that is not written yet.
    pub(super) fn first_extent(&self) -> Option<u64> {
        self.entries.front().and_then(|info| info.extent)
    }

    /// Assigns the unwritten entries to a commit that starts in `extent`.
    pub(super) fn assign_extent(&mut self, extent: u64) {
        for info in self.entries.iter_mut().rev().take_while(|info| info.extent.is_none()) {
            info.extent = Some(extent);
        }
    }

    pub(super) fn reset(&mut self, compacted: EntryId) {
        self.entries.clear();
        self.bytes = 0;
        self.metadata.compacted = compacted;
        self.metadata.last = compacted.index;
    }

    /// Appends the entry after deleting all from its index; `false` if it would leave a gap.
    #[must_use]
    pub(super) fn append(&mut self, entry: &LogEntry) -> bool {
        let metadata = &mut self.metadata;
        if entry.index <= metadata.compacted.index || entry.index > metadata.last.saturating_add(1)
        {
            return false;
        }
        while metadata.last >= entry.index {
            let Some(dropped) = self.entries.pop_back() else { break };
            self.bytes -= dropped.size;
            metadata.last -= 1;
        }
        metadata.last = entry.index;
        let size = entry.data.len() + entry.context.len() + size_of::<EntryId>();
        self.entries.push_back(EntryInfo { term: entry.term, size, extent: None });
        self.bytes += size;
        true
    }

    /// Deletes the entries up to and including `through`; `false` if that is after the last entry.
    #[must_use]
    pub(super) fn truncate_front(&mut self, through: EntryId) -> bool {
        if through.index > self.metadata.last {
            return false;
        }
        let remaining = self.metadata.last - through.index;
        while self.entries.len() as u64 > remaining {
            self.bytes -= self.entries.pop_front().map_or(0, |dropped| dropped.size);
        }
        self.metadata.compacted = through;
        true
    }

    /// Applies the batch. After an error the state is inconsistent and must not be used.
    pub(super) fn apply(&mut self, batch: &LogBatch) -> Result<(), LogError> {
        if let Some(mark) = batch.reset {
            self.reset(mark);
        }
        for (position, entry) in batch.entries.iter().enumerate() {
            let mark = self.metadata.compacted.index;
            let last = self.metadata.last;
            let follows = position == 0 || Some(entry.index) == last.checked_add(1);
            if !follows || !self.append(entry) {
                return invalid_operation(format!(
                    "entry {} is not contiguous with the stored entries, which start after {mark} and end at {last}",
                    entry.index
                ));
            }
        }
        if let Some(hard_state) = batch.hard_state {
            self.metadata.hard_state = hard_state;
        }
        if let Some(conf) = &batch.conf {
            self.metadata.conf = Some(conf.clone());
        }
        Ok(())
    }

    /// Deletes the entries up to and including `through`, which must exist.
    pub(super) fn compact(&mut self, through: EntryId) -> Result<(), LogError> {
        let EntryId { index, term } = through;
        let position = index.checked_sub(self.metadata.compacted.index + 1);
        let info = position
            .and_then(|position| usize::try_from(position).ok())
            .and_then(|position| self.entries.get(position));
        if info.is_some_and(|info| info.term == term) && self.truncate_front(through) {
            return Ok(());
        }
        invalid_operation(format!(
            "cannot compact to entry {index} of term {term}: it does not exist"
        ))
    }
}

fn invalid_operation(what: String) -> Result<(), LogError> {
    Err(LogError::InvalidOperation { what })
}
