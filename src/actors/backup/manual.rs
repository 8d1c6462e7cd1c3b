//! A backup that an operator has asked for. It leaves the schedule and the retention alone.

use muster_backup::{BackupError, BackupName, BackupOptions, StoredBackup};

use super::{Backups, share};
use crate::context::ServerContext;

/// Writes and verifies it.
pub async fn write(
    server: &'static ServerContext,
    options: &'static BackupOptions,
) -> Result<StoredBackup, BackupError> {
    let destination = &options.destination;
    let store = share::open(server, destination).await?;

    let backups = Backups { server, options };
    let (meta, snapshot) = backups.snapshot().await?;
    let name = BackupName::manual(meta.group, meta.time, meta.index);
    backups.upload(&store, name, snapshot).await?;

    let stored = backups.verify(&store, name, server.replica.time()).await?.stored;
    let bytes = stored.bytes;
    tracing::info!(%name, %destination, bytes, "manual backup written and verified");
    Ok(stored)
}
