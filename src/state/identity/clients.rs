//! OIDC clients: the applications that may request tokens from the identity provider.
//!
//! Secrets are encrypted deterministically, so equal secrets have equal values of `secret_sealed`.
//! In a command, `secret_generated` means that the caller gave no secret, so a replica chose one.
//!
//! The *owner* of a client records which installation of Pachyderm uses its generated secret. That
//! decides who may repeat the creation, and so get the secret again (see `client_owners`).

use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use muster_log::{
    ClientSettings, CreateClient, OidcClient, Rejection, RejectionKind, UpdateClient,
};
use muster_pachyderm::auth_v2::Permission;
use prost::Message as _;

use super::client_owners::deployment_id;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{ReplicatedCommand, changed_fields};
use crate::level::Feature;
use crate::names::check_visible;
use crate::rpcs::{self, Rpc};
use crate::{LogTime, State, limits, owner, rejection};

#[derive(Clone, Debug, Default)]
pub struct OidcClients {
    pub(crate) by_id: OrdMap<Arc<str>, Arc<OidcClient>>,
    pub(crate) public: OrdSet<Arc<str>>,
}

impl OidcClients {
    pub fn get(&self, id: &str) -> Option<&OidcClient> {
        self.by_id.get(id).map(Arc::as_ref)
    }

    /// All clients, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = &OidcClient> {
        self.by_id.values().map(Arc::as_ref)
    }

    /// The clients without a secret, ordered by ID.
    pub fn public(&self) -> impl Iterator<Item = &OidcClient> {
        self.public.iter().filter_map(|id| self.get(id))
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns a copy in which the given clients are added or replaced. If several replicas
    /// generate a secret for a client, the first secret stays.
    pub(crate) fn with_upserted(&self, given: &[CreateClient]) -> Result<OidcClients, Rejection> {
        let mut next = self.clone();
        for command in given {
            let mut client = validated(command)?.clone();
            if command.secret_generated
                && let Some(known) = next.get(&client.id)
            {
                client.secret_sealed.clone_from(&known.secret_sealed);
            }
            // Each start of a replica sends the clients again. That must not end the period in
            // which the previous secret is still valid.
            if let Some(known) = next.get(&client.id)
                && known.secret_sealed == client.secret_sealed
            {
                client.previous_secret_sealed.clone_from(&known.previous_secret_sealed);
                client.set_previous_secret_until(known.previous_secret_until());
            }
            next.set(client);
        }
        if next.len() > limits::CLIENTS_MAX {
            return Err(rejection::too_many("clients", limits::CLIENTS_MAX));
        }
        Ok(next)
    }

    /// Changes the fields that are present in the command.
    pub(crate) fn update(&mut self, command: &UpdateClient, now: LogTime) -> Result<(), Rejection> {
        let mut client = require(self, &command.id)?.clone();

        if !command.name.is_empty() {
            client.name.clone_from(&command.name);
        }
        if let Some(uris) = &command.redirect_uris {
            client.redirect_uris.clone_from(&uris.texts);
        }
        if let Some(peers) = &command.trusted_peers {
            client.trusted_peers.clone_from(&peers.texts);
        }
        if let Some(settings) = &command.settings {
            let is_default = *settings == ClientSettings::default();
            client.settings = if is_default { None } else { Some(settings.clone()) };
        }
        update_secrets(command, &mut client, now);
        check(&client)?;

        self.set(client);
        Ok(())
    }

    pub(crate) fn set(&mut self, client: OidcClient) {
        let id: Arc<str> = Arc::from(client.id.as_str());
        if is_public(&client) {
            self.public.insert(Arc::clone(&id));
        } else {
            self.public.remove(&id);
        }
        self.by_id.insert(id, Arc::new(client));
    }

    pub(super) fn last_id(&self) -> Option<&str> {
        self.by_id.get_max().map(|(id, _)| id.as_ref())
    }
}

