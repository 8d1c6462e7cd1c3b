//! Finds out whether this replica is the reason why a receiver gets nothing.
//!
//! Only the leader delivers, and a leader with one of these problems yields to a voter without it:
//!
//! - *Unreachable*: a *probe*, which tests the connection to the receiver, has failed. If one
//!   replica has this problem, all replicas probe the receiver until they reach it.
//! - *Failing*: deliveries fail for another reason. A replica keeps this problem until some leader
//!   has delivered, so each voter leads at most once during an outage of the receiver.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use futures::future::join_all;
use muster_log::ReceiverRecord;
use muster_notifications::message::SendError;
use muster_replica::health::{Check, HealthProblem, ProblemKind};
use muster_state::notifications::{is_paused, name_of, recipients_of};
use tokio::time::Instant;

use super::NotifierActor;
use super::delivery::Target;
use crate::context::ServerContext;

/// The result of a delivery, which the state has recorded.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Attempted {
    pub(super) target: Target,
    pub(super) result: Result<(), SendError>,
}

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct CheckReceivers;

/// By the name of the receiver.
#[derive(Default)]
pub(super) struct ReceiverChecks(BTreeMap<String, ReceiverHealth>);

#[derive(Default)]
struct ReceiverHealth {
    /// Since when this replica's deliveries to each recipient have failed.
    failing_since: BTreeMap<Option<u32>, Instant>,
    /// A delivery since the last probe has found the receiver unavailable.
    was_unavailable: bool,
    is_unreachable: bool,
    probed_at: Option<Instant>,
}

impl Handler<Attempted> for NotifierActor {
    type Result = ();

    fn handle(&mut self, Attempted { target, result }: Attempted, _: &mut Self::Context) {
        let health = self.checks.0.entry(target.name).or_default();
        match result {
            // A receiver that asks for a pause, or for no more messages, would ask the same of
            // every replica. So this replica is not at fault.
            Ok(()) | Err(SendError::Gone | SendError::Unavailable(_, Some(_))) => {
                health.failing_since.remove(&target.recipient);
            }
            Err(error) => {
                health.failing_since.entry(target.recipient).or_insert_with(Instant::now);
                if matches!(error, SendError::Unavailable(..)) {
                    health.was_unavailable = true;
                }
            }
        }
    }
}

impl Handler<CheckReceivers> for NotifierActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: CheckReceivers, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let probes = self.checks.due_probes(server).into_iter().map(move |receiver| async move {
            let is_reached = server.notifications.reaches(&receiver).await;
            (receiver, is_reached)
        });
        Box::pin(join_all(probes).into_actor(self).map(move |results, this, _| {
            for (receiver, is_reached) in results {
                this.checks.health_mut(&receiver).is_unreachable = !is_reached;
            }
            server.replica.report(Check::Receivers, this.checks.problems(server));
        }))
    }
}

impl ReceiverChecks {
    fn health_mut(&mut self, receiver: &ReceiverRecord) -> &mut ReceiverHealth {
        self.0.entry(name_of(receiver).to_owned()).or_default()
    }

    fn due_probes(&mut self, server: &ServerContext) -> Vec<Arc<ReceiverRecord>> {
        let peers = server.replica.peers();
        // No other replica could take over, and the receiver has its own incident.
        if peers.is_empty() {
            self.0.clear();
            return Vec::new();
        }

        let mut due = Vec::new();
        for receiver in server.reader.local().receivers().iter().filter(|it| !is_paused(it)) {
            let problem = unreachable_problem(receiver);
            let health = self.health_mut(receiver);
            let is_suspect = health.was_unavailable
                || health.is_unreachable
                || peers.iter().any(|peer| peer.has(&problem))
                || server.replica.has_incident(&problem);
            let has_waited =
                health.probed_at.is_none_or(|at| at.elapsed() >= server.delays().retry());
            if is_suspect && has_waited {
                health.was_unavailable = false;
                health.probed_at = Some(Instant::now());
                due.push(Arc::clone(receiver));
            }
        }
        due
    }

    fn problems(&mut self, server: &ServerContext) -> Vec<HealthProblem> {
        let state = server.reader.local();
        self.0.retain(|name, _| state.receivers().get(name).is_some_and(|it| !is_paused(it)));

        let mut problems = Vec::new();
        for receiver in state.receivers().iter().filter(|it| !is_paused(it)) {
            let health = self.health_mut(receiver);
            let deliveries_work = receiver.failing_since_us == 0 && receiver.skipped_us == 0;
            if deliveries_work {
                health.failing_since.clear();
            }
            // A failure for only some recipients, such as a full inbox, is not due to this replica.
            let fails_for_all = recipients_of(receiver, &state).iter().all(|recipient| {
                let since = health.failing_since.get(recipient);
                since.is_some_and(|since| since.elapsed() >= server.delays().retry())
            });

            if health.is_unreachable {
                // The missing connection explains the failures. They are cleared, so that this
                // replica may lead again once it reaches the receiver.
                health.failing_since.clear();
                problems.push(unreachable_problem(receiver));
            } else if fails_for_all {
                problems.push(failing_problem(receiver));
            }
        }
        problems
    }
}

fn unreachable_problem(receiver: &ReceiverRecord) -> HealthProblem {
    HealthProblem::about(ProblemKind::ReceiverUnreachable, name_of(receiver), |name| {
        format!("cannot reach the receiver {name}: check the firewall, proxy, DNS and issuer-ca")
    })
}

fn failing_problem(receiver: &ReceiverRecord) -> HealthProblem {
    HealthProblem::about(ProblemKind::DeliveriesFailing, name_of(receiver), |name| {
        format!("deliveries to the receiver {name} have failed: see muster receiver list")
    })
}
