//! Disaster recovery on the data of stopped replicas: verify or restore a snapshot, or start a new
//! group from one surviving replica.
//!
//! A restore or recovery creates a new group with one voter.
//!
//! - Index, term and log time continue from the previous group, with a margin of 2^35 entries, 1024
//!   terms and 10 s. Clients therefore never see them decrease, and expired tokens stay expired.
//! - The file `identity` is written last, so an interrupted command leaves a directory from which
//!   no replica starts.
//! - `force-new-group` applies even uncommitted entries, because the lost majority may have
//!   acknowledged them. It also increases the group's *epoch*. The new group rejects the replicas
//!   of its predecessors, so that they cannot continue the old group.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use muster_base::runtime::clock::{Clock, SystemClock};
use muster_base::secrets::data_key::DataKey;
use muster_cluster::folder::{DataFolder, Identity, Lineage};
use muster_cluster::offline::{
    self, LoadedSnapshot, NewGroup, OfflineError, ReplicaSummary, StoppedReplica,
};
use muster_cluster::snapshot::SnapshotMeta;
use muster_cluster::state_machine::StateMachine;
use muster_cluster::types::{ReplicaId, Timestamp};
use muster_log::{CarriedOver, RestoreCause};
use muster_replica::secret_counts::{SecretCounts, is_key_of_group};
use muster_replica::{ActivationCodeCipher, Machine, Outline};
use muster_state::restore::{INDEX_MARGIN, RestoreOptions};
use muster_state::{LogTime, State, invariants};

use super::lineage::Predecessor;

/// How far the term is advanced, so that it is higher than any term of the previous group.
const TERM_MARGIN: u64 = 1 << 10;

/// A snapshot whose checksums and state were verified.
#[derive(Debug)]
pub struct RestorableSnapshot {
    pub meta: SnapshotMeta,
    pub state: State,
    /// Whether a store has decrypted it, so that its writer had a backup key.
    pub was_encrypted: bool,
}

