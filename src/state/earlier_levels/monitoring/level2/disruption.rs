//! Regions in which most clusters have problems at the same time. The cause is probably the network
//! to this server, so one event replaces the events of the clusters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_log::{Disruption, FleetEventKind, MonitoringRecord, Severity};

use crate::events::{Details, Event};
use crate::fleet::health::counts::ClusterCounts;
use crate::fleet::health::status::Status;
use crate::monitoring::Monitor;
use crate::time::{DurationExt as _, LogTime};

/// Smaller regions are never disrupted.
const CLUSTERS_MIN: u64 = 10;
/// Grace periods with few problems before a disruption ends.
const RECOVERY_PERIODS: u64 = 5;

#[derive(Clone, Debug, Default)]
pub(crate) struct Disruptions {
    by_region: Arc<BTreeMap<String, Disruption>>,
    /// Since when all regions are disrupted; zero = they are not.
    fleet: LogTime,
}

#[derive(Clone, Copy, Debug, Default)]
struct RegionCounts {
    clusters: u64,
    /// The clusters that should send heartbeats. A cluster that is silent during its maintenance
    /// shows nothing about the network.
    expected: u64,
    problems: u64,
}

impl RegionCounts {
    fn is_disrupted(self) -> bool {
        self.expected >= CLUSTERS_MIN && self.problems > self.expected / 2
    }

    fn is_recovered(self) -> bool {
        self.clusters < CLUSTERS_MIN
            || self.problems == 0
            || self.problems.saturating_mul(10) < self.expected.saturating_mul(3)
    }
}

impl Disruptions {
    pub(crate) fn is_disrupted(&self, region: &str) -> bool {
        self.by_region.contains_key(region)
    }

    /// Since when all regions are disrupted.
    pub(crate) fn fleet(&self) -> Option<LogTime> {
        (self.fleet != LogTime::NEVER).then_some(self.fleet)
    }

    pub(crate) fn load(record: &MonitoringRecord) -> Disruptions {
        let regions = record.disruptions.iter();
        Disruptions {
            by_region: Arc::new(regions.map(|it| (it.region.clone(), it.clone())).collect()),
            fleet: record.fleet_disrupted(),
        }
    }

    pub(crate) fn records(&self) -> (Vec<Disruption>, u64) {
        (self.by_region.values().cloned().collect(), self.fleet.as_micros())
    }
}

impl Monitor<'_> {
    /// Starts and ends disruptions. Returns whether a disruption ended: then the remaining problems
    /// must be notified.
    pub(crate) fn update_disruptions_at_level_2(&mut self, now: LogTime) -> bool {
        let counts = self.fleet.counts.clone();
        let regions = count_by_region(&counts);

        let mut events = Vec::new();
        let mut disruptions = self.monitoring.level2.disruptions.by_region.as_ref().clone();
        for (region, counts) in &regions {
            if counts.is_disrupted() && !self.monitoring.level2.disruptions.is_disrupted(region) {
                let started = Disruption { region: (*region).to_owned(), ..Disruption::default() }
                    .with_since(now);
                disruptions.insert((*region).to_owned(), started);
                events.push(region_event(FleetEventKind::RegionDisrupted, region, counts.problems));
            }
        }

        let recovery = self.monitoring.grace().times(RECOVERY_PERIODS);
        let mut ended = Vec::new();
        for (region, disruption) in &mut disruptions {
            let counts = regions.get(region.as_str()).copied().unwrap_or_default();
            if !counts.is_recovered() {
                disruption.set_recovering_since(None);
            } else if disruption.recovering_since().is_none() {
                disruption.set_recovering_since(now);
            } else if disruption.recovering_since().is_some_and(|since| now >= since + recovery) {
                ended.push((region.clone(), counts.problems, disruption.since()));
            }
        }
        for (region, problems, since) in &ended {
            disruptions.remove(region);
            let event = region_event(FleetEventKind::RegionRecovered, region, *problems);
            events.push(event.with_duration(now - *since));
        }

        if disruptions != *self.monitoring.level2.disruptions.by_region {
            self.monitoring.level2.disruptions.by_region = Arc::new(disruptions);
        }
        self.update_fleet_disruption(&regions, events, now);
        !ended.is_empty()
    }

    /// Records the `events` of regions, and an event for the fleet if all regions are disrupted.
    /// With only one region, the fleet's event replaces the region's event. Small regions do not
    /// count, but they show that one large region is not the whole fleet.
    fn update_fleet_disruption(
        &mut self,
        regions: &BTreeMap<&str, RegionCounts>,
        mut events: Vec<Event>,
        now: LogTime,
    ) {
        let large = regions.iter().filter(|(_, it)| it.clusters >= CLUSTERS_MIN);
        let large: Vec<&str> = large.map(|(region, _)| *region).collect();
        let is_fleet = large.len() > 1 || (large.len() == 1 && regions.len() == 1);
        let is_disrupted =
            is_fleet && large.iter().all(|it| self.monitoring.level2.disruptions.is_disrupted(it));

        if is_disrupted != self.monitoring.level2.disruptions.fleet().is_some() {
            let kind = if is_disrupted {
                FleetEventKind::FleetDisrupted
            } else {
                FleetEventKind::FleetRecovered
            };
            let problems = regions.values().map(|it| it.problems).sum();
            let duration = if is_disrupted {
                Duration::ZERO
            } else {
                now - self.monitoring.level2.disruptions.fleet
            };
            if regions.len() <= 1 {
                events.clear();
            }
            events.push(region_event(kind, "", problems).with_duration(duration));
            self.monitoring.level2.disruptions.fleet =
                if is_disrupted { now } else { LogTime::NEVER };
        }

        for event in events {
            self.record_event(event);
        }
    }
}

fn count_by_region(counts: &ClusterCounts) -> BTreeMap<&str, RegionCounts> {
    let mut regions: BTreeMap<&str, RegionCounts> = BTreeMap::new();
    for (region, _, group) in counts.groups() {
        let region = regions.entry(region).or_default();
        region.clusters += group.total();
        let working = group.by_status().filter(|(status, _)| *status < Status::Late);
        region.expected += working.map(|(_, count)| count).sum::<u64>() + group.problems;
        region.problems += group.problems;
    }
    regions
}

fn region_event(kind: FleetEventKind, region: &str, troubled: u64) -> Event {
    let is_start = matches!(kind, FleetEventKind::RegionDisrupted | FleetEventKind::FleetDisrupted);
    let severity = if is_start { Severity::Critical } else { Severity::Info };
    let details = Details::Disruption { kind, troubled, total: None, problem: None };
    Event::of_region(region, details).with_severity(severity)
}
