//! The periodic checks of connectors, their metrics, and incidents about their certificates.

use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use metrics::gauge;
use muster_base::runtime::telemetry::to_f64;
use muster_log::{Connector, FleetEventKind, IncidentKind, Internal, RecordServerEvent, Severity};
use muster_monitoring::gauges::replaced_series;
use muster_monitoring::gauges::replaced_series::Source;
use muster_state::State;
use muster_state::incidents::IncidentExt as _;
use muster_state::level::Feature;

use super::IdentityActor;
use crate::context::ServerContext;
use crate::own_call;

/// The name of a connector's certificate is this and its ID.
const NAME_PREFIX: &str = "connector ";
const DAY_SECONDS: u64 = 24 * 60 * 60;
/// Days before the expiry from which it is an incident, the most severe first.
const NOTICES: [(u64, Severity); 2] = [(3, Severity::Critical), (30, Severity::Warning)];

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct CheckConnectors;

impl Handler<CheckConnectors> for IdentityActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: CheckConnectors, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let run = async move {
            server.connector_states.check_due(server).await;
            server.connector_states.report_problems(server);
            let state = server.reader.local();
            replaced_series::replace(Source::Connectors, || set_gauges(server, &state));
            if !server.replica.is_leader() || !state.has(Feature::Incidents) {
                return;
            }
            for report in due_reports(server, &state) {
                // After a failure, the next tick finds the same report again.
                if let Err(error) =
                    server.proposer().execute(own_call(Internal::AuthServer), report).await
                {
                    tracing::debug!(%error, "cannot record the expiry of a certificate");
                }
            }
        };
        Box::pin(run.into_actor(self))
    }
}

fn set_gauges(server: &ServerContext, state: &State) {
    for connector in state.identity().connectors().iter() {
        let Some(result) = server.connector_states.result(connector) else { continue };
        let id = connector.id.clone();
        let kind = connector.r#type.clone();
        gauge!("muster_connector_up", "connector" => id.clone(), "type" => kind.clone())
            .set(f64::from(u8::from(result.error.is_none())));
        if let Some(seconds) = result.certificate_expires_at {
            gauge!("muster_connector_certificate_expiry_timestamp_seconds", "connector" => id, "type" => kind)
                .set(to_f64(seconds));
        }
    }
}

/// The reports that make the incidents equal to the certificates. They name no replica, so that the
/// group has one incident for each.
fn due_reports(server: &ServerContext, state: &State) -> Vec<RecordServerEvent> {
    let connectors = state.identity().connectors();
    let open = state.incidents().open_of(IncidentKind::Certificate);
    let open = open.filter_map(|incident| incident.subject.strip_prefix(NAME_PREFIX));
    let deleted = open.filter(|id| connectors.get(id).is_none()).map(|id| (id, Severity::None));
    let known = connectors.iter().filter_map(|it| Some((it.id.as_str(), severity(server, it)?)));
    let changed = known.filter(|(id, severity)| {
        let incident =
            state.incidents().find_open(IncidentKind::Certificate, &format!("{NAME_PREFIX}{id}"));
        incident.map(|it| it.severity()).unwrap_or_default() != *severity
    });
    let reports = deleted.chain(changed).map(|(id, severity)| RecordServerEvent {
        kind: FleetEventKind::CertificateExpiring.into(),
        replica: String::new(),
        name: format!("{NAME_PREFIX}{id}"),
        severity: severity.into(),
    });
    reports.collect()
}

/// None while the certificate is not known.
fn severity(server: &ServerContext, connector: &Connector) -> Option<Severity> {
    // Only SAML's certificates are replaced by hand. Those of TLS servers may be valid for days.
    if !server.open_connector(connector).is_some_and(|it| it.uses_assertions()) {
        return Some(Severity::None);
    }
    let result = server.connector_states.result(connector)?;
    let Some(expiry) = result.certificate_expires_at else {
        return result.error.is_none().then_some(Severity::None);
    };
    let remaining = expiry.saturating_sub(server.now().0 / 1_000_000);
    let notice = NOTICES.iter().find(|(days, _)| remaining <= days * DAY_SECONDS);
    Some(notice.map_or(Severity::None, |(_, severity)| *severity))
}
