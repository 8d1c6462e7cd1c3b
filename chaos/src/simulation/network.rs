//! Connections between replicas with the guarantees of TCP: ordered, no duplicates. A broken
//! connection loses the messages in flight; a cut one holds them until the cut is healed or the
//! connection times out. A silent one loses all further messages, and its ends are not told.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use muster_cluster::core::APPEND_WINDOW_BYTES;
use muster_cluster::net::{QUEUED_BYTES_MAX, QUEUED_MESSAGES_MAX};

use crate::random::SeededRng;
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};

/// The index of a simulated machine, which runs one replica.
pub(crate) type NodeIndex = usize;

#[derive(Clone, Debug)]
pub(crate) struct NetworkPlan {
    /// Minimum latency, microseconds.
    pub(crate) delay_min: Micros,
    /// Maximum latency of a message that is not late, microseconds.
    pub(crate) delay_max: Micros,
    /// Of 1000 messages, how many are late by up to ten times `delay_max`.
    pub(crate) late_permille: u64,
    /// Of 100,000 messages, how many break their connection.
    pub(crate) break_per_100k: u64,
    /// Bandwidth of one lane in one direction; 0: unlimited.
    pub(crate) bytes_per_second: u64,
    /// Whether a connection survives a cut of one direction.
    pub(crate) survives_one_way_cut: bool,
    /// Time until a cut connection is closed, microseconds.
    pub(crate) cut_timeout: Micros,
    pub(crate) queue: QueuePlan,
}

/// The limits of the send queue of a connection, which holds a message until it has arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueuePlan {
    messages_max: usize,
    bytes_max: usize,
    pub(super) append_window_bytes: usize,
}

impl QueuePlan {
    pub(super) const REAL: Self = Self {
        messages_max: QUEUED_MESSAGES_MAX,
        bytes_max: QUEUED_BYTES_MAX,
        append_window_bytes: APPEND_WINDOW_BYTES,
    };

    /// Limits that the few and small commands of a simulation reach.
    pub(super) const SMALL: Self =
        Self { messages_max: 192, bytes_max: 32 << 10, append_window_bytes: 16 << 10 };
}

#[derive(Clone, Copy, Debug, Default)]
struct SendQueue {
    messages: usize,
    bytes: usize,
    /// It has rejected the last message.
    is_blocked: bool,
}

impl NetworkPlan {
    pub(crate) fn without_faults() -> Self {
        Self {
            delay_min: 100,
            delay_max: MILLIS,
            late_permille: 0,
            break_per_100k: 0,
            survives_one_way_cut: false,
            bytes_per_second: 0,
            cut_timeout: 2 * SECONDS,
            queue: QueuePlan::REAL,
        }
    }
}

/// Two connections per pair, so that heartbeats do not wait for large messages.
const LANES: usize = 2;

#[derive(Clone, Debug)]
pub(crate) struct NetworkMessage {
    pub(crate) from: NodeIndex,
    pub(crate) to: NodeIndex,
    pub(super) lane: usize,
    pub(crate) payload: Bytes,
    /// Number of the connection that carries it; dropped if that one was closed.
    pub(super) connection: u64,
}

#[derive(Debug)]
pub(crate) enum SendResult {
    Arrives(Micros, NetworkMessage),
    /// Dropped, because there is no connection that works.
    NotConnected,
    /// Dropped, because the queue is full. Only the first of several is reported to the core.
    QueueFull {
        is_first: bool,
    },
    /// Lost, because the connection broke.
    ConnectionBroken,
}

/// One direction between two replicas. A replica sends only on connections that it opened itself.
#[derive(Debug, Default)]
struct Link {
    is_connected: bool,
    connection: u64,
    /// A relay accepts the messages of this connection, and passes none on.
    is_silent: bool,
    /// Number of active faults that cut this direction.
    cuts: u32,
    last_arrival: [Micros; LANES],
    queues: [SendQueue; LANES],
    held_messages: VecDeque<NetworkMessage>,
}

