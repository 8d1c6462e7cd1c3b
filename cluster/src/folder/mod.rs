//! The data folder of a replica: lock, identity, incarnation, bootstrap record, join info.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::bootstrap::{BootstrapRecord, DiskId};
pub use crate::durable::sync_parent;
use crate::durable::{self, ChecksummedFile};
use crate::members::JoinInfo;
use crate::types::{GroupId, ReplicaId, Timestamp};

pub(crate) const LOCK: &str = "lock";
const IDENTITY: &str = "identity";
const BOOTSTRAP: &str = "promise";
const INCARNATION: &str = "incarnation";
const JOIN_INFO: &str = "admission";
const COPY_MARK: &str = "copy";
/// Subfolder with the new content during a recovery.
pub(crate) const RECOVERY_SUBFOLDER: &str = "next";

pub(crate) const OWN_FILES: [&str; 10] = [
    LOCK,
    IDENTITY,
    BOOTSTRAP,
    INCARNATION,
    JOIN_INFO,
    COPY_MARK,
    RECOVERY_SUBFOLDER,
    "log.wal",
    "log.fence",
    "snapshots",
];

/// The format of the records.
const RECORD_FORMAT: u32 = 1;
/// The newest format of a folder. It follows the formats of the group, so that an older release
/// refuses a log with entries that it does not know. Only the incarnation record has it, which every
/// release reads before it changes anything.
pub const FORMAT: u32 = 14;

/// The identity of a data folder. Written once, before all other data, and never changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub group: GroupId,
    /// The replica ID; belongs to the data folder, not to the host.
    pub replica: ReplicaId,
    pub name: String,
    pub created: Timestamp,
    pub lineage: Lineage,
}

/// The history of a group. After a permanent quorum loss, a new group with the next epoch replaces
/// it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// Number of replaced groups.
    pub epoch: u64,
    /// The replaced groups, oldest first. Their replicas are rejected permanently.
    pub replaced_groups: Vec<GroupId>,
}

#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    #[error(
        "the data directory {} is in use by another process; stop that process or use another \
         directory",
        path.display()
    )]
    Locked { path: PathBuf },
    #[error("the data directory: {} cannot {doing}: {source}; {}", path.display(), remedy(source))]
    Io {
        path: PathBuf,
        /// The operation: `be read`.
        doing: &'static str,
        source: io::Error,
    },
    #[error(
        "the data directory is damaged: {}: {what}; keep the directory for inspection and replace \
         this replica under a new id",
        path.display()
    )]
    Corrupt {
        path: PathBuf,
        /// The damage.
        what: String,
    },
    #[error(
        "the data directory {} has format {found}, but this release supports only up to {FORMAT}; \
         use the release that created it",
        path.display()
    )]
    Format { path: PathBuf, found: u32 },
    #[error(
        "the data directory {} belongs to {held}, not to {wanted}; mount the right directory or \
         correct the settings",
        path.display()
    )]
    OtherIdentity {
        path: PathBuf,
        /// The identity of the folder.
        held: String,
        wanted: String,
    },
    #[error("{} contains no replica data", path.display())]
    NoIdentity { path: PathBuf },
    #[error("{} is not empty; use a directory that is empty or does not exist", path.display())]
    NotEmpty { path: PathBuf },
    #[error(
        "a recovery of the data directory {} was interrupted; run the same muster recover command \
         again to continue it",
        path.display()
    )]
    RecoveryInterrupted { path: PathBuf },
    #[error(
        "the data directory {} is reserved for group {held}, not for {wanted}: the bootstrap \
         token or the list of initial members has changed; restore them, or empty the directory \
         if group {held} was never started",
        path.display()
    )]
    ReservedForOtherGroup {
        path: PathBuf,
        /// The group in the record.
        held: GroupId,
        wanted: GroupId,
    },
}

