//! Which recipients have got an update. It waits for a receiver until each of its recipients has accepted
//! it, or has rejected it permanently.

use std::collections::BTreeSet;

use muster_log::{
    DeliveredUpdate, Incident, IncidentUpdate, ReceiverKind, ReceiverRecord, UpdateProgress,
};

use super::{IncidentExt as _, Incidents, UpdateExt};
use crate::notifications::{addresses_of, bit_of};

/// One recipient of e-mail, or a whole receiver.
#[derive(Clone, Copy, Debug)]
pub struct Recipient {
    /// The bit of the receiver.
    pub receiver: u64,
    /// The bits of this recipient among `all` recipients of the receiver.
    own: u64,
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
    pub fn new(receiver: &ReceiverRecord, position: Option<u32>) -> Recipient {
        let all = (1 << addresses_of(receiver).len().max(1)) - 1;
        let own = position.and_then(|position| 1_u64.checked_shl(position)).unwrap_or(all);
        Recipient { receiver: bit_of(receiver), own, all }
    }

    fn progress(self, update: &IncidentUpdate) -> Option<&UpdateProgress> {
        update.progress.iter().find(|progress| progress.receiver == self.receiver)
    }

    pub fn waits_for(self, update: &IncidentUpdate) -> bool {
        let done = self.progress(update).map_or(0, |progress| progress.accepted | progress.skipped);
        update.pending & self.receiver != 0 && self.own & !done != 0
    }

    pub fn has_skipped(self, update: &IncidentUpdate) -> bool {
        self.skipped_by(update) & self.own != 0
    }

    fn skipped_by(self, update: &IncidentUpdate) -> u64 {
        self.progress(update).map_or(0, |progress| progress.skipped)
    }

    fn accepted_by(self, update: &IncidentUpdate) -> u64 {
        if let Some(progress) = self.progress(update) {
            return progress.accepted;
        }

        // Without a record of progress, either all recipients have accepted the update, or none has.
        let is_done = update.addressed & !update.pending & self.receiver != 0;
        if is_done { self.all } else { 0 }
    }

    /// What recipients have skipped and still need.
    ///
    /// 1. Of an open incident, everybody needs the last start and the updates after it.
    /// 2. Of a resolved incident, only those who have accepted a start need the end.
    fn missing(self, incident: &Incident) -> Option<Missing> {
        let updates = &incident.updates;
        let first = if incident.is_open() {
            updates.iter().rposition(UpdateExt::is_start)?
        } else {
            updates.len().checked_sub(1)?
        };
        let concerned = if incident.is_open() {
            self.all
        } else {
            let starts = updates.iter().filter(|update| update.is_start());
            starts.fold(0, |told, start| told | self.accepted_by(start))
        };

        let skipped =
            updates.iter().skip(first).fold(0, |all, update| all | self.skipped_by(update));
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
        // Whoever gets an update again also gets the later ones, because an acknowledgement must
        // follow its start.
        let mut again = 0;
        for update in incident.updates.iter_mut().skip(missing.first) {
            if update.addressed & self.receiver == 0 {
                continue;
            }

            again |= self.skipped_by(update) & missing.recipients;
            let accepted = self.accepted_by(update) & !again;
            // An incident that joined a page which was sent already might notify nobody.
            let needs_new_page =
                again != 0 && self.page(update).is_some_and(|page| sent_pages.contains(page));
            let new_page = format!("{}-{index}", update.page);

            self.change(update, |progress| {
                progress.accepted = accepted;
                progress.skipped &= !again;
                if needs_new_page {
                    progress.page = new_page;
                }
            });
        }
    }

    pub fn has_accepted(self, update: &IncidentUpdate) -> bool {
        update.addressed & self.receiver != 0
            && !self.waits_for(update)
            && !self.has_skipped(update)
    }

    /// The key of the page that the recipient gets for an opening or escalation.
    pub fn page(self, update: &IncidentUpdate) -> Option<&str> {
        if !update.is_start() || update.addressed & self.receiver == 0 {
            return None;
        }

        match self.progress(update) {
            Some(progress) if !progress.page.is_empty() => Some(progress.page.as_str()),
            Some(_) | None => Some(update.page.as_str()),
        }
    }

