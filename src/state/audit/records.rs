//! Writes the audit log to a snapshot, and loads it again.
//!
//! The *anchor* is the sequence number and hash of the last record that has left the hash chain.
//! The *reserve* keeps some of the records that have left; a snapshot calls them *displaced*.
//!
//! A snapshot has three parts. The anchor comes first, because the others are checked against it:
//!
//! 1. `AuditState`, with the anchor, the retention and the aggregation window.
//! 2. The reserve, oldest first. None of its records is newer than the anchor.
//! 3. The chain, oldest first. It starts right after the anchor, and is mostly in compressed `blocks`.

use std::sync::Arc;

use muster_log::record::Kind;
use muster_log::{AuditBlock, AuditRecord, AuditRecords, AuditState};

use super::aggregation::AggregationWindow;
use super::chain::ChainLink;
use super::{AuditLog, Deletions, Retention, blocks};
use crate::level::{AppliedEntry, Feature};
use crate::snapshot::{RecordChunks, StateLoadError, read_digest};

impl AuditLog {
    pub(crate) fn records(&self, at: AppliedEntry) -> impl Iterator<Item = Kind> + Send + '_ {
        let state = AuditState {
            anchor_sequence: self.anchor.sequence,
            anchor_hash: self.anchor.hash.to_vec().into(),
            retention_records: self.retention.records,
            retention_seconds: self.retention.seconds,
            window_began_us: self.window.started.as_micros(),
            tallies: self.window.records(),
            deleted_until_us: self.deleted.records_until.as_micros(),
            changes_deleted_until_us: self.deleted.changes_until.as_micros(),
        };

        let chained: Box<dyn Iterator<Item = Kind> + Send> = if at.has(Feature::AuditBlocks) {
            Box::new(self.records.stored())
        } else {
            Box::new(blocks::chunks(self.iter()))
        };
        let reserve = RecordChunks::of(self.reserve.before(u64::MAX).cloned())
            .map(|records| Kind::AuditRecords(AuditRecords { records, are_displaced: true }));
        std::iter::once(Kind::Audit(state)).chain(reserve).chain(chained)
    }

    pub(crate) fn load_state(&mut self, stored: AuditState) -> Result<(), StateLoadError> {
        self.anchor = ChainLink {
            sequence: stored.anchor_sequence,
            hash: read_digest("anchor_hash", &stored.anchor_hash)?,
        };
        self.retention =
            Retention { records: stored.retention_records, seconds: stored.retention_seconds };
        self.deleted = Deletions {
            records_until: stored.deleted_until(),
            changes_until: stored.changes_deleted_until(),
        };
        self.window = AggregationWindow::load(stored.window_began(), stored.tallies);
        Ok(())
    }

    /// Loads one chunk of the reserve or the chain. A broken chain means that the snapshot is
    /// damaged.
    pub(crate) fn load_records(
        &mut self,
        at: AppliedEntry,
        stored: AuditRecords,
    ) -> Result<(), StateLoadError> {
        if stored.are_displaced {
            return self.load_reserve(at, stored.records);
        }

        let mut last = self.last();
        for record in stored.records {
            last = last
                .verify_next(&record)
                .map_err(|_| StateLoadError::OrderWrong("audit records"))?;
            self.push(Arc::new(blocks::own_hash(record)));
        }
        Ok(())
    }

    pub(crate) fn load_block(
        &mut self,
        at: AppliedEntry,
        block: &AuditBlock,
    ) -> Result<(), StateLoadError> {
        let records = blocks::unpack(block).ok_or(StateLoadError::FieldDamaged("audit block"))?;
        self.load_records(at, AuditRecords { records, are_displaced: false })
    }

    /// Moves the anchor to the newest record, and returns the number of records that this drops.
    pub(crate) fn forget_chain(&mut self) -> usize {
        self.anchor = self.last();
        self.counts.clear();
        std::mem::take(&mut self.records).len()
    }

    /// The reserve has gaps, so only the order of its records is checked, and not their hashes.
    fn load_reserve(
        &mut self,
        at: AppliedEntry,
        records: Vec<AuditRecord>,
    ) -> Result<(), StateLoadError> {
        for record in records {
            let previous = self.reserve.before(u64::MAX).next_back();
            let is_ascending = record.sequence > previous.map_or(0, |previous| previous.sequence);
            let has_left_chain = record.sequence <= self.anchor.sequence;
            if !is_ascending || !has_left_chain {
                return Err(StateLoadError::OrderWrong("displaced audit records"));
            }
            self.reserve.insert(at, Arc::new(record));
        }
        Ok(())
    }
}
