//! What the identity provider stores: settings, connectors, OIDC clients, signing keys, accounts,
//! authorization codes, refresh tokens and browser sessions.

pub mod accounts;
pub mod addresses;
mod assertions;
pub(crate) mod client_owners;
pub mod clients;
pub mod codes;
pub(crate) mod config;
pub mod connector_type;
pub mod connectors;
mod console_sessions;
mod device_logins;
pub mod grants;
pub mod keys;
mod links;
mod records;
pub mod refresh_tokens;
pub mod revoked_grants;
pub(crate) mod row_index;
mod sessions;
pub mod sign_ins;
pub mod table;
pub(crate) mod totp;
mod wrong_passwords;

use std::sync::Arc;

use muster_log::{Grant, IdentityConfig, SigningKey};
use muster_text::go_duration;

use self::clients::OidcClients;
use self::codes::AuthorizationCodes;
use self::connectors::ConnectorConfigs;
use self::keys::{KeyUse, SigningKeys};
use self::refresh_tokens::RefreshTokens;
use self::revoked_grants::RevokedGrants;
use self::sign_ins::SignIns;
use crate::level::AppliedEntry;
use crate::limits;
use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct IdentityState {
    pub(crate) config: Option<Arc<IdentityConfig>>,
    pub(super) connectors: ConnectorConfigs,
    pub(super) clients: OidcClients,
    /// The keys for [`KeyUse::Applications`].
    pub(super) keys: SigningKeys,
    pub(super) cluster_keys: SigningKeys,
    pub(crate) codes: AuthorizationCodes,
    pub(crate) refresh_tokens: RefreshTokens,
    pub(crate) revoked_grants: RevokedGrants,
    pub(super) sign_ins: SignIns,
}

impl IdentityState {
    pub fn config(&self) -> Option<&IdentityConfig> {
        self.config.as_deref()
    }

    /// The lifetime of ID tokens.
    pub fn id_token_seconds(&self) -> u64 {
        let configured = self.config().and_then(|it| go_duration::parse(&it.id_token_expiry).ok());
        let seconds = configured.map(|it| it.as_secs()).filter(|seconds| *seconds > 0);
        seconds
            .unwrap_or(limits::ID_TOKEN_SECONDS_DEFAULT)
            .min(limits::ID_TOKEN_LIFETIME_MAX.as_secs())
    }

    pub fn connectors(&self) -> &ConnectorConfigs {
        &self.connectors
    }

    pub fn clients(&self) -> &OidcClients {
        &self.clients
    }

    pub fn keys(&self, key_use: KeyUse) -> &SigningKeys {
        match key_use {
            KeyUse::Applications => &self.keys,
            KeyUse::Clusters => &self.cluster_keys,
        }
    }

    pub(crate) fn keys_mut(&mut self, key_use: KeyUse) -> &mut SigningKeys {
        match key_use {
            KeyUse::Applications => &mut self.keys,
            KeyUse::Clusters => &mut self.cluster_keys,
        }
    }

    /// See [`SigningKeys::published`].
    pub fn published_keys(&self) -> impl Iterator<Item = &SigningKey> {
        self.keys.published().chain(self.cluster_keys.published())
    }

    /// See [`SigningKeys::all`].
    pub fn all_keys(&self) -> impl Iterator<Item = &SigningKey> {
        self.keys.all().chain(self.cluster_keys.all())
    }

    pub fn codes(&self) -> &AuthorizationCodes {
        &self.codes
    }

    pub fn refresh_tokens(&self) -> &RefreshTokens {
        &self.refresh_tokens
    }

    pub fn revoked_grants(&self) -> &RevokedGrants {
        &self.revoked_grants
    }

    pub fn sign_ins(&self) -> &SignIns {
        &self.sign_ins
    }

    /// Whether the client and the connector of the grant still exist.
    pub(crate) fn has_client_and_connector(&self, grant: &Grant) -> bool {
        self.clients.get(&grant.client_id).is_some()
            && self.connectors.get(&grant.connector_id).is_some()
    }

    /// Whether a `ForgetGrants` command would delete anything.
    pub fn has_expired(&self, now: LogTime) -> bool {
        self.codes.has_expired(now)
            || self.refresh_tokens.has_expired(now)
            || self.revoked_grants.has_expired(now)
            || self.keys.has_expired(now)
            || self.cluster_keys.has_expired(now)
            || self.sign_ins.has_expired(now)
    }

    pub(super) fn delete_expired(&mut self, now: LogTime) {
        self.codes.delete_expired(now);
        self.refresh_tokens.delete_expired(now);
        self.revoked_grants.delete_expired(now);
        self.keys.delete_expired(now);
        self.cluster_keys.delete_expired(now);
        self.sign_ins.delete_expired(now);
    }

    /// Revokes a grant: its refresh tokens, and its access tokens for requests to this server.
    pub(crate) fn revoke_grant(&mut self, grant_id: &str, now: LogTime) {
        self.refresh_tokens.remove(grant_id);
        self.revoked_grants.insert(grant_id, now + limits::ACCESS_TOKEN_LIFETIME);
    }

    /// Deletes codes, refresh tokens and all records of logins except accounts and enrollments. A
    /// restore with `drop_tokens` does this, so that credentials revoked after the backup are not
    /// valid again.
    pub(super) fn delete_sessions(&mut self) {
        self.codes = AuthorizationCodes::default();
        self.refresh_tokens = RefreshTokens::default();
        self.sign_ins = SignIns {
            accounts: self.sign_ins.accounts.clone(),
            totp: self.sign_ins.totp.clone(),
            ..SignIns::default()
        };
    }

    /// Prepares for setting the clock back. In addition to the sessions, this deletes the signing
    /// keys, which the server generates again. Accounts and revocations of users are deleted too:
    /// their times would lie in the future, so a revocation would also refuse new tokens.
    pub(super) fn delete_keys_and_sessions(&mut self) {
        self.delete_sessions();
        self.sign_ins = SignIns { totp: self.sign_ins.totp.without_times(), ..SignIns::default() };
        self.keys = SigningKeys::default();
        self.cluster_keys = SigningKeys::default();
        self.revoked_grants.delete_users_and_sessions();
    }
}

/// Finds accounts by their keys, addresses and names.
#[derive(Clone, Copy)]
pub struct Accounts<'a> {
    pub(crate) entry: AppliedEntry,
    pub(crate) identity: &'a IdentityState,
}
