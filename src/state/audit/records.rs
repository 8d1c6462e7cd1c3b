use std::sync::Arc;

use muster_log::record::Kind;
use muster_log::{AuditRecord, AuditRecords, AuditState};

use super::aggregation::AggregationWindow;
use super::chain::ChainLink;
use super::{AuditLog, Deletions, Retention};
use crate::level::AppliedEntry;
use crate::snapshot::{RecordChunks, StateLoadError, read_digest};

impl AuditLog {
    pub(crate) fn records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        let own = AuditState {
            anchor_sequence: self.anchor.sequence,
            anchor_hash: self.anchor.hash.to_vec().into(),
            retention_records: self.retention.records,
            retention_seconds: self.retention.seconds,
            window_began_us: self.window.started.as_micros(),
            tallies: self.window.records(),
            deleted_until_us: self.deleted.records_until.as_micros(),
            changes_deleted_until_us: self.deleted.changes_until.as_micros(),
        };
        let records = RecordChunks::of(self.records.iter().map(|record| record.as_ref().clone()))
            .map(|records| Kind::AuditRecords(AuditRecords { records, are_displaced: false }));
        let reserve = RecordChunks::of(self.reserve.before(u64::MAX).cloned())
            .map(|records| Kind::AuditRecords(AuditRecords { records, are_displaced: true }));
        std::iter::once(Kind::Audit(own)).chain(reserve).chain(records)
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

    /// Verifies the hash chain: a broken one means that the snapshot is damaged.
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
            // The decoded hash would keep the whole chunk of the snapshot in memory.
            let hash = last.hash.to_vec().into();
            self.push(Arc::new(AuditRecord { hash, ..record }));
        }
        Ok(())
    }

    fn load_reserve(
        &mut self,
        at: AppliedEntry,
        records: Vec<AuditRecord>,
    ) -> Result<(), StateLoadError> {
        for record in records {
            let last = self.reserve.before(u64::MAX).next_back().map_or(0, |it| it.sequence);
            if record.sequence <= last || record.sequence > self.anchor.sequence {
                return Err(StateLoadError::OrderWrong("displaced audit records"));
            }
            self.reserve.insert(at, Arc::new(record));
        }
        Ok(())
    }
}
