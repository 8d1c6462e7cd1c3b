//! Keeps the incident of a cluster equal to its alarm.
//!
//! The incident always names the current problem, but notifies again only if it becomes more
//! severe, or for a trouble that is new to the incident.

use crate::incidents::Incident;
use muster_log::{FleetEventKind as Kind, IncidentKind, Severity};
use muster_types::component::Component;

use super::facts::take;
use crate::earlier_levels::monitoring::level11::has_new_stage_at_level_11;
use crate::events::{Details, Event, Outage, OutageStage, non_empty};
use crate::fleet::Cluster;
use crate::fleet::health::alarm::{Alarm, Trouble};
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::Liveness;
use crate::incidents::changes::Start;
use crate::incidents::resolution;
use crate::level::Feature;
use crate::monitoring::{Evaluator, Monitor};

const INCIDENT: IncidentKind = IncidentKind::ClusterUnheard;

impl Monitor<'_> {
    /// Opens, changes or resolves the incident. If one of the `facts` describes that change, it is
    /// removed and becomes the event of the update.
    pub(crate) fn update_alarm_incident(
        &mut self,
        id: &str,
        cluster: &Cluster,
        is_silenced: bool,
        facts: &mut Vec<Event>,
    ) {
        if !self.entry.has(Feature::Timelines) {
            return self.update_unheard_incident_at_level_7(id, cluster, is_silenced, facts);
        }

        match cluster.health.alarm() {
            Some(alarm) if !is_silenced => self.raise_alarm(id, cluster, alarm, facts),
            Some(_) | None => self.end_alarm(id, cluster, facts),
        }
    }

    fn raise_alarm(&mut self, id: &str, cluster: &Cluster, alarm: Alarm, facts: &mut Vec<Event>) {
        let problem = self.alarm_event(id, cluster, alarm);
        let open = self.incidents.find_open(INCIDENT, id).cloned();
        let is_new_trouble = open.as_ref().is_some_and(|it| is_new(it, alarm.trouble));
        let notifies =
            open.as_ref().is_none_or(|it| is_new_trouble || self.is_worse(it, &problem, alarm));

        let is_up = cluster.health.timeline().liveness() == Liveness::Up && !cluster.health.overdue;
        if notifies {
            let fact = take(facts, &[problem.kind()]).unwrap_or(problem);
            let event = self.with_alarm(fact, cluster, alarm);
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
            fact.severity = Severity::None;
        }
    }

    fn is_worse(&self, incident: &Incident, problem: &Event, alarm: Alarm) -> bool {
        problem.severity != incident.severity()
            || (!self.entry.has(Feature::SingleAlerts)
                && has_new_stage_at_level_11(incident, problem, alarm))
    }

    fn shared_page(
        &self,
        cluster: &Cluster,
        event: &Event,
        is_new_trouble: bool,
    ) -> Option<String> {
        if !self.entry.has(Feature::ElapsedDowntime) {
            return self.disruption_page_at_level_8(cluster, event, is_new_trouble);
        }
        self.disruption_page(cluster, event.severity)
    }

    /// The event that opens or escalates the incident.
    fn alarm_event(&self, id: &str, cluster: &Cluster, alarm: Alarm) -> Event {
        let event = self.with_alarm(self.outage_fact(id, cluster), cluster, alarm);
        if !self.entry.has(Feature::ElapsedDowntime) {
            return event;
        }
        Event { time: self.entry.time, ..event }
    }

    /// Adds the severity of the alarm, and whether intermittent trouble has confirmed it.
    fn with_alarm(&self, mut event: Event, cluster: &Cluster, alarm: Alarm) -> Event {
        if let Details::Outage(outage) = &mut event.details
            && self.entry.has(Feature::RecordedRelapses)
        {
            outage.is_intermittent =
                alarm.is_confirmed() && self.evaluator().is_intermittent(cluster);
        }
        event.with_severity(alarm.severity(self.entry.loss_severity(cluster.tier())))
    }

    /// The stored kind of the event follows from the state, whatever the cause is.
    fn outage_fact(&self, id: &str, cluster: &Cluster) -> Event {
        let health = &cluster.health;
        let liveness = health.timeline().liveness();
        let is_down = matches!(liveness, Liveness::Down(_));
        // Short absences have added up, and nobody has reported that the cluster is down.
        let has_added_up = liveness == Liveness::Absent && self.entry.has(Feature::ElapsedDowntime);

        let stage = match health.status {
            Status::Lost => OutageStage::Lost,
            Status::Pending => OutageStage::NeverHeard,
            _ if health.overdue && !is_down => OutageStage::Unobserved,
            Status::Missing => OutageStage::Missing,
            Status::Late if has_added_up => OutageStage::Missing,
            Status::Healthy | Status::Recovering if has_added_up => {
                return Event::of_cluster(id, cluster, Outage::at(OutageStage::Missing));
            }
            Status::Healthy | Status::Recovering | Status::Late => {
                return self.down_event(id, cluster, is_down);
            }
        };
        self.evaluator().outage_event(stage, id, cluster, health.status)
    }

    fn down_event(&self, id: &str, cluster: &Cluster, is_down_now: bool) -> Event {
        let last_failure = cluster.health.timeline().last_failure().map_or("", |it| &it.problem);
        let problem = non_empty(if is_down_now { cluster.problem() } else { last_failure });
        let start = self.evaluator().recorded_outage_start(cluster).unwrap_or(self.entry.time);
        Event::of_cluster(id, cluster, Outage { problem, ..Outage::at(OutageStage::Down) })
            .with_duration(self.entry.time - start)
    }

    /// Records the troubles that have led to a notification, so that they cause no further one.
    fn note_troubles(&mut self, id: &str, cluster: &Cluster, alarm: Alarm) {
        let Some(incident) = self.incidents.find_open(INCIDENT, id) else { return };
        let mut troubles = vec![alarm.trouble];
        // The notification was then about the absence, even if the alarm is still about a failure.
        let is_absent = cluster.health.timeline().liveness() == Liveness::Absent;
        if is_absent && incident.troubles.is_empty() && self.entry.has(Feature::FreshEvidence) {
            troubles.push(Trouble::Absence);
        }
        if incident.troubles.is_empty() && alarm.is_confirmed() {
            troubles.extend(self.evaluator().contributing_troubles(cluster));
        }
        self.incidents.add_troubles(incident.id, troubles);
    }

    fn end_alarm(&mut self, id: &str, cluster: &Cluster, facts: &mut Vec<Event>) {
        let Some(incident) = self.incidents.find_open(INCIDENT, id) else { return };
        let end = match take(facts, &[Kind::ClusterRecovered, Kind::ClusterFirstHeartbeat]) {
            Some(fact) => fact,
            None if cluster.health.alarm().is_some() => self.silencing(incident, cluster),
            None if incident.calm_since.is_some() => recovery(self.evaluator(), incident, cluster),
            None => resolution(incident, "no heartbeat is missing"),
        };
        self.incident_handler().resolve(INCIDENT, id, end);
    }
}

/// Whether the incident has not had this trouble yet. An operator who pauses pachd needs no
/// notification about that.
fn is_new(incident: &Incident, trouble: Trouble) -> bool {
    match trouble {
        Trouble::Down(Component::Paused) => false,
        _ => !incident.troubles.iter().any(|known| known.resembles(trouble)),
    }
}

/// The end of an incident that has stayed open until the cluster was stable.
fn recovery(evaluator: Evaluator<'_>, incident: &Incident, cluster: &Cluster) -> Event {
    let start = incident.outage_start.or(incident.last_seen).unwrap_or(incident.opened());
    let recovered = incident.calm_since.unwrap_or(start);
    let from = incident.problem().details.outage().map_or_default(|outage| outage.stage);
    let details = Details::Recovered { from, to: cluster.health.status };
    Event::of_cluster(&incident.subject, cluster, details)
        .with_duration(evaluator.outage_length(cluster, start, recovered))
}
