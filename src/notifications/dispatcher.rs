//! Decides when a receiver gets which messages. It has no IO and no clock, so simulations run it, too.
//!
//! What must be delivered is in the replicated state. A dispatcher only knows the failures and the
//! pace of one leader. A message is recorded after it was sent, so a new leader may repeat it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_hooks::mutant;
use muster_log::{
    DeliveredUpdate, FailedDelivery, Incident, ReceiverKind, ReceiverRecord, ReceiverSettings,
    RecordDeliveries, Severity,
};
use muster_state::incidents::{IncidentExt as _, Recipient, UpdateExt as _};
use muster_state::level::Feature;
use muster_state::notifications::{Route, name_of};
use muster_state::{LogTime, State, limits};

use super::backlog::{self, Chain, Cursor};
use super::message::{Message, SendError};
use super::pace::{CardLimit, Clock, FULL_INTERVAL, Pace, SECOND, SINGLE_EVENTS_MAX};
pub use super::packing::Delivery;
use super::retries::Retries;
use super::{packing, pages};

/// The longest `Retry-After` that is observed.
const PAUSE_MAX: u64 = 3600 * SECOND;
/// How often Alertmanager gets all alerts, because it forgets them when it restarts.
const ALERT_INTERVAL: u64 = 60 * SECOND;
/// How long Alertmanager still gets an ended alert, in case one of its replicas was down.
const RESOLVED_ALERT_TIME: u64 = 300 * SECOND;
/// A sign of life needs a report of the leader that is at most this old.
const REPORT_AGE_MAX: u64 = 15 * SECOND;
/// A position without deliveries is recorded after this many events.
const POSITION_EVENTS: u64 = 1000;

const OVERTAKEN: &str = "the receiver has refused it, and accepted a later one";

/// The deliveries to one receiver, or to one of its recipients.
#[derive(Debug, Default)]
pub struct Dispatcher {
    /// The revision of the receiver. An operator who changes the receiver ends all delays.
    revision: u64,
    cursor: Cursor,
    recipient: Option<u32>,
    retries: Retries,
    cards: CardLimit,
    /// Failures of the receiver in a row.
    failures: u32,
    paused_until: LogTime,
    idle: EmptySearch,
    pace: Pace,
    /// The last repetition of this leader.
    repeated: LogTime,
    rejected_repetitions: u32,
    next_repetition: LogTime,
    /// The incidents in each part of a rejected reminder. The last part is sent next.
    reminder_parts: Vec<BTreeSet<u64>>,
}

/// The last search that found nothing to send.
#[derive(Debug, Default)]
struct EmptySearch {
    last_event: u64,
    time: LogTime,
}

/// What to do now.
#[derive(Debug, Default)]
pub struct Plan {
    /// To be sent in this order, each followed by [`Dispatcher::finish`].
    pub deliveries: Vec<Delivery>,
    /// Without deliveries: what the state must learn anyway.
    pub record: Option<RecordDeliveries>,
}

impl Dispatcher {
    /// All methods expect the receiver's view for this recipient.
    pub fn new(recipient: Option<u32>) -> Dispatcher {
        Dispatcher { recipient, ..Dispatcher::default() }
    }

