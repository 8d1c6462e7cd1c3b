//! The heartbeat actor writes the heartbeats that this replica receives to the log. An entry costs
//! the group far more than a heartbeat in it, so the actor collects them in a batch.
//!
//! Messages: a `Heartbeat` from [`record`] for each request, and `EntryFinished` from the task of an entry.
//! Timer: the end of the time in which a batch may fill. That time is longer while the batch has only
//! *routine* heartbeats, which bring no news.
//!
//! ```text
//!        a heartbeat            expected size, or timer
//! Idle ──────────────► Filling ─────────────────────────► Proposing
//!  ▲                                                          │
//!  └────────────────────── EntryFinished ─────────────────────┘
//! ```
//!
//! The batch is private state, and actix runs one handler at a time, so nothing here needs a lock.
//! A handler never blocks its thread: it starts a task, whose result returns as a message. While the
//! actor is proposing, it also suspends its mailbox, and takes the waiting heartbeats afterwards.

#[cfg(test)]
mod actor_tests;
mod queue;

use std::sync::Arc;
use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{
    Actor, Addr, AsyncContext as _, Context, Handler, Message, SpawnHandle, WrapFuture as _,
};
use futures::future::BoxFuture;
use muster_log::{Beat, Internal, RecordHeartbeats, command};
use muster_replica::heartbeats::{
    HeartbeatResult, check_heartbeat_locally, error_for_sender, heartbeat_results,
};
use muster_replica::{Call, CallError, CommittedReply, NotDone};
use muster_state::limits;
use muster_state::secret::Digest;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use self::queue::HeartbeatQueue;
use crate::context::ServerContext;
use crate::context::mailbox::ReplicaActor;

/// Heartbeats that may wait in the mailbox, and in the queue. If a hundred thousand clusters reconnect
/// within a second, the rest is rejected and must retry, as it would time out while it waits.
const PENDING_MAX: usize = 65_536;

/// The longest time that a batch waits to reach the size of the previous one.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(1);

/// Routine heartbeats start an entry only this long after the previous one. In a small fleet, that time
/// has usually passed. In a large one, they cause at most five entries a second.
const ROUTINE_ENTRY_INTERVAL: Duration = Duration::from_millis(200);

/// How long the size of the previous batch is used to predict the size of the next one.
const BATCH_SIZE_TTL: Duration = Duration::from_millis(50);

/// Between regions, this many entries start in each round-trip time.
const ENTRIES_PER_ROUND_TRIP: u32 = 32;

/// Entries that may be in progress at the same time, which is enough for four round trips. If more
/// are needed, the group is not committing.
const CONCURRENT_ENTRIES_MAX: usize = 128;

/// The timeout for one entry; clusters time out after a minute.
const BATCH_TIMEOUT: Duration = Duration::from_secs(20);

/// Where the actor writes its batches.
pub trait HeartbeatLog: Sync {
    /// The round-trip time to the other replicas, which is zero within a local network.
    fn round_trip(&self) -> Duration;

    /// Writes heartbeats as one entry.
    fn append(&self, beats: Vec<Beat>) -> BoxFuture<'_, Result<CommittedReply, CallError>>;
}

impl HeartbeatLog for ServerContext {
    fn round_trip(&self) -> Duration {
        self.replica.group().round_trip()
    }

    fn append(&self, beats: Vec<Beat>) -> BoxFuture<'_, Result<CommittedReply, CallError>> {
        Box::pin(propose(self, beats))
    }
}

pub struct HeartbeatActor {
    log: &'static dyn HeartbeatLog,
    /// Runs the connections of clients and peers. Entries are written there, because each message to
    /// a peer and each response would otherwise have to wake another thread.
    network_runtime: Handle,
    phase: Phase,
    /// The heartbeats for the next entries.
    queue: HeartbeatQueue<IndexedHeartbeatResult>,
    /// That of the most urgent heartbeat in the queue.
    urgency: Urgency,
    /// [`ROUTINE_ENTRY_INTERVAL`], except in tests.
    routine_interval: Duration,
    /// When the first heartbeat of the next batch was sent to the actor.
    first_arrival: Option<Instant>,
    /// The heartbeats of the last entry and those that arrived meanwhile.
    recent_demand: usize,
    /// When the last entry finished.
    last_finished: Instant,
    /// Permits for entries that continue while the next batch is proposed.
    concurrent_entries: Arc<Semaphore>,
}