pub fn is_public(client: &OidcClient) -> bool {
    client.settings.as_ref().is_some_and(|settings| settings.is_public)
}

pub fn check(client: &OidcClient) -> Result<(), Rejection> {
    for (field, text) in [("id", &client.id), ("name", &client.name)] {
        if text.is_empty() {
            return Err(rejection::with_subject(RejectionKind::FieldEmpty, field));
        }
        limits::check_text(field, text, limits::TEXT_BYTES_MAX)?;
    }
    for (field, texts) in
        [("redirect_uris", &client.redirect_uris), ("trusted_peers", &client.trusted_peers)]
    {
        for text in texts {
            limits::check_text(field, text, limits::TEXT_BYTES_MAX)?;
        }
    }
    limits::check_encrypted("secret", &client.secret_sealed, limits::ENCRYPTED_BYTES_MAX)?;
    limits::check_text("deployment_id", deployment_id(client), limits::TEXT_BYTES_MAX)?;

    // The owner does not count, because heartbeats change it without this check.
    let bytes = OidcClient { owner: None, ..client.clone() }.encoded_len();
    limits::check_size("client", bytes, limits::CLIENT_BYTES_MAX)
}

pub(crate) fn describe(id: &str) -> String {
    format!("client:{id}")
}

pub(crate) fn validated(command: &CreateClient) -> Result<&OidcClient, Rejection> {
    let Some(client) = &command.client else {
        return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "client"));
    };
    check(client)?;
    Ok(client)
}

/// Changes the fields that are present in the command.
impl ReplicatedCommand for UpdateClient {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityUpdateOidcClient);
    const RPC: Option<Rpc> = Some(rpcs::IDENTITY_UPDATE_OIDC_CLIENT);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(describe(&self.id))
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        changed_fields(&[
            ("name", !self.name.is_empty()),
            ("redirect URIs", self.redirect_uris.is_some()),
            ("trusted peers", self.trusted_peers.is_some()),
            ("secret", !self.secret_sealed.is_empty()),
            ("settings", self.settings.is_some()),
            ("expiry of the previous secret", self.previous_secret_seconds.is_some()),
        ])
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        check_visible("name", &self.name)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        let id = self.id.as_str();
        before.identity.clients.get(id) != after.identity.clients.get(id)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        // Despite its name, `SignInRecords` also covers the settings and previous secrets of
        // clients. Replicas of a lower level do not know these fields.
        if self.settings.is_some() || self.previous_secret_seconds.is_some() {
            state.require(Feature::SignInRecords)?;
        }

        state.identity.clients.update(self, state.time)?;
        Ok(())
    }
}

/// Replaces the secret if the command has a new one, and sets how long the previous secret stays
/// valid. A replaced secret ends at once, unless the command gives it a time.
fn update_secrets(command: &UpdateClient, client: &mut OidcClient, now: LogTime) {
    let has_new_secret =
        !command.secret_sealed.is_empty() && command.secret_sealed != client.secret_sealed;
    let overlap_seconds = if has_new_secret {
        client.previous_secret_sealed =
            std::mem::replace(&mut client.secret_sealed, command.secret_sealed.clone());
        command.previous_secret_seconds.unwrap_or(0)
    } else {
        let Some(seconds) = command.previous_secret_seconds else { return };
        // An expired secret never becomes valid again.
        if client.previous_secret_until() < now { 0 } else { seconds }
    };

    if overlap_seconds == 0 {
        client.previous_secret_sealed.clear();
        client.set_previous_secret_until(LogTime::NEVER);
    } else {
        client.set_previous_secret_until(now + Duration::from_secs(overlap_seconds));
    }
}

pub(crate) fn require<'a>(clients: &'a OidcClients, id: &str) -> Result<&'a OidcClient, Rejection> {
    clients.get(id).ok_or_else(|| rejection::with_subject(RejectionKind::ClientUnknown, id))
}