    /// Changes the receiver's progress, and notes whether the update still waits for the receiver.
    fn change(self, update: &mut IncidentUpdate, change: impl FnOnce(&mut UpdateProgress)) {
        let progress = progress_mut(update, self.receiver);
        change(progress);

        let is_needed = progress.accepted != self.all || !progress.page.is_empty();
        if progress.accepted | progress.skipped == self.all {
            update.pending &= !self.receiver;
        } else {
            update.pending |= self.receiver;
        }

        if !is_needed {
            update.progress.retain(|progress| progress.receiver != self.receiver);
        }
        update.progress.shrink_to_fit();
    }
}

#[expect(clippy::indexing_slicing, reason = "it was just found or added")]
pub(super) fn progress_mut(update: &mut IncidentUpdate, receiver: u64) -> &mut UpdateProgress {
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
    for address in current.iter().rev() {
        let position = previous.iter().position(|old| old == address);
        let is_in_set = position.is_some_and(|at| (set >> at) & 1 == 1);
        moved = (moved << 1) | u64::from(is_in_set);
    }
    moved
}

impl Incidents {
    pub(crate) fn deliver(&mut self, delivered: &DeliveredUpdate, to: Recipient) {
        self.change(delivered.incident, |incident| {
            let waiting = incident.updates.iter_mut().filter(|update| to.waits_for(update));
            for update in waiting.filter(|update| update.event().sequence <= delivered.event) {
                to.change(update, |progress| {
                    if delivered.is_skipped {
                        progress.skipped |= to.own;
                    } else {
                        progress.accepted |= to.own;
                    }
                });
            }
        });
    }

    /// Queues what was skipped and is still true: the problems that persist, and the ends of those that a
    /// recipient knows. Returns whether there are any. `index` names the current log entry.
    pub(crate) fn repeat_skipped(&mut self, receiver: &ReceiverRecord, index: u64) -> bool {
        let to = Recipient::new(receiver, None);
        let is_pager = receiver
            .settings
            .as_ref()
            .is_some_and(|settings| settings.kind() == ReceiverKind::Pagerduty);
        let sent_pages = if is_pager { self.accepted_pages(to) } else { BTreeSet::new() };

        // A receiver without pages would mistake a late end for the end of the current problem.
        let current = self.iter().filter(|incident| {
            is_pager
                || incident.is_open()
                || self.find_open(incident.kind(), &incident.subject).is_none()
        });
        let due: Vec<_> =
            current.filter_map(|incident| Some((incident.id, to.missing(incident)?))).collect();

        for (id, missing) in &due {
            self.change(*id, |incident| to.queue_again(incident, *missing, &sent_pages, index));
        }
        !due.is_empty()
    }

    /// The keys of the pages of open incidents that a pager has accepted.
    fn accepted_pages(&self, to: Recipient) -> BTreeSet<String> {
        self.open()
            .flat_map(|incident| &incident.updates)
            .filter(|update| to.has_accepted(update))
            .filter_map(|update| to.page(update))
            .map(str::to_owned)
            .collect()
    }

    /// Keeps the progress of each address when the recipients of a receiver change.
    pub(crate) fn move_recipients(&mut self, previous: &[String], receiver: &ReceiverRecord) {
        let moved = |set: u64| move_bits(set, previous, addresses_of(receiver));
        let to = Recipient::new(receiver, None);
        let begun = self
            .iter()
            .filter(|incident| incident.updates.iter().any(|update| to.progress(update).is_some()));

        for id in begun.map(|incident| incident.id).collect::<Vec<_>>() {
            self.change(id, |incident| {
                // A new recipient needs nothing of an incident that is resolved and delivered.
                let is_past = !incident.is_open() && incident.pending() & to.receiver == 0;
                for update in
                    incident.updates.iter_mut().filter(|update| to.progress(update).is_some())
                {
                    to.change(update, |progress| {
                        progress.skipped = moved(progress.skipped);
                        progress.accepted = if is_past {
                            to.all & !progress.skipped
                        } else {
                            moved(progress.accepted)
                        };
                    });
                }
            });
        }
    }
}