    /// `state` must contain all records that this dispatcher has returned.
    pub fn plan(&mut self, state: &State, receiver: &ReceiverRecord, now: LogTime) -> Plan {
        let clock = Clock::of(state, now);
        let last_event = state.fleet().monitoring().events().last();
        if self.revision != receiver.revision {
            self.reset(receiver.revision);
        }

        let is_idle =
            self.idle.last_event == last_event && !clock.has_passed(self.idle.time, FULL_INTERVAL);
        let is_limited =
            kind_of(receiver) == ReceiverKind::Teams && !self.cards.allows(receiver, now);
        if receiver.disabled || self.is_paused(receiver, now) || is_idle || is_limited {
            return Plan::default();
        }

        let chains = backlog::chains(
            state,
            Recipient::new(receiver, self.recipient),
            self.cursor.waiting(state, receiver),
        );
        let has_backlog = !chains.is_empty();
        let mut deliveries = self.pack(state, receiver, chains, clock);
        if deliveries.is_empty() && now >= self.next_repetition {
            deliveries.extend(self.repetition(state, receiver, clock));
        }
        if !deliveries.is_empty() {
            return Plan { deliveries, record: None };
        }

        self.idle = EmptySearch { last_event, time: now };
        let mut record = self.record(receiver);
        if !has_backlog && now >= self.next_repetition {
            // Nothing is left to retry, so the receiver no longer counts as failing.
            self.failures = 0;
            record.is_failing = (receiver.failing_since_us != 0).then_some(false);
            let retried = receiver.failed.iter().filter(|it| it.next_us > 0);
            record.settled = retried.map(|it| it.event).collect();
        }

        let is_due = record.is_failing.is_some()
            || !record.settled.is_empty()
            || record.position >= receiver.position + POSITION_EVENTS;
        Plan { deliveries, record: is_due.then_some(record) }
    }

    /// Forgets the failures and delays, because the change of the receiver may have repaired it.
    fn reset(&mut self, revision: u64) {
        let cursor = std::mem::take(&mut self.cursor);
        *self =
            Dispatcher { revision, cursor, cards: self.cards, ..Dispatcher::new(self.recipient) };
    }

    /// Whether the rest of a plan must not be sent.
    pub fn is_paused(&self, receiver: &ReceiverRecord, now: LogTime) -> bool {
        now < self.paused_until.max(LogTime(receiver.paused_until_us))
    }

    /// Whether a delivery of a plan may still be sent. `confirmed` is the state of a linearizable read
    /// just before: a leader that was suspended has planned from a state that is long past.
    pub fn may_send(
        &self,
        (state, receiver): (&State, &ReceiverRecord),
        confirmed: &State,
        delivery: &Delivery,
    ) -> bool {
        let term = |state: &State| state.fleet().monitoring().outages().term();
        let current = confirmed.receivers().get(name_of(receiver));
        (term(state) == term(confirmed) || mutant!(FormerLeaderSends))
            && current.is_some_and(|current| current.revision == receiver.revision)
            && delivery.overtakes.iter().all(|(subject, _)| self.retries.is_refused(subject))
    }

    /// Packs the new notices first. Suspects, which may have caused a failure, follow separately.
    fn pack(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        mut new: Vec<Chain>,
        clock: Clock,
    ) -> Vec<Delivery> {
        let kind = kind_of(receiver);
        let to = Recipient::new(receiver, self.recipient);
        let mut suspects = self.retries.take_suspects(&mut new, clock.now);
        if kind == ReceiverKind::Pagerduty {
            new.retain(|chain| !pages::is_gathering(chain, state.incidents(), to, clock.now));
        }
        new.sort_by_cached_key(Chain::rank);

        let pack = |chains: &[Chain], combines: bool| match kind {
            ReceiverKind::Webhook => packing::events(chains, combines),
            ReceiverKind::Pagerduty => pages::pack(chains, state.incidents(), to),
            ReceiverKind::Alertmanager => Vec::from_iter(packing::alerts(chains)),
            ReceiverKind::Slack | ReceiverKind::Teams | ReceiverKind::Email => {
                Vec::from_iter(packing::digest(chains))
            }
            ReceiverKind::Watchdog | ReceiverKind::Unspecified => Vec::new(),
        };
        let mut deliveries = self.pace.admit(kind, &new, clock, pack);
        if deliveries.is_empty()
            && state.has(Feature::SeparateDeliveries)
            && let Some(chain) = self.retries.take_blocked(&mut suspects, clock)
        {
            return packing::overtaking(&chain, |rest| pack(&[rest], false));
        }

        let parts = if kind == ReceiverKind::Webhook { SINGLE_EVENTS_MAX } else { 1 };
        for part in suspects.chunks(self.retries.part_size()).take(parts) {
            deliveries.extend(pack(part, part.len() > SINGLE_EVENTS_MAX));
        }
        deliveries
    }

