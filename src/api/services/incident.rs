//! `muster.v1.Incident`: shows and acknowledges incidents.

use std::sync::Arc;

use muster_actors::context::ServerContext;
use muster_base::net::error_reason::ErrorReason;
use muster_log::{AcknowledgeIncidents, FleetEventKind, IncidentKind, ReceiverRecord, Severity};
use muster_notifications::Links;
use muster_notifications::cloud_event::change_name;
use muster_notifications::problem::{ProblemDescription, failed_component};
use muster_notifications::summary::{About, Summary};
use muster_proto::v1::EarlierAcknowledgement;
use muster_proto::v1::{
    AcknowledgeIncidentsRequest, AcknowledgeIncidentsResponse, DescribeIncidentRequest,
    DescribeIncidentResponse, FleetIncident, IncidentAcknowledgement, IncidentCount,
    IncidentDelivery, IncidentTimelineEntry, ListIncidentsRequest, ListIncidentsResponse,
    incident_server,
};
use muster_replica::StateRead;
use muster_replica::health::Concern;
use muster_replica::staleness::response_with_age;
use muster_replica::status::required;
use muster_state::events::{Event, severity_name};
use muster_state::fleet::Cluster;
use muster_state::fleet::health::timeline::Liveness;
use muster_state::incidents::ReceiverSet;
use muster_state::incidents::{Incident, IncidentUpdate};
use muster_state::monitoring::sentences::downtime_cause;
use muster_state::{LogTime, State};
use muster_views::shell::quote;
use tonic::{Request, Response, Status};
use url::form_urlencoded;

use super::fleet::event_message;
use crate::doctor::alerts::{finding_kind, finding_names};
use crate::middleware::admission::RequestAdmission;
use crate::repetition;

/// Incidents in one response: more than a person reads, and below the size limit of a message.
const LISTED_MAX: u32 = 1000;

#[derive(Clone)]
pub(crate) struct IncidentService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
}

impl incident_server::Incident for IncidentService {
    async fn list(
        &self,
        request: Request<ListIncidentsRequest>,
    ) -> Result<Response<ListIncidentsResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let request = request.into_inner();
        let min_severity = min_severity(&request.min_severity)?;

        let now = self.server.time_of(&state, age);
        let links = self.server.notifications.links(&state);
        let response = self.admission.search(&call, move |search| {
            let stored = if request.all { Some(state.incidents().iter()) } else { None };
            let resolved = stored.into_iter().flatten().filter(|it| !it.is_open()).cloned();
            let matching =
                search.scan(state.incidents().open().cloned().chain(resolved)).filter(|it| {
                    let is_its_own = it.is_about_cluster() && it.subject == request.cluster;
                    it.severity() >= min_severity && (request.cluster.is_empty() || is_its_own)
                });
            most_severe(&links, &state, matching, &request, now)
        });
        Ok(response_with_age(response.await?, age))
    }

    async fn describe(
        &self,
        request: Request<DescribeIncidentRequest>,
    ) -> Result<Response<DescribeIncidentResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let incident = find(&state, request.get_ref().id)?;
        let now = self.server.time_of(&state, age);
        let cluster =
            if incident.is_about_cluster() { state.fleet().get(&incident.subject) } else { None };
        let response = DescribeIncidentResponse {
            cluster: cluster
                .map(|it| super::fleet::fleet_cluster(&state, &incident.subject, it, now)),
            incident: Some(incident_message(
                &self.server.notifications.links(&state),
                &state,
                incident,
                now,
            )),
            timeline: timeline(incident, cluster),
            deliveries: state.receivers().iter().filter_map(|it| delivery(incident, it)).collect(),
            time: now.to_proto(),
        };
        Ok(response_with_age(response, age))
    }

    async fn acknowledge(
        &self,
        request: Request<AcknowledgeIncidentsRequest>,
    ) -> Result<Response<AcknowledgeIncidentsResponse>, Status> {
        let (_permit, mut call) = self.admission.admit(&request)?;
        let (state, caller) = self.admission.current_state(&call).await?;
        if let Some(response) = repetition::first_response(&mut call, &state, request.get_ref()) {
            return Ok(Response::new(response));
        }
        let AcknowledgeIncidentsRequest { ids, note } = request.into_inner();
        if ids.is_empty() {
            return Err(required("AcknowledgeIncidentsRequest", "ids"));
        }
        for id in &ids {
            if !find(&state, *id)?.is_open() {
                return Err(ErrorReason::IncidentResolved.attach_to(Status::failed_precondition(
                    format!(
                        "incident {id} is resolved already: only open incidents can be acknowledged"
                    ),
                )));
            }
        }
        self.server.monitor.send(call, AcknowledgeIncidents { ids: ids.clone(), note }).await?;

        // Only the state after the command shows whether a colleague was first.
        let after = self.server.reader.local();
        let earlier = ids.into_iter().filter_map(|id| {
            let colleague = |state: &State| {
                let principal = state.incidents().get(id)?.acknowledgement()?.principal.clone();
                principal.filter(|it| it != caller.name())
            };
            let kept = colleague(&after);
            let replaced = kept.is_none();
            Some(EarlierAcknowledgement {
                id,
                principal: kept.or_else(|| colleague(&state))?,
                replaced,
            })
        });
        Ok(Response::new(AcknowledgeIncidentsResponse { earlier: earlier.collect() }))
    }
}

