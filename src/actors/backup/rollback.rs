//! Compares the backups with the log. A backup with a state that the log lacks shows that the disks of
//! the group were reverted.

use std::collections::BTreeSet;

use muster_backup::{BackupError, BackupName, BackupStore};
use muster_log::Internal;
use muster_replica::CallError;
use muster_state::LogTime;
use tokio::time::Instant;

use super::Backups;
use crate::{ENTRY_TIMEOUT, own_call};

/// Limits how long a new leader delays its backup. Further ones are compared before the next backup.
const DOWNLOADS_MAX: usize = 8;

/// A backup with the log time of its state.
pub(super) struct DatedBackup {
    name: BackupName,
    time: LogTime,
}

impl Backups {
    /// Loads the newest backups of this group that are not among the `compared` ones.
    pub(super) async fn load_uncompared(
        &self,
        store: &BackupStore,
        compared: &mut BTreeSet<BackupName>,
    ) -> Result<Vec<DatedBackup>, BackupError> {
        let listed: BTreeSet<BackupName> = store.list().await?.iter().map(|it| it.name).collect();
        compared.retain(|name| listed.contains(name));
        let uncompared = &listed - &*compared;

        // The incident names the first one, and the operator may want to restore that backup.
        let newest_first =
            uncompared.into_iter().rev().filter(|name| name.belongs_to(self.group()));
        let mut loaded = Vec::new();
        for name in newest_first.take(DOWNLOADS_MAX) {
            match store.load(name).await {
                Ok(backup) => loaded.push(DatedBackup { name, time: backup.state.time() }),
                Err(error) => {
                    tracing::warn!(%name, %error, "cannot check whether a backup is newer than the log");
                    // Only a failed download is worth another attempt.
                    if error.is_damage() || matches!(error, BackupError::Cipher(_)) {
                        compared.insert(name);
                    }
                }
            }
        }
        Ok(loaded)
    }

    pub(super) async fn compare_with_log(
        &self,
        backups: Vec<DatedBackup>,
        compared: &mut BTreeSet<BackupName>,
    ) -> Result<(), CallError> {
        for DatedBackup { name, time } in backups {
            let deadline = Instant::now() + ENTRY_TIMEOUT;
            let state = self.server.reader.read_linearizable(deadline).await?;
            if let Some(rollback) = state.agents().rollback_seen_in_backup(&name.to_string(), time)
            {
                tracing::warn!(%name, "a backup is newer than the group's log: the volumes may have been restored \
                     from an older snapshot");
                self.server.management.send(own_call(Internal::LicenseServer), rollback).await?;
            }
            compared.insert(name);
        }
        Ok(())
    }
}