impl RestorableSnapshot {
    /// Whether it has neither a license nor clusters, as the first backup of a new group.
    pub fn is_empty(&self) -> bool {
        self.state.is_empty()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The data cannot be read, is damaged or is missing.
    #[error(transparent)]
    Data(#[from] OfflineError),
    /// The checksums are correct, but the state is inconsistent.
    #[error("the state is inconsistent: {0}")]
    Inconsistent(&'static str),
    /// Another replica has more log entries than the chosen one.
    #[error("{} has more log entries than the chosen survivor", .0.display())]
    NotMostRecent(PathBuf),
    #[error("{} belongs to another group than {}", .0.display(), .1.display())]
    OtherGroup(PathBuf, PathBuf),
    #[error("none of the data directories belongs to {0}")]
    UnknownReplica(String),
}

impl RecoveryError {
    /// Whether the stored data is damaged.
    pub fn is_damage(&self) -> bool {
        match self {
            RecoveryError::Data(error) => error.is_damage(),
            RecoveryError::Inconsistent(_) => true,
            RecoveryError::NotMostRecent(_)
            | RecoveryError::OtherGroup(..)
            | RecoveryError::UnknownReplica(_) => false,
        }
    }
}

/// A snapshot that was verified as far as this release can.
#[derive(Debug)]
pub enum CheckedSnapshot {
    Restorable(Box<RestorableSnapshot>),
    /// It has a later feature level, so only its checksums were verified.
    Newer {
        meta: SnapshotMeta,
        reason: String,
    },
}

impl CheckedSnapshot {
    /// Accepts the result of a verification that has failed only because of the feature level.
    pub fn of(
        verified: Result<RestorableSnapshot, RecoveryError>,
    ) -> Result<CheckedSnapshot, RecoveryError> {
        match verified {
            Ok(snapshot) => Ok(CheckedSnapshot::Restorable(Box::new(snapshot))),
            Err(RecoveryError::Data(OfflineError::NewerSnapshot { meta, reason })) => {
                Ok(CheckedSnapshot::Newer { meta: *meta, reason })
            }
            Err(error) => Err(error),
        }
    }

    pub fn meta(&self) -> &SnapshotMeta {
        match self {
            CheckedSnapshot::Restorable(snapshot) => &snapshot.meta,
            CheckedSnapshot::Newer { meta, .. } => meta,
        }
    }

    pub fn state(&self) -> Option<&State> {
        match self {
            CheckedSnapshot::Restorable(snapshot) => Some(&snapshot.state),
            CheckedSnapshot::Newer { .. } => None,
        }
    }
}

/// Verifies a snapshot file: checksums, state and invariants.
pub fn verify(file: &Path) -> Result<RestorableSnapshot, RecoveryError> {
    check_invariants(offline::read_snapshot::<Machine>(file)?)
}

/// Like [`verify`], for the content of a file with this `name`.
pub fn verify_bytes(name: &str, content: &Bytes) -> Result<RestorableSnapshot, RecoveryError> {
    check_invariants(offline::read_snapshot_bytes::<Machine>(name, content)?)
}

/// Like [`verify`], for a stream with this `name`. The state lacks the older audit records.
pub(super) fn verify_stream(
    name: &str,
    input: Box<dyn Read + Send>,
) -> Result<(SnapshotMeta, State), RecoveryError> {
    let outline = check_invariants(offline::read_snapshot_once::<Outline>(name, input)?)?;
    Ok((outline.meta, outline.state))
}

fn check_invariants(
    read: LoadedSnapshot<impl StateMachine<View = State>>,
) -> Result<RestorableSnapshot, RecoveryError> {
    let state = read.machine.view();
    match invariants::first_broken(&state) {
        Some(broken) => Err(RecoveryError::Inconsistent(broken)),
        None => Ok(RestorableSnapshot { meta: read.meta, state, was_encrypted: false }),
    }
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum DataKeyError {
    #[error("its secrets are encrypted: give the data key of its group with --data-key-file")]
    Missing,
    #[error(
        "its secrets are encrypted with another data key: give that key with --data-key-file or \
         --previous-data-key-file"
    )]
    Other,
}

/// Fails if the license, or all secrets, cannot be decrypted with `key`. Otherwise returns the number
/// of secrets that cannot: the group may have lost their key before.
pub fn check_data_key(state: &State, key: Option<&DataKey>) -> Result<usize, DataKeyError> {
    let unreadable = SecretCounts::of(state, key).unreadable;
    let is_license_unreadable = ActivationCodeCipher::new(key.cloned()).is_undecryptable(state);
    match key {
        None if is_license_unreadable || unreadable > 0 => Err(DataKeyError::Missing),
        Some(key) if is_license_unreadable || !is_key_of_group(state, key) => {
            Err(DataKeyError::Other)
        }
        _ => Ok(unreadable),
    }
}

/// Whether [`check_data_key`] can tell a wrong key from the right one.
pub fn needs_data_key(state: &State) -> bool {
    check_data_key(state, None).is_err()
}

/// The options of a restore.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreChanges {
    /// See [`RestoreOptions::drop_tokens`].
    pub drop_tokens: bool,
    /// Sets the group's time to this machine's clock, even if the snapshot's time is later.
    pub reset_clock: bool,
    /// Gives up the secrets that the data key does not decrypt.
    pub lost_data_key: bool,
}

impl RestorableSnapshot {
    /// See [`RestoreChanges::reset_clock`].
    pub fn with_reset_clock(self) -> Result<RestorableSnapshot, RecoveryError> {
        let state = self.state.with_clock_at(LogTime::from_micros(SystemClock.now().0));
        let state = state.map_err(|_| {
            RecoveryError::Inconsistent("the clock of the restored state cannot be reset")
        })?;
        Ok(RestorableSnapshot { state, ..self })
    }
}

/// Creates a new group with one replica in `folder` from a snapshot.
pub fn restore(
    verified: RestorableSnapshot,
    predecessor: Predecessor,
    folder: &Path,
    name: &str,
) -> Result<Identity, RecoveryError> {
    let RestorableSnapshot { meta, mut state, .. } = verified;
    let cause = RestoreCause::Snapshot;
    let log_end = LogEnd { index: meta.index, term: meta.term };
    let drop_tokens = false;
    let new_group = prepare_new_group(&mut state, cause, name, predecessor, log_end, drop_tokens);
    Ok(offline::create_group::<Machine>(folder, &new_group, state)?)
}

/// The group's newest backup that can be read, if it is newer than the chosen one.
#[derive(Debug, Default)]
pub struct NewerBackup {
    /// With its name.
    pub found: Option<(String, State)>,
    /// Why a still newer one cannot be used, or none could be looked for.
    pub problem: Option<String>,
}

/// Like [`restore`], in the open folder of a starting replica, and with the locks and revocations of
/// the `newer` backup.
pub fn restore_in(
    verified: RestorableSnapshot,
    newer: NewerBackup,
    predecessor: Predecessor,
    folder: &mut DataFolder,
    name: &str,
    changes: RestoreChanges,
) -> Result<Identity, OfflineError> {
    let RestorableSnapshot { meta, mut state, .. } = verified;
    let cause = RestoreCause::Snapshot;
    let log_end = LogEnd { index: meta.index, term: meta.term };
    let new_group =
        prepare_new_group(&mut state, cause, name, predecessor, log_end, changes.drop_tokens);
    let (backup, newer_state) = newer.found.unzip();
    let backup = backup.unwrap_or_default();
    let problem = newer.problem.unwrap_or_default();
    state.carry_over(
        newer_state.as_ref(),
        CarriedOver { backup, problem, ..CarriedOver::default() },
    );
    offline::create_group_in::<Machine>(folder, &new_group, state)
}

/// A stopped replica with its state.
#[derive(Debug)]
pub struct InspectedReplica {
    stopped: StoppedReplica<Machine>,
    state: State,
}

impl InspectedReplica {
    pub fn summary(&self) -> &ReplicaSummary {
        &self.stopped.summary
    }

