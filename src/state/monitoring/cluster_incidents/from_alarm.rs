//! Keeps the incident of a cluster equal to its alarm.
//!
//! The incident always names the current problem, but notifies again only if it becomes more
//! severe, if the cluster becomes LOST, or for a trouble that is new to the incident.

use crate::incidents::Incident;
use muster_log::{FleetEvent, FleetEventKind as Kind, IncidentKind, Severity};
use muster_types::component::Component;

use super::facts::take;
use crate::events::cluster_event;
use crate::fleet::Cluster;
use crate::fleet::health::alarm::{Alarm, Trouble};
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::Liveness;
use crate::incidents::changes::Start;
use crate::incidents::resolution;
use crate::level::Feature;
use crate::monitoring::Monitor;

const INCIDENT: IncidentKind = IncidentKind::ClusterUnheard;

impl Monitor<'_> {
    /// Opens, changes or resolves the incident. If one of the `facts` describes that change, it is
    /// removed and becomes the event of the update.
    pub(crate) fn update_alarm_incident(
        &mut self,
        id: &str,
        cluster: &Cluster,
        is_silenced: bool,
        facts: &mut Vec<FleetEvent>,
    ) {
        if !self.entry.has(Feature::Timelines) {
            return self.update_unheard_incident_at_level_7(id, cluster, is_silenced, facts);
        }

        match cluster.health.alarm() {
            Some(alarm) if !is_silenced => self.raise_alarm(id, cluster, alarm, facts),
            Some(_) | None => self.end_alarm(id, cluster, facts),
        }
    }

    fn raise_alarm(
        &mut self,
        id: &str,
        cluster: &Cluster,
        alarm: Alarm,
        facts: &mut Vec<FleetEvent>,
    ) {
        let problem = self.alarm_event(id, cluster, alarm);
        let open = self.incidents.find_open(INCIDENT, id).cloned();
        let is_new_trouble = open.as_ref().is_some_and(|it| is_new(it, alarm.trouble));
        let notifies =
            open.as_ref().is_none_or(|it| is_new_trouble || is_worse(it, &problem, alarm));

        let is_up = cluster.health.timeline().liveness() == Liveness::Up && !cluster.health.overdue;
        if notifies {
            let fact = take(facts, &[problem.kind()]).unwrap_or(problem);
            let event = FleetEvent { severity: alarm.severity(cluster.tier()).into(), ..fact };
            let shared_page = self.shared_page(cluster, &event, is_new_trouble);
            let start =
                Start { cluster: Some(cluster), has_new_trouble: is_new_trouble, shared_page };
            self.incident_handler().raise_again(INCIDENT, id, event, start);
            self.note_troubles(id, cluster, alarm);
            if let Some(start) = self.evaluator().recorded_outage_start(cluster) {
                self.incidents.note_outage_start(id, start);
            }
        } else if let Some(incident) = &open
            && !is_up
        {
            self.incidents.note_problem(incident.id, problem);
        }

        if is_up {
            self.incidents.mark_calm(INCIDENT, id, self.entry.time);
        } else {
            self.incidents.end_calm(INCIDENT, id);
        }
        // Receivers learn of the recovery when the cluster is stable.
        for fact in facts.iter_mut().filter(|fact| fact.kind() == Kind::ClusterRecovered) {
            fact.set_severity(Severity::None);
        }
    }

    fn shared_page(
        &self,
        cluster: &Cluster,
        event: &FleetEvent,
        is_new_trouble: bool,
    ) -> Option<String> {
        if !self.entry.has(Feature::ElapsedDowntime) {
            return self.disruption_page_at_level_8(cluster, event, is_new_trouble);
        }
        self.disruption_page(cluster, event.severity())
    }

    /// The event that opens or escalates the incident.
    fn alarm_event(&self, id: &str, cluster: &Cluster, alarm: Alarm) -> FleetEvent {
        let mut event = self.outage_fact(id, cluster);
        event.set_severity(alarm.severity(cluster.tier()));
        if !self.entry.has(Feature::ElapsedDowntime) {
            return event;
        }

        let health = &cluster.health;
        if event.kind() == Kind::ClusterDown && health.timeline().liveness() == Liveness::Absent {
            // Short absences have added up, and nobody has reported that the cluster is down.
            event = FleetEvent {
                kind: Kind::ClusterMissing.into(),
                current: Status::Missing.name().to_owned(),
                severity: event.severity,
                ..self.evaluator().fact(Kind::ClusterLate, id, cluster, health.status)
            };
        }
        event.with_time(self.entry.time)
    }

    /// The type of the event follows from the state, so that receivers get `ClusterMissing` and
    /// `ClusterLost` whatever the cause is.
    fn outage_fact(&self, id: &str, cluster: &Cluster) -> FleetEvent {
        let health = &cluster.health;
        let is_down = matches!(health.timeline().liveness(), Liveness::Down(_));
        let kind = match health.status {
            Status::Lost => Kind::ClusterLost,
            Status::Pending => Kind::ClusterSilent,
            _ if health.overdue && !is_down => Kind::ClusterUnobserved,
            Status::Missing => Kind::ClusterMissing,
            Status::Healthy | Status::Recovering | Status::Late => Kind::ClusterDown,
        };

        let mut event = self.evaluator().fact(kind, id, cluster, health.status);
        if kind == Kind::ClusterDown {
            let last_failure = health.timeline().last_failure().map_or("", |it| &it.problem);
            let reason = if is_down { cluster.problem() } else { last_failure };
            reason.clone_into(&mut event.reason);
            "DOWN".clone_into(&mut event.current);
            event = self.evaluator().with_outage_duration(event, cluster);
        }
        event
    }

    /// Records the troubles that have led to a notification, so that they cause no further one.
    fn note_troubles(&mut self, id: &str, cluster: &Cluster, alarm: Alarm) {
        let Some(incident) = self.incidents.find_open(INCIDENT, id) else { return };
        let mut names = vec![alarm.trouble.name()];
        // The notification was then about the absence, even if the alarm is still about a failure.
        let is_absent = cluster.health.timeline().liveness() == Liveness::Absent;
        if is_absent && incident.troubles.is_empty() && self.entry.has(Feature::FreshEvidence) {
            names.push(Trouble::Absence.name());
        }
        if incident.troubles.is_empty() && alarm.is_confirmed() {
            names.extend(
                self.evaluator().contributing_troubles(cluster).into_iter().map(Trouble::name),
            );
        }
        self.incidents.add_troubles(incident.id, names);
    }

    fn end_alarm(&mut self, id: &str, cluster: &Cluster, facts: &mut Vec<FleetEvent>) {
        let Some(incident) = self.incidents.find_open(INCIDENT, id) else { return };
        let end = match take(facts, &[Kind::ClusterRecovered, Kind::ClusterFirstHeartbeat]) {
            Some(fact) => fact,
            None if cluster.health.alarm().is_some() => self.silencing(incident, cluster),
            None if incident.calm_since.is_some() => recovery(incident, cluster),
            None => resolution(incident, "no heartbeat is missing"),
        };
        self.incident_handler().resolve(INCIDENT, id, end);
    }
}

