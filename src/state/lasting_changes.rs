//! The changes whose loss in a restore would matter, so that a backup follows them.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::time::Duration;

use muster_log::AuditRecord;

use crate::auth::principal::ROBOT_PREFIX;
use crate::rpcs::{self, AfterSuccess};
use crate::{LogTime, State};

/// Whoever has a token that ends sooner gets new ones regularly.
const SHORT_LIFETIME: Duration = Duration::from_hours(24);

impl State {
    /// The log index of the last such change after `index`.
    pub fn last_change_after(&self, index: u64) -> Option<u64> {
        let is_lasting =
            |expires: LogTime| expires == LogTime::NEVER || expires > self.time + SHORT_LIFETIME;
        let robot_tokens = LazyCell::new(|| {
            let tokens = self.auth.tokens().by_subject_prefix(ROBOT_PREFIX).map(|(_, token)| token);
            tokens
                .filter(|it| is_lasting(it.expires))
                .map(|it| it.issued_index)
                .collect::<BTreeSet<_>>()
        });

        let matters = |record: &AuditRecord| match record.rpc.as_str() {
            "/auth_v2.API/GetRobotToken" => robot_tokens.contains(&record.index),
            "/muster.v1.Management/CreateEnrollmentToken" => {
                let mut tokens = self.management.enrollment_tokens().iter();
                tokens.any(|it| it.created() == record.time() && is_lasting(it.expires()))
            }
            // What the server or a directory has changed has no RPC.
            path => rpcs::find(path)
                .and_then(|rpc| rpc.action)
                .is_none_or(|action| action.after_success == AfterSuccess::Backup),
        };
        self.audit.changes_after(index).find(|record| matters(record)).map(|record| record.index)
    }
}