    /// The state with all entries of the log applied.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The other members of its group, which are rejected once this replica starts a new group.
    pub fn other_members(&self) -> &BTreeMap<ReplicaId, String> {
        &self.summary().other_members
    }

    fn has_name_or_id(&self, name_or_id: &str) -> bool {
        let identity = &self.summary().identity;
        identity.name == name_or_id || identity.replica.to_string() == name_or_id
    }
}

/// Reads the data folders of stopped replicas, sorted by log position, the newest first. They stay
/// locked until the result is dropped.
pub fn inspect_replicas(folders: &[PathBuf]) -> Result<Vec<InspectedReplica>, RecoveryError> {
    let mut replicas = Vec::new();
    for folder in folders {
        let survivor = offline::open_stopped::<Machine>(folder)?;
        let state = survivor.machine.view();
        if let Some(broken) = invariants::first_broken(&state) {
            return Err(RecoveryError::Inconsistent(broken));
        }
        replicas.push(InspectedReplica { stopped: survivor, state });
    }
    replicas.sort_by_key(|stopped| std::cmp::Reverse(stopped.summary().log_position()));

    let group = |stopped: &InspectedReplica| stopped.summary().identity.group;
    if let Some(first) = replicas.first()
        && let Some(other) = replicas.iter().find(|other| group(other) != group(first))
    {
        let other_path = other.summary().path.clone();
        let first_path = first.summary().path.clone();
        return Err(RecoveryError::OtherGroup(other_path, first_path));
    }
    Ok(replicas)
}

/// Selects a replica by name or id, unless another one has more log entries.
pub fn select_survivor(
    mut replicas: Vec<InspectedReplica>,
    name_or_id: &str,
) -> Result<InspectedReplica, RecoveryError> {
    let index = replicas.iter().position(|stopped| stopped.has_name_or_id(name_or_id));
    let index = index.ok_or_else(|| RecoveryError::UnknownReplica(name_or_id.to_owned()))?;
    let chosen = replicas.swap_remove(index);
    match replicas
        .iter()
        .find(|other| other.summary().log_position() > chosen.summary().log_position())
    {
        Some(newer) => Err(RecoveryError::NotMostRecent(newer.summary().path.clone())),
        None => Ok(chosen),
    }
}

/// Starts a new group in the next epoch with `survivor` as the only voter. It rejects the replicas
/// of the previous group permanently.
pub fn force_new_group(survivor: InspectedReplica) -> Result<Identity, RecoveryError> {
    let InspectedReplica { stopped: survivor, mut state } = survivor;
    let summary = &survivor.summary;
    let mut lineage = summary.identity.lineage.clone();
    lineage.epoch += 1;
    lineage.replaced_groups.push(summary.identity.group);

    let name = summary.identity.name.clone();
    let log_end = LogEnd { index: summary.last.index, term: summary.term.max(summary.last.term) };
    let cause = RestoreCause::Survivor;
    let predecessor = Predecessor::group(summary.identity.group);
    let drop_tokens = false;
    let new_group = prepare_new_group(&mut state, cause, &name, predecessor, log_end, drop_tokens);
    Ok(offline::replace_group(survivor, &NewGroup { lineage, ..new_group }, state)?)
}

/// The last index and the highest term of the previous group.
#[derive(Clone, Copy)]
struct LogEnd {
    index: u64,
    term: u64,
}

/// Prepares `state` for a new group, whose log starts after `log_end`.
fn prepare_new_group(
    state: &mut State,
    cause: RestoreCause,
    name: &str,
    predecessor: Predecessor,
    log_end: LogEnd,
    drop_tokens: bool,
) -> NewGroup {
    let now = SystemClock.now();
    let index = log_end.index.saturating_add(INDEX_MARGIN);
    // The sessions in the snapshot of a migration are current.
    if !predecessor.is_none() {
        state.sign_out_users();
    }
    state.restore(RestoreOptions { cause, index, now: LogTime::from_micros(now.0), drop_tokens });
    NewGroup {
        group: predecessor.successor(),
        name: name.to_owned(),
        lineage: Lineage::default(),
        index: state.index(),
        term: log_end.term.saturating_add(TERM_MARGIN),
        time: Timestamp(state.time().as_micros()),
        created: now,
    }
}
