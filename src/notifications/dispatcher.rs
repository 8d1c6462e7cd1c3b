//! Decides when a receiver gets which messages. It has no IO and no clock, so simulations run it, too.
//!
//! What must be delivered is in the replicated state. A dispatcher only knows the failures and the
//! pace of one leader. A message is recorded after it was sent, so a new leader may repeat it.
//!
//! - A *notice* is an update of an incident, or a *plain event*, which has no incident. A *chain* has
//!   the waiting notices about one *subject*, such as a cluster.
//! - A notice is *settled* when the receiver has accepted it, or when it is *skipped* (given up). A
//!   delivery *covers* the notices that it settles by sending them.
//! - A *repetition* settles nothing. It is a reminder, a sign of life for a watchdog, or all alerts
//!   for an Alertmanager.
//! - A *rejection* is a failure of one request, not of the whole receiver. The module `retries`
//!   explains how rejections make a subject a *suspect*, and when a later notice *overtakes*.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use muster_hooks::mutant;
use muster_log::{
    DeliveredUpdate, FailedDelivery, ReceiverKind, ReceiverRecord, ReceiverSettings,
    RecordDeliveries, Severity,
};
use muster_state::incidents::Incident;
use muster_state::incidents::Recipient;
use muster_state::notifications::{is_paused, name_of};
use muster_state::{LogTime, State, limits};

use super::backlog::{self, Chain, Cursor};
use super::message::{Message, SendError};
use super::pace::{CardLimit, Clock, INTERVAL_MIN, Pace, SINGLE_EVENTS_MAX, packing_for};
pub use super::packing::Delivery;
use super::packing::{ChainNotice, EventPacking};
use super::retries::Retries;
use super::{packing, pages};

/// The longest `Retry-After` that Muster follows.
const PAUSE_MAX: Duration = Duration::from_hours(1);
/// How often Alertmanager gets all alerts, because it forgets them when it restarts.
const ALERT_INTERVAL: Duration = Duration::from_mins(1);
/// How long Alertmanager still gets an ended alert, in case one of its replicas was down.
const RESOLVED_ALERT_TIME: Duration = Duration::from_mins(5);
/// A sign of life needs a report of the leader that is at most this old.
const REPORT_AGE_MAX: Duration = Duration::from_secs(15);
/// Without deliveries, the cursor's position is recorded once it has advanced by this many events.
const UNRECORDED_EVENTS_MAX: u64 = 1000;

/// The error of a notice that was skipped in favour of a later one.
const OVERTAKEN: &str = "the receiver has refused it, and accepted a later one";

/// The deliveries to one receiver, or to one of its recipients.
#[derive(Debug, Default)]
pub struct Dispatcher {
    /// The revision of the receiver. An operator who changes the receiver ends all delays.
    revision: u64,
    cursor: Cursor,
    /// The position of one address of an e-mail receiver, or `None` for the whole receiver.
    recipient: Option<u32>,
    retries: Retries,
    cards: CardLimit,
    /// Counts only failures of the whole receiver, not rejections.
    failures_in_a_row: u32,
    paused_until: LogTime,
    idle: EmptySearch,
    pace: Pace,
    last_repetition: LogTime,
    rejected_repetitions: u32,
    repetition_retry_at: LogTime,
    /// The incidents in each part of a rejected reminder. The last part is sent next.
    reminder_parts: Vec<BTreeSet<u64>>,
}

/// The last search that found nothing to send. Without a new event, the next search is delayed.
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
    /// What the state must record although there are no deliveries.
    pub record: Option<RecordDeliveries>,
}

impl Dispatcher {
    /// The `receiver` that is passed to the methods must be the `recipient_view` of this recipient.
    pub fn new(recipient: Option<u32>) -> Dispatcher {
        Dispatcher { recipient, ..Dispatcher::default() }
    }

