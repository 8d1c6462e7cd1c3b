//! The history of one cluster, or of Muster. Older changes are compressed in blocks.

use std::sync::Arc;

use imbl::{OrdSet, Vector};
use muster_log::{AccessChange, AccessChangeBlock, AccessFact, AccessHistoryPart, ObservedFacts};

use super::blocks::{pack, uncompressed_size, unpack};
use crate::LogTime;

/// Larger blocks compress better, but each scope has up to this many changes uncompressed.
const BLOCK_CHANGES: usize = 64;

#[derive(Clone, Debug, Default)]
pub struct ScopeHistory {
    /// All changes after this time are stored.
    pub complete_from: LogTime,
    /// When the cluster's first report arrived. [`LogTime::NEVER`] if its report has not changed in this history.
    pub reported_from: LogTime,
    observed: OrdSet<AccessFact>,
    blocks: Vector<AccessChangeBlock>,
    /// Shared, because a vector of `imbl` would have room for 64 changes even if it had one.
    newest: Arc<Vec<AccessChange>>,
    /// The size of the blocks before their compression.
    block_bytes: usize,
    /// Only feature level 13 may use it, because it depends on the compressor.
    compressed_bytes: usize,
}

impl ScopeHistory {
    pub(super) fn new(started: LogTime) -> ScopeHistory {
        ScopeHistory { complete_from: started, ..ScopeHistory::default() }
    }

    /// The observed facts that hold now.
    pub fn observed(&self) -> &OrdSet<AccessFact> {
        &self.observed
    }

    /// Oldest first.
    pub fn changes(&self) -> impl Iterator<Item = AccessChange> {
        self.blocks.iter().flat_map(unpack).chain(self.newest.iter().cloned())
    }

    pub(super) fn observe(&mut self, facts: &ObservedFacts, now: LogTime) {
        for fact in &facts.ended {
            if self.observed.remove(fact).is_some() {
                self.push(fact.clone(), false, now);
            }
        }
        for fact in &facts.begun {
            if self.observed.insert(fact.clone()).is_none() {
                self.push(fact.clone(), true, now);
            }
        }
    }

    pub(super) fn push(&mut self, fact: AccessFact, begins: bool, now: LogTime) {
        let newest = Arc::make_mut(&mut self.newest);
        newest.push(AccessChange { time_us: now.as_micros(), begins, fact: Some(fact) });
        if newest.len() >= BLOCK_CHANGES {
            let block = pack(std::mem::take(newest));
            self.add_block(block);
        }
    }

    fn add_block(&mut self, block: AccessChangeBlock) {
        self.block_bytes += uncompressed_size(&block);
        self.compressed_bytes += block.compressed.len();
        self.blocks.push_back(block);
    }

    fn oldest_end(&self) -> Option<LogTime> {
        self.blocks
            .front()
            .map(AccessChangeBlock::last)
            .or_else(|| self.newest.first().map(AccessChange::time))
    }

    pub(crate) fn block_bytes(&self) -> usize {
        self.block_bytes
    }

    pub(crate) fn compressed_bytes(&self) -> usize {
        self.compressed_bytes
    }

    pub(crate) fn has_expired(&self, expired: LogTime) -> bool {
        self.oldest_end().is_some_and(|end| end < expired)
    }

    pub(crate) fn has_only_expired(&self, expired: LogTime) -> bool {
        let last = self
            .newest
            .last()
            .map(AccessChange::time)
            .or_else(|| self.blocks.back().map(AccessChangeBlock::last));
        self.observed.is_empty() && last.is_none_or(|last| last < expired)
    }

    /// Deletes the oldest block, or the oldest change if there is no block.
    pub(crate) fn delete_oldest(&mut self) {
        let Some(end) = self.oldest_end() else { return };
        self.complete_from = end;
        match self.blocks.pop_front() {
            Some(block) => {
                self.block_bytes -= uncompressed_size(&block);
                self.compressed_bytes -= block.compressed.len();
            }
            None => drop(Arc::make_mut(&mut self.newest).remove(0)),
        }
    }

    pub(super) fn parts<'a>(
        &'a self,
        id: &'a str,
    ) -> impl Iterator<Item = AccessHistoryPart> + Send + 'a {
        let part = || AccessHistoryPart { cluster: id.to_owned(), ..AccessHistoryPart::default() };
        let first = AccessHistoryPart { changes: self.newest.to_vec(), ..part() }
            .with_complete_from(self.complete_from)
            .with_reported_from(self.reported_from);
        let blocks = self
            .blocks
            .iter()
            .map(move |it| AccessHistoryPart { block: Some(it.clone()), ..part() });
        let mut facts = self.observed.iter().cloned();
        let observed = std::iter::from_fn(move || {
            let observed: Vec<_> = facts.by_ref().take(BLOCK_CHANGES).collect();
            (!observed.is_empty()).then(|| AccessHistoryPart { observed, ..part() })
        });
        std::iter::once(first).chain(blocks).chain(observed)
    }

    pub(super) fn load(&mut self, part: AccessHistoryPart) {
        self.complete_from = self.complete_from.max(part.complete_from());
        self.reported_from = self.reported_from.max(part.reported_from());
        Arc::make_mut(&mut self.newest).extend(part.changes);
        self.observed.extend(part.observed);
        if let Some(block) = part.block {
            // The decoded bytes would keep the whole record in memory.
            self.add_block(AccessChangeBlock {
                compressed: block.compressed.to_vec().into(),
                ..block
            });
        }
    }
}
