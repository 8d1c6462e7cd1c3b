//! The commands that set up and delete the identity provider as a whole.

use std::sync::Arc;

use muster_log::{BootstrapIdentity, DeleteIdentity, Rejection};
use muster_pachyderm::auth_v2::Permission;

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::directory::Directories;
use crate::identity::{IdentityState, config};
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::{State, owner};

/// Deletes the whole state of the identity provider.
impl ReplicatedCommand for DeleteIdentity {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterDeleteAll);
    const RPC: Option<Rpc> = Some(rpcs::IDENTITY_DELETE_ALL);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("identity provider".to_owned())
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        let identity = &before.identity;
        identity.config.is_some() || !identity.connectors.is_empty() || !identity.clients.is_empty()
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.identity = IdentityState::default();
        state.directories = Directories::default();
        state.management.clusters.unlink_all();
        Ok(())
    }
}

/// Applies the configuration from the environment in one entry, so that no login fails meanwhile.
/// Idempotent: each replica does this at every start.
impl ReplicatedCommand for BootstrapIdentity {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("identity provider".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let identity = &state.identity;
        if let Some(config) = &self.config {
            config::check(config)?;
        }
        let connectors = match &self.connectors {
            Some(given) => Some(identity.connectors.replaced_by(&given.connectors)?),
            None => None,
        };
        let clients = identity.clients.with_upserted(&self.clients)?;

        for connector in self.connectors.iter().flat_map(|given| &given.connectors) {
            state.account_handler().free_connector_id(&connector.id);
        }
        for client in self.clients.iter().filter_map(|given| given.client.as_ref()) {
            state.account_handler().free_client_id(&client.id);
        }

        let identity = &mut state.identity;
        if let Some(config) = &self.config {
            identity.config = Some(Arc::new(config.clone()));
        }
        if let Some(connectors) = connectors {
            identity.connectors = connectors;
        }
        identity.clients = clients;

        // The new list may lack a connector. Its logins end, except at lower levels.
        if state.has(Feature::Accounts) {
            state.account_handler().end_logins_without_client_or_connector();
        }
        Ok(())
    }
}