    /// Decides what to send. All records that this dispatcher has returned must be applied in `state`.
    pub fn plan(&mut self, state: &State, receiver: &ReceiverRecord, now: LogTime) -> Plan {
        let clock = Clock::of(state, now);
        let last_event = state.events().last();
        if self.revision != receiver.revision {
            self.reset(receiver.revision);
        }

        let is_idle =
            self.idle.last_event == last_event && !clock.has_passed(self.idle.time, INTERVAL_MIN);
        let is_rate_limited =
            kind_of(receiver) == ReceiverKind::Teams && !self.cards.allows(receiver, now);
        let is_off = receiver.disabled || is_paused(receiver);
        if is_off || self.is_delayed(receiver, now) || is_idle || is_rate_limited {
            return Plan::default();
        }

        let chains = backlog::chains(
            state,
            Recipient::new(receiver, self.recipient),
            self.cursor.advance(state, receiver),
        );
        let has_backlog = !chains.is_empty();
        let mut deliveries = self.pack(state, receiver, chains, clock);
        if deliveries.is_empty() && now >= self.repetition_retry_at {
            deliveries.extend(self.repetition(state, receiver, clock));
        }
        if !deliveries.is_empty() {
            return Plan { deliveries, record: None };
        }

        self.idle = EmptySearch { last_event, time: now };
        let mut record = self.new_record(receiver);
        if !has_backlog && now >= self.repetition_retry_at {
            // Nothing is left to retry, so the receiver no longer counts as failing.
            self.failures_in_a_row = 0;
            if receiver.failing_since_us != 0 {
                record.is_failing = Some(false);
            }
            record.settled = events_to_retry(receiver).collect();
        }

        let must_record = record.is_failing.is_some()
            || !record.settled.is_empty()
            || record.position >= receiver.position + UNRECORDED_EVENTS_MAX;
        Plan { deliveries, record: must_record.then_some(record) }
    }

    /// Forgets the failures and delays, because the change of the receiver may have repaired it.
    fn reset(&mut self, revision: u64) {
        let cursor = std::mem::take(&mut self.cursor);
        *self =
            Dispatcher { revision, cursor, cards: self.cards, ..Dispatcher::new(self.recipient) };
    }

    /// Whether nothing may be sent now, not even the remaining deliveries of a plan.
    pub fn is_delayed(&self, receiver: &ReceiverRecord, now: LogTime) -> bool {
        now < self.paused_until.max(receiver.paused_until())
    }

    /// Whether a delivery of a plan may still be sent. `confirmed` is the state of a linearizable read
    /// just before: a leader that was suspended has planned from a state that is long past.
    /// An attempt to overtake is also obsolete once its subject is no longer stuck.
    pub fn may_send(
        &self,
        state: &State,
        receiver: &ReceiverRecord,
        confirmed: &State,
        delivery: &Delivery,
    ) -> bool {
        let term = |state: &State| state.monitoring().outages().term();
        let current = confirmed.receivers().get(name_of(receiver));
        (term(state) == term(confirmed) || mutant!(FormerLeaderSends))
            && current.is_some_and(|current| current.revision == receiver.revision)
            && delivery.overtakes.iter().all(|earlier| self.retries.is_stuck(&earlier.subject))
    }

