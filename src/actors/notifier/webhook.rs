//! Sends events to one webhook, at least once and in order.

use std::time::Duration;

use muster_proto::muster::log::v1::{ReceiverRecord, RecordDeliveries};
use tokio::time::Instant;

use super::delivery_batch::{Delivery, DeliveryBatch, RETRY_DELAYS, with_jitter};
use super::{Target, record_deliveries};
use crate::context::ServerContext;
use crate::fleet::notifications::cloud_event::CloudEvent;
use crate::fleet::notifications::sender::SendError;
use crate::state::monitoring::events::EventLog;
use crate::state::{LogTime, State};

const TICK: Duration = Duration::from_millis(250);
/// After this time, the deliveries of a batch are recorded.
const BATCH_TIME: Duration = Duration::from_secs(3);
/// A position without deliveries is recorded after this time or number of events, so that no event
/// is missed when the oldest ones are deleted.
const POSITION_INTERVAL: Duration = Duration::from_hours(1);
const POSITION_EVENTS: u64 = 1000;
/// Attempts at an event while the receiver is unavailable. Then it is a failed delivery, as it may
/// be the event that the receiver cannot process.
const UNAVAILABLE_ATTEMPTS: usize = 5;

pub(super) struct WebhookTask {
    server: &'static ServerContext,
    target: Target,
    /// No event up to this number has to be sent.
    position: u64,
    position_recorded: Instant,
    /// Log index of the last recorded deliveries.
    recorded_index: u64,
    outage: Option<Outage>,
    /// The receiver is available again: the failed deliveries are due.
    has_recovered: bool,
}

/// The receiver is unavailable.
struct Outage {
    attempts: usize,
    /// The event of the last attempt, and the number of attempts at it.
    event: u64,
    event_attempts: usize,
    next_attempt: Instant,
    /// An operator who changes the receiver ends the delay.
    revision: u64,
}

impl WebhookTask {
    pub(super) fn new(server: &'static ServerContext, target: Target) -> WebhookTask {
        WebhookTask {
            server,
            target,
            position: 0,
            position_recorded: Instant::now(),
            recorded_index: 0,
            outage: None,
            has_recovered: false,
        }
    }

    /// Returns when the receiver was removed.
    pub(super) async fn run(mut self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let state = self.server.reader.local();
            let Some(receiver) = self.target.receiver(&state) else { return };
            if receiver.disabled || self.is_delayed(receiver) || state.index() < self.recorded_index
            {
                continue;
            }
            let record = self.send_batch(&state, receiver).await;
            if self.must_record(receiver, &record) {
                self.position_recorded = Instant::now();
                self.recorded_index = record_deliveries(self.server, record).await;
            }
        }
    }

    fn is_delayed(&self, receiver: &ReceiverRecord) -> bool {
        self.outage.as_ref().is_some_and(|outage| {
            outage.revision == receiver.revision && Instant::now() < outage.next_attempt
        })
    }

    async fn send_batch(&mut self, state: &State, receiver: &ReceiverRecord) -> RecordDeliveries {
        let events = state.fleet().monitoring().events();
        self.position = self.position.max(receiver.position);
        self.warn_of_missing_events(events);
        let now = self.server.now();
        let due = if std::mem::take(&mut self.has_recovered) { LogTime(u64::MAX) } else { now };
        let mut batch = DeliveryBatch::new(receiver, events, self.position, due);
        let started = Instant::now();
        while started.elapsed() < BATCH_TIME
            && let Some(delivery) = batch.next(now)
        {
            let event = CloudEvent::of(&delivery.event, state);
            let sent =
                self.server.notifications.send_event(receiver, &self.target.url, event, now).await;
            self.target.count(&sent);
            batch.set_result(
                &self.target.url,
                sent.as_ref().err().map(SendError::text).unwrap_or_default(),
            );
            match sent {
                Ok(()) => {
                    batch.delivered(&delivery);
                    // Another event may have been rejected although the receiver is available.
                    let event = delivery.event.sequence;
                    self.has_recovered |= self.outage.take().is_some_and(|it| it.event == event);
                }
                Err(SendError::Gone) => {
                    tracing::warn!(
                        receiver = self.target.name,
                        "webhook responded with status 410, disabling it: run muster notification \
                         retry to enable it"
                    );
                    batch.disable(&delivery);
                }
                Err(SendError::Unavailable(_)) if self.must_wait(&delivery, receiver) => {
                    batch.stop(&delivery);
                }
                Err(SendError::Unavailable(error) | SendError::Rejected(error)) => {
                    tracing::warn!(
                        receiver = self.target.name,
                        event = delivery.event.sequence,
                        error,
                        "notification not delivered: see muster notification list"
                    );
                    batch.failed(&delivery, &error, now);
                }
            }
        }
        let record = batch.into_record();
        self.position = record.position;
        record
    }

    /// Whether all events have to wait until the receiver is available again.
    fn must_wait(&mut self, delivery: &Delivery, receiver: &ReceiverRecord) -> bool {
        let event = delivery.event.sequence;
        let last = self.outage.as_ref();
        let attempts = last.map_or(0, |last| last.attempts);
        let same = last.filter(|last| last.event == event);
        let event_attempts = same.map_or(0, |last| last.event_attempts) + 1;
        let delay = RETRY_DELAYS.into_iter().take(UNAVAILABLE_ATTEMPTS - 1);
        let delay = delay.take(attempts + 1).next_back().unwrap_or_default();
        self.outage = Some(Outage {
            attempts: attempts + 1,
            event,
            event_attempts,
            next_attempt: Instant::now() + with_jitter(delay),
            revision: receiver.revision,
        });
        event_attempts < UNAVAILABLE_ATTEMPTS
    }

    fn must_record(&self, receiver: &ReceiverRecord, record: &RecordDeliveries) -> bool {
        let is_new_result = record
            .result
            .as_ref()
            .is_some_and(|result| !self.target.is_known_result(receiver, &result.error));
        let has_sent = record.result.is_some() && record.position > receiver.position;
        let skipped = record.position.saturating_sub(receiver.position);
        is_new_result
            || has_sent
            || record.disable
            || !record.settled.is_empty()
            || !record.failed.is_empty()
            || skipped >= POSITION_EVENTS
            || (skipped > 0 && self.position_recorded.elapsed() >= POSITION_INTERVAL)
    }

    fn warn_of_missing_events(&self, events: &EventLog) {
        let first = events.after(self.position).next().map_or(events.last() + 1, |it| it.sequence);
        let missing = first.saturating_sub(self.position + 1);
        if missing > 0 {
            tracing::warn!(
                receiver = self.target.name,
                events = missing,
                "events were deleted before they were delivered, continuing with the oldest one"
            );
        }
    }
}
