//! What a receiver has not got yet, by subject.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_log::{ReceiverRecord, Severity};
use muster_state::State;
use muster_state::incidents::{IncidentExt as _, Recipient};
use muster_state::notifications::plain_events;

use super::message::Notice;

/// The notices about one subject, oldest first. They are delivered in this order.
#[derive(Clone, Debug)]
pub(super) struct Chain {
    pub(super) subject: String,
    /// Not empty.
    pub(super) notices: Vec<Notice>,
    /// The highest one.
    pub(super) severity: Severity,
}

impl Chain {
    /// The order of sending: by severity, open incidents before ends, and clusters last.
    pub(super) fn rank(&self) -> (Reverse<Severity>, bool, bool, u64) {
        let is_open = self.notices.iter().filter_map(Notice::incident).any(|it| it.is_open());
        let is_general = self.notices.iter().any(Notice::is_general);
        (Reverse(self.severity), !is_open, !is_general, self.first_sequence())
    }

    pub(super) fn first_sequence(&self) -> u64 {
        self.notices.first().map_or(0, |it| it.event().sequence)
    }
}

/// How far a webhook has got the events that belong to no incident.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// No event up to this number has to be sent.
    pub(super) position: u64,
    /// Later ones that were delivered, while an earlier one waits.
    delivered: BTreeSet<u64>,
}

impl Cursor {
    pub(super) fn mark_delivered(&mut self, sequence: u64) {
        self.delivered.insert(sequence);
    }

    /// The events that wait. Moves the position up to the first one.
    pub(super) fn waiting(&mut self, state: &State, receiver: &ReceiverRecord) -> Vec<Notice> {
        let events = state.fleet().monitoring().events();
        let start = self.position.max(receiver.position);
        let new = plain_events(receiver, state, start);
        let new: Vec<_> = new.filter(|it| !self.delivered.contains(&it.sequence)).collect();
        self.position = new.first().map_or(events.last(), |first| first.sequence - 1).max(start);
        self.delivered = self.delivered.split_off(&(self.position + 1));
        // A leader of the previous release moves the position past a failed delivery.
        let failed = receiver.failed.iter().filter(|it| it.event <= start && it.next_us > 0);
        let failed = failed.filter_map(|it| events.get(it.event)).filter(|it| it.incident == 0);
        failed.chain(new).map(|event| Notice::Event(Arc::clone(event))).collect()
    }
}

/// The `events` and all updates of incidents that wait for a receiver.
pub(super) fn chains(state: &State, to: Recipient, events: Vec<Notice>) -> Vec<Chain> {
    let updates = state.incidents().undelivered(to.receiver).flat_map(|incident| {
        let pending = incident.updates.iter().enumerate().filter(|(_, it)| to.waits_for(it));
        pending.map(|(at, _)| Notice::Update(Arc::clone(incident), at))
    });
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