/// An open data folder, locked for this process until it is dropped.
#[derive(Debug)]
pub struct DataFolder {
    path: PathBuf,
    _lock: File,
    identity: Option<Identity>,
    disk_id: Option<DiskId>,
    bootstrap_record: Option<BootstrapRecord>,
    join_info: Option<JoinInfo>,
    incarnation: u64,
    format: u32,
    release: Option<ReleaseRecord>,
}

/// Creates a data folder and its missing parent folders, accessible only to the owner.
pub fn create(path: &Path) -> io::Result<()> {
    durable::create_private_folder(path)
}

/// Whether `path` contains a replica that was started before: settings for the first start have no
/// effect then.
pub fn has_identity(path: &Path) -> bool {
    path.join(IDENTITY).is_file()
}

/// The format of a folder, which is the feature level that its replica has reached. It may be in use.
pub fn stored_format(path: &Path) -> Option<u32> {
    Some(read::<IncarnationRecord>(&path.join(INCARNATION), path).ok()??.format)
}

/// The name of the replica whose data is in a folder.
pub fn replica_name(path: &Path) -> Option<String> {
    Some(read_identity(path).ok()?.name)
}

impl DataFolder {
    /// Opens or creates the folder, locks and verifies it, and increments the incarnation.
    pub fn open(path: &Path) -> Result<DataFolder, FolderError> {
        create(path).map_err(io_error(path, "be created"))?;
        if let Some(parent) = path.parent().filter(|parent| parent.is_dir()) {
            sync_parent(parent).map_err(io_error(parent, "be synced"))?;
        }
        let mut folder = DataFolder::lock_and_read(path)?;
        folder.restrict_permissions();
        folder.increment_incarnation()?;
        Ok(folder)
    }

    /// Opens the folder of a stopped replica: locks and verifies it, without changing the
    /// incarnation.
    pub(crate) fn open_stopped(path: &Path) -> Result<DataFolder, FolderError> {
        let no_identity = || FolderError::NoIdentity { path: path.to_owned() };
        if !path.join(IDENTITY).try_exists().map_err(io_error(path, "be accessed"))? {
            return Err(no_identity());
        }
        let folder = DataFolder::lock_and_read(path)?;
        if folder.identity.is_some() { Ok(folder) } else { Err(no_identity()) }
    }

    fn lock_and_read(path: &Path) -> Result<DataFolder, FolderError> {
        let lock = lock(path)?;
        if path.join(RECOVERY_SUBFOLDER).try_exists().map_err(io_error(path, "be accessed"))? {
            return Err(FolderError::RecoveryInterrupted { path: path.to_owned() });
        }

        let identity = read::<IdentityRecord>(&path.join(IDENTITY), path)?
            .map(Identity::try_from)
            .transpose()
            .map_err(|what| corrupt(&path.join(IDENTITY), what))?;
        let record = read::<BootstrapFile>(&path.join(BOOTSTRAP), path)?;
        let (disk_id, bootstrap_record) = match record {
            Some(record) => {
                let parsed = parse_disk_id(&record.disk);
                (Some(parsed.map_err(|what| corrupt(&path.join(BOOTSTRAP), what))?), record.promise)
            }
            None => (None, None),
        };
        let join_info = read::<JoinInfoRecord>(&path.join(JOIN_INFO), path)?
            .map(JoinInfo::try_from)
            .transpose()
            .map_err(|what| corrupt(&path.join(JOIN_INFO), what))?;

        let folder = DataFolder {
            path: path.to_owned(),
            _lock: lock,
            identity,
            disk_id,
            bootstrap_record,
            join_info,
            incarnation: 0,
            format: RECORD_FORMAT,
            release: None,
        };
        folder.check_complete()?;
        Ok(folder)
    }

    /// Removes the access of other users to the folder, and to files of earlier releases.
    /// Failures are ignored, as a mounted volume may belong to another user.
    fn restrict_permissions(&self) {
        let folder = self.path.display();
        if let Err(error) = self.own_files().try_for_each(|file| durable::make_private(&file)) {
            tracing::warn!(%folder, %error, "cannot restrict the permissions of files in the data directory");
        }
        // If this fails, other users can still read none of the files.
        drop(durable::make_folder_private(&self.path));
    }