#[derive(Clone, Copy)]
enum Phase {
    Idle,
    /// The batch waits for more heartbeats, at most until the timer fires, which was set for this urgency.
    Filling(SpawnHandle, Urgency),
    /// The next batch must wait for [`EntryFinished`].
    Proposing,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// The agent of a working cluster repeats its report.
    Routine,
    Immediate,
}

/// The log index of a heartbeat, which is 0 if it is unknown, and its result.
type IndexedHeartbeatResult = (u64, HeartbeatResult);

type ResultSender = oneshot::Sender<IndexedHeartbeatResult>;

/// Unlike the requests of other actors, it has its own channel for the result. That saves two tasks
/// for each heartbeat, and shows whether the caller still waits.
#[derive(Message)]
#[rtype(result = "()")]
struct Heartbeat {
    beat: Beat,
    urgency: Urgency,
    sent_at: Instant,
    result: ResultSender,
}

/// The next batch may follow.
#[derive(Message)]
#[rtype(result = "()")]
struct EntryFinished {
    size: usize,
}

/// Records a cluster's heartbeat and returns when it is committed.
///
/// # Errors
/// An invalid id or secret is reported only after the command was committed.
pub async fn record(server: &'static ServerContext, beat: Beat, call: &Call) -> HeartbeatResult {
    server.reader.with_local(|state| check_heartbeat_locally(&beat, state))?;
    let id = beat.id.clone();
    let secret = Digest::try_from(beat.secret_digest.as_ref()).unwrap_or_default();
    let urgency = urgency_of(server, &beat);

    let _measurement = server.heartbeat.measure();
    let (sender, receiver) = oneshot::channel();
    // A heartbeat that the mailbox refuses is certainly not done.
    server.heartbeat.try_send(Heartbeat {
        beat,
        urgency,
        sent_at: Instant::now(),
        result: sender,
    })?;

    match tokio::time::timeout_at(call.deadline, receiver).await {
        Ok(Ok((index, result))) => {
            call.origin.set_response_index(index);
            result.map_err(|error| error_for_sender(error, &id, &secret, &server.reader.local()))
        }
        // Timed out, or the actor panicked, possibly after it had proposed the heartbeat.
        Ok(Err(_)) | Err(_) => Err(CallError::MayBeDone),
    }
}

fn urgency_of(server: &ServerContext, beat: &Beat) -> Urgency {
    // A heartbeat of pachd is never routine, so it needs no lookup of its cluster.
    if beat.report.is_none() {
        return Urgency::Immediate;
    }

    let now = server.now();
    let is_routine = server.reader.with_local(|state| {
        let fleet = state.fleet();
        fleet.get(&beat.id).is_some_and(|cluster| state.evaluator().is_routine(cluster, beat, now))
    });
    if is_routine { Urgency::Routine } else { Urgency::Immediate }
}

impl Actor for HeartbeatActor {
    type Context = Context<HeartbeatActor>;
}

impl ReplicaActor for HeartbeatActor {
    const NAME: &'static str = "heartbeat";
    const MAILBOX_CAPACITY: usize = PENDING_MAX;
}

impl Handler<Heartbeat> for HeartbeatActor {
    type Result = ();

    fn handle(&mut self, heartbeat: Heartbeat, context: &mut Context<Self>) {
        if let Some(rejected) = self.queue.add(heartbeat.beat, heartbeat.result) {
            drop(rejected.send((0, Err(NotDone::Overloaded.into()))));
            return;
        }
        self.urgency = self.urgency.max(heartbeat.urgency);
        self.first_arrival.get_or_insert(heartbeat.sent_at);
        self.propose_when_full(context);
    }
}

impl Handler<EntryFinished> for HeartbeatActor {
    type Result = ();

    fn handle(&mut self, entry: EntryFinished, context: &mut Context<Self>) {
        self.phase = Phase::Idle;
        self.recent_demand = entry.size + self.queue.len();
        self.last_finished = Instant::now();

        if !self.queue.is_empty() {
            self.propose_when_full(context);
        }
    }
}

impl HeartbeatActor {
    pub fn new(log: &'static dyn HeartbeatLog, network_runtime: Handle) -> HeartbeatActor {
        HeartbeatActor {
            log,
            network_runtime,
            phase: Phase::Idle,
            queue: HeartbeatQueue::new(PENDING_MAX, limits::HEARTBEATS_PER_COMMAND_MAX),
            urgency: Urgency::Routine,
            routine_interval: ROUTINE_ENTRY_INTERVAL,
            first_arrival: None,
            recent_demand: 0,
            last_finished: Instant::now(),
            concurrent_entries: Arc::new(Semaphore::new(CONCURRENT_ENTRIES_MAX)),
        }
    }

