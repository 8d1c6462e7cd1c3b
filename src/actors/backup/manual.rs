//! A backup that an operator has asked for. It leaves the schedule and the retention alone.

use muster_backup::{BackupError, BackupName, BackupOptions, StoredBackup};

use super::share;
use crate::context::ServerContext;

/// Writes and verifies it. The caller must have made a linearizable read, so that it has all writes.
pub async fn write(
    server: &'static ServerContext,
    options: &'static BackupOptions,
) -> Result<StoredBackup, BackupError> {
    let destination = &options.destination;
    let store = share::open(server, destination).await?;

    let saved = server.replica.group().save_snapshot().await;
    let (meta, file) = saved.map_err(|error| BackupError::Snapshot(error.to_string()))?;
    let content = tokio::fs::read(file).await.map_err(BackupError::io("read the snapshot"))?;
    let name = BackupName::manual(meta.group, meta.time, meta.index);
    store.write(name, content.into()).await?;

    let (_, bytes) = store.load_with_size(name).await?;
    tracing::info!(%name, %destination, bytes, "manual backup written and verified");
    Ok(StoredBackup { name, bytes, written: server.replica.time() })
}