fn find(state: &State, id: u64) -> Result<&Arc<Incident>, Status> {
    let incident = state.incidents().get(id);
    incident.ok_or_else(|| Status::not_found(format!("there is no incident {id}")))
}

/// The field `min_severity` of a request; [`Severity::None`] if it is empty.
pub(super) fn min_severity(name: &str) -> Result<Severity, Status> {
    let severities = [Severity::None, Severity::Info, Severity::Warning, Severity::Critical];
    let severity = severities.into_iter().find(|it| severity_name(*it) == name);
    severity
        .ok_or_else(|| Status::invalid_argument("min_severity must be info, warning or critical"))
}

/// The key by which the list is sorted. The key is also the token of the page after the incident.
fn position(incident: &Incident, state: &State) -> String {
    let end = incident.resolution().map_or(0, |end| u64::MAX - end.time.as_micros());
    let mut position = format!(
        "{}{}{}{end:016x}{}{}{:016x}{:016x}",
        u8::from(!incident.is_open()),
        u8::from(ProblemDescription::works_again(incident, state)),
        i32::from(Severity::Critical) - i32::from(incident.severity()),
        u8::from(incident.is_about_cluster()),
        u8::from(incident.acknowledgement().is_some()),
        incident.opened().as_micros(),
        incident.id,
    );
    // Below feature level 3, there are no IDs.
    if incident.id == 0 {
        position.extend([incident.kind.as_str_name(), incident.subject.as_str()]);
    }
    position
}

/// Counts the incidents after the previous page, and lists those that the limits allow.
fn most_severe(
    links: &Links,
    state: &State,
    incidents: impl Iterator<Item = Arc<Incident>>,
    request: &ListIncidentsRequest,
    now: LogTime,
) -> ListIncidentsResponse {
    let incidents = incidents.map(|it| (position(&it, state), it));
    let mut incidents: Vec<_> = incidents.filter(|(at, _)| *at > request.page_token).collect();
    incidents.sort_by(|(one, _), (other, _)| one.cmp(other));

    let mut room = if request.limit == 0 { LISTED_MAX } else { request.limit.min(LISTED_MAX) };
    let mut response = ListIncidentsResponse { time: now.to_proto(), ..Default::default() };
    for (_, incident) in &incidents {
        let count = add_to_counts(&mut response.counts, incident);
        let is_within_alert_limit =
            request.limit_per_alert == 0 || count <= u64::from(request.limit_per_alert);
        if room > 0 && is_within_alert_limit {
            room -= 1;
            response.incidents.push(incident_message(links, state, incident, now));
        } else {
            response.omitted += 1;
        }
    }

    let last = incidents.iter().take(response.incidents.len()).next_back();
    if let Some((at, _)) = last
        && response.omitted > 0
        && request.limit_per_alert == 0
    {
        response.next_page_token.clone_from(at);
    }
    response
}

/// Returns the new number of incidents with the same alert and severity.
fn add_to_counts(counts: &mut Vec<IncidentCount>, incident: &Incident) -> u64 {
    let alert = ProblemDescription::of_event(incident.problem()).alert;
    let severity = severity_name(incident.severity());
    if let Some(count) = counts.iter_mut().find(|it| it.alert == alert && it.severity == severity) {
        count.incidents += 1;
        return count.incidents;
    }

    counts.push(IncidentCount {
        alert: alert.to_owned(),
        severity: severity.to_owned(),
        incidents: 1,
    });
    1
}

