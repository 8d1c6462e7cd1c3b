//! What a replica remembers of the processes of its peers, and whose connections it accepts.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_hooks::mutant;

use super::ProcessId;
use crate::types::ReplicaId;

/// A connected process sends something every second. After this silence it counts as gone, as the
/// connections of a dead host stay open for longer.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The process at the other end of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    pub replica: ReplicaId,
    pub process: ProcessId,
    pub incarnation: u64,
    pub log_end: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionReason {
    /// Its log lacks entries that the replica has stored.
    OldData,
    /// Another process of the replica is connected.
    OtherProcess,
}

/// What a replica has recorded about one of its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerRecord {
    pub replica: ReplicaId,
    /// The last process that was accepted.
    pub process: ProcessId,
    pub incarnation: u64,
    pub is_present: bool,
    /// The highest [`super::LogExtent::stored`] that the replica has reported.
    pub stored: u64,
}

#[derive(Debug, Default)]
pub struct KnownReplicas(BTreeMap<ReplicaId, KnownProcess>);

#[derive(Debug, Default)]
struct KnownProcess {
    process: ProcessId,
    incarnation: u64,
    connections: u32,
    /// Until then, the process keeps others out.
    present_until: Duration,
    last_message: Option<Duration>,
    stored: u64,
}

impl KnownProcess {
    fn is(&self, caller: Caller) -> bool {
        self.process == caller.process && self.incarnation == caller.incarnation
    }

    fn rejection_reason(&self, caller: Caller, now: Duration) -> Option<RejectionReason> {
        if mutant!(LaterProcessWins) {
            return (caller.incarnation < self.incarnation)
                .then_some(RejectionReason::OtherProcess);
        }

        // This also applies to the known process: a snapshot of a machine can include its memory.
        if caller.log_end < self.stored {
            return Some(RejectionReason::OldData);
        }
        if self.is(caller) {
            return None;
        }
        (now < self.present_until).then_some(RejectionReason::OtherProcess)
    }
}

impl KnownReplicas {
    /// Decides about a new connection. After `Ok`, [`KnownReplicas::note_closed`] must follow.
    pub fn admit(&mut self, caller: Caller, now: Duration) -> Result<(), RejectionReason> {
        let known = self.0.entry(caller.replica).or_default();
        if let Some(rejection_reason) = known.rejection_reason(caller, now) {
            return Err(rejection_reason);
        }

        if !known.is(caller) {
            known.process = caller.process;
            known.incarnation = caller.incarnation;
            known.connections = 0;
        }
        known.connections += 1;
        known.last_message = Some(now);
        known.present_until = now + SILENCE_MAX;
        Ok(())
    }

    /// Whether this is the process that was accepted last.
    pub fn is_current(&self, caller: Caller) -> bool {
        self.0.get(&caller.replica).is_some_and(|known| known.is(caller))
    }

    pub fn note_message(&mut self, caller: Caller, now: Duration) {
        if let Some(known) = self.current(caller) {
            known.last_message = Some(now);
            known.present_until = now + SILENCE_MAX;
        }
    }

    pub fn note_stored(&mut self, caller: Caller, stored: u64) {
        if let Some(known) = self.current(caller) {
            known.stored = known.stored.max(stored);
        }
    }

    /// The end of a process closes its connections, so its successor need not wait.
    pub fn note_closed(&mut self, caller: Caller) {
        let Some(known) = self.current(caller) else { return };
        known.connections = known.connections.saturating_sub(1);
        if known.connections == 0 {
            known.present_until = Duration::ZERO;
        }
    }

    fn current(&mut self, caller: Caller) -> Option<&mut KnownProcess> {
        self.0.get_mut(&caller.replica).filter(|known| known.is(caller))
    }

    pub fn last_message(&self, replica: ReplicaId) -> Option<Duration> {
        self.0.get(&replica)?.last_message
    }

    pub fn forget(&mut self, replica: ReplicaId) {
        self.0.remove(&replica);
    }

    pub fn peer_records(&self, now: Duration) -> impl Iterator<Item = PeerRecord> + '_ {
        self.0.iter().map(move |(&replica, known)| PeerRecord {
            replica,
            process: known.process,
            incarnation: known.incarnation,
            is_present: now < known.present_until,
            stored: known.stored,
        })
    }

    /// Takes over what a peer remembers, before the first connection. Otherwise, a restarted replica
    /// would accept whichever process calls first.
    pub fn adopt(&mut self, peer_record: PeerRecord, now: Duration) {
        let known = self.0.entry(peer_record.replica).or_default();
        known.stored = known.stored.max(peer_record.stored);

        if peer_record.incarnation > known.incarnation {
            known.process = peer_record.process;
            known.incarnation = peer_record.incarnation;
            known.present_until = Duration::ZERO;
        }
        if peer_record.is_present && peer_record.process == known.process {
            known.present_until = now + SILENCE_MAX;
        }
    }
}
