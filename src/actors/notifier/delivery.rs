//! The task that sends the messages of one receiver, and records the results.
//!
//! The dispatcher makes a *plan*, which lists the *deliveries* that are due. A delivery consists of
//! messages. Each message goes to all URLs of the receiver, in one *attempt* for each URL, and is
//! delivered once any URL accepts it. Results are first *noted* in memory, and then *recorded* in
//! the Raft log.

use std::sync::Arc;
use std::time::Duration;

use muster_base::runtime::supervisor;
use muster_cluster::group::RaftRole;
use muster_log::command::Kind;
use muster_log::{DeliveryResult, Internal, ReceiverRecord, ReceiverSettings, RecordDeliveries};
use muster_notifications::dispatcher::{Delivery, Dispatcher, Plan};
use muster_notifications::message::{Message, SendError};
use muster_replica::CallError;
use muster_state::State;
use muster_state::notifications::{name_of, recipient_view, urls_of};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::receiver_checks::Attempted;
use crate::context::ServerContext;
use crate::{ENTRY_TIMEOUT, own_call};

const TICK: Duration = Duration::from_millis(250);
/// After this time, the rest of a plan is made again, so that a new critical incident comes first.
const PLAN_TIME: Duration = Duration::from_secs(3);
/// A delivery that takes longer no longer holds back those to other recipients.
const PERMIT_TIME_MAX: Duration = Duration::from_secs(10);
const RECORD_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The limit for unfinished requests to one URL, which pile up while other URLs accept messages
/// faster. At the limit the URL is skipped; it catches up with the next repetition of all alerts.
const SLOW_REQUESTS_MAX: usize = 32;

/// A finished request that sent one message to one URL.
struct Attempt {
    message_number: u64,
    /// The URL in its stored form.
    url: String,
    result: Result<(), SendError>,
}

/// The receiver, or the one recipient of it, that a task serves during one term.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    /// The name of the receiver.
    pub(super) name: String,
    /// Distinguishes the receiver from a removed one with the same name.
    pub(super) id: u64,
    /// The position among the receiver's addresses, or `None` for the whole receiver.
    pub(super) recipient: Option<u32>,
    /// The term in which this replica leads.
    pub(super) term: u64,
}

pub(super) struct DeliveryTask {
    target: Target,
    /// Shared by the recipients of a receiver.
    connections: Arc<Semaphore>,
    server: &'static ServerContext,
    dispatcher: Dispatcher,
    /// Log index of the last record.
    recorded_index: u64,
    /// Counts the messages, so that a late response is not taken for the current message.
    message_number: u64,
    requests: JoinSet<Attempt>,
    /// The URL of each entry in `requests`.
    pending_urls: Vec<String>,
    /// The results that are not recorded yet, at most one for each URL.
    results: Vec<DeliveryResult>,
}

impl DeliveryTask {
    pub(super) fn new(
        server: &'static ServerContext,
        target: Target,
        connections: Arc<Semaphore>,
    ) -> DeliveryTask {
        DeliveryTask {
            server,
            dispatcher: Dispatcher::new(target.recipient),
            target,
            connections,
            recorded_index: 0,
            message_number: 0,
            requests: JoinSet::new(),
            pending_urls: Vec::new(),
            results: Vec::new(),
        }
    }

    /// Returns when the receiver was removed.
    pub(super) async fn run(mut self) {
        loop {
            let state = self.server.reader.local();
            let receiver =
                state.receivers().get(&self.target.name).filter(|it| it.id == self.target.id);
            let Some(receiver) = receiver else { return };
            let receiver = Arc::new(recipient_view(receiver, self.target.recipient));

            // A plan from a state without the last record would repeat its messages.
            let is_behind = state.index() < self.recorded_index;
            if is_behind {
                tokio::time::sleep(TICK).await;
                continue;
            }

            let may_have_more = self.deliver(state, receiver).await;
            if !may_have_more {
                tokio::time::sleep(TICK).await;
            }
        }
    }

