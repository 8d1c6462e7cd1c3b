//! Proposes the events that only one replica knows of, such as a failed backup.

use std::time::Duration;

use muster_proto::muster::log::v1::{FleetEventKind, Internal, RecordServerEvent, command::Kind};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::call::{Call, CallError};
use super::proposer::Proposer;
use super::reader::Reader;

/// Events that wait for a leader. Further ones are only in the log of this replica.
const QUEUE_MAX: usize = 64;
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct ServerEvents {
    replica: String,
    queue: mpsc::Sender<RecordServerEvent>,
}

pub struct ServerEventProposer {
    queue: mpsc::Receiver<RecordServerEvent>,
}

impl ServerEvents {
    pub fn new(replica: String) -> (ServerEvents, ServerEventProposer) {
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        (ServerEvents { replica, queue: sender }, ServerEventProposer { queue: receiver })
    }

    /// Does not wait. `name` is that of the backup or certificate.
    pub fn record(&self, kind: FleetEventKind, name: &str) {
        let (replica, name) = (self.replica.clone(), name.to_owned());
        drop(self.queue.try_send(RecordServerEvent { kind: kind.into(), replica, name }));
    }
}

impl ServerEventProposer {
    pub async fn run(mut self, proposer: Proposer, reader: Reader) -> ! {
        while let Some(event) = self.queue.recv().await {
            while !propose(&proposer, &reader, &event).await {
                sleep(RETRY_DELAY).await;
            }
        }
        std::future::pending().await
    }
}

/// Returns false if it must be repeated.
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
