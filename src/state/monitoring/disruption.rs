//! Regions in which most clusters have problems at the same time. The cause is probably the network
//! to this server. The incident hints at that cause, and the clusters still get their own incidents.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{FleetEvent, FleetEventKind, IncidentKind, Severity};

use crate::monitoring::Monitoring;
use crate::monitoring::counts::ClusterCounts;
use crate::monitoring::disconnection::region_event;

/// Smaller regions are never disrupted.
const CLUSTERS_MIN: u64 = 10;
/// Grace periods with few problems before a disruption ends.
const RECOVERY_PERIODS: u64 = 5;

/// How many watched clusters there are, and how many of them have problems.
#[derive(Clone, Copy, Debug, Default)]
struct Share {
    clusters: u64,
    problems: u64,
}

impl Share {
    fn is_majority(self) -> bool {
        self.problems > self.clusters / 2
    }

    /// Only the start needs a minimum size, so the maintenance of a few clusters ends no disruption.
    fn starts_disruption(self) -> bool {
        self.clusters >= CLUSTERS_MIN && self.is_majority()
    }
}

impl Monitoring {
    pub(super) fn update_disruption_incidents(&mut self, counts: &ClusterCounts) {
        let mut regions = BTreeMap::<&str, Share>::new();
        let mut all = Share::default();
        for (region, _, group) in counts.groups() {
            for share in [regions.entry(region).or_default(), &mut all] {
                share.clusters += group.watched;
                share.problems += group.watched_problems;
            }
        }

        let worst = regions.values().max_by_key(|it| it.problems).copied().unwrap_or_default();
        self.update_fleet_incident(all, worst);
        self.update_region_incidents(&regions);
    }

    fn has_fleet_incident(&self) -> bool {
        self.incidents.find_open(IncidentKind::FleetDisrupted, "").is_some()
    }

    fn update_fleet_incident(&mut self, all: Share, worst_region: Share) {
        // One large region does not disrupt the fleet while the other regions work.
        let others = Share {
            clusters: all.clusters - worst_region.clusters,
            problems: all.problems - worst_region.problems,
        };
        let is_widespread = others.clusters == 0 || others.is_majority();
        let has_enough_problems =
            if self.has_fleet_incident() { all.is_majority() } else { all.starts_disruption() };

        let is_disrupted = has_enough_problems && is_widespread;
        self.update_disruption(IncidentKind::FleetDisrupted, "", all, is_disrupted);
    }

    /// Updates the open incidents of regions. New ones open only while the fleet has no incident.
    fn update_region_incidents(&mut self, regions: &BTreeMap<&str, Share>) {
        let kind = IncidentKind::RegionDisrupted;
        let mut affected: BTreeSet<String> =
            self.incidents.open_of(kind).map(|incident| incident.subject.clone()).collect();
        if !self.has_fleet_incident() {
            let starting = regions.iter().filter(|(_, share)| share.starts_disruption());
            affected.extend(starting.map(|(region, _)| (*region).to_owned()));
        }

        for region in &affected {
            let share = regions.get(region.as_str()).copied().unwrap_or_default();
            self.update_disruption(kind, region, share, share.is_majority());
        }
    }

    /// Opens an incident at once, but resolves it only after [`RECOVERY_PERIODS`] without the problem.
    fn update_disruption(
        &mut self,
        kind: IncidentKind,
        region: &str,
        share: Share,
        is_disrupted: bool,
    ) {
        let (start, end) = if kind == IncidentKind::FleetDisrupted {
            (FleetEventKind::FleetDisrupted, FleetEventKind::FleetRecovered)
        } else {
            (FleetEventKind::RegionDisrupted, FleetEventKind::RegionRecovered)
        };
        let event = |kind| FleetEvent {
            count: share.problems,
            current: share.clusters.to_string(),
            ..region_event(kind, Severity::Critical, region)
        };

        if is_disrupted {
            self.incidents.end_calm(kind, region);
            self.raise(kind, region, event(start), None);
            return;
        }

        let calm_us = self.incidents.mark_calm(kind, region, self.now());
        if calm_us >= self.grace().saturating_mul(RECOVERY_PERIODS) {
            self.resolve(kind, region, event(end));
        }
    }
}
