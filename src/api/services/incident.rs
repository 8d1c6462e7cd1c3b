//! `muster.v1.Incident`: shows and acknowledges incidents.

use std::cmp::Reverse;
use std::sync::Arc;

use muster_proto::muster::log::v1::{
    AcknowledgeIncidents, Incident, IncidentChange, IncidentUpdate, ReceiverRecord, Severity,
};
use muster_proto::muster::v1::{
    AcknowledgeIncidentsRequest, AcknowledgeIncidentsResponse, DescribeIncidentRequest,
    DescribeIncidentResponse, FleetIncident, IncidentAcknowledgement, IncidentCount,
    IncidentDelivery, IncidentTimelineEntry, ListIncidentsRequest, ListIncidentsResponse,
    incident_server,
};
use tonic::{Request, Response, Status};

use super::fleet::event_message;
use crate::api::middleware::admission::RequestAdmission;
use crate::api::staleness::response_with_age;
use crate::api::status::required;
use crate::context::ServerContext;
use crate::fleet::notifications::problem::Problem;
use crate::replica::StateRead;
use crate::state::incidents::{IncidentExt as _, UpdateExt as _};
use crate::state::level::Feature;
use crate::state::monitoring::events::severity_name;
use crate::state::monitoring::sentences::event_sentence;
use crate::state::notifications::bit_of;
use crate::state::{LogTime, State};

/// Incidents in one response: more than a person reads, and below the size limit of a message.
const LISTED_MAX: u32 = 1000;

#[derive(Clone)]
pub(crate) struct IncidentService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
}

#[tonic::async_trait]
impl incident_server::Incident for IncidentService {
    async fn list(
        &self,
        request: Request<ListIncidentsRequest>,
    ) -> Result<Response<ListIncidentsResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let request = request.into_inner();
        let min_severity = min_severity(&request.min_severity)?;
        let time = state.time().max(self.server.now()).to_proto();
        let response = self.admission.search(&call, move |search| {
            let all = request.all.then(|| state.incidents().iter()).into_iter().flatten();
            let resolved = all.filter(|it| !it.is_open()).cloned();
            let matching = search.scan(state.open_incidents().chain(resolved)).filter(|it| {
                let is_its_own = it.is_about_cluster() && it.subject == request.cluster;
                it.severity() >= min_severity && (request.cluster.is_empty() || is_its_own)
            });
            most_severe(matching.collect(), &request)
        });
        Ok(response_with_age(ListIncidentsResponse { time, ..response.await? }, age))
    }

    async fn describe(
        &self,
        request: Request<DescribeIncidentRequest>,
    ) -> Result<Response<DescribeIncidentResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let incident = find(&state, request.get_ref().id)?;
        let response = DescribeIncidentResponse {
            incident: Some(incident_message(incident)),
            timeline: incident.updates.iter().map(timeline_entry).collect(),
            deliveries: state.receivers().iter().filter_map(|it| delivery(incident, it)).collect(),
            time: state.time().max(self.server.now()).to_proto(),
        };
        Ok(response_with_age(response, age))
    }

    async fn acknowledge(
        &self,
        request: Request<AcknowledgeIncidentsRequest>,
    ) -> Result<Response<AcknowledgeIncidentsResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        let AcknowledgeIncidentsRequest { ids, note } = request.into_inner();
        if ids.is_empty() {
            return Err(required("AcknowledgeIncidentsRequest", "ids"));
        }
        for id in &ids {
            if !find(&state, *id)?.is_open() {
                return Err(Status::failed_precondition(format!(
                    "incident {id} is resolved already: only open incidents can be acknowledged"
                )));
            }
        }
        self.server.monitor.send(call, AcknowledgeIncidents { ids, note }).await?;
        Ok(Response::new(AcknowledgeIncidentsResponse {}))
    }
}

fn find(state: &State, id: u64) -> Result<&Arc<Incident>, Status> {
    if !state.has(Feature::Incidents) {
        return Err(Status::failed_precondition(
            "incidents are recorded when all voters run this release: retry later",
        ));
    }
    let incident = state.incidents().get(id);
    incident.ok_or_else(|| Status::not_found(format!("there is no incident {id}")))
}

fn min_severity(name: &str) -> Result<Severity, Status> {
    let severities = [Severity::None, Severity::Info, Severity::Warning, Severity::Critical];
    let severity = severities.into_iter().find(|it| severity_name(*it) == name);
    severity
        .ok_or_else(|| Status::invalid_argument("min_severity must be info, warning or critical"))
}

