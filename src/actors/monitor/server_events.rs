//! Proposes the events that only one replica knows of, such as a failed backup.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_proto::muster::log::v1::command::Kind;
use muster_proto::muster::log::v1::{FleetEventKind, Internal, RecordServerEvent};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::replica::call::{Call, CallError};
use crate::replica::proposer::Proposer;
use crate::replica::reader::Reader;

/// Events that wait for a leader. Further ones are only in the log of this replica.
const QUEUE_MAX: usize = 64;
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// An older event is dropped: it would be recorded with the wrong time.
const AGE_MAX: Duration = Duration::from_mins(10);
/// Between two equal events, for problems that come and go.
const REPEAT_INTERVAL: Duration = Duration::from_mins(10);

#[derive(Clone, Debug)]
pub struct ServerEvents {
    replica: String,
    queue: mpsc::Sender<(Instant, RecordServerEvent)>,
}

pub struct ServerEventProposer {
    queue: mpsc::Receiver<(Instant, RecordServerEvent)>,
}

impl ServerEvents {
    pub fn new(replica: String) -> (ServerEvents, ServerEventProposer) {
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        (ServerEvents { replica, queue: sender }, ServerEventProposer { queue: receiver })
    }

    /// Does not wait. `name` is that of the backup or certificate.
    pub fn record(&self, kind: FleetEventKind, name: &str) {
        let (replica, name) = (self.replica.clone(), name.to_owned());
        let event = RecordServerEvent { kind: kind.into(), replica, name };
        drop(self.queue.try_send((Instant::now(), event)));
    }
}

impl ServerEventProposer {
    pub async fn run(mut self, proposer: Proposer, reader: Reader) -> ! {
        let mut recent: BTreeMap<(i32, String), Instant> = BTreeMap::new();
        while let Some((happened, event)) = self.queue.recv().await {
            recent.retain(|_, last| happened.duration_since(*last) < REPEAT_INTERVAL);
            if *recent.entry((event.kind, event.name.clone())).or_insert(happened) != happened {
                continue;
            }
            while happened.elapsed() < AGE_MAX && !propose(&proposer, &reader, &event).await {
                sleep(RETRY_DELAY).await;
            }
        }
        std::future::pending().await
    }
}

/// Returns false if it must be repeated. A duplicate is better than a lost alert.
async fn propose(proposer: &Proposer, reader: &Reader, event: &RecordServerEvent) -> bool {
    // Replicas of the previous release do not know the command.
    if !reader.with_local(|state| state.fleet().monitoring().is_enabled()) {
        return false;
    }
    let call = Call::internal(Internal::LicenseServer, Instant::now() + ENTRY_TIMEOUT);
    match proposer.execute(call, Kind::RecordServerEvent(event.clone())).await {
        Ok(()) => true,
        Err(CallError::NotDone(_) | CallError::MayBeDone) => false,
        Err(error) => {
            tracing::warn!(%error, kind = ?event.kind(), "cannot record an event");
            true
        }
    }
}
