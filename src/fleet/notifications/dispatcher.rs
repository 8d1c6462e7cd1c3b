//! Decides when a receiver gets which messages. It has no IO and no clock, so simulations run it, too.
//!
//! What must be delivered is in the replicated state. A dispatcher only knows the failures and the
//! pace of one leader. A message is recorded after it was sent, so a new leader may repeat it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use muster_log::{
    DeliveredUpdate, FailedDelivery, Incident, ReceiverKind, ReceiverRecord, ReceiverSettings,
    RecordDeliveries, Severity,
};
use muster_state::incidents::IncidentExt as _;
use muster_state::level::Feature;
use muster_state::notifications::{Route, bit_of, name_of};
use muster_state::{LogTime, State, limits};

use super::backlog::{self, Chain, Cursor};
use super::message::{Message, Notice, SendError};
use super::packing;
pub use super::packing::Delivery;

// Times in seconds. A grace period below a minute shortens them in proportion.

/// Delays after failures; the last one repeats.
const RETRY_DELAYS: [u64; 3] = [5, 30, 60];
/// Between two messages that combine incidents, and until the first one for people that is not critical.
const GATHER_TIME: u64 = 5;
/// Between two messages for people, unless the second one is critical.
const DIGEST_INTERVAL: u64 = 30;
/// Between two messages if the first one was full. Slack allows one per second.
const FULL_INTERVAL: u64 = 1;
/// The time in which a webhook gets at most [`SINGLE_EVENTS_MAX`] single events.
const EVENT_WINDOW: u64 = 60;

const SINGLE_EVENTS_MAX: usize = 100;
/// Attempts while the receiver is unavailable, after which the message may be the cause.
const UNAVAILABLE_ATTEMPTS: u32 = 5;

const SECOND: u64 = 1_000_000;
/// The longest `Retry-After` that is observed.
const PAUSE_MAX: u64 = 3600 * SECOND;
/// Between two requests to Alertmanager with all alerts, as it forgets them when it restarts.
const ALERT_INTERVAL: u64 = 60 * SECOND;
/// For how long it also gets an alert that has ended, in case one of its replicas was down.
const RESOLVED_ALERT_TIME: u64 = 300 * SECOND;
/// A sign of life needs a report of the leader that is at most this old.
const REPORT_AGE_MAX: u64 = 15 * SECOND;
/// A position without deliveries is recorded after this many events.
const POSITION_EVENTS: u64 = 1000;

/// The deliveries to one receiver.
#[derive(Debug, Default)]
pub struct Dispatcher {
    /// Of the receiver: an operator who changes it ends all delays.
    revision: u64,
    cursor: Cursor,
    /// By subject.
    retries: BTreeMap<String, Retry>,
    /// Failures of the receiver in a row.
    failures: u32,
    paused_until: LogTime,
    /// The last event and the time at the last search without a result.
    idle: (u64, LogTime),
    pace: Pace,
    /// The last repetition of this leader.
    repeated: LogTime,
}

/// Messages about a subject have failed.
#[derive(Clone, Copy, Debug, Default)]
struct Retry {
    attempts: u32,
    /// The message may be the cause, so it waits by itself, and shares no message with new notices.
    is_suspect: bool,
    last: LogTime,
    next: LogTime,
}

#[derive(Clone, Copy, Debug, Default)]
struct Pace {
    /// The last message that may combine incidents, and the last critical one.
    combined: LogTime,
    critical: LogTime,
    /// Notices were left for the next messages.
    has_more: bool,
    /// The start of the window, and the single events in it.
    single_events: (LogTime, usize),
}

/// The time of the group, and the scale of delays.
#[derive(Clone, Copy)]
struct Clock {
    now: LogTime,
    minute: u64,
}

impl Clock {
    fn of(state: &State, now: LogTime) -> Clock {
        Clock { now, minute: state.fleet().monitoring().grace().min(60 * SECOND) }
    }

    fn after(self, start: LogTime, seconds: u64) -> LogTime {
        LogTime(start.0.saturating_add(self.minute * seconds / 60))
    }

    fn has_passed(self, start: LogTime, seconds: u64) -> bool {
        self.now >= self.after(start, seconds)
    }