/// Whether the incident has not had this trouble yet. An operator who pauses pachd needs no
/// notification about that.
fn is_new(incident: &Incident, trouble: Trouble) -> bool {
    let mut known = incident.troubles.iter().map(|name| Trouble::named(name));
    match trouble {
        Trouble::Down(Component::Paused) => false,
        Trouble::Down(component) => !known.any(|known| known.may_be(component)),
        Trouble::Absence => !known.any(|known| known == Trouble::Absence),
    }
}

/// Whether the problem has another severity than the incident, or has reached a stage that the
/// incident has not had.
fn is_worse(incident: &Incident, problem: &FleetEvent, alarm: Alarm) -> bool {
    if problem.severity() != incident.severity() {
        return true;
    }
    // Somebody is working on this outage, and knows that it lasts.
    if alarm.is_confirmed() && incident.acknowledgement().is_some() {
        return false;
    }

    let mut starts = incident.updates.iter().filter(|update| update.is_start());
    let is_last_stage = [Kind::ClusterLost, Kind::ClusterUnobserved].contains(&problem.kind());
    is_last_stage && starts.all(|start| start.event.kind() != problem.kind())
}

/// The end of an incident that has stayed open until the cluster was stable.
fn recovery(incident: &Incident, cluster: &Cluster) -> FleetEvent {
    let start = incident.outage_start.or(incident.last_seen).unwrap_or(incident.opened());
    let recovered = incident.calm_since.unwrap_or(start);
    let event = FleetEvent {
        previous: incident.problem().current.clone(),
        current: cluster.health.status.name().to_owned(),
        ..cluster_event(Kind::ClusterRecovered, &incident.subject, cluster)
    };
    event.with_duration(recovered - start)
}
