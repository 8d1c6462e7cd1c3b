//! Evaluates the health of the fleet on the leader, and reports that the group is available.
//!
//! The schedule has the next deadline of each cluster in order, so that a tick reads only the
//! clusters whose deadline has passed. Heartbeats do not change it: when the old deadline has
//! passed, the new one is computed. It is built from the state after a change of the leader, which
//! takes less than a second for a million clusters.

mod member_reports;
pub(super) mod server_events;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_proto::muster::log::v1::command::Kind;
use muster_proto::muster::log::v1::{ConfigureMonitoring, EvaluateFleet, Internal};
use tokio::sync::watch;
use tokio::time::Instant;

use self::member_reports::MemberReports;
use crate::replica::Replica;
use crate::replica::call::{Call, CallError};
use crate::replica::leader_timer::LeaderTimer;
use crate::replica::proposer::Proposer;
use crate::replica::reader::Reader;
use crate::runtime::clock::Clock;
use crate::runtime::supervisor;
use crate::state::{LogTime, State, limits};

const TICK: Duration = Duration::from_millis(500);
/// The timeout for one log entry.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two reports that the group is available. The state takes a longer gap for an outage.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// IDs in one command, which must fit into a log entry.
const COMMAND_BYTES: usize = 512 << 10;

#[derive(Clone)]
pub struct FleetMonitor {
    pub proposer: Proposer,
    pub reader: Reader,
    pub replica: Replica,
    pub clock: Arc<dyn Clock>,
    /// The least time without heartbeats before a cluster is LATE. The group uses the leader's.
    pub grace: watch::Receiver<Duration>,
}

impl FleetMonitor {
    /// Runs while this replica is the leader; never returns.
    pub async fn run(self) -> ! {
        let mut timer = LeaderTimer::new(self.replica.clone(), TICK);
        let mut schedule = EvaluationSchedule::default();
        let (mut leading, mut reported): (Option<u64>, Option<Instant>) = (None, None);
        let mut member_reports = MemberReports::new(Instant::now());
        loop {
            timer.tick().await;
            let term = self.replica.group().status().term;
            if leading != Some(term) {
                // The state must contain the entries of the previous leader.
                if self.reader.read_linearizable(Instant::now() + ENTRY_TIMEOUT).await.is_err() {
                    continue;
                }
                (leading, reported) = (Some(term), None);
                member_reports = MemberReports::new(Instant::now());
            }
            let now = LogTime(self.clock.now().0);
            let state = self.reader.local();
            let monitoring = state.fleet().monitoring();
            if !monitoring.is_enabled() || state.fleet().is_empty() {
                continue;
            }
            if let Some(command) = self.configuration(&state) {
                self.propose(Kind::ConfigureMonitoring(command)).await;
                continue;
            }
            let status = self.replica.group().status();
            let members = member_reports.changed(status, monitoring.members(), Instant::now());
            let evaluated = supervisor::blocking(move || {
                let due = schedule.take_due(&state, term, now);
                (schedule, due)
            });
            let clusters;
            (schedule, clusters) = evaluated.await;
            let is_reported = reported.is_some_and(|at| at.elapsed() < REPORT_INTERVAL);
            if clusters.is_empty() && members.is_empty() && is_reported {
                continue;
            }
            let command = EvaluateFleet { term, clusters, members };
            if self.propose(Kind::EvaluateFleet(command)).await {
                reported = Some(Instant::now());
            }
        }
    }

    fn configuration(&self, state: &State) -> Option<ConfigureMonitoring> {
        let grace = u64::try_from(self.grace.borrow().as_micros()).unwrap_or(u64::MAX);
        let is_set = state.fleet().monitoring().grace() == grace;
        (!is_set).then_some(ConfigureMonitoring { grace_ms: grace / 1000 })
    }

    async fn propose(&self, kind: Kind) -> bool {
        let call = Call::internal(Internal::LicenseServer, Instant::now() + ENTRY_TIMEOUT);
        match self.proposer.execute(call, kind).await {
            Ok(()) => true,
            Err(CallError::NotDone(_) | CallError::MayBeDone) => false,
            Err(error) => {
                tracing::warn!(%error, "cannot evaluate the health of the fleet");
                false
            }
        }
    }
}

/// When the leader of a term evaluates which cluster.
#[derive(Debug, Default)]
pub struct EvaluationSchedule {
    term: u64,
    /// Changes of clusters up to this log index are part of it; 0 = it is not built.
    index: u64,
    deadlines: BTreeSet<(LogTime, Arc<str>)>,
}

