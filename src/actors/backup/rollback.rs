//! Compares the backups with the log. A backup with a state that the log lacks shows that the disks of
//! the group were reverted.

use std::collections::BTreeSet;

use muster_backup::{BackupError, BackupName, BackupStore};
use muster_log::{CarriedOver, Internal};
use muster_replica::CallError;
use muster_state::LogTime;
use muster_state::carry_over::EndedAccess;
use muster_state::level::Feature;
use tokio::time::Instant;

use super::Backups;
use crate::{ENTRY_TIMEOUT, own_call};

/// A lost time shows in the newest backup. The second one stands in if that is damaged.
const COMPARED_MAX: usize = 2;

pub(super) struct DatedBackup {
    name: BackupName,
    /// The log time of its state.
    time: LogTime,
    /// What this group would have to repeat if it has lost that time.
    ended_access: EndedAccess,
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

        // The incident names the first one, and the operator may want to restore that backup.
        let own = listed.into_iter().rev().filter(|name| name.belongs_to(self.group()));
        let newest: Vec<_> = own.take(COMPARED_MAX).filter(|it| !compared.contains(it)).collect();
        let mut loaded = Vec::new();
        for name in newest {
            match store.load(name).await {
                Ok(backup) => {
                    let ended_access = self.server.reader.local().access_ended_in(&backup.state);
                    loaded.push(DatedBackup { name, time: backup.state.time(), ended_access });
                }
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
        for DatedBackup { name, time, ended_access } in backups {
            let deadline = Instant::now() + ENTRY_TIMEOUT;
            let state = self.server.reader.read_linearizable(deadline).await?;
            let backup = name.to_string();
            if let Some(mut rollback) = state.agents().rollback_seen_in_backup(&backup, time) {
                tracing::warn!(%name, "a backup is newer than the group's log: the volumes may have been restored \
                     from an older snapshot");
                // This comes first, because a recorded rollback is not noticed again.
                self.end_access(&ended_access).await?;
                if state.has(Feature::OwnRows) {
                    let found = CarriedOver { backup, ..CarriedOver::default() };
                    rollback.carried_over = Some(ended_access.listed_in(found));
                }
                self.server.management.send(own_call(Internal::LicenseServer), rollback).await?;
            }
            compared.insert(name);
        }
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
