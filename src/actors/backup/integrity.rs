//! Finds out whether the newest backup is still whole. It was verified when it was written, but its
//! file can be cut off or overwritten later.

use std::collections::BTreeMap;

use muster_backup::{BackupError, BackupName, BackupStore, StoredBackup};
use muster_base::runtime::supervisor;

use super::Backups;

/// A backup as it was listed when it was read.
#[derive(Clone, Copy)]
pub(super) struct NewestBackup {
    listed: StoredBackup,
    is_damaged: bool,
}

impl NewestBackup {
    pub(super) fn name_if_damaged(self) -> Option<BackupName> {
        self.is_damaged.then_some(self.listed.name)
    }
}

/// A backup can be large, so it is read only if the `previous` examination does not apply to it, and
/// it does not have its `known` size. `None` if there is no backup, or if the destination fails.
pub(super) async fn examine_newest(
    backups: Backups,
    stored: &[StoredBackup],
    previous: Option<NewestBackup>,
    known: &BTreeMap<BackupName, u64>,
) -> Option<NewestBackup> {
    let listed = *stored.iter().rfind(|backup| backup.name.belongs_to(backups.group()))?;
    if listed.is_damaged {
        return Some(NewestBackup { listed, is_damaged: true });
    }
    if let Some(previous) = previous.filter(|it| it.listed.name == listed.name) {
        if previous.listed.bytes == listed.bytes && previous.listed.written == listed.written {
            return Some(previous);
        }
    } else if known.get(&listed.name) == Some(&listed.bytes) {
        return Some(NewestBackup { listed, is_damaged: false });
    }

    let destination = &backups.options.destination;
    let store = supervisor::blocking(|| BackupStore::open(destination)).await.ok()?;
    let store = store.with_keys(backups.server.config.backup_keys.clone());
    let is_damaged = match Box::pin(backups.examine(&store, listed.name)).await {
        Ok(_) => false,
        Err(BackupError::Store(_) | BackupError::Io { .. }) => return None,
        Err(BackupError::NotMarked { .. }) => true,
        Err(error) => listed.bytes == 0 || error.is_damage(),
    };
    if is_damaged {
        tracing::warn!(name = %listed.name, "the newest backup is damaged: write another one with muster backup create");
    }
    Some(NewestBackup { listed, is_damaged })
}
