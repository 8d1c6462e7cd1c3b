//! The commands that add, change and remove a receiver.
//!
//! - The result of a delivery names the receiver's `id`, so a new ID rejects the results of requests
//!   that are still running. A new `revision` makes the leader end its delays.
//! - *Sealed* means encrypted with the data key.

use muster_log::{
    ReceiverKind, ReceiverRecord, ReceiverSettings, Rejection, RejectionKind, RemoveReceiver,
    RetryDeliveries, SetReceiver,
};
use muster_pachyderm::auth_v2::Permission;

use super::{UrlForm, check, is_paused, needs_incidents};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::events::severity_name;
use crate::incidents::ReceiverSet;
use crate::incidents::addresses_of;
use crate::level::Feature;
use crate::rejection::{self, invalid};
use crate::rpcs::{self, Rpc};
use crate::time::{LogTime, TICK};
use crate::{State, limits, owner};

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
    type Owner = owner::Notifier;
    type Reply = ();

    const ACCESS: AccessRule = OPERATOR_CHANGE;
    const RPC: Option<Rpc> = Some(rpcs::NOTIFICATION_SET);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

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

        let paused = if settings.paused { ", paused" } else { "" };
        Some(format!(
            "{action}{paused}, severity {severity}, regions {regions}{secret}{credentials}{selector}"
        ))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        if !before.has(Feature::AuditClasses) {
            return true;
        }

        let name = self.settings.as_ref().map_or("", |settings| &settings.name);
        before.receivers.get(name) != after.receivers.get(name)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let settings = checked_settings(self, state)?;

        let mut receiver = match state.receivers.get(&settings.name) {
            Some(current) => current.as_ref().clone(),
            None => ReceiverRecord {
                id: state.index,
                position: state.events.last(),
                ..ReceiverRecord::default()
            },
        };
        rotate_secret(self, &mut receiver, state.time);
        if is_paused(&receiver) && !settings.paused {
            end_pause(state, &mut receiver);
        }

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

        end_delays_and_store(state, receiver);
        state.incidents.route_all_again();
        Ok(())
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
    let required_feature = if settings.paused {
        Feature::PausedReceivers
    } else if needs_incidents(settings) || command.credentials_sealed.is_some() {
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

/// Skips the events of the pause that belong to no incident. The pause also does not count as a time
/// in which the receiver has failed.
fn end_pause(state: &State, receiver: &mut ReceiverRecord) {
    receiver.position = state.events.last();
    receiver.set_failing_since(None);
    for recipient in &mut receiver.recipients {
        recipient.set_failing_since(None);
    }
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

    state.incidents.move_recipients(previous_addresses, receiver);
}

fn send_to_new_destination(state: &mut State, receiver: &mut ReceiverRecord) {
    if !state.has(Feature::Incidents) {
        return;
    }
    // With a new ID, a message on its way to the previous destination is not recorded.
    receiver.id = state.index;
    state.incidents.send_again(ReceiverSet::of(receiver));
}

/// Stores a receiver that an operator has changed, and ends all its delays.
fn end_delays_and_store(state: &mut State, mut receiver: ReceiverRecord) {
    receiver.revision = state.index;
    receiver.disabled = false;
    receiver.set_paused_until(LogTime::NEVER);
    receiver.recipients.iter_mut().for_each(|recipient| recipient.set_paused_until(LogTime::NEVER));
    state.delivery_handler().repeat_skipped(&mut receiver);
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
    type Owner = owner::Notifier;
    type Reply = ();

    const ACCESS: AccessRule = OPERATOR_CHANGE;
    const RPC: Option<Rpc> = Some(rpcs::NOTIFICATION_REMOVE);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        Some(resource(&self.name, state))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let receiver = ReceiverSet::of(state.receivers.require(&self.name)?);

        state.incidents.forget_receiver(receiver);
        state.receivers.0.remove(&self.name);
        Ok(())
    }
}

impl ReplicatedCommand for RetryDeliveries {
    type Owner = owner::Notifier;
    type Reply = ();

    const ACCESS: AccessRule = OPERATOR_CHANGE;
    const RPC: Option<Rpc> = Some(rpcs::NOTIFICATION_RETRY);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        Some(resource(&self.name, state))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let mut receiver = state.receivers.require(&self.name)?.as_ref().clone();

        let recipient_failures =
            receiver.recipients.iter_mut().flat_map(|recipient| &mut recipient.failed);
        for failed in receiver.failed.iter_mut().chain(recipient_failures) {
            // The attempt is due now. The time 0 would mean that there is no further attempt.
            failed.set_next(state.time.max(LogTime::NEVER + TICK));
        }
        end_delays_and_store(state, receiver);
        Ok(())
    }
}
