//! Runs the checks of this replica's health, and proposes what the leader concludes from all of them.

use actix::{Handler, Message, ResponseFuture};
use muster_base::runtime::supervisor;
use muster_log::CompareStates;
use muster_replica::health::{HealthWatch, MemberHealth, ProblemIncidents, StateDigest};
use muster_state::State;
use muster_state::level::Feature;
use tokio::time::Instant;

use super::{MonitorActor, propose};
use crate::context::ServerContext;

/// It waits for nothing, so that it also runs while the log is stuck.
#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct WatchHealth;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct UpdateIncidents;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Compare;

#[derive(Default)]
pub(super) struct ReplicaHealth {
    watch: HealthWatch,
    members: Vec<MemberHealth>,
    incidents: ProblemIncidents,
    last_comparison: Option<Instant>,
}

impl Handler<WatchHealth> for MonitorActor {
    type Result = ();

    fn handle(&mut self, _: WatchHealth, _: &mut Self::Context) {
        let server = self.server;
        let settings = server.shared_settings.borrow().clone();
        self.health.members = self.health.watch.step(&server.replica, settings, server.delays());
    }
}

impl Handler<UpdateIncidents> for MonitorActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: UpdateIncidents, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let ReplicaHealth { members, incidents, .. } = &mut self.health;
        if members.is_empty() {
            return Box::pin(async {});
        }

        // Followers run the timers too, so that a change of the leader delays no incident.
        let state = server.reader.local();
        let changes = incidents.changes(members, &state, server.delays(), Instant::now());
        Box::pin(async move {
            if let Some(changes) = changes
                && may_propose(server)
            {
                propose(server, changes).await;
            }
        })
    }
}

impl Handler<Compare> for MonitorActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: Compare, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let hashed_index = server.replica.state_digest().map(|digest| digest.index);
        if let Some(state) = server.reader.with_local(State::to_compare)
            && hashed_index != Some(state.index())
        {
            self.health.last_comparison = Some(Instant::now());
            return Box::pin(supervisor::blocking(move || hash(server, &state)));
        }

        let is_due = may_propose(server) && self.health.is_comparison_due(server);
        Box::pin(async move {
            if is_due {
                propose(server, CompareStates {}).await;
            }
        })
    }
}

impl ReplicaHealth {
    fn is_comparison_due(&self, server: &ServerContext) -> bool {
        let delays = server.delays();
        let has_newcomer = self.members.iter().any(MemberHealth::awaits_comparison);
        let interval = if has_newcomer { 2 * delays.retry() } else { delays.comparison() };
        self.members.len() > 1 && self.last_comparison.is_none_or(|at| at.elapsed() >= interval)
    }
}

fn may_propose(server: &ServerContext) -> bool {
    server.replica.is_leader()
        && server.reader.has_caught_up()
        && server.reader.with_local(|state| state.has(Feature::ReplicaProblems))
}

fn hash(server: &ServerContext, state: &State) {
    let started = Instant::now();
    server.replica.set_state_digest(StateDigest {
        index: state.index(),
        sha256: state.digest().to_vec(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    });
    tracing::debug!(index = state.index(), took = ?started.elapsed(), "state hashed for a comparison");
}
