//! The periodic checks of connectors, their metrics, and incidents about their certificates.

use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use metrics::gauge;
use muster_base::calendar::DAY_SECONDS;
use muster_base::runtime::telemetry::to_f64;
use muster_log::{Connector, Internal, RecordServerEvent, Severity};
use muster_monitoring::gauges::replaced_series;
use muster_monitoring::gauges::replaced_series::Source;
use muster_state::State;
use muster_state::events::Certificate;
use muster_state::monitoring::muster_health::certificates::{Renewal, due_report, with_incident};

use super::IdentityActor;
use crate::context::ServerContext;
use crate::own_call;

/// Days before the expiry from which a certificate has an incident, the most severe first.
const EXPIRY_THRESHOLDS: [(u64, Severity); 2] = [(3, Severity::Critical), (30, Severity::Warning)];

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

            if !server.replica.is_leader() {
                return;
            }
            for report in due_reports(server, &state) {
                // After a failure, the next tick finds the same report again.
                if let Err(error) =
                    server.proposer().execute(own_call(Internal::AuthServer), report).await
                {
                    tracing::debug!(%error, "cannot store the expiry time of a connector's certificate");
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

/// The reports that bring the incidents up to date with the certificates.
fn due_reports(server: &ServerContext, state: &State) -> Vec<RecordServerEvent> {
    let connectors = state.identity().connectors();
    let report =
        |id: &str, renewal| due_report(state, &Certificate::Connector(id.to_owned()), renewal);
    let mut reports = Vec::new();

    // The incidents of deleted connectors end.
    for certificate in with_incident(state) {
        if let Certificate::Connector(id) = certificate
            && connectors.get(id).is_none()
        {
            reports.extend(report(id, None));
        }
    }

    for connector in connectors.iter() {
        match certificate_of(server, connector) {
            CheckResult::Unknown => {}
            CheckResult::Valid => reports.extend(report(&connector.id, None)),
            CheckResult::Due(renewal) => reports.extend(report(&connector.id, Some(renewal))),
        }
    }
    reports
}

/// What the last check says about the certificate of a connector.
enum CheckResult {
    /// Its incident stays as it is.
    Unknown,
    /// It has enough time left, or the connector has no certificate that an operator renews.
    Valid,
    Due(Renewal),
}

fn certificate_of(server: &ServerContext, connector: &Connector) -> CheckResult {
    // Only SAML certificates are replaced by hand. A TLS certificate may be valid for just days.
    if !server.open_connector(connector).is_some_and(|it| it.uses_assertions()) {
        return CheckResult::Valid;
    }

    let Some(result) = server.connector_states.result(connector) else {
        return CheckResult::Unknown;
    };
    let Some(expiry) = result.certificate_expires_at else {
        // Only a successful check shows that there is no certificate that expires.
        return if result.error.is_none() { CheckResult::Valid } else { CheckResult::Unknown };
    };

    let seconds_left = expiry.saturating_sub(server.now().as_seconds());
    let threshold = EXPIRY_THRESHOLDS
        .iter()
        .find(|(days, _)| seconds_left <= days * DAY_SECONDS.unsigned_abs());
    let Some((_, severity)) = threshold else { return CheckResult::Valid };
    CheckResult::Due(Renewal {
        severity: *severity,
        has_expired: seconds_left == 0,
        expires_at: i64::try_from(expiry).ok(),
    })
}
