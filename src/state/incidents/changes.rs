//! Opens, escalates, acknowledges and resolves incidents. Each change is also an event.
//!
//! The *end* of an incident is the event that resolves it. A *closure* is an end although the
//! problem may persist, such as when the cluster is muted. `pages` explains what a page is.

use super::ReceiverSet;
use super::{Incident, IncidentUpdate};
use muster_hooks::mutant;
use muster_log::{
    AcknowledgeIncidents, FleetEventKind, IncidentChange, IncidentKind, Label, Rejection,
    RejectionKind, Severity,
};
use muster_types::component::Component;

use super::IncidentHandler;
use crate::access::{AccessRule, INCIDENT_RESPONSE};
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::events::{Closure, Details, Event, event_id, non_empty};
use crate::fleet::Cluster;
use crate::fleet::arrivals::ArrivalTable;
use crate::level::Feature;
use crate::names::NoteRule;
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner, rejection};

/// What an opening or an escalation needs besides its event.
pub(crate) struct Start<'a> {
    pub(crate) cluster: Option<&'a Cluster>,
    /// A new trouble gets a new page, and is not covered by an acknowledgement.
    pub(crate) has_new_trouble: bool,
    /// The page of a disruption, which the incident joins if it needs a new page.
    pub(crate) shared_page: Option<String>,
}

