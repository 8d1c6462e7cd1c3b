use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{
    ActivateLicense, AddCluster, Beat, Caller, Command, EvaluateFleet, Internal, License,
    RecordHeartbeats, Severity,
};
use muster_monitoring::schedule::EvaluationSchedule;
use muster_state::fleet::health::status::Status;
use muster_state::secret::cluster_secret_digest;
use muster_state::{LogTime, State, level};
use prost_types::Timestamp;

use super::scenarios::Scenario;
use crate::random::SeededRng;

/// Seconds between two reports of the leader: the most that is no outage.
const STEP: u64 = 15;
const HOUR: u64 = 3600;
const SLACK: u64 = HOUR / 4;
/// When the clocks are set ahead, and back.
const CLOCK_CHANGES: (u64, u64) = (12 * HOUR, 30 * HOUR);
/// One of this many clusters stops at a random time.
const STOPPING: usize = 100;
/// In the step with an election, one of this many heartbeats is lost: those in about two seconds that
/// were sent to the failed leader, one of three replicas.
const LOST_IN_ELECTION: u64 = 22;

#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// Running clusters that were ever in these states.
    pub(super) late: usize,
    pub(super) missing: usize,
    pub(super) lost: usize,
    pub(super) above_late_at_once: usize,
    notifications: usize,
    stopped: usize,
    /// Stopped clusters that did not become LOST after their third missing heartbeat and the slack.
    pub(super) stopped_late: usize,
    /// The longest time until a stopped cluster was LOST, in minutes.
    slowest: u64,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome { late, missing, lost, above_late_at_once, notifications, .. } = self;
        write!(f, "{late:6} {missing:8} {lost:5} {above_late_at_once:8} {notifications:13}  ")?;
        let in_time = self.stopped - self.stopped_late;
        write!(f, "{in_time} of {} LOST in time, after at most {} min", self.stopped, self.slowest)
    }
}

struct Cluster {
    id: String,
    secret_digest: bytes::Bytes,
    /// Stops after this second.
    stops: u64,
    last_heartbeat: u64,
    worst: Status,
    lost_at: Option<u64>,
}

struct Simulation<'a> {
    scenario: &'a Scenario,
    rng: SeededRng,
    state: State,
    index: u64,
    term: u64,
    schedule: EvaluationSchedule,
    clusters: Vec<Cluster>,
    /// Clusters by the step of the hour in which they send heartbeats.
    by_step: Vec<Vec<usize>>,
    /// Running clusters above LATE.
    above_late: BTreeSet<usize>,
    /// The times without a report of a leader, in seconds.
    gaps: Vec<Range<u64>>,
    outcome: Outcome,
}

pub(super) fn run(scenario: &Scenario, clusters: usize, hours: u64, seed: u64) -> Outcome {
    let mut simulation = Simulation::new(scenario, clusters, hours, seed);
    let mut next_failure = u64::MAX;
    let outages = scenario.outages.iter();
    simulation.gaps.extend(outages.map(|(start, length)| start * 60 - STEP..(start + length) * 60));

    for now in (0..hours * HOUR).step_by(usize::try_from(STEP).unwrap_or(1)) {
        let minute = now / 60;
        let is_down = scenario
            .outages
            .iter()
            .any(|(start, length)| (*start..start + length).contains(&minute));
        if scenario.leader_failures && now % 600 == 0 {
            next_failure = now + simulation.rng.below(600 / STEP) * STEP;
        }
        let has_election = scenario.leader_failures && now == next_failure;
        if is_down {
            simulation.term += 1;
            continue;
        }

        simulation.send_heartbeats(now, has_election);
        simulation.term += u64::from(has_election);
        simulation.gaps.extend(has_election.then_some(now.saturating_sub(STEP)..now));
        simulation.evaluate(now);
    }
    simulation.finish(hours * HOUR)
}