    /// Makes a plan and carries it out. Returns false if it had no deliveries or is out of date.
    async fn deliver(&mut self, state: State, receiver: Arc<ReceiverRecord>) -> bool {
        let mut dispatcher = std::mem::take(&mut self.dispatcher);
        let now = self.server.now();
        // Planning runs on a blocking thread, because a large fleet may have many incidents.
        let plan = move || (dispatcher.plan(&state, &receiver, now), dispatcher, state, receiver);
        let (Plan { deliveries, record }, dispatcher, state, receiver) =
            supervisor::blocking(plan).await;
        self.dispatcher = dispatcher;

        self.note_late_attempts(&receiver);
        self.record(&receiver, record).await;

        let started = Instant::now();
        let state = Arc::new(state);
        for delivery in &deliveries {
            let connections = Arc::clone(&self.connections);
            let sending = self.send_all(&state, &receiver, delivery);
            let Some(result) = with_permit(&connections, sending).await else {
                return false;
            };

            let now = self.server.now();
            let record = self.dispatcher.finish(&state, &receiver, delivery, &result, now);
            self.record(&receiver, Some(record)).await;
            self.server.notifier.notify(Attempted { target: self.target.clone(), result });

            if self.dispatcher.is_delayed(&receiver, now) || started.elapsed() > PLAN_TIME {
                break;
            }
        }
        !deliveries.is_empty()
    }

    /// Sends the messages of a delivery until one fails. Returns `None` if the plan is out of date.
    async fn send_all(
        &mut self,
        state: &Arc<State>,
        receiver: &Arc<ReceiverRecord>,
        delivery: &Delivery,
    ) -> Option<Result<(), SendError>> {
        for message in &delivery.messages {
            let confirmed = confirm_leadership(self.server, self.target.term).await?;
            if !self.dispatcher.may_send(state, receiver, &confirmed, delivery) {
                return None;
            }
            if let Err(error) = self.send(state, receiver, message).await {
                return Some(Err(error));
            }
        }
        Some(Ok(()))
    }

    /// Sends a message to all URLs. Returns when the first one has accepted it, or all have failed.
    async fn send(
        &mut self,
        state: &Arc<State>,
        receiver: &Arc<ReceiverRecord>,
        message: &Message,
    ) -> Result<(), SendError> {
        self.message_number += 1;

        let mut running = 0;
        for url in urls_of(receiver) {
            let unfinished = self.pending_urls.iter().filter(|it| *it == url).count();
            if unfinished < SLOW_REQUESTS_MAX {
                self.start_request(state, receiver, url.clone(), message.clone());
                running += 1;
            }
        }

        self.wait_for_acceptance(receiver, running).await
    }

    /// Each request is a task, so that it continues after another URL has accepted the message.
    fn start_request(
        &mut self,
        state: &Arc<State>,
        receiver: &Arc<ReceiverRecord>,
        url: String,
        message: Message,
    ) {
        let server = self.server;
        let term = self.target.term;
        let message_number = self.message_number;
        let state = Arc::clone(state);
        let receiver = Arc::clone(receiver);

        self.pending_urls.push(url.clone());
        self.requests.spawn(async move {
            let is_leader = Box::pin(async { confirm_leadership(server, term).await.is_some() });
            let result =
                server.notifications.send(&state, &receiver, &url, &message, is_leader).await;
            Attempt { message_number, url, result }
        });
    }

    /// Waits until one of the `running` requests of the current message succeeds, or all fail.
    async fn wait_for_acceptance(
        &mut self,
        receiver: &ReceiverRecord,
        mut running: usize,
    ) -> Result<(), SendError> {
        // This error remains if every URL was skipped.
        let mut result =
            Err(SendError::unavailable("earlier requests to this receiver are still in progress"));
        while running > 0 && result.is_err() {
            let Some(attempt) = self.requests.join_next().await else { break };
            let attempt = attempt.map_err(SendError::unavailable)?;
            self.note_attempt(receiver, &attempt);

            if attempt.message_number == self.message_number {
                running -= 1;
                result = attempt.result;
            }
        }
        result
    }

