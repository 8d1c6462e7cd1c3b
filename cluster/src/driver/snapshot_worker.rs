use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::iter::Peekable;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Instant;

use bytes::Bytes;

use super::shared::ReplicaShared;
use crate::client_sessions::{ReplicatedState, StateSnapshot};
use crate::core::Input;
use crate::core::message::PeerMessage;
use crate::group::{SaveError, SavedSnapshot, StartError};
use crate::net::{Lane, Peers};
use crate::snapshot::{
    SnapshotError, SnapshotMeta, SnapshotReader, SnapshotReceiver, SnapshotStore,
};
use crate::state_machine::StateMachine;
use crate::types::{GroupId, ReplicaId};

pub(crate) enum SnapshotJob<M: StateMachine> {
    Save { state: StateSnapshot<M>, conf: Bytes, ticket: u64 },
    Send { to: ReplicaId, transfer: u64, index: u64, first: u64, count: u64 },
    Receive { from: ReplicaId, transfer: u64, meta: SnapshotMeta },
    Store { from: ReplicaId, transfer: u64, last: bool, data: Bytes },
}

struct OutgoingSnapshot {
    transfer: u64,
    next: u64,
    /// The last chunk was sent; requests for later ones are from before the receiver got it.
    done: bool,
    chunks: Peekable<SnapshotReader>,
}

struct IncomingSnapshot {
    from: ReplicaId,
    transfer: u64,
    receiver: SnapshotReceiver,
}

pub(crate) struct SnapshotWorker<M: StateMachine> {
    shared: Arc<ReplicaShared<M>>,
    jobs: Receiver<SnapshotJob<M>>,
    store: Arc<dyn SnapshotStore>,
    peers: Peers,
    group: GroupId,
    newest: Option<SnapshotMeta>,
    outgoing: BTreeMap<ReplicaId, OutgoingSnapshot>,
    incoming: Option<IncomingSnapshot>,
}

impl<M: StateMachine> SnapshotWorker<M> {
    pub(crate) fn new(
        shared: Arc<ReplicaShared<M>>,
        jobs: Receiver<SnapshotJob<M>>,
        store: Arc<dyn SnapshotStore>,
        peers: Peers,
        group: GroupId,
        newest: Option<SnapshotMeta>,
    ) -> Self {
        let outgoing = BTreeMap::new();
        let incoming = None;
        Self { shared, jobs, store, peers, group, newest, outgoing, incoming }
    }

    pub(crate) fn run(mut self) -> Result<(), StartError> {
        self.report_size();
        while let Ok(job) = self.jobs.recv() {
            match job {
                SnapshotJob::Save { state, conf, ticket } => {
                    self.save(&state, conf, ticket)?;
                }
                SnapshotJob::Send { to, transfer, index, first, count } => {
                    if let Err(error) = self.send(to, transfer, index, first, count) {
                        tracing::warn!(peer = %to, %error, "snapshot transfer to peer failed");
                        self.outgoing.remove(&to);
                        self.shared.inbox.push(Input::SnapshotUnreadable { to, transfer });
                    }
                }
                SnapshotJob::Receive { from, transfer, meta } => {
                    self.start_receiving(from, transfer, meta)?;
                }
                SnapshotJob::Store { from, transfer, last, data } => {
                    self.store_chunk(from, transfer, last, &data)?;
                }
            }
        }
        Ok(())
    }

