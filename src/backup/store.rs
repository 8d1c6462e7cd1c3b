//! Reads, writes and verifies the backups of a destination.

use std::error::Error as _;
use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use muster_cluster::types::Timestamp;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode};
use tokio::io::AsyncWriteExt as _;

use super::destination::Destination;
use super::disaster_recovery::{self, RecoveryError, RestorableSnapshot};
use super::name::BackupName;
use super::s3;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The `AWS_*` variables are invalid.
    #[error("{0}")]
    Settings(String),
    /// The folder or S3 failed.
    #[error("{0}")]
    Store(String),
    #[error("cannot {doing}: {source}")]
    Io { doing: &'static str, source: io::Error },
    #[error(transparent)]
    Verification(#[from] RecoveryError),
    /// The replica has no quorum, or cannot save its state.
    #[error("cannot take a snapshot: {0}")]
    Snapshot(String),
}

impl BackupError {
    /// Whether the backup was read, and its content is damaged.
    pub fn is_damage(&self) -> bool {
        matches!(self, BackupError::Verification(error) if error.is_damage())
    }

    pub(crate) fn io(doing: &'static str) -> impl Fn(io::Error) -> BackupError {
        move |source| BackupError::Io { doing, source }
    }
}

impl From<object_store::Error> for BackupError {
    fn from(error: object_store::Error) -> BackupError {
        let mut text = error.to_string();
        let root = std::iter::successors(error.source(), |cause| (*cause).source()).last();
        if let Some(root) = root.map(ToString::to_string).filter(|root| !text.contains(root)) {
            text = format!("{text}: {root}");
        }
        BackupError::Store(s3::without_error_document(&text))
    }
}

#[derive(Clone, Debug)]
pub struct StoredBackup {
    pub name: BackupName,
    pub bytes: u64,
    /// By the clock of the store.
    pub written: Timestamp,
}

#[derive(Clone, Debug)]
pub struct BackupStore {
    destination: Destination,
    objects: Arc<dyn ObjectStore>,
}

impl BackupStore {
    /// Opens an existing folder, or prepares the S3 client.
    pub fn open(destination: &Destination) -> Result<BackupStore, BackupError> {
        let objects: Arc<dyn ObjectStore> = match destination {
            Destination::Folder(folder) => {
                folder.read_dir().map_err(BackupError::io("read the folder"))?;
                Arc::new(LocalFileSystem::new_with_prefix(folder)?.with_fsync(true))
            }
            Destination::S3 { bucket, prefix } => {
                let client = s3::client(bucket).map_err(BackupError::Settings)?;
                Arc::new(PrefixStore::new(client, prefix.clone()))
            }
        };
        Ok(BackupStore { destination: destination.clone(), objects })
    }

    /// Like [`BackupStore::open`], and creates a missing folder.
    pub fn create(destination: &Destination) -> Result<BackupStore, BackupError> {
        if let Destination::Folder(folder) = destination {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
            created.map_err(BackupError::io("create the folder"))?;
        }
        BackupStore::open(destination)
    }

    /// Checks the `AWS_*` variables if the destination needs them, without a connection.
    pub fn check_settings(destination: &Destination) -> Result<(), BackupError> {
        match destination {
            Destination::Folder(_) => Ok(()),
            Destination::S3 { .. } => BackupStore::open(destination).map(drop),
        }
    }

    /// The backups of all groups, oldest first. Other files are ignored.
    pub async fn list(&self) -> Result<Vec<StoredBackup>, BackupError> {
        let objects = self.objects.list_with_delimiter(None).await?.objects;
        let backups = objects.into_iter().filter_map(|object| {
            let name = BackupName::parse(object.location.as_ref())?;
            let written = u64::try_from(object.last_modified.timestamp_micros()).unwrap_or(0);
            Some(StoredBackup { name, bytes: object.size, written: Timestamp(written) })
        });
        let mut backups: Vec<StoredBackup> = backups.collect();
        backups.sort_by_key(|backup| backup.name);
        Ok(backups)
    }

    /// Writes a backup atomically. Returns false, and changes nothing, if it exists already.
    pub async fn write(&self, name: BackupName, content: Bytes) -> Result<bool, BackupError> {
        match self.objects.put_opts(&location(name), content.into(), PutMode::Create.into()).await {
            Ok(_) => (),
            Err(object_store::Error::AlreadyExists { .. }) => return Ok(false),
            Err(error) => return Err(error.into()),
        }
        if let Destination::Folder(folder) = &self.destination {
            let file = folder.join(name.to_string());
            // Some network file systems have no permissions.
            drop(tokio::fs::set_permissions(file, Permissions::from_mode(0o600)).await);
        }
        Ok(true)
    }

    /// Reads a backup and verifies its checksums, state and invariants. One in S3 is downloaded to
    /// the file `download`, which is deleted afterwards.
    pub async fn verify(
        &self,
        name: BackupName,
        download: &Path,
    ) -> Result<RestorableSnapshot, BackupError> {
        if let Destination::Folder(folder) = &self.destination {
            return verify_file(&folder.join(name.to_string())).await;
        }
        let verified = match self.download(name, download).await {
            Ok(()) => verify_file(download).await,
            Err(error) => Err(error),
        };
        drop(tokio::fs::remove_file(download).await);
        verified
    }

    async fn download(&self, name: BackupName, to: &Path) -> Result<(), BackupError> {
        let failed = BackupError::io("write a temporary file");
        let mut chunks = self.objects.get(&location(name)).await?.into_stream();
        let mut options = tokio::fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(to).await.map_err(&failed)?;
        while let Some(chunk) = chunks.try_next().await? {
            file.write_all(&chunk).await.map_err(&failed)?;
        }
        file.flush().await.map_err(failed)
    }

    /// A backup that does not exist is not an error: the previous leader may have deleted it.
    pub(crate) async fn delete(&self, name: BackupName) -> Result<(), BackupError> {
        match self.objects.delete(&location(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Appends `.damaged` to the name, so that the file no longer counts as a backup.
    pub(crate) async fn mark_damaged(&self, name: BackupName) -> Result<(), BackupError> {
        let damaged = ObjectPath::from(format!("{name}.damaged"));
        Ok(self.objects.rename(&location(name), &damaged).await?)
    }
}

fn location(name: BackupName) -> ObjectPath {
    ObjectPath::from(name.to_string())
}

async fn verify_file(file: &Path) -> Result<RestorableSnapshot, BackupError> {
    let file = file.to_owned();
    let verified = tokio::task::spawn_blocking(move || disaster_recovery::verify(&file)).await;
    Ok(verified.map_err(|error| BackupError::io("verify the backup")(error.into()))??)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::BackupKind;

    #[tokio::test]
    async fn only_one_of_several_writers_creates_a_backup() {
        let folder = tempfile::tempdir().unwrap();
        let store = BackupStore::open(&Destination::Folder(folder.path().into())).unwrap();
        let name = BackupName { seconds: 1, group: 1, kind: BackupKind::Scheduled };
        let writes = (0..8).map(|writer| store.write(name, vec![writer; 1000].into()));
        let created = futures::future::try_join_all(writes).await.unwrap();
        let winners: Vec<u8> = (0..8).filter(|writer| created[usize::from(*writer)]).collect();
        assert_eq!(winners.len(), 1);
        let content = std::fs::read(folder.path().join(name.to_string())).unwrap();
        assert_eq!(content, [winners[0]; 1000]);
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }
}
