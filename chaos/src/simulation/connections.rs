use bytes::Bytes;

use crate::checks::Violation;
use crate::simulation::event_queue::{MILLIS, Micros};
use crate::simulation::network::{NetworkMessage, NodeIndex, SendResult};
use crate::simulation::simulator::{Event, ProcessEvent, Simulation};

impl Simulation {
    /// Tries to connect, and retries until it succeeds.
    pub(super) fn dial(&mut self, from: NodeIndex, to: NodeIndex) {
        if self.network.is_connected(from, to) || !self.is_running(from) {
            return;
        }
        if self.reports_removal(to, from) {
            if self.network.can_connect(from, to) {
                self.schedule_process_event(from, MILLIS, ProcessEvent::RemovalReported);
            }
            return;
        }
        let awake = self.replicas.get(to).is_some_and(|replica| !replica.is_paused);
        let reachable = self.network.can_connect(from, to) && self.accepts_connection(to, from);
        if self.is_running(to) && awake && reachable {
            self.network.connect(from, to);
            self.print_trace(|| format!("{from} -> {to} connected"));
            self.schedule_process_event(from, MILLIS, ProcessEvent::PeerUp(to));
        } else {
            let backoff = self.rng.work.between(20 * MILLIS, 300 * MILLIS);
            self.events.schedule_after(backoff, Event::Dial(from, to));
        }
    }

    /// Closes the connection; `from` notices and reconnects.
    pub(crate) fn disconnect(&mut self, from: NodeIndex, to: NodeIndex) {
        if self.network.disconnect(from, to) {
            self.print_trace(|| format!("{from} -> {to} disconnected"));
            let notices = self.rng.work.between(0, 5 * MILLIS);
            self.schedule_process_event(from, notices, ProcessEvent::PeerDown(to));
            let backoff = notices + self.rng.work.between(20 * MILLIS, 200 * MILLIS);
            self.events.schedule_after(backoff, Event::Dial(from, to));
        }
    }

    pub(super) fn close_cut_connection(&mut self, from: NodeIndex, to: NodeIndex, connection: u64) {
        let same = self.network.connection_number(from, to) == connection;
        if same && !self.network.can_connect(from, to) && !self.network.is_silent(from, to) {
            self.disconnect(from, to);
        }
    }

    /// Cuts one direction. The connection is closed after a timeout.
    pub(crate) fn cut(&mut self, from: NodeIndex, to: NodeIndex) {
        self.network.add_cut(from, to);
        let timeout = self.network.plan.cut_timeout;
        let mut giving_up = vec![(from, to)];
        if !self.network.plan.survives_one_way_cut {
            giving_up.push((to, from));
        }
        for (a, b) in giving_up {
            let connection = self.network.connection_number(a, b);
            self.events.schedule_after(timeout, Event::ConnectionTimeout(a, b, connection));
        }
    }

    pub(crate) fn remove_cut(&mut self, from: NodeIndex, to: NodeIndex) -> Result<(), Violation> {
        for parcel in self.network.remove_cut(from, to) {
            self.deliver(parcel)?;
        }
        Ok(())
    }

    /// Delivers a message to the receiver's current process.
    pub(super) fn deliver(&mut self, parcel: NetworkMessage) -> Result<(), Violation> {
        let to = parcel.to;
        let Some(replica) = self.replicas.get(to) else { return Ok(()) };
        self.handle_process_event(to, replica.incarnation, ProcessEvent::Message(parcel))
    }

    pub(super) fn send(&mut self, from: NodeIndex, to: NodeIndex, lane: usize, payload: Bytes) {
        self.samples.add_message(&payload);
        let departure: Micros = self.now() + self.plan.regions.delay(from, to);
        match self.network.send(departure, from, to, lane, payload) {
            SendResult::Arrives(at, parcel) => {
                self.events.schedule_at(at, Event::MessageDue(parcel));
            }
            SendResult::QueueFull { is_first: true } => {
                self.print_trace(|| format!("{from} -> {to} send queue full"));
                self.schedule_process_event(from, 0, ProcessEvent::PeerDown(to));
            }
            SendResult::NotConnected | SendResult::QueueFull { is_first: false } => {}
            SendResult::ConnectionBroken => self.disconnect(from, to),
        }
    }
}
