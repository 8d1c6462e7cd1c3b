//! Audit records that newer ones have displaced from the hash chain. Administrative changes have a part of
//! their own, so that no number of logins can delete one. Within a part, `shares` decides who loses a record.
//!
//! Downloads of snapshots count as administrative changes. The other part drops the records of a principal
//! that floods the log, which is one that caused the newest record and more than half of the chain.

use std::sync::Arc;

use imbl::OrdMap;
use muster_log::AuditRecord;
use muster_system::saturating_cast;

use super::Retention;
use super::class::RecordClass;
use super::shares::Shares;
use crate::level::{AppliedEntry, Feature};
use crate::limits;

#[derive(Clone, Debug, Default)]
pub(crate) struct Reserve {
    /// By sequence number.
    pub(crate) records: OrdMap<u64, Arc<AuditRecord>>,
    changes: Shares,
    others: Shares,
}

impl Reserve {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn is_bounded(&self) -> bool {
        self.others.records() <= count(limits::AUDIT_RESERVE_MAX)
            && self.changes.records() <= count(limits::AUDIT_RECORDS_MAX)
    }

    /// The records before a sequence number, oldest first.
    pub(super) fn before(&self, sequence: u64) -> impl DoubleEndedIterator<Item = &AuditRecord> {
        self.records.range(..sequence).map(|(_, record)| record.as_ref())
    }

    /// Adds a record that is newer than all others.
    pub(crate) fn insert(&mut self, at: AppliedEntry, record: Arc<AuditRecord>) {
        self.part_of(at, &record).add(&record);
        self.records.insert(record.sequence, record);
    }

    /// Removes a record that has expired or is beyond the limit of its part, if there is one.
    pub(super) fn remove_excess(
        &mut self,
        at: AppliedEntry,
        retention: Retention,
    ) -> Option<Arc<AuditRecord>> {
        let oldest = self.records.values().next()?;
        let sequence = if retention.has_expired(oldest, at.time) {
            oldest.sequence
        } else {
            let others_max = count(retention.records.min(limits::AUDIT_RESERVE_MAX));
            let change = || self.changes.excess(count(retention.records));
            self.others.excess(others_max).or_else(change)?
        };

        let record = self.records.remove(&sequence)?;
        self.part_of(at, &record).remove_oldest_of(&record.principal);
        Some(record)
    }

    fn part_of(&mut self, at: AppliedEntry, record: &AuditRecord) -> &mut Shares {
        if is_change(at, record) { &mut self.changes } else { &mut self.others }
    }
}

fn count(records: u64) -> usize {
    saturating_cast::<usize>(records)
}

/// Whether the record belongs into the part for changes.
pub(super) fn is_change(at: AppliedEntry, record: &AuditRecord) -> bool {
    if !at.has(Feature::YearOfHistory) {
        return false;
    }
    RecordClass::of(record) == RecordClass::Change
}
