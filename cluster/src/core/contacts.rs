//! Whether messages flow between this replica and each peer, and in which direction.
//!
//! A message from a peer proves only that the peer can speak. It takes a response to prove that it also
//! hears. Followers respond to the leader's heartbeats, and all members to each other's pings.

use std::collections::BTreeMap;

use super::Core;
use crate::types::ReplicaId;

/// Pings are sent once per election timeout, and one or two may be late.
const ELECTION_TIMEOUTS_MAX: u64 = 3;
/// With short timeouts, a busy machine would otherwise look like a broken link.
const LIFETIME_MIN_US: u64 = 3_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// The peer responds to this replica's messages.
    BothWays,
    /// As `BothWays`, but this replica's large messages are lost. Only the transport can tell that.
    OnlySmall,
    /// As `BothWays`, but this replica cannot open a new connection. Only the transport can tell that.
    OnlyEstablished,
    /// Messages of the peer arrive, but it does not respond to those of this replica.
    OnlyInbound,
    /// Nothing arrives from the peer.
    Silent,
}

impl Contact {
    /// Whether at least small messages pass in both directions.
    pub fn responds(self) -> bool {
        matches!(self, Contact::BothWays | Contact::OnlySmall | Contact::OnlyEstablished)
    }
}

/// Ticks of the last arrivals from each peer.
#[derive(Default)]
pub(super) struct Contacts {
    messages: BTreeMap<ReplicaId, u64>,
    responses: BTreeMap<ReplicaId, u64>,
}

impl Contacts {
    pub(super) fn note_message(&mut self, from: ReplicaId, tick: u64) {
        self.messages.insert(from, tick);
    }

    pub(super) fn note_response(&mut self, from: ReplicaId, tick: u64) {
        self.responses.insert(from, tick);
    }

    /// Usually the peer has exited. If it has not, its next message shows that.
    pub(super) fn note_disconnected(&mut self, peer: ReplicaId) {
        self.messages.remove(&peer);
        self.responses.remove(&peer);
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(&ReplicaId) -> bool) {
        self.messages.retain(|id, _| is_member(id));
        self.responses.retain(|id, _| is_member(id));
    }
}

impl Core {
    /// `None` if the lack of a response proves nothing: this replica has only just started.
    pub(super) fn contact_with(&self, peer: ReplicaId) -> Option<Contact> {
        let lifetime_min = LIFETIME_MIN_US / self.config.membership_policy.tick_us.max(1);
        let lifetime = (ELECTION_TIMEOUTS_MAX * self.election_ticks()).max(lifetime_min);
        let is_recent = |tick: &u64| self.ticks - tick <= lifetime;

        if peer == self.config.me || self.contacts.responses.get(&peer).is_some_and(is_recent) {
            return Some(Contact::BothWays);
        }
        if self.ticks <= lifetime {
            return None;
        }
        if self.contacts.messages.get(&peer).is_some_and(is_recent) {
            return Some(Contact::OnlyInbound);
        }
        Some(Contact::Silent)
    }
}