    /// After a quiet time no further heartbeat is expected, so a single one is proposed at once.
    fn is_batch_full(&self) -> bool {
        self.queue.len() >= self.recent_demand.min(limits::HEARTBEATS_PER_COMMAND_MAX)
            || self.last_finished.elapsed() > BATCH_SIZE_TTL
    }

    /// How long the batch may wait for further heartbeats.
    fn time_to_fill(&self) -> Duration {
        match self.urgency {
            Urgency::Routine => self.routine_interval.saturating_sub(self.last_finished.elapsed()),
            Urgency::Immediate if self.is_batch_full() => Duration::ZERO,
            Urgency::Immediate => BATCH_DELAY_MAX,
        }
    }

    fn propose_when_full(&mut self, context: &mut Context<Self>) {
        let time_to_fill = self.time_to_fill();
        match self.phase {
            Phase::Proposing => return,
            Phase::Filling(timer, urgency) => {
                if urgency == self.urgency && !time_to_fill.is_zero() {
                    return;
                }
                context.cancel_future(timer);
            }
            Phase::Idle => (),
        }

        if time_to_fill.is_zero() {
            self.propose_batch(context);
        } else {
            let timer = context.run_later(time_to_fill, Self::end_filling);
            self.phase = Phase::Filling(timer, self.urgency);
        }
    }

    fn end_filling(&mut self, context: &mut Context<Self>) {
        // actix still runs a timer that was cancelled when it was already due.
        if matches!(self.phase, Phase::Filling(..)) {
            self.propose_batch(context);
        }
    }

    fn propose_batch(&mut self, context: &mut Context<Self>) {
        if let Some(since) = self.first_arrival.take() {
            metrics::histogram!("muster_heartbeat_batch_wait_seconds").record(since.elapsed());
        }
        let (beats, senders) = self.queue.take_batch();
        // What did not fit into this entry already fills the next one.
        self.urgency = if self.queue.is_empty() { Urgency::Routine } else { Urgency::Immediate };
        if beats.is_empty() {
            // All callers have stopped waiting.
            self.phase = Phase::Idle;
            return;
        }

        self.phase = Phase::Proposing;
        let permits = Arc::clone(&self.concurrent_entries);
        let entry = write_entry(self.log, beats, senders, permits, context.address());
        let task = self.network_runtime.spawn(entry);

        // `wait` leaves new messages in the mailbox without waking this thread for each. The actor
        // then takes them all at once.
        context.wait(task.into_actor(self).map(|ended, _, _| {
            // No `EntryFinished` would ever arrive, so the actor must be restarted.
            if let Err(error) = ended
                && let Ok(panic) = error.try_into_panic()
            {
                std::panic::resume_unwind(panic);
            }
        }));
    }
}

/// Proposes a batch, responds to its callers, and tells the actor when the next batch may follow.
async fn write_entry(
    log: &'static dyn HeartbeatLog,
    beats: Vec<Beat>,
    senders: Vec<ResultSender>,
    concurrent_entries: Arc<Semaphore>,
    actor: Addr<HeartbeatActor>,
) {
    let finished = EntryFinished { size: beats.len() };

    // Between regions, waiting for the commit would double the latency of the next batch, so that
    // follows after a pause. Within a local network, the round trip counts as zero.
    let pause = log.round_trip() / ENTRIES_PER_ROUND_TRIP;
    if !pause.is_zero()
        && let Ok(permit) = concurrent_entries.acquire_owned().await
    {
        tokio::spawn(async move {
            send_results(log.append(beats).await, senders);
            drop(permit);
        });
        tokio::time::sleep(pause).await;
        actor.do_send(finished);
        return;
    }

    let outcome = log.append(beats).await;
    // The message precedes the responses, so that the next heartbeats of these clusters count for
    // the next batch. `do_send` also delivers it to a full mailbox.
    actor.do_send(finished);
    send_results(outcome, senders);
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
fn send_results(outcome: Result<CommittedReply, CallError>, senders: Vec<ResultSender>) {
    let index = outcome.as_ref().map_or(0, |committed| committed.index);
    let results = heartbeat_results(outcome.map(|committed| committed.reply), senders.len());
    for (result, sender) in results.into_iter().zip(senders) {
        drop(sender.send((index, result)));
    }
}

#[cfg(test)]
mod tests {
    use muster_cluster::types::Timestamp;
    use muster_log::{BeatOutcome, HeartbeatsRecorded, License, RejectionKind, reply};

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
