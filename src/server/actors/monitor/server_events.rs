//! Proposes what only one replica knows of: its problems, such as a failed backup, and its backups.

use std::collections::BTreeMap;

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_log::{FleetEventKind, Internal, RecordServerEvent, Severity};
use muster_replica::CallError;
use muster_state::State;
use muster_state::incidents::IncidentExt as _;
use muster_state::level::Feature;
use muster_state::monitoring::group::server_incident;

use super::MonitorActor;
use crate::actors::own_call;
use crate::context::ServerContext;

/// The current condition of backups, the audit file or a certificate, or a new backup. The actor
/// keeps the last report of each, and corrects the incident whenever it differs.
#[derive(Clone, Debug, Message, PartialEq, Eq)]
#[rtype(result = "()")]
pub struct ServerEvent {
    pub kind: FleetEventKind,
    /// Of the certificate or backup.
    pub name: String,
    /// None if there is no problem.
    pub severity: Severity,
}

impl ServerEvent {
    pub fn backups(is_failing: bool) -> ServerEvent {
        let severity = if is_failing { Severity::Warning } else { Severity::None };
        ServerEvent { kind: FleetEventKind::BackupFailed, name: String::new(), severity }
    }

    pub fn audit_file(is_failing: bool) -> ServerEvent {
        let severity = if is_failing { Severity::Critical } else { Severity::None };
        ServerEvent { kind: FleetEventKind::AuditSinkFailed, name: String::new(), severity }
    }

    pub fn new_backup(name: String) -> ServerEvent {
        ServerEvent { kind: FleetEventKind::BackupSucceeded, name, severity: Severity::None }
    }

    fn key(&self) -> (FleetEventKind, String) {
        let is_certificate = self.kind == FleetEventKind::CertificateExpiring;
        (self.kind, if is_certificate { self.name.clone() } else { String::new() })
    }
}

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct WriteEvents;

/// The last report of each kind, and whether it was recorded.
#[derive(Default)]
pub(super) struct Reports(BTreeMap<(FleetEventKind, String), (ServerEvent, bool)>);

impl Handler<ServerEvent> for MonitorActor {
    type Result = ();

    fn handle(&mut self, event: ServerEvent, _: &mut Self::Context) {
        if self.reports.0.get(&event.key()).is_none_or(|(known, _)| *known != event) {
            self.reports.0.insert(event.key(), (event, false));
        }
    }
}

impl Handler<WriteEvents> for MonitorActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: WriteEvents, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        if server.config.backups.is_none() {
            let report = ServerEvent::backups(false);
            self.reports.0.insert(report.key(), (report, true));
        }
        // Only the leader knows whether backups work.
        if !server.replica.is_leader() {
            self.reports.0.remove(&ServerEvent::backups(false).key());
        }
        let due = server.reader.with_local(|state| {
            let reports = self.reports.0.values();
            let due = reports
                .filter(|(it, is_recorded)| is_due(&command(server, it), *is_recorded, state));
            due.map(|(event, _)| event.clone()).collect()
        });
        Box::pin(write(server, due).into_actor(self).map(|written, this, _| {
            for (event, is_recorded) in this.reports.0.values_mut() {
                *is_recorded |= written.contains(event);
            }
        }))
    }
}

fn command(server: &ServerContext, event: &ServerEvent) -> RecordServerEvent {
    RecordServerEvent {
        kind: event.kind.into(),
        replica: server.replica.name().to_owned(),
        name: event.name.clone(),
        severity: event.severity.into(),
    }
}

fn is_due(report: &RecordServerEvent, is_recorded: bool, state: &State) -> bool {
    match server_incident(report) {
        // Replicas of the first release do not know the command.
        _ if !state.has(Feature::FleetMonitoring) => false,
        None => !is_recorded,
        Some((kind, subject)) if state.has(Feature::Incidents) => {
            let known = state.incidents().find_open(kind, &subject).map(|it| it.severity());
            known.unwrap_or_default() != report.severity()
        }
        Some(_) => !is_recorded && report.severity() != Severity::None,
    }
}

/// Returns the events that need no repetition.
async fn write(server: &ServerContext, events: Vec<ServerEvent>) -> Vec<ServerEvent> {
    let mut written = Vec::new();
    for event in events {
        let call = own_call(Internal::LicenseServer);
        match server.proposer().execute(call, command(server, &event)).await {
            Ok(()) => (),
            Err(CallError::NotDone(_) | CallError::MayBeDone) => break,
            Err(error) => tracing::warn!(%error, kind = ?event.kind, "cannot record an event"),
        }
        written.push(event);
    }
    written
}
