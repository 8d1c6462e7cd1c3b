//! The commands that change a receiver, and that record what was delivered to it.
//!
//! - A receiver's `position` is the sequence number up to which it is done with the events that
//!   belong to no incident. Updates of incidents track their own deliveries.
//! - An update is *skipped* when the leader gives it up. A failure without a further attempt has
//!   no `next` time.
//! - A [`RecordDeliveries`] names the receiver's `id`, so a new ID rejects the results of requests
//!   that are still running. A new `revision` makes the leader end its delays.
//! - *Sealed* means encrypted with the data key.

use std::sync::Arc;

use muster_log::{
    DeliveryResult, FailedDelivery, Incident, IncidentChange, ReceiverKind, ReceiverRecord,
    ReceiverSettings, RecordDeliveries, ReencryptReceiver, Rejection, RejectionKind,
    RemoveReceiver, RetryDeliveries, SetReceiver, reply,
};
use muster_pachyderm::auth_v2::Permission;

use super::recipients::{addresses_of, recipient_view, recipients_of, with_view};
use super::{UrlForm, bit_of, check, needs_incidents, urls_of};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::incidents::{IncidentExt as _, Recipient};
use crate::level::{AppliedEntry, Feature};
use crate::monitoring::attributes::invalid;
use crate::monitoring::events::severity_name;
use crate::time::{LogTime, TICK};
use crate::{State, limits, rejection};

/// Only administrators have this permission.
const OPERATOR_CHANGE: AccessRule =
    AccessRule::PermissionIfAuthOn(Permission::ClusterEnterprisePause);

/// The resource in the audit log. A URL that was given instead of the name is hidden, because it
/// may contain a credential.
pub fn resource(name: &str, state: &State) -> String {
    let is_url = name.contains('/') && state.has(Feature::EncryptedReceiverUrls);
    let name = if is_url { "(not a name)" } else { name };
    format!("notification receiver:{name}")
}

impl ReplicatedCommand for SetReceiver {
    const ACCESS: AccessRule = OPERATOR_CHANGE;

    fn audited_resource(&self, state: &State) -> Option<String> {
        Some(resource(self.settings.as_ref().map_or("", |settings| &settings.name), state))
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        let settings = self.settings.as_ref()?;
        let action = if self.replace { "replaced" } else { "added" };
        let severity = or_all(severity_name(settings.min_severity()));
        let regions = settings.regions.join(" ");
        let regions = or_all(&regions);
        let secret = if self.secret_sealed.is_empty() { "" } else { ", new secret" };
        let credentials = match &self.credentials_sealed {
            Some(sealed) if sealed.is_empty() => ", no credentials",
            Some(_) => ", new credentials",
            None => "",
        };
        let selector = if settings.selector.is_empty() {
            String::new()
        } else {
            format!(", selector {}", settings.selector)
        };

        Some(format!(
            "{action}, severity {severity}, regions {regions}{secret}{credentials}{selector}"
        ))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        if !before.has(Feature::AuditClasses) {
            return true;
        }

        let name = self.settings.as_ref().map_or("", |settings| &settings.name);
        before.receivers.get(name) != after.receivers.get(name)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let settings = checked_settings(self, state)?;

        let mut receiver = match state.receivers.get(&settings.name) {
            Some(current) => current.as_ref().clone(),
            None => ReceiverRecord {
                id: state.index,
                position: state.fleet.monitoring().events().last(),
                ..ReceiverRecord::default()
            },
        };
        rotate_secret(self, &mut receiver, state.time);

        let is_destination_new = has_new_destination(self, &receiver);
        let previous_addresses = addresses_of(&receiver).to_vec();
        receiver.settings = Some(settings.clone());
        if previous_addresses != settings.email_to {
            reset_recipients(state, &mut receiver, &previous_addresses);
        }
        if is_destination_new {
            send_to_new_destination(state, &mut receiver);
        }

        if let Some(sealed) = &self.credentials_sealed {
            receiver.credentials_sealed = sealed.clone();
        }
        receiver.results.retain(|result| settings.urls.contains(&result.url));
        for recipient in &mut receiver.recipients {
            recipient.results.retain(|result| settings.urls.contains(&result.url));
        }

        resume_and_store(state, receiver);
        state.fleet.monitoring.incidents.route_all_again();
        Ok(DONE)
    }
}

/// An empty condition selects everything, so the audit log shows it as `all`.
fn or_all(condition: &str) -> &str {
    if condition.is_empty() { "all" } else { condition }
}