    /// Packs the chains that are due. Suspects come last, in messages of their own.
    fn pack(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        mut chains: Vec<Chain>,
        clock: Clock,
    ) -> Vec<Delivery> {
        let kind = kind_of(receiver);
        let recipient = Recipient::new(receiver, self.recipient);
        let mut suspects = self.retries.take_suspects(&mut chains, clock.now);
        if kind == ReceiverKind::Pagerduty {
            chains.retain(|chain| {
                !pages::is_grouping(chain, state.incidents(), recipient, clock.now)
            });
        }
        chains.sort_by_cached_key(Chain::rank);

        let pack = |chains: &[Chain], event_packing: EventPacking| match kind {
            ReceiverKind::Webhook => packing::events(chains, event_packing),
            ReceiverKind::Pagerduty => pages::pack(chains, state, recipient),
            ReceiverKind::Alertmanager => Vec::from_iter(packing::alerts(chains)),
            ReceiverKind::Slack | ReceiverKind::Teams | ReceiverKind::Email => {
                Vec::from_iter(packing::digest(chains))
            }
            ReceiverKind::Watchdog | ReceiverKind::Unspecified => Vec::new(),
        };
        let mut deliveries = self.pace.pack_if_due(kind, &chains, clock, pack);
        if deliveries.is_empty()
            && let Some(chain) = self.retries.take_for_overtaking(&mut suspects, clock)
        {
            return packing::overtaking(&chain, |remainder| {
                pack(&[remainder], EventPacking::Single)
            });
        }

        let parts_max = if kind == ReceiverKind::Webhook { SINGLE_EVENTS_MAX } else { 1 };
        for part in suspects.chunks(self.retries.part_size()).take(parts_max) {
            deliveries.extend(pack(part, packing_for(part.len())));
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

        let interval = Duration::from_millis(settings.repeat_ms);
        let is_due = !self.reminder_parts.is_empty() || now - receiver.repeated() >= interval;
        if interval.is_zero() || !is_due {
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
        if now - self.last_repetition < ALERT_INTERVAL {
            return None;
        }

        let alerts = all_alerts(state, receiver, now);
        if alerts.is_empty() {
            self.last_repetition = now;
            return None;
        }
        Some(packing::repeated_alerts(&alerts))
    }

    /// Reminds of the critical incidents that the receiver knows and nobody has acknowledged.
    fn reminder(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        interval: Duration,
        now: LogTime,
    ) -> Option<Delivery> {
        let recipient = Recipient::new(receiver, self.recipient);
        let unacknowledged = state.incidents().open().filter(|it| {
            it.severity() == Severity::Critical
                && it.updates.last().is_some_and(|last| recipient.has_accepted(last))
                && it.acknowledgement().is_none()
        });
        let mut unacknowledged: Vec<_> = unacknowledged.collect();
        // Incidents of clusters come last, so a full reminder omits them first.
        unacknowledged.sort_by_key(|it| it.is_about_cluster());

        // The parts of a rejected reminder are sent before a new reminder starts.
        if let Some(part) = self.reminder_parts.last() {
            unacknowledged.retain(|incident| part.contains(&incident.id));
            if unacknowledged.is_empty() {
                self.reminder_parts.pop();
                return None;
            }
            return Some(packing::reminder(&unacknowledged, now));
        }

        let is_due = unacknowledged.iter().any(|it| now - it.problem().time >= interval);
        is_due.then(|| packing::reminder(&unacknowledged, now))
    }

    /// Notes the result of a delivery, and returns what the state must record. The caller passes
    /// the same `state` and `receiver` as to [`Dispatcher::plan`].
    pub fn finish(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        delivery: &Delivery,
        result: &Result<(), SendError>,
        now: LogTime,
    ) -> RecordDeliveries {
        let clock = Clock::of(state, now);
        self.update_reminder_parts(delivery, result.as_ref().err());

        match result {
            Ok(()) => {
                if !delivery.messages.is_empty() {
                    self.retries.note_success(clock);
                    self.cards.note_sent(now);
                }
                self.settle(state, receiver, delivery, None, now)
            }
            Err(error) if self.is_permanent(receiver, delivery, error) => {
                self.settle(state, receiver, delivery, Some(error), now)
            }
            Err(error) => self.fail(receiver, delivery, error, clock),
        }
    }

    /// Removes the part of a reminder that was accepted or rejected, and queues the halves of a
    /// rejected part. An incident that is rejected alone waits for the next reminder.
    fn update_reminder_parts(&mut self, delivery: &Delivery, error: Option<&SendError>) {
        let [Message::Reminder { notices, .. }] = delivery.messages.as_slice() else { return };
        if error.is_none_or(SendError::is_rejection) {
            self.reminder_parts.pop();
        }

        let is_caused_by_content = error.is_some_and(|error| {
            error.is_rejection() && !matches!(error, SendError::Undeliverable(_))
        });
        if is_caused_by_content && notices.len() > 1 {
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
        let mut record = self.settle_notices(receiver, delivery, refusal);

        let has_plain_event = delivery.covers.iter().any(|cover| cover.notice.incident().is_none());
        if has_plain_event {
            // Only the new position is needed, not the events that still wait.
            self.cursor.advance(state, receiver);
            record.position = self.cursor.position;
        }

        self.failures_in_a_row = 0;
        if delivery.is_repetition() {
            self.last_repetition = now;
            self.rejected_repetitions = 0;
            record.has_repeated = true;
        }

        let has_retries = !self.retries.is_empty()
            || events_to_retry(receiver).any(|event| !record.settled.contains(&event));
        if !has_retries {
            record.is_failing = Some(false);
        }
        record
    }

    /// Ends the retries of the notices that a delivery overtakes or covers. Returns a record that
    /// lists which of them were accepted and which were skipped.
    fn settle_notices(
        &mut self,
        receiver: &ReceiverRecord,
        delivery: &Delivery,
        refusal: Option<&SendError>,
    ) -> RecordDeliveries {
        let is_undeliverable = matches!(refusal, Some(SendError::Undeliverable(_)));
        let overtaken = delivery.overtakes.iter().map(|notice| (notice, Some(OVERTAKEN)));
        let covered = delivery.covers.iter().map(|notice| (notice, refusal.map(SendError::text)));

        let mut record = self.new_record(receiver);
        let mut updates = BTreeMap::new();
        for (ChainNotice { subject, notice }, skip_reason) in overtaken.chain(covered) {
            let event = notice.event().sequence;
            let is_skipped = skip_reason.is_some();
            if let Some(incident) = notice.incident() {
                // A `DeliveredUpdate` also applies to the earlier waiting updates of its incident.
                // So a skipped one must precede an accepted one, and `false` sorts first.
                let update = DeliveredUpdate { incident: incident.id, event, is_skipped };
                let is_accepted = !is_skipped;
                updates.insert((incident.id, is_accepted), update);
            } else {
                self.cursor.mark_delivered(event);
            }

            let earlier_failure = receiver.failed.iter().find(|failed| failed.event == event);
            if earlier_failure.is_some() {
                record.settled.push(event);
            }

            if let Some(reason) = skip_reason
                && record.failed.len() < limits::FAILED_DELIVERIES_MAX
            {
                // An overtaken notice keeps the error with which the receiver refused it.
                let error = match earlier_failure {
                    Some(failure) if refusal.is_none() => failure.error.clone(),
                    Some(_) | None => reason.to_owned(),
                };
                let attempts = self.retries.get(subject).attempts + 1;
                record.failed.push(FailedDelivery {
                    event,
                    attempts,
                    next_us: 0, // There is no further attempt.
                    error,
                    is_undeliverable,
                });
            }
            self.retries.remove(subject);
        }

        record.delivered = updates.into_values().collect();
        record.failed.sort_by_key(|failed| failed.event);
        record
    }

    /// Delays the next attempt of a failed delivery, and returns the record of the failure.
    fn fail(
        &mut self,
        receiver: &ReceiverRecord,
        delivery: &Delivery,
        error: &SendError,
        clock: Clock,
    ) -> RecordDeliveries {
        let mut record = RecordDeliveries { is_failing: Some(true), ..self.new_record(receiver) };
        record.disable = *error == SendError::Gone;

        // After the rejection of one message, the others are still tried.
        if !error.is_rejection() {
            self.pause(error, clock);
            record.paused_until_us = Some(self.paused_until.as_micros());
        } else if delivery.is_repetition() {
            self.rejected_repetitions = self.rejected_repetitions.saturating_add(1);
            self.repetition_retry_at = clock.retry_at(self.rejected_repetitions);
        }

        // No subject is to blame if the receiver wants no messages, or asks for a pause.
        let is_requested_stop =
            matches!(error, SendError::Gone | SendError::Unavailable(_, Some(_)));
        if delivery.is_repetition() || is_requested_stop {
            return record;
        }

        self.retries.note_failure(&delivery.subjects(), error, clock);
        record.failed = self.failed_suspects(delivery, error);
        record
    }

    /// Pauses all deliveries, for the time that the receiver asks for or else with a backoff.
    fn pause(&mut self, error: &SendError, clock: Clock) {
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        self.paused_until = clock.retry_at(self.failures_in_a_row);
        if let SendError::Unavailable(_, Some(wait)) = error {
            self.paused_until = clock.now + (*wait).clamp(Duration::from_secs(1), PAUSE_MAX);
        }
    }

    /// Lists the first notice of each subject that may have caused the failure.
    fn failed_suspects(&self, delivery: &Delivery, error: &SendError) -> Vec<FailedDelivery> {
        let by_subject = delivery.covers.chunk_by(|one, next| one.subject == next.subject);
        let failed = by_subject.filter_map(|notices| {
            let first = notices.first()?;
            let retry = self.retries.get(&first.subject);
            retry.is_suspect.then(|| FailedDelivery {
                event: first.notice.event().sequence,
                attempts: retry.attempts,
                next_us: retry.next.as_micros(),
                error: error.text().to_owned(),
                is_undeliverable: false,
            })
        });

        let mut failed: Vec<FailedDelivery> = failed.take(limits::FAILED_DELIVERIES_MAX).collect();
        failed.sort_by_key(|failed| failed.event);
        failed
    }

    fn new_record(&self, receiver: &ReceiverRecord) -> RecordDeliveries {
        RecordDeliveries {
            name: name_of(receiver).to_owned(),
            id: receiver.id,
            position: self.cursor.position,
            recipient: self.recipient,
            ..RecordDeliveries::default()
        }
    }
}

/// The sequence numbers of the failed events for which the state has recorded a next attempt.
fn events_to_retry(receiver: &ReceiverRecord) -> impl Iterator<Item = u64> {
    receiver.failed.iter().filter(|failed| failed.next_us > 0).map(|failed| failed.event)
}

/// A watchdog gets no sign of life while the leader's reports are stale or a critical incident
/// has reached nobody. The watchdog then raises its own alarm. A copy sends none, because that would
/// hide the death of its original.
fn sign_of_life(state: &State, now: LogTime) -> Option<Delivery> {
    if state.may_be_copy() {
        return None;
    }

    let reported = state.monitoring().outages().available_until();
    if now - reported >= REPORT_AGE_MAX || has_unreported_critical_incident(state) {
        return None;
    }
    Some(Delivery::repetition(vec![Message::SignOfLife]))
}

/// Whether a critical incident has reached none of its receivers. An acknowledgement shows that
/// somebody knows it anyway.
fn has_unreported_critical_incident(state: &State) -> bool {
    state.incidents().open().any(|incident| {
        if incident.severity() != Severity::Critical || incident.acknowledgement().is_some() {
            return false;
        }
        let last_start = incident.updates.iter().rfind(|update| update.is_start());
        last_start.is_some_and(|start| !start.addressed.is_empty() && !start.has_reached_anybody())
    })
}

fn kind_of(receiver: &ReceiverRecord) -> ReceiverKind {
    receiver.settings.as_ref().map_or_default(ReceiverSettings::kind)
}

/// The open incidents of an Alertmanager, and those that have just ended and not started again.
fn all_alerts(state: &State, receiver: &ReceiverRecord, now: LogTime) -> Vec<Arc<Incident>> {
    let incidents = state.incidents();
    let recipient = Recipient::new(receiver, None);
    let current = incidents.iter().filter(|incident| {
        let is_newest_of_subject = || {
            let mut all = incidents.of_subject(incident.kind, &incident.subject);
            all.next_back().is_some_and(|last| last.id == incident.id)
        };
        // Without the label of its page, an end would also resolve the next incident.
        let has_own_labels = incident.updates.first().is_some_and(|it| it.has_page_label);
        // Only accepted alerts are repeated, because a rejected one would fail the whole request.
        incident.updates.last().is_some_and(|last| recipient.has_accepted(last))
            && incident.resolution().is_none_or(|end| {
                now - end.time < RESOLVED_ALERT_TIME && (has_own_labels || is_newest_of_subject())
            })
    });
    current.cloned().collect()
}
