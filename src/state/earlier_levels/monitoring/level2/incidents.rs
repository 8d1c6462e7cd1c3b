//! Shows the notified problems as incidents, for everything that reads the state.

use std::sync::Arc;

use crate::events::{Details, Event};
use crate::incidents::{Incident, IncidentUpdate};
use muster_log::{FleetEventKind, IncidentChange, IncidentKind, Severity};

use crate::fleet::Cluster;
use crate::fleet::health::status::Status;
use crate::incidents::new_incident;
use crate::level::Feature;
use crate::monitoring::Evaluator;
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
        self.incidents().find_open_of_group(IncidentKind::FleetDisrupted).is_some()
            || self.monitoring.level2.disruptions.fleet().is_some()
    }

    fn problems_at_level_2(&self) -> impl Iterator<Item = Incident> {
        let monitoring = &self.monitoring;
        let arrivals = &self.fleet.arrivals;
        let critical = move |kind, details: Details, (region, since): (&str, LogTime)| {
            let event = Event::of_region(region, details).with_severity(Severity::Critical);
            opened(new_incident(kind, region, &event, None, arrivals), event, since)
        };

        let disruption =
            |kind| Details::Disruption { kind, troubled: 0, total: None, problem: None };

        let quarantine = self.quarantine.since().map(move |since| {
            critical(IncidentKind::Quarantine, Details::Quarantined { witness: None }, ("", since))
        });
        let fleet = monitoring.level2.disruptions.fleet();
        // A disruption of the fleet replaces the disruptions of its regions.
        let regions =
            if fleet.is_none() { Some(monitoring.level2.disruptions.regions()) } else { None };
        let regions = regions.into_iter().flatten().map(move |it| {
            critical(IncidentKind::RegionDisrupted, disruption(FleetEventKind::RegionDisrupted), it)
        });
        let fleet = fleet.map(move |since| {
            critical(
                IncidentKind::FleetDisrupted,
                disruption(FleetEventKind::FleetDisrupted),
                ("", since),
            )
        });
        let disconnected = monitoring.disconnected_regions().map(move |it| {
            critical(
                IncidentKind::RegionDisconnected,
                FleetEventKind::RegionDisconnected.into(),
                it,
            )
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

fn opened(incident: Incident, event: Event, since: LogTime) -> Incident {
    let update = IncidentUpdate::new(IncidentChange::Opened, Event { time: since, ..event });
    Incident { updates: vec![update], ..incident }
}

impl Evaluator<'_> {
    /// The event that describes the absence of a cluster.
    pub(crate) fn problem_event(self, id: &str, cluster: &Cluster) -> Option<Event> {
        let (event, severity) = self.unheard_problem(id, cluster)?;
        let event = self.fact(event, id, cluster, cluster.health.status);
        Some(event.with_severity(severity))
    }
}
