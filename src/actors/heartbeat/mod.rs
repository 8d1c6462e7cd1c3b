//! The heartbeat actor owns the batches in which the heartbeats that this replica receives are
//! written to the log.
//!
//! Messages: heartbeats from [`record`]. They wait in a shared queue instead of the
//! mailbox, so that the actor is woken once per log entry. It has no timers.
//!
//! While one entry is being committed, the next batch fills. An entry costs the group far more than
//! a heartbeat in it. So after a batch of several heartbeats, the next one waits up to a
//! millisecond to reach the same size. A single heartbeat is proposed immediately by its caller;
//! the actor proposes those that arrive meanwhile.
//!
//! Between regions, waiting for the previous entry would double the latency. There, the next batch
//! is proposed after a small part of the round-trip time.
//!
//! An entry is *finished* when the next batch may follow: after its commit, or after that pause.

mod queue;

use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Actor, AsyncContext as _, Context, Handler, Message, WrapFuture as _};
use muster_log::{Beat, Internal, RecordHeartbeats, Rejection, RejectionKind, command};
use muster_replica::heartbeats::{HeartbeatResult, check_heartbeat_locally, heartbeat_results};
use muster_replica::{Call, CallError, CommittedReply, NotDone};
use muster_state::limits;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::Instant;

use self::queue::HeartbeatQueue;
use crate::context::ServerContext;
use crate::context::mailbox::{Mailbox, ReplicaActor};

/// Heartbeats that wait for the next entry. If a hundred thousand clusters reconnect within a
/// second, the rest is rejected and must retry, as it would time out in the queue.
const PENDING_MAX: usize = 65_536;

/// The longest time that a batch waits to reach the size of the previous one.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(1);

/// How long the size of the previous batch is used to predict the size of the next one.
const BATCH_SIZE_TTL: Duration = Duration::from_millis(50);

/// Between regions, this many entries start in each round-trip time.
const ENTRIES_PER_ROUND_TRIP: u32 = 32;

/// Entries that may be in progress at the same time, which is enough for four round trips. If more
/// are needed, the group is not committing.
const CONCURRENT_ENTRIES_MAX: usize = 128;

/// The timeout for one entry; clusters time out after a minute.
const BATCH_TIMEOUT: Duration = Duration::from_secs(20);

pub struct HeartbeatActor {
    server: &'static ServerContext,
}

/// The heartbeats that wait for the next entry, and the actor that proposes them.
pub struct Heartbeats {
    pub mailbox: Mailbox<HeartbeatActor>,
    next: Mutex<NextBatch>,
    /// Notified when the batch has the expected size.
    batch_filled: Notify,
    /// Permits for entries that continue while the next batch is proposed.
    concurrent_entries: Semaphore,
}

/// The log index of a heartbeat, which is 0 if it is unknown, and its result.
type IndexedHeartbeatResult = (u64, HeartbeatResult);

/// The heartbeats of one entry, and their callers.
type Batch = (Vec<Beat>, Vec<oneshot::Sender<IndexedHeartbeatResult>>);

#[derive(Debug)]
struct NextBatch {
    queue: HeartbeatQueue<IndexedHeartbeatResult>,
    /// When the first waiting heartbeat arrived.
    first_arrival: Option<Instant>,
    /// An entry is being proposed, or the actor was notified. In both cases a new heartbeat only
    /// joins the queue, from which the actor takes it later.
    is_in_progress: bool,
    /// The expected size of the next batch: the heartbeats in the last entry and those that arrived
    /// meanwhile.
    expected_size: usize,
    /// When the last entry finished.
    last_finished: Option<Instant>,
}

/// Heartbeats are waiting and no entry is in progress.
#[derive(Message)]
#[rtype(result = "()")]
struct Propose;

impl HeartbeatActor {
    pub fn new(server: &'static ServerContext) -> HeartbeatActor {
        HeartbeatActor { server }
    }
}

impl Actor for HeartbeatActor {
    type Context = Context<HeartbeatActor>;
}

impl ReplicaActor for HeartbeatActor {
    const NAME: &'static str = "heartbeat";
}

impl Handler<Propose> for HeartbeatActor {
    type Result = ();

    /// Proposes the waiting heartbeats until there are none.
    fn handle(&mut self, _: Propose, context: &mut Self::Context) {
        let server = self.server;
        let heartbeats = &self.server.heartbeats;
        let entry = async move {
            let batch = heartbeats.next_batch().await;
            let count = batch.0.len();
            if count == 0 {
                return heartbeats.finish_entry(0);
            }
            commit(server, batch, || heartbeats.finish_entry(count)).await
        };
        context.spawn(entry.into_actor(self).map(|needs_another_entry, this, context| {
            if needs_another_entry {
                this.handle(Propose, context);
            }
        }));
    }
}

