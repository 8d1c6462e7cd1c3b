use std::sync::Arc;

use bytes::Bytes;
use muster_cluster::client_sessions::{ReplicatedState, StateSnapshot};
use muster_cluster::core::Input;
use muster_cluster::core::message::PeerMessage;
use muster_cluster::snapshot::{SnapshotError, SnapshotMeta, SnapshotStore};
use muster_cluster::types::ReplicaId;
use muster_replica::Machine;
use muster_system::saturating_cast;

use crate::checks::{Violation, require};
use crate::simulation::event_queue::MILLIS;
use crate::simulation::lifecycle::GROUP;
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::{hash_chunks, node_of};
use crate::simulation::simulator::{ProcessEvent, Simulation};

pub(crate) struct SnapshotWrite {
    meta: SnapshotMeta,
    state: StateSnapshot<Machine>,
}

impl std::fmt::Debug for SnapshotWrite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotWrite").field("meta", &self.meta).finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ChunksToSend {
    pub(crate) to: ReplicaId,
    pub(crate) transfer: u64,
    pub(crate) index: u64,
    pub(crate) first: u64,
    pub(crate) count: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct ChunkToStore {
    pub(crate) from: ReplicaId,
    pub(crate) transfer: u64,
    pub(crate) last: bool,
    pub(crate) data: Bytes,
}

const BULK_LANE: usize = 1;

impl Simulation {
    /// Schedules a job of the snapshot thread, which executes one at a time.
    pub(super) fn schedule_snapshot_job(&mut self, node: NodeIndex, work: ProcessEvent) {
        let takes = self.rng.work.between(1, 2 * MILLIS);
        let now = self.now();
        let Some(process) = self.process(node) else { return };
        process.snapshots_busy_until = process.snapshots_busy_until.max(now) + takes;
        let after = process.snapshots_busy_until - now;
        self.schedule_process_event(node, after, work);
    }

    /// Takes a snapshot of the current state and schedules its write.
    pub(super) fn schedule_snapshot(
        &mut self,
        node: NodeIndex,
        conf: Bytes,
    ) -> Result<(), Violation> {
        let Some(process) = self.process(node) else { return Ok(()) };
        let snapshot = process.machine.snapshot();
        if snapshot.index == 0 {
            return self.send_input(node, Input::SnapshotFailed);
        }

        let meta = SnapshotMeta {
            group: GROUP,
            index: snapshot.index,
            term: snapshot.term,
            conf,
            time: snapshot.time,
            digest: 0,
        };
        let saving = SnapshotWrite { meta, state: snapshot };

        let took = self.rng.work.between(MILLIS, self.plan.snapshots.write_max);
        let now = self.now();
        let Some(process) = self.process(node) else { return Ok(()) };
        process.snapshots_busy_until = process.snapshots_busy_until.max(now) + took;
        let after = process.snapshots_busy_until - now;
        self.schedule_process_event(node, after, ProcessEvent::WriteSnapshot(Box::new(saving)));
        Ok(())
    }

    /// Writes the snapshot. SAM-3 is checked for some of them.
    pub(crate) fn write_snapshot(
        &mut self,
        node: NodeIndex,
        saving: &SnapshotWrite,
    ) -> Result<(), Violation> {
        if self.rng.snapshots.permille(self.plan.snapshots.fail_permille) {
            return self.send_input(node, Input::SnapshotFailed);
        }

        let torn = self.schedule_power_failure(node);
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        let Some(process) = &mut replica.process else { return Ok(()) };
        let newer =
            process.newest_snapshot.clone().filter(|newest| newest.index >= saving.meta.index);
        let records: Vec<Bytes> = saving.state.records().collect();
        let saved = match newer {
            // A snapshot received in the meantime is sufficient.
            Some(newest) => Ok(newest),
            None => process.snapshots.write(saving.meta.clone(), &mut records.iter().cloned()),
        };
        if torn {
            self.stop_and_restart(node, true);
            return Ok(());
        }

        let meta = match saved {
            Ok(meta) => meta,
            Err(error) => return self.handle_snapshot_error(node, &error, Input::SnapshotFailed),
        };
        process.newest_snapshot = Some(meta.clone());
        self.counters.snapshots += 1;
        self.print_trace(|| format!("{node} saved the snapshot at {}", meta.index));

        // The state grows with the log: check less often, so that the cost stays constant.
        if self.counters.snapshots.is_multiple_of(1 + saving.state.index / ENTRIES_PER_INTERVAL) {
            let hash = check_round_trip(node, &records)?;
            self.checks.state_equality.check_state(node, saving.state.index, hash)?;
        }
        self.send_input(node, Input::SnapshotSaved(meta))
    }

