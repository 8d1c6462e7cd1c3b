//! Up to feature level 3, an update of an incident cannot be skipped.

use muster_log::RecordDeliveries;

use crate::incidents::{Incidents, Recipient};

impl Incidents {
    pub(crate) fn deliver_at_level_3(&mut self, command: &RecordDeliveries, recipient: Recipient) {
        for update in command.delivered.iter().filter(|update| !update.is_skipped) {
            self.deliver(update, recipient);
        }
    }
}
