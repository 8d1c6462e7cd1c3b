//! Re-encrypts all stored secrets with the current data key.
//!
//! Each kind of secret has a function that returns its next step, or `None` if it has nothing to
//! do. A secret that cannot be re-encrypted is added to `remaining`, with the reason.
//!
//! An *envelope* is the stored form of an encrypted secret, as in the fields named `*_sealed`.

use std::collections::BTreeSet;

use muster_base::runtime::supervisor;
use muster_base::secrets::data_key::{DataKey, EncryptedWith};
use muster_identity::oidc_config::{DecryptedOidcConfig, encrypt_oidc_config};
use muster_identity::secrets::{
    decrypt_client_secret, decrypt_connector_config, decrypt_previous_client_secret,
    encrypt_client_secret, encrypt_connector_config,
};
use muster_identity::totp::TotpKey;
use muster_log::command::Kind;
use muster_log::{
    ActivateLicense, BootstrapIdentity, ConfigureAuth, Connector, CreateClient, Internal,
    OidcClient, OidcConfig, ReencryptTotp, TotpEnrollment, UpdateConnector,
};
use muster_notifications::{credentials, reencrypt_webhook_secrets};
use muster_replica::{
    ATTEMPT_TIMEOUT, ActivationCodeCipher, Call, CallError, NotDone, receiver_url,
};
use muster_state::State;
use muster_state::enterprise::LicenseRegistration;
use muster_state::identity::keys::KeyUse;
use muster_state::notifications::{name_of, urls_of};
use tokio::time::Instant;

use super::{SigningStart, is_done_by_other_leader, publish_key};
use crate::context::ServerContext;
use crate::license::reencrypt_registration;

/// OIDC clients, or keys of authenticator apps, per log entry.
const SECRETS_PER_ENTRY: usize = 500;
const UNREADABLE: &str =
    "none of this replica's data keys can decrypt the secret: set the secret again";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReencryptionReport {
    /// Names of the re-encrypted secrets.
    pub reencrypted: BTreeSet<String>,
    /// Names of the secrets that are still encrypted with another key, with the reason.
    pub remaining: Vec<(String, String)>,
}

#[derive(Debug)]
enum ReencryptionStep {
    /// Propose the command, which re-encrypts the secrets with these names.
    Propose(Vec<String>, Box<Kind>),
    /// Generate a successor for the signing key with this id.
    RotateSigningKey(KeyUse, String),
    /// Nothing more can be re-encrypted.
    Done(RemainingSecrets),
}

/// The name of each secret that cannot be re-encrypted, and the reason.
type RemainingSecrets = Vec<(String, String)>;

/// Each change is computed from the state at one log index, and is appended only directly after
/// that index: most commands replace a secret unconditionally, and could overwrite a newer one.
pub(super) async fn reencrypt(
    server: &'static ServerContext,
    deadline: Instant,
) -> Result<ReencryptionReport, CallError> {
    let key = server.data_key().ok_or(CallError::Encryption(
        "this replica has no data key: give every replica the same --data-key-file",
    ))?;

    let mut reencrypted = BTreeSet::new();
    loop {
        let (state, index) = server.reader.read_linearizable_with_index(deadline).await?;
        let next = move || next_step(&state, key, server.replica.code_cipher());
        let (names, outcome) = match supervisor::blocking(next).await {
            ReencryptionStep::Done(remaining) => {
                return Ok(ReencryptionReport { reencrypted, remaining });
            }
            ReencryptionStep::Propose(names, kind) => {
                let deadline = deadline.min(Instant::now() + ATTEMPT_TIMEOUT);
                let call = Call::internal(Internal::AuthServer, deadline);
                let committed =
                    server.proposer().unchecked().propose_directly_after(call, *kind, index).await;
                (names, committed.map(drop))
            }
            ReencryptionStep::RotateSigningKey(key_use, kid) => (
                vec![format!("signing key:{kid}")],
                publish_key(server, key_use, kid, SigningStart::AtOnce, deadline).await,
            ),
        };

        match outcome {
            // If the command was not applied after all, the next pass finds its secrets again.
            Ok(()) | Err(CallError::MayBeDone) => reencrypted.extend(names),
            // This error also means that another command was appended: read the state again.
            Err(CallError::NotDone(NotDone::NoLeader)) => (),
            Err(error) if is_done_by_other_leader(&error) => (),
            Err(error) => return Err(error),
        }
    }
}

