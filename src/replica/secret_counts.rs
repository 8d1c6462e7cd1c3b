//! Counts the stored secrets by the data key that they are encrypted with.

use std::sync::Arc;

use muster_base::secrets::data_key::{DataKey, EncryptedWith};
use muster_state::State;
use muster_state::enterprise::LicenseRegistration;
use muster_state::identity::keys::KeyUse;
use muster_state::notifications::urls_of;

use crate::receiver_url;

/// Secrets that are not encrypted with the current data key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SecretCounts {
    /// Encrypted with a previous key, including activation codes.
    pub previous: usize,
    /// Encrypted with a key that this replica does not have, without activation codes.
    pub unreadable: usize,
}

impl SecretCounts {
    pub fn of(state: &State, key: Option<&DataKey>) -> SecretCounts {
        let used = |envelope: &[u8]| {
            key.map_or(EncryptedWith::Unknown, |key| key.encrypted_with(envelope))
        };
        let mut counts = SecretCounts::default();
        for envelope in activation_codes(state) {
            counts.previous += usize::from(used(envelope) == EncryptedWith::Previous);
        }
        let urls = url_envelopes(state);
        for envelope in other_secrets(state).chain(urls.iter().map(Vec::as_slice)) {
            match used(envelope) {
                EncryptedWith::Current => (),
                EncryptedWith::Previous => counts.previous += 1,
                EncryptedWith::Unknown => counts.unreadable += 1,
            }
        }
        counts
    }
}

/// Whether the group uses this key, or has no encrypted secret yet.
pub fn is_key_of_group(state: &State, key: &DataKey) -> bool {
    let urls = url_envelopes(state);
    let all = activation_codes(state).chain(other_secrets(state));
    let mut all = all.chain(urls.iter().map(Vec::as_slice)).peekable();
    all.peek().is_none() || all.any(|it| key.encrypted_with(it) != EncryptedWith::Unknown)
}

/// The encrypted URLs of all receivers.
fn url_envelopes(state: &State) -> Vec<Vec<u8>> {
    let urls = state.receivers().iter().flat_map(|receiver| urls_of(receiver));
    urls.map(|url| receiver_url::envelope(url)).filter(|it| !it.is_empty()).collect()
}

/// The activation codes of the license and, if different, of the server's own enterprise state.
fn activation_codes(state: &State) -> impl Iterator<Item = &[u8]> {
    let stored = state.licensing().record().map(Arc::as_ref);
    let own = state.enterprise().license().filter(|own| stored != Some(own));
    let codes =
        stored.into_iter().chain(own).map(|license| license.activation_code_sealed.as_ref());
    codes.filter(|envelope| !envelope.is_empty())
}

/// All other encrypted secrets.
fn other_secrets(state: &State) -> impl Iterator<Item = &[u8]> {
    let identity = state.identity();
    let license_server = state.enterprise().registration().map(LicenseRegistration::secret_sealed);
    let login = state.auth().configuration().map(|it| it.client_secret_sealed.as_ref());
    let connectors = identity.connectors().iter().map(|it| it.config_sealed.as_ref());
    let clients = identity.clients().iter().map(|it| it.secret_sealed.as_ref());
    let keys = KeyUse::ALL.map(|key_use| identity.keys(key_use));
    let keys = keys.into_iter().flat_map(|keys| keys.current().into_iter().chain(keys.next()));
    let keys = keys.map(|it| it.private_sealed.as_ref());
    let receivers = state
        .receivers()
        .iter()
        .flat_map(|it| [&*it.secret_sealed, &*it.previous_secret_sealed, &*it.credentials_sealed]);
    let all = license_server.into_iter().chain(login).chain(connectors).chain(clients).chain(keys);
    let totp_keys = identity.sign_ins().totp.iter().map(|it| it.secret_sealed.as_ref());
    let all = all.chain(receivers).chain(totp_keys);
    all.filter(|envelope: &&[u8]| !envelope.is_empty())
}