impl EvaluationSchedule {
    /// The clusters whose health must change now, up to the limit of a command.
    pub fn take_due(&mut self, state: &State, term: u64, now: LogTime) -> Vec<String> {
        if self.term != term {
            // The first report of a leader excuses the heartbeats since the last one.
            *self = EvaluationSchedule { term, ..EvaluationSchedule::default() };
            return Vec::new();
        }
        self.update(state, now);
        let mut due: Vec<String> = Vec::new();
        let mut bytes = 0;
        while due.len() < limits::CLUSTERS_PER_COMMAND_MAX
            && bytes < COMMAND_BYTES
            && self.deadlines.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, id)) = self.deadlines.pop_first()
        {
            let Some(cluster) = state.fleet().get(&id) else { continue };
            let (evaluation, next) = state.fleet().monitoring().evaluate(cluster, now);
            if evaluation != cluster.health.evaluation() {
                bytes += id.len();
                due.push(id.to_string());
                // Evaluated again in the next tick, when the command has been applied or failed.
                self.deadlines.insert((LogTime(now.0 + 1), id));
            } else if let Some(next) = next {
                self.deadlines.insert((next, id));
            }
        }
        due
    }

    /// Adds the clusters that changed since the last time. Their old deadlines stay: an evaluation
    /// that is not necessary changes nothing, and then both have the same next deadline.
    fn update(&mut self, state: &State, now: LogTime) {
        let (fleet, started) = (state.fleet(), Instant::now());
        if let Some(changed) = fleet.changes().after(self.index).filter(|_| self.index > 0) {
            self.deadlines.extend(changed.map(|id| (now, Arc::clone(id))));
        } else {
            let monitoring = fleet.monitoring();
            let deadlines = fleet.iter_shared().filter_map(|(id, cluster)| {
                let (evaluation, next) = monitoring.evaluate(cluster, now);
                let is_due = evaluation != cluster.health.evaluation();
                Some((if is_due { now } else { next? }, Arc::clone(id)))
            });
            self.deadlines = deadlines.collect();
            let milliseconds = started.elapsed().as_millis();
            tracing::debug!(clusters = fleet.len(), milliseconds, "evaluated all clusters");
        }
        self.index = state.index();
    }
}

#[cfg(test)]
mod tests {
    use muster_proto::muster::log::v1::{
        ActivateLicense, AddCluster, Beat, Caller, Command, License, RecordHeartbeats, caller::Who,
    };
    use prost_types::Timestamp;

    use super::*;
    use crate::state::monitoring::status::Status;
    use crate::state::{level, secret};

    struct Group {
        state: State,
        schedule: EvaluationSchedule,
        index: u64,
    }

    impl Group {
        fn apply(&mut self, kind: Kind, second: u64) {
            self.index += 1;
            let internal = Some(Who::Internal(Internal::LicenseServer.into()));
            let caller = Some(Caller { who: internal });
            let command = Command { caller, kind: Some(kind), ..Command::default() };
            let time = LogTime(second * 1_000_000);
            let reply = self.state.apply(&command, self.index, time);
            assert!(!format!("{reply:?}").contains("Rejected"), "{reply:?}");
        }

        fn heartbeat(&mut self, id: &str, second: u64) {
            let digest = secret::cluster_secret_digest(id, "s").to_vec().into();
            let beat = Beat { id: id.to_owned(), secret_digest: digest, ..Beat::default() };
            self.apply(Kind::RecordHeartbeats(RecordHeartbeats { beats: vec![beat] }), second);
        }

        /// One tick of the monitor; returns the evaluated clusters.
        fn tick(&mut self, second: u64) -> Vec<String> {
            let now = LogTime(second * 1_000_000);
            let clusters = self.schedule.take_due(&self.state, 1, now);
            let command =
                EvaluateFleet { term: 1, clusters: clusters.clone(), members: Vec::new() };
            self.apply(Kind::EvaluateFleet(command), second);
            clusters
        }

        fn status(&self, id: &str) -> Status {
            self.state.fleet().get(id).unwrap().health.status
        }
    }

    fn group() -> Group {
        let mut state = State::default();
        state.raise_level(level::NEWEST);
        let mut group = Group { state, schedule: EvaluationSchedule::default(), index: 0 };
        let license = License {
            activation_code: "a".to_owned(),
            expires: Some(Timestamp { seconds: i64::MAX / 2, nanos: 0 }),
            ..License::default()
        };
        group.apply(Kind::ActivateLicense(ActivateLicense { license: Some(license) }), 1);
        for id in ["a", "b"] {
            let add = AddCluster {
                id: id.to_owned(),
                address: "x".to_owned(),
                secret_digest: secret::cluster_secret_digest(id, "s").to_vec().into(),
                ..AddCluster::default()
            };
            group.apply(Kind::AddCluster(add), 1);
        }
        group
    }

    #[test]
    fn silent_clusters_become_late_missing_and_lost_and_recover() {
        let mut group = group();
        group.tick(1);
        group.tick(2);
        for id in ["a", "b"] {
            group.heartbeat(id, 600);
        }
        let mut seen = Vec::new();
        for second in (600..=18_000).step_by(15) {
            if second % 3600 == 600 {
                group.heartbeat("b", second);
            }
            if group.tick(second).contains(&"a".to_owned()) {
                seen.push((second / 60, group.status("a")));
            }
            assert_eq!(group.status("b"), Status::Healthy, "second {second}");
        }
        assert_eq!(seen, [(85, Status::Late), (145, Status::Missing), (205, Status::Lost)]);
        group.heartbeat("a", 18_015);
        assert_eq!(group.status("a"), Status::Recovering);
        for second in (18_015..=20_000).step_by(15) {
            group.tick(second);
        }
        assert_eq!(group.status("a"), Status::Healthy);
        assert!(group.schedule.deadlines.len() <= 4, "old deadlines are replaced");
    }
}