/// The next change that `state` needs.
fn next_step(state: &State, key: &DataKey, cipher: &ActivationCodeCipher) -> ReencryptionStep {
    let mut remaining = RemainingSecrets::new();
    let step = license(state, key, cipher, &mut remaining)
        .or_else(|| license_server(state, key, cipher, &mut remaining))
        .or_else(|| oidc_client_secret(state, key, &mut remaining))
        .or_else(|| connector(state, key, &mut remaining))
        .or_else(|| clients(state, key, &mut remaining))
        .or_else(|| totp_keys(state, key, &mut remaining))
        .or_else(|| webhook(state, key, &mut remaining))
        .or_else(|| receiver_urls(state, key, &mut remaining))
        .or_else(|| receiver_credentials(state, key, &mut remaining))
        .or_else(|| signing_key(state, key, &mut remaining));

    step.unwrap_or_else(|| {
        note_refresh_tokens(state, key, &mut remaining);
        ReencryptionStep::Done(remaining)
    })
}

/// The activated license, and the copy of it in the server's own enterprise state. One command
/// updates both.
fn license(
    state: &State,
    key: &DataKey,
    cipher: &ActivationCodeCipher,
    remaining: &mut RemainingSecrets,
) -> Option<ReencryptionStep> {
    let own_license =
        if uses_other_license_server(state) { None } else { state.enterprise().license() };
    let Some(license) = state.licensing().record() else {
        if own_license.is_some_and(|it| needs_reencryption(key, &it.activation_code_sealed)) {
            let reason = "there is no license any more: activate one";
            remaining.push(("license of the server itself".to_owned(), reason.to_owned()));
        }
        return None;
    };

    let mut licenses = own_license.into_iter().chain([license.as_ref()]);
    if !licenses.any(|license| needs_reencryption(key, &license.activation_code_sealed)) {
        return None;
    }

    let license = note_if_unreadable("license", cipher.reencrypt(license).ok(), remaining)?;
    let command = ActivateLicense { license: Some(license) };
    Some(proposal("license", Kind::ActivateLicense(command)))
}

/// The secret for another license server, and the license that it sent.
fn license_server(
    state: &State,
    key: &DataKey,
    cipher: &ActivationCodeCipher,
    remaining: &mut RemainingSecrets,
) -> Option<ReencryptionStep> {
    const NAME: &str = "secret for the license server";
    let stored = state.enterprise().registration().filter(|it| it.is_remote())?;
    let license = state.enterprise().license();
    let is_license_due =
        license.is_some_and(|it| needs_reencryption(key, &it.activation_code_sealed));
    if !is_license_due && !needs_reencryption(key, stored.secret_sealed()) {
        return None;
    }

    let Some(license) = license else {
        let reason = "the license server rejected the last heartbeat: register this server again";
        remaining.push((NAME.to_owned(), reason.to_owned()));
        return None;
    };
    let license = cipher.reencrypt(license).ok();
    let join = license.and_then(|license| reencrypt_registration(stored, license, key).ok());
    let join = note_if_unreadable(NAME, join, remaining)?;
    Some(proposal(NAME, Kind::JoinLicenseServer(join)))
}

fn uses_other_license_server(state: &State) -> bool {
    state.enterprise().registration().is_some_and(LicenseRegistration::is_remote)
}

/// Whether a secret is not encrypted with the current key. Unencrypted secrets have no envelope.
fn needs_reencryption(key: &DataKey, envelope: &[u8]) -> bool {
    key.encrypted_with(envelope) != EncryptedWith::Current
}

fn proposal(name: &str, kind: Kind) -> ReencryptionStep {
    ReencryptionStep::Propose(vec![name.to_owned()], Box::new(kind))
}

/// Returns `encrypted` unchanged. If it is `None`, the secret is added to `remaining`.
fn note_if_unreadable<T>(
    name: &str,
    encrypted: Option<T>,
    remaining: &mut RemainingSecrets,
) -> Option<T> {
    if encrypted.is_none() {
        remaining.push((name.to_owned(), UNREADABLE.to_owned()));
    }
    encrypted
}

