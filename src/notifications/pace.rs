//! How long messages wait, so that a receiver is not flooded.
//!
//! A *combined* message can carry several notices, and only such a message delays the next one.
//! Every message *for people*, which means Slack, Teams or e-mail, counts as combined. A webhook
//! gets *single events*, one in each request, until there are too many in a minute.

use std::time::Duration;

use muster_log::{ReceiverKind, ReceiverRecord, Severity};
use muster_state::time::DurationExt as _;
use muster_state::{LogTime, State};

use super::backlog::Chain;
use super::packing::{Delivery, EventPacking};

// The next four times are in seconds, which `Clock` scales.

/// The usual time between two messages that combine incidents. A notice for people also waits this
/// long for further notices, unless it is critical.
pub(super) const GATHER_TIME: u64 = 5;
/// The usual time between two messages for people, unless the second one is critical.
const DIGEST_INTERVAL: u64 = 30;
/// The shortest delay after a combined message. Slack allows one message per second.
pub(super) const INTERVAL_MIN: u64 = 1;
/// The time in which a webhook gets at most [`SINGLE_EVENTS_MAX`] single events.
const EVENT_WINDOW: u64 = 60;

pub(super) const SINGLE_EVENTS_MAX: usize = 100;
/// A workflow of Teams may post 25 cards (messages) in 300 s. To stay below that, Muster sends this
/// many at once, and then one in each [`CARD_INTERVAL`].
const CARDS_AT_ONCE: u64 = 4;
const CARD_INTERVAL: Duration = Duration::from_secs(15);

/// What this leader has recently sent to a receiver.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// The time of the last message that may combine incidents.
    last_combined: LogTime,
    /// The time of the last such message with a critical notice.
    last_critical: LogTime,
    /// Some notices did not fit into the last messages.
    has_more: bool,
    /// The start of the current [`EVENT_WINDOW`].
    window_start: LogTime,
    /// The number of events that were sent singly since `window_start`.
    single_events: usize,
}

/// A webhook gets single events, unless their `count` exceeds the limit.
pub(super) fn packing_for(count: usize) -> EventPacking {
    if count > SINGLE_EVENTS_MAX { EventPacking::Combined } else { EventPacking::Single }
}

/// The current log time, and the scale of delays. If the fleet's grace period for heartbeats is
/// below a minute, all delays are shorter in proportion.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    pub(super) now: LogTime,
    /// How long a delay of one minute takes.
    minute: Duration,
}

impl Clock {
    pub(super) fn of(state: &State, now: LogTime) -> Clock {
        Clock { now, minute: state.monitoring().grace().min(Duration::from_mins(1)) }
    }

    pub(super) fn after(self, start: LogTime, seconds: u64) -> LogTime {
        start + self.minute.times(seconds).divided_by(60)
    }

    pub(super) fn has_passed(self, start: LogTime, seconds: u64) -> bool {
        self.now >= self.after(start, seconds)
    }

    /// The time of the next attempt after this many failures in a row.
    pub(super) fn retry_at(self, failures: u32) -> LogTime {
        let delay_seconds = match failures {
            0 => 0,
            1 => 5,
            2 => 30,
            _ => 60,
        };
        self.after(self.now, delay_seconds)
    }
}

impl Pace {
    /// Packs the `chains` and counts the messages as sent, or returns nothing while they must wait.
    /// The most severe chain must be the first.
    pub(super) fn pack_if_due(
        &mut self,
        kind: ReceiverKind,
        chains: &[Chain],
        clock: Clock,
        pack: impl Fn(&[Chain], EventPacking) -> Vec<Delivery>,
    ) -> Vec<Delivery> {
        let Some(first) = chains.first() else { return Vec::new() };
        if clock.has_passed(self.window_start, EVENT_WINDOW) {
            self.window_start = clock.now;
            self.single_events = 0;
        }
        if !self.is_due(kind, chains, first.severity, clock) {
            return Vec::new();
        }

        let packing = packing_for(self.single_events + chains.len());
        let deliveries = pack(chains, packing);
        let covered: usize = deliveries.iter().map(|delivery| delivery.covers.len()).sum();
        let waiting: usize = chains.iter().map(|chain| chain.notices.len()).sum();
        self.has_more = covered < waiting;

        let is_combined = match kind {
            ReceiverKind::Webhook => packing == EventPacking::Combined,
            ReceiverKind::Pagerduty => deliveries.iter().any(has_several_notices),
            ReceiverKind::Slack | ReceiverKind::Teams | ReceiverKind::Email => true,
            ReceiverKind::Alertmanager | ReceiverKind::Watchdog | ReceiverKind::Unspecified => {
                false
            }
        };
        if is_combined {
            self.last_combined = clock.now;
            if first.severity == Severity::Critical {
                self.last_critical = clock.now;
            }
        } else {
            self.single_events += covered;
        }
        deliveries
    }