fn incident_message(
    links: &Links,
    state: &State,
    incident: &Incident,
    now: LogTime,
) -> FleetIncident {
    let event = incident.problem();
    let problem = ProblemDescription::of_incident(incident);
    let Summary { title, about } = Summary::of(incident);
    let (page, command) = page_and_command(&about);
    FleetIncident {
        title,
        page,
        command,
        id: incident.id,
        alert: problem.alert.to_owned(),
        problem: problem.title.to_owned(),
        failed_component: failed_component(event).map_or("", |it| it.name()).to_owned(),
        severity: severity_name(incident.severity()).to_owned(),
        subject: incident.subject.clone(),
        message: ProblemDescription::current_sentence(incident, state, now),
        merged: incident.merged,
        works_again: ProblemDescription::works_again(incident, state),
        finding_kind: finding_kind(incident).unwrap_or_default().to_owned(),
        finding_name: finding_names(state, incident),
        next_step: problem.advice_with_runbook(),
        runbook: problem.runbook.title().to_owned(),
        runbook_url: links.runbook(problem.runbook).unwrap_or_default(),
        region: incident.region.clone(),
        tier: event.tier.clone(),
        address: incident.address.clone(),
        labels: incident.labels.iter().map(|it| (it.key.clone(), it.value.clone())).collect(),
        reported_labels: incident.reported_labels.clone(),
        last_seen: incident.last_worked().and_then(LogTime::to_proto),
        outage_seconds: if incident.kind == IncidentKind::ClusterUnheard {
            incident.resolution().map(|end| end.duration.as_secs())
        } else {
            None
        },
        opened_at: incident.opened().to_proto(),
        acknowledgement: incident.acknowledgement().map(|it| IncidentAcknowledgement {
            time: it.time.to_proto(),
            principal: it.principal.clone().unwrap_or_default(),
            note: it.details.note().unwrap_or_default().to_owned(),
        }),
        resolved_at: incident.resolution().and_then(|it| it.time.to_proto()),
    }
}

/// Where the console and the command line show the thing that an incident is about.
fn page_and_command(about: &About) -> (String, String) {
    let page = |path: &str, key: &str, value: &str| {
        let query =
            form_urlencoded::Serializer::new(String::new()).append_pair(key, value).finish();
        format!("/console/{path}?{query}")
    };
    let fixed =
        |path: &str, command: &str| (format!("/console/{path}"), format!("muster {command}"));

    match about {
        About::Cluster(id) => {
            (page("cluster", "id", id), format!("muster cluster describe {}", quote(id)))
        }
        About::Fleet => fixed("clusters", "cluster list"),
        About::Region(region) => (
            page("clusters", "region", region),
            format!("muster cluster list --region={}", quote(region)),
        ),
        About::Directory(id) => (
            page("users/directory", "connector", id),
            format!("muster directory describe {}", quote(id)),
        ),
        About::Part(Concern::Replica) => fixed("replicas", "replica list"),
        About::Part(Concern::Connector | Concern::Directory) => fixed("identity", "connector list"),
        About::Part(Concern::Receiver) => fixed("notifications", "receiver list"),
        About::Part(Concern::Backups) => fixed("backups", "backup list"),
        About::Part(Concern::License) => fixed("license", "license describe"),
        About::Part(Concern::Checklist) => fixed("checklist", "doctor"),
    }
}

/// The updates of an incident, with the recoveries and relapses of its cluster in between.
fn timeline(incident: &Incident, cluster: Option<&Cluster>) -> Vec<IncidentTimelineEntry> {
    let updates = incident.updates.iter();
    let mut entries: Vec<_> =
        updates.map(|it| (it.event.time, timeline_entry(incident, it))).collect();

    let resolved = incident.resolution().map_or(LogTime::MAX, |end| end.time);
    let mut add = |time: LogTime, change: &str, kind: FleetEventKind, text: &str| {
        if time <= incident.opened() || time >= resolved {
            return;
        }
        let event =
            Event { time, incident: Some(incident.id), ..Event::about(&incident.subject, kind) };
        let mut event = event_message(&event);
        event.message = format!("cluster {} {text}", incident.subject);
        entries
            .push((time, IncidentTimelineEntry { change: change.to_owned(), event: Some(event) }));
    };

    let cluster = if incident.kind == IncidentKind::ClusterUnheard { cluster } else { None };
    for periods in cluster.into_iter().flat_map(|it| it.health.timeline().outages()) {
        let Some(first) = periods.iter().find(|it| Liveness::of(it) != Liveness::Excused) else {
            continue;
        };
        let (kind, liveness) = if Liveness::of(first).is_unknown() {
            (FleetEventKind::ClusterLate, "unknown")
        } else {
            (FleetEventKind::ClusterDown, "down")
        };
        add(
            first.start(),
            "relapsed",
            kind,
            &format!("is {liveness} again: {}", downtime_cause(first)),
        );
        if let Some(end) = periods.last().and_then(muster_log::Downtime::end) {
            add(end, "recovered", FleetEventKind::ClusterRecovered, "works again");
        }
    }

    entries.sort_by_key(|(time, _)| *time);
    entries.into_iter().map(|(_, entry)| entry).collect()
}