    /// The reminder, the sign of life, or all alerts, if their time has come.
    fn repetition(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        clock: Clock,
    ) -> Option<Delivery> {
        let settings = receiver.settings.as_ref()?;
        let now = clock.now;
        if settings.kind() == ReceiverKind::Alertmanager {
            return self.repeat_alerts(state, receiver, now);
        }

        let interval = settings.repeat_ms.saturating_mul(1000);
        let is_due =
            !self.reminder_parts.is_empty() || has_elapsed(receiver.repeated_us, interval, now);
        if interval == 0 || !is_due {
            return None;
        }

        if settings.kind() == ReceiverKind::Watchdog {
            sign_of_life(state, now)
        } else {
            self.reminder(state, receiver, interval, now)
        }
    }

    fn repeat_alerts(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        now: LogTime,
    ) -> Option<Delivery> {
        if !has_elapsed(self.repeated.0, ALERT_INTERVAL, now) {
            return None;
        }

        let alerts = all_alerts(state, receiver, now);
        if alerts.is_empty() {
            self.repeated = now;
            return None;
        }
        Some(packing::repeated_alerts(&alerts))
    }

    /// Reminds of the critical incidents that the receiver knows and nobody has acknowledged.
    fn reminder(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        interval_us: u64,
        now: LogTime,
    ) -> Option<Delivery> {
        let to = Recipient::new(receiver, self.recipient);
        let ignored = state.incidents().open().filter(|it| {
            it.severity() == Severity::Critical
                && it.updates.last().is_some_and(|last| to.has_accepted(last))
                && it.acknowledgement().is_none()
        });
        let mut ignored: Vec<_> = ignored.collect();
        ignored.sort_by_key(|it| it.is_about_cluster());

        // The parts of a rejected reminder are sent before a new reminder starts.
        if let Some(part) = self.reminder_parts.last() {
            ignored.retain(|incident| part.contains(&incident.id));
            if ignored.is_empty() {
                self.reminder_parts.pop();
                return None;
            }
            return Some(packing::reminder(&ignored, now));
        }

        let is_due = ignored.iter().any(|it| has_elapsed(it.problem().time_us, interval_us, now));
        is_due.then(|| packing::reminder(&ignored, now))
    }

    /// Notes the result of a delivery, and returns what the state must record. `state` and `receiver`
    /// are those of its plan.
    pub fn finish(
        &mut self,
        (state, receiver): (&State, &ReceiverRecord),
        delivery: &Delivery,
        result: &Result<(), SendError>,
        now: LogTime,
    ) -> RecordDeliveries {
        let clock = Clock::of(state, now);
        self.split_reminder(delivery, result.as_ref().err());

        let record = match result {
            Ok(()) => {
                if !delivery.messages.is_empty() {
                    self.retries.note_success(clock);
                    self.cards.count(now);
                }
                self.settle(state, receiver, delivery, None, now)
            }
            Err(error)
                if state.has(Feature::SeparateDeliveries)
                    && self.is_permanent(receiver, delivery, error) =>
            {
                self.settle(state, receiver, delivery, Some(error), now)
            }
            Err(error) => self.fail(receiver, delivery, error, clock),
        };
        if state.has(Feature::Incidents) {
            return record;
        }

        // A group without incidents knows only these fields.
        let RecordDeliveries { name, id, position, settled, disable, .. } = record;
        RecordDeliveries { name, id, position, settled, disable, ..RecordDeliveries::default() }
    }

    /// Halves a rejected reminder. An incident that is rejected alone waits for the next one.
    fn split_reminder(&mut self, delivery: &Delivery, error: Option<&SendError>) {
        let [Message::Reminder { notices, .. }] = delivery.messages.as_slice() else { return };
        if error.is_none_or(SendError::is_rejection) {
            self.reminder_parts.pop();
        }

        let is_content = error.is_some_and(|error| {
            error.is_rejection() && !matches!(error, SendError::Undeliverable(_))
        });
        if is_content && notices.len() > 1 {
            for half in notices.chunks(notices.len().div_ceil(2)).rev() {
                self.reminder_parts
                    .push(half.iter().filter_map(|notice| Some(notice.incident()?.id)).collect());
            }
        }
    }

