//! Compares the backups with the log. A backup with a state that the log lacks shows that the disks of
//! the group were reverted.

use std::collections::{BTreeMap, BTreeSet};

use muster_backup::{BackupError, BackupName, BackupStore, StoredBackup};
use muster_log::{CarriedOver, Internal};
use muster_replica::CallError;
use muster_state::State;
use muster_state::carry_over::EndedAccess;
use tokio::time::Instant;

use super::{Backups, VerifiedBackup};
use crate::{ENTRY_TIMEOUT, own_call};

/// A lost time shows in the newest backup. The second one stands in if that is damaged.
const COMPARED_MAX: usize = 2;

/// The backups that were read for the comparison.
pub(super) type ReadBackups = BTreeMap<BackupName, Result<VerifiedBackup, BackupError>>;

impl Backups {
    /// Reads the newest of the group's `listed` backups, unless they are among the `compared` ones.
    pub(super) async fn compare_with_log(
        &self,
        store: &BackupStore,
        listed: &[StoredBackup],
        compared: &mut BTreeSet<BackupName>,
    ) -> Result<ReadBackups, CallError> {
        compared.retain(|name| listed.iter().any(|it| it.name == *name));

        // The incident names the first one, and the operator may want to restore that backup.
        let newest = listed.iter().rev().filter(|it| !it.is_damaged).take(COMPARED_MAX);
        let mut read = ReadBackups::new();
        for &StoredBackup { name, written, .. } in newest {
            if compared.contains(&name) {
                continue;
            }
            let examined = self.examine(store, name).await;
            match &examined {
                Ok(backup) => self.compare(name, &backup.state).await?,
                Err(error) => {
                    tracing::warn!(%name, %error, "cannot check whether a backup is newer than the log");
                }
            }
            // Only a failed download is worth another attempt.
            if !matches!(examined, Err(BackupError::Store(_) | BackupError::Io { .. })) {
                compared.insert(name);
            }
            read.insert(name, examined.map(|it| VerifiedBackup::of(name, written, &it)));
        }
        Ok(read)
    }

    async fn compare(&self, name: BackupName, backed_up: &State) -> Result<(), CallError> {
        let state = self.server.reader.read_linearizable(Instant::now() + ENTRY_TIMEOUT).await?;
        let backup = name.to_string();
        let Some(mut rollback) = state.agents().rollback_seen_in_backup(&backup, backed_up.time())
        else {
            return Ok(());
        };
        tracing::warn!(%name, "a backup is newer than the group's log: the volumes may have been restored \
             from an older snapshot");

        // This comes first, because a recorded rollback is not noticed again.
        let ended_access = state.access_ended_in(backed_up);
        self.end_access(&ended_access).await?;
        let found = CarriedOver { backup, ..CarriedOver::default() };
        rollback.carried_over = Some(ended_access.listed_in(found));
        self.server.management.send(own_call(Internal::LicenseServer), rollback).await?;
        Ok(())
    }

    async fn end_access(&self, ended: &EndedAccess) -> Result<(), CallError> {
        for command in ended.commands() {
            match self.server.proposer().propose(own_call(Internal::AuthServer), command).await {
                Ok(_) => (),
                Err(error @ CallError::Rejected(_)) => {
                    tracing::warn!(%error, "cannot repeat a lock or a revocation from a backup");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
