//! Checks this replica's health. The leader also turns the problems of all replicas into incidents.
//!
//! In a *comparison*, every replica hashes its state at the same log index. Different digests show
//! that the states have diverged.

use actix::{Handler, Message, ResponseFuture};
use muster_base::runtime::supervisor;
use muster_log::CompareStates;
use muster_replica::health::{
    CertificateIncidents, HealthWatch, MemberHealth, ProblemIncidents, StateDigest,
};
use muster_state::State;
use tokio::time::Instant;

use super::{MonitorActor, propose};
use crate::context::ServerContext;

/// Checks this replica's health. The handler waits for nothing, so that it also runs while the log
/// is stuck.
#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct WatchHealth;

/// Opens and ends the incidents about the problems of replicas.
#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct UpdateIncidents;

/// Hashes the state if a comparison of the replicas asks for that. On the leader, it also starts
/// the next comparison.
#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Compare;

#[derive(Default)]
pub(super) struct ReplicaHealth {
    watch: HealthWatch,
    members: Vec<MemberHealth>,
    incidents: ProblemIncidents,
    certificates: CertificateIncidents,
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
        let ReplicaHealth { members, incidents, certificates, .. } = &mut self.health;
        if members.is_empty() {
            return Box::pin(async {});
        }

        // Followers also track how long each problem has lasted, so that a change of the leader
        // delays no incident.
        let state = server.reader.local();
        let changes = incidents.changes(members, &state, server.delays(), Instant::now());
        let expiries = certificates.changes(members, &state, Instant::now());
        Box::pin(async move {
            if !may_propose(server) {
                return;
            }
            if let Some(changes) = changes {
                propose(server, changes).await;
            }
            for expiry in expiries {
                propose(server, expiry).await;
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
            return Box::pin(supervisor::blocking(move || publish_digest(server, &state)));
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
        let is_digest_missing = self.members.iter().any(MemberHealth::awaits_comparison);
        let interval = if is_digest_missing { 2 * delays.retry() } else { delays.comparison() };
        self.members.len() > 1 && self.last_comparison.is_none_or(|at| at.elapsed() >= interval)
    }
}

fn may_propose(server: &ServerContext) -> bool {
    server.replica.is_leader() && server.reader.has_caught_up()
}

fn publish_digest(server: &ServerContext, state: &State) {
    let started = Instant::now();
    server.replica.set_state_digest(StateDigest {
        index: state.index(),
        sha256: state.digest().to_vec(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    });
    tracing::debug!(index = state.index(), took = ?started.elapsed(), "computed the state hash for a consistency check");
}
