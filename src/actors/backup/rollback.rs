//! Compares the backups with the log. A backup with a state that the log lacks shows that the disks of
//! the group were reverted.

use std::collections::{BTreeMap, BTreeSet};

use muster_backup::lineage;
use muster_backup::{BackupError, BackupName, BackupStore, StoredBackup};
use muster_log::command::Kind;
use muster_log::{CarriedOver, Internal, RecordRollback, RestoreCause};
use muster_replica::CallError;
use muster_state::State;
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
        let Some(rollback) = state.agents().rollback_seen_in_backup(&backup, backed_up.time())
        else {
            return Ok(());
        };
        tracing::warn!(%name, "a backup is newer than the group's log: the volumes may have been restored \
             from an older snapshot");

        Box::pin(self.take_over(backup, &state, backed_up, rollback)).await
    }

    /// `muster recover force-new-group` has no settings, so the new group itself reads the newest backup of
    /// the group that it replaces.
    pub(super) async fn take_over_after_recovery(
        &self,
        store: &BackupStore,
    ) -> Result<(), CallError> {
        let is_due = |state: &State| {
            let quarantine = state.quarantine();
            quarantine.is_active()
                && quarantine.cause() == Some(RestoreCause::Survivor)
                && quarantine.carried_over().is_none()
        };
        if !self.server.reader.with_local(is_due) {
            return Ok(());
        }
        let Ok(mut all) = store.list().await else { return Ok(()) };
        let group = self.server.replica.group_id();
        all.retain(|it| !it.is_damaged && !it.name.belongs_to(group));
        let Some(&name) = lineage::newest_of_family(group, &all).first() else { return Ok(()) };
        let Ok(backup) = self.examine(store, name).await else { return Ok(()) };

        let state = self.server.reader.read_linearizable(Instant::now() + ENTRY_TIMEOUT).await?;
        let is_newer = state.restored_time().is_none_or(|time| backup.state.time() > time);
        let record = RecordRollback { backup: name.to_string(), ..RecordRollback::default() };
        if is_newer {
            return Box::pin(self.take_over(name.to_string(), &state, &backup.state, record)).await;
        }
        let record = RecordRollback { carried_over: Some(CarriedOver::default()), ..record };
        self.server.management.send(own_call(Internal::LicenseServer), record).await
    }

    async fn take_over(
        &self,
        backup: String,
        state: &State,
        newer: &State,
        mut record: RecordRollback,
    ) -> Result<(), CallError> {
        // The locks come first, because a recorded rollback is not noticed again.
        let ended = state.access_ended_in(newer);
        self.propose_all(ended.commands()).await?;
        let found = CarriedOver { backup, ..CarriedOver::default() };
        record.carried_over = Some(ended.listed_in(found, state));
        self.server.management.send(own_call(Internal::LicenseServer), record).await?;
        self.propose_all(ended.lock_commands()).await?;
        self.propose_all(self.server.reader.local().steps_after_locks(&ended, newer)).await
    }

    async fn propose_all(&self, commands: Vec<Kind>) -> Result<(), CallError> {
        for command in commands {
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
