//! The audit log of earlier levels, which aggregates less, and does not note what it deletes.

use crate::audit::AuditLog;

impl AuditLog {
    pub(crate) fn start_keeping_changes(&mut self) {
        self.deleted = self.deletions();
        self.reserve.separate_changes();
    }
}
