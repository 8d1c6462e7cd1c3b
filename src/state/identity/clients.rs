use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{
    ClientCreated, ClientSettings, CreateClient, DeleteClient, OidcClient, Rejection,
    RejectionKind, UpdateClient, reply,
};
use muster_pachyderm::auth_v2::Permission;
use prost::Message as _;

use super::client_owners::{deployment_id, new_owner};
use super::sign_ins::require_feature;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand, changed_fields};
use crate::level::Feature;
use crate::names::check_visible;
use crate::{State, limits, rejection};

#[derive(Clone, Debug, Default)]
pub struct OidcClients {
    by_id: OrdMap<Arc<str>, Arc<OidcClient>>,
    public: OrdSet<Arc<str>>,
}

impl OidcClients {
    pub fn get(&self, id: &str) -> Option<&OidcClient> {
        self.by_id.get(id).map(Arc::as_ref)
    }

    /// All clients, ordered by ID (D-67).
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

    /// Adds or replaces the given clients. If several replicas generate a secret for a client, the
    /// first secret stays.
    pub(super) fn with_upserted(&self, given: &[CreateClient]) -> Result<OidcClients, Rejection> {
        let mut next = self.clone();
        for command in given {
            let mut client = validated(command)?.clone();
            if command.secret_generated
                && let Some(known) = next.get(&client.id)
            {
                client.secret_sealed.clone_from(&known.secret_sealed);
            }
            // The start of a replica does not interrupt the change of a secret.
            if let Some(known) = next.get(&client.id)
                && known.secret_sealed == client.secret_sealed
            {
                client.previous_secret_sealed.clone_from(&known.previous_secret_sealed);
                client.previous_secret_until_us = known.previous_secret_until_us;
            }
            next.set(client);
        }
        if next.len() > limits::CLIENTS_MAX {
            return Err(rejection::too_many("clients", limits::CLIENTS_MAX));
        }
        Ok(next)
    }

    pub(super) fn set(&mut self, client: OidcClient) {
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
    // Without the owner, which heartbeats change.
    let bytes = OidcClient { owner: None, ..client.clone() }.encoded_len();
    limits::check_size("client", bytes, limits::CLIENT_BYTES_MAX)
}

pub(super) fn describe(id: &str) -> String {
    format!("client:{id}")
}

fn validated(command: &CreateClient) -> Result<&OidcClient, Rejection> {
    let client = command.client.as_ref();
    let client = client
        .ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "client"))?;
    check(client)?;
    Ok(client)
}

/// The client after a request that repeats its creation with a generated secret, as the first
/// response may have been lost. None if this is no repetition.
fn after_repetition(
    state: &State,
    known: &OidcClient,
    requested: &OidcClient,
) -> Option<OidcClient> {
    if state.has(Feature::CompletedActivations) {
        let owner = state.owner_after_repetition(known, requested)?;
        return Some(OidcClient { owner: Some(owner), ..known.clone() });
    }
    let repeated = OidcClient { secret_sealed: known.secret_sealed.clone(), ..requested.clone() };
    (state.has(Feature::RepeatedActivations) && *known == repeated).then_some(repeated)
}

/// Adds a client with an unused ID. After a repeated creation, the client keeps its secret.
impl ReplicatedCommand for CreateClient {
    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityCreateOidcClient);

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(describe(self.client.as_ref().map_or("", |it| &it.id)))
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        self.client.as_ref().map_or(Ok(()), |it| {
            check_visible("id", &it.id)?;
            check_visible("name", &it.name)
        })
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        let id = self.client.as_ref().map_or("", |it| &it.id);
        before.identity.clients.get(id) != after.identity.clients.get(id)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let requested = validated(self)?;
        let clients = &state.identity.clients;
        let client = if let Some(known) = clients.get(&requested.id) {
            let taken = || rejection::with_subject(RejectionKind::IdentityIdTaken, &known.id);
            if !self.secret_generated {
                return Err(taken());
            }
            after_repetition(state, known, requested).ok_or_else(taken)?
        } else if clients.len() >= limits::CLIENTS_MAX {
            return Err(rejection::too_many("clients", limits::CLIENTS_MAX));
        } else {
            let has_owner = self.secret_generated && state.has(Feature::CompletedActivations);
            OidcClient {
                owner: has_owner.then(|| new_owner(requested, state.time)),
                ..requested.clone()
            }
        };

        let secret_sealed = client.secret_sealed.clone();
        state.identity.clients.set(client);
        Ok(reply::Kind::ClientCreated(ClientCreated { secret_sealed }))
    }
}

impl ReplicatedCommand for UpdateClient {
    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityUpdateOidcClient);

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

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        if self.settings.is_some() || self.previous_secret_seconds.is_some() {
            require_feature(state)?;
        }
        let clients = &mut state.identity.clients;
        let mut client = require(clients, &self.id)?.clone();
        if !self.name.is_empty() {
            client.name.clone_from(&self.name);
        }
        if let Some(uris) = &self.redirect_uris {
            client.redirect_uris.clone_from(&uris.texts);
        }
        if let Some(peers) = &self.trusted_peers {
            client.trusted_peers.clone_from(&peers.texts);
        }
        if let Some(settings) = &self.settings {
            let is_default = *settings == ClientSettings::default();
            client.settings = if is_default { None } else { Some(settings.clone()) };
        }

        let mut previous_seconds = self.previous_secret_seconds;
        if !self.secret_sealed.is_empty() && self.secret_sealed != client.secret_sealed {
            client.previous_secret_sealed =
                std::mem::replace(&mut client.secret_sealed, self.secret_sealed.clone());
            previous_seconds.get_or_insert(0);
        } else if client.previous_secret_until_us < state.time.0 {
            // An expired secret never becomes valid again.
            previous_seconds = previous_seconds.map(|_| 0);
        }
        match previous_seconds {
            Some(0) => {
                client.previous_secret_sealed.clear();
                client.previous_secret_until_us = 0;
            }
            Some(seconds) => client.previous_secret_until_us = state.time.plus_seconds(seconds).0,
            None => (),
        }
        check(&client)?;

        clients.set(client);
        Ok(DONE)
    }
}

impl ReplicatedCommand for DeleteClient {
    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityDeleteOidcClient);
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(describe(&self.id))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let clients = &mut state.identity.clients;
        require(clients, &self.id)?;

        clients.by_id.remove(self.id.as_str());
        clients.public.remove(self.id.as_str());
        // Pachyderm's chart deletes and creates the client at each start of pachd.
        if !state.has(Feature::Conditions) {
            state.management.clusters.unlink(&self.id);
        }
        if state.has(Feature::SignInRecords) {
            state.end_orphans();
        }
        Ok(DONE)
    }
}

fn require<'a>(clients: &'a OidcClients, id: &str) -> Result<&'a OidcClient, Rejection> {
    clients.get(id).ok_or_else(|| rejection::with_subject(RejectionKind::ClientUnknown, id))
}
