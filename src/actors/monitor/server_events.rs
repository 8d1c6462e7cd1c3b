//! Proposes the events about this replica's backups and audit file. Its other
//! problems become incidents in `replica_health`.

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_log::{FleetEventKind, Internal, RecordServerEvent, Severity};
use muster_replica::health::Check;
use muster_replica::{CallError, Replica};
use muster_state::State;
use muster_state::monitoring::muster_health::server_events::server_incident;

use super::MonitorActor;
use crate::context::ServerContext;
use crate::own_call;

/// This replica has written the backup with this name.
#[derive(Message)]
#[rtype(result = "()")]
pub struct BackupWritten(pub String);

/// Why this replica cannot write a backup; empty if the cause is only in its log messages.
#[derive(Message)]
#[rtype(result = "()")]
pub struct BackupFailed(pub &'static str);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct WriteEvents;

#[derive(Default)]
pub(super) struct ServerEvents {
    last_backup: Option<String>,
    backup_failure: &'static str,
    /// The current events that need no further proposal. An event that opens no incident would
    /// otherwise be repeated at each tick.
    recorded: Vec<RecordServerEvent>,
}

impl Handler<BackupWritten> for MonitorActor {
    type Result = ();

    fn handle(&mut self, BackupWritten(name): BackupWritten, _: &mut Self::Context) {
        self.events.last_backup = Some(name);
    }
}

impl Handler<BackupFailed> for MonitorActor {
    type Result = ();

    fn handle(&mut self, BackupFailed(cause): BackupFailed, _: &mut Self::Context) {
        self.events.backup_failure = cause;
    }
}

impl Handler<WriteEvents> for MonitorActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: WriteEvents, _: &mut Self::Context) -> Self::Result {
        let state = self.server.reader.local();
        let mut events = self.events.current(&self.server.replica);
        self.events.recorded.retain(|recorded| events.contains(recorded));
        events.retain(|event| self.events.is_due(event, &state));

        let writing = write(self.server, events).into_actor(self);
        Box::pin(writing.map(|written, this, _| {
            this.events.recorded.retain(|recorded| !written.contains(recorded));
            this.events.recorded.extend(written);
        }))
    }
}

impl ServerEvents {
    /// The events that describe this replica now. An event without a severity ends its incident.
    fn current(&self, replica: &Replica) -> Vec<RecordServerEvent> {
        let mut events = Vec::new();
        let mut add = |kind: FleetEventKind, name: &str, severity: Severity| {
            events.push(RecordServerEvent {
                kind: kind.into(),
                replica: replica.name().to_owned(),
                name: name.to_owned(),
                severity: severity.into(),
                ..RecordServerEvent::default()
            });
        };

        if let Some(name) = &self.last_backup {
            add(FleetEventKind::BackupSucceeded, name, Severity::None);
        }
        // The group's backups count as working if the leader can write them.
        if replica.is_leader()
            && let Some(is_failing) = replica.is_failing(Check::Backups)
        {
            let severity = if is_failing { Severity::Warning } else { Severity::None };
            add(FleetEventKind::BackupFailed, self.backup_failure, severity);
        }
        if let Some(is_failing) = replica.is_failing(Check::AuditFile) {
            let severity = if is_failing { Severity::Critical } else { Severity::None };
            add(FleetEventKind::AuditSinkFailed, "", severity);
        }
        events
    }

    fn is_due(&self, event: &RecordServerEvent, state: &State) -> bool {
        // An event that concerns no incident is recorded once.
        let Some((kind, subject)) = server_incident(event) else {
            return !self.recorded.contains(event);
        };
        let open = state.incidents().find_open(kind, &subject);
        open.map_or(Severity::None, |open| open.severity()) != event.severity()
    }
}

/// Proposes the events in order. Returns the ones that were applied or have failed permanently.
async fn write(server: &ServerContext, events: Vec<RecordServerEvent>) -> Vec<RecordServerEvent> {
    let mut written = Vec::new();
    for event in events {
        let call = own_call(Internal::LicenseServer);
        match server.proposer().execute(call, event.clone()).await {
            Ok(()) => (),
            Err(CallError::NotDone(_) | CallError::MayBeDone) => break,
            Err(error) => tracing::warn!(%error, kind = ?event.kind(), "cannot record an event"),
        }
        written.push(event);
    }
    written
}