impl Link {
    fn dequeue(&mut self, parcel: &NetworkMessage) {
        if let Some(queue) = self.queues.get_mut(parcel.lane) {
            queue.messages -= 1;
            queue.bytes -= parcel.payload.len();
        }
    }
}

#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) plan: NetworkPlan,
    rng: SeededRng,
    links: BTreeMap<(NodeIndex, NodeIndex), Link>,
}

impl Network {
    pub(crate) fn new(plan: NetworkPlan, rng: SeededRng) -> Self {
        Self { plan, rng, links: BTreeMap::new() }
    }

    fn link(&mut self, from: NodeIndex, to: NodeIndex) -> &mut Link {
        self.links.entry((from, to)).or_default()
    }

    pub(super) fn is_connected(&self, from: NodeIndex, to: NodeIndex) -> bool {
        self.links.get(&(from, to)).is_some_and(|way| way.is_connected)
    }

    /// The number of the current connection in this direction.
    pub(super) fn connection_number(&self, from: NodeIndex, to: NodeIndex) -> u64 {
        self.links.get(&(from, to)).map_or(0, |way| way.connection)
    }

    pub(crate) fn is_cut(&self, from: NodeIndex, to: NodeIndex) -> bool {
        self.links.get(&(from, to)).is_some_and(|way| way.cuts > 0)
    }

    /// Whether a connection can be opened: this takes both directions.
    pub(super) fn can_connect(&self, a: NodeIndex, b: NodeIndex) -> bool {
        !self.is_cut(a, b) && !self.is_cut(b, a)
    }

    /// Opens a connection; false if there was one.
    pub(crate) fn connect(&mut self, from: NodeIndex, to: NodeIndex) -> bool {
        let way = self.link(from, to);
        let fresh = !way.is_connected;
        way.is_connected = true;
        way.connection += u64::from(fresh);
        fresh
    }

    /// Closes the connection and drops its messages in flight; false if there was none.
    pub(crate) fn disconnect(&mut self, from: NodeIndex, to: NodeIndex) -> bool {
        let way = self.link(from, to);
        way.connection += 1;
        way.is_silent = false;
        way.held_messages.clear();
        way.queues = Default::default();
        std::mem::take(&mut way.is_connected)
    }

    /// Makes the current connection silent; false if there is none, or it is silent already.
    pub(super) fn silence(&mut self, from: NodeIndex, to: NodeIndex) -> bool {
        let way = self.link(from, to);
        if !way.is_connected || way.is_silent {
            return false;
        }
        way.is_silent = true;
        way.held_messages.clear();
        true
    }

    pub(crate) fn is_silent(&self, from: NodeIndex, to: NodeIndex) -> bool {
        self.links.get(&(from, to)).is_some_and(|way| way.is_silent)
    }

    /// Sends a message; it is dropped if there is no connection.
    pub(super) fn send(
        &mut self,
        now: Micros,
        from: NodeIndex,
        to: NodeIndex,
        lane: usize,
        payload: Bytes,
    ) -> SendResult {
        if !self.is_connected(from, to) || self.is_silent(from, to) {
            return SendResult::NotConnected;
        }

        let connection = self.connection_number(from, to);
        let parcel = NetworkMessage { from, to, lane: lane.min(LANES - 1), payload, connection };
        if self.plan.break_per_100k > 0 && self.rng.below(100_000) < self.plan.break_per_100k {
            return SendResult::ConnectionBroken;
        }

        let QueuePlan { messages_max, bytes_max, .. } = self.plan.queue;
        if let Some(queue) = self.link(from, to).queues.get_mut(parcel.lane) {
            // As in the real queue, the largest message fits into an empty one.
            let bytes = queue.bytes + parcel.payload.len();
            if queue.messages >= messages_max || (queue.messages > 0 && bytes > bytes_max) {
                let is_first = !std::mem::replace(&mut queue.is_blocked, true);
                return SendResult::QueueFull { is_first };
            }
            *queue = SendQueue { messages: queue.messages + 1, bytes, is_blocked: false };
        }

        self.transmit(now, parcel)
    }

