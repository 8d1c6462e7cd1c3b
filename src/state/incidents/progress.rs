//! Which recipients have got an update. It waits for a receiver until each of its recipients has accepted
//! it, or has rejected it permanently.

use muster_log::{DeliveredUpdate, IncidentUpdate, ReceiverRecord, UpdateProgress};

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
        self.progress(update).is_some_and(|progress| progress.skipped & self.own != 0)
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

    /// Queues what was skipped of the problems that persist. Returns whether there are any.
    pub(crate) fn repeat_skipped(&mut self, to: Recipient) -> bool {
        let skipped = self
            .open()
            .filter(|incident| incident.updates.iter().any(|update| to.has_skipped(update)));
        let mut is_repeated = false;
        for id in skipped.map(|incident| incident.id).collect::<Vec<_>>() {
            self.change(id, |incident| {
                let current = incident.updates.iter().rposition(UpdateExt::is_start).unwrap_or(0);
                for update in incident
                    .updates
                    .iter_mut()
                    .skip(current)
                    .filter(|update| to.has_skipped(update))
                {
                    to.change(update, |progress| progress.skipped = 0);
                    is_repeated = true;
                }
            });
        }
        is_repeated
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
        let ended = self.undelivered(to.receiver).filter(|incident| !incident.is_open());
        for id in self.open().chain(ended).map(|incident| incident.id).collect::<Vec<_>>() {
            self.change(id, |incident| {
                for update in
                    incident.updates.iter_mut().filter(|update| to.progress(update).is_some())
                {
                    to.change(update, |progress| {
                        (progress.accepted, progress.skipped) =
                            (moved(progress.accepted), moved(progress.skipped));
                    });
                }
            });
        }
    }
}
