//! The agent of one cluster. Its calls take the steps of `muster.v1.Agent/Sync`.

use muster_cluster::copies::ProcessId;
use muster_log::command::Kind;
use muster_proto::v1::{SyncRequest, SyncRevisions};
use muster_state::{LogTime, State};

use super::Invariant;
use super::host::Address;
use super::world::World;
use crate::simulation::event_queue::{Micros, SECONDS};

pub(super) const CLUSTER: &str = "payroll";

#[derive(Default)]
pub(super) struct Agent {
    received: SyncRevisions,
    /// Agents before 0.6.0 do not send it.
    pub(super) sends_state_time: bool,
    state_time: u64,
    /// The log time at which the group has stored the policies that the agent has.
    policies_stored_us: u64,
    call: Option<Call>,
}

struct Call {
    at: Address,
    process: ProcessId,
    deadline: Micros,
    step: Step,
}

#[derive(Clone, Copy)]
enum Step {
    Reading { ticket: u64 },
    RecordingRollback { sequence: u64 },
}

impl Agent {
    /// The latest log time that it can tell a server.
    pub(super) fn newest_time(&self) -> u64 {
        self.request().state_time.max(self.received.policies_time)
    }

    fn request(&self) -> SyncRequest {
        SyncRequest {
            id: CLUSTER.to_owned(),
            received: Some(self.received),
            state_time: if self.sends_state_time { self.state_time } else { 0 },
            ..SyncRequest::default()
        }
    }

    pub(super) fn tick(&mut self, world: &mut World) {
        let now = world.now;
        let Some(mut call) = self.call.take().filter(|call| now < call.deadline) else {
            let at = world.rng.index(world.voters);
            self.call = world.running(at).map(|process| Call {
                at,
                process: process.id,
                deadline: now + SECONDS,
                step: Step::Reading { ticket: process.begin_read() },
            });
            return;
        };

        let is_recorded = matches!(call.step,
            Step::RecordingRollback { sequence } if world.done.contains(&(call.process.0, sequence)));
        let Some(process) = world.running(call.at).filter(|it| it.id == call.process) else {
            return;
        };
        if is_recorded {
            let state = process.state();
            return self.receive(&state, world);
        }

        if let Step::Reading { ticket } = call.step
            && let Some(state) = process.finish_read(ticket)
        {
            let Some(rollback) = state.agents().rollback_seen_by_agent(&self.request()) else {
                return self.receive(&state, world);
            };
            let sequence = process.propose(Kind::RecordRollback(rollback));
            call.step = Step::RecordingRollback { sequence };
        }
        self.call = Some(call);
    }

    fn receive(&mut self, state: &State, world: &mut World) {
        let Some(response) =
            state.agents().sync_response(CLUSTER, &self.received, LogTime::default())
        else {
            return;
        };
        self.received = response.revisions.unwrap_or_default();
        self.state_time = response.state_time;
        if response.policies.is_none() {
            return;
        }

        let stored = state.management().policies().iter().map(|it| it.updated.as_micros());
        let stored = stored.max().unwrap_or(0);
        if stored < self.policies_stored_us {
            let text = "the agent has got policies that were replaced before";
            world.violate(Invariant::AgentKeepsPolicies, text);
        }
        self.policies_stored_us = stored;
    }
}