impl<'a> Simulation<'a> {
    fn new(scenario: &'a Scenario, clusters: usize, hours: u64, seed: u64) -> Simulation<'a> {
        let mut state = State::default();
        state.raise_level(level::NEWEST);
        let mut simulation = Simulation {
            scenario,
            rng: SeededRng::stream(seed, "fleet"),
            state,
            index: 0,
            term: 1,
            schedule: EvaluationSchedule::default(),
            clusters: Vec::new(),
            by_step: vec![Vec::new(); usize::try_from(HOUR / STEP).unwrap_or(1)],
            above_late: BTreeSet::new(),
            gaps: Vec::new(),
            outcome: Outcome::default(),
        };

        let license = License {
            activation_code: "code".to_owned(),
            expires: Some(Timestamp { seconds: 1 << 40, nanos: 0 }),
            ..License::default()
        };
        simulation.apply(Kind::ActivateLicense(ActivateLicense { license: Some(license) }), 0);

        for number in 0..clusters {
            let id = format!("cluster-{number}");
            let secret_digest: bytes::Bytes = cluster_secret_digest(&id, "secret").to_vec().into();
            let add = AddCluster {
                address: "grpc://cluster.example:30650".to_owned(),
                secret_digest: secret_digest.clone(),
                id: id.clone(),
                ..AddCluster::default()
            };
            simulation.apply(Kind::AddCluster(add), 0);

            let step = simulation.rng.index(simulation.by_step.len());
            if let Some(step) = simulation.by_step.get_mut(step) {
                step.push(number);
            }
            let is_stopping = number % STOPPING == 0;
            // Early enough to become LOST, also after outages.
            let stops = simulation.rng.between(HOUR, hours.saturating_sub(12) * HOUR);
            simulation.clusters.push(Cluster {
                id,
                secret_digest,
                stops: if is_stopping { stops } else { u64::MAX },
                last_heartbeat: 0,
                worst: Status::Healthy,
                lost_at: None,
            });
        }

        simulation
    }

    /// Log time of a second. The group's clock steps to clocks that are ahead, and runs at half speed
    /// while they are behind.
    fn log_time(&self, now: u64) -> LogTime {
        let (ahead, back) = CLOCK_CHANGES;
        let offset = if self.scenario.clocks_change && now >= ahead {
            HOUR - (now.saturating_sub(back) / 2).min(HOUR)
        } else {
            0
        };
        LogTime::from_seconds(now + offset + 1_000_000)
    }

    fn apply(&mut self, kind: Kind, now: u64) {
        self.index += 1;
        let who = Some(Who::Internal(Internal::LicenseServer.into()));
        let command =
            Command { caller: Some(Caller { who }), kind: Some(kind), ..Command::default() };
        let time = self.log_time(now);
        self.state.apply(&command, self.index, time);
    }

    fn send_heartbeats(&mut self, now: u64, has_election: bool) {
        let step = usize::try_from(now % HOUR / STEP).unwrap_or(0);
        let senders = self.by_step.get(step).cloned().unwrap_or_default();
        let mut beats = Vec::new();
        for number in senders {
            let is_lost = self.rng.permille(self.scenario.lost_permille)
                || (has_election && self.rng.below(LOST_IN_ELECTION) == 0);
            let Some(cluster) = self.clusters.get_mut(number) else { continue };
            if is_lost || now > cluster.stops {
                continue;
            }
            cluster.last_heartbeat = now;
            self.above_late.remove(&number);
            beats.push(Beat {
                id: cluster.id.clone(),
                secret_digest: cluster.secret_digest.clone(),
                version: "2.11.6".to_owned(),
                ..Beat::default()
            });
        }
        if !beats.is_empty() {
            self.apply(Kind::RecordHeartbeats(RecordHeartbeats { beats }), now);
        }
    }

    fn evaluate(&mut self, now: u64) {
        let clusters = self.schedule.take_due(&self.state, self.term, self.log_time(now));
        let command =
            EvaluateFleet { term: self.term, clusters: clusters.clone(), ..<_>::default() };
        self.apply(Kind::EvaluateFleet(command), now);
        for id in clusters {
            let number = id.rsplit_once('-').and_then(|(_, number)| number.parse().ok());
            let number: usize = number.unwrap_or_default();
            let status = self.state.fleet().get(&id).map_or(Status::Pending, |it| it.health.status);
            let Some(cluster) = self.clusters.get_mut(number) else { continue };
            if now <= cluster.stops {
                cluster.worst = cluster.worst.max(status);
                if status > Status::Late {
                    self.above_late.insert(number);
                }
            }
            if status == Status::Lost && cluster.lost_at.is_none() {
                cluster.lost_at = Some(now);
            }
        }
        self.outcome.above_late_at_once =
            self.outcome.above_late_at_once.max(self.above_late.len());
    }

    /// When a stopped cluster must be LOST, by the rules in docs/guides/fleet.md: after the third heartbeat
    /// that it could have sent.
    fn latest_lost(&self, cluster: &Cluster) -> u64 {
        // For log time, the step of the clocks is an outage of an hour. Later it loses that hour again.
        let (ahead, back) = CLOCK_CHANGES;
        let step = self.scenario.clocks_change.then_some(ahead..ahead);
        let long = self.gaps.iter().filter(|gap| gap.end - gap.start >= HOUR).cloned().chain(step);
        let mut restarts = long.filter(|gap| gap.end >= cluster.last_heartbeat).peekable();

        let mut expected = cluster.last_heartbeat;
        let mut missed = 0;
        // All elections in that time last less than an interval, so they excuse one heartbeat.
        let mut has_excuse = true;
        while missed < 3 {
            expected += HOUR;
            if let Some(gap) = restarts.next_if(|gap| gap.start <= expected + SLACK + STEP) {
                expected = gap.end;
                missed = 0;
                has_excuse = true;
                continue;
            }

            let is_near = |is_short: bool, margin: u64| {
                let mut gaps = self.gaps.iter().filter(|it| (it.end - it.start < 60) == is_short);
                gaps.any(|gap| gap.start <= expected + margin && expected <= gap.end + margin)
            };
            let is_excused =
                is_near(false, HOUR / 50) || (is_near(true, 5) && std::mem::take(&mut has_excuse));
            missed += u64::from(!is_excused);
        }

        let is_slowed = self.scenario.clocks_change && expected + SLACK > back;
        let deadline = expected + SLACK + if is_slowed { HOUR } else { 0 };
        // Nothing is evaluated during an outage, nor in the first step of a leader.
        let outage = self.gaps.iter().find(|gap| gap.contains(&deadline));
        outage.map_or(deadline, |gap| gap.end) + 2 * STEP
    }

    fn finish(mut self, end: u64) -> Outcome {
        let events = self.state.events().after(0);
        let notified = events.filter(|event| event.severity >= Severity::Warning);
        self.outcome.notifications = notified.count();
        for cluster in &self.clusters {
            let ever = |status: Status| usize::from(cluster.worst >= status);
            self.outcome.late += ever(Status::Late);
            self.outcome.missing += ever(Status::Missing);
            self.outcome.lost += ever(Status::Lost);
            if cluster.stops == u64::MAX {
                continue;
            }
            self.outcome.stopped += 1;
            let silent = cluster.lost_at.unwrap_or(end).saturating_sub(cluster.last_heartbeat);
            let expected = cluster.last_heartbeat + 3 * HOUR + SLACK..=self.latest_lost(cluster);
            self.outcome.slowest = self.outcome.slowest.max(silent / 60);
            self.outcome.stopped_late +=
                usize::from(!cluster.lost_at.is_some_and(|at| expected.contains(&at)));
        }
        self.outcome
    }
}
