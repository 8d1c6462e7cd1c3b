//! The command that stores the secrets of a receiver under a new data key.

use muster_log::{ReceiverRecord, ReencryptReceiver, Rejection};

use super::commands::resource;
use super::{UrlForm, check};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::{AppliedEntry, Feature};
use crate::rejection::invalid;
use crate::rpcs::Rpc;
use crate::{State, limits, owner};

impl ReplicatedCommand for ReencryptReceiver {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        Some(resource(&self.name, state))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let receiver = state.receivers.require(&self.name)?.as_ref().clone();
        let receiver = reencrypted(receiver, self, state.entry())?;

        state.receivers.insert(receiver);
        Ok(())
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