    /// Whether another attempt cannot succeed. A refusal by a mail server is always permanent.
    fn is_permanent(
        &self,
        receiver: &ReceiverRecord,
        delivery: &Delivery,
        error: &SendError,
    ) -> bool {
        match (error, delivery.subjects().as_slice()) {
            (SendError::Undeliverable(_), _) => true,
            (SendError::Refused(_), [subject]) => {
                kind_of(receiver) == ReceiverKind::Email || self.retries.is_last_attempt(subject)
            }
            _ => false,
        }
    }

    /// Records that the notices of a delivery wait no longer. With a `refusal`, they are skipped.
    fn settle(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        delivery: &Delivery,
        refusal: Option<&SendError>,
        now: LogTime,
    ) -> RecordDeliveries {
        let is_undeliverable = state.has(Feature::RepeatedMail)
            && matches!(refusal, Some(SendError::Undeliverable(_)));
        let overtaken = delivery.overtakes.iter().map(|cover| (cover, Some(OVERTAKEN)));
        let covered = delivery.covers.iter().map(|cover| (cover, refusal.map(SendError::text)));

        let mut updates = BTreeMap::new();
        let mut settled = Vec::new();
        let mut failed = Vec::new();
        for ((subject, notice), error) in overtaken.chain(covered) {
            let event = notice.event().sequence;
            let is_skipped = error.is_some();
            if let Some(incident) = notice.incident().map(|incident| incident.id) {
                // What was skipped precedes what was accepted.
                updates.insert(
                    (incident, !is_skipped),
                    DeliveredUpdate { incident, event, is_skipped },
                );
            } else {
                self.cursor.mark_delivered(event);
            }

            let earlier = receiver.failed.iter().find(|failed| failed.event == event);
            settled.extend(earlier.map(|failed| failed.event));
            if let Some(error) = error
                && failed.len() < limits::FAILED_DELIVERIES_MAX
            {
                // An overtaken notice keeps the error with which the receiver refused it.
                let error = if let Some(earlier) = earlier
                    && refusal.is_none()
                {
                    earlier.error.clone()
                } else {
                    error.to_owned()
                };
                failed.push(FailedDelivery {
                    event,
                    attempts: self.retries.get(subject).attempts + 1,
                    next_us: 0,
                    error,
                    is_undeliverable,
                });
            }
            self.retries.remove(subject);
        }

        if delivery.covers.iter().any(|(_, notice)| notice.incident().is_none()) {
            self.cursor.waiting(state, receiver);
        }
        self.failures = 0;
        if delivery.covers.is_empty() {
            self.repeated = now;
            self.rejected_repetitions = 0;
        }

        let has_failed = !self.retries.is_empty()
            || receiver.failed.iter().any(|it| it.next_us > 0 && !settled.contains(&it.event));
        failed.sort_by_key(|failed| failed.event);
        RecordDeliveries {
            delivered: updates.into_values().collect(),
            settled,
            failed,
            is_failing: (!has_failed).then_some(false),
            has_repeated: delivery.covers.is_empty(),
            ..self.record(receiver)
        }
    }

    /// Delays the next attempt of a failed delivery, and returns the record of the failure.
    fn fail(
        &mut self,
        receiver: &ReceiverRecord,
        delivery: &Delivery,
        error: &SendError,
        clock: Clock,
    ) -> RecordDeliveries {
        let mut record = RecordDeliveries { is_failing: Some(true), ..self.record(receiver) };
        record.disable = *error == SendError::Gone;

        // After the rejection of one message, the others are still tried.
        if !error.is_rejection() {
            self.pause(error, clock);
            record.paused_until_us = Some(self.paused_until.0);
        } else if delivery.covers.is_empty() {
            self.rejected_repetitions = self.rejected_repetitions.saturating_add(1);
            self.next_repetition = clock.retry_at(self.rejected_repetitions);
        }

        // A receiver that limits its rate does not object to the message.
        if delivery.covers.is_empty()
            || matches!(error, SendError::Gone | SendError::Unavailable(_, Some(_)))
        {
            return record;
        }

        self.retries.note_failure(&delivery.subjects(), error, clock);
        record.failed = self.failed_suspects(delivery, error);
        record
    }

