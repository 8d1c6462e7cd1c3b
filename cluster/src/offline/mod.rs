//! Offline operations on the data of stopped replicas: verifying a snapshot file, creating a new
//! group from a snapshot, and replacing a group that has permanently lost its quorum.
//!
//! A new group has one replica, its only voter; others join with empty data folders. Its log starts
//! after the highest index and term of the previous group, so that clients never see them decrease.

mod empty_replica;
pub mod outdated;
mod swap;
#[cfg(test)]
mod tests;
mod unfinished;

use std::collections::BTreeMap;
use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

pub use self::empty_replica::{BootstrapBlocker, Claim, EmptyReplica};
pub use self::unfinished::discard_unfinished;
use crate::bootstrap::{BootstrapRecord, replica_id};
use crate::client_sessions::{EntryError, ReplicatedState, StateSnapshot};
use crate::core::{CoreError, last_conf, reconcile};
use crate::folder::{DataFolder, FolderError, Identity, Lineage, RECOVERY_SUBFOLDER};
use crate::log::{EntryId, FileLog, LogError, LogStore};
use crate::members::{Conf, JoinInfo, StoredConf};
use crate::snapshot::{
    self, FileSnapshots, SnapshotError, SnapshotMeta, SnapshotReader, SnapshotStore,
};
use crate::state_machine::{LoadError, StateMachine};
use crate::types::{GroupId, GroupMember, ReplicaId, Timestamp};

/// The files in a folder that has never belonged to a group. ext4 creates the last one.
const LEFTOVERS: [&str; 4] = ["lock", "incarnation", "promise", "lost+found"];

#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Load(#[from] LoadError),
    /// The checksums of a snapshot are correct, but this release cannot load its state.
    #[error("{reason}")]
    NewerSnapshot { meta: Box<SnapshotMeta>, reason: String },
    /// Log and snapshot do not match.
    #[error(transparent)]
    Core(#[from] CoreError),
    #[error(transparent)]
    Entry(#[from] EntryError),
    #[error("{} cannot {doing}: {source}", path.display())]
    Io {
        path: PathBuf,
        /// The operation: `be created`.
        doing: &'static str,
        source: io::Error,
    },
}

impl OfflineError {
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Folder(FolderError::Corrupt { .. })
            | Self::Log(LogError::Corrupt { .. })
            | Self::Snapshot(SnapshotError::Corrupt { .. } | SnapshotError::Missing { .. })
            | Self::Load(LoadError::Damaged(_))
            | Self::Core(_)
            | Self::Entry(_) => true,
            Self::Folder(_)
            | Self::Log(_)
            | Self::Snapshot(_)
            | Self::Load(LoadError::NewerFormat(_))
            | Self::NewerSnapshot { .. }
            | Self::Io { .. } => false,
        }
    }
}

#[derive(Debug)]
pub struct LoadedSnapshot<M> {
    pub meta: SnapshotMeta,
    pub machine: M,
}

/// Reads and verifies a snapshot file and loads its state.
pub fn read_snapshot<M: StateMachine>(file: &Path) -> Result<LoadedSnapshot<M>, OfflineError> {
    load_snapshot(&file.display().to_string(), snapshot::read(file)?)
}

/// Like [`read_snapshot`], for the content of a file with this `name`.
pub fn read_snapshot_bytes<M: StateMachine>(
    name: &str,
    content: &Bytes,
) -> Result<LoadedSnapshot<M>, OfflineError> {
    load_snapshot(name, snapshot::read_bytes(name, content)?)
}

/// Like [`read_snapshot`], for a stream with this `name`. The metadata lacks the digest.
pub fn read_snapshot_once<M: StateMachine>(
    name: &str,
    input: Box<dyn io::Read + Send>,
) -> Result<LoadedSnapshot<M>, OfflineError> {
    load_snapshot(name, snapshot::read_once(name, input)?)
}

