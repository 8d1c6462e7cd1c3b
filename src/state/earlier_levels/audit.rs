//! The audit log of earlier levels, which aggregates less, and does not note what it deletes.

use muster_log::AuditRecord;
use muster_system::saturating_cast;

use crate::audit::class::is_read;
use crate::audit::command_records::RecordPolicy;
use crate::audit::{ANONYMOUS, AuditLog, Deletions};
use crate::level::{AppliedEntry, Feature};

impl AuditLog {
    /// Gives the changes in the reserve their own part, when the group reaches feature level 8.
    pub(crate) fn start_keeping_changes(&mut self, at: AppliedEntry) {
        self.deleted = self.deletions_at_level_7();
        for (_, record) in std::mem::take(&mut self.reserve).records {
            self.reserve.insert(at, record);
        }
    }

    /// Only the chain is known to be complete.
    pub(crate) fn deletions_at_level_7(&self) -> Deletions {
        let reserved = saturating_cast::<u64>(self.reserve.len());
        match self.records.first() {
            Some(oldest) if self.anchor.sequence > reserved => {
                let time = oldest.time();
                Deletions { records_until: time, changes_until: time }
            }
            Some(_) | None => Deletions::default(),
        }
    }
}

pub(crate) fn policy_of_call_at_level_6(at: AppliedEntry, call: &AuditRecord) -> RecordPolicy {
    if at.has(Feature::AggregatedRepetitions) && call.principal == ANONYMOUS {
        RecordPolicy::Limited
    } else if at.has(Feature::AttributedAudit) && is_read(&call.rpc) {
        RecordPolicy::LimitedPerResource
    } else {
        RecordPolicy::Always
    }
}