    /// The files of the replica, without unrelated files in the folder.
    fn own_files(&self) -> impl Iterator<Item = PathBuf> {
        let names = fs::read_dir(&self.path).into_iter().flatten().flatten();
        names.map(|file| file.path()).filter(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let stem = name.strip_suffix(".new").unwrap_or(&name);
            OWN_FILES.contains(&stem) || name.starts_with("before-epoch-")
        })
    }

    /// Stores the identity in a new folder. Does nothing if the folder has the same identity; fails
    /// if it has another one.
    pub fn set_identity(&mut self, identity: Identity) -> Result<(), FolderError> {
        if self.identity.is_some() {
            return self.check_identity(identity.group, identity.replica, &identity.name);
        }
        // The log is created first, so that a folder with an identity but without a log is known to
        // be damaged.
        let log = self.log_path();
        durable::private_options()
            .append(true)
            .create(true)
            .open(&log)
            .map_err(io_error(&log, "be created"))?;
        write(&self.path.join(IDENTITY), &IdentityRecord::from(&identity))?;
        self.identity = Some(identity);
        Ok(())
    }

    pub fn set_joined_identity(
        &mut self,
        identity: Identity,
        join_info: &JoinInfo,
    ) -> Result<(), FolderError> {
        if self.identity.is_none() {
            if let Some(bootstrap_record) = &self.bootstrap_record {
                return Err(FolderError::ReservedForOtherGroup {
                    path: self.path.clone(),
                    held: bootstrap_record.group(),
                    wanted: identity.group,
                });
            }
            // The join info is written first: a folder with an identity needs it to start.
            write(&self.path.join(JOIN_INFO), &JoinInfoRecord::from(join_info))?;
            self.join_info = Some(join_info.clone());
        }
        self.set_identity(identity)
    }

    /// The join info of the replica; `None` for an initial member.
    pub fn join_info(&self) -> Option<&JoinInfo> {
        self.join_info.as_ref()
    }

    pub(crate) fn other_identity(&self, join_info: &JoinInfo) -> FolderError {
        let held = self.identity.as_ref().map_or_else(String::new, |identity| {
            describe(identity.group, identity.replica, &identity.name)
        });
        let wanted = describe(join_info.group, join_info.replica, &join_info.name);
        FolderError::OtherIdentity { path: self.path.clone(), held, wanted }
    }

    /// Fails if the folder has another identity; accepts a new folder.
    pub fn check_identity(
        &self,
        group: GroupId,
        replica: ReplicaId,
        name: &str,
    ) -> Result<(), FolderError> {
        match &self.identity {
            Some(held)
                if (held.group, held.replica, held.name.as_str()) != (group, replica, name) =>
            {
                Err(FolderError::OtherIdentity {
                    path: self.path.clone(),
                    held: describe(held.group, held.replica, &held.name),
                    wanted: describe(group, replica, name),
                })
            }
            _ => Ok(()),
        }
    }

    /// Stores the disk ID in a new folder, unless it has one. Returns its disk ID.
    pub fn set_disk_id(&mut self, disk_id: DiskId) -> Result<DiskId, FolderError> {
        if let Some(stored) = self.disk_id {
            return Ok(stored);
        }
        self.write_bootstrap_file(disk_id, None)?;
        self.disk_id = Some(disk_id);
        Ok(disk_id)
    }

    /// Stores the bootstrap record and the disk ID durably. Fails if there is a record of another
    /// group, which may have been started because of it.
    pub fn store_bootstrap_record(
        &mut self,
        disk_id: DiskId,
        bootstrap_record: BootstrapRecord,
    ) -> Result<(), FolderError> {
        match &self.bootstrap_record {
            Some(held) if *held == bootstrap_record => Ok(()),
            Some(held) => Err(FolderError::ReservedForOtherGroup {
                path: self.path.clone(),
                held: held.group(),
                wanted: bootstrap_record.group(),
            }),
            None => {
                let disk_id = self.set_disk_id(disk_id)?;
                self.write_bootstrap_file(disk_id, Some(bootstrap_record.clone()))?;
                self.bootstrap_record = Some(bootstrap_record);
                Ok(())
            }
        }
    }

    fn write_bootstrap_file(
        &self,
        disk_id: DiskId,
        bootstrap_record: Option<BootstrapRecord>,
    ) -> Result<(), FolderError> {
        let record = BootstrapFile {
            format: RECORD_FORMAT,
            disk: format!("{:032x}", disk_id.0),
            promise: bootstrap_record,
        };
        write(&self.path.join(BOOTSTRAP), &record)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn log_path(&self) -> PathBuf {
        self.path.join("log.wal")
    }

    pub fn snapshots_path(&self) -> PathBuf {
        self.path.join("snapshots")
    }

    pub(crate) fn copy_mark_path(&self) -> PathBuf {
        self.path.join(COPY_MARK)
    }

    /// Remembers that the original of this folder has answered at this address.
    pub(crate) fn mark_as_copy(&self, original: &str) -> Result<(), FolderError> {
        let original = original.to_owned();
        let mark = CopyMark { format: RECORD_FORMAT, group: self.group_text(), original };
        write(&self.copy_mark_path(), &mark)
    }

    /// The address of the original, if this folder is a copy. A new group that was recovered from a
    /// copy is none.
    pub(crate) fn original(&self) -> Result<Option<String>, FolderError> {
        let mark = read::<CopyMark>(&self.copy_mark_path(), &self.path)?;
        Ok(mark.filter(|mark| mark.group == self.group_text()).map(|mark| mark.original))
    }

    fn group_text(&self) -> String {
        self.identity.as_ref().map_or_default(|identity| identity.group.to_string())
    }

    /// The identity; `None` for a new folder.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// The disk ID; `None` before the first bootstrap attempt.
    pub fn disk_id(&self) -> Option<DiskId> {
        self.disk_id
    }

    /// The bootstrap record, if any; kept after the bootstrap.
    pub fn bootstrap_record(&self) -> Option<&BootstrapRecord> {
        self.bootstrap_record.as_ref()
    }

    /// The number of this start, from 1. It is stored before any message is sent.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Fails if a file is missing, so that a damaged folder is not taken for a new one.
    fn check_complete(&self) -> Result<(), FolderError> {
        let exists = |path: &Path| path.try_exists().map_err(io_error(path, "be accessed"));
        let log = self.log_path();
        let missing = |path: &Path| Err(corrupt(path, "it is missing".to_owned()));
        let identity = self.path.join(IDENTITY);
        match self.identity {
            Some(_) if !exists(&log)? => missing(&log),
            Some(_) if !exists(&self.path.join(INCARNATION))? => {
                missing(&self.path.join(INCARNATION))
            }
            None if exists(&self.snapshots_path())? => missing(&identity),
            None if exists(&log)? && fs::metadata(&log).is_ok_and(|log| log.len() > 0) => {
                missing(&identity)
            }
            _ => Ok(()),
        }
    }

    /// Keeps releases that do not support `format` from opening this folder.
    pub(crate) fn raise_format(&mut self, format: u32) -> Result<(), FolderError> {
        let format = format.min(FORMAT);
        if self.format < format {
            let record = IncarnationRecord { format, ..self.incarnation_record() };
            write(&self.path.join(INCARNATION), &record)?;
            self.format = format;
        }
        Ok(())
    }

    /// For the number that the process has claimed from the group, so that the next start continues after it.
    pub(crate) fn store_incarnation(&mut self, number: u64) -> Result<(), FolderError> {
        self.incarnation = number;
        write(&self.path.join(INCARNATION), &self.incarnation_record())
    }

    /// Returns the time of the first start with a release that supports [`FORMAT`].
    pub(crate) fn record_release(&mut self, now: Timestamp) -> Result<Timestamp, FolderError> {
        if let Some(release) = self.release
            && release.supports == FORMAT
        {
            return Ok(Timestamp(release.since_unix_micros));
        }
        self.release = Some(ReleaseRecord { supports: FORMAT, since_unix_micros: now.0 });
        write(&self.path.join(INCARNATION), &self.incarnation_record())?;
        Ok(now)
    }

    fn incarnation_record(&self) -> IncarnationRecord {
        IncarnationRecord {
            format: self.format,
            incarnation: self.incarnation,
            release: self.release,
        }
    }

    fn increment_incarnation(&mut self) -> Result<(), FolderError> {
        let path = self.path.join(INCARNATION);
        let record = read::<IncarnationRecord>(&path, &self.path)?;
        let last = record.as_ref().map_or(0, |record| record.incarnation);
        self.release = record.as_ref().and_then(|record| record.release);
        self.format = record.map_or(RECORD_FORMAT, |record| record.format);
        self.incarnation = last.checked_add(1).ok_or_else(|| {
            corrupt(&path, "the restart counter (incarnation) has reached its maximum".to_owned())
        })?;
        write(&path, &self.incarnation_record())
    }
}