    /// Whether the `chains` have waited long enough. `severity` is the highest among them.
    fn is_due(
        &self,
        kind: ReceiverKind,
        chains: &[Chain],
        severity: Severity,
        clock: Clock,
    ) -> bool {
        if !clock.has_passed(self.last_combined, INTERVAL_MIN) {
            return false;
        }
        if self.has_more {
            return true;
        }

        let is_for_people =
            [ReceiverKind::Slack, ReceiverKind::Teams, ReceiverKind::Email].contains(&kind);
        if !is_for_people {
            return clock.has_passed(self.last_combined, GATHER_TIME);
        }
        if severity == Severity::Critical {
            return clock.has_passed(self.last_critical, GATHER_TIME);
        }

        let has_gathered = |chain: &Chain| {
            let oldest = chain.notices.first().map_or(LogTime::NEVER, |notice| notice.event().time);
            clock.has_passed(oldest, GATHER_TIME)
        };
        clock.has_passed(self.last_combined, DIGEST_INTERVAL) && chains.iter().any(has_gathered)
    }
}

fn has_several_notices(delivery: &Delivery) -> bool {
    delivery.covers.len() > 1 || delivery.messages.iter().any(|message| message.notices().len() > 1)
}

/// Keeps to the rate limit of Teams. Above that limit, Teams accepts cards but does not post them.
///
/// This is a leaky bucket, which holds [`CARDS_AT_ONCE`] cards and loses one in each
/// [`CARD_INTERVAL`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CardLimit {
    /// When the bucket will be empty. `None` until this leader first uses the limit.
    empty_at: Option<LogTime>,
}

impl CardLimit {
    pub(super) fn allows(&mut self, receiver: &ReceiverRecord, now: LogTime) -> bool {
        // A new leader assumes that the last recorded attempt has filled the bucket.
        let inherited = receiver
            .results
            .last()
            .map_or(LogTime::NEVER, |result| result.time() + CARD_INTERVAL.times(CARDS_AT_ONCE));
        let empty_at = *self.empty_at.get_or_insert(inherited);

        empty_at <= now + CARD_INTERVAL.times(CARDS_AT_ONCE - 1)
    }

    pub(super) fn note_sent(&mut self, now: LogTime) {
        self.empty_at = Some(self.empty_at.unwrap_or(now).max(now) + CARD_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use muster_log::DeliveryResult;

    use super::*;

    #[test]
    fn teams_gets_at_most_25_cards_in_five_minutes_also_from_several_leaders() {
        let (mut limit, mut receiver, mut sent) =
            (CardLimit::default(), ReceiverRecord::default(), Vec::new());
        for second in 1000..2000 {
            if second % 70 == 0 {
                limit = CardLimit::default();
            }
            if limit.allows(&receiver, LogTime::from_seconds(second)) {
                limit.note_sent(LogTime::from_seconds(second));
                receiver.results = vec![DeliveryResult {
                    time_us: LogTime::from_seconds(second).as_micros(),
                    ..<_>::default()
                }];
                sent.push(second);
            }
        }
        assert_eq!(sent[..5], [1000, 1001, 1002, 1003, 1015]);
        assert!(sent.len() > 60 && sent.windows(26).all(|cards| cards[25] - cards[0] > 300));
    }
}
