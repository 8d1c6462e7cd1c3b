//! Compares the newest backups with the log, which may have gone back in time while the group was down.

use muster_backup::{BackupError, BackupKind, BackupName, BackupStore};
use muster_log::Internal;
use muster_replica::CallError;
use muster_state::LogTime;
use tokio::time::Instant;

use super::Backups;
use crate::{ENTRY_TIMEOUT, own_call};

/// A backup with the log time of its state.
pub(super) struct Witness {
    name: BackupName,
    time: LogTime,
}

impl Backups {
    /// The newest scheduled and the newest manual backup of this group, as far as they are readable.
    pub(super) async fn witnesses(&self, store: &BackupStore) -> Result<Vec<Witness>, BackupError> {
        let mut names: Vec<BackupName> = store.list().await?.iter().map(|it| it.name).collect();
        names.retain(|name| name.belongs_to(self.group()));
        let (scheduled, manual): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| name.kind == BackupKind::Scheduled);

        let mut newest: Vec<BackupName> =
            [scheduled, manual].iter().filter_map(|names| names.iter().max().copied()).collect();
        // The incident names the first witness, and the operator may want to restore that backup.
        newest.sort_by(|one, other| other.cmp(one));

        let mut witnesses = Vec::new();
        for name in newest {
            match store.load(name).await {
                Ok(backup) => witnesses.push(Witness { name, time: backup.state.time() }),
                Err(error) => {
                    tracing::warn!(%name, %error, "cannot check whether a backup is newer than the log");
                }
            }
        }
        Ok(witnesses)
    }

    pub(super) async fn record_rollback(&self, witnesses: &[Witness]) -> Result<(), CallError> {
        for Witness { name, time } in witnesses {
            let deadline = Instant::now() + ENTRY_TIMEOUT;
            let state = self.server.reader.read_linearizable(deadline).await?;
            if let Some(rollback) = state.rollback_seen_in_backup(&name.to_string(), *time) {
                tracing::warn!(%name, "a backup has a later state than the log");
                self.server.management.send(own_call(Internal::LicenseServer), rollback).await?;
            }
        }
        Ok(())
    }
}