impl IncidentHandler<'_> {
    /// Opens an incident for the problem that `event` describes, or escalates the open one. Nothing
    /// happens if the problem is known. If the severity has decreased, the open incident is closed,
    /// and a new one is opened.
    pub(crate) fn raise(
        &mut self,
        kind: IncidentKind,
        subject: &str,
        event: Event,
        cluster: Option<&Cluster>,
    ) {
        if self.incidents.is_news(kind, subject, event.kind(), event.severity) {
            // Whoever has acknowledged that something will expire does not know yet that it has.
            let is_expiry = [FleetEventKind::LicenseExpired, FleetEventKind::CertificateExpired]
                .contains(&event.kind());
            let has_new_trouble = is_expiry && self.entry.has(Feature::ExpiryDates);
            self.raise_again(
                kind,
                subject,
                event,
                Start { cluster, has_new_trouble, shared_page: None },
            );
        }
    }

    /// As [`Self::raise`], but also if the incident has this type and severity already.
    pub(crate) fn raise_again(
        &mut self,
        kind: IncidentKind,
        subject: &str,
        event: Event,
        start: Start<'_>,
    ) {
        let Start { cluster, has_new_trouble, shared_page } = start;
        self.close_if_more_severe(kind, subject, event.severity);

        let inherited = cluster.and_then(|it| self.inherited_acknowledgement(kind, &event, it));
        let (id, change) = if let Some(incident) = self.incidents.find_open(kind, subject) {
            (incident.id, IncidentChange::Escalated)
        } else {
            let id = self.insert_incident(kind, subject, &event, cluster);
            (id, IncidentChange::Opened)
        };

        // If the page stays empty, `add_update` chooses a new one.
        let page =
            match self.incidents.get(id).and_then(|it| page_with_severity(it, event.severity)) {
                Some(own) if !has_new_trouble => own.to_owned(),
                Some(_) | None => shared_page.unwrap_or_default(),
            };
        let update = IncidentUpdate { page, has_new_trouble, ..IncidentUpdate::new(change, event) };
        self.add_update(id, update);
        if let Some(inherited) = inherited {
            let principal = inherited.principal.as_deref().unwrap_or_default();
            self.acknowledge(id, principal, inherited.details.note().map(str::to_owned));
        }
        self.incidents.unrouted.push_back(id);
    }

    /// Closes the open incident if it is above `severity`, because the severity of an incident
    /// never decreases.
    fn close_if_more_severe(&mut self, kind: IncidentKind, subject: &str, severity: Severity) {
        let open = self.incidents.find_open(kind, subject);
        if let Some(incident) = open
            && incident.severity() > severity
        {
            let end = closure(incident, Closure::Downgraded, "a less severe incident replaces it");
            self.resolve(kind, subject, end);
        }
    }

    /// Stores a new incident without updates, and returns its ID.
    fn insert_incident(
        &mut self,
        kind: IncidentKind,
        subject: &str,
        event: &Event,
        cluster: Option<&Cluster>,
    ) -> u64 {
        self.incidents.limit_subject(kind, subject);

        self.incidents.last_id += 1;
        let id = self.incidents.last_id;
        let mut incident =
            Incident { id, ..new_incident(kind, subject, event, cluster, self.arrivals) };
        if !self.entry.has(Feature::Conditions) {
            incident.reported_labels.clear();
        }
        incident.has_single_alert =
            kind == IncidentKind::ClusterUnheard && self.entry.has(Feature::SingleAlerts);
        self.incidents.insert(incident);
        id
    }

    /// The acknowledgement that a new incident inherits from the previous one, if the cluster has
    /// sent no heartbeat in between. That happens when a maintenance has closed the previous
    /// incident, for example.
    fn inherited_acknowledgement(
        &self,
        kind: IncidentKind,
        problem: &Event,
        cluster: &Cluster,
    ) -> Option<Event> {
        let previous = self.incidents.of_subject(kind, &problem.subject).next_back()?;
        let is_still_unheard = kind == IncidentKind::ClusterUnheard
            && !previous.is_open()
            && previous.last_seen == self.arrivals.last_seen(cluster).known()
            && previous.opened() >= cluster.created_at
            && previous.severity() >= problem.severity
            && has_trouble(previous, problem);
        if is_still_unheard { previous.acknowledgement().cloned() } else { None }
    }

    /// Acknowledges an open incident. If it is acknowledged already, only a new note has an effect.
    fn acknowledge(&mut self, id: u64, principal: &str, note: Option<String>) {
        let Some(incident) = self.incidents.get(id).filter(|it| it.is_open()) else { return };
        if let Some(known) = incident.acknowledgement()
            && (note.is_none() || known.details.note() == note.as_deref())
        {
            return;
        }

        let details = Details::Acknowledged { problem: incident.problem().kind(), note };
        let event = general_event(incident, details).by(principal);
        self.add_update(id, IncidentUpdate::new(IncidentChange::Acknowledged, event));
    }

    /// Resolves the open incident of a subject, if there is one.
    pub(crate) fn resolve(&mut self, kind: IncidentKind, subject: &str, mut end: Event) {
        let Some(incident) = self.incidents.find_open(kind, subject) else { return };
        if end.duration.is_zero() {
            end.duration = self.entry.time - incident.outage_start.unwrap_or(incident.opened());
        }
        end.severity = Severity::Info;
        self.add_update(incident.id, IncidentUpdate::new(IncidentChange::Resolved, end));
    }

    /// Takes all current `problems` of a kind. Raises each of them, and resolves the open incidents
    /// of all other subjects with the event that `end` returns.
    pub(crate) fn update_all(
        &mut self,
        kind: IncidentKind,
        problems: Vec<Event>,
        end: impl Fn(&Incident) -> Event,
    ) {
        let open = self.incidents.open_of(kind);
        let gone = open.filter(|incident| problems.iter().all(|it| it.subject != incident.subject));
        for incident in gone.cloned().collect::<Vec<_>>() {
            self.resolve(kind, &incident.subject, end(&incident));
        }

        for problem in problems {
            self.raise(kind, &problem.subject.clone(), problem, None);
        }
    }

    /// Records the event, and addresses it to all receivers of the earlier updates.
    fn add_update(&mut self, id: u64, mut update: IncidentUpdate) {
        let event = Event { incident: Some(id), ..update.event };
        update.event = self.events.append(self.entry, event).as_ref().clone();
        let Some(incident) = self.incidents.get(id) else { return };

        let change = update.change;
        update.addressed = incident.audience();
        update.pending = update.addressed;
        if update.is_start() && update.page.is_empty() {
            update.page = if incident.is_about_cluster() {
                self.cluster_page(&update.event)
            } else {
                event_id(&update.event)
            };
        }
        update.has_page_label = update.is_start() && self.entry.has(Feature::PageLabels);
        if mutant!(EndUnsent) && change == IncidentChange::Resolved {
            update.pending = ReceiverSet::default();
        }

        self.incidents.change(id, |incident| {
            // A new note replaces the previous one, so that the number of updates is limited.
            if change == IncidentChange::Acknowledged {
                incident.updates.pop_if(|last| last.change == IncidentChange::Acknowledged);
            }
            if update.is_start() {
                incident.latest_problem = None;
            }
            incident.updates.reserve_exact(1);
            incident.updates.push(update);
        });
    }

    fn cluster_page(&mut self, event: &Event) -> String {
        if !self.entry.has(Feature::SeparateDeliveries) || mutant!(PageJoined) {
            return self.incidents.page_in_burst_at_level_3(event, self.grace);
        }
        self.incidents.page_in_burst(event, self.grace)
    }
}

