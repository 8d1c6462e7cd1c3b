//! The incident about a receiver that misses notifications.
//!
//! A receiver misses notifications if it is disabled, keeps failing, or has *skipped* an update of
//! an incident, which means that the leader gave the update up after rejections. To *repeat* a
//! skipped update is to queue it again.
//!
//! Times are multiples of the fleet's *grace period* for heartbeats, which is a minute by default.

use muster_log::{IncidentKind, ReceiverRecord, Severity};

use super::{DeliveryHandler, is_paused, name_of};
use crate::events::{Closure, Details, Event};
use crate::incidents::ReceiverSet;
use crate::incidents::{closure, resolution};
use crate::level::Feature;
use crate::time::{DurationExt as _, LogTime};

/// Grace periods for which a receiver must fail before that is an incident.
const RECEIVER_FAILURE_PERIODS: u64 = 2;
/// Grace periods after which skipped updates are repeated, if they still matter.
const SKIPPED_PERIODS: u64 = 60;

impl DeliveryHandler<'_> {
    /// Opens an incident for each receiver that misses notifications, and ends the incidents of all
    /// other receivers.
    pub(crate) fn evaluate_receivers(&mut self) {
        if !self.entry.has(Feature::Incidents) {
            return;
        }

        self.repeat_overdue_updates();

        let problems = self.failure_events();
        let can_skip = self.entry.has(Feature::SeparateDeliveries);
        let receivers = self.receivers.clone();
        self.incident_handler().update_all(IncidentKind::Receiver, problems, |incident| {
            match receivers.get(&incident.subject) {
                Some(receiver) if is_paused(receiver) => {
                    resolution(incident, "the receiver was paused")
                }
                Some(receiver) if can_skip && has_last_attempt_failed(receiver) => {
                    resolution(incident, "nothing is overdue now, but the last attempt has failed")
                }
                Some(_) => resolution(incident, "the receiver works again"),
                None => closure(incident, Closure::Deleted, "the receiver was removed"),
            }
        });
    }

    /// Repeats the skipped updates of each receiver that began to skip [`SKIPPED_PERIODS`] ago.
    fn repeat_overdue_updates(&mut self) {
        let due: Vec<_> = self
            .receivers
            .iter()
            .filter(|receiver| self.has_lasted_periods(receiver.skipped(), SKIPPED_PERIODS))
            .map(|receiver| ReceiverRecord::clone(receiver))
            .collect();

        for mut receiver in due {
            self.repeat_skipped(&mut receiver);
            self.receivers.insert(receiver);
        }
    }

    /// Whether a problem has lasted for this many grace periods. `since` is `None` without a problem.
    fn has_lasted_periods(&self, since: Option<LogTime>, periods: u64) -> bool {
        let delay = self.grace.times(periods);
        since.is_some_and(|since| since <= self.entry.time - delay)
    }

    fn failure_events(&self) -> Vec<Event> {
        let active = self.receivers.iter().filter(|receiver| !is_paused(receiver));
        let failing = active.filter(|receiver| {
            receiver.disabled
                || self.has_lasted_periods(receiver.failing_since(), RECEIVER_FAILURE_PERIODS)
                || receiver.skipped().is_some()
        });
        failing.map(|receiver| self.failure_event(receiver)).collect()
    }

    fn failure_event(&self, receiver: &ReceiverRecord) -> Event {
        let errors = receiver.results.iter().map(|it| &it.error);
        let mut errors = errors.chain(receiver.failed.iter().map(|it| &it.error));
        let error = errors.find(|it| !it.is_empty()).cloned();
        Event::about(name_of(receiver), Details::ReceiverFailing { error })
            .with_severity(self.missed_severity(receiver))
    }

    /// The highest severity that the receiver has missed since it began to fail, and at least a warning.
    fn missed_severity(&self, receiver: &ReceiverRecord) -> Severity {
        if !self.entry.has(Feature::SeparateDeliveries) {
            return Severity::Warning;
        }

        let waiting = self.incidents.undelivered(ReceiverSet::of(receiver));
        // The open incident about the receiver has the highest severity that was missed earlier.
        let failure = self.incidents.find_open(IncidentKind::Receiver, name_of(receiver));
        let mut missed = failure.into_iter().chain(waiting);

        let is_critical = receiver.skipped_severity() == Severity::Critical
            || missed.any(|incident| incident.severity() == Severity::Critical);
        if is_critical { Severity::Critical } else { Severity::Warning }
    }

    /// Whether mail was skipped because the server refused its recipient.
    pub(super) fn has_undeliverable_mail(&self, receiver: &ReceiverRecord) -> bool {
        if !self.entry.has(Feature::RepeatedMail) {
            return false;
        }

        receiver.failed.iter().any(|mail| mail.is_undeliverable)
    }

    /// A new leader repeats refused mail, because a mail server that denies relaying may have refused
    /// only the previous leader.
    pub(crate) fn repeat_undeliverable_mail(&mut self) {
        for receiver in self.receivers.clone().iter() {
            if self.has_undeliverable_mail(receiver) {
                let mut receiver = ReceiverRecord::clone(receiver);
                self.repeat_skipped(&mut receiver);
                self.receivers.insert(receiver);
            }
        }
    }

    /// Queues the skipped updates again, and deletes the failures that were given up. If any update
    /// is queued, the receiver counts as failing until it has accepted the update.
    pub(super) fn repeat_skipped(&mut self, receiver: &mut ReceiverRecord) {
        if receiver.skipped().is_none() {
            return;
        }

        let has_queued_any = self.incidents.repeat_skipped(receiver, self.entry.index);
        if has_queued_any {
            let skipped = receiver.skipped();
            receiver.set_failing_since(skipped);
            for recipient in &mut receiver.recipients {
                recipient.set_failing_since(skipped);
            }
        }

        receiver.failed.retain(|failed| failed.next().is_some());
        for recipient in &mut receiver.recipients {
            recipient.failed.retain(|failed| failed.next().is_some());
        }
        receiver.set_skipped(None);
        receiver.skipped_severity = 0;
    }
}

/// Whether the last attempt for the receiver, or for one of its recipients, has failed at all URLs.
fn has_last_attempt_failed(receiver: &ReceiverRecord) -> bool {
    let mut result_lists =
        receiver.recipients.iter().map(|recipient| &recipient.results).chain([&receiver.results]);
    result_lists
        .any(|results| !results.is_empty() && results.iter().all(|result| !result.error.is_empty()))
}
