//! Reads, writes and verifies the backups of a destination, in memory.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use futures::TryStreamExt as _;
use muster_cluster::types::Timestamp;
use muster_system::saturating_cast;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{GetResultPayload, ObjectStore, ObjectStoreExt as _, PutMode, PutOptions};
use tokio::io::AsyncReadExt as _;

use super::cloud::errors;
use super::cloud::transport::Progress;
use super::destination::Destination;
use super::disaster_recovery::{self, CheckedSnapshot, RecoveryError, RestorableSnapshot};
use super::encryption::{BackupKeys, CipherError};
use super::name::BackupName;

/// The progress of an upload is noticed after each part of this size.
const PART_BYTES: usize = 256 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The environment variables of the cloud are invalid.
    #[error("{0}")]
    Settings(String),
    /// The folder or the bucket failed.
    #[error("{0}")]
    Store(String),
    #[error("cannot {doing}: {source}")]
    Io { doing: &'static str, source: io::Error },
    #[error(transparent)]
    Cipher(#[from] CipherError),
    #[error(transparent)]
    Verification(#[from] RecoveryError),
    #[error("{damage}; the damaged backup cannot be renamed: {refusal}")]
    NotRenamed { damage: String, refusal: String },
    /// The replica has no quorum, or cannot save its state.
    #[error("cannot take a snapshot: {0}")]
    Snapshot(String),
}

impl BackupError {
    /// Whether the backup was read, and its content is damaged. A missing key is no damage.
    pub fn is_damage(&self) -> bool {
        matches!(self, BackupError::Verification(error) if error.is_damage())
            || matches!(self, BackupError::Cipher(CipherError::Damaged(_)))
    }

    /// Whether [`BackupStore::open`] found no folder.
    pub fn is_missing_folder(&self) -> bool {
        use io::ErrorKind::{NotADirectory, NotFound};
        matches!(self, BackupError::Io { source, .. } if [NotFound, NotADirectory].contains(&source.kind()))
    }

    /// Whether a lock, a hold or an immutability policy of the bucket refused a change.
    pub fn is_protection(&self) -> bool {
        matches!(self, BackupError::Store(text) if errors::is_protection(text))
    }

    pub fn io(doing: &'static str) -> impl Fn(io::Error) -> BackupError {
        move |source| BackupError::Io { doing, source }
    }
}

impl From<object_store::Error> for BackupError {
    fn from(error: object_store::Error) -> BackupError {
        BackupError::Store(errors::explain(&error))
    }
}

#[derive(Clone, Copy, Debug)]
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
    keys: BackupKeys,
    progress: Progress,
}

impl BackupStore {
    /// Opens an existing folder, or prepares the client of a bucket.
    pub fn open(destination: &Destination) -> Result<BackupStore, BackupError> {
        let objects: Arc<dyn ObjectStore> = match destination {
            Destination::Folder(folder) => {
                folder.read_dir().map_err(BackupError::io("read the directory"))?;
                Arc::new(LocalFileSystem::new_with_prefix(folder)?.with_fsync(true))
            }
            Destination::Bucket { cloud, bucket, prefix } => {
                let client = cloud.client(bucket).map_err(BackupError::Settings)?;
                Arc::new(PrefixStore::new(client, prefix.clone()))
            }
        };
        let keys = BackupKeys::default();
        let progress = Progress(Arc::new(|_, _| ()));
        Ok(BackupStore { destination: destination.clone(), objects, keys, progress })
    }

    /// Like [`BackupStore::open`], and creates a missing folder.
    pub fn create(destination: &Destination) -> Result<BackupStore, BackupError> {
        if let Destination::Folder(folder) = destination {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
            created.map_err(BackupError::io("create the directory"))?;
        }
        BackupStore::open(destination)
    }

    /// Checks the environment variables that the destination needs, without a connection.
    pub fn check_settings(destination: &Destination) -> Result<(), BackupError> {
        match destination {
            Destination::Folder(_) => Ok(()),
            Destination::Bucket { .. } => BackupStore::open(destination).map(drop),
        }
    }

    #[must_use]
    pub fn with_keys(self, keys: BackupKeys) -> BackupStore {
        BackupStore { keys, ..self }
    }

    /// `report` receives the transferred and the total bytes of each backup that is read or written.
    #[must_use]
    pub fn with_progress(self, report: impl Fn(u64, u64) + Send + Sync + 'static) -> BackupStore {
        BackupStore { progress: Progress(Arc::new(report)), ..self }
    }

    /// The backups of all groups, oldest first. Other files are ignored.
    pub async fn list(&self) -> Result<Vec<StoredBackup>, BackupError> {
        let mut backups = if let Destination::Folder(folder) = &self.destination {
            let folder = folder.clone();
            blocking(move || list_folder(&folder).map_err(BackupError::io("read the directory")))
                .await?
        } else {
            let objects = self.objects.list_with_delimiter(None).await?.objects;
            let backups = objects.into_iter().filter_map(|object| {
                let name = BackupName::parse(object.location.as_ref())?;
                let written = u64::try_from(object.last_modified.timestamp_micros()).unwrap_or(0);
                Some(StoredBackup { name, bytes: object.size, written: Timestamp(written) })
            });
            backups.collect()
        };
        backups.sort_by_key(|backup| backup.name);
        Ok(backups)
    }

    /// Encrypts a backup if there are keys, and writes it atomically. Returns false, and changes
    /// nothing, if it exists already.
    pub async fn write(&self, name: BackupName, content: Bytes) -> Result<bool, BackupError> {
        let keys = self.keys.clone();
        let file =
            blocking(move || Ok(keys.encrypt(&content)?.map_or(content, Bytes::from))).await?;
        let parts = file.chunks(PART_BYTES).map(|part| file.slice_ref(part)).collect();
        let mut options = PutOptions::from(PutMode::Create);
        options.extensions.insert(self.progress.clone());
        match self.objects.put_opts(&location(name), parts, options).await {
            Ok(_) => (),
            Err(object_store::Error::AlreadyExists { .. }) => return Ok(false),
            Err(error) => return Err(BackupError::Store(errors::explain_upload(&error))),
        }
        if let Destination::Folder(folder) = &self.destination {
            self.progress.report(file.len(), saturating_cast::<u64>(file.len()));
            let path = folder.join(name.to_string());
            // Some network file systems have no permissions.
            drop(tokio::fs::set_permissions(path, Permissions::from_mode(0o600)).await);
        }
        Ok(true)
    }

    /// Reads and decrypts a backup, and verifies its checksums, state and invariants.
    pub async fn load(&self, name: BackupName) -> Result<RestorableSnapshot, BackupError> {
        Ok(self.load_with_size(name).await?.0)
    }

    /// Like [`BackupStore::load`], and also accepts a backup of a later feature level.
    pub async fn check(&self, name: BackupName) -> Result<CheckedSnapshot, BackupError> {
        let verified = match self.load(name).await {
            Ok(snapshot) => Ok(snapshot),
            Err(BackupError::Verification(error)) => Err(error),
            Err(error) => return Err(error),
        };
        Ok(CheckedSnapshot::of(verified)?)
    }

    /// Like [`BackupStore::load`], with the bytes of the stored file.
    pub async fn load_with_size(
        &self,
        name: BackupName,
    ) -> Result<(RestorableSnapshot, u64), BackupError> {
        let file = self.download(name).await?;
        let keys = self.keys.clone();
        let bytes = saturating_cast::<u64>(file.len());
        blocking(move || {
            let was_encrypted = BackupKeys::id_in(&file).is_some();
            let content = keys.decrypt(file)?.into();
            let snapshot = disaster_recovery::verify_bytes(&name.to_string(), &content)?;
            Ok((RestorableSnapshot { was_encrypted, ..snapshot }, bytes))
        })
        .await
    }

    async fn download(&self, name: BackupName) -> Result<Vec<u8>, BackupError> {
        let failed = BackupError::io("read the backup");
        let found = self.objects.get(&location(name)).await?;
        let mut content = Vec::new();
        let total = found.meta.size;
        let reserved = content.try_reserve_exact(saturating_cast::<usize>(total));
        reserved.map_err(|error| failed(error.into()))?;
        match found.payload {
            // The stream of `object_store` would change threads for every 8 KiB.
            GetResultPayload::File(file, _) => {
                let mut file = tokio::fs::File::from_std(file).take(total);
                while file.limit() > 0 && file.read_buf(&mut content).await.map_err(&failed)? > 0 {
                    self.progress.report(content.len(), total);
                }
            }
            GetResultPayload::Stream(mut chunks) => {
                while let Some(chunk) = chunks.try_next().await? {
                    content.extend_from_slice(&chunk);
                    self.progress.report(content.len(), total);
                }
            }
        }
        Ok(content)
    }

    /// A backup that does not exist is not an error: the previous leader may have deleted it.
    pub async fn delete(&self, name: BackupName) -> Result<(), BackupError> {
        match self.objects.delete(&location(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Appends `.damaged` to the name, so that the file no longer counts as a backup.
    pub async fn mark_damaged(&self, name: BackupName) -> Result<(), BackupError> {
        let damaged = ObjectPath::from(format!("{name}.damaged"));
        Ok(self.objects.rename(&location(name), &damaged).await?)
    }
}

fn location(name: BackupName) -> ObjectPath {
    ObjectPath::from(name.to_string())
}

/// `object_store` fails at a name that is not UTF-8 and at a loop of links, whatever the file is.
fn list_folder(folder: &Path) -> io::Result<Vec<StoredBackup>> {
    let mut backups = Vec::new();
    for entry in folder.read_dir()? {
        let path = entry?.path();
        let Some(name) = path.file_name().and_then(OsStr::to_str).and_then(BackupName::parse)
        else {
            continue;
        };
        let file = match fs::metadata(&path) {
            Ok(file) if file.is_file() => file,
            Err(error) if error.kind() != io::ErrorKind::NotFound && !path.is_symlink() => {
                return Err(error);
            }
            Ok(_) | Err(_) => continue,
        };
        let written = file.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let written = Timestamp(saturating_cast::<u64>(written.as_micros()));
        backups.push(StoredBackup { name, bytes: file.len(), written });
    }
    Ok(backups)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| BackupError::io("process the backup")(error.into()))?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BackupKind;

    #[tokio::test]
    async fn only_one_of_several_writers_creates_a_backup() {
        let folder = tempfile::tempdir().unwrap();
        let store = BackupStore::open(&Destination::Folder(folder.path().into())).unwrap();
        let name = BackupName { seconds: 1, group: 1, kind: BackupKind::Scheduled };
        let writes = (0..8).map(|writer| store.write(name, vec![writer; 1000].into()));
        let created = futures::future::try_join_all(writes).await.unwrap();
        let winners: Vec<u8> = (0..8).filter(|writer| created[usize::from(*writer)]).collect();
        assert_eq!(winners.len(), 1);
        let content = fs::read(folder.path().join(name.to_string())).unwrap();
        assert_eq!(content, [winners[0]; 1000]);
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }

    #[tokio::test]
    async fn foreign_entries_of_a_folder_are_ignored() {
        use std::os::unix::ffi::OsStrExt as _;
        use std::os::unix::fs::symlink;

        let folder = tempfile::tempdir().unwrap();
        let name = |seconds| BackupName { seconds, group: 1, kind: BackupKind::Scheduled };
        let path = |seconds| folder.path().join(name(seconds).to_string());
        for foreign in [&b"Pr\xfcfung.txt"[..], b"Icon\r"] {
            // Some file systems refuse such names.
            drop(fs::write(folder.path().join(OsStr::from_bytes(foreign)), ""));
        }
        symlink(".", folder.path().join("loop")).unwrap();
        symlink(path(1), path(1)).unwrap();
        symlink("missing", path(2)).unwrap();
        fs::create_dir(path(3)).unwrap();
        fs::write(path(4), "backup").unwrap();
        symlink(path(4), path(5)).unwrap();
        let store = BackupStore::open(&Destination::Folder(folder.path().into())).unwrap();
        let listed = store.list().await.unwrap();
        let listed: Vec<_> = listed.iter().map(|it| (it.name.seconds, it.bytes)).collect();
        assert_eq!(listed, [(4, 6), (5, 6)]);
    }

    #[tokio::test]
    async fn the_progress_of_a_large_backup_ends_at_its_size() {
        let folder = tempfile::tempdir().unwrap();
        let (sender, reports) = std::sync::mpsc::channel();
        let store = BackupStore::open(&Destination::Folder(folder.path().into())).unwrap();
        let store = store.with_progress(move |done, total| sender.send((done, total)).unwrap());
        let name = BackupName { seconds: 1, group: 1, kind: BackupKind::Scheduled };
        let content = b"abcde".repeat(1_000_000);
        store.write(name, content.clone().into()).await.unwrap();
        assert_eq!(reports.try_iter().last(), Some((5_000_000, 5_000_000)));
        assert!(store.download(name).await.unwrap() == content);
        assert_eq!(reports.try_iter().last(), Some((5_000_000, 5_000_000)));
    }
}
