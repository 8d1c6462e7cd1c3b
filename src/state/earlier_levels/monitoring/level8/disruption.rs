//! Regions, or the whole fleet, in which most clusters have problems at the same time. They probably have
//! one cause, such as the network to this server or their common issuer. The clusters still get their own
//! incidents, which share the page of the disruption.
//!
//! Absence starts a disruption at once. Reported failures start one only when the outage of one of the
//! clusters is confirmed, so that restarting all of them, as in an upgrade, notifies nobody.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{FleetEventKind, IncidentKind, Severity};

use crate::events::{Details, Event, non_empty};
use crate::fleet::health::alarm::Alarm;
use crate::fleet::health::counts::{CountedBy, GroupCounts};
use crate::fleet::health::timeline::Liveness;
use crate::fleet::{Cluster, OWN_ID};
use crate::incidents::new_incident;
use crate::level::Feature;
use crate::monitoring::Monitor;
use crate::time::DurationExt as _;

/// Smaller regions are never disrupted.
const CLUSTERS_MIN: u64 = 10;
/// Grace periods with few problems before a disruption ends.
const RECOVERY_PERIODS: u64 = 5;

/// How many watched clusters there are, and how many of them have problems.
#[derive(Clone, Copy, Debug, Default)]
struct Share {
    clusters: u64,
    absent: u64,
    failing: u64,
    /// The outage of one of them has just been confirmed.
    has_confirmation: bool,
}

impl Share {
    fn add(&mut self, group: &GroupCounts, has_timelines: bool) {
        self.clusters += group.watched;
        if has_timelines {
            self.absent += group.watched_absent;
            self.failing += group.watched_failing;
        } else {
            self.absent += group.watched_problems;
        }
    }

    /// Removes a cluster that was added with its group.
    fn remove(&mut self, cluster: &CountedBy) {
        if cluster.is_watched() {
            self.clusters -= 1;
            self.absent -= u64::from(cluster.liveness == Liveness::Absent);
            self.failing -= u64::from(cluster.liveness.failure().is_some());
        }
    }

    fn problems(self) -> u64 {
        self.absent + self.failing
    }

    fn is_majority(self) -> bool {
        self.problems() > self.clusters / 2
    }

    /// Only the start needs a minimum size, so the maintenance of a few clusters ends no disruption.
    fn starts_disruption(self) -> bool {
        let counted = if self.has_confirmation { self.problems() } else { self.absent };
        self.clusters >= CLUSTERS_MIN && counted > self.clusters / 2
    }
}

