//! Proves that peers can connect to a replica at a new address, before the group records it.
//!
//! Working connections are no such proof: peers also use the previous address and the source of the
//! replica's own connections, and forget both when they restart. So a peer that reads an unrecorded
//! address in a hello sends an information request there, which names that address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use super::Peers;
use super::hello::{Hello, InfoRequest};
use super::inquiry::PROBE_TIMEOUT;
use super::peer_connections::PeerConnections;
use crate::types::{GroupMember, ReplicaId};

const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
/// A name may be published minutes later.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct AddressChecks {
    /// The address in the last hello of each peer, until this replica has connected there.
    announced: watch::Sender<BTreeMap<ReplicaId, String>>,
    /// The peers that have connected to the address that this replica announces.
    witnesses: Mutex<BTreeSet<ReplicaId>>,
}

impl AddressChecks {
    pub(super) fn note_hello(&self, hello: &Hello) {
        let peer = ReplicaId(hello.replica);
        self.announced.send_modify(|announced| {
            announced.insert(peer, hello.address.clone());
        });
    }

    /// The address that a peer announces in place of its recorded one, while nobody answers there.
    pub(super) fn unreached_address(&self, peer: &GroupMember) -> Option<String> {
        let announced = self.announced.borrow().get(&peer.id).cloned();
        announced.filter(|address| *address != peer.address)
    }

    pub(super) fn forget(&self, peer: ReplicaId) {
        self.forget_announcement(peer);
        self.witnesses().remove(&peer);
    }

    fn forget_announcement(&self, peer: ReplicaId) {
        self.announced.send_if_modified(|announced| announced.remove(&peer).is_some());
    }

    fn witnesses(&self) -> MutexGuard<'_, BTreeSet<ReplicaId>> {
        self.witnesses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PeerConnections {
    /// Connects to each address that the peer announces in place of its recorded one.
    pub(super) async fn check_announced_addresses(self: Arc<Self>, peer: GroupMember) {
        let mut announcements = self.address_checks.announced.subscribe();
        loop {
            announcements.mark_unchanged();
            let check = async {
                if let Some(address) = self.address_checks.unreached_address(&peer) {
                    self.probe_until_answered(&peer, &address).await;
                    self.address_checks.forget_announcement(peer.id);
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = check => {}
                // The sender lives as long as `self`, so this cannot fail.
                _ = announcements.changed() => {}
            }
        }
    }

    async fn probe_until_answered(&self, peer: &GroupMember, address: &str) {
        let mut pause = RETRY_DELAY_MIN;
        let mut has_warned = false;
        while let Err(error) = self.probe_at(peer, address, PROBE_TIMEOUT).await {
            // Only this side knows why the address does not work.
            if pause == RETRY_DELAY_MAX && !has_warned {
                tracing::warn!(
                    peer = peer.name,
                    address,
                    %error,
                    "cannot connect to the new address of a peer, retrying"
                );
                has_warned = true;
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_DELAY_MAX);
        }
    }

    /// The caller has verified that `peer` has sent the request.
    pub(super) fn note_dialled_address(&self, peer: ReplicaId, request: &InfoRequest) {
        if request.dialled == self.announced_member().address {
            self.address_checks.witnesses().insert(peer);
        }
    }
}

impl Peers {
    /// The peers that have connected to this replica at the address that it announces.
    pub(crate) fn address_witnesses(&self) -> Vec<ReplicaId> {
        self.shared.connections.address_checks.witnesses().iter().copied().collect()
    }
}
