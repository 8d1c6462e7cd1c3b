//! Each of several recipients of e-mail has its own deliveries, so that one mailbox delays no other.
//!
//! The rules of delivery work on a *view*, which is a copy of the receiver with only one recipient.
//! A changed view is merged back, and the receiver then shows the worst state among its recipients.

use muster_log::{ReceiverRecord, RecipientRecord};

use crate::incidents::addresses_of;
use crate::level::Feature;
use crate::{LogTime, State, limits};

// The progress of an update has one bit of a `u64` for each recipient.
const _: () = assert!(limits::RECEIVER_RECIPIENTS_MAX < 64);

/// The positions in the receiver's addresses, if each address has its own deliveries. Otherwise the
/// only item is `None`, which stands for the whole receiver.
pub fn recipients_of(receiver: &ReceiverRecord, state: &State) -> Vec<Option<u32>> {
    let count = addresses_of(receiver).len();
    if count <= 1 || !state.has(Feature::SeparateDeliveries) {
        return vec![None];
    }
    (0..).take(count).map(Some).collect()
}

fn index(position: Option<u32>) -> Option<usize> {
    usize::try_from(position?).ok()
}

/// A recipient without a record of its own inherits the time of the receiver's last reminder.
fn initial_record(receiver: &ReceiverRecord) -> RecipientRecord {
    RecipientRecord::default().with_repeated(receiver.repeated())
}

/// The receiver as if it had only this recipient.
pub fn recipient_view(receiver: &ReceiverRecord, position: Option<u32>) -> ReceiverRecord {
    let mut view = receiver.clone();
    let Some(at) = index(position) else { return view };

    let recipient =
        receiver.recipients.get(at).cloned().unwrap_or_else(|| initial_record(receiver));

    view.settings.get_or_insert_default().email_to =
        Vec::from_iter(addresses_of(receiver).get(at).cloned());
    view.set_failing_since(recipient.failing_since());
    view.set_paused_until(recipient.paused_until());
    view.set_repeated(recipient.repeated());
    ReceiverRecord { failed: recipient.failed, results: recipient.results, ..view }
}

/// Merges the changed `view` of the recipient at `position` back into the `receiver`.
pub(super) fn with_view(
    receiver: &ReceiverRecord,
    position: Option<u32>,
    mut view: ReceiverRecord,
) -> ReceiverRecord {
    let Some(at) = index(position) else { return view };

    let mut recipients = std::mem::take(&mut view.recipients);
    recipients.resize(addresses_of(receiver).len(), initial_record(receiver));

    if let Some(recipient) = recipients.get_mut(at) {
        recipient.failed.clone_from(&view.failed);
        recipient.results.clone_from(&view.results);
        recipient.set_failing_since(view.failing_since());
        recipient.set_paused_until(view.paused_until());
        recipient.set_repeated(view.repeated());

        // The recipients share the limit, because the receiver must fit into a record of a snapshot.
        let failed_max = limits::FAILED_DELIVERIES_MAX / addresses_of(receiver).len();
        let excess = recipient.failed.len().saturating_sub(failed_max);
        recipient.failed.drain(..excess);
    }

    view.settings.clone_from(&receiver.settings);
    with_recipients(view, recipients)
}

/// Stores the `recipients` in the `receiver`, whose own fields then show the worst state among them.
fn with_recipients(receiver: ReceiverRecord, recipients: Vec<RecipientRecord>) -> ReceiverRecord {
    let mut failed: Vec<_> =
        recipients.iter().flat_map(|recipient| recipient.failed.clone()).collect();
    failed.sort_by_key(|failed| failed.event);
    failed.dedup_by_key(|failed| failed.event);

    // The worst result is the newest error, or the newest success if there is no error.
    let results = recipients.iter().flat_map(|recipient| &recipient.results);
    let worst_result =
        results.max_by_key(|result| (!result.error.is_empty(), result.time())).cloned();
    let first_failure = recipients.iter().filter_map(RecipientRecord::failing_since).min();
    let longest_pause = recipients.iter().map(RecipientRecord::paused_until).max();

    let receiver =
        ReceiverRecord { failed, results: Vec::from_iter(worst_result), recipients, ..receiver };
    receiver
        .with_failing_since(first_failure)
        .with_paused_until(longest_pause.unwrap_or(LogTime::NEVER))
}
