//! When the leader evaluates the health of which cluster.
//!
//! The schedule has the deadlines of the next minutes in order, so that a tick reads only the
//! clusters whose deadline has passed. Heartbeats do not change it: when the old deadline has
//! passed, the new one is computed. It is built from the state when these minutes are over and after
//! a change of the leader, which takes less than a second for a million clusters.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_state::time::TICK;
use muster_state::{LogTime, State, limits};
use tokio::time::Instant;

/// Bytes of the cluster IDs in one command, which must fit into a log entry.
pub const COMMAND_BYTES: usize = 512 << 10;

/// How far the schedule reaches. It is shorter than the slack of an hourly heartbeat, so that
/// punctual clusters need no memory.
const HORIZON: Duration = Duration::from_mins(10);

/// When the leader of a term evaluates which cluster.
#[derive(Debug, Default)]
pub struct EvaluationSchedule {
    term: u64,
    /// The feature level with which the schedule was built, or 0 if it is not built yet.
    level: u32,
    /// Changes of clusters up to this log index are in the schedule.
    index: u64,
    /// Later deadlines are not in the schedule.
    horizon: LogTime,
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
            let (evaluation, next) = state.evaluator().evaluate(cluster, now);
            if evaluation != cluster.health.evaluation() {
                bytes += id.len();
                due.push(id.to_string());
                // Evaluated again in the next tick, when the command has been applied or failed.
                self.deadlines.insert((now + TICK, id));
            } else if let Some(next) = next.filter(|at| *at <= self.horizon) {
                self.deadlines.insert((next, id));
            }
        }
        due
    }

    /// Adds the clusters that changed since the last time. Their old deadlines stay: an evaluation
    /// that is not necessary changes nothing, and then both have the same next deadline.
    fn update(&mut self, state: &State, now: LogTime) {
        let is_valid = self.level == state.level() && now <= self.horizon;
        if is_valid && let Some(changed) = state.fleet().changes().after(self.index) {
            self.deadlines.extend(changed.map(|id| (now, Arc::clone(id))));
        } else {
            self.rebuild(state, now);
        }
        self.index = state.index();
    }

    /// Evaluates all clusters, and keeps the deadlines up to a new horizon.
    fn rebuild(&mut self, state: &State, now: LogTime) {
        let started = Instant::now();
        let fleet = state.fleet();
        let evaluator = state.evaluator();
        let horizon = now + HORIZON;

        let deadlines = fleet.iter_shared().filter_map(|(id, cluster)| {
            let (evaluation, next) = evaluator.evaluate(cluster, now);
            let is_due = evaluation != cluster.health.evaluation();
            let deadline = if is_due { now } else { next.filter(|at| *at <= horizon)? };
            Some((deadline, Arc::clone(id)))
        });
        self.deadlines = deadlines.collect();
        self.horizon = horizon;
        self.level = state.level();

        let milliseconds = started.elapsed().as_millis();
        tracing::debug!(clusters = fleet.len(), milliseconds, "evaluated all clusters");
    }
}

#[cfg(test)]
mod tests {
    use muster_log::caller::Who;
    use muster_log::command::Kind;
    use muster_log::{
        ActivateLicense, AddCluster, Beat, Caller, Command, EvaluateFleet, Internal, License,
        RecordHeartbeats,
    };
    use muster_state::fleet::health::status::Status;
    use muster_state::{level, secret};
    use prost_types::Timestamp;

    use super::*;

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
            let time = LogTime::from_seconds(second);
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
            let now = LogTime::from_seconds(second);
            let clusters = self.schedule.take_due(&self.state, 1, now);
            let command =
                EvaluateFleet { term: 1, clusters: clusters.clone(), ..EvaluateFleet::default() };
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
    fn punctual_clusters_are_not_in_the_schedule() {
        let mut group = group();
        for second in (1..=3 * 3600).step_by(15) {
            if second % 3600 == 1 {
                group.heartbeat("a", second);
                group.heartbeat("b", second);
            }
            assert!(group.tick(second).is_empty());
            assert!(group.schedule.deadlines.is_empty(), "second {second}");
        }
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
