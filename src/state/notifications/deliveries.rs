//! The command that records what was delivered to a receiver.
//!
//! - A receiver's `position` is the sequence number up to which it is done with the events that
//!   belong to no incident. Updates of incidents track their own deliveries.
//! - An update is *skipped* when the leader gives it up. Its failure then has no `next` attempt.

use std::sync::Arc;

use crate::incidents::Incident;
use muster_log::{
    DeliveryResult, FailedDelivery, IncidentChange, ReceiverRecord, RecordDeliveries, Rejection,
    RejectionKind,
};
use muster_system::saturating_cast;

use super::recipients::{recipient_view, recipients_of, with_view};
use super::urls_of;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::incidents::Recipient;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::time::LogTime;
use crate::{State, limits, owner, rejection};

impl ReplicatedCommand for RecordDeliveries {
    type Owner = owner::Notifier;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let receiver = Arc::clone(state.receivers.require(&self.name)?);
        let is_known =
            receiver.id == self.id && recipients_of(&receiver, state).contains(&self.recipient);
        if !is_known {
            return Err(rejection::with_subject(RejectionKind::ReceiverUnknown, &self.name));
        }

        // The view is a copy of the receiver with only the recipient that the command is about.
        let mut view = recipient_view(&receiver, self.recipient);
        let position = view.position.max(self.position);
        check_deliveries(self, position, state)?;

        view.position = position;
        record_attempts(self, &mut view, state.time);
        record_updates(self, &mut view, Recipient::new(&receiver, self.recipient), state);
        record_times(self, &mut view, state.time);

        let is_accepted = self.result.as_ref().is_some_and(|result| result.error.is_empty());
        let is_mail_deliverable_again =
            is_accepted && state.delivery_handler().has_undeliverable_mail(&view);
        let mut receiver = with_view(&receiver, self.recipient, view);
        if is_mail_deliverable_again {
            state.delivery_handler().repeat_skipped(&mut receiver);
        }
        state.receivers.insert(receiver);

        // A disabled receiver gets its incident in the same log entry, so readers see both together.
        if self.disable {
            state.delivery_handler().evaluate_receivers();
        }
        Ok(())
    }
}

/// Checks that the command is within its limits, and that neither its failures nor the receiver's
/// new `position` are ahead of the events.
fn check_deliveries(
    command: &RecordDeliveries,
    position: u64,
    state: &State,
) -> Result<(), Rejection> {
    let last_event = state.events.last();
    let failed_event_max = if state.has(Feature::Incidents) { last_event } else { position };
    let is_ahead =
        position > last_event || command.failed.iter().any(|it| it.event > failed_event_max);
    if is_ahead {
        return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "position"));
    }

    if command.failed.len() > limits::FAILED_DELIVERIES_MAX {
        let limit = saturating_cast::<u64>(limits::FAILED_DELIVERIES_MAX);
        return Err(rejection::limit_exceeded(RejectionKind::CommandTooLarge, limit));
    }
    if command.delivered.len() > limits::INCIDENTS_PER_COMMAND_MAX {
        return Err(rejection::too_many("incidents", limits::INCIDENTS_PER_COMMAND_MAX));
    }
    let errors = command.failed.iter().map(|it| &it.error);
    for error in errors.chain(command.result.iter().map(|it| &it.error)) {
        limits::check_text("error", error, limits::DELIVERY_ERROR_BYTES_MAX)?;
    }

    Ok(())
}

/// Updates the list of failed deliveries, and records the result of the last attempt.
fn record_attempts(command: &RecordDeliveries, receiver: &mut ReceiverRecord, now: LogTime) {
    receiver.failed.retain(|failed| !command.settled.contains(&failed.event));
    for failed in &command.failed {
        add_failed(&mut receiver.failed, failed.clone());
    }
    if let Some(result) = &command.result {
        record_result(receiver, result, now);
    }
    receiver.disabled |= command.disable;
}

/// Marks the updates of incidents as accepted or skipped. The receiver notes since when it skips,
/// and the highest severity, because both decide the incident about the receiver itself.
fn record_updates(
    command: &RecordDeliveries,
    receiver: &mut ReceiverRecord,
    recipient: Recipient,
    state: &mut State,
) {
    if !state.has(Feature::SeparateDeliveries) {
        return state.incidents.deliver_at_level_3(command, recipient);
    }

    let incidents = &mut state.incidents;
    for update in &command.delivered {
        incidents.deliver(update, recipient);
        if update.is_skipped
            && let Some(incident) = incidents.get(update.incident)
            && has_skipped_start_or_end(recipient, incident)
        {
            receiver.set_skipped_severity(receiver.skipped_severity().max(incident.severity()));
        }
    }

    let has_given_up = command.failed.iter().any(|failed| failed.next().is_none());
    if has_given_up && receiver.skipped().is_none() {
        receiver.set_skipped(state.time);
    }
}

fn has_skipped_start_or_end(recipient: Recipient, incident: &Incident) -> bool {
    incident.updates.iter().any(|update| {
        recipient.has_skipped(update) && update.change != IncidentChange::Acknowledged
    })
}

/// Records since when the receiver fails, until when it pauses, and when it last got a repetition,
/// such as a reminder.
fn record_times(command: &RecordDeliveries, receiver: &mut ReceiverRecord, now: LogTime) {
    match command.is_failing {
        Some(true) if receiver.failing_since().is_none() => {
            receiver.set_failing_since(now);
        }
        Some(false) => receiver.set_failing_since(None),
        Some(true) | None => (),
    }
    receiver.set_paused_until(command.paused_until().unwrap_or(receiver.paused_until()));
    if command.has_repeated {
        receiver.set_repeated(now);
    }
}

/// Adds or replaces a failed delivery. The list stays sorted by event. Above its limit, the oldest
/// failure that was given up is removed, or else the oldest of all.
fn add_failed(failures: &mut Vec<FailedDelivery>, failed: FailedDelivery) {
    match failures.binary_search_by_key(&failed.event, |it| it.event) {
        Ok(at) => {
            if let Some(current) = failures.get_mut(at) {
                *current = failed;
            }
        }
        Err(at) => failures.insert(at, failed),
    }
    if failures.len() > limits::FAILED_DELIVERIES_MAX {
        let oldest_given_up = failures.iter().position(|failure| failure.next().is_none());
        failures.remove(oldest_given_up.unwrap_or(0));
    }
}

fn record_result(receiver: &mut ReceiverRecord, result: &DeliveryResult, now: LogTime) {
    if !urls_of(receiver).contains(&result.url) {
        return;
    }
    receiver.results.retain(|it| it.url != result.url);
    receiver.results.push(result.clone().with_time(now));
}