/// Counts the incidents, and lists those that the limits allow.
fn most_severe(
    mut incidents: Vec<Arc<Incident>>,
    request: &ListIncidentsRequest,
) -> ListIncidentsResponse {
    incidents.sort_by_cached_key(|it| {
        let end = it.resolution().map(|end| Reverse(end.time_us));
        (end.is_some(), Reverse(it.severity()), end, it.acknowledgement().is_some(), it.opened())
    });
    let mut room = if request.limit == 0 { LISTED_MAX } else { request.limit.min(LISTED_MAX) };
    let mut response = ListIncidentsResponse::default();
    for incident in &incidents {
        let alert = Problem::of(incident.problem().kind()).alert;
        let severity = severity_name(incident.severity());
        let known =
            response.counts.iter_mut().find(|it| it.alert == alert && it.severity == severity);
        let count = if let Some(known) = known {
            known.incidents += 1;
            known.incidents
        } else {
            let (alert, severity) = (alert.to_owned(), severity.to_owned());
            response.counts.push(IncidentCount { alert, severity, incidents: 1 });
            1
        };
        if room > 0 && (request.limit_per_alert == 0 || count <= request.limit_per_alert.into()) {
            room -= 1;
            response.incidents.push(incident_message(incident));
        } else {
            response.omitted += 1;
        }
    }
    response
}

fn incident_message(incident: &Incident) -> FleetIncident {
    let event = incident.problem();
    let problem = Problem::of(event.kind());
    FleetIncident {
        id: incident.id,
        alert: problem.alert.to_owned(),
        problem: problem.title.to_owned(),
        severity: severity_name(incident.severity()).to_owned(),
        subject: incident.subject.clone(),
        message: event_sentence(event),
        next_step: problem.advice.to_owned(),
        region: incident.region.clone(),
        tier: event.tier.clone(),
        address: incident.address.clone(),
        labels: incident.labels.iter().map(|it| (it.key.clone(), it.value.clone())).collect(),
        last_seen: LogTime(incident.last_seen_us).to_proto(),
        opened_at: incident.opened().to_proto(),
        acknowledgement: incident.acknowledgement().map(|it| IncidentAcknowledgement {
            time: LogTime(it.time_us).to_proto(),
            principal: it.principal.clone(),
            note: it.reason.clone(),
        }),
        resolved_at: incident.resolution().and_then(|it| LogTime(it.time_us).to_proto()),
    }
}

fn timeline_entry(update: &IncidentUpdate) -> IncidentTimelineEntry {
    let change = match update.change() {
        IncidentChange::Unspecified => "",
        IncidentChange::Opened => "opened",
        IncidentChange::Escalated => "escalated",
        IncidentChange::Acknowledged => "acknowledged",
        IncidentChange::Resolved => "resolved",
    };
    IncidentTimelineEntry { change: change.to_owned(), event: Some(event_message(update.event())) }
}

/// None if the receiver does not get the incident.
fn delivery(incident: &Incident, receiver: &ReceiverRecord) -> Option<IncidentDelivery> {
    let bit = bit_of(receiver);
    let settings = receiver.settings.as_ref().filter(|_| incident.audience() & bit != 0)?;
    let mut delivery =
        IncidentDelivery { receiver: settings.name.clone(), ..IncidentDelivery::default() };
    for update in &incident.updates {
        delivery.delivered += u64::from(update.addressed & !update.pending & bit != 0);
        delivery.waiting += u64::from(update.pending & bit != 0);
    }
    if delivery.waiting > 0 {
        let is_own = |event: u64| incident.updates.iter().any(|it| it.event().sequence == event);
        let own = receiver.failed.iter().filter(|it| is_own(it.event)).map(|it| &it.error);
        let mut errors = own.chain(receiver.results.iter().map(|it| &it.error));
        delivery.error = errors.find(|it| !it.is_empty()).cloned().unwrap_or_default();
    }
    Some(delivery)
}

#[cfg(test)]
mod tests {
    use muster_proto::muster::log::v1::{FleetEvent, FleetEventKind};

    use super::*;

    fn lost(id: u64, severity: Severity) -> Arc<Incident> {
        let event = FleetEvent {
            kind: FleetEventKind::ClusterLost.into(),
            severity: severity.into(),
            time_us: id,
            ..FleetEvent::default()
        };
        let change = IncidentChange::Opened.into();
        let update = IncidentUpdate { change, event: Some(event), ..IncidentUpdate::default() };
        Arc::new(Incident { id, updates: vec![update], ..Incident::default() })
    }

    #[test]
    fn many_warnings_do_not_displace_a_critical_incident() {
        let warnings = (1..=2000).map(|id| lost(id, Severity::Warning));
        let incidents: Vec<_> = warnings.chain([lost(2001, Severity::Critical)]).collect();
        let listed = most_severe(incidents.clone(), &ListIncidentsRequest::default());
        assert_eq!((listed.incidents[0].id, listed.incidents.len()), (2001, 1000));
        assert_eq!(listed.omitted, 1001);

        let request = ListIncidentsRequest { limit_per_alert: 2, ..Default::default() };
        let listed = most_severe(incidents, &request);
        assert_eq!(listed.incidents.iter().map(|it| it.id).collect::<Vec<_>>(), [2001, 1, 2]);
        assert_eq!(listed.counts.iter().map(|it| it.incidents).collect::<Vec<_>>(), [1, 2000]);
    }
}
