//! Proposes the events that only one replica knows of, such as a failed backup.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_proto::muster::log::v1::{FleetEventKind, Internal, RecordServerEvent};
use tokio::time::Instant;

use super::MonitorActor;
use crate::actors::own_call;
use crate::context::ServerContext;
use crate::replica::CallError;

/// Events that wait for a leader. Further ones are only in the log of this replica.
const QUEUE_MAX: usize = 64;
/// An older event is dropped: it would be recorded with the wrong time.
const AGE_MAX: Duration = Duration::from_mins(10);
/// Between two equal events, for problems that come and go.
const REPEAT_INTERVAL: Duration = Duration::from_mins(10);

/// Records an event, with the name of the backup or certificate if there is one.
#[derive(Clone, Message, PartialEq, Eq, PartialOrd, Ord)]
#[rtype(result = "()")]
pub struct ServerEvent(pub FleetEventKind, pub String);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct WriteEvents;

#[derive(Default)]
pub(super) struct EventQueue {
    /// The oldest first.
    waiting: VecDeque<(Instant, ServerEvent)>,
    recent: BTreeMap<ServerEvent, Instant>,
}

impl Handler<ServerEvent> for MonitorActor {
    type Result = ();

    fn handle(&mut self, event: ServerEvent, _: &mut Self::Context) {
        let EventQueue { waiting, recent } = &mut self.events;
        recent.retain(|_, last| last.elapsed() < REPEAT_INTERVAL);
        if waiting.len() < QUEUE_MAX && !recent.contains_key(&event) {
            recent.insert(event.clone(), Instant::now());
            waiting.push_back((Instant::now(), event));
        }
    }
}

impl Handler<WriteEvents> for MonitorActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: WriteEvents, _: &mut Self::Context) -> Self::Result {
        self.events.waiting.retain(|(happened, _)| happened.elapsed() < AGE_MAX);
        let written = write(self.server, self.events.waiting.clone()).into_actor(self);
        Box::pin(written.map(|count, this, _| drop(this.events.waiting.drain(..count))))
    }
}

/// Returns how many of the first events need no repetition. A duplicate is better than a lost
/// alert.
async fn write(server: &ServerContext, events: VecDeque<(Instant, ServerEvent)>) -> usize {
    // Replicas of the previous release do not know the command.
    if !server.reader.with_local(|state| state.fleet().monitoring().is_enabled()) {
        return 0;
    }
    let mut count = 0;
    for (_, ServerEvent(kind, name)) in events {
        let event = RecordServerEvent {
            kind: kind.into(),
            replica: server.replica.name().to_owned(),
            name,
        };
        match server.proposer().execute(own_call(Internal::LicenseServer), event).await {
            Ok(()) => (),
            Err(CallError::NotDone(_) | CallError::MayBeDone) => break,
            Err(error) => tracing::warn!(%error, ?kind, "cannot record an event"),
        }
        count += 1;
    }
    count
}
