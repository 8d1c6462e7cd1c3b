//! `muster.v1.Backup`: the schedule of the backups, and those that exist.

use std::time::Duration;

use muster_actors::backup::manual;
use muster_actors::context::ServerContext;
use muster_backup::{
    BackupError, BackupKind, BackupOptions, BackupStore, StoredBackup, whole_seconds,
};
use muster_base::runtime::supervisor;
use muster_proto::v1::{
    BackupFile, CreateBackupRequest, CreateBackupResponse, ListBackupsRequest, ListBackupsResponse,
    backup_server,
};
use muster_system::saturating_cast;
use prost_types::Timestamp;
use tonic::{Request, Response, Status};

use crate::middleware::admission::RequestAdmission;

const LISTED_MAX: usize = 100;
/// After this time, the response reports that the destination does not respond.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
const WRITE_TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Clone)]
pub(crate) struct BackupService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
}

impl backup_server::Backup for BackupService {
    async fn create(
        &self,
        request: Request<CreateBackupRequest>,
    ) -> Result<Response<CreateBackupResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.admission.current_state(&call).await?;
        let Some(options) = &self.server.config.backups else {
            return Err(Status::failed_precondition(
                "this replica has no backup destination: set backup-to, or write a local file with muster snapshot save",
            ));
        };

        call.origin.set_action("backup".to_owned());
        let written =
            tokio::time::timeout(WRITE_TIMEOUT, Box::pin(manual::write(self.server, options)))
                .await;
        let written = written
            .map_err(|_| Status::failed_precondition("the backup destination does not respond"))?;
        let stored = written.map_err(|error| {
            Status::failed_precondition(format!(
                "the backup to {} has failed: {error}; correct that, or write one elsewhere with \
                 muster backup run --to DIRECTORY",
                options.destination
            ))
        })?;
        call.origin.set_action(format!("backup:{}", stored.name));
        Ok(Response::new(CreateBackupResponse {
            backup: Some(file_message(&stored)),
            destination: options.destination.to_string(),
            key_id: self.server.config.backup_keys.id().unwrap_or_default(),
        }))
    }

    async fn list(
        &self,
        request: Request<ListBackupsRequest>,
    ) -> Result<Response<ListBackupsResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.admission.authorize(&self.server.reader.local(), &call)?;
        let Some(options) = &self.server.config.backups else {
            return Ok(Response::new(ListBackupsResponse::default()));
        };

        let (mut backups, error) = match stored_in_time(options).await {
            Ok(backups) => (backups, String::new()),
            Err(error) => (Vec::new(), error),
        };
        backups.retain(|it| it.name.belongs_to(self.server.replica.group_id()));
        let due = match backups.iter().rfind(|it| it.name.kind == BackupKind::Scheduled) {
            Some(newest) => options.schedule.after(newest.name.seconds),
            None if self.server.reader.local().is_untouched_restore() => None,
            None => options.schedule.up_to(whole_seconds(self.server.replica.time())),
        };

        let files = backups.iter().rev().take(LISTED_MAX).map(file_message);
        let max_age = options.retention.max_age;
        Ok(Response::new(ListBackupsResponse {
            schedule: options.schedule.to_string(),
            destination: options.destination.to_string(),
            keep: saturating_cast::<u64>(options.retention.keep),
            keep_daily: saturating_cast::<u64>(options.retention.daily),
            keep_weekly: saturating_cast::<u64>(options.retention.weekly),
            key_id: self.server.config.backup_keys.id().unwrap_or_default(),
            max_age: if max_age.is_zero() { None } else { max_age.try_into().ok() },
            due: if error.is_empty() { due.map(time) } else { None },
            backups: files.collect(),
            total: saturating_cast::<u64>(backups.len()),
            error,
        }))
    }
}

fn time(seconds: i64) -> Timestamp {
    Timestamp { seconds, nanos: 0 }
}

fn file_message(backup: &StoredBackup) -> BackupFile {
    BackupFile {
        name: backup.name.to_string(),
        time: Some(time(backup.name.seconds)),
        bytes: backup.bytes,
        damaged: backup.is_damaged,
        written: Some(time(whole_seconds(backup.written))),
        manual: matches!(backup.name.kind, BackupKind::Manual(_)),
        after_change: matches!(backup.name.kind, BackupKind::Change(_)),
    }
}

/// The error is the text for the response.
pub(crate) async fn stored_in_time(
    options: &'static BackupOptions,
) -> Result<Vec<StoredBackup>, String> {
    match tokio::time::timeout(STORE_TIMEOUT, stored(options)).await {
        Ok(listed) => listed.map_err(|error| error.to_string()),
        Err(_) => Err("the backup destination does not respond".to_owned()),
    }
}

async fn stored(options: &'static BackupOptions) -> Result<Vec<StoredBackup>, BackupError> {
    supervisor::blocking(|| BackupStore::open(&options.destination)).await?.list().await
}