/// Checks the whole command, also against the receiver that it replaces, and returns its settings.
fn checked_settings<'a>(
    command: &'a SetReceiver,
    state: &State,
) -> Result<&'a ReceiverSettings, Rejection> {
    let incomplete = || rejection::with_subject(RejectionKind::CommandIncomplete, "settings");
    let settings = command.settings.as_ref().ok_or_else(incomplete)?;
    let required_feature = if needs_incidents(settings) || command.credentials_sealed.is_some() {
        Feature::Incidents
    } else {
        Feature::FleetMonitoring
    };
    if !state.has(required_feature) {
        return Err(incomplete());
    }
    check(settings, UrlForm::of(state))?;
    crate::selector::check_level(&settings.selector, state)?;

    let current = state.receivers.get(&settings.name);
    let stored_settings = current.and_then(|it| it.settings.as_ref());
    crate::versions::check("receiver", stored_settings, &command.if_version)?;
    let has_secret = match current {
        Some(_) if !command.replace => {
            return Err(rejection::with_subject(RejectionKind::ReceiverNameTaken, &settings.name));
        }
        Some(current) if current.settings.as_ref().map(|it| it.kind) != Some(settings.kind) => {
            return Err(invalid("kind", "it cannot change: remove the receiver first"));
        }
        Some(current) => !current.secret_sealed.is_empty(),
        None if state.receivers.len() >= limits::RECEIVERS_MAX => {
            return Err(rejection::too_many("notification receivers", limits::RECEIVERS_MAX));
        }
        None => false,
    };

    let needs_secret = settings.kind() == ReceiverKind::Webhook && !has_secret;
    if needs_secret || !command.secret_sealed.is_empty() {
        limits::check_encrypted("secret", &command.secret_sealed, limits::ENCRYPTED_BYTES_MAX)?;
    }
    if let Some(sealed) = &command.credentials_sealed {
        limits::check_size("credentials", sealed.len(), limits::ENCRYPTED_BYTES_MAX)?;
    }

    Ok(settings)
}

/// Stores the command's secret, if it is new. The previous secret stays in use for a while, so that
/// the destination has time to switch.
fn rotate_secret(command: &SetReceiver, receiver: &mut ReceiverRecord, now: LogTime) {
    if command.secret_sealed.is_empty() || receiver.secret_sealed == command.secret_sealed {
        return;
    }

    let until = now + limits::PREVIOUS_SECRET_LIFETIME_MAX;
    receiver.set_previous_until(if receiver.secret_sealed.is_empty() {
        LogTime::NEVER
    } else {
        until
    });
    receiver.previous_secret_sealed =
        std::mem::replace(&mut receiver.secret_sealed, command.secret_sealed.clone());
}

/// Deletes the attempts of a receiver whose e-mail addresses have changed. The receiver gets a new
/// ID, because a [`RecordDeliveries`] on its way names a recipient by its place in the old list.
fn reset_recipients(
    state: &mut State,
    receiver: &mut ReceiverRecord,
    previous_addresses: &[String],
) {
    if !state.has(Feature::SeparateDeliveries) {
        return;
    }

    receiver.id = state.index;
    receiver.set_failing_since(None);
    receiver.recipients.clear();
    receiver.failed.clear();
    receiver.results.clear();

    state.fleet.monitoring.incidents.move_recipients(previous_addresses, receiver);
}

fn send_to_new_destination(state: &mut State, receiver: &mut ReceiverRecord) {
    if !state.has(Feature::Incidents) {
        return;
    }
    // With a new ID, a message on its way to the previous destination is not recorded.
    receiver.id = state.index;
    state.fleet.monitoring.incidents.send_again(bit_of(receiver));
}

/// Stores a receiver that an operator has changed, and ends all its delays.
fn resume_and_store(state: &mut State, mut receiver: ReceiverRecord) {
    receiver.revision = state.index;
    receiver.disabled = false;
    receiver.set_paused_until(LogTime::NEVER);
    receiver.recipients.iter_mut().for_each(|recipient| recipient.set_paused_until(LogTime::NEVER));
    state.repeat_skipped(&mut receiver);
    state.receivers.insert(receiver);
}

/// Whether messages may reach a user who did not get the earlier ones. Credentials count, because a
/// routing key, token or header can select the service or tenant.
pub fn has_new_destination(command: &SetReceiver, current: &ReceiverRecord) -> bool {
    let Some(new) = &command.settings else { return false };
    let Some(old) = &current.settings else { return false };

    new.urls.iter().any(|url| !old.urls.contains(url))
        || new.email_to.iter().any(|address| !old.email_to.contains(address))
        || command.credentials_sealed.as_ref().is_some_and(|it| *it != current.credentials_sealed)
}

impl ReplicatedCommand for RemoveReceiver {
    const ACCESS: AccessRule = OPERATOR_CHANGE;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        Some(resource(&self.name, state))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let bit = bit_of(state.receivers.require(&self.name)?);

        state.fleet.monitoring.incidents.forget_receiver(bit);
        state.receivers.0.remove(&self.name);
        Ok(DONE)
    }
}

impl ReplicatedCommand for RetryDeliveries {
    const ACCESS: AccessRule = OPERATOR_CHANGE;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        Some(resource(&self.name, state))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let mut receiver = state.receivers.require(&self.name)?.as_ref().clone();

        let recipient_failures =
            receiver.recipients.iter_mut().flat_map(|recipient| &mut recipient.failed);
        for failed in receiver.failed.iter_mut().chain(recipient_failures) {
            // The attempt is due now. The time 0 would mean that there is no further attempt.
            failed.set_next(state.time.max(LogTime::NEVER + TICK));
        }
        resume_and_store(state, receiver);
        Ok(DONE)
    }
}