#[derive(Serialize, Deserialize)]
struct IdentityRecord {
    format: u32,
    group: String,
    replica: String,
    name: String,
    created_unix_micros: u64,
    #[serde(default)]
    epoch: u64,
    #[serde(default)]
    groups_before: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct CopyMark {
    format: u32,
    group: String,
    original: String,
}

#[derive(Serialize, Deserialize)]
struct BootstrapFile {
    format: u32,
    disk: String,
    promise: Option<BootstrapRecord>,
}

#[derive(Serialize, Deserialize)]
struct JoinInfoRecord {
    format: u32,
    /// The encoded [`JoinInfo`], hexadecimal.
    admission: String,
}

impl From<&JoinInfo> for JoinInfoRecord {
    fn from(join_info: &JoinInfo) -> JoinInfoRecord {
        use std::fmt::Write as _;
        let mut text = String::new();
        for byte in join_info.encode() {
            let _written = write!(text, "{byte:02x}");
        }
        JoinInfoRecord { format: RECORD_FORMAT, admission: text }
    }
}

impl TryFrom<JoinInfoRecord> for JoinInfo {
    type Error = String;

    fn try_from(record: JoinInfoRecord) -> Result<JoinInfo, String> {
        let digits: Option<Vec<u8>> = record
            .admission
            .chars()
            .map(|digit| digit.to_digit(16).and_then(|digit| u8::try_from(digit).ok()))
            .collect();
        let digits = digits.ok_or_else(|| "it is not hexadecimal".to_owned())?;
        let bytes: Vec<u8> = digits
            .chunks(2)
            .map(|pair| pair.iter().fold(0, |byte, digit| (byte << 4) | digit))
            .collect();
        JoinInfo::decode(&bytes).map_err(|error| error.to_string())
    }
}

#[derive(Serialize, Deserialize)]
struct IncarnationRecord {
    format: u32,
    incarnation: u64,
    /// Absent in a folder that only releases before 0.7.0 have written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    release: Option<ReleaseRecord>,
}

/// The newest format that the running release supports, and since when such a release runs here.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct ReleaseRecord {
    supports: u32,
    since_unix_micros: u64,
}