    /// Pauses all deliveries, for the time that the receiver asks for or else with a backoff.
    fn pause(&mut self, error: &SendError, clock: Clock) {
        self.failures = self.failures.saturating_add(1);
        self.paused_until = clock.retry_at(self.failures);
        if let SendError::Unavailable(_, Some(wait)) = error {
            let wait = u64::try_from(wait.as_micros()).unwrap_or(u64::MAX).min(PAUSE_MAX);
            self.paused_until = LogTime(clock.now.0.saturating_add(wait.max(SECOND)));
        }
    }

    /// Lists the first notice of each subject that may have caused the failure.
    fn failed_suspects(&self, delivery: &Delivery, error: &SendError) -> Vec<FailedDelivery> {
        let firsts = delivery.covers.chunk_by(|one, next| one.0 == next.0).filter_map(<[_]>::first);
        let failed = firsts.filter_map(|(subject, first)| {
            let retry = self.retries.get(subject);
            retry.is_suspect.then(|| FailedDelivery {
                event: first.event().sequence,
                attempts: retry.attempts,
                next_us: retry.next.0,
                error: error.text().to_owned(),
                is_undeliverable: false,
            })
        });

        let mut failed: Vec<FailedDelivery> = failed.take(limits::FAILED_DELIVERIES_MAX).collect();
        failed.sort_by_key(|failed| failed.event);
        failed
    }

    fn record(&self, receiver: &ReceiverRecord) -> RecordDeliveries {
        RecordDeliveries {
            name: name_of(receiver).to_owned(),
            id: receiver.id,
            position: self.cursor.position,
            recipient: self.recipient,
            ..RecordDeliveries::default()
        }
    }
}

fn has_elapsed(start_us: u64, duration_us: u64, now: LogTime) -> bool {
    now.0 >= start_us.saturating_add(duration_us)
}

/// A watchdog gets no sign of life while the leader's reports are stale or an alarm is unheard.
fn sign_of_life(state: &State, now: LogTime) -> Option<Delivery> {
    let reported = state.fleet().monitoring().outages().available_until();
    if has_elapsed(reported.0, REPORT_AGE_MAX, now) || has_unheard_alarm(state) {
        return None;
    }
    Some(Delivery::repetition(vec![Message::SignOfLife]))
}

/// Whether a critical incident has reached none of its receivers. An acknowledgement shows that
/// somebody knows it anyway.
fn has_unheard_alarm(state: &State) -> bool {
    state.incidents().open().any(|incident| {
        if incident.severity() != Severity::Critical || incident.acknowledgement().is_some() {
            return false;
        }
        let alarm = incident.updates.iter().rfind(|update| update.is_start());
        alarm.is_some_and(|alarm| alarm.addressed != 0 && !alarm.has_reached_anybody())
    })
}

fn kind_of(receiver: &ReceiverRecord) -> ReceiverKind {
    receiver.settings.as_ref().map(ReceiverSettings::kind).unwrap_or_default()
}

/// The open incidents of an Alertmanager, and those that have just ended and not started again.
fn all_alerts(state: &State, receiver: &ReceiverRecord, now: LogTime) -> Vec<Arc<Incident>> {
    if !state.has(Feature::Incidents) {
        let route = Route::of(receiver);
        let matches =
            |it: &Arc<Incident>| route.as_ref().is_some_and(|route| route.matches(it, None));
        return state.open_incidents().filter(matches).collect();
    }

    let incidents = state.incidents();
    let to = Recipient::new(receiver, None);
    let current = incidents.iter().filter(|incident| {
        let is_last = || {
            let mut all = incidents.of_subject(incident.kind(), &incident.subject);
            all.next_back().is_some_and(|last| last.id == incident.id)
        };
        // An alert that was rejected would make the whole request fail.
        incident.updates.last().is_some_and(|last| to.has_accepted(last))
            && incident
                .resolution()
                .is_none_or(|end| end.time_us + RESOLVED_ALERT_TIME > now.0 && is_last())
    });
    current.cloned().collect()
}
