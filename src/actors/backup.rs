//! Writes the scheduled backups while this replica is the leader.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_cluster::types::GroupId;
use muster_proto::muster::log::v1::FleetEventKind;
use tokio::time::{Instant, sleep, timeout};

use crate::actors::ServerEvents;
use crate::backup::{
    BackupError, BackupKind, BackupName, BackupStore, Destination, Retention, Schedule,
    StoredBackup, whole_seconds,
};
use crate::replica::{Reader, Replica};
use crate::runtime::clock::Clock;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
/// For one backup with its verification; a network file system can block forever.
const ATTEMPT_TIMEOUT: Duration = Duration::from_mins(30);
/// The delay after a failure doubles from the first to the longest.
const RETRY_DELAY_FIRST: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_mins(1);
/// How far the time of the previous leader may have been ahead.
const CLOCK_SKEW_SECONDS_MAX: i64 = 60;
/// The file in the data folder to which a backup in S3 is downloaded for its verification.
const DOWNLOAD_FILE: &str = "backup.tmp";

#[derive(Clone, Debug)]
pub struct BackupOptions {
    pub schedule: Schedule,
    pub destination: Destination,
    pub retention: Retention,
}

#[derive(Clone)]
pub struct BackupScheduler {
    pub options: BackupOptions,
    pub data_folder: PathBuf,
    pub reader: Reader,
    pub replica: Replica,
    pub clock: Arc<dyn Clock>,
    pub events: ServerEvents,
}

impl BackupScheduler {
    pub async fn run(self) -> ! {
        for operation in ["backup", "retention"] {
            metrics::counter!("muster_backup_failures_total", "operation" => operation).absolute(0);
        }
        metrics::counter!("muster_backups_total").absolute(0);
        // Until the store was read, the last scheduled backup counts as missing.
        set_due(self.options.schedule.up_to(self.now()));
        let mut verified: Option<BackupName> = None;
        let mut retry_delay = RETRY_DELAY_FIRST;
        loop {
            sleep(CHECK_INTERVAL).await;
            if !self.replica.is_leader() || self.is_current(verified) {
                retry_delay = RETRY_DELAY_FIRST;
                continue;
            }
            let attempt = timeout(ATTEMPT_TIMEOUT, Box::pin(self.back_up(&mut verified))).await;
            let timed_out = |_| Err(BackupError::Store("the destination does not respond".into()));
            let Err(error) = attempt.unwrap_or_else(timed_out) else {
                retry_delay = RETRY_DELAY_FIRST;
                continue;
            };
            metrics::counter!("muster_backup_failures_total", "operation" => "backup").increment(1);
            let destination = &self.options.destination;
            tracing::error!(%destination, %error, "backup failed, will retry");
            if retry_delay == RETRY_DELAY_FIRST {
                self.events.record(FleetEventKind::BackupFailed, "");
            }
            sleep(retry_delay).await;
            retry_delay = (retry_delay * 2).min(RETRY_DELAY_MAX);
        }
    }

    /// Whether no backup is due after this one.
    fn is_current(&self, newest: Option<BackupName>) -> bool {
        let now = self.now();
        newest.is_some_and(|it| self.options.schedule.due(Some(it.seconds), now).is_none())
    }

    /// Writes the backup that is due, if any. `verified` is the last one that this replica verified.
    async fn back_up(&self, verified: &mut Option<BackupName>) -> Result<(), BackupError> {
        let destination = self.options.destination.clone();
        let store = tokio::task::spawn_blocking(move || BackupStore::create(&destination)).await;
        let store = store.map_err(|error| BackupError::io("open the store")(error.into()))??;
        let mut backups = self.own_backups(&store).await?;
        let newest = backups.last().cloned();
        let due = self.options.schedule.due(newest.as_ref().map(|it| it.name.seconds), self.now());
        // The previous leader may have stopped between writing and verifying it.
        if let Some(newest) = newest.filter(|it| Some(it.name) != *verified) {
            match self.verify(&store, &newest).await {
                Ok(()) => *verified = Some(newest.name),
                Err(error) if due.is_none() => return Err(error),
                // An unreadable backup must not prevent the next one.
                Err(error) => {
                    tracing::warn!(name = %newest.name, %error, "cannot verify the previous backup");
                    backups.pop();
                }
            }
        }
        if let Some(seconds) = due {
            let name = BackupName::new(self.group(), seconds, BackupKind::Scheduled);
            backups.push(self.write(&store, name).await?);
            *verified = Some(name);
        }
        self.delete_expired(&store, &backups).await;
        Ok(())
    }

