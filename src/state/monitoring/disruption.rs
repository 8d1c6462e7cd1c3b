//! Regions in which most clusters have problems at the same time. The cause is probably the network
//! to this server. The incident is a hint at that cause, and replaces none of the clusters.

use std::collections::BTreeMap;

use muster_log::{FleetEvent, FleetEventKind, IncidentKind, Severity};

use crate::monitoring::Monitoring;
use crate::monitoring::counts::ClusterCounts;
use crate::monitoring::disconnection::region_event;

/// Smaller regions are never disrupted.
const CLUSTERS_MIN: u64 = 10;
/// Grace periods with few problems before a disruption ends.
const RECOVERY_PERIODS: u64 = 5;

#[derive(Clone, Copy, Debug, Default)]
struct Share {
    clusters: u64,
    problems: u64,
}

impl Share {
    /// The maintenance of a few clusters does not end a disruption that `is_open`.
    fn is_disrupted(self, is_open: bool) -> bool {
        (is_open || self.clusters >= CLUSTERS_MIN) && self.problems > self.clusters / 2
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
        // One large region is not the fleet, if others work.
        let worst = regions.values().max_by_key(|it| it.problems).copied().unwrap_or_default();
        let others = all.clusters - worst.clusters;
        let problems = all.problems - worst.problems;
        let is_open = self.incidents.find_open(IncidentKind::FleetDisrupted, "").is_some();
        let is_fleet = all.is_disrupted(is_open) && (others == 0 || problems > others / 2);
        self.update_disruption(IncidentKind::FleetDisrupted, "", all, is_fleet);

        let is_fleet = self.incidents.find_open(IncidentKind::FleetDisrupted, "").is_some();
        let kind = IncidentKind::RegionDisrupted;
        let open: Vec<String> = self.incidents.open_of(kind).map(|it| it.subject.clone()).collect();
        regions.retain(|region, it| {
            (!is_fleet && it.is_disrupted(false)) || open.iter().any(|it| it == region)
        });
        for region in &open {
            regions.entry(region).or_default();
        }
        for (region, share) in regions {
            self.update_disruption(kind, region, share, share.is_disrupted(true));
        }
    }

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
        let calm_for = self.incidents.set_calm(kind, region, !is_disrupted, self.now());
        if is_disrupted {
            self.raise(kind, region, event(start), None);
        } else if calm_for >= self.grace().saturating_mul(RECOVERY_PERIODS) {
            self.resolve(kind, region, event(end));
        }
    }
}
