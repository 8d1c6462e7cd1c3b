//! The commands that turn auth on and off, and that configure the login to this server.

use std::sync::Arc;

use muster_hooks::mutant;
use muster_log::{
    ActivateAuth, ConfigureAuth, DeactivateAuth, LicenseState, OidcConfig, Rejection, RejectionKind,
};
use muster_pachyderm::auth_v2::Permission;

use super::bindings::Resource;
use super::principal::Principal;
use super::unused_root_token::UnusedRoot;
use super::{AuthState, principal, roles};
use crate::access::AccessRule;
use crate::command::{ReplicatedCommand, without_credentials};
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::{LogTime, State, limits, owner, rejection, secret};

/// An activation can be repeated until its generated root token is used. The command checks whether
/// auth is on before it checks the license, so that a server with an expired license can start
/// and all callers get the same response.
impl ReplicatedCommand for ActivateAuth {
    type Owner = owner::Session;
    type Reply = ();

    /// There are no tokens before auth is on.
    const ACCESS: AccessRule = AccessRule::Open;
    const RPC: Option<Rpc> = Some(rpcs::AUTH_ACTIVATE);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("auth".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let is_repeatable = state.has(Feature::RepeatedActivations);
        let enterprise_state = state.enterprise.state(state.time);
        let entry = state.entry();
        let auth = &mut state.auth;

        if auth.is_on() {
            auth.repeat_activation(entry, self)?;
            return Ok(());
        }
        if enterprise_state != LicenseState::Active {
            return Err(Rejection {
                license_state: enterprise_state.into(),
                ..rejection::new(RejectionKind::AuthNeedsEnterprise)
            });
        }
        let digest = secret::read("root_token_digest", &self.root_token_digest)?;

        bind_initial_roles(auth);
        if !mutant!(ActivateHalf) {
            auth.tokens.insert(digest, principal::ROOT, LogTime::NEVER, entry.index);
        }
        auth.unused_root = if is_repeatable && self.root_token_generated {
            Some(UnusedRoot::new(digest, entry.time))
        } else {
            None
        };
        Ok(())
    }
}

/// Root and the auth server become administrators, and all users may create projects.
fn bind_initial_roles(auth: &mut AuthState) {
    let cluster = Resource::Cluster;
    auth.bindings.create(cluster.clone());
    auth.bindings.set(&cluster, principal::ROOT, vec![&roles::CLUSTER_ADMIN]);
    auth.bindings.set(&cluster, principal::AUTH_SERVER, vec![&roles::CLUSTER_ADMIN]);
    auth.bindings.set(&cluster, principal::ALL_CLUSTER_USERS, vec![&roles::PROJECT_CREATOR]);
}

/// Turns auth off and deletes its state, including pending logins.
impl ReplicatedCommand for DeactivateAuth {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthDeactivate);
    const RPC: Option<Rpc> = Some(rpcs::AUTH_DEACTIVATE);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("auth".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.auth = AuthState::default();
        Ok(())
    }
}

impl ReplicatedCommand for ConfigureAuth {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthSetConfig);
    const RPC: Option<Rpc> = Some(rpcs::AUTH_SET_CONFIGURATION);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("auth configuration".to_owned())
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        self.configuration.as_ref().map(|config| {
            format!("issuer {}, client {}", without_credentials(&config.issuer), config.client_id)
        })
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.auth.configuration() != after.auth.configuration()
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        if let Some(config) = &self.configuration {
            check_configuration(config)?;
        }

        state.auth.configuration = self.configuration.clone().map(Arc::new);
        Ok(())
    }
}

fn check_configuration(config: &OidcConfig) -> Result<(), Rejection> {
    limits::check_text("issuer", &config.issuer, limits::TEXT_BYTES_MAX)?;
    limits::check_text("client_id", &config.client_id, limits::TEXT_BYTES_MAX)?;
    limits::check_text("redirect_uri", &config.redirect_uri, limits::TEXT_BYTES_MAX)?;
    let host = &config.user_accessible_issuer_host;
    limits::check_text("user_accessible_issuer_host", host, limits::TEXT_BYTES_MAX)?;
    if config.client_secret_sealed.len() > limits::ENCRYPTED_BYTES_MAX {
        return Err(rejection::with_subject(RejectionKind::FieldTooLong, "client_secret_sealed"));
    }

    if config.scopes.len() > limits::SCOPES_MAX {
        return Err(rejection::too_many("scopes", limits::SCOPES_MAX));
    }
    for scope in &config.scopes {
        limits::check_text("scopes", scope, limits::PRINCIPAL_BYTES_MAX)?;
    }
    Ok(())
}
