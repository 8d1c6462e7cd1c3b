//! Settings of the identity provider: issuer and token lifetimes.

use std::sync::Arc;

use muster_log::{
    ConfigureAuth, ConfigureIdentity, IdentityConfig, OidcConfig, Rejection, RejectionKind,
};
use muster_pachyderm::auth_v2::Permission;

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{ReplicatedCommand, without_credentials};
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner, rejection};

impl ReplicatedCommand for ConfigureIdentity {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentitySetConfig);
    const RPC: Option<Rpc> = Some(rpcs::IDENTITY_SET_IDENTITY_SERVER_CONFIG);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("identity provider".to_owned())
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        let IdentityConfig { issuer, id_token_expiry, rotation_token_expiry } =
            self.config.as_ref()?;
        let fields = [
            ("issuer", &without_credentials(issuer)),
            ("ID token expiry", id_token_expiry),
            ("rotation token expiry", rotation_token_expiry),
        ];
        let given = fields.iter().filter(|(_, value)| !value.is_empty());
        let parts: Vec<String> = given.map(|(name, value)| format!("{name} {value}")).collect();
        if parts.is_empty() { None } else { Some(parts.join(", ")) }
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.identity.config() != after.identity.config()
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        let Some(config) = &self.config else {
            return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "config"));
        };
        check(config)?;
        if let Some(login) = own_login_with_issuer(state, &config.issuer) {
            ConfigureAuth { configuration: Some(login) }.execute(state, caller)?;
        }

        state.identity.config = Some(Arc::new(config.clone()));
        Ok(())
    }
}

/// The settings of the login to this server, changed to the new issuer. If that login uses the
/// built-in provider, it would fail with the previous issuer. None if the settings stay as they
/// are.
fn own_login_with_issuer(state: &State, issuer: &str) -> Option<OidcConfig> {
    let login = state.auth.configuration()?;
    let provider = state.identity.config()?;
    let uses_built_in_provider = login.localhost_issuer && login.issuer == provider.issuer;
    if !state.has(Feature::CompletedActivations) || !uses_built_in_provider || issuer.is_empty() {
        return None;
    }
    Some(OidcConfig { issuer: issuer.to_owned(), ..login.clone() })
}

pub(crate) fn check(config: &IdentityConfig) -> Result<(), Rejection> {
    limits::check_text("issuer", &config.issuer, limits::TEXT_BYTES_MAX)?;
    limits::check_text("id_token_expiry", &config.id_token_expiry, limits::DURATION_BYTES_MAX)?;
    limits::check_text(
        "rotation_token_expiry",
        &config.rotation_token_expiry,
        limits::DURATION_BYTES_MAX,
    )
}
