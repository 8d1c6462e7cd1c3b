//! BOU-1: queues, membership and messages of a replica stay within their limits. STA-1 checks the
//! limits of the state.

use bytes::Bytes;
use muster_cluster::members::{
    GroupRecord, MAX_MEMBERS, MAX_STORED_RESULTS, MAX_TOKENS, MAX_TOMBSTONES, MAX_VOTERS,
};
use muster_cluster::net::MAX_PAYLOAD;

use super::{Violation, require};
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::Process;

/// The core accepts no input while a queue has 4096 jobs, but one step may add more.
const MAX_JOBS: usize = 4_096 + 64;

/// Checks the queues and the membership after a step of the core.
pub(crate) fn check_queues(node: NodeIndex, process: &Process) -> Result<(), Violation> {
    let group: &GroupRecord = process.core.record();
    for (what, waiting, most) in [
        ("jobs of the log writer", process.writer_jobs.len(), MAX_JOBS),
        ("jobs of the applier", process.applier_jobs.len(), MAX_JOBS),
        ("members", group.members.len(), MAX_MEMBERS),
        ("voters", process.core.conf().voters.len(), MAX_VOTERS),
        ("join tokens", group.tokens.len(), MAX_TOKENS),
        ("removed members", group.tombstones.len(), MAX_TOMBSTONES),
        ("finished changes", group.finished_changes.len(), MAX_STORED_RESULTS),
    ] {
        require(waiting <= most, "BOU-1", || {
            format!("replica {node} has {waiting} {what}, the maximum is {most}")
        })?;
    }
    Ok(())
}

pub(crate) fn check_message(node: NodeIndex, payload: &Bytes) -> Result<(), Violation> {
    require(payload.len() <= MAX_PAYLOAD, "BOU-1", || {
        format!(
            "replica {node} sends a message of {} bytes, more than a frame allows",
            payload.len()
        )
    })
}