    pub(super) fn send_chunks(
        &mut self,
        node: NodeIndex,
        sending: ChunksToSend,
    ) -> Result<(), Violation> {
        let ChunksToSend { to, transfer, index, first, count } = sending;
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        let Some(process) = &mut replica.process else { return Ok(()) };

        // A transfer continues with the snapshot that it started with.
        let open = process.outgoing_transfers.get(&to).filter(|open| open.0 == transfer);
        let chunks = if let Some((_, chunks)) = open {
            Arc::clone(chunks)
        } else {
            let unreadable = Input::SnapshotUnreadable { to, transfer };
            let Ok(reader) = process.snapshots.open(index) else {
                return self.send_input(node, unreadable);
            };
            let chunks: Result<Vec<Bytes>, _> = reader.collect();
            if replica.may_be_corrupt && chunks.is_err() {
                return self.send_input(node, unreadable);
            }
            Arc::new(chunks.map_err(|error| Violation {
                id: "SAM-3",
                message: format!("replica {node}: {error}"),
            })?)
        };
        process.outgoing_transfers.insert(to, (transfer, Arc::clone(&chunks)));

        let last = chunks.len().saturating_sub(1);
        let first = saturating_cast::<usize>(first);
        let count = saturating_cast::<usize>(count);
        for (number, data) in chunks.iter().cloned().enumerate().skip(first).take(count) {
            let payload =
                PeerMessage::snapshot_chunk(transfer, number as u64, number == last, data);
            self.send(node, node_of(to), BULK_LANE, payload);
        }
        Ok(())
    }

    pub(super) fn start_receiving(
        &mut self,
        node: NodeIndex,
        from: ReplicaId,
        transfer: u64,
        meta: SnapshotMeta,
    ) -> Result<(), Violation> {
        let Some(process) = self.process(node) else { return Ok(()) };
        process.incoming_transfer = None;
        match process.snapshots.receive(meta) {
            Ok(receiver) => {
                process.incoming_transfer = Some((from, transfer, receiver));
                Ok(())
            }
            Err(error) => {
                let refused = Input::SnapshotReceived { from, transfer, ok: false };
                self.handle_snapshot_error(node, &error, refused)
            }
        }
    }

    /// Handles a failed write: the core is informed of a full disk, other disk errors stop the
    /// process, and everything else violates SAM-3.
    fn handle_snapshot_error(
        &mut self,
        node: NodeIndex,
        error: &SnapshotError,
        full: Input,
    ) -> Result<(), Violation> {
        let failed = self
            .replicas
            .get(node)
            .is_some_and(crate::simulation::replica::Replica::take_disk_error);
        if let SnapshotError::Io { source, .. } = error
            && failed
        {
            if source.kind() == std::io::ErrorKind::StorageFull {
                return self.send_input(node, full);
            }
            self.exit_with_error(node, &error.to_string());
            return Ok(());
        }
        require(false, "SAM-3", || format!("replica {node}: {error}"))
    }

    /// Sometimes lets the power fail during the next write.
    fn schedule_power_failure(&mut self, node: NodeIndex) -> bool {
        let torn = !self.faults_ended
            && self.rng.snapshots.permille(self.plan.snapshots.crash_permille / 4);
        if torn && let Some(replica) = self.replicas.get(node) {
            replica.folder.fail_after(self.rng.snapshots.below(2));
        }
        torn
    }

    pub(super) fn store_chunk(
        &mut self,
        node: NodeIndex,
        storing: &ChunkToStore,
    ) -> Result<(), Violation> {
        let Some(process) = self.process(node) else { return Ok(()) };
        let from = storing.from;
        let transfer = storing.transfer;
        let current = process.incoming_transfer.take_if(|it| (it.0, it.1) == (from, transfer));
        let Some((_, _, mut receiver)) = current else { return Ok(()) };

        let refused = Input::SnapshotReceived { from, transfer, ok: false };
        match receiver.push(&storing.data) {
            Ok(()) => {}
            Err(error @ SnapshotError::Io { .. }) => {
                return self.handle_snapshot_error(node, &error, refused);
            }
            Err(_) => return self.send_input(node, refused),
        }

        if storing.last {
            let torn = self.schedule_power_failure(node);
            let finished = receiver.finish();
            if torn {
                self.stop_and_restart(node, true);
                return Ok(());
            }

            let Some(process) = self.process(node) else { return Ok(()) };
            let ok = finished.is_ok();
            match finished {
                Ok(meta) => process.newest_snapshot = Some(meta),
                Err(error @ SnapshotError::Io { .. }) => {
                    return self.handle_snapshot_error(node, &error, refused);
                }
                Err(_) => {}
            }

            if ok && self.rng.snapshots.permille(self.plan.snapshots.crash_permille) {
                let after = self.rng.snapshots.between(0, 4 * MILLIS);
                self.schedule_process_event(node, after, ProcessEvent::Crash);
            }
            return self.send_input(node, Input::SnapshotReceived { from, transfer, ok });
        }

        process.incoming_transfer = Some((from, transfer, receiver));
        self.send_input(node, Input::ChunkStored { from, transfer })
    }
}

/// The check interval increases by one snapshot per this many entries.
const ENTRIES_PER_INTERVAL: u64 = 100;

/// SAM-3: loads the snapshot and compares it with one of the loaded state. Returns its hash.
fn check_round_trip(node: NodeIndex, records: &[Bytes]) -> Result<u64, Violation> {
    let loaded = ReplicatedState::<Machine>::load(&mut records.iter().cloned());
    let again = loaded.map(|state| hash_chunks(state.snapshot().records()));
    let first = hash_chunks(records.iter().cloned());
    let same = again.as_ref().is_ok_and(|again| *again == first);
    require(same, "SAM-3", || format!("a loaded snapshot of replica {node} differs: {again:?}"))?;
    Ok(first)
}
