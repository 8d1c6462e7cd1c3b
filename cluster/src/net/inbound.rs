//! The accepted connections of peers, and the processes that are kept out. See [`crate::copies`].

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use super::Lane;
use crate::copies::{
    Admission, Caller, ExistingMember, KnownReplicas, Newcomers, PeerRecord, RejectionReason,
    Responder, SILENCE_MAX,
};
use crate::types::ReplicaId;

/// One copy of every member.
const REJECTED_PEERS_MAX: usize = 32;
/// A process that is kept out calls again within a few seconds.
const REJECTED_PEER_LIFETIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    Copy,
    OldData,
    /// It has an empty data directory, and the name of a member that responds.
    DuplicateName,
}

/// A process that has the data directory or the name of a member, and takes no part in the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExcludedProcess {
    pub replica: ReplicaId,
    /// An IP address, with the peer port if that is known.
    pub address: String,
    pub exclusion: Exclusion,
}

struct RejectedPeer {
    exclusion: Exclusion,
    first: Duration,
    last: Duration,
}

pub(super) struct InboundConnections {
    started: Instant,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    known: KnownReplicas,
    newcomers: Newcomers,
    current: BTreeMap<(ReplicaId, Lane), CancellationToken>,
    rejected_peers: BTreeMap<(ReplicaId, String), RejectedPeer>,
}

impl Table {
    fn close(&mut self, id: ReplicaId) {
        for lane in [Lane::Control, Lane::Bulk] {
            if let Some(token) = self.current.remove(&(id, lane)) {
                token.cancel();
            }
        }
    }
}

impl InboundConnections {
    pub(super) fn new() -> InboundConnections {
        InboundConnections { started: Instant::now(), table: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Closes the connections of a replica that is no longer a peer.
    pub(super) fn disconnect(&self, id: ReplicaId) {
        let mut table = self.lock();
        table.close(id);
        table.known.forget(id);
    }

    /// Registers a connection, and closes the ones that it replaces. The token is cancelled when this
    /// one is replaced in turn.
    pub(super) fn register(
        &self,
        caller: Caller,
        lane: Lane,
    ) -> Result<CancellationToken, RejectionReason> {
        let mut table = self.lock();
        let is_new_process = !table.known.is_current(caller);
        table.known.admit(caller, self.now())?;
        if is_new_process {
            table.close(caller.replica);
        }

        let token = CancellationToken::new();
        if let Some(previous) = table.current.insert((caller.replica, lane), token.clone()) {
            previous.cancel();
        }
        Ok(token)
    }

    pub(super) fn note_message(&self, caller: Caller) {
        self.lock().known.note_message(caller, self.now());
    }

    pub(super) fn note_stored(&self, caller: Caller, stored: u64) {
        self.lock().known.note_stored(caller, stored);
    }

    pub(super) fn note_closed(&self, caller: Caller) {
        self.lock().known.note_closed(caller);
    }

    pub(super) fn peer_records(&self) -> Vec<PeerRecord> {
        self.lock().known.peer_records(self.now()).collect()
    }

    pub(super) fn adopt(&self, peer_record: PeerRecord) {
        self.lock().known.adopt(peer_record, self.now());
    }

    pub(super) fn judge_newcomer(
        &self,
        nonce: &str,
        id: ReplicaId,
        responder: Responder,
        replace_after: Duration,
    ) -> Admission {
        let now = self.now();
        let mut table = self.lock();
        let silence = now.saturating_sub(table.known.last_message(id).unwrap_or_default());
        table.newcomers.judge(nonce, ExistingMember { id, responder, silence }, replace_after, now)
    }

    pub(super) fn note_excluded(&self, process: ExcludedProcess) {
        let ExcludedProcess { replica, address, exclusion } = process;
        let now = self.now();
        let rejected_peers = &mut self.lock().rejected_peers;
        rejected_peers.retain(|_, rejected| now < rejected.last + REJECTED_PEER_LIFETIME);

        let key = (replica, address);
        let first = rejected_peers.get(&key).map(|rejected| rejected.first);
        if first.is_some() || rejected_peers.len() < REJECTED_PEERS_MAX {
            rejected_peers
                .insert(key, RejectedPeer { exclusion, first: first.unwrap_or(now), last: now });
        }
    }

    /// Leaves out a process that may only be waiting for the connections of a dead host to expire.
    pub(super) fn excluded(&self) -> Vec<ExcludedProcess> {
        let now = self.now();
        let mut excluded = Vec::new();
        for ((replica, address), rejected) in &self.lock().rejected_peers {
            let is_lasting = rejected.last > rejected.first + SILENCE_MAX;
            if is_lasting && now < rejected.last + REJECTED_PEER_LIFETIME {
                let exclusion = rejected.exclusion;
                let address = address.clone();
                excluded.push(ExcludedProcess { replica: *replica, address, exclusion });
            }
        }
        excluded
    }
}

/// Where a caller runs. `listener` is what it says about its socket.
pub(super) fn address_of(source: Option<IpAddr>, listener: &str) -> String {
    let source = source.map(|ip| ip.to_canonical());
    match (listener.parse::<SocketAddr>(), source) {
        (Ok(socket), Some(ip)) if socket.ip().is_unspecified() => {
            SocketAddr::new(ip, socket.port()).to_string()
        }
        (Ok(socket), _) => socket.to_string(),
        (Err(_), Some(ip)) => ip.to_string(),
        (Err(_), None) => "an unknown address".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_completes_the_address_of_a_caller() {
        let source = "::ffff:192.0.2.7".parse().ok();
        assert_eq!(address_of(source, "0.0.0.0:31659"), "192.0.2.7:31659");
        assert_eq!(address_of(source, "192.0.2.8:31659"), "192.0.2.8:31659");
        assert_eq!(address_of(source, "<b>"), "192.0.2.7");
    }
}