fn load_snapshot<M: StateMachine>(
    name: &str,
    mut chunks: SnapshotReader,
) -> Result<LoadedSnapshot<M>, OfflineError> {
    let meta = chunks.meta().clone();
    let state = match load::<M>(&mut chunks) {
        Err(OfflineError::Load(LoadError::NewerFormat(reason))) => {
            // Reading the remaining records verifies their checksums.
            chunks.try_for_each(|chunk| chunk.map(drop))?;
            return Err(OfflineError::NewerSnapshot { meta: Box::new(meta), reason });
        }
        loaded => loaded?,
    };
    if (state.index(), state.term()) != (meta.index, meta.term) {
        let what = format!(
            "its header is for entry {} of term {}, but its content for entry {} of term {}",
            meta.index,
            meta.term,
            state.index(),
            state.term()
        );
        return Err(SnapshotError::Corrupt { name: name.to_owned(), what }.into());
    }
    Ok(LoadedSnapshot { meta, machine: state.into_machine() })
}

fn load<M: StateMachine>(
    chunks: &mut dyn Iterator<Item = Result<Bytes, SnapshotError>>,
) -> Result<ReplicatedState<M>, OfflineError> {
    let mut read_error = None;
    let loaded = ReplicatedState::load(&mut std::iter::from_fn(|| {
        chunks.next()?.map_err(|error| read_error = Some(error)).ok()
    }));
    match read_error {
        Some(error) => Err(error.into()),
        None => Ok(loaded?),
    }
}

#[derive(Clone, Debug)]
pub struct ReplicaSummary {
    pub path: PathBuf,
    pub identity: Identity,
    /// The latest term that it has seen.
    pub term: u64,
    /// The last log entry, committed or not.
    pub last: EntryId,
    pub commit: u64,
    /// The other members of its group, with their names if known.
    pub other_members: BTreeMap<ReplicaId, String>,
}

impl ReplicaSummary {
    /// Compares the logs of replicas in the same way as an election.
    pub fn log_position(&self) -> (u64, u64) {
        (self.last.term, self.last.index)
    }
}

/// A stopped replica. Its data folder is locked, so that it cannot start.
#[derive(Debug)]
pub struct StoppedReplica<M> {
    folder: DataFolder,
    pub summary: ReplicaSummary,
    /// The state after all log entries. Uncommitted ones are included, as a lost quorum may have
    /// acknowledged them.
    pub machine: M,
}

/// Opens and reads the data folder of a stopped replica; fails if the replica is running. Completes
/// an interrupted recovery first.
pub fn open_stopped<M: StateMachine>(path: &Path) -> Result<StoppedReplica<M>, OfflineError> {
    swap::finish(path)?;
    let folder = DataFolder::open_stopped(path)?;
    let identity =
        folder.identity().cloned().ok_or(FolderError::NoIdentity { path: path.to_owned() })?;
    let log = FileLog::open(&folder.log_path())?.load()?;
    let store = FileSnapshots::open(&folder.snapshots_path())?;
    let newest = store.latest()?;
    let (log, _unwritten) = reconcile(log, newest.as_ref())?;

    let mut state = match &newest {
        Some(meta) => load::<M>(&mut store.open(meta.index)?)?,
        None => ReplicatedState::empty(),
    };
    for entry in &log.entries {
        if entry.index > state.index() {
            state.apply(entry)?;
        }
    }

    let others = match last_conf(&log, newest.as_ref())? {
        None => BTreeMap::new(),
        Some(conf) => other_members(&folder, &identity, &conf),
    };
    let summary = ReplicaSummary {
        path: path.to_owned(),
        identity,
        term: log.hard_state.term,
        last: log.entries.last().map_or(log.compacted, crate::log::LogEntry::id),
        commit: log.hard_state.commit,
        other_members: others,
    };
    Ok(StoppedReplica { folder, summary, machine: state.into_machine() })
}

