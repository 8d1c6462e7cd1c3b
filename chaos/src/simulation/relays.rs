//! A relay between replicas that accepts data, but passes nothing on for its existing connections. TCP
//! reports nothing then, so only the probes of the peer protocol end such a connection.

use std::time::Duration;

use muster_cluster::net::liveness::{PROBE_AFTER, PROBE_INTERVAL, Probes};
use muster_system::saturating_cast;

use crate::checks::{Violation, require};
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::network::NodeIndex;
use crate::simulation::simulator::{Event, Simulation};

/// LIV-5: the time within which a silent connection is replaced once new ones work.
const REPLACEMENT_TIME_MAX: Micros = 10 * SECONDS;

#[derive(Debug)]
pub(crate) struct SilentConnection {
    from: NodeIndex,
    to: NodeIndex,
    number: u64,
    probes: Probes,
}

fn micros(duration: Duration) -> Micros {
    saturating_cast(duration.as_micros())
}

impl Simulation {
    pub(crate) fn silence(&mut self, from: NodeIndex, to: NodeIndex) {
        if !self.network.silence(from, to) {
            return;
        }
        self.print_trace(|| format!("{from} -> {to} silent"));
        let number = self.network.connection_number(from, to);
        let connection = SilentConnection { from, to, number, probes: Probes::default() };
        self.events.schedule_after(micros(PROBE_AFTER), Event::Probe(connection));
    }

    pub(super) fn probe(&mut self, mut connection: SilentConnection) {
        let SilentConnection { from, to, number, .. } = connection;
        if self.network.connection_number(from, to) != number {
            return;
        }

        let is_answered =
            self.is_awake(from) && self.is_awake(to) && self.network.can_connect(from, to);
        if is_answered && connection.probes.note_answer(Duration::from_micros(self.now())) {
            self.disconnect(from, to);
        } else {
            self.events.schedule_after(micros(PROBE_INTERVAL), Event::Probe(connection));
        }
    }

    /// LIV-5: after the faults, no connection between running replicas stays silent.
    pub(crate) fn await_replaced_connections(&mut self) -> Result<(), Violation> {
        let deadline = self.now() + REPLACEMENT_TIME_MAX;
        while let Some((from, to)) = self.silent_connection() {
            require(self.now() < deadline, "LIV-5", || {
                format!("the connection from {from} to {to} is still silent")
            })?;
            self.run_until(self.now() + 100 * MILLIS)?;
        }
        Ok(())
    }

    fn silent_connection(&self) -> Option<(NodeIndex, NodeIndex)> {
        let mut pairs = self.nodes().flat_map(|from| self.nodes().map(move |to| (from, to)));
        pairs.find(|(from, to)| self.network.is_silent(*from, *to) && self.is_awake(*to))
    }

    fn is_awake(&self, node: NodeIndex) -> bool {
        self.is_running(node) && self.replicas.get(node).is_some_and(|replica| !replica.is_paused)
    }
}
