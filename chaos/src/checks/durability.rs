//! DUR-1: applied entries are on the disks of a quorum. DUR-2: after any power cut the log can be
//! opened. It contains all synced data, and beyond that only a prefix of the unsynced writes.

use muster_cluster::members::Conf;
use muster_cluster::types::ReplicaId;

use super::{Violation, require};
use crate::checks::log_model::{DiskLogModel, EntryDigest, LogModel};
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::node_of;

/// The entry at `index` is applied for the first time. It was committed under one of `confs`.
pub(crate) fn check_quorum<'a>(
    index: u64,
    sketch: EntryDigest,
    confs: &[Conf],
    disks: impl Iterator<Item = &'a LogModel>,
) -> Result<(), Violation> {
    let holds = |disk: &LogModel| disk.compacted.index >= index || disk.get(index) == Some(sketch);
    let holding: Vec<bool> = disks.map(holds).collect();
    let fit = |id: ReplicaId| holding.get(node_of(id)).copied().unwrap_or(false);
    require(confs.iter().any(|conf| conf.is_quorum(fit)), "DUR-1", || {
        let count = holding.iter().filter(|holds| **holds).count();
        format!("entry {index} is applied, but only on {count} disks, no quorum of {confs:?}")
    })
}

/// Compares the opened log `found` with the model of the disk.
pub(crate) fn check_recovery(
    node: NodeIndex,
    shadow: &DiskLogModel,
    found: &LogModel,
) -> Result<(), Violation> {
    require(shadow.allows(found), "DUR-2", || {
        let durable = shadow.durable();
        format!(
            "the log of replica {node} must contain {:?}, {}..={}, but contains {:?}, {}..={}",
            durable.hard_state,
            durable.compacted.index + 1,
            durable.last_index(),
            found.hard_state,
            found.compacted.index + 1,
            found.last_index(),
        )
    })
}