    /// The scheduled backups of this group, oldest first. Those far in the future were written with a
    /// wrong clock, and must neither suspend the schedule nor displace newer ones.
    async fn own_backups(&self, store: &BackupStore) -> Result<Vec<StoredBackup>, BackupError> {
        let mut backups = store.list().await?;
        let (group, latest) = (self.group(), self.now() + CLOCK_SKEW_SECONDS_MAX);
        backups.retain(|StoredBackup { name, .. }| {
            name.belongs_to(group) && name.kind == BackupKind::Scheduled && name.seconds <= latest
        });
        Ok(backups)
    }

    /// Writes a backup, unless another replica was faster, and verifies it.
    async fn write(
        &self,
        store: &BackupStore,
        name: BackupName,
    ) -> Result<StoredBackup, BackupError> {
        let started = Instant::now();
        let content = self.snapshot().await?;
        let bytes = u64::try_from(content.len()).unwrap_or(u64::MAX);
        let is_new = store.write(name, content.into()).await?;
        let backup = StoredBackup { name, bytes, written: self.clock.now() };
        self.verify(store, &backup).await?;
        if is_new {
            metrics::counter!("muster_backups_total").increment(1);
            metrics::gauge!("muster_backup_duration_seconds").set(started.elapsed());
            let destination = &self.options.destination;
            tracing::info!(%name, %destination, bytes, "backup written and verified");
            self.events.record(FleetEventKind::BackupSucceeded, &name.to_string());
        }
        Ok(backup)
    }

    /// A snapshot with all acknowledged writes, also if this replica is no longer the leader.
    async fn snapshot(&self) -> Result<Vec<u8>, BackupError> {
        let confirmed = self.reader.read_linearizable(Instant::now() + QUORUM_TIMEOUT).await;
        confirmed.map_err(|error| BackupError::Snapshot(error.to_string()))?;
        let saved = self.replica.group().save_snapshot().await;
        let (_, file) = saved.map_err(|error| BackupError::Snapshot(error.to_string()))?;
        tokio::fs::read(file).await.map_err(BackupError::io("read the snapshot"))
    }

    /// Verifies the newest backup and updates the metrics. A damaged one is renamed, so that the next
    /// attempt writes it again.
    async fn verify(&self, store: &BackupStore, backup: &StoredBackup) -> Result<(), BackupError> {
        if let Err(error) = store.verify(backup.name, &self.data_folder.join(DOWNLOAD_FILE)).await {
            if error.is_damage() {
                store.mark_damaged(backup.name).await?;
            }
            return Err(error);
        }
        metrics::gauge!("muster_backup_last_success_timestamp_seconds")
            .set(Duration::from_micros(backup.written.0));
        metrics::gauge!("muster_backup_size_bytes")
            .set(u32::try_from(backup.bytes).unwrap_or(u32::MAX));
        set_due(self.options.schedule.after(backup.name.seconds));
        Ok(())
    }

    /// Failures do not delay backups: the deletion is repeated after the next one.
    async fn delete_expired(&self, store: &BackupStore, backups: &[StoredBackup]) {
        let names: Vec<BackupName> = backups.iter().map(|backup| backup.name).collect();
        for name in self.options.retention.expired(&names, self.now()) {
            if let Err(error) = store.delete(name).await {
                metrics::counter!("muster_backup_failures_total", "operation" => "retention")
                    .increment(1);
                tracing::warn!(%name, %error, "cannot delete an expired backup");
                return;
            }
            tracing::info!(%name, "expired backup deleted");
        }
    }

    fn group(&self) -> GroupId {
        self.replica.group_id()
    }

    fn now(&self) -> i64 {
        whole_seconds(self.clock.now())
    }
}

fn set_due(seconds: Option<i64>) {
    if let Some(seconds) = seconds.and_then(|seconds| u64::try_from(seconds).ok()) {
        metrics::gauge!("muster_backup_due_timestamp_seconds").set(Duration::from_secs(seconds));
    }
}
