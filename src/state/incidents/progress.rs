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
    /// Its bits among `all` recipients of the receiver.
    own: u64,
    all: u64,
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
        let is_done = update.addressed & !update.pending & self.receiver != 0;
        self.progress(update)
            .map_or(if is_done { self.all } else { 0 }, |progress| progress.accepted)
    }

    /// The position of the first update that still matters, and the recipients that lack any from there.
    fn missing(self, incident: &Incident) -> Option<(usize, u64)> {
        let updates = &incident.updates;
        let (first, concerned) = if incident.is_open() {
            (updates.iter().rposition(UpdateExt::is_start)?, self.all)
        } else {
            let starts = updates.iter().filter(|update| update.is_start());
            (
                updates.len().checked_sub(1)?,
                starts.fold(0, |told, start| told | self.accepted_by(start)),
            )
        };
        let skipped =
            updates.iter().skip(first).fold(0, |all, update| all | self.skipped_by(update));
        (skipped & concerned != 0).then_some((first, skipped & concerned))
    }

    pub fn has_accepted(self, update: &IncidentUpdate) -> bool {
        update.addressed & self.receiver != 0
            && !self.waits_for(update)
            && !self.has_skipped(update)
    }

    /// The key of the page that it gets for an opening or escalation.
    pub fn page(self, update: &IncidentUpdate) -> Option<&str> {
        let own =
            self.progress(update).map(|progress| &progress.page).filter(|page| !page.is_empty());
        (update.is_start() && update.addressed & self.receiver != 0)
            .then(|| own.unwrap_or(&update.page).as_str())
    }

    fn change(self, update: &mut IncidentUpdate, change: impl FnOnce(&mut UpdateProgress)) {
        let progress = progress_mut(update, self.receiver);
        change(progress);
        let is_needed = progress.accepted != self.all || !progress.page.is_empty();
        if progress.accepted | progress.skipped == self.all {
            update.pending &= !self.receiver;
        } else {
            update.pending |= self.receiver;
        }
        update.progress.retain(|progress| is_needed || progress.receiver != self.receiver);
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

impl Incidents {
    pub(crate) fn deliver(&mut self, delivered: &DeliveredUpdate, to: Recipient) {
        self.change(delivered.incident, |incident| {
            let waiting = incident.updates.iter_mut().filter(|update| to.waits_for(update));
            for update in waiting.filter(|update| update.event().sequence <= delivered.event) {
                to.change(update, |progress| {
                    *if delivered.is_skipped {
                        &mut progress.skipped
                    } else {
                        &mut progress.accepted
                    } |= to.own;
                });
            }
        });
    }

    /// Queues what was skipped and is still true: the problems that persist, and the ends of those that a
    /// recipient knows. Returns whether there are any. `index` is that of the current log entry.
    pub(crate) fn repeat_skipped(&mut self, receiver: &ReceiverRecord, index: u64) -> bool {
        let to = Recipient::new(receiver, None);
        let is_pager = receiver
            .settings
            .as_ref()
            .is_some_and(|settings| settings.kind() == ReceiverKind::Pagerduty);
        let accepted = self
            .open()
            .flat_map(|incident| &incident.updates)
            .filter(|update| is_pager && to.has_accepted(update));
        let sent_pages: BTreeSet<String> =
            accepted.filter_map(|update| to.page(update)).map(str::to_owned).collect();
        // Without pages, a late end would look like that of the current problem.
        let current = self.iter().filter(|incident| {
            is_pager
                || incident.is_open()
                || self.find_open(incident.kind(), &incident.subject).is_none()
        });
        let due: Vec<_> =
            current.filter_map(|incident| Some((incident.id, to.missing(incident)?))).collect();
        for (id, (first, recipients)) in &due {
            self.change(*id, |incident| {
                // An acknowledgement must follow its start again.
                let mut again = 0;
                for update in incident
                    .updates
                    .iter_mut()
                    .skip(*first)
                    .filter(|update| update.addressed & to.receiver != 0)
                {
                    again |= to.skipped_by(update) & recipients;
                    let accepted = to.accepted_by(update) & !again;
                    // A page never gains members.
                    let is_late =
                        again != 0 && to.page(update).is_some_and(|page| sent_pages.contains(page));
                    let page = format!("{}-{index}", update.page);
                    to.change(update, |progress| {
                        (progress.accepted, progress.skipped) =
                            (accepted, progress.skipped & !again);
                        if is_late {
                            progress.page = page;
                        }
                    });
                }
            });
        }
        !due.is_empty()
    }

    /// Keeps the progress of each address when the recipients of a receiver change.
    pub(crate) fn move_recipients(&mut self, previous: &[String], receiver: &ReceiverRecord) {
        let moved = |set: u64| {
            let is_in_set = |address| {
                previous.iter().position(|old| old == address).is_some_and(|at| set >> at & 1 == 1)
            };
            addresses_of(receiver)
                .iter()
                .rev()
                .fold(0, |bits, address| bits << 1 | u64::from(is_in_set(address)))
        };
        let to = Recipient::new(receiver, None);
        let begun = self
            .iter()
            .filter(|incident| incident.updates.iter().any(|update| to.progress(update).is_some()));
        for id in begun.map(|incident| incident.id).collect::<Vec<_>>() {
            self.change(id, |incident| {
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
