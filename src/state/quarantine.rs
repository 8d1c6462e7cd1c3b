//! Quarantine after a restore. It lasts until an operator confirms that this group is production.

use std::sync::Arc;

use muster_log::record::Kind;
use muster_log::{CarriedOver, QuarantineRecord, RestoreCause};

use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct Quarantine {
    pub(crate) active: Option<ActiveQuarantine>,
}

#[derive(Clone, Debug)]
pub(crate) struct ActiveQuarantine {
    cause: RestoreCause,
    /// Empty unless the cause is a rollback.
    witness: String,
    since: LogTime,
    /// The time of the restored state; none after a rollback, and below feature level 11.
    backup: Option<LogTime>,
    carried_over: Option<Arc<CarriedOver>>,
}

impl Quarantine {
    /// Whether a restore is not confirmed yet.
    pub fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Source of the restored state; none without a quarantine.
    pub fn cause(&self) -> Option<RestoreCause> {
        self.active.as_ref().map(|active| active.cause)
    }

    /// What has shown that the volumes went back in time; empty for any other restore.
    pub fn witness(&self) -> &str {
        self.active.as_ref().map_or("", |active| &active.witness)
    }

    /// Time of the restore; none without a quarantine.
    pub fn since(&self) -> Option<LogTime> {
        self.active.as_ref().map(|active| active.since)
    }

    pub(super) fn backup(&self) -> Option<LogTime> {
        self.active.as_ref()?.backup
    }

    /// None if the restore has not looked for a newer backup.
    pub fn carried_over(&self) -> Option<&CarriedOver> {
        self.active.as_ref()?.carried_over.as_deref()
    }

    pub(super) fn set_carried_over(&mut self, carried_over: CarriedOver) {
        if let Some(active) = &mut self.active {
            active.carried_over = Some(Arc::new(carried_over));
        }
    }

    pub(super) fn start(&mut self, cause: RestoreCause, since: LogTime, backup: Option<LogTime>) {
        let witness = String::new();
        self.active = Some(ActiveQuarantine { cause, witness, since, backup, carried_over: None });
    }

    pub(super) fn start_after_rollback(&mut self, witness: String, since: LogTime) {
        self.start(RestoreCause::Rollback, since, None);
        if let Some(active) = &mut self.active {
            active.witness = witness;
        }
    }

    /// `untold` is the number of heartbeats that the list of unknown clusters lacks.
    pub(super) fn record(&self, untold: u64) -> Option<Kind> {
        let active = self.active.as_ref()?;
        Some(Kind::Quarantine(QuarantineRecord {
            cause: active.cause.into(),
            since_us: active.since.as_micros(),
            untold,
            witness: active.witness.clone(),
            backup_us: active.backup.map_or(0, LogTime::as_micros),
            carried_over: active.carried_over.as_deref().cloned(),
        }))
    }

    pub(super) fn load(&mut self, record: QuarantineRecord) {
        self.active = Some(ActiveQuarantine {
            cause: record.cause(),
            since: record.since(),
            backup: record.backup().known(),
            witness: record.witness,
            carried_over: record.carried_over.map(Arc::new),
        });
    }
}
