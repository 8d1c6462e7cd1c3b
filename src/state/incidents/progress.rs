//! Tracks which recipients have got an update of an incident.
//!
//! A receiver of e-mail has one *recipient* for each address, and any other receiver has just one.
//! An update is pending for a receiver until each recipient has *accepted* it or has *skipped* it,
//! which means that the recipient has refused it permanently.
//!
//! The masks `accepted` and `skipped` in a receiver's progress have one bit for each of its recipients.
//!
//! A *start* is an opening or an escalation, and the *end* is the resolution. A *page* is an alert
//! at a paging service, see `pages`.

use std::collections::BTreeSet;

use super::ReceiverSet;
use super::{Incident, IncidentUpdate, UpdateProgress};
use muster_log::{DeliveredUpdate, ReceiverKind, ReceiverRecord};

use super::Incidents;

/// One recipient of e-mail, or a whole receiver.
#[derive(Clone, Copy, Debug)]
pub struct Recipient {
    pub receiver: ReceiverSet,
    /// The bit of this recipient, or `all` if the value stands for the whole receiver.
    mask: u64,
    /// The bits of all recipients of the receiver.
    all: u64,
}

/// The skipped updates of an incident that must be sent again.
#[derive(Clone, Copy, Debug)]
struct Missing {
    /// The position of the first update that still matters.
    first: usize,
    /// The bits of the recipients that have skipped this update or a later one.
    recipients: u64,
}

impl Recipient {
    /// The recipient at `position` among the receiver's addresses. Without a position, the result
    /// stands for the whole receiver.
    pub fn new(receiver: &ReceiverRecord, position: Option<u32>) -> Recipient {
        let recipient_count = addresses_of(receiver).len().max(1);
        let all = (1 << recipient_count) - 1;
        let mask = position.and_then(|position| 1_u64.checked_shl(position)).unwrap_or(all);
        Recipient { receiver: ReceiverSet::of(receiver), mask, all }
    }

    fn progress(self, update: &IncidentUpdate) -> Option<&UpdateProgress> {
        update.progress.iter().find(|progress| progress.receiver == self.receiver)
    }

    pub fn waits_for(self, update: &IncidentUpdate) -> bool {
        let done = self.progress(update).map_or(0, |progress| progress.accepted | progress.skipped);
        update.pending.overlaps(self.receiver) && self.mask & !done != 0
    }

    pub fn has_skipped(self, update: &IncidentUpdate) -> bool {
        self.skipped_mask(update) & self.mask != 0
    }

    /// The bits of all the receiver's recipients that have skipped the update.
    fn skipped_mask(self, update: &IncidentUpdate) -> u64 {
        self.progress(update).map_or(0, |progress| progress.skipped)
    }

    /// The bits of all the receiver's recipients that have accepted the update.
    fn accepted_mask(self, update: &IncidentUpdate) -> u64 {
        if let Some(progress) = self.progress(update) {
            return progress.accepted;
        }

        // Without a record of progress, either all recipients have accepted the update, or none has.
        let is_done = update.notified().overlaps(self.receiver);
        if is_done { self.all } else { 0 }
    }

    /// What recipients have skipped and still need.
    ///
    /// 1. Of an open incident, everybody needs the last start and the updates after it.
    /// 2. Of a resolved incident, only those who have accepted a start need the end.
    fn missing(self, incident: &Incident) -> Option<Missing> {
        let updates = &incident.updates;
        let first = if incident.is_open() {
            updates.iter().rposition(IncidentUpdate::is_start)?
        } else {
            updates.len().checked_sub(1)?
        };
        let concerned = if incident.is_open() {
            self.all
        } else {
            let starts = updates.iter().filter(|update| update.is_start());
            starts.fold(0, |mask, start| mask | self.accepted_mask(start))
        };

        let skipped =
            updates.iter().skip(first).fold(0, |mask, update| mask | self.skipped_mask(update));
        let recipients = skipped & concerned;
        (recipients != 0).then_some(Missing { first, recipients })
    }

    /// Makes the `missing` updates wait for their recipients again, in the log entry `index`.
    fn queue_again(
        self,
        incident: &mut Incident,
        missing: Missing,
        sent_pages: &BTreeSet<String>,
        index: u64,
    ) {
        // A recipient that gets an update again also gets the later ones, because an
        // acknowledgement must follow its start.
        let mut repeated_for = 0;
        for update in incident.updates.iter_mut().skip(missing.first) {
            if !update.addressed.overlaps(self.receiver) {
                continue;
            }

            repeated_for |= self.skipped_mask(update) & missing.recipients;
            let accepted = self.accepted_mask(update) & !repeated_for;
            // An incident that joined a page which was sent already might notify nobody.
            let needs_new_page = repeated_for != 0
                && self.page(update).is_some_and(|page| sent_pages.contains(page));
            let new_page = format!("{}-{index}", update.page);

            self.change(update, |progress| {
                progress.accepted = accepted;
                progress.skipped &= !repeated_for;
                if needs_new_page {
                    progress.page = Some(new_page);
                }
            });
        }
    }

    pub fn has_accepted(self, update: &IncidentUpdate) -> bool {
        update.addressed.overlaps(self.receiver)
            && !self.waits_for(update)
            && !self.has_skipped(update)
    }

    /// The key of the page that the recipient gets for an opening or escalation.
    pub fn page(self, update: &IncidentUpdate) -> Option<&str> {
        if !update.is_start() || !update.addressed.overlaps(self.receiver) {
            return None;
        }

        let own_page = self.progress(update).and_then(|progress| progress.page.as_deref());
        Some(own_page.unwrap_or(&update.page))
    }

