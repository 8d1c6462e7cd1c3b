//! What replicas report about their backups, certificates and audit files.

use muster_log::{
    FleetEventKind, IncidentKind, RecordServerEvent, Rejection, RejectionKind, Severity,
};

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::events::Event;
use crate::incidents::resolution;
use crate::level::Feature;
use crate::monitoring::Monitor;
use crate::rpcs::Rpc;
use crate::{State, limits, owner, rejection};

/// The events of [`RecordServerEvent`].
const SERVER_EVENTS: [(FleetEventKind, Severity); 5] = [
    (FleetEventKind::BackupSucceeded, Severity::None),
    (FleetEventKind::BackupFailed, Severity::Warning),
    (FleetEventKind::CertificateExpiring, Severity::Warning),
    (FleetEventKind::CertificateExpired, Severity::Critical),
    (FleetEventKind::AuditSinkFailed, Severity::Critical),
];

impl ReplicatedCommand for RecordServerEvent {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let known = SERVER_EVENTS.iter().find(|(kind, _)| *kind == self.kind());
        let unknown = || rejection::with_subject(RejectionKind::CommandIncomplete, "kind");
        let (_, severity) = known.ok_or_else(unknown)?;
        limits::check_text("replica", &self.replica, limits::TEXT_BYTES_MAX)?;
        limits::check_text("name", &self.name, limits::TEXT_BYTES_MAX)?;
        limits::check_text("expires_at", &self.expires_at, limits::TEXT_BYTES_MAX)?;

        // A report has the same loose fields as a stored event.
        let event = Event::load(muster_log::FleetEvent {
            kind: self.kind,
            subject: self.replica.clone(),
            current: self.name.clone(),
            reason: self.expires_at.clone(),
            severity: (*severity).into(),
            ..muster_log::FleetEvent::default()
        });
        state.monitor().record_server_event(self, event);
        Ok(())
    }
}

/// The kind and subject of the incident that a report of a replica is about.
pub fn server_incident(report: &RecordServerEvent) -> Option<(IncidentKind, String)> {
    let RecordServerEvent { replica, name, .. } = report;
    let certificate = if replica.is_empty() { name.clone() } else { format!("{replica}: {name}") };
    let incidents = [
        // Whichever replica leads writes the backups.
        (FleetEventKind::BackupFailed, IncidentKind::Backup, String::new()),
        (FleetEventKind::CertificateExpiring, IncidentKind::Certificate, certificate.clone()),
        (FleetEventKind::CertificateExpired, IncidentKind::Certificate, certificate),
        (FleetEventKind::AuditSinkFailed, IncidentKind::AuditFile, replica.clone()),
    ];
    incidents.into_iter().find(|it| it.0 == report.kind()).map(|(_, kind, subject)| (kind, subject))
}

impl Monitor<'_> {
    /// A report with a severity opens or updates its incident, and one without resolves it.
    fn record_server_event(&mut self, report: &RecordServerEvent, event: Event) {
        if !self.entry.has(Feature::Incidents) {
            return self.record_event(event);
        }
        let Some((kind, subject)) = server_incident(report) else {
            return self.record_event(event);
        };

        if report.severity() != Severity::None {
            let problem = event.with_severity(report.severity());
            self.incident_handler().raise(kind, &subject, problem.clone(), None);
            // Another date alone notifies nobody.
            if let Some(incident) = self.incidents.find_open(kind, &subject) {
                self.incidents.note_problem(incident.id, problem);
            }
        } else if let Some(incident) = self.incidents.find_open(kind, &subject) {
            let end = resolution(incident, "the problem has ended");
            self.incident_handler().resolve(kind, &subject, end);
        }
    }
}
