//! The clusters, the receivers and all faults of one seed. Times are seconds since the start.

use std::fmt;
use std::ops::Range;

use muster_log::{ReceiverKind, Severity};

use crate::random::SeededRng;

pub(super) const MINUTE: u64 = 60;
/// From then on, everything works.
pub(super) const FAULTS_END: u64 = 60 * MINUTE;
/// Each has one replica.
pub(super) const REGIONS: [&str; 3] = ["ap", "eu", "us"];

/// Until then, all clusters have sent heartbeats.
const FAULTS_START: u64 = 2 * MINUTE;
const TEAMS: [&str; 2] = ["data", "web"];

#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) clusters: Vec<Cluster>,
    pub(super) receivers: Vec<Receiver>,
    /// What operators do, ordered by start.
    pub(super) silences: Vec<(Range<u64>, Silence)>,
    /// When operators acknowledge all incidents within seconds.
    pub(super) acknowledging: Range<u64>,
    /// Of the whole group.
    pub(super) outages: Vec<Range<u64>>,
    /// Ordered, without overlaps.
    elections: Vec<Range<u64>>,
    /// When the replica of a region is stopped.
    pub(super) stopped_replica: (Range<u64>, &'static str),
}

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) id: String,
    pub(super) region: &'static str,
    pub(super) team: &'static str,
    pub(super) is_production: bool,
    pub(super) stops: Vec<Range<u64>>,
}

#[derive(Debug)]
pub(super) struct Receiver {
    pub(super) name: &'static str,
    pub(super) kind: ReceiverKind,
    pub(super) min_severity: Severity,
    pub(super) region: Option<&'static str>,
    pub(super) team: Option<&'static str>,
    failures: Vec<(Range<u64>, Failure)>,
    /// Its filter refuses each message about this cluster, until the end of the faults.
    pub(super) filtered: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Down,
    /// It answers with `Retry-After`.
    Throttled,
    Rejecting,
    /// It accepts messages, but its answers are lost.
    Unanswered,
}

/// Why problems open no incident. The numbers are positions of clusters.
#[derive(Clone, Copy, Debug)]
pub(super) enum Silence {
    Muted(usize),
    Maintenance(usize),
    /// Work on the network: the clusters keep running, but do not reach Muster.
    RegionMaintenance(&'static str),
}

impl Scenario {
    pub(super) fn new(seed: u64, clusters: usize) -> Scenario {
        let rng = &mut SeededRng::stream(seed, "alerts scenario");
        let mut clusters: Vec<_> = (0..clusters).map(|number| Cluster::new(rng, number)).collect();
        // A mass loss: of a region, or of most of the fleet.
        let loss = period(rng, 5 * MINUTE, 40 * MINUTE);
        let region = maybe(rng, &REGIONS);
        for cluster in &mut clusters {
            if region.is_none_or(|it| it == cluster.region) && rng.permille(850) {
                cluster.stops.push(loss.clone());
            }
        }

        let mut silences = Vec::new();
        for number in 0..clusters.len() {
            for silence in [Silence::Muted(number), Silence::Maintenance(number)] {
                if rng.permille(80) {
                    silences.push((period(rng, MINUTE, 50 * MINUTE), silence));
                }
            }
        }
        if let Some(region) = maybe(rng, &REGIONS) {
            silences.push((period(rng, MINUTE, 20 * MINUTE), Silence::RegionMaintenance(region)));
        }
        silences.sort_by_key(|(time, _)| time.start);

        let kinds = [
            ("webhook", ReceiverKind::Webhook),
            ("slack", ReceiverKind::Slack),
            ("pagerduty", ReceiverKind::Pagerduty),
            ("alertmanager", ReceiverKind::Alertmanager),
        ];
        let lost =
            clusters.iter().find(|cluster| cluster.is_production && cluster.stops.contains(&loss));
        let receivers = kinds.map(|(name, kind)| Receiver {
            filtered: match lost {
                Some(cluster) if rng.coin() => Some(cluster.id.clone()),
                _ => None,
            },
            ..Receiver::new(rng, name, kind)
        });
        let acknowledging = period(rng, 20 * MINUTE, 50 * MINUTE);
        add_spreading_loss(seed, &mut clusters, acknowledging.start);
        Scenario {
            clusters,
            receivers: receivers.into(),
            acknowledging,
            silences,
            outages: vec![period(rng, 10, 90), period(rng, MINUTE, 12 * MINUTE)],
            elections: elections(rng),
            stopped_replica: (period(rng, MINUTE, 40 * MINUTE), any(rng, &REGIONS)),
        }
    }

    pub(super) fn is_down(&self, now: u64) -> bool {
        self.outages.iter().any(|it| it.contains(&now))
    }

