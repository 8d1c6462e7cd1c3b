//! Shows the notified problems as incidents, for everything that reads the state.

use std::sync::Arc;

use crate::incidents::{Incident, IncidentUpdate};
use muster_log::{FleetEvent, FleetEventKind, IncidentChange, IncidentKind, Severity};

use crate::fleet::Cluster;
use crate::fleet::health::status::Status;
use crate::incidents::new_incident;
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::monitoring::muster_health::disconnection::region_event;
use crate::{LogTime, State};

impl State {
    /// The open incidents, oldest first. At feature level 2, they have the ID 0, are not ordered,
    /// and are not addressed to any receiver.
    pub fn open_incidents(&self) -> impl Iterator<Item = Arc<Incident>> {
        let problems = (!self.has(Feature::Incidents)).then(|| self.problems_at_level_2());
        self.incidents().open().cloned().chain(problems.into_iter().flatten().map(Arc::new))
    }

    /// The disrupted regions, at any feature level.
    pub fn disrupted_regions(&self) -> impl Iterator<Item = &str> {
        let open = self.incidents().open_of(IncidentKind::RegionDisrupted);
        let at_level_2 = self.monitoring.level2.disruptions.regions().map(|(region, _)| region);
        open.map(|it| it.subject.as_str()).chain(at_level_2)
    }

    /// Whether the whole fleet is disrupted, at any feature level.
    pub fn is_fleet_disrupted(&self) -> bool {
        self.incidents().find_open(IncidentKind::FleetDisrupted, "").is_some()
            || self.monitoring.level2.disruptions.fleet().is_some()
    }

    fn problems_at_level_2(&self) -> impl Iterator<Item = Incident> {
        use FleetEventKind as Event;
        let monitoring = &self.monitoring;
        let arrivals = &self.fleet.arrivals;
        let critical = move |kind, event, (region, since): (&str, LogTime)| {
            let event = region_event(event, Severity::Critical, region);
            opened(new_incident(kind, region, &event, None, arrivals), event, since)
        };

        let quarantine = self.quarantine.since().map(move |since| {
            critical(IncidentKind::Quarantine, Event::RestoreQuarantined, ("", since))
        });
        let fleet = monitoring.level2.disruptions.fleet();
        // A disruption of the fleet replaces the disruptions of its regions.
        let regions =
            if fleet.is_none() { Some(monitoring.level2.disruptions.regions()) } else { None };
        let regions = regions
            .into_iter()
            .flatten()
            .map(move |it| critical(IncidentKind::RegionDisrupted, Event::RegionDisrupted, it));
        let fleet = fleet.map(move |since| {
            critical(IncidentKind::FleetDisrupted, Event::FleetDisrupted, ("", since))
        });
        let disconnected = monitoring.disconnected_regions().map(move |it| {
            critical(IncidentKind::RegionDisconnected, Event::RegionDisconnected, it)
        });

        let unhealthy = self.fleet.counts().unhealthy_after(None);
        let clusters = unhealthy.take_while(|(status, _)| *status >= Status::Missing);
        let clusters = clusters.filter_map(move |(_, id)| {
            let cluster = self.fleet.get(id).filter(|it| it.health.alerted)?;
            let kind = IncidentKind::ClusterUnheard;
            let event = self.evaluator().problem_event(id, cluster)?;
            Some(opened(
                new_incident(kind, id, &event, Some(cluster), arrivals),
                event,
                cluster.health.since,
            ))
        });

        quarantine.into_iter().chain(fleet).chain(regions).chain(disconnected).chain(clusters)
    }
}

fn opened(incident: Incident, event: FleetEvent, since: LogTime) -> Incident {
    let update = IncidentUpdate::new(IncidentChange::Opened, event.with_time(since));
    Incident { updates: vec![update], ..incident }
}

impl Evaluator<'_> {
    /// The event that describes the absence of a cluster.
    pub(crate) fn problem_event(self, id: &str, cluster: &Cluster) -> Option<FleetEvent> {
        let (event, severity) = self.unheard_problem(id, cluster)?;
        let event = self.fact(event, id, cluster, cluster.health.status);
        Some(FleetEvent { severity: severity.into(), ..event })
    }
}
