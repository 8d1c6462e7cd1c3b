//! What the application says about the health of its replica, to the core and to the peers.
//!
//! A health update is opaque here. It passes neither the log nor the core, so it also arrives from a
//! replica that can commit nothing.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;

use super::Group;
use crate::core::Input;
use crate::impairment::Impairment;
use crate::links::LinkTable;
use crate::net::Lane;
use crate::state_machine::StateMachine;
use crate::types::ReplicaId;

/// A health update must be repeated within this time.
const HEALTH_UPDATE_LIFETIME: Duration = Duration::from_secs(5);
/// The protobuf key of field 101 with wire type LEN.
const KEY: [u8; 2] = [0xaa, 0x06];

/// Older releases ignore it, as a [`crate::core::message::PeerMessage`] of an unknown kind.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthUpdateMessage {
    #[prost(bytes = "bytes", optional, tag = "101")]
    content: Option<Bytes>,
}

struct Received {
    content: Bytes,
    at: Instant,
}

type Listener = Box<dyn Fn(ReplicaId, &Bytes) + Send + Sync>;

#[derive(Default)]
pub(crate) struct HealthUpdates {
    /// The last health update of each peer.
    last: Mutex<BTreeMap<ReplicaId, Received>>,
    listener: OnceLock<Listener>,
}

impl HealthUpdates {
    /// Returns false if the payload is another message.
    pub(crate) fn receive(&self, from: ReplicaId, payload: &Bytes) -> bool {
        if !payload.starts_with(&KEY) {
            return false;
        }
        // Decoding a slice copies the content, which would otherwise keep the connection's buffer.
        if let Ok(HealthUpdateMessage { content: Some(content) }) =
            HealthUpdateMessage::decode(&**payload)
        {
            if let Some(listener) = self.listener.get() {
                listener(from, &content);
            }
            self.current().insert(from, Received { content, at: Instant::now() });
        }
        true
    }

    fn current(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, Received>> {
        let mut all = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, received| received.at.elapsed() < HEALTH_UPDATE_LIFETIME);
        all
    }
}

impl<M: StateMachine> Group<M> {
    /// Sends a health update to all connected members.
    /// It must be small, as it shares its connection with
    /// Raft's heartbeats.
    pub fn publish_health_update(&self, content: Bytes) {
        let payload = Bytes::from(HealthUpdateMessage { content: Some(content) }.encode_to_vec());
        for id in self.record().members.keys().filter(|id| **id != self.inner.shared.me) {
            let _repeated_soon = self.inner.peers.send(*id, Lane::Control, payload.clone());
        }
    }

    /// Calls `listener` for every health update as it arrives, because the next one replaces it. The
    /// listener must not block. A group keeps its first listener.
    pub fn on_health_update(&self, listener: impl Fn(ReplicaId, &Bytes) + Send + Sync + 'static) {
        self.inner.shared.health_updates.listener.get_or_init(|| Box::new(listener));
    }

    /// The health update that a peer has sent within the last seconds.
    pub fn health_update_of(&self, peer: ReplicaId) -> Option<Bytes> {
        let all = self.inner.shared.health_updates.current();
        all.get(&peer).map(|received| received.content.clone())
    }

    pub fn set_impairment(&self, impairment: Impairment) {
        self.inner.shared.inbox.push(Input::Impairment(impairment));
    }

    /// Keeps transfers of the leadership from cutting off members.
    pub fn set_links(&self, links: LinkTable) {
        self.inner.shared.inbox.push(Input::Links(links));
    }

    /// A suspended replica rejects reads and commands. It still votes and stores the log.
    pub fn set_suspended(&self, is_suspended: bool) {
        self.inner.shared.suspended.store(is_suspended, Ordering::Relaxed);
    }

    pub fn is_suspended(&self) -> bool {
        self.inner.shared.suspended.load(Ordering::Relaxed)
    }
}