impl ReplicatedCommand for RecordDeliveries {
    const ACCESS: AccessRule = AccessRule::Internal;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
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
        let is_mail_deliverable_again = is_accepted && state.has_undeliverable_mail(&view);
        let mut receiver = with_view(&receiver, self.recipient, view);
        if is_mail_deliverable_again {
            state.repeat_skipped(&mut receiver);
        }
        state.receivers.insert(receiver);

        // A disabled receiver gets its incident in the same log entry, so readers see both together.
        if self.disable {
            state.evaluate_receivers();
        }
        Ok(DONE)
    }
}

/// Checks that the command is within its limits, and that neither its failures nor the receiver's
/// new `position` are ahead of the events.
fn check_deliveries(
    command: &RecordDeliveries,
    position: u64,
    state: &State,
) -> Result<(), Rejection> {
    let last_event = state.fleet.monitoring().events().last();
    let failed_event_max = if state.has(Feature::Incidents) { last_event } else { position };
    let is_ahead =
        position > last_event || command.failed.iter().any(|it| it.event > failed_event_max);
    if is_ahead {
        return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "position"));
    }

    if command.failed.len() > limits::FAILED_DELIVERIES_MAX {
        let limit = u64::try_from(limits::FAILED_DELIVERIES_MAX).unwrap_or(u64::MAX);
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
        return state.fleet.monitoring.incidents.deliver_at_level_3(command, recipient);
    }

    let incidents = &mut state.fleet.monitoring.incidents;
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
        recipient.has_skipped(update) && update.change() != IncidentChange::Acknowledged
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

impl ReplicatedCommand for ReencryptReceiver {
    const ACCESS: AccessRule = AccessRule::Internal;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        Some(resource(&self.name, state))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let receiver = state.receivers.require(&self.name)?.as_ref().clone();
        let receiver = reencrypted(receiver, self, state.entry())?;

        state.receivers.insert(receiver);
        Ok(DONE)
    }
}

/// One command replaces either the credentials, or the URLs, or the secrets of a webhook.
fn reencrypted(
    receiver: ReceiverRecord,
    command: &ReencryptReceiver,
    entry: AppliedEntry,
) -> Result<ReceiverRecord, Rejection> {
    if !entry.has(Feature::EncryptedReceiverUrls) {
        return with_reencrypted_secrets(receiver, command);
    }
    if !command.credentials_sealed.is_empty() {
        with_reencrypted_credentials(receiver, command)
    } else if !command.urls.is_empty() {
        with_reencrypted_urls(receiver, command)
    } else {
        with_reencrypted_secrets(receiver, command)
    }
}

fn with_reencrypted_secrets(
    receiver: ReceiverRecord,
    command: &ReencryptReceiver,
) -> Result<ReceiverRecord, Rejection> {
    let secret_sealed = command.secret_sealed.clone();
    let previous_secret_sealed = command.previous_secret_sealed.clone();
    limits::check_encrypted("secret", &secret_sealed, limits::ENCRYPTED_BYTES_MAX)?;
    limits::check_size(
        "previous_secret",
        previous_secret_sealed.len(),
        limits::ENCRYPTED_BYTES_MAX,
    )?;
    Ok(ReceiverRecord { secret_sealed, previous_secret_sealed, ..receiver })
}

fn with_reencrypted_credentials(
    receiver: ReceiverRecord,
    command: &ReencryptReceiver,
) -> Result<ReceiverRecord, Rejection> {
    let credentials_sealed = command.credentials_sealed.clone();
    limits::check_encrypted("credentials", &credentials_sealed, limits::ENCRYPTED_BYTES_MAX)?;
    if command.revision != receiver.revision {
        return Err(invalid("credentials", "the receiver was changed"));
    }

    Ok(ReceiverRecord { credentials_sealed, ..receiver })
}

/// Replaces the stored form of each URL, also in the results, which name their URL by that form.
fn with_reencrypted_urls(
    mut receiver: ReceiverRecord,
    command: &ReencryptReceiver,
) -> Result<ReceiverRecord, Rejection> {
    let mut settings = receiver.settings.take().unwrap_or_default();
    let previous = std::mem::replace(&mut settings.urls, command.urls.clone());
    if command.revision != receiver.revision || previous.len() != settings.urls.len() {
        return Err(invalid("urls", "the receiver was changed"));
    }
    check(&settings, UrlForm::PlainOrEncrypted)?;

    let recipient_results =
        receiver.recipients.iter_mut().flat_map(|recipient| &mut recipient.results);
    for result in receiver.results.iter_mut().chain(recipient_results) {
        let mut replacements = previous.iter().zip(&settings.urls);
        if let Some((_, new_url)) = replacements.find(|(old_url, _)| **old_url == result.url) {
            result.url.clone_from(new_url);
        }
    }
    Ok(ReceiverRecord { settings: Some(settings), ..receiver })
}