    /// Changes the receiver's progress, and notes whether the update still waits for the receiver.
    fn change(self, update: &mut IncidentUpdate, change: impl FnOnce(&mut UpdateProgress)) {
        let progress = progress_mut(update, self.receiver);
        change(progress);

        let needs_record = progress.accepted != self.all || progress.page.is_some();
        let done = progress.accepted | progress.skipped;
        if done == self.all {
            update.pending = update.pending.without(self.receiver);
        } else {
            update.pending = update.pending.with(self.receiver);
        }

        if !needs_record {
            update.progress.retain(|progress| progress.receiver != self.receiver);
        }
        update.progress.shrink_to_fit();
    }
}

/// Makes an update pending for these receivers, also if they have got it before.
pub(super) fn queue_update(update: &mut IncidentUpdate, receivers: ReceiverSet) {
    update.addressed = update.addressed.with(receivers);
    update.pending = update.pending.with(receivers);
    for progress in update.progress.iter_mut().filter(|it| it.receiver.overlaps(receivers)) {
        progress.accepted = 0;
        progress.skipped = 0;
    }
}

/// Finds or adds the record of a receiver's progress.
#[expect(clippy::indexing_slicing, reason = "it was just found or added")]
pub(super) fn progress_mut(
    update: &mut IncidentUpdate,
    receiver: ReceiverSet,
) -> &mut UpdateProgress {
    let all = &mut update.progress;
    let at = all.iter().position(|progress| progress.receiver == receiver).unwrap_or_else(|| {
        all.push(UpdateProgress { receiver, ..UpdateProgress::default() });
        all.len() - 1
    });
    &mut all[at]
}

/// Translates a set of positions among the `previous` addresses to positions among the `current` ones.
fn move_bits(set: u64, previous: &[String], current: &[String]) -> u64 {
    let mut moved = 0;
    // The last address comes first, so that the shifts move it to the highest bit.
    for address in current.iter().rev() {
        let position = previous.iter().position(|old| old == address);
        let is_in_set = position.is_some_and(|at| (set >> at) & 1 == 1);
        moved = (moved << 1) | u64::from(is_in_set);
    }
    moved
}

impl Incidents {
    /// Marks the waiting updates of an incident as accepted or skipped, up to the `delivered` one.
    pub(crate) fn deliver(&mut self, delivered: &DeliveredUpdate, recipient: Recipient) {
        self.change(delivered.incident, |incident| {
            let waiting = incident.updates.iter_mut().filter(|update| recipient.waits_for(update));
            for update in waiting.filter(|update| update.event.sequence <= delivered.event) {
                recipient.change(update, |progress| {
                    if delivered.is_skipped {
                        progress.skipped |= recipient.mask;
                    } else {
                        progress.accepted |= recipient.mask;
                    }
                });
            }
        });
    }

    /// Queues the skipped updates that still matter: the starts of open incidents, and the ends of
    /// incidents whose start the recipient has accepted. Returns whether anything was queued.
    /// `index` is the current log entry.
    pub(crate) fn repeat_skipped(&mut self, receiver: &ReceiverRecord, index: u64) -> bool {
        let recipient = Recipient::new(receiver, None);
        let is_pager = receiver
            .settings
            .as_ref()
            .is_some_and(|settings| settings.kind() == ReceiverKind::Pagerduty);
        let sent_pages = if is_pager { self.accepted_pages(recipient) } else { BTreeSet::new() };

        // If the subject has a newer open incident, only a pager gets the end of an older one.
        // Other receivers have no page key, and would mistake it for the end of the open incident.
        let repeatable = self.iter().filter(|incident| {
            is_pager
                || incident.is_open()
                || self.find_open(incident.kind, &incident.subject).is_none()
        });
        let due: Vec<_> = repeatable
            .filter_map(|incident| Some((incident.id, recipient.missing(incident)?)))
            .collect();

        for (id, missing) in &due {
            self.change(*id, |incident| {
                recipient.queue_again(incident, *missing, &sent_pages, index);
            });
        }
        !due.is_empty()
    }

    /// The keys of the pages of open incidents that a pager has accepted.
    fn accepted_pages(&self, recipient: Recipient) -> BTreeSet<String> {
        self.open()
            .flat_map(|incident| &incident.updates)
            .filter(|update| recipient.has_accepted(update))
            .filter_map(|update| recipient.page(update))
            .map(str::to_owned)
            .collect()
    }

    /// Keeps the progress of each address when the recipients of a receiver change.
    pub(crate) fn move_recipients(&mut self, previous: &[String], receiver: &ReceiverRecord) {
        let moved = |set: u64| move_bits(set, previous, addresses_of(receiver));
        let recipient = Recipient::new(receiver, None);
        let with_progress = self.iter().filter(|incident| {
            incident.updates.iter().any(|update| recipient.progress(update).is_some())
        });

        for id in with_progress.map(|incident| incident.id).collect::<Vec<_>>() {
            self.change(id, |incident| {
                // A new recipient needs nothing of an incident that is resolved and delivered.
                let is_past =
                    !incident.is_open() && !incident.pending().overlaps(recipient.receiver);
                for update in incident
                    .updates
                    .iter_mut()
                    .filter(|update| recipient.progress(update).is_some())
                {
                    recipient.change(update, |progress| {
                        progress.skipped = moved(progress.skipped);
                        progress.accepted = if is_past {
                            recipient.all & !progress.skipped
                        } else {
                            moved(progress.accepted)
                        };
                    });
                }
            });
        }
    }
}

pub fn addresses_of(receiver: &ReceiverRecord) -> &[String] {
    receiver.settings.as_ref().map_or(&[], |settings| &settings.email_to)
}
