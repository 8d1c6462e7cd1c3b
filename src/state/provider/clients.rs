//! The commands that create and delete OIDC clients.

use muster_log::{ClientCreated, CreateClient, DeleteClient, OidcClient, Rejection, RejectionKind};
use muster_pachyderm::auth_v2::Permission;

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::earlier_levels::provider::{
    finish_client_deletion_at_level_3, repeated_client_at_level_2,
};
use crate::identity::client_owners::new_owner;
use crate::identity::clients::{describe, require, validated};
use crate::level::Feature;
use crate::names::check_visible;
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner, rejection};

/// Checks a creation, and returns the new client, or the existing one if the creation is repeated.
fn client_to_store(command: &CreateClient, state: &State) -> Result<OidcClient, Rejection> {
    let requested = validated(command)?;
    let clients = &state.identity.clients;
    if let Some(known) = clients.get(&requested.id) {
        let taken = || rejection::with_subject(RejectionKind::IdentityIdTaken, &known.id);
        if !command.secret_generated {
            return Err(taken());
        }
        return after_repetition(state, known, requested).ok_or_else(taken);
    }
    if clients.len() >= limits::CLIENTS_MAX {
        return Err(rejection::too_many("clients", limits::CLIENTS_MAX));
    }

    // The owner decides who may repeat the creation, which needs a generated secret.
    let has_owner = command.secret_generated && state.has(Feature::CompletedActivations);
    let owner = if has_owner { Some(new_owner(requested, state.time)) } else { None };
    Ok(OidcClient { owner, ..requested.clone() })
}

/// The client to store when a request creates the existing client `known` again, as a caller does
/// who got no response. None if the request does not count as such a repetition.
fn after_repetition(
    state: &State,
    known: &OidcClient,
    requested: &OidcClient,
) -> Option<OidcClient> {
    if !state.has(Feature::CompletedActivations) {
        return repeated_client_at_level_2(state, known, requested);
    }

    let owner = state.owner_after_repetition(known, requested)?;
    Some(OidcClient { owner: Some(owner), ..known.clone() })
}

/// Adds a client with an unused ID. After a repeated creation, the client keeps its secret.
impl ReplicatedCommand for CreateClient {
    type Owner = owner::Identity;
    type Reply = ClientCreated;

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityCreateOidcClient);
    const RPC: Option<Rpc> = Some(rpcs::PROVIDER_CREATE_CLIENT);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(describe(self.client.as_ref().map_or("", |it| &it.id)))
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        let Some(client) = &self.client else { return Ok(()) };
        check_visible("id", &client.id)?;
        check_visible("name", &client.name)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        let id = self.client.as_ref().map_or("", |it| &it.id);
        before.identity.clients.get(id) != after.identity.clients.get(id)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<ClientCreated, Rejection> {
        let client = client_to_store(self, state)?;

        let secret_sealed = client.secret_sealed.clone();
        state.account_handler().free_client_id(&client.id);
        state.identity.clients.set(client);
        Ok(ClientCreated { secret_sealed })
    }
}

impl ReplicatedCommand for DeleteClient {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityDeleteOidcClient);
    const RPC: Option<Rpc> = Some(rpcs::IDENTITY_DELETE_OIDC_CLIENT);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(describe(&self.id))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let clients = &mut state.identity.clients;
        require(clients, &self.id)?;

        clients.by_id.remove(self.id.as_str());
        clients.public.remove(self.id.as_str());

        if !state.has(Feature::Conditions) {
            finish_client_deletion_at_level_3(state, &self.id);
            return Ok(());
        }
        // The ID stays linked to its cluster, because Pachyderm's chart deletes and creates the
        // client at each start of pachd.
        state.account_handler().end_logins_without_client_or_connector();
        Ok(())
    }
}