impl Monitor<'_> {
    /// `confirmed` is the cluster whose outage has just been confirmed, if that is the occasion.
    pub(crate) fn update_disruptions_at_level_8(&mut self, confirmed: Option<&str>) {
        let has_timelines = self.entry.has(Feature::Timelines);
        let confirmed_region = confirmed.and_then(|id| self.fleet.get(id)).map(Cluster::region);

        let mut regions = BTreeMap::<String, Share>::new();
        let mut all = Share { has_confirmation: confirmed.is_some(), ..Share::default() };
        for (region, _, group) in self.fleet.counts.groups() {
            let share = regions.entry(region.to_owned()).or_default();
            share.has_confirmation = confirmed_region == Some(region);
            share.add(group, has_timelines);
            all.add(group, has_timelines);
        }

        let own = self.fleet.get(OWN_ID).filter(|cluster| cluster.is_own_registration(OWN_ID));
        if has_timelines && let Some(own) = own.map(Cluster::counted_by) {
            all.remove(&own);
            regions.entry(own.region.as_ref().to_owned()).or_default().remove(&own);
        }

        let worst = regions.values().max_by_key(|it| it.problems()).copied().unwrap_or_default();
        self.update_fleet_incident(all, worst);
        self.update_region_incidents(&regions);
    }

    fn has_fleet_incident(&self) -> bool {
        self.incidents.find_open_of_group(IncidentKind::FleetDisrupted).is_some()
    }

    fn update_fleet_incident(&mut self, all: Share, worst_region: Share) {
        // One large region does not disrupt the fleet while the other regions work.
        let others = Share {
            clusters: all.clusters - worst_region.clusters,
            absent: all.absent - worst_region.absent,
            failing: all.failing - worst_region.failing,
            has_confirmation: false,
        };
        let is_widespread = others.clusters == 0 || others.is_majority();
        let has_enough_problems =
            if self.has_fleet_incident() { all.is_majority() } else { all.starts_disruption() };

        let is_disrupted = has_enough_problems && is_widespread;
        self.update_disruption_at_level_8(IncidentKind::FleetDisrupted, "", all, is_disrupted);
    }

    /// Updates the open incidents of regions. New ones open only while the fleet has no incident.
    fn update_region_incidents(&mut self, regions: &BTreeMap<String, Share>) {
        let kind = IncidentKind::RegionDisrupted;
        let open = self.incidents.open_of(kind);
        let mut affected: BTreeSet<String> = open.map(|it| it.subject.clone()).collect();
        if !self.has_fleet_incident() {
            let starting = regions.iter().filter(|(_, share)| share.starts_disruption());
            affected.extend(starting.map(|(region, _)| region.clone()));
        }

        for region in &affected {
            let share = regions.get(region).copied().unwrap_or_default();
            self.update_disruption_at_level_8(kind, region, share, share.is_majority());
        }
    }

    /// Opens an incident at once, but resolves it only after [`RECOVERY_PERIODS`] without the problem.
    fn update_disruption_at_level_8(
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
        let event = |kind, problem| {
            let total = Some(share.clusters);
            let details = Details::Disruption { kind, troubled: share.problems(), total, problem };
            Event::of_region(region, details).with_severity(Severity::Critical)
        };

        if !is_disrupted {
            let calm_time = self.incidents.mark_calm(kind, region, self.entry.time);
            if calm_time >= self.monitoring.grace().times(RECOVERY_PERIODS) {
                self.incident_handler().resolve(kind, region, event(end, None));
            }
            return;
        }

        let mut problem = None;
        let is_new = self.incidents.find_open(kind, region).is_none();
        if is_new && share.failing > share.absent {
            let region = (kind == IncidentKind::RegionDisrupted).then_some(region);
            problem = non_empty(&self.fleet.most_common_problem(region));
        }
        self.incidents.end_calm(kind, region);
        self.incident_handler().raise(kind, region, event(start, problem), None);
    }

    /// The page that a cluster shares with an open disruption, if it had stopped working when that began.
    /// A warning has another page, so that its escalation still notifies.
    pub(crate) fn disruption_page_at_level_8(
        &self,
        cluster: &Cluster,
        event: &Event,
        is_new_trouble: bool,
    ) -> Option<String> {
        if is_new_trouble {
            return None;
        }
        // A less severe event opens a new incident.
        let severity = event.severity;
        let new = new_incident(
            IncidentKind::ClusterUnheard,
            &event.subject,
            event,
            Some(cluster),
            &self.fleet.arrivals,
        );
        let open = self.incidents.find_open(IncidentKind::ClusterUnheard, &event.subject);
        let incident = open.filter(|it| it.severity() <= severity).map_or(&new, AsRef::as_ref);

        let of_fleet = self.incidents.find_open_of_group(IncidentKind::FleetDisrupted);
        let of_region = self.incidents.find_open(IncidentKind::RegionDisrupted, &incident.region);
        let disruption = of_region.or(of_fleet)?;
        // A cluster that stays down while most others are back has a cause of its own.
        let is_over = disruption.calm_since.is_some();
        if is_over || incident.last_seen.is_none_or(|seen| seen > disruption.opened()) {
            return None;
        }

        let page = &disruption.updates.first()?.page;
        Some(if severity == Severity::Critical { page.clone() } else { format!("{page}-warning") })
    }

    pub(crate) fn follow_alarm_at_level_8(&mut self, id: &str, newly_confirmed: Option<Alarm>) {
        if newly_confirmed.is_some() {
            self.update_disruptions_at_level_8(Some(id));
        }
    }
}
