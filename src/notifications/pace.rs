//! How long messages wait, so that a receiver is not flooded.

use muster_log::{ReceiverKind, ReceiverRecord, Severity};
use muster_state::{LogTime, State};

use super::backlog::Chain;
use super::packing::Delivery;

// Times in seconds. A grace period below a minute shortens them in proportion.

/// Delays after failures; the last one repeats.
const RETRY_DELAYS: [u64; 3] = [5, 30, 60];
/// Between two messages that combine incidents, and until the first one for people that is not critical.
pub(super) const GATHER_TIME: u64 = 5;
/// Between two messages for people, unless the second one is critical.
const DIGEST_INTERVAL: u64 = 30;
/// Between two messages if the first one was full. Slack allows one per second.
pub(super) const FULL_INTERVAL: u64 = 1;
/// The time in which a webhook gets at most [`SINGLE_EVENTS_MAX`] single events.
const EVENT_WINDOW: u64 = 60;

pub(super) const SINGLE_EVENTS_MAX: usize = 100;
pub(super) const SECOND: u64 = 1_000_000;
/// A workflow of Teams may post 25 cards in 300 s, whatever the grace period is: a few at once, and
/// one more after each interval.
const CARDS_AT_ONCE: u64 = 4;
const CARD_INTERVAL: u64 = 15 * SECOND;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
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
pub(super) struct Clock {
    pub(super) now: LogTime,
    minute: u64,
}

impl Clock {
    pub(super) fn of(state: &State, now: LogTime) -> Clock {
        Clock { now, minute: state.fleet().monitoring().grace().min(60 * SECOND) }
    }

    pub(super) fn after(self, start: LogTime, seconds: u64) -> LogTime {
        LogTime(start.0.saturating_add(self.minute * seconds / 60))
    }

    pub(super) fn has_passed(self, start: LogTime, seconds: u64) -> bool {
        self.now >= self.after(start, seconds)
    }

    pub(super) fn retry_at(self, failures: u32) -> LogTime {
        let delays =
            RETRY_DELAYS.into_iter().zip(1..).take_while(|(_, number)| *number <= failures);
        self.after(self.now, delays.last().map_or(0, |(delay, _)| delay))
    }
}

impl Pace {
    /// The deliveries for new `chains`, the most severe first, unless they must wait for more.
    pub(super) fn admit(
        &mut self,
        kind: ReceiverKind,
        chains: &[Chain],
        clock: Clock,
        pack: impl Fn(&[Chain], bool) -> Vec<Delivery>,
    ) -> Vec<Delivery> {
        let Some(first) = chains.first() else { return Vec::new() };
        if clock.has_passed(self.single_events.0, EVENT_WINDOW) {
            self.single_events = (clock.now, 0);
        }
        let combines = self.single_events.1 + chains.len() > SINGLE_EVENTS_MAX;
        if !self.is_due(kind, chains, first.severity, clock) {
            return Vec::new();
        }

        let deliveries = pack(chains, combines);
        let covered: usize = deliveries.iter().map(|it| it.covers.len()).sum();
        self.has_more = covered < chains.iter().map(|it| it.notices.len()).sum::<usize>();

        let is_combined = match kind {
            ReceiverKind::Webhook => combines,
            ReceiverKind::Pagerduty => deliveries.iter().any(has_several_notices),
            ReceiverKind::Slack | ReceiverKind::Teams | ReceiverKind::Email => true,
            ReceiverKind::Alertmanager | ReceiverKind::Watchdog | ReceiverKind::Unspecified => {
                false
            }
        };
        if is_combined {
            self.combined = clock.now;
            if first.severity == Severity::Critical {
                self.critical = clock.now;
            }
        } else {
            self.single_events.1 += covered;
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
        if !clock.has_passed(self.combined, FULL_INTERVAL) {
            return false;
        }
        if self.has_more {
            return true;
        }

        let is_for_people =
            [ReceiverKind::Slack, ReceiverKind::Teams, ReceiverKind::Email].contains(&kind);
        if !is_for_people {
            return clock.has_passed(self.combined, GATHER_TIME);
        }
        if severity == Severity::Critical {
            return clock.has_passed(self.critical, GATHER_TIME);
        }

        let has_gathered = |chain: &Chain| {
            let first = chain.notices.first().map_or(0, |it| it.event().time_us);
            clock.has_passed(LogTime(first), GATHER_TIME)
        };
        clock.has_passed(self.combined, DIGEST_INTERVAL) && chains.iter().any(has_gathered)
    }
}

fn has_several_notices(delivery: &Delivery) -> bool {
    delivery.covers.len() > 1 || delivery.messages.iter().any(|message| message.notices().len() > 1)
}

/// The rate limit of Teams, which accepts further cards but does not post them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CardLimit {
    /// When the cards so far no longer count.
    free_at_us: Option<u64>,
}

impl CardLimit {
    pub(super) fn allows(&mut self, receiver: &ReceiverRecord, now: LogTime) -> bool {
        // The previous leader may have used up the limit.
        let last = receiver
            .results
            .last()
            .map_or(0, |result| result.time_us + CARDS_AT_ONCE * CARD_INTERVAL);
        *self.free_at_us.get_or_insert(last) <= now.0 + (CARDS_AT_ONCE - 1) * CARD_INTERVAL
    }

    pub(super) fn count(&mut self, now: LogTime) {
        self.free_at_us = Some(self.free_at_us.unwrap_or(0).max(now.0) + CARD_INTERVAL);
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
            if limit.allows(&receiver, LogTime(second * SECOND)) {
                limit.count(LogTime(second * SECOND));
                receiver.results =
                    vec![DeliveryResult { time_us: second * SECOND, ..<_>::default() }];
                sent.push(second);
            }
        }
        assert_eq!(sent[..5], [1000, 1001, 1002, 1003, 1015]);
        assert!(sent.len() > 60 && sent.windows(26).all(|cards| cards[25] - cards[0] > 300));
    }
}