fn timeline_entry(incident: &Incident, update: &IncidentUpdate) -> IncidentTimelineEntry {
    let change = change_name(update.change);
    let mut event = event_message(&update.event);
    event.message = ProblemDescription::update_sentence(incident, &update.event);
    IncidentTimelineEntry { change: change.to_owned(), event: Some(event) }
}

/// None if the receiver does not get the incident.
fn delivery(incident: &Incident, receiver: &ReceiverRecord) -> Option<IncidentDelivery> {
    let own = ReceiverSet::of(receiver);
    let settings = receiver.settings.as_ref()?;
    if !incident.audience().overlaps(own) {
        return None;
    }

    let mut delivery =
        IncidentDelivery { receiver: settings.name.clone(), ..IncidentDelivery::default() };
    for update in &incident.updates {
        delivery.delivered += u64::from(update.notified().overlaps(own));
        delivery.waiting += u64::from(update.pending.overlaps(own));
    }
    if delivery.waiting > 0 {
        let is_own = |event: u64| incident.updates.iter().any(|it| it.event.sequence == event);
        let own_errors = receiver.failed.iter().filter(|it| is_own(it.event)).map(|it| &it.error);
        let mut errors = own_errors.chain(receiver.results.iter().map(|it| &it.error));
        delivery.error = errors.find(|it| !it.is_empty()).cloned().unwrap_or_default();
    }
    Some(delivery)
}

#[cfg(test)]
mod tests {
    use muster_log::{FleetEventKind, IncidentChange, IncidentKind};

    use super::*;

    fn lost(id: u64, severity: Severity) -> Arc<Incident> {
        let time = LogTime::from_micros(id);
        let event = Event { time, severity, ..Event::new(FleetEventKind::ClusterLost) };
        let update = IncidentUpdate::new(IncidentChange::Opened, event);
        let kind = IncidentKind::ClusterUnheard;
        Arc::new(Incident { id, kind, updates: vec![update], ..Incident::default() })
    }

    #[test]
    fn many_warnings_do_not_displace_a_critical_incident() {
        let warnings = (1..=2000).map(|id| lost(id, Severity::Warning));
        let incidents: Vec<_> = warnings.chain([lost(2001, Severity::Critical)]).collect();
        let listed = most_severe(
            &Links::default(),
            &State::default(),
            incidents.iter().cloned(),
            &ListIncidentsRequest::default(),
            LogTime::NEVER,
        );
        assert_eq!((listed.incidents[0].id, listed.incidents.len()), (2001, 1000));
        assert_eq!(listed.omitted, 1001);

        let request = ListIncidentsRequest { limit_per_alert: 2, ..Default::default() };
        let listed = most_severe(
            &Links::default(),
            &State::default(),
            incidents.into_iter(),
            &request,
            LogTime::NEVER,
        );
        assert_eq!(listed.incidents.iter().map(|it| it.id).collect::<Vec<_>>(), [2001, 1, 2]);
        assert_eq!(listed.counts.iter().map(|it| it.incidents).collect::<Vec<_>>(), [1, 2000]);
    }

    #[test]
    fn pages_list_a_disruption_first_and_lose_nothing_when_an_incident_goes() {
        let mut incidents: Vec<_> = (1..=5).map(|id| lost(id, Severity::Critical)).collect();
        Arc::make_mut(&mut incidents[4]).kind = IncidentKind::RegionDisrupted;
        let mut request = ListIncidentsRequest { limit: 2, ..Default::default() };
        for expected in [&[5, 1][..], &[2, 3], &[4]] {
            let page = most_severe(
                &Links::default(),
                &State::default(),
                incidents.iter().cloned(),
                &request,
                LogTime::NEVER,
            );
            assert_eq!(page.incidents.iter().map(|it| it.id).collect::<Vec<_>>(), expected);
            assert_eq!(page.next_page_token.is_empty(), expected == [4]);
            request.page_token = page.next_page_token;
            incidents.retain(|it| it.id != 1);
        }
    }
}