/// The server's OIDC client secret.
fn oidc_client_secret(
    state: &State,
    key: &DataKey,
    remaining: &mut RemainingSecrets,
) -> Option<ReencryptionStep> {
    const NAME: &str = "client secret of the login";
    let stored = state.auth().configuration()?;
    if stored.client_secret_sealed.is_empty()
        || !needs_reencryption(key, &stored.client_secret_sealed)
    {
        return None;
    }

    let decrypted = DecryptedOidcConfig::decrypt(stored, Some(key)).ok();
    let encrypted = decrypted
        .and_then(|DecryptedOidcConfig(decrypted)| encrypt_oidc_config(decrypted, Some(key)).ok());
    let client_secret_sealed = note_if_unreadable(NAME, encrypted, remaining)?.client_secret_sealed;
    let configuration = Some(OidcConfig { client_secret_sealed, ..stored.clone() });
    Some(proposal(NAME, Kind::ConfigureAuth(ConfigureAuth { configuration })))
}

fn connector(
    state: &State,
    key: &DataKey,
    remaining: &mut RemainingSecrets,
) -> Option<ReencryptionStep> {
    let due = state
        .identity()
        .connectors()
        .iter()
        .filter(|it| needs_reencryption(key, &it.config_sealed));
    for stored in due {
        let name = format!("connector:{}", stored.id);
        let decrypted = decrypt_connector_config(stored, key).ok();
        let encrypted =
            decrypted.and_then(|text| encrypt_connector_config(&stored.id, &text, Some(key)).ok());
        let Some(config_sealed) = note_if_unreadable(&name, encrypted, remaining) else { continue };
        let version = stored.version.wrapping_add(1);
        let connector = Some(Connector { version, config_sealed, ..stored.clone() });
        return Some(proposal(&name, Kind::UpdateConnector(UpdateConnector { connector })));
    }
    None
}

/// The secrets of OIDC clients. There may be a client for each cluster, so this uses
/// `BootstrapIdentity`, which stores many clients in one log entry.
fn clients(
    state: &State,
    key: &DataKey,
    remaining: &mut RemainingSecrets,
) -> Option<ReencryptionStep> {
    let due =
        state.identity().clients().iter().filter(|it| needs_reencryption(key, &it.secret_sealed));
    let encrypted = due.filter_map(|stored| {
        let name = format!("client:{}", stored.id);
        let decrypted = decrypt_client_secret(stored, key).ok();
        let encrypted =
            decrypted.and_then(|text| encrypt_client_secret(&stored.id, &text, Some(key)).ok());
        let secret_sealed = note_if_unreadable(&name, encrypted, remaining)?;
        let previous_secret_sealed = decrypt_previous_client_secret(stored, key)
            .and_then(|text| encrypt_client_secret(&stored.id, &text, Some(key)).ok())
            .unwrap_or_default();
        let client = Some(OidcClient { secret_sealed, previous_secret_sealed, ..stored.clone() });
        Some((name, CreateClient { client, secret_generated: false }))
    });

    let (names, clients): (Vec<_>, Vec<_>) = encrypted.take(SECRETS_PER_ENTRY).unzip();
    if names.is_empty() {
        return None;
    }
    let command = BootstrapIdentity { clients, ..BootstrapIdentity::default() };
    Some(ReencryptionStep::Propose(names, Box::new(Kind::BootstrapIdentity(command))))
}

fn totp_keys(
    state: &State,
    key: &DataKey,
    remaining: &mut RemainingSecrets,
) -> Option<ReencryptionStep> {
    let all = state.identity().sign_ins().totp.iter();
    let due = all.filter(|it| needs_reencryption(key, &it.secret_sealed));
    let encrypted = due.filter_map(|stored| {
        let name = format!("authenticator app of user:{}", stored.email);
        let encrypted = TotpKey::decrypt(&stored.secret_sealed, key).and_then(|it| it.encrypt(key));
        let secret_sealed = note_if_unreadable(&name, encrypted.ok(), remaining)?;
        Some(TotpEnrollment { id: stored.id.clone(), secret_sealed, ..TotpEnrollment::default() })
    });

    let enrollments: Vec<_> = encrypted.take(SECRETS_PER_ENTRY).collect();
    if enrollments.is_empty() {
        return None;
    }
    Some(proposal("keys of authenticator apps", Kind::ReencryptTotp(ReencryptTotp { enrollments })))
}

