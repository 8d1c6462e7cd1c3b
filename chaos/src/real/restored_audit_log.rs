//! Compares the audit log of a restored group with the saved one. They need not be equal: the new
//! group appends the summaries of a pending aggregation window, and a full log then deletes its oldest
//! records.

use muster_log::record::Kind;
use muster_log::{AuditRecord, AuditState, Record};
use muster_state::audit::blocks;

#[derive(Clone, Debug, Default)]
pub(super) struct AuditLog {
    state: AuditState,
    chain: Vec<AuditRecord>,
    reserve: Vec<AuditRecord>,
}

impl AuditLog {
    /// Removes the audit log from the records of a snapshot.
    pub(super) fn take_from(records: &mut Vec<Record>) -> Self {
        let mut log = Self::default();
        for record in std::mem::take(records) {
            match record.kind {
                Some(Kind::Audit(state)) => log.state = state,
                Some(Kind::AuditRecords(part)) if part.are_displaced => {
                    log.reserve.extend(part.records);
                }
                Some(Kind::AuditRecords(part)) => log.chain.extend(part.records),
                Some(Kind::AuditBlock(block)) => {
                    log.chain.extend(blocks::unpack(&block).unwrap_or_default());
                }
                kind => records.push(Record { kind }),
            }
        }
        log
    }

    pub(super) fn check_continues(&self, saved: &Self) -> Result<(), &'static str> {
        if self.retention() != saved.retention() {
            return Err("its retention is different");
        }

        let last_deleted = self.state.anchor_sequence;
        if last_deleted == saved.state.anchor_sequence {
            if self.reserve != saved.reserve {
                return Err("its reserve is different");
            }
        } else if !self.is_full() {
            return Err("it has deleted records without being full");
        }

        let deleted_count = saved.chain.partition_point(|record| record.sequence <= last_deleted);
        let (_, kept) = saved.chain.split_at(deleted_count);
        if !self.chain.starts_with(kept) {
            return Err("saved records are missing or changed");
        }
        Ok(())
    }

    fn retention(&self) -> (u64, u64) {
        (self.state.retention_records, self.state.retention_seconds)
    }

    fn is_full(&self) -> bool {
        u64::try_from(self.chain.len()).is_ok_and(|count| count >= self.state.retention_records)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;

    /// A log with room for five records.
    fn log(sequences: RangeInclusive<u64>) -> AuditLog {
        let anchor_sequence = sequences.start() - 1;
        let state = AuditState { anchor_sequence, retention_records: 5, ..AuditState::default() };
        let chain = sequences.map(|sequence| AuditRecord { sequence, ..AuditRecord::default() });
        AuditLog { state, chain: chain.collect(), reserve: Vec::new() }
    }

    #[test]
    fn a_restored_log_may_append_records_and_delete_the_oldest_when_full() {
        let mut saved = log(1..=4);
        saved.state.window_began_us = 7;
        for restored in [log(1..=4), log(1..=5), log(3..=7)] {
            assert_eq!(restored.check_continues(&saved), Ok(()));
        }
    }

    #[test]
    fn a_restored_log_must_keep_everything_else() {
        let saved = log(1..=4);
        let mut changed = log(2..=6);
        changed.chain[1].principal = "somebody else".to_owned();
        let mut other_retention = log(1..=4);
        other_retention.state.retention_seconds = 60;
        let mut other_reserve = log(1..=4);
        other_reserve.reserve.push(AuditRecord::default());

        for restored in [log(1..=3), log(2..=4), changed, other_retention, other_reserve] {
            assert!(restored.check_continues(&saved).is_err(), "{restored:?}");
        }
    }
}
