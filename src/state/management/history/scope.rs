//! The history of one cluster, or of Muster. Older changes are compressed in blocks.

use std::sync::Arc;

use imbl::{OrdSet, Vector};
use muster_log::{
    AccessChange, AccessChangeBlock, AccessChanges, AccessFact, AccessHistoryPart, ObservedFacts,
};
use prost::Message as _;

use crate::LogTime;

/// Larger blocks compress better, but each scope has up to this many changes uncompressed.
const BLOCK_CHANGES: usize = 64;
/// More than the longest changes of a block need.
const BLOCK_BYTES_MAX: usize = 1 << 20;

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
    block_bytes: usize,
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
            let encoded = AccessChanges { changes: std::mem::take(newest) }.encode_to_vec();
            let compressed =
                lz4_flex::block::compress_prepend_size(&encoded).into_boxed_slice().into();
            self.add_block(AccessChangeBlock { compressed, last_us: now.as_micros() });
        }
    }

    fn add_block(&mut self, block: AccessChangeBlock) {
        self.block_bytes += block.compressed.len();
        self.blocks.push_back(block);
    }

    fn oldest_end(&self) -> Option<LogTime> {
        self.blocks
            .front()
            .map(AccessChangeBlock::last)
            .or_else(|| self.newest.first().map(AccessChange::time))
    }

    pub(super) fn has_excess(&self, bytes_max: usize, expired: LogTime) -> bool {
        self.block_bytes > bytes_max || self.oldest_end().is_some_and(|end| end < expired)
    }

    pub(super) fn has_only_expired(&self, expired: LogTime) -> bool {
        let last = self
            .newest
            .last()
            .map(AccessChange::time)
            .or_else(|| self.blocks.back().map(AccessChangeBlock::last));
        self.observed.is_empty() && last.is_none_or(|last| last < expired)
    }

    pub(super) fn trim(&mut self, bytes_max: usize, expired: LogTime) {
        while self.has_excess(bytes_max, expired)
            && let Some(end) = self.oldest_end()
        {
            self.complete_from = end;
            match self.blocks.pop_front() {
                Some(block) => self.block_bytes -= block.compressed.len(),
                None => drop(Arc::make_mut(&mut self.newest).remove(0)),
            }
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

/// A snapshot has checksums, so a block is never damaged.
fn unpack(block: &AccessChangeBlock) -> Vec<AccessChange> {
    let (size, compressed) =
        lz4_flex::block::uncompressed_size(&block.compressed).unwrap_or_default();
    let encoded =
        lz4_flex::block::decompress(compressed, size.min(BLOCK_BYTES_MAX)).unwrap_or_default();
    AccessChanges::decode(encoded.as_slice()).unwrap_or_default().changes
}