    fn save(
        &mut self,
        state: &StateSnapshot<M>,
        conf: Bytes,
        ticket: u64,
    ) -> Result<(), StartError> {
        if state.index == 0 {
            self.save_failed(ticket, SaveError::NoData);
            return Ok(());
        }

        let start = Instant::now();
        let newest = self.newest.take_if(|newest| newest.index >= state.index);
        let meta = match newest.map_or_else(|| self.write(state, conf), Ok) {
            Ok(meta) => meta,
            // The log is compacted only after a snapshot was saved, so no data is lost.
            Err(SnapshotError::Io { source, .. }) => {
                tracing::warn!(error = %source, "cannot write snapshot, will retry");
                self.save_failed(ticket, save_error(&source));
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };

        count_snapshot("save", "ok");
        metrics::histogram!("muster_raft_snapshot_duration_seconds", "direction" => "save")
            .record(start.elapsed().as_secs_f64());
        self.newest = Some(meta.clone());
        self.report_size();
        self.shared.inbox.push(Input::SnapshotSaved(meta.clone()));
        let path = self.store.path(meta.index).unwrap_or_default();
        self.shared.snapshot_requests.complete(ticket, &Ok(SavedSnapshot { meta, path }));
        Ok(())
    }

    fn write(&self, state: &StateSnapshot<M>, conf: Bytes) -> Result<SnapshotMeta, SnapshotError> {
        let meta = SnapshotMeta {
            group: self.group,
            index: state.index,
            term: state.term,
            conf,
            time: state.time,
            digest: 0,
        };
        self.store.write(meta, &mut state.records())
    }

    #[expect(clippy::cast_precision_loss, reason = "a gauge may lose the last digits")]
    fn report_size(&self) {
        let path = self.newest.as_ref().and_then(|meta| self.store.path(meta.index));
        let Some(file) = path.and_then(|path| fs::metadata(path).ok()) else { return };
        metrics::gauge!("muster_raft_snapshot_size_bytes").set(file.len() as f64);
        self.shared.snapshot_bytes.store(file.len(), std::sync::atomic::Ordering::Relaxed);
        self.shared.inbox.push(Input::SnapshotSize(file.len()));
    }

    fn save_failed(&self, ticket: u64, reason: SaveError) {
        tracing::warn!(%reason, "snapshot not saved");
        count_snapshot("save", "failed");
        self.shared.inbox.push(Input::SnapshotFailed);
        self.shared.snapshot_requests.complete(ticket, &Err(reason));
    }

    fn send(
        &mut self,
        to: ReplicaId,
        transfer: u64,
        index: u64,
        first: u64,
        count: u64,
    ) -> Result<(), SnapshotError> {
        let is_done = |sent: &OutgoingSnapshot| sent.done && first >= sent.next;
        if self.outgoing.get(&to).is_some_and(|sent| sent.transfer == transfer && is_done(sent)) {
            return Ok(());
        }

        let continues =
            |outgoing: &OutgoingSnapshot| outgoing.transfer == transfer && outgoing.next == first;
        let mut outgoing = if let Some(outgoing) = self.outgoing.remove(&to).filter(continues) {
            outgoing
        } else {
            tracing::info!(peer = %to, index, first_chunk = first, "sending snapshot to peer");
            let mut chunks = self.store.open(index)?.peekable();
            for _ in 0..first {
                chunks.next().transpose()?;
            }
            OutgoingSnapshot { transfer, next: first, done: false, chunks }
        };

        for _ in 0..count {
            let Some(data) = outgoing.chunks.next().transpose()? else { return Ok(()) };
            let last = outgoing.chunks.peek().is_none();
            let payload = PeerMessage::snapshot_chunk(transfer, outgoing.next, last, data);
            outgoing.next += 1;
            if let Err(error) = self.peers.send(to, Lane::Bulk, payload) {
                // The receiver requests it again.
                tracing::debug!(peer = %to, %error, "cannot send snapshot chunk to peer");
                return Ok(());
            }
            if last {
                outgoing.done = true;
                break;
            }
        }
        self.outgoing.insert(to, outgoing);
        Ok(())
    }

    fn start_receiving(
        &mut self,
        from: ReplicaId,
        transfer: u64,
        meta: SnapshotMeta,
    ) -> Result<(), StartError> {
        self.incoming = None;
        match self.store.receive(meta) {
            Ok(receiver) => self.incoming = Some(IncomingSnapshot { from, transfer, receiver }),
            Err(SnapshotError::Io { source, .. }) => {
                tracing::warn!(peer = %from, error = %source, "cannot store snapshot from peer");
                self.transfer_finished(from, transfer, false);
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn store_chunk(
        &mut self,
        from: ReplicaId,
        transfer: u64,
        last: bool,
        data: &Bytes,
    ) -> Result<(), StartError> {
        let is_current = |incoming: &mut IncomingSnapshot| {
            incoming.from == from && incoming.transfer == transfer
        };
        let Some(IncomingSnapshot { mut receiver, .. }) = self.incoming.take_if(is_current) else {
            return Ok(());
        };

        let stored = match receiver.push(data) {
            Ok(()) if last => receiver.finish().map(|meta| {
                tracing::info!(peer = %from, index = meta.index, "received snapshot from peer");
                self.newest = Some(meta);
                self.report_size();
            }),
            Ok(()) => {
                self.incoming = Some(IncomingSnapshot { from, transfer, receiver });
                self.shared.inbox.push(Input::ChunkStored { from, transfer });
                return Ok(());
            }
            Err(error) => Err(error),
        };

        let ok = match stored {
            Ok(()) => true,
            Err(SnapshotError::Rejected { what }) => {
                tracing::warn!(peer = %from, reason = what, "snapshot from peer rejected");
                false
            }
            Err(SnapshotError::TooLarge { .. }) => false,
            Err(SnapshotError::Io { source, .. }) => {
                tracing::warn!(peer = %from, error = %source, "cannot store snapshot from peer");
                false
            }
            Err(error) => return Err(error.into()),
        };
        self.transfer_finished(from, transfer, ok);
        Ok(())
    }

    fn transfer_finished(&self, from: ReplicaId, transfer: u64, ok: bool) {
        count_snapshot("receive", if ok { "ok" } else { "refused" });
        self.shared.inbox.push(Input::SnapshotReceived { from, transfer, ok });
    }
}

fn save_error(source: &io::Error) -> SaveError {
    if matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
        SaveError::DiskFull
    } else {
        SaveError::NotWritten
    }
}

fn count_snapshot(direction: &'static str, result: &'static str) {
    metrics::counter!("muster_raft_snapshots_total", "direction" => direction, "result" => result)
        .increment(1);
}

pub(crate) fn load_state<M: StateMachine>(
    store: &dyn SnapshotStore,
    index: u64,
) -> Result<ReplicatedState<M>, StartError> {
    let mut chunks = store.open(index)?;
    let mut read_error = None;
    let loaded = ReplicatedState::load(&mut std::iter::from_fn(|| {
        let chunk = chunks.next()?;
        chunk.map_err(|error| read_error = Some(error)).ok()
    }));
    match read_error {
        Some(error) => Err(error.into()),
        None => Ok(loaded?),
    }
}
