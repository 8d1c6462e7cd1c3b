//! Collects what a receiver has not got yet, and groups it by subject, such as a cluster.
//!
//! There are two sources. Each update of an incident lists the receivers that wait for it. *Plain
//! events* belong to no incident and go only to webhooks, so a [`Cursor`] tracks them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_log::{ReceiverRecord, Severity};
use muster_state::incidents::Recipient;
use muster_state::notifications::plain_events;
use muster_state::{LogTime, State};

use super::message::Notice;

/// The notices about one subject, oldest first. They are delivered in this order.
#[derive(Clone, Debug)]
pub(super) struct Chain {
    pub(super) subject: String,
    /// A chain has at least one notice.
    pub(super) notices: Vec<Notice>,
    /// The highest severity among the notices.
    pub(super) severity: Severity,
}

/// The order in which chains are sent. Earlier fields take precedence, and `false` comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    severity: Reverse<Severity>,
    /// No incident of the chain is still open.
    is_over: bool,
    /// No incident of the chain is about a region or Muster itself.
    is_specific: bool,
    first_sequence: u64,
}

impl Chain {
    pub(super) fn rank(&self) -> Rank {
        let mut incidents = self.notices.iter().filter_map(Notice::incident);
        Rank {
            severity: Reverse(self.severity),
            is_over: !incidents.any(|incident| incident.is_open()),
            is_specific: !self.notices.iter().any(Notice::is_general),
            first_sequence: self.first_sequence(),
        }
    }

    /// The sequence number that the oldest notice has in the event log.
    pub(super) fn first_sequence(&self) -> u64 {
        self.notices.first().map_or(0, |it| it.event().sequence)
    }
}

/// Tracks which plain events a webhook has got.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// No event up to this sequence number has to be sent.
    pub(super) position: u64,
    /// The events after `position` that were delivered while an earlier event still waits.
    delivered: BTreeSet<u64>,
}

impl Cursor {
    pub(super) fn mark_delivered(&mut self, sequence: u64) {
        self.delivered.insert(sequence);
    }

    /// Moves the position to just before the next event that must be sent, and returns all plain
    /// events that wait.
    pub(super) fn advance(&mut self, state: &State, receiver: &ReceiverRecord) -> Vec<Notice> {
        let events = state.events();
        let start = self.position.max(receiver.position);
        let new_events: Vec<_> = plain_events(receiver, state, start)
            .filter(|event| !self.delivered.contains(&event.sequence))
            .collect();

        let last_done = new_events.first().map_or(events.last(), |first| first.sequence - 1);
        self.position = last_done.max(start);
        let delivered_after_position = self.delivered.split_off(&(self.position + 1));
        self.delivered = delivered_after_position;

        // Stored data may have a position past a failed delivery, so events before the position may
        // still need another attempt.
        let failed_events = receiver
            .failed
            .iter()
            .filter(|failure| failure.event <= start && failure.next_us > 0)
            .filter_map(|failure| events.get(failure.event))
            .filter(|event| event.incident.is_none());
        failed_events.chain(new_events).map(|event| Notice::Event(Arc::clone(event))).collect()
    }
}

/// Groups the plain `events` and the updates that wait for a recipient into chains, which are
/// ordered by subject.
pub(super) fn chains(state: &State, recipient: Recipient, events: Vec<Notice>) -> Vec<Chain> {
    let updates = state.incidents().undelivered(recipient.receiver).flat_map(|incident| {
        incident
            .updates
            .iter()
            .enumerate()
            .filter(|(_, update)| recipient.waits_for(update))
            .map(|(position, _)| Notice::Update(Arc::clone(incident), position))
    });

    let restored_at = if state.may_be_copy() { state.quarantine().since() } else { None };
    let updates =
        updates.filter(|notice| restored_at.is_none_or(|at| !ends_alert_from(notice, at)));

    let mut by_subject = BTreeMap::<String, Vec<Notice>>::new();
    for notice in updates.chain(events) {
        let subject = notice.incident().map_or(&notice.event().subject, |it| &it.subject);
        by_subject.entry(subject.clone()).or_default().push(notice);
    }

    let chain = |(subject, mut notices): (String, Vec<Notice>)| {
        notices.sort_by_key(|it| it.event().sequence);
        let severity = notices.iter().map(Notice::severity).max().unwrap_or_default();
        Chain { subject, notices, severity }
    };
    by_subject.into_iter().map(chain).collect()
}

/// Whether a notice would acknowledge or resolve an alert from before the restore. A copy holds these
/// back, because the problem may last at its original.
fn ends_alert_from(notice: &Notice, restored_at: LogTime) -> bool {
    let Some(incident) = notice.incident() else { return false };
    incident.opened() < restored_at && (!notice.is_start() || !incident.is_open())
}
