//! The agent of one cluster. Its calls take the steps of `muster.v1.Agent/Sync`.

use muster_cluster::copies::ProcessId;
use muster_proto::v1::SyncRevisions;
use muster_state::{LogTime, State};

use super::Invariant;
use super::host::Address;
use super::world::World;
use crate::simulation::event_queue::{Micros, SECONDS};

pub(super) const CLUSTER: &str = "payroll";

#[derive(Default)]
pub(super) struct Agent {
    received: SyncRevisions,
    /// The log time at which the group has stored the policies that the agent has.
    policies_stored_us: u64,
    call: Option<Call>,
}

struct Call {
    at: Address,
    process: ProcessId,
    deadline: Micros,
    ticket: u64,
}

impl Agent {
    /// Whether the agent has other policies than this state, and later ones.
    pub(super) fn has_newer_policies_than(&self, state: &State) -> bool {
        let current = state.agents().unchanged_policies(CLUSTER, &self.received);
        current.is_none() && policies_stored_us(state) < self.policies_stored_us
    }

    /// Whether the server tells the agent that it keeps newer policies.
    pub(super) fn is_told_so_by(&self, state: &State) -> bool {
        let response = state.agents().sync_response(CLUSTER, &self.received, LogTime::default());
        response.is_some_and(|response| response.has_newer_state)
    }

    pub(super) fn tick(&mut self, world: &mut World) {
        let now = world.now;
        let Some(call) = self.call.take().filter(|call| now < call.deadline) else {
            let at = world.rng.index(world.voters);
            self.call = world.running(at).map(|process| Call {
                at,
                process: process.id,
                deadline: now + SECONDS,
                ticket: process.begin_read(),
            });
            return;
        };

        let Some(process) = world.running(call.at).filter(|it| it.id == call.process) else {
            return;
        };
        match process.finish_read(call.ticket) {
            Some(state) => self.receive(&state, world),
            None => self.call = Some(call),
        }
    }

    fn receive(&mut self, state: &State, world: &mut World) {
        let Some(response) =
            state.agents().sync_response(CLUSTER, &self.received, LogTime::default())
        else {
            return;
        };
        self.received = response.revisions.unwrap_or_default();
        if response.policies.is_none() {
            return;
        }

        let stored = policies_stored_us(state);
        if stored < self.policies_stored_us {
            let text = "the agent has got policies that were replaced before";
            world.violate(Invariant::AgentKeepsPolicies, text);
        }
        self.policies_stored_us = stored;
    }
}

fn policies_stored_us(state: &State) -> u64 {
    state.management().policies().iter().map(|it| it.updated.as_micros()).max().unwrap_or(0)
}