/// Whether an incident was about the component of this problem. Without a problem, or for an
/// incident of an earlier feature level, that is assumed.
fn has_trouble(incident: &Incident, problem: &Event) -> bool {
    let component = problem.details.reported_problem().and_then(Component::of_problem);
    let Some(component) = component else { return true };
    incident.troubles.is_empty() || incident.troubles.iter().any(|known| known.may_be(component))
}

/// The current page of an incident, if it has this severity. Only a new severity needs a new page.
fn page_with_severity(incident: &Incident, severity: Severity) -> Option<&str> {
    let start = incident.updates.iter().rfind(|update| update.is_start())?;
    (start.event.severity == severity).then_some(start.page.as_str())
}

/// An incident without an ID and updates.
pub(crate) fn new_incident(
    kind: IncidentKind,
    subject: &str,
    event: &Event,
    cluster: Option<&Cluster>,
    arrivals: &ArrivalTable,
) -> Incident {
    let last_seen = cluster.and_then(|cluster| arrivals.last_seen(cluster).known());
    let mut incident =
        Incident { kind, subject: subject.to_owned(), last_seen, ..Incident::default() };
    if let Some(cluster) = cluster {
        describe_cluster(&mut incident, cluster);
    }
    Incident { region: event.region.clone(), ..incident }
}

/// Copies the region, the address and the labels.
pub fn describe_cluster(incident: &mut Incident, cluster: &Cluster) {
    let address =
        if cluster.user_address().is_empty() { cluster.address() } else { cluster.user_address() };
    address.clone_into(&mut incident.address);
    cluster.region().clone_into(&mut incident.region);

    incident.labels =
        cluster.labels().into_iter().map(|(key, value)| Label { key, value }).collect();
    // `reported_labels` has the keys whose values come only from the agent.
    let region_key = cluster.is_region_reported().then(|| "region".to_owned());
    incident.reported_labels =
        region_key.into_iter().chain(cluster.reported_labels().cloned()).collect();
}

/// The end of an incident for which there is no other type of event.
pub(crate) fn resolution(incident: &Incident, reason: &str) -> Event {
    general_end(incident, None, reason)
}

/// As [`resolution`], if the problem may persist.
pub(crate) fn closure(incident: &Incident, closure: Closure, reason: &str) -> Event {
    general_end(incident, Some(closure), reason)
}

fn general_end(incident: &Incident, closure: Option<Closure>, reason: &str) -> Event {
    let problem = incident.problem().kind();
    general_event(incident, Details::Resolved { problem, closure, reason: reason.to_owned() })
}

/// An acknowledgement or a resolution, about the same subject as the problem of the incident.
fn general_event(incident: &Incident, details: Details) -> Event {
    let problem = incident.problem();
    Event {
        region: problem.region.clone(),
        tier: problem.tier.clone(),
        severity: Severity::Info,
        ..Event::about(&problem.subject, details)
    }
}

impl ReplicatedCommand for AcknowledgeIncidents {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = INCIDENT_RESPONSE;
    const RPC: Option<Rpc> = Some(rpcs::INCIDENT_ACKNOWLEDGE);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let ids: Vec<String> = self.ids.iter().map(ToString::to_string).collect();
        Some(format!("incident:{}", ids.join(",")))
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        NoteRule::of(state).check("note", &self.note)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        if !state.has(Feature::Incidents) {
            return Err(rejection::new(RejectionKind::CommandIncomplete));
        }
        if self.ids.len() > limits::INCIDENTS_PER_COMMAND_MAX {
            return Err(rejection::too_many("incidents", limits::INCIDENTS_PER_COMMAND_MAX));
        }
        limits::check_text("note", &self.note, limits::NOTE_BYTES_MAX)?;

        for id in &self.ids {
            state.incident_handler().acknowledge(*id, caller.name(), non_empty(&self.note));
        }
        Ok(())
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.events.last() != after.events.last()
    }
}