/// The first field of all records, read separately to detect unsupported formats.
#[derive(Deserialize)]
struct FormatRecord {
    format: u32,
}

impl From<&Identity> for IdentityRecord {
    fn from(identity: &Identity) -> IdentityRecord {
        IdentityRecord {
            format: RECORD_FORMAT,
            group: identity.group.to_string(),
            replica: identity.replica.to_string(),
            name: identity.name.clone(),
            created_unix_micros: identity.created.0,
            epoch: identity.lineage.epoch,
            groups_before: identity
                .lineage
                .replaced_groups
                .iter()
                .map(GroupId::to_string)
                .collect(),
        }
    }
}

impl TryFrom<IdentityRecord> for Identity {
    type Error = String;

    fn try_from(record: IdentityRecord) -> Result<Identity, String> {
        let replica = u64::from_str_radix(&record.replica, 16)
            .map_err(|error| format!("its replica {}: {error}", record.replica))?;
        Ok(Identity {
            group: parse_group(&record.group)?,
            replica: ReplicaId(replica),
            name: record.name,
            created: Timestamp(record.created_unix_micros),
            lineage: Lineage {
                epoch: record.epoch,
                replaced_groups: record
                    .groups_before
                    .iter()
                    .map(|group| parse_group(group))
                    .collect::<Result<_, _>>()?,
            },
        })
    }
}