/// The secrets of a receiver of notifications.
fn webhook(
    state: &State,
    key: &DataKey,
    remaining: &mut RemainingSecrets,
) -> Option<ReencryptionStep> {
    for receiver in state.receivers().iter() {
        let mut secrets = [&receiver.secret_sealed, &receiver.previous_secret_sealed].into_iter();
        if !secrets.any(|it| !it.is_empty() && needs_reencryption(key, it)) {
            continue;
        }
        let name = format!("notification receiver:{}", name_of(receiver));
        let command = reencrypt_webhook_secrets(receiver, key);
        let Some(command) = note_if_unreadable(&name, command, remaining) else { continue };
        return Some(proposal(&name, Kind::ReencryptReceiver(command)));
    }
    None
}

fn receiver_urls(
    state: &State,
    key: &DataKey,
    remaining: &mut RemainingSecrets,
) -> Option<ReencryptionStep> {
    for receiver in state.receivers().iter() {
        let mut envelopes = urls_of(receiver).iter().map(|url| receiver_url::envelope(url));
        if !envelopes.any(|it| needs_reencryption(key, &it)) {
            continue;
        }
        let name = format!("URLs of notification receiver:{}", name_of(receiver));
        let command = receiver_url::reencrypt(receiver, key);
        let Some(command) = note_if_unreadable(&name, command, remaining) else { continue };
        return Some(proposal(&name, Kind::ReencryptReceiver(command)));
    }
    None
}

fn receiver_credentials(
    state: &State,
    key: &DataKey,
    remaining: &mut RemainingSecrets,
) -> Option<ReencryptionStep> {
    for receiver in state.receivers().iter() {
        let sealed = &receiver.credentials_sealed;
        if sealed.is_empty() || !needs_reencryption(key, sealed) {
            continue;
        }
        let name = format!("credentials of notification receiver:{}", name_of(receiver));
        let command = credentials::reencrypt(receiver, key);
        let Some(command) = note_if_unreadable(&name, command, remaining) else { continue };
        return Some(proposal(&name, Kind::ReencryptReceiver(command)));
    }
    None
}

/// The current and the next signing key are replaced instead of re-encrypted. Retired keys stay
/// published, so tokens that they signed remain valid.
fn signing_key(
    state: &State,
    key: &DataKey,
    remaining: &mut RemainingSecrets,
) -> Option<ReencryptionStep> {
    for key_use in KeyUse::ALL {
        let keys = state.identity().keys(key_use);
        let Some(current) = keys.current() else { continue };
        let mut used = keys.next().into_iter().chain([current]);
        if used.any(|it| needs_reencryption(key, &it.private_sealed)) {
            return Some(ReencryptionStep::RotateSigningKey(key_use, current.kid.clone()));
        }
    }

    for retired in
        state.identity().all_keys().filter(|it| needs_reencryption(key, &it.private_sealed))
    {
        let reason = "this key signs no new tokens and is deleted when its last token has expired: no \
             action is needed";
        remaining.push((format!("signing key:{}", retired.kid), reason.to_owned()));
    }
    None
}

/// Applications hold the refresh tokens, so these can be re-encrypted only when they are used.
fn note_refresh_tokens(state: &State, key: &DataKey, remaining: &mut RemainingSecrets) {
    let sealed = state.identity().refresh_tokens().iter().filter_map(|it| {
        let person = it.grant.as_ref()?.person.as_ref()?;
        let sealed: &[u8] = person.memory_sealed.as_ref();
        if sealed.is_empty() { None } else { Some(sealed) }
    });
    let count = sealed.filter(|sealed| needs_reencryption(key, sealed)).count();
    if count > 0 {
        let reason = "each of these secrets is re-encrypted at its next use; if the previous data key is \
             removed before that, its user must sign in again";
        remaining.push((format!("refresh tokens ({count})"), reason.to_owned()));
    }
}
