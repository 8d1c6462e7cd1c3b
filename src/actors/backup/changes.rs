//! The backups that follow administrative changes, so that a restore loses no revocation, role or
//! cluster. Only the newest few stay, and the retention of scheduled backups does not count them.

use std::time::Duration;

use muster_backup::{BackupError, BackupKind, BackupName, BackupStore, StoredBackup};
use muster_state::State;
use muster_system::saturating_cast;
use tokio::time::Instant;

use super::Backups;

/// A series of changes gets one backup in this time.
const DELAY: Duration = Duration::from_secs(30);
/// One more than is needed, in case the newest one gets damaged.
const KEPT: usize = 2;

/// Follows the audit log.
#[derive(Default)]
pub(super) struct Changes {
    read_index: u64,
    last_change_index: u64,
    /// The index of the newest backup, and since when a change has waited for a further one.
    waiting: Option<(u64, Instant)>,
}

impl Changes {
    pub(super) fn read(&mut self, state: &State) {
        if let Some(index) = state.last_change_after(self.read_index) {
            self.last_change_index = index;
        }
        self.read_index = state.index();
    }

    /// The index of the last change, if it is time to back it up.
    pub(super) fn due(&mut self, saved_index: u64, now: Instant) -> Option<u64> {
        if self.last_change_index <= saved_index {
            return None;
        }
        self.waiting.take_if(|(index, _)| *index != saved_index);
        let (_, since) = *self.waiting.get_or_insert((saved_index, now));
        (now >= since + DELAY).then_some(self.last_change_index)
    }
}

impl Backups {
    /// Writes and verifies the backup. Its name has its index.
    pub(super) async fn back_up_changes(
        &self,
        store: &BackupStore,
    ) -> Result<StoredBackup, BackupError> {
        let (meta, snapshot) = self.snapshot().await?;
        let name = BackupName::new(self.group(), self.now(), BackupKind::Change(meta.index));
        self.upload(store, name, snapshot).await?;
        let stored =
            StoredBackup { name, bytes: 0, written: self.server.replica.time(), is_damaged: false };
        let bytes = match store.examine(name).await {
            Ok(examined) => examined.bytes,
            Err(error) => {
                // Each retry would otherwise leave one more file, and a restore would choose it.
                if error.is_damage() {
                    drop(store.delete(stored).await);
                }
                return Err(error);
            }
        };
        tracing::info!(%name, "changes backed up");

        if let Err(error) = self.delete_earlier_changes(store).await {
            tracing::debug!(%error, "cannot delete an earlier backup of changes yet");
        }
        Ok(StoredBackup { bytes, ..stored })
    }

    async fn delete_earlier_changes(&self, store: &BackupStore) -> Result<(), BackupError> {
        // After a rollback, the backups from before have the lost changes.
        let restored = self.server.reader.with_local(|state| state.quarantine().since());
        let restored = restored.map_or(0, |time| saturating_cast::<i64>(time.as_seconds()));
        let mut backups = store.list().await?;
        backups.retain(|StoredBackup { name, .. }| {
            name.belongs_to(self.group())
                && matches!(name.kind, BackupKind::Change(_))
                && name.seconds >= restored
        });
        let Some(oldest_kept) = backups.iter().rev().filter(|it| !it.is_damaged).nth(KEPT - 1)
        else {
            return Ok(());
        };
        for backup in backups.iter().filter(|it| it.name < oldest_kept.name) {
            store.delete(*backup).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_backup_starts_a_new_delay() {
        let start = Instant::now();
        let mut changes = Changes { last_change_index: 5, ..Changes::default() };
        assert_eq!(changes.due(4, start), None);
        assert_eq!(changes.due(4, start + DELAY), Some(5));
        assert_eq!(changes.due(5, start + DELAY), None);

        changes.last_change_index = 9;
        assert_eq!(changes.due(5, start + DELAY), None);
        assert_eq!(changes.due(5, start + DELAY * 2), Some(9));
    }
}
