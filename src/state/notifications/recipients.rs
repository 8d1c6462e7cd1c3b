//! Each of several recipients of e-mail has its own deliveries, so that one mailbox delays no other.

use muster_log::{ReceiverRecord, RecipientRecord};

use crate::level::Feature;
use crate::{State, limits};

// The progress of an update has one bit of a `u64` for each recipient.
const _: () = assert!(limits::RECEIVER_RECIPIENTS_MAX < 64);

pub fn addresses_of(receiver: &ReceiverRecord) -> &[String] {
    receiver.settings.as_ref().map_or(&[], |settings| &settings.email_to)
}

/// The positions of the recipients with deliveries of their own, or only `None` for the whole receiver.
pub fn recipients_of(receiver: &ReceiverRecord, state: &State) -> Vec<Option<u32>> {
    match addresses_of(receiver).len() {
        count @ 2.. if state.has(Feature::SeparateDeliveries) => {
            (0..).take(count).map(Some).collect()
        }
        _ => vec![None],
    }
}

fn index(position: Option<u32>) -> Option<usize> {
    usize::try_from(position?).ok()
}

/// The receiver as if it had only this recipient.
pub fn recipient_view(receiver: &ReceiverRecord, position: Option<u32>) -> ReceiverRecord {
    let mut view = receiver.clone();
    let Some(at) = index(position) else { return view };

    let new =
        || RecipientRecord { repeated_us: receiver.repeated_us, ..RecipientRecord::default() };
    let RecipientRecord { failed, results, failing_since_us, paused_until_us, repeated_us } =
        receiver.recipients.get(at).cloned().unwrap_or_else(new);

    view.settings.get_or_insert_default().email_to =
        Vec::from_iter(addresses_of(receiver).get(at).cloned());
    ReceiverRecord { failed, results, failing_since_us, paused_until_us, repeated_us, ..view }
}

/// The `receiver` after a change of its `view`. It shows the worst state among its recipients.
pub(super) fn with_view(
    receiver: &ReceiverRecord,
    position: Option<u32>,
    mut view: ReceiverRecord,
) -> ReceiverRecord {
    let Some(at) = index(position) else { return view };

    let mut all = std::mem::take(&mut view.recipients);
    let new = RecipientRecord { repeated_us: receiver.repeated_us, ..RecipientRecord::default() };
    all.resize(addresses_of(receiver).len(), new);

    if let Some(own) = all.get_mut(at) {
        let ReceiverRecord {
            failed, results, failing_since_us, paused_until_us, repeated_us, ..
        } = view.clone();
        *own = RecipientRecord { failed, results, failing_since_us, paused_until_us, repeated_us };

        // The recipients share the limit, because the receiver must fit into a record of a snapshot.
        let failed_max = limits::FAILED_DELIVERIES_MAX / addresses_of(receiver).len();
        let excess = own.failed.len().saturating_sub(failed_max);
        own.failed.drain(..excess);
    }

    view.settings.clone_from(&receiver.settings);
    with_recipients(view, all)
}

/// The `receiver` with `all` its recipients, and with the worst state among them as its own.
fn with_recipients(receiver: ReceiverRecord, all: Vec<RecipientRecord>) -> ReceiverRecord {
    let mut failed: Vec<_> = all.iter().flat_map(|own| own.failed.clone()).collect();
    failed.sort_by_key(|failed| failed.event);
    failed.dedup_by_key(|failed| failed.event);

    let results = all.iter().flat_map(|own| &own.results);
    let worst_result =
        results.max_by_key(|result| (!result.error.is_empty(), result.time_us)).cloned();
    let first_failure = all.iter().map(|own| own.failing_since_us).filter(|since| *since > 0).min();
    let longest_pause = all.iter().map(|own| own.paused_until_us).max();

    ReceiverRecord {
        failed,
        results: Vec::from_iter(worst_result),
        failing_since_us: first_failure.unwrap_or(0),
        paused_until_us: longest_pause.unwrap_or(0),
        recipients: all,
        ..receiver
    }
}
