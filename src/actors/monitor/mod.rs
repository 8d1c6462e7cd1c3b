//! The monitor actor owns the health of the clusters, their attributes and maintenance windows, and
//! the events and incidents of the fleet.
//!
//! Messages: [`BackupWritten`], and the commands that set attributes, start and end maintenance, declare
//! an outage and acknowledge incidents.
//! Timers: on all replicas, the checks of their own health and state, and of the public address; on the leader, the incidents
//! about replicas, and the evaluation of the clusters that are due. An evaluation also reports that
//! the group is available, and starts and ends maintenance windows.
//!
//! The *grace period* is the least time without heartbeats before a cluster is LATE.

mod member_reports;
mod outside_view;
mod replica_health;
mod returning_regions;
mod server_events;

use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Actor, Context, Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_base::runtime::supervisor;
use muster_log::{ConfigureMonitoring, EvaluateFleet, Internal};
use muster_monitoring::recurrence::next_occurrences;
use muster_monitoring::schedule::EvaluationSchedule;
use muster_replica::CallError;
use muster_state::State;
use muster_state::command::ReplicatedCommand;
use muster_system::saturating_cast;
use tokio::time::Instant;

use self::member_reports::MemberReports;
use self::outside_view::{CheckPublicAddress, CheckReachability, OutsideView};
use self::replica_health::{Compare, ReplicaHealth, UpdateIncidents, WatchHealth};
use self::returning_regions::ReturningRegions;
pub use self::server_events::{BackupFailed, BackupWritten};
use self::server_events::{ServerEvents, WriteEvents};
use super::{ENTRY_TIMEOUT, own_call};
use crate::context::ServerContext;
use crate::context::mailbox::{On, ReplicaActor};

const TICK: Duration = Duration::from_millis(500);
/// The time between two reports that the group is available, unless the grace period is very short.
/// The state treats a long gap between these reports as an outage of the group.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// A report that is later than this shows that the group has stalled.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(2);

pub struct MonitorActor {
    server: &'static ServerContext,
    /// `None` while this replica does not lead, and during an evaluation.
    leadership: Option<Leadership>,
    events: ServerEvents,
    health: ReplicaHealth,
    outside: OutsideView,
}

/// What the leader of one term knows.
struct Leadership {
    term: u64,
    schedule: EvaluationSchedule,
    members: MemberReports,
    availability_reported_at: Option<Instant>,
    returning_regions: ReturningRegions,
}

accept_commands!(MonitorActor, muster_state::owner::Monitor);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct Evaluate;

impl MonitorActor {
    pub fn new(server: &'static ServerContext) -> MonitorActor {
        MonitorActor {
            server,
            leadership: None,
            events: ServerEvents::default(),
            health: ReplicaHealth::default(),
            outside: OutsideView::default(),
        }
    }
}

impl Actor for MonitorActor {
    type Context = Context<MonitorActor>;
}

impl ReplicaActor for MonitorActor {
    const NAME: &'static str = "monitor";

    fn start_timers(&self, context: &mut Self::Context) {
        // `Evaluate` runs on all replicas, because a former leader must free its schedule.
        self.server.monitor.every(TICK, On::AllReplicas, Evaluate, self.server, context);
        self.server.monitor.every(TICK, On::AllReplicas, WriteEvents, self.server, context);
        self.server.monitor.every(TICK, On::AllReplicas, WatchHealth, self.server, context);
        self.server.monitor.every(TICK, On::AllReplicas, UpdateIncidents, self.server, context);
        self.server.monitor.every(TICK, On::AllReplicas, Compare, self.server, context);
        self.server.monitor.every(TICK, On::AllReplicas, CheckPublicAddress, self.server, context);
        self.server.monitor.every(TICK, On::AllReplicas, CheckReachability, self.server, context);
    }
}

impl Handler<Evaluate> for MonitorActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Evaluate, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let grace = *server.heartbeat_grace.borrow();
        let term = server.replica.group().status().term;
        let ongoing = self.leadership.take().filter(|it| it.term == term);
        if !server.replica.is_leader() {
            return Box::pin(actix::fut::ready(()));
        }

        let run = async move {
            let leadership = match ongoing {
                Some(ongoing) => ongoing,
                None => Leadership::begin(server, term).await?,
            };
            Some(leadership.evaluate(server, grace).await)
        };
        Box::pin(run.into_actor(self).map(|leadership, this, _| this.leadership = leadership))
    }
}

impl Leadership {
    /// Waits until the state contains the entries of the previous leader.
    async fn begin(server: &ServerContext, term: u64) -> Option<Leadership> {
        server.reader.read_linearizable(Instant::now() + ENTRY_TIMEOUT).await.ok()?;
        let members = MemberReports::new(Instant::now());
        Some(Leadership {
            term,
            schedule: EvaluationSchedule::default(),
            members,
            availability_reported_at: None,
            returning_regions: ReturningRegions::default(),
        })
    }

    async fn evaluate(mut self, server: &ServerContext, grace: Duration) -> Leadership {
        let term = self.term;
        let now = server.now();
        let state = server.reader.local();
        let monitoring = state.monitoring();
        if !has_anything_to_monitor(&state) {
            return self;
        }

        let grace_ms = saturating_cast::<u64>(grace.as_millis());
        // The group uses the leader's setting, which is stored before anything is evaluated.
        if monitoring.grace() != Duration::from_millis(grace_ms) {
            propose(server, ConfigureMonitoring { grace_ms }).await;
            return self;
        }

        let members =
            self.members.due_report(&server.replica, &state, server.delays(), Instant::now());
        if members.is_empty() && self.returning_regions.are_awaited(monitoring, now) {
            return self;
        }
        let has_due_window = monitoring.planned_silences().is_due(now);
        let interval = REPORT_INTERVAL.min(grace / 4);
        let gap_max = interval + REPORT_DELAY_MAX;
        // `self` moves to a blocking thread, and comes back as `this`.
        let evaluation = move || {
            let clusters = self.schedule.take_due(&state, term, now);
            let occurrences = next_occurrences(&state, now);
            (clusters, occurrences, self)
        };
        let (clusters, occurrences, mut this) = supervisor::blocking(evaluation).await;

        let is_recently_reported =
            this.availability_reported_at.is_some_and(|at| at.elapsed() < interval);
        let has_news = !clusters.is_empty() || !members.is_empty() || !occurrences.is_empty();
        let is_due = has_news || has_due_window || !is_recently_reported;
        if !is_due {
            return this;
        }

        let gap_max_ms = saturating_cast::<u64>(gap_max.as_millis());
        let command = EvaluateFleet { term, clusters, members, occurrences, gap_max_ms };
        let is_applied = propose(server, command).await;
        if is_applied {
            this.availability_reported_at = Some(Instant::now());
        }
        this
    }
}

/// Whether the state has a cluster, a receiver, a maintenance window, or an incident that is open or due.
fn has_anything_to_monitor(state: &State) -> bool {
    !state.fleet().is_empty()
        || !state.receivers().is_empty()
        || state.monitoring().planned_silences().iter().next().is_some()
        || state.incidents().open().next().is_some()
        || state.quarantine().is_active()
}

/// Returns whether the command is known to be applied.
async fn propose(server: &ServerContext, command: impl ReplicatedCommand<Reply = ()>) -> bool {
    match server.proposer().execute(own_call(Internal::LicenseServer), command).await {
        Ok(()) => true,
        Err(CallError::NotDone(_) | CallError::MayBeDone) => false,
        Err(error) => {
            tracing::warn!(%error, "cannot evaluate the health of the fleet");
            false
        }
    }
}