    fn retry_at(self, failures: u32) -> LogTime {
        let delays =
            RETRY_DELAYS.into_iter().zip(1..).take_while(|(_, number)| *number <= failures);
        self.after(self.now, delays.last().map_or(0, |(delay, _)| delay))
    }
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
    /// `state` must contain all records that this dispatcher has returned.
    pub fn plan(&mut self, state: &State, receiver: &ReceiverRecord, now: LogTime) -> Plan {
        let (clock, last_event) =
            (Clock::of(state, now), state.fleet().monitoring().events().last());
        if self.revision != receiver.revision {
            let cursor = std::mem::take(&mut self.cursor);
            *self = Dispatcher { revision: receiver.revision, cursor, ..Dispatcher::default() };
        }
        let is_idle = self.idle.0 == last_event && !clock.has_passed(self.idle.1, FULL_INTERVAL);
        if receiver.disabled || self.is_paused(receiver, now) || is_idle {
            return Plan::default();
        }
        let chains = backlog::chains(state, receiver, self.cursor.waiting(state, receiver));
        self.retries
            .retain(|subject, _| chains.binary_search_by(|it| it.subject.cmp(subject)).is_ok());
        let has_backlog = !chains.is_empty();
        let mut deliveries = self.pack(state, receiver, chains, clock);
        if deliveries.is_empty() {
            deliveries.extend(self.repetition(state, receiver, clock));
        }
        if !deliveries.is_empty() {
            return Plan { deliveries, record: None };
        }
        self.idle = (last_event, now);
        let mut record = self.record(receiver);
        if !has_backlog {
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

    /// Whether the rest of a plan must not be sent.
    pub fn is_paused(&self, receiver: &ReceiverRecord, now: LogTime) -> bool {
        now < self.paused_until.max(LogTime(receiver.paused_until_us))
    }

    fn pack(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        chains: Vec<Chain>,
        clock: Clock,
    ) -> Vec<Delivery> {
        let suspect = |chain: &Chain| self.retries.get(&chain.subject).filter(|it| it.is_suspect);
        let (mut suspects, mut new): (Vec<_>, Vec<_>) =
            chains.into_iter().partition(|it| suspect(it).is_some());
        suspects.retain(|chain| suspect(chain).is_some_and(|it| it.next <= clock.now));
        suspects.sort_by_key(|it| {
            (suspect(it).map(|it| it.attempts), Reverse(it.severity), it.first_sequence())
        });
        new.sort_by_cached_key(Chain::rank);

        let kind = receiver.settings.as_ref().map(ReceiverSettings::kind).unwrap_or_default();
        let pack = |chains: &[Chain], combines: bool| match kind {
            ReceiverKind::Webhook => packing::events(chains, combines),
            ReceiverKind::Pagerduty => packing::pages(chains, state.incidents(), bit_of(receiver)),
            ReceiverKind::Alertmanager => Vec::from_iter(packing::alerts(chains)),
            ReceiverKind::Slack | ReceiverKind::Teams | ReceiverKind::Email => {
                Vec::from_iter(packing::digest(chains))
            }
            ReceiverKind::Watchdog | ReceiverKind::Unspecified => Vec::new(),
        };
        let mut deliveries = self.pace.admit(kind, &new, clock, pack);
        deliveries.extend(pack(&suspects, suspects.len() > SINGLE_EVENTS_MAX));
        deliveries
    }

    /// The reminder, the sign of life, or all alerts, if their time has come.
    fn repetition(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        clock: Clock,
    ) -> Option<Delivery> {
        let (settings, bit, now) = (receiver.settings.as_ref()?, bit_of(receiver), clock.now);
        let is_over = |start: u64, time: u64| now.0 >= start.saturating_add(time);
        if settings.kind() == ReceiverKind::Alertmanager {
            let alerts = is_over(self.repeated.0, ALERT_INTERVAL)
                .then(|| all_alerts(state, receiver, now))?;
            if alerts.is_empty() {
                self.repeated = now;
                return None;
            }
            return Some(packing::repeated_alerts(&alerts));
        }
        let interval = settings.repeat_ms.saturating_mul(1000);
        if interval == 0 || !is_over(receiver.repeated_us, interval) {
            return None;
        }
        if settings.kind() == ReceiverKind::Watchdog {
            let reported = state.fleet().monitoring().outages().available_until();
            let is_alive = !is_over(reported.0, REPORT_AGE_MAX);
            return is_alive.then(|| Delivery::repetition(vec![Message::SignOfLife]));
        }
        let ignored = state.incidents().open().filter(|it| {
            it.severity() == Severity::Critical
                && it.told() & bit != 0
                && it.acknowledgement().is_none()
        });
        let mut ignored: Vec<_> = ignored.collect();
        ignored.sort_by_key(|it| it.is_about_cluster());
        let is_due = ignored.iter().any(|it| is_over(it.problem().time_us, interval));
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
        let record = match result {
            Ok(()) => self.succeed(state, receiver, delivery, clock),
            Err(error) => self.fail(receiver, delivery, error, clock),
        };
        if state.has(Feature::Incidents) {
            return record;
        }
        let RecordDeliveries { name, id, position, settled, disable, .. } = record;
        RecordDeliveries { name, id, position, settled, disable, ..RecordDeliveries::default() }
    }

    fn succeed(
        &mut self,
        state: &State,
        receiver: &ReceiverRecord,
        delivery: &Delivery,
        clock: Clock,
    ) -> RecordDeliveries {
        let (mut delivered, mut settled) = (BTreeMap::new(), Vec::new());
        for (subject, notice) in &delivery.covers {
            self.retries.remove(subject);
            let sequence = notice.event().sequence;
            match notice {
                Notice::Update(incident, _) => drop(delivered.insert(incident.id, sequence)),
                Notice::Event(_) => self.cursor.mark_delivered(sequence),
            }
            settled.push(sequence);
        }
        if delivery.covers.iter().any(|(_, notice)| notice.incident().is_none()) {
            self.cursor.waiting(state, receiver);
        }
        // The receiver works, so what has failed need not wait for long.
        self.failures = 0;
        for retry in self.retries.values_mut() {
            retry.next = retry.next.min(clock.after(retry.last, GATHER_TIME));
        }
        if delivery.covers.is_empty() {
            self.repeated = clock.now;
        }
        settled.retain(|event| receiver.failed.iter().any(|failed| failed.event == *event));
        let has_failed = !self.retries.is_empty()
            || receiver.failed.iter().any(|it| it.next_us > 0 && !settled.contains(&it.event));
        let delivered =
            delivered.into_iter().map(|(incident, event)| DeliveredUpdate { incident, event });
        RecordDeliveries {
            delivered: delivered.collect(),
            settled,
            is_failing: (!has_failed).then_some(false),
            has_repeated: delivery.covers.is_empty(),
            ..self.record(receiver)
        }
    }

    fn fail(
        &mut self,
        receiver: &ReceiverRecord,
        delivery: &Delivery,
        error: &SendError,
        clock: Clock,
    ) -> RecordDeliveries {
        let mut record = RecordDeliveries { is_failing: Some(true), ..self.record(receiver) };
        let is_rejected = matches!(error, SendError::Rejected(_));
        record.disable = *error == SendError::Gone;
        // After the rejection of one subject, the others are still tried.
        if !is_rejected || delivery.covers.is_empty() {
            self.failures = self.failures.saturating_add(1);
            self.paused_until = clock.retry_at(self.failures);
            if let SendError::Unavailable(_, Some(wait)) = error {
                let wait = u64::try_from(wait.as_micros()).unwrap_or(u64::MAX).min(PAUSE_MAX);
                self.paused_until = LogTime(clock.now.0.saturating_add(wait.max(SECOND)));
            }
            record.paused_until_us = Some(self.paused_until.0);
        }
        // A receiver that limits its rate does not object to the message.
        if matches!(error, SendError::Gone | SendError::Unavailable(_, Some(_))) {
            return record;
        }
        for chain in delivery.covers.chunk_by(|a, b| a.0 == b.0) {
            let Some((subject, first)) = chain.first() else { continue };
            let retry = self.retries.entry(subject.clone()).or_default();
            retry.attempts = retry.attempts.saturating_add(1);
            retry.is_suspect |= is_rejected || retry.attempts >= UNAVAILABLE_ATTEMPTS;
            (retry.last, retry.next) = (clock.now, clock.retry_at(retry.attempts));
            if retry.is_suspect && record.failed.len() < limits::FAILED_DELIVERIES_MAX {
                record.failed.push(FailedDelivery {
                    event: first.event().sequence,
                    attempts: retry.attempts,
                    next_us: retry.next.0,
                    error: error.text().to_owned(),
                });
            }
        }
        record.failed.sort_by_key(|failed| failed.event);
        record
    }

    fn record(&self, receiver: &ReceiverRecord) -> RecordDeliveries {
        RecordDeliveries {
            name: name_of(receiver).to_owned(),
            id: receiver.id,
            position: self.cursor.position,
            ..RecordDeliveries::default()
        }
    }
}

impl Pace {
    /// The deliveries for new `chains`, the most severe first, unless they must wait for more.
    fn admit(
        &mut self,
        kind: ReceiverKind,
        chains: &[Chain],
        clock: Clock,
        pack: impl Fn(&[Chain], bool) -> Vec<Delivery>,
    ) -> Vec<Delivery> {
        let Some(first) = chains.first() else { return Vec::new() };
        let is_critical = first.severity == Severity::Critical;
        if clock.has_passed(self.single_events.0, EVENT_WINDOW) {
            self.single_events = (clock.now, 0);
        }
        let combines = self.single_events.1 + chains.len() > SINGLE_EVENTS_MAX;
        let is_for_people =
            [ReceiverKind::Slack, ReceiverKind::Teams, ReceiverKind::Email].contains(&kind);
        let has_gathered = |chain: &Chain| {
            let first = chain.notices.first().map_or(0, |it| it.event().time_us);
            clock.has_passed(LogTime(first), GATHER_TIME)
        };
        let is_due = clock.has_passed(self.combined, FULL_INTERVAL)
            && if self.has_more {
                true
            } else if !is_for_people {
                clock.has_passed(self.combined, GATHER_TIME)
            } else if is_critical {
                clock.has_passed(self.critical, GATHER_TIME)
            } else {
                clock.has_passed(self.combined, DIGEST_INTERVAL) && chains.iter().any(has_gathered)
            };
        if !is_due {
            return Vec::new();
        }

        let deliveries = pack(chains, combines);
        let covered: usize = deliveries.iter().map(|it| it.covers.len()).sum();
        self.has_more = covered < chains.iter().map(|it| it.notices.len()).sum::<usize>();
        let is_shared = |it: &Delivery| it.covers.len() > 1;
        let is_combined = match kind {
            ReceiverKind::Webhook => combines,
            ReceiverKind::Pagerduty => deliveries.iter().any(is_shared),
            ReceiverKind::Slack | ReceiverKind::Teams | ReceiverKind::Email => true,
            ReceiverKind::Alertmanager | ReceiverKind::Watchdog | ReceiverKind::Unspecified => {
                false
            }
        };
        if is_combined {
            self.combined = clock.now;
            self.critical = if is_critical { clock.now } else { self.critical };
        } else {
            self.single_events.1 += covered;
        }
        deliveries
    }
}

/// The open incidents of an Alertmanager, and those that have just ended and not started again.
fn all_alerts(state: &State, receiver: &ReceiverRecord, now: LogTime) -> Vec<Arc<Incident>> {
    if !state.has(Feature::Incidents) {
        let route = Route::of(receiver);
        let matches =
            |it: &Arc<Incident>| route.as_ref().is_some_and(|route| route.matches(it, None));
        return state.open_incidents().filter(matches).collect();
    }
    let (incidents, bit) = (state.incidents(), bit_of(receiver));
    let current = incidents.iter().filter(|incident| {
        let is_last = || {
            let mut all = incidents.of_subject(incident.kind(), &incident.subject);
            all.next_back().is_some_and(|last| last.id == incident.id)
        };
        incident.audience() & bit != 0
            && incident
                .resolution()
                .is_none_or(|end| end.time_us + RESOLVED_ALERT_TIME > now.0 && is_last())
    });
    current.cloned().collect()
}