/// Records a cluster's heartbeat and returns when it is committed.
///
/// # Errors
/// An invalid id or secret is reported only after the command was committed.
pub async fn record(server: &'static ServerContext, beat: Beat, call: &Call) -> HeartbeatResult {
    server.reader.with_local(|state| check_heartbeat_locally(&beat, state))?;
    let id = beat.id.clone();
    let _measurement = server.heartbeats.mailbox.measure();
    let (sender, receiver) = oneshot::channel();
    enqueue(server, beat, sender)?;

    match tokio::time::timeout_at(call.deadline, receiver).await {
        Ok(Ok((index, result))) => {
            call.response_index.set(index);
            result.map_err(|error| with_cluster_id(error, id))
        }
        // Timed out, or the actor stopped, possibly after it had proposed the heartbeat.
        Ok(Err(_)) | Err(_) => Err(CallError::MayBeDone),
    }
}

fn enqueue(
    server: &'static ServerContext,
    beat: Beat,
    sender: oneshot::Sender<IndexedHeartbeatResult>,
) -> Result<(), CallError> {
    let heartbeats = &server.heartbeats;
    let mut waiting = heartbeats.next.lock();
    let rejected_sender = waiting.queue.add(beat, sender);
    if rejected_sender.is_some() {
        return Err(NotDone::Overloaded.into());
    }

    // 1. An entry is in progress: the heartbeat waits for the next one.
    if waiting.is_in_progress {
        waiting.first_arrival.get_or_insert_with(Instant::now);
        if waiting.queue.len() == waiting.expected_size {
            heartbeats.batch_filled.notify_one();
        }
        return Ok(());
    }

    waiting.is_in_progress = true;
    if waiting.last_finished.is_none_or(|ended| ended.elapsed() > BATCH_SIZE_TTL) {
        waiting.expected_size = 0;
    }

    // 2. More heartbeats are expected: the actor collects them into one entry.
    if waiting.expected_size > 1 {
        waiting.first_arrival = Some(Instant::now());
        drop(waiting);
        heartbeats.notify_actor();
        return Ok(());
    }

    // 3. The heartbeat is proposed at once. It is alone in the queue, as the lock is still held.
    let batch = waiting.queue.take_batch();
    drop(waiting);
    let entry = DirectEntry(heartbeats);
    // The commit has its own task, because the request may be cancelled.
    tokio::spawn(commit(server, batch, move || drop(entry)));
    Ok(())
}