    /// Returns a message that is due if it can be delivered now. A cut holds it back.
    pub(super) fn take_due(&mut self, parcel: NetworkMessage) -> Option<NetworkMessage> {
        if !self.is_connected(parcel.from, parcel.to)
            || self.is_silent(parcel.from, parcel.to)
            || parcel.connection != self.connection_number(parcel.from, parcel.to)
        {
            return None;
        }
        let way = self.link(parcel.from, parcel.to);
        if way.cuts > 0 {
            way.held_messages.push_back(parcel);
            return None;
        }
        way.dequeue(&parcel);
        Some(parcel)
    }

    fn transmit(&mut self, now: Micros, parcel: NetworkMessage) -> SendResult {
        let plan = &self.plan;
        let mut delay = self.rng.between(plan.delay_min, plan.delay_max);
        if self.rng.permille(plan.late_permille) {
            delay = delay.saturating_add(plan.delay_max * self.rng.between(1, 10));
        }
        let length = parcel.payload.len() as u64;
        // The message also waits for earlier ones of its lane, see below.
        let sending = (length * SECONDS).checked_div(plan.bytes_per_second).unwrap_or(0);
        let lane = parcel.lane;
        let way = self.link(parcel.from, parcel.to);
        let mut at = now + delay;
        if let Some(last) = way.last_arrival.get_mut(lane) {
            at = at.max(*last + 1) + sending;
            *last = at;
        }
        SendResult::Arrives(at, parcel)
    }

    /// Cuts one direction. Cuts are counted.
    pub(crate) fn add_cut(&mut self, from: NodeIndex, to: NodeIndex) {
        self.link(from, to).cuts += 1;
    }

    /// Removes one cut. Held messages are delivered immediately, before those still in flight.
    pub(crate) fn remove_cut(
        &mut self,
        from: NodeIndex,
        to: NodeIndex,
    ) -> VecDeque<NetworkMessage> {
        let way = self.link(from, to);
        way.cuts = way.cuts.saturating_sub(1);
        if way.cuts > 0 {
            return VecDeque::new();
        }
        let held = std::mem::take(&mut way.held_messages);
        for parcel in &held {
            way.dequeue(parcel);
        }
        held
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network() -> Network {
        let mut network =
            Network::new(NetworkPlan::without_faults(), SeededRng::stream(1, "network"));
        network.connect(0, 1);
        network
    }

    fn sent(network: &mut Network, payload: &'static [u8]) -> (Micros, NetworkMessage) {
        match network.send(0, 0, 1, 0, Bytes::from_static(payload)) {
            SendResult::Arrives(at, parcel) => (at, parcel),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn messages_of_a_connection_stay_in_order() {
        let mut network = network();
        let arrivals: Vec<_> = (0..100).map(|_| sent(&mut network, b"x").0).collect();
        assert!(arrivals.is_sorted());
    }

    #[test]
    fn a_full_queue_rejects_messages_until_one_has_arrived() {
        let mut network = network();
        network.plan.queue = QueuePlan { messages_max: 1, ..QueuePlan::SMALL };
        let (_, parcel) = sent(&mut network, b"a");
        for first in [true, false] {
            let result = network.send(0, 0, 1, 0, Bytes::new());
            assert!(matches!(result, SendResult::QueueFull { is_first } if is_first == first));
        }
        assert!(network.take_due(parcel).is_some());
        sent(&mut network, b"b");
    }

    #[test]
    fn a_broken_connection_loses_messages_in_flight() {
        let mut network = network();
        let (_, parcel) = sent(&mut network, b"x");
        assert!(network.disconnect(0, 1));
        assert!(network.connect(0, 1));
        assert!(network.take_due(parcel).is_none());
    }

    #[test]
    fn a_cut_connection_holds_messages_until_it_is_healed() {
        let mut network = network();
        let (_, first) = sent(&mut network, b"a");
        let (_, second) = sent(&mut network, b"b");
        network.add_cut(0, 1);
        assert!(network.take_due(first).is_none());
        assert!(network.take_due(second).is_none());
        let order: Vec<_> =
            network.remove_cut(0, 1).into_iter().map(|parcel| parcel.payload).collect();
        assert_eq!(order, [&b"a"[..], b"b"]);
    }
}
