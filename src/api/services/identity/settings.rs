//! The issuer URL and the token lifetimes of the identity provider.

use muster_base::net::metadata::FORCE_ISSUER;
use muster_identity::issuer::DEFAULT_ISSUER;
use muster_identity::validation;
use muster_log::{ConfigureIdentity, IdentityConfig};
use muster_pachyderm::identity_v2::{
    GetIdentityServerConfigRequest, GetIdentityServerConfigResponse, IdentityServerConfig,
    SetIdentityServerConfigRequest, SetIdentityServerConfigResponse,
};
use muster_replica::Call;
use muster_replica::health::Declared;
use muster_replica::status::required;
use muster_state::State;
use tonic::{Request, Response, Status};

use super::issuer_probe;
use super::{IdentityService, setup_error, with_warnings};
use crate::owners::refuse_if_owned;

impl IdentityService {
    pub(super) async fn configure(
        &self,
        call: Call,
        request: Request<SetIdentityServerConfigRequest>,
    ) -> Result<Response<SetIdentityServerConfigResponse>, Status> {
        let (state, _) = self.admission.current_state(&call).await?;
        let is_forced = request.metadata().contains_key(FORCE_ISSUER);
        let given = request.into_inner().config;
        let given = given.ok_or_else(|| required("SetIdentityServerConfigRequest", "Config"))?;
        refuse_if_owned(
            self.server,
            &Declared::Issuer,
            "identity.SetIdentityServerConfig() is disable when the Identity Config is set via \
             environment.",
        )?;

        let mut config = validation::check_settings(given).map_err(|error| setup_error(&error))?;
        let changes = check_change(&state, &mut config)?;
        if !is_forced && self.server.config.new_issuer.as_ref() != Some(&config.issuer) {
            Box::pin(issuer_probe::require_answer(self.server, &state, &config.issuer)).await?;
        }
        let is_plain = config.issuer.starts_with("http://");
        let command = ConfigureIdentity { config: Some(config) };
        self.server.identity.send(call, command).await?;

        let uses_tls = self.server.config.api_tls.is_some() && !self.server.config.plaintext_login;
        let warning = (is_plain && uses_tls).then(|| {
            "the issuer URL starts with http://, but the identity port uses TLS: logins fail \
             unless a proxy in front of it accepts HTTP"
                .to_owned()
        });
        Ok(with_warnings(SetIdentityServerConfigResponse {}, changes.into_iter().chain(warning)))
    }

    pub(super) async fn configuration(
        &self,
        call: Call,
        _request: Request<GetIdentityServerConfigRequest>,
    ) -> Result<GetIdentityServerConfigResponse, Status> {
        let (state, _) = self.admission.current_state(&call).await?;
        let stored = state.identity().config().cloned().unwrap_or_default();
        let config = IdentityServerConfig {
            issuer: stored.issuer,
            id_token_expiry: stored.id_token_expiry,
            rotation_token_expiry: stored.rotation_token_expiry,
        };
        Ok(GetIdentityServerConfigResponse { config: Some(config) })
    }
}

/// The warnings about replacing the settings of a provider that has clients. Settings with only the
/// current issuer, as of a repeated `pachctl auth activate`, keep the lifetimes.
///
/// # Errors
/// If the issuer would be removed or reset to pachctl's default, which stops all logins. A warning
/// is not enough, as pachctl prints none.
fn check_change(state: &State, new: &mut IdentityConfig) -> Result<Vec<String>, Status> {
    let clients = state.identity().clients().len();
    let Some(old) = state.identity().config() else { return Ok(Vec::new()) };
    if clients == 0 || old.issuer.is_empty() {
        return Ok(Vec::new());
    }

    let mut warnings = Vec::new();
    if *new == with_only_issuer(&old.issuer) && new != old {
        new.clone_from(old);
        warnings.push(
            "the token lifetimes were not changed: set one explicitly to change them".to_owned(),
        );
    }

    if new.issuer.is_empty() {
        return Err(Status::failed_precondition(format!(
            "the settings replace all previous ones, and have no issuer: add `issuer: {}`, which is \
             in use",
            old.issuer
        )));
    }
    if old.issuer != new.issuer {
        if *new == with_only_issuer(DEFAULT_ISSUER) {
            return Err(Status::failed_precondition(format!(
                "the issuer {} is in use, and is not reset to the default {DEFAULT_ISSUER}: to \
                 change it anyway, run `idp set-config` with this issuer and `id_token_expiry: 24h`",
                old.issuer
            )));
        }
        warnings.push(format!(
            "the issuer changed from {:?} to {:?} while there are OIDC clients ({clients}): logins \
             at clusters and applications fail until they have the new issuer",
            old.issuer, new.issuer
        ));
    }

    warnings.extend(reset_lifetime_warnings(old, new));
    Ok(warnings)
}

fn with_only_issuer(issuer: &str) -> IdentityConfig {
    IdentityConfig { issuer: issuer.to_owned(), ..IdentityConfig::default() }
}

fn reset_lifetime_warnings(old: &IdentityConfig, new: &IdentityConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, old, new) in [
        ("id_token_expiry", &old.id_token_expiry, &new.id_token_expiry),
        ("rotation_token_expiry", &old.rotation_token_expiry, &new.rotation_token_expiry),
    ] {
        if new.is_empty() && !old.is_empty() {
            warnings.push(format!("{name} was reset from {old} to its default"));
        }
    }
    warnings
}