    /// Notes the requests that ended after another URL had accepted their message.
    fn note_late_attempts(&mut self, receiver: &ReceiverRecord) {
        while let Some(attempt) = self.requests.try_join_next() {
            if let Ok(attempt) = attempt {
                self.note_attempt(receiver, &attempt);
            }
        }
    }

    /// Counts an attempt, logs a new error, and keeps the result for the next record.
    fn note_attempt(&mut self, receiver: &ReceiverRecord, attempt: &Attempt) {
        let Attempt { url, result, .. } = attempt;
        if let Some(at) = self.pending_urls.iter().position(|it| it == url) {
            self.pending_urls.swap_remove(at);
        }
        count_attempt(receiver, attempt);

        let error = result.as_ref().err().map_or_default(SendError::text);
        let is_known = receiver.results.iter().any(|it| it.url == *url && it.error == error);
        if result.is_err() && !is_known {
            let receiver = name_of(receiver);
            tracing::warn!(receiver, error, "notification not delivered: see muster receiver list");
        }

        self.results.retain(|it| it.url != *url);
        // The state sets the time when it applies the result.
        self.results.push(DeliveryResult { url: url.clone(), time_us: 0, error: error.to_owned() });
    }

    /// Records the deliveries, and the waiting results, if any. Each URL needs its own command.
    async fn record(&mut self, receiver: &ReceiverRecord, mut record: Option<RecordDeliveries>) {
        while record.is_some() || !self.results.is_empty() {
            let command = RecordDeliveries {
                name: name_of(receiver).to_owned(),
                id: receiver.id,
                result: self.results.pop(),
                recipient: self.target.recipient,
                ..record.take().unwrap_or_default()
            };
            self.recorded_index = propose(self.server, command).await;
        }
    }
}

fn count_attempt(receiver: &ReceiverRecord, attempt: &Attempt) {
    let kind = receiver.settings.as_ref().map_or_default(ReceiverSettings::kind);
    let kind = kind.as_str_name().trim_start_matches("RECEIVER_KIND_").to_ascii_lowercase();
    let result = if attempt.result.is_ok() { "ok" } else { "error" };
    metrics::counter!("muster_notifications_total", "receiver_kind" => kind, "result" => result)
        .increment(1);
}

/// Waits for a permit, and holds it during the `work`, but at most for [`PERMIT_TIME_MAX`].
async fn with_permit<T>(permits: &Semaphore, work: impl Future<Output = T>) -> T {
    let permit = permits.acquire().await;
    let mut work = Box::pin(work);
    if let Ok(result) = tokio::time::timeout(PERMIT_TIME_MAX, &mut work).await {
        return result;
    }
    drop(permit);
    work.await
}

/// Retries until the command is committed or the actor aborts the task. Returns the log index, or 0
/// if the command was rejected.
async fn propose(server: &ServerContext, record: RecordDeliveries) -> u64 {
    loop {
        let kind = Kind::RecordDeliveries(record.clone());
        match server.proposer().propose(own_call(Internal::LicenseServer), kind).await {
            Ok(reply) => return reply.index,
            Err(error) => {
                tracing::debug!(%error, "cannot store which notifications were delivered");
                tokio::time::sleep(RECORD_RETRY_DELAY).await;
                // A rejection means that the receiver was removed, so a retry cannot succeed.
                if matches!(error, CallError::Rejected(_)) {
                    return 0;
                }
            }
        }
    }
}

/// The current state, if a majority confirms that this replica still leads in its term.
async fn confirm_leadership(server: &ServerContext, term: u64) -> Option<State> {
    let state = server.reader.read_linearizable(Instant::now() + ENTRY_TIMEOUT).await.ok()?;
    let status = server.replica.group().status();
    (status.role == RaftRole::Leader && status.term == term).then_some(state)
}
