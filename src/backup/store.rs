//! Reads, writes and verifies the backups of a destination.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use muster_cluster::offline::OfflineError;
use muster_cluster::snapshot::{SnapshotError, SnapshotMeta};
use muster_cluster::types::Timestamp;
use muster_state::State;
use muster_system::saturating_cast;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt as _};

use super::cloud::errors;
use super::destination::Destination;
use super::disaster_recovery::{self, CheckedSnapshot, RecoveryError, RestorableSnapshot};
use super::encryption::{BackupKeys, CipherError, Stream};
use super::name::BackupName;
use super::transfer::{self, Progress, Upload, blocking};

/// A file with a backup's name and this ending marks that backup. Backups may be immutable.
const DAMAGE_MARK: &str = ".damaged";

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The environment variables of the cloud are invalid.
    #[error("{0}")]
    Settings(String),
    /// The folder or the bucket failed.
    #[error("{0}")]
    Store(String),
    /// The folder or the bucket has no room.
    #[error("{0}")]
    Full(String),
    #[error("cannot {doing}: {source}")]
    Io { doing: &'static str, source: io::Error },
    #[error(transparent)]
    Cipher(#[from] CipherError),
    #[error(transparent)]
    Verification(#[from] RecoveryError),
    #[error("{damage}; the damaged backup cannot be marked: {refusal}")]
    NotMarked { damage: String, refusal: String },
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
    /// See [`BackupStore::mark_damaged`].
    pub is_damaged: bool,
}

/// A backup that was verified. Its state lacks the older audit records, so it cannot be restored.
#[derive(Debug)]
pub struct ExaminedBackup {
    pub meta: SnapshotMeta,
    pub state: State,
    /// The size of the stored file.
    pub bytes: u64,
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
        let files = if let Destination::Folder(folder) = &self.destination {
            let folder = folder.clone();
            blocking(move || list_folder(&folder).map_err(BackupError::io("read the directory")))
                .await?
        } else {
            let objects = self.objects.list_with_delimiter(None).await?.objects;
            let files = objects.into_iter().map(|object| ListedFile {
                name: object.location.to_string(),
                bytes: object.size,
                written: Timestamp(
                    u64::try_from(object.last_modified.timestamp_micros()).unwrap_or(0),
                ),
            });
            files.collect()
        };

        let marked: BTreeSet<&str> =
            files.iter().filter_map(|it| it.name.strip_suffix(DAMAGE_MARK)).collect();
        let backup = |ListedFile { name, bytes, written }: &ListedFile| {
            let is_damaged = marked.contains(name.as_str());
            Some(StoredBackup {
                name: BackupName::parse(name)?,
                bytes: *bytes,
                written: *written,
                is_damaged,
            })
        };
        let mut backups: Vec<StoredBackup> = files.iter().filter_map(backup).collect();
        backups.sort_by_key(|backup| backup.name);
        Ok(backups)
    }

    /// Encrypts a backup of so many `bytes` if there are keys, writes it atomically, and returns the size of the
    /// stored file. Returns none, and changes nothing, if it exists already.
    pub async fn write(
        &self,
        name: BackupName,
        content: impl Read + Send + 'static,
        bytes: u64,
    ) -> Result<Option<u64>, BackupError> {
        let content = self.keys.encrypting(Box::new(content)).map_err(stream_error)?;
        self.create_file(name.to_string(), content, bytes).await
    }

    async fn create_file(
        &self,
        name: String,
        content: Stream<'static>,
        bytes: u64,
    ) -> Result<Option<u64>, BackupError> {
        let Destination::Folder(folder) = self.destination.clone() else {
            // An upload in parts has no condition. If two leaders race, both have written a whole backup.
            let listed = self.objects.list_with_delimiter(None).await?.objects;
            if listed.iter().any(|object| object.location.as_ref() == name) {
                return Ok(None);
            }
            let upload = Upload {
                objects: &*self.objects,
                location: name.into(),
                progress: &self.progress,
                expected_bytes: bytes,
            };
            return upload.run(content).await.map(Some);
        };
        let create = move || {
            transfer::create_file(&folder, &name, content).map_err(|error| match error.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                    BackupError::Full(format!("cannot write the backup: {error}"))
                }
                _ => BackupError::io("write the backup")(error),
            })
        };
        let stored = blocking(create).await?;
        self.progress.report(saturating_cast(bytes), bytes);
        Ok(stored)
    }

    /// Reads and decrypts a backup, and verifies its checksums, state and invariants.
    pub async fn load(&self, name: BackupName) -> Result<RestorableSnapshot, BackupError> {
        let keys = self.keys.clone();
        let found = self.objects.get(&location(name)).await?;
        transfer::download(found, &self.progress, move |file| {
            let (mut stream, was_encrypted) = keys.decrypting(file).map_err(stream_error)?;
            let mut content = Vec::new();
            stream.read_to_end(&mut content).map_err(stream_error)?;
            let snapshot = disaster_recovery::verify_bytes(&name.to_string(), &content.into())?;
            Ok(RestorableSnapshot { was_encrypted, ..snapshot })
        })
        .await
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

    /// Makes the checks of [`BackupStore::load`] with little memory.
    pub async fn examine(&self, name: BackupName) -> Result<ExaminedBackup, BackupError> {
        let keys = self.keys.clone();
        let found = self.objects.get(&location(name)).await?;
        let bytes = found.meta.size;
        transfer::download(found, &self.progress, move |file| {
            let (content, _) = keys.decrypting(file).map_err(stream_error)?;
            match disaster_recovery::verify_stream(&name.to_string(), content) {
                Ok((meta, state)) => Ok(ExaminedBackup { meta, state, bytes }),
                Err(RecoveryError::Data(OfflineError::Snapshot(SnapshotError::Io {
                    source,
                    ..
                }))) => Err(stream_error(source)),
                Err(error) => Err(error.into()),
            }
        })
        .await
    }

    /// A backup that does not exist is not an error: the previous leader may have deleted it.
    pub async fn delete(&self, backup: StoredBackup) -> Result<(), BackupError> {
        let mark = backup.is_damaged.then(|| format!("{}{DAMAGE_MARK}", backup.name).into());
        for file in [location(backup.name)].into_iter().chain(mark) {
            match self.objects.delete(&file).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => (),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Deletes the unfinished files in a folder that have not grown since the time `before`. In a bucket, a
    /// lifecycle rule does that.
    pub async fn delete_drafts(&self, before: Timestamp) -> Result<(), BackupError> {
        let Destination::Folder(folder) = self.destination.clone() else { return Ok(()) };
        let before = UNIX_EPOCH + Duration::from_micros(before.0);
        blocking(move || {
            transfer::delete_drafts(&folder, before).map_err(BackupError::io("delete a draft"))
        })
        .await
    }

    /// Lists will show the damage, and no restore will choose the backup by itself.
    pub async fn mark_damaged(&self, name: BackupName) -> Result<(), BackupError> {
        let text = "Muster has found this backup damaged.\n".as_bytes();
        self.create_file(format!("{name}{DAMAGE_MARK}"), Box::new(text), 0).await.map(drop)
    }
}

fn stream_error(error: io::Error) -> BackupError {
    error.downcast().map_or_else(BackupError::io("read the backup"), BackupError::Cipher)
}

/// Whether a file is a backup or the mark of one.
pub(super) fn is_own_file(name: &str) -> bool {
    BackupName::parse(name.strip_suffix(DAMAGE_MARK).unwrap_or(name)).is_some()
}

struct ListedFile {
    name: String,
    bytes: u64,
    written: Timestamp,
}

fn location(name: BackupName) -> ObjectPath {
    ObjectPath::from(name.to_string())
}

/// `object_store` fails at a name that is not UTF-8 and at a loop of links, whatever the file is.
fn list_folder(folder: &Path) -> io::Result<Vec<ListedFile>> {
    let mut files = Vec::new();
    for entry in folder.read_dir()? {
        let path = entry?.path();
        let Some(name) = path.file_name().and_then(OsStr::to_str).filter(|it| is_own_file(it))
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
        files.push(ListedFile { name: name.to_owned(), bytes: file.len(), written });
    }
    Ok(files)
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
        let writes = (0..8).map(|writer| store.write(name, io::repeat(writer).take(1000), 1000));
        let created = futures::future::try_join_all(writes).await.unwrap();
        let winners: Vec<u8> =
            (0..8).filter(|writer| created[usize::from(*writer)].is_some()).collect();
        assert_eq!(winners.len(), 1);
        let content = fs::read(folder.path().join(name.to_string())).unwrap();
        assert_eq!(content, [winners[0]; 1000]);
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }

    #[tokio::test]
    async fn only_abandoned_drafts_are_deleted() {
        let folder = tempfile::tempdir().unwrap();
        for (name, is_old) in
            [(".muster-abc123", true), (".muster-new123", false), (".muster-share", true)]
        {
            let file = fs::File::create(folder.path().join(name)).unwrap();
            if is_old {
                file.set_modified(UNIX_EPOCH).unwrap();
            }
        }
        let store = BackupStore::open(&Destination::Folder(folder.path().into())).unwrap();
        store.delete_drafts(Timestamp(1_000_000)).await.unwrap();
        let left: BTreeSet<_> =
            folder.path().read_dir().unwrap().map(|it| it.unwrap().file_name()).collect();
        assert_eq!(Vec::from_iter(left), [".muster-new123", ".muster-share"]);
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
        store.write(name, io::Cursor::new(content), 5_000_000).await.unwrap();
        assert_eq!(reports.try_iter().last(), Some((5_000_000, 5_000_000)));
        assert!(store.load(name).await.unwrap_err().is_damage());
        assert_eq!(reports.try_iter().last(), Some((5_000_000, 5_000_000)));
    }

    #[tokio::test]
    async fn a_mark_stays_until_its_backup_is_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let store = BackupStore::open(&Destination::Folder(folder.path().into())).unwrap();
        let name = |seconds| BackupName { seconds, group: 1, kind: BackupKind::Scheduled };
        for seconds in [1, 2] {
            store.write(name(seconds), io::empty(), 0).await.unwrap();
        }
        assert!(store.examine(name(2)).await.unwrap_err().is_damage());
        store.mark_damaged(name(2)).await.unwrap();

        let listed = store.list().await.unwrap();
        assert_eq!(listed.iter().map(|it| it.is_damaged).collect::<Vec<_>>(), [false, true]);
        let usable = crate::lineage::without_copies(&listed, |_| async { false }).await;
        assert_eq!(crate::lineage::latest(&usable), [name(1)]);
        store.delete(listed[1]).await.unwrap();
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }
}