/// The other members according to the configuration, the group record and the bootstrap record.
fn other_members(
    folder: &DataFolder,
    identity: &Identity,
    stored: &StoredConf,
) -> BTreeMap<ReplicaId, String> {
    let mut names: BTreeMap<ReplicaId, String> = BTreeMap::new();
    for name in folder.bootstrap_record().into_iter().flat_map(BootstrapRecord::names) {
        names.insert(replica_id(identity.group, name), name.clone());
    }
    for (id, member) in stored.record.iter().flat_map(|record| &record.members) {
        names.insert(*id, member.member.name.clone());
    }
    let mut ids = stored.conf.members();
    ids.extend(stored.record.iter().flat_map(|record| record.members.keys().copied()));
    ids.into_iter()
        .filter(|id| *id != identity.replica)
        .map(|id| (id, names.remove(&id).unwrap_or_default()))
        .collect()
}

#[derive(Clone, Debug)]
pub struct NewGroup {
    pub group: GroupId,
    pub name: String,
    pub lineage: Lineage,
    /// The index after which its log starts.
    pub index: u64,
    pub term: u64,
    pub time: Timestamp,
    pub created: Timestamp,
}

/// Creates the data folder of the only voter of a new group. `path` must not exist, or contain only
/// what a replica leaves that has waited for its group.
pub fn create_group<M: StateMachine>(
    path: &Path,
    new_group: &NewGroup,
    view: M::View,
) -> Result<Identity, OfflineError> {
    discard_unfinished(path)?;
    let is_leftover = |file: io::Result<DirEntry>| {
        let name = file.map_or_default(|file| file.file_name());
        let name = name.to_string_lossy();
        LEFTOVERS.contains(&name.strip_suffix(".new").unwrap_or(&name))
    };
    if fs::read_dir(path).is_ok_and(|mut files| !files.all(is_leftover)) {
        return Err(FolderError::NotEmpty { path: path.to_owned() }.into());
    }
    create_group_in::<M>(&mut DataFolder::open(path)?, new_group, view)
}

/// Like [`create_group`], in an open folder. The identity is written last, so that an incomplete
/// folder cannot be started; [`discard_unfinished`] makes it usable again.
pub fn create_group_in<M: StateMachine>(
    folder: &mut DataFolder,
    new_group: &NewGroup,
    view: M::View,
) -> Result<Identity, OfflineError> {
    if folder.identity().is_some() || folder.bootstrap_record().is_some() {
        return Err(FolderError::NotEmpty { path: folder.path().to_owned() }.into());
    }
    unfinished::mark(folder.path())?;

    let identity = Identity {
        group: new_group.group,
        replica: replica_id(new_group.group, &new_group.name),
        name: new_group.name.clone(),
        created: new_group.created,
        lineage: new_group.lineage.clone(),
    };
    // The replica's address is in the settings and announced at each start.
    let me =
        GroupMember { id: identity.replica, name: identity.name.clone(), address: String::new() };
    let join_info = JoinInfo {
        group: identity.group,
        replica: identity.replica,
        name: identity.name.clone(),
        initial_voters: vec![me.clone()],
        members: vec![me],
    };

    let conf = StoredConf { conf: Conf::from_voters([identity.replica]), record: None };
    let meta = SnapshotMeta {
        group: new_group.group,
        index: new_group.index,
        term: new_group.term,
        conf: conf.encode(),
        time: new_group.time,
        digest: 0,
    };
    let snapshot = StateSnapshot::<M>::initial(meta.index, meta.term, meta.time, view);
    FileSnapshots::open(&folder.snapshots_path())?.write(meta, &mut snapshot.records())?;

    folder.set_joined_identity(identity.clone(), &join_info)?;
    unfinished::unmark(folder.path())?;
    Ok(identity)
}

/// Replaces the data of the stopped replica, which becomes the first replica of a new group. The
/// previous data is kept in the subfolder `before-epoch-N`. After an interruption the replica
/// cannot start until this function was called again.
pub fn replace_group<M: StateMachine>(
    survivor: StoppedReplica<M>,
    new_group: &NewGroup,
    view: M::View,
) -> Result<Identity, OfflineError> {
    let path = survivor.summary.path;
    let identity = create_group::<M>(&path.join(RECOVERY_SUBFOLDER), new_group, view)?;
    drop(survivor.folder);
    swap::finish(&path)?;
    Ok(identity)
}