/// An entry that was proposed without the actor. It counts as finished when this is dropped.
struct DirectEntry(&'static Heartbeats);

impl Drop for DirectEntry {
    fn drop(&mut self) {
        if self.0.finish_entry(1) {
            self.0.notify_actor();
        }
    }
}

/// Adds the cluster id to the rejection of one heartbeat.
fn with_cluster_id(error: CallError, id: String) -> CallError {
    let CallError::Rejected(rejection) = error else { return error };
    let concerns_one_cluster =
        matches!(rejection.kind(), RejectionKind::IdOrSecretInvalid | RejectionKind::Quarantined);
    CallError::Rejected(if concerns_one_cluster {
        Rejection { subject: id, ..rejection }
    } else {
        rejection
    })
}

impl Default for Heartbeats {
    fn default() -> Heartbeats {
        let next = NextBatch {
            queue: HeartbeatQueue::new(PENDING_MAX, limits::HEARTBEATS_PER_COMMAND_MAX),
            first_arrival: None,
            is_in_progress: false,
            expected_size: 0,
            last_finished: None,
        };
        Heartbeats {
            mailbox: Mailbox::default(),
            next: Mutex::new(next),
            batch_filled: Notify::new(),
            concurrent_entries: Semaphore::new(CONCURRENT_ENTRIES_MAX),
        }
    }
}

impl Heartbeats {
    /// Lets the actor propose the waiting heartbeats.
    fn notify_actor(&self) {
        if !self.mailbox.notify(Propose) {
            // The actor stopped, and so will the replica.
            let mut waiting = self.next.lock();
            waiting.queue.clear();
            waiting.is_in_progress = false;
        }
    }

    /// Takes the next batch when it has the expected size, or after [`BATCH_DELAY_MAX`].
    async fn next_batch(&self) -> Batch {
        let is_complete = || {
            let waiting = self.next.lock();
            waiting.queue.len() >= waiting.expected_size
        };
        let filling = async {
            while !is_complete() {
                self.batch_filled.notified().await;
            }
        };
        // After a timeout the batch is taken as it is, and later heartbeats go into the next entry.
        let _timed_out = tokio::time::timeout(BATCH_DELAY_MAX, filling).await;

        let mut waiting = self.next.lock();
        if let Some(since) = waiting.first_arrival.take() {
            metrics::histogram!("muster_heartbeat_batch_wait_seconds").record(since.elapsed());
        }
        waiting.queue.take_batch()
    }

    /// Finishes an entry with this many heartbeats. Returns whether another entry is needed.
    fn finish_entry(&self, beats: usize) -> bool {
        let mut waiting = self.next.lock();
        waiting.expected_size =
            (beats + waiting.queue.len()).min(limits::HEARTBEATS_PER_COMMAND_MAX);
        waiting.last_finished = Some(Instant::now());
        waiting.is_in_progress = !waiting.queue.is_empty();
        waiting.is_in_progress
    }
}

/// Proposes a batch and responds to its callers. Calls `finish` when the next batch may follow, and
/// returns what `finish` returns.
async fn commit<T>(server: &'static ServerContext, batch: Batch, finish: impl FnOnce() -> T) -> T {
    let (beats, senders) = batch;
    // Within a local network, the round trip counts as zero.
    let pause = server.replica.group().round_trip() / ENTRIES_PER_ROUND_TRIP;

    // Between regions, the next batch follows after a pause, while this entry is still in progress.
    if !pause.is_zero()
        && let Ok(permit) = server.heartbeats.concurrent_entries.acquire().await
    {
        tokio::spawn(async move {
            send_results(propose(server, beats).await, senders);
            drop(permit);
        });
        tokio::time::sleep(pause).await;
        return finish();
    }

    let outcome = propose(server, beats).await;
    // The entry finishes before the responses are sent, so that the next heartbeats of these
    // clusters count for the next batch.
    let finished = finish();
    send_results(outcome, senders);
    finished
}

/// Proposes heartbeats as one entry.
async fn propose(server: &ServerContext, beats: Vec<Beat>) -> Result<CommittedReply, CallError> {
    metrics::histogram!("muster_heartbeat_batch_size").record(metrics_count(beats.len()));
    let call = Call::internal(Internal::LicenseServer, Instant::now() + BATCH_TIMEOUT);
    server
        .proposer()
        .propose(call, command::Kind::RecordHeartbeats(RecordHeartbeats { beats }))
        .await
}

fn metrics_count(count: usize) -> f64 {
    u32::try_from(count).map_or(f64::MAX, f64::from)
}

/// Sends each caller the result of its heartbeat.
fn send_results(
    outcome: Result<CommittedReply, CallError>,
    senders: Vec<oneshot::Sender<IndexedHeartbeatResult>>,
) {
    let index = outcome.as_ref().map_or(0, |committed| committed.index);
    let results = heartbeat_results(outcome.map(|committed| committed.reply), senders.len());
    for (result, sender) in results.into_iter().zip(senders) {
        drop(sender.send((index, result)));
    }
}

#[cfg(test)]
mod tests {
    use muster_cluster::types::Timestamp;
    use muster_log::{BeatOutcome, HeartbeatsRecorded, License, reply};

    use super::*;

    fn reply(outcomes: &[BeatOutcome]) -> CommittedReply {
        let recorded = HeartbeatsRecorded {
            outcomes: outcomes.iter().map(|outcome| i32::from(*outcome)).collect(),
            license: Some(License { activation_code: "code".into(), ..License::default() }),
        };
        let reply = reply::Kind::HeartbeatsRecorded(recorded);
        CommittedReply { reply, index: 1, time: Timestamp(1) }
    }

    fn results(outcome: Result<CommittedReply, CallError>, count: usize) -> Vec<HeartbeatResult> {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..count).map(|_| oneshot::channel()).unzip();
        send_results(outcome, senders);
        receivers.into_iter().map(|mut receiver| receiver.try_recv().unwrap().1).collect()
    }

    #[test]
    fn each_caller_gets_its_own_result() {
        let results =
            results(Ok(reply(&[BeatOutcome::Recorded, BeatOutcome::IdOrSecretInvalid])), 2);
        assert_eq!(results[0].as_ref().unwrap().license.activation_code, "code");
        let Err(CallError::Rejected(rejection)) = &results[1] else { panic!("{results:?}") };
        assert_eq!(rejection.kind(), RejectionKind::IdOrSecretInvalid);
    }

    #[test]
    fn a_failed_batch_rejects_no_cluster() {
        for error in [CallError::MayBeDone, NotDone::NoLeader.into()] {
            for result in results(Err(error.clone()), 3) {
                assert_eq!(result.unwrap_err(), error);
            }
        }
    }

    #[test]
    fn replies_of_unexpected_length_are_errors() {
        for result in results(Ok(reply(&[BeatOutcome::IdOrSecretInvalid])), 2) {
            assert_eq!(result.unwrap_err(), CallError::UnexpectedReply);
        }
    }
}
