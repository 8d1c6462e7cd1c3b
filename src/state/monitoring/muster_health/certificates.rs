//! Reports about certificates that expire, whether they belong to replicas, to the public address or to connectors.

use std::cmp::Reverse;

use muster_log::{FleetEventKind, IncidentKind, RecordServerEvent, Severity};

use super::server_events::server_incident;
use crate::State;
use crate::events::{Certificate, Details};
use crate::level::Feature;

/// The state of a certificate that must be renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewal {
    pub severity: Severity,
    pub has_expired: bool,
    /// In seconds since the Unix epoch. Replicas of older releases do not report it.
    pub expires_at: Option<i64>,
}

impl Renewal {
    /// The more urgent renewal has the greater key.
    pub fn urgency(&self) -> impl Ord + use<> {
        (self.has_expired, self.severity, self.expires_at.map(Reverse))
    }
}

/// The certificates that have an open incident.
pub fn with_incident(state: &State) -> impl Iterator<Item = &Certificate> {
    let open = state.incidents().open_of(IncidentKind::Certificate);
    open.filter_map(|incident| match &incident.problem().details {
        Details::CertificateExpiry { certificate, .. } => Some(certificate),
        _ => None,
    })
}

/// The report that brings the incident about a certificate up to date, if one is needed. Without a
/// `renewal`, the report ends the incident.
pub fn due_report(
    state: &State,
    certificate: &Certificate,
    renewal: Option<Renewal>,
) -> Option<RecordServerEvent> {
    let mut report = RecordServerEvent {
        kind: FleetEventKind::CertificateExpiring.into(),
        replica: certificate.replica().unwrap_or_default().to_owned(),
        name: certificate.name(),
        ..RecordServerEvent::default()
    };
    let (kind, subject) = server_incident(&report)?;
    let incident = state.incidents().find_open(kind, &subject);
    let Some(renewal) = renewal else { return incident.map(|_| report) };

    report.set_severity(renewal.severity);
    add_expiry(&mut report, renewal, state);

    let is_known = incident.map(|incident| incident.current_problem()).is_some_and(|known| {
        known.kind() == report.kind()
            && known.severity == report.severity()
            && known.details.expiry_date().unwrap_or_default() == report.expires_at
    });
    (!is_known).then_some(report)
}

fn add_expiry(report: &mut RecordServerEvent, renewal: Renewal, state: &State) {
    if !state.has(Feature::ExpiryDates) {
        return;
    }
    let date = renewal.expires_at.and_then(|seconds| muster_text::format_time(seconds, 0));
    report.expires_at = date.unwrap_or_default();
    if renewal.has_expired {
        report.set_kind(FleetEventKind::CertificateExpired);
    }
}
