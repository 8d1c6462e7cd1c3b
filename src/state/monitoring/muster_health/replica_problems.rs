//! Incidents about the problems of replicas. The leader decides which problems last, and supplies
//! their texts, so a new kind of problem needs no feature level.

use muster_log::{IncidentKind, LastingProblem, RecordProblems, Rejection};

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::events::{Closure, Details, Event};
use crate::incidents::{closure, resolution};
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::{State, limits, owner, rejection};

const KIND: IncidentKind = IncidentKind::ReplicaProblem;

impl ReplicatedCommand for RecordProblems {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::ReplicaProblems)?;
        if self.lasting.len() > limits::INCIDENTS_PER_COMMAND_MAX {
            return Err(rejection::too_many("incidents", limits::INCIDENTS_PER_COMMAND_MAX));
        }
        for LastingProblem { subject, replica, label, text, connector, .. } in &self.lasting {
            for field in [subject, replica, label, text, connector] {
                limits::check_text("problem", field, limits::TEXT_BYTES_MAX)?;
            }
        }

        let mut handler = state.incident_handler();
        for subject in &self.ended {
            if let Some(incident) = handler.incidents.find_open(KIND, subject) {
                let end = resolution(incident, "the problem has ended");
                handler.resolve(KIND, subject, end);
            }
        }
        for subject in &self.removed {
            if let Some(incident) = handler.incidents.find_open(KIND, subject) {
                let end = closure(incident, Closure::Deleted, "the replica was removed");
                handler.resolve(KIND, subject, end);
            }
        }
        for problem in &self.lasting {
            handler.raise(KIND, &problem.subject, opening(problem), None);
        }
        Ok(())
    }
}

fn opening(problem: &LastingProblem) -> Event {
    let label = problem.label.clone();
    let text = problem.text.clone();
    let event = if problem.connector.is_empty() {
        Event::about(&problem.replica, Details::ReplicaProblem { label, text })
    } else {
        Event::about(&problem.connector, Details::ConnectorFailing { label, text })
    };
    event.with_severity(problem.severity())
}