    pub(super) fn has_leader(&self, now: u64) -> bool {
        let next = self.elections.get(self.elections.partition_point(|it| it.end <= now));
        !self.is_down(now) && next.is_none_or(|it| it.start > now)
    }

    pub(super) fn stopped_region(&self, now: u64) -> Option<&'static str> {
        let (time, region) = &self.stopped_replica;
        time.contains(&now).then_some(*region)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for receiver in &self.receivers {
            writeln!(f, "{receiver:?}")?;
        }
        writeln!(f, "outages: {:?}\nstopped replica: {:?}", self.outages, self.stopped_replica)?;
        write!(f, "elections: {:?}\nsilences: {:?}", self.elections, self.silences)
    }
}

impl Cluster {
    fn new(rng: &mut SeededRng, number: usize) -> Cluster {
        let mut stops = Vec::new();
        if rng.permille(250) {
            stops.push(period(rng, MINUTE, 50 * MINUTE));
        }
        if rng.permille(80) {
            let flapping = period(rng, 15 * MINUTE, 50 * MINUTE);
            let mut start = flapping.start;
            while start < flapping.end {
                let end = flapping.end.min(start + rng.between(MINUTE, 5 * MINUTE));
                stops.push(start..end);
                start = end + rng.between(MINUTE, 3 * MINUTE);
            }
        }
        Cluster {
            id: format!("cluster-{number}"),
            region: any(rng, &REGIONS),
            team: any(rng, &TEAMS),
            is_production: rng.permille(300),
            stops,
        }
    }

    pub(super) fn is_stopped(&self, now: u64) -> bool {
        self.stops.iter().any(|it| it.contains(&now))
    }
}

impl Receiver {
    fn new(rng: &mut SeededRng, name: &'static str, kind: ReceiverKind) -> Receiver {
        let all = [Failure::Down, Failure::Throttled, Failure::Rejecting, Failure::Unanswered];
        let mut failures = Vec::new();
        for failure in all {
            if rng.coin() {
                failures.push((period(rng, 10, 12 * MINUTE), failure));
            }
        }
        let severities = [Severity::Info, Severity::Warning, Severity::Critical];
        let is_limited = rng.permille(400);

        let min_severity = rng.pick(&severities).unwrap_or(Severity::Info);
        let region = maybe(rng, &REGIONS);
        let team = maybe(rng, &TEAMS);
        Receiver {
            name,
            kind,
            min_severity,
            region: if is_limited { region } else { None },
            team: if is_limited { team } else { None },
            failures,
            filtered: None,
        }
    }

    pub(super) fn failure(&self, now: u64) -> Option<Failure> {
        self.failures.iter().find(|(time, _)| time.contains(&now)).map(|(_, failure)| *failure)
    }

    /// Whether it must hear of the loss of this cluster.
    pub(super) fn matches(&self, cluster: &Cluster) -> bool {
        (cluster.is_production || self.min_severity < Severity::Critical)
            && self.region.is_none_or(|it| it == cluster.region)
            && self.filtered.as_ref() != Some(&cluster.id)
            && self.team.is_none_or(|it| it == cluster.team)
    }
}

/// Stops too few clusters for a disruption, one after the other, so that their incidents are grouped while
/// operators acknowledge them.
fn add_spreading_loss(seed: u64, clusters: &mut [Cluster], start: u64) {
    let rng = &mut SeededRng::stream(seed, "spreading loss");
    let end = FAULTS_END.min(start + 18 * MINUTE);
    for cluster in clusters {
        let stop = start + rng.below(3 * MINUTE)..end;
        if rng.permille(200) && !stop.is_empty() {
            cluster.stops.push(stop);
        }
    }
}

/// A new leader every few minutes, and for a while every few seconds.
fn elections(rng: &mut SeededRng) -> Vec<Range<u64>> {
    let unstable = period(rng, 5 * MINUTE, 40 * MINUTE);
    let mut elections = Vec::new();
    let mut start = FAULTS_START;
    while start < FAULTS_END {
        let end = FAULTS_END.min(start + rng.between(1, 3));
        elections.push(start..end);
        let longest = if unstable.contains(&end) { 12 } else { 4 * MINUTE };
        start = end + rng.between(3, longest);
    }
    elections
}

fn period(rng: &mut SeededRng, shortest: u64, longest: u64) -> Range<u64> {
    let duration = rng.between(shortest, longest);
    let start = rng.between(FAULTS_START, FAULTS_END - duration);
    start..start + duration
}

fn any(rng: &mut SeededRng, names: &[&'static str]) -> &'static str {
    rng.pick(names).unwrap_or_default()
}

fn maybe(rng: &mut SeededRng, names: &[&'static str]) -> Option<&'static str> {
    let name = rng.pick(names)?;
    rng.coin().then_some(name)
}