fn parse_group(text: &str) -> Result<GroupId, String> {
    u128::from_str_radix(text, 16)
        .map(GroupId)
        .map_err(|error| format!("its group {text}: {error}"))
}

fn parse_disk_id(text: &str) -> Result<DiskId, String> {
    u128::from_str_radix(text, 16)
        .map(DiskId)
        .map_err(|error| format!("its disk mark {text}: {error}"))
}

fn describe(group: GroupId, replica: ReplicaId, name: &str) -> String {
    format!("replica {name} ({replica}) of group {group}")
}

/// Reads the identity of a folder that may be incomplete.
pub(crate) fn read_identity(folder: &Path) -> Result<Identity, FolderError> {
    let path = folder.join(IDENTITY);
    let record = read::<IdentityRecord>(&path, folder)?
        .ok_or_else(|| corrupt(&path, "it is missing".to_owned()))?;
    Identity::try_from(record).map_err(|what| corrupt(&path, what))
}

pub(crate) fn lock(folder: &Path) -> Result<File, FolderError> {
    let path = folder.join(LOCK);
    let file = durable::private_options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(io_error(&path, "be opened"))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(FolderError::Locked { path: folder.to_owned() }),
        Err(TryLockError::Error(source)) => Err(io_error(&path, "be locked")(source)),
    }
}

fn read<T: DeserializeOwned>(path: &Path, folder: &Path) -> Result<Option<T>, FolderError> {
    let text = match durable::read_checksummed(path).map_err(io_error(path, "be read"))? {
        ChecksummedFile::Missing => return Ok(None),
        ChecksummedFile::Corrupt => {
            return Err(corrupt(path, "it has a wrong checksum".to_owned()));
        }
        ChecksummedFile::Text(text) => text,
    };
    let invalid = |error: serde_json::Error| corrupt(path, error.to_string());
    let found = serde_json::from_str::<FormatRecord>(&text).map_err(invalid)?.format;
    if !(RECORD_FORMAT..=FORMAT).contains(&found) {
        return Err(FolderError::Format { path: folder.to_owned(), found });
    }
    serde_json::from_str(&text).map(Some).map_err(invalid)
}

fn write(path: &Path, record: &impl Serialize) -> Result<(), FolderError> {
    let text = serde_json::to_string(record)
        .map_err(|error| io_error(path, "be written")(io::Error::other(error)))?;
    durable::write_checksummed(path, &text).map_err(io_error(path, "be written"))
}

fn io_error(path: &Path, doing: &'static str) -> impl FnOnce(io::Error) -> FolderError {
    let path = path.to_owned();
    move |source| FolderError::Io { path, doing, source }
}

fn corrupt(path: &Path, what: String) -> FolderError {
    FolderError::Corrupt { path: path.to_owned(), what }
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "free some disk space and start again"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "mount its disk writable (a failed disk is often remounted read-only: check the kernel log)"
        }
        io::ErrorKind::PermissionDenied => "give the user of this process read and write access",
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
            "use a directory, not a file"
        }
        _ => "check the disk and the kernel log",
    }
}

#[cfg(test)]
mod tests;
