//! Writes a configuration to the group. All steps are idempotent, because every replica runs them.

use muster_actors::context::ServerContext;
use muster_actors::license::{Bootstrap, ClusterRegistration};
use muster_actors::session::{ActivateWithRootToken, ReplaceRootToken};
use muster_base::secrets::entropy;
use muster_config::{AuthConfig, IdentityEnvironment, PachydermEnvironment, Secret};
use muster_identity::oidc_config::{DecryptedOidcConfig, encrypt_oidc_config};
use muster_identity::secrets::decrypt_client_secret;
use muster_log::LicenseState;
use muster_log::{
    ConfigureAudit, ConfigureAuth, ConfigureServer, Internal, ModifyRoleBinding, RejectionKind,
    Resource,
};
use muster_pachyderm::auth_v2::{OidcConfig, ResourceType};
use muster_replica::{Call, CallError};
use muster_state::State;
use muster_state::audit::Retention;
use muster_state::auth::{bindings, principal};
use muster_state::fleet::OWN_ID;
use muster_state::secret::{token_digest, without_line_break};
use tokio::time::Instant;

use super::identity::{IdentityPlan, SetupContext};
use super::retry::{COMMAND_TIMEOUT, error_text, retry_until_decided};

/// The address that means this server itself.
const OWN_ADDRESS: &str = "grpc://localhost:1653";

/// Stores the server's IDs and the audit log's retention. `may_apply` takes the name of a setting.
pub(super) async fn settings(server: &'static ServerContext, may_apply: impl Fn(&str) -> bool) {
    let deployment_id = match &server.config.deployment_id {
        Some(id) if may_apply("deployment-id") => Some(id),
        Some(_) | None => None,
    };
    let configured = retry_until_decided("the server's ids", || apply_ids(server, deployment_id));
    if let Err(error) = configured.await {
        tracing::error!(error = error_text(error), "cannot set the cluster id and deployment id");
    }

    if may_apply("audit-records") && may_apply("audit-age") {
        let retained =
            retry_until_decided("the audit log's retention", || apply_audit_retention(server));
        if let Err(error) = retained.await {
            tracing::error!(error = error_text(error), "cannot set the audit log's retention");
        }
    }
}

/// The cluster ID is permanent after the first command.
async fn apply_ids(
    server: &'static ServerContext,
    deployment_id: Option<&String>,
) -> Result<(), CallError> {
    let state = server.reader.local();
    let stored = state.server();
    if !stored.cluster_id.is_empty() && deployment_id.is_none_or(|id| *id == stored.deployment_id) {
        return Ok(());
    }
    let deployment_id = deployment_id.cloned().unwrap_or_default();
    let command = ConfigureServer { cluster_id: entropy::uuid(), deployment_id };
    server.license.send(call_as(Internal::EnterpriseService), command).await.map(drop)
}

/// Returns the names of the parts that the group has rejected.
pub(super) async fn environment(
    server: &'static ServerContext,
    environment: &PachydermEnvironment,
) -> Vec<&'static str> {
    let mut parts = Parts::default();
    if let (Some(code), Some(secret)) = (&environment.license_key, &environment.enterprise_secret) {
        parts.apply("the license", || apply_license(server, code, secret)).await;
    }

    let identity = &environment.identity;
    if !identity.is_empty() {
        parts.apply("the identity provider", || apply_identity_config(server, identity)).await;
    }

    let state = server.reader.local();
    let activates = environment.activates_auth
        || (environment.activates_with_license
            && is_licensed(&state)
            && !server.replica.has_seen_auth());
    if let Some(token) = &environment.root_token
        && (activates || state.auth().is_on())
    {
        parts.apply("the root token", || apply_root_token(server, token)).await;
    }
    if let Some(roles) = &environment.cluster_roles {
        parts.apply("the cluster role bindings", || apply_role_bindings(server, roles)).await;
    }
    if let Some(AuthConfig(configuration)) = &environment.auth_config {
        parts.apply("the OIDC configuration", || apply_oidc_config(server, configuration)).await;
    }

    parts.rejected
}

/// Whether auth can be activated.
pub(super) fn is_licensed(state: &State) -> bool {
    state.enterprise().state(state.time()) == LicenseState::Active
}

#[derive(Default)]
struct Parts {
    rejected: Vec<&'static str>,
}

impl Parts {
    /// Applies one part of the environment and logs the result.
    async fn apply<F: Future<Output = Result<(), CallError>>>(
        &mut self,
        what: &'static str,
        attempt: impl Fn() -> F,
    ) {
        match retry_until_decided(what, attempt).await {
            Ok(()) => tracing::info!("applied {what} from the environment"),
            Err(error) => {
                let error = error_text(error);
                tracing::error!(error, "cannot apply {what} from the environment");
                self.rejected.push(what);
            }
        }
    }
}

/// Sets the audit log's retention if it differs.
async fn apply_audit_retention(server: &'static ServerContext) -> Result<(), CallError> {
    let deadline = Instant::now() + COMMAND_TIMEOUT;
    let retention = Retention {
        records: server.config.audit.records,
        seconds: server.config.audit.age.as_secs(),
    };
    if server.reader.read_linearizable(deadline).await?.audit().retention() == retention {
        return Ok(());
    }
    let command = ConfigureAudit { records: retention.records, seconds: retention.seconds };
    server.auditor.mailbox.send(call_as(Internal::EnterpriseService), command).await
}

async fn apply_license(
    server: &'static ServerContext,
    code: &Secret,
    secret: &Secret,
) -> Result<(), CallError> {
    let cluster = ClusterRegistration {
        id: OWN_ID.to_owned(),
        address: OWN_ADDRESS.to_owned(),
        user_address: OWN_ADDRESS.to_owned(),
        deployment_id: server.config.deployment_id.clone().unwrap_or_default(),
        enterprise_server: true,
        secret: secret.expose().to_owned(),
        by_agent: false,
    };
    let message = Bootstrap { code: code.expose().to_owned(), cluster };
    server.license.send(call_as(Internal::LicenseServer), message).await
}

fn call_as(part: Internal) -> Call {
    Call::internal(part, Instant::now() + COMMAND_TIMEOUT)
}

/// Configures the identity provider with one idempotent command.
async fn apply_identity_config(
    server: &'static ServerContext,
    given: &IdentityEnvironment,
) -> Result<(), CallError> {
    let state = server.reader.read_linearizable(Instant::now() + COMMAND_TIMEOUT).await?;
    let context = SetupContext { options: &server.connectors, key: server.data_key() };
    let mut environment = given.clone();
    for (client, _) in &mut environment.clients {
        let stored = state.identity().clients().get(&client.id).zip(context.key);
        let stored = stored.and_then(|(stored, key)| decrypt_client_secret(stored, key).ok());
        client.secret = client_secret(&client.secret, stored.as_deref()).to_owned();
    }

    let IdentityPlan { command, warnings, .. } = IdentityPlan::new(&environment, &context);
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    server.identity.send(call_as(Internal::AuthServer), command).await
}

/// The secret of an OIDC client from a variable. One that is stored with its line break keeps it: the
/// other side may have it, too.
fn client_secret<'a>(given: &'a str, stored: Option<&str>) -> &'a str {
    if stored == Some(given) { given } else { without_line_break(given) }
}

/// Activates auth with this root token, or makes it the only root token.
async fn apply_root_token(server: &'static ServerContext, token: &Secret) -> Result<(), CallError> {
    let call = call_as(Internal::AuthServer);
    let state = server.reader.read_linearizable(call.deadline).await?;
    if is_only_root_token(&state, token.expose()) {
        return Ok(());
    }
    match server.session.send(call, ActivateWithRootToken(token.expose().to_owned())).await {
        Err(CallError::Rejected(rejection))
            if rejection.kind() == RejectionKind::AuthAlreadyActivated =>
        {
            let replacement =
                ReplaceRootToken { token: token.expose().to_owned(), configured: None };
            server.session.send(call_as(Internal::AuthServer), replacement).await.map(drop)
        }
        activated => activated.map(drop),
    }
}

fn is_only_root_token(state: &State, token: &str) -> bool {
    let mut tokens = state.auth().tokens().by_subject_prefix(principal::ROOT);
    let first = tokens.next();
    let second = tokens.next();
    first.is_some_and(|(digest, _)| *digest == token_digest(token)) && second.is_none()
}

/// Sets the OIDC configuration. Does not contact the issuer, which may start later or be this
/// server itself; errors are reported at the first login.
async fn apply_oidc_config(
    server: &'static ServerContext,
    given: &OidcConfig,
) -> Result<(), CallError> {
    let state = server.reader.read_linearizable(Instant::now() + COMMAND_TIMEOUT).await?;
    let key = server.data_key();
    // Encryption is not deterministic, so the decrypted values are compared.
    let stored =
        state.auth().configuration().and_then(|it| DecryptedOidcConfig::decrypt(it, key).ok());
    let stored = stored.map(|DecryptedOidcConfig(stored)| stored);
    let stored_secret = stored.as_ref().map(|it| it.client_secret.as_str());
    let client_secret = client_secret(&given.client_secret, stored_secret).to_owned();
    let configuration = OidcConfig { client_secret, ..given.clone() };
    if stored.as_ref() == Some(&configuration) {
        return Ok(());
    }
    let encrypted = encrypt_oidc_config(configuration, key).map_err(|_| {
        CallError::Encryption(
            "secrets are stored encrypted only: give every replica the same --data-key-file",
        )
    })?;
    let command = ConfigureAuth { configuration: Some(encrypted) };
    server.session.send(call_as(Internal::AuthServer), command).await
}

/// Sets the cluster role bindings. Root and the server itself keep their roles. A rejected binding
/// does not stop the others, and the first rejection is returned at the end.
async fn apply_role_bindings(
    server: &'static ServerContext,
    configured: &[(String, Vec<String>)],
) -> Result<(), CallError> {
    let state = server.reader.read_linearizable(Instant::now() + COMMAND_TIMEOUT).await?;

    let mut outcome = Ok(());
    for (principal, roles) in changed_bindings(&state, configured) {
        let resource = Resource { r#type: ResourceType::Cluster.into(), name: String::new() };
        let name = principal.clone();
        let binding = ModifyRoleBinding { resource: Some(resource), principal, roles };
        match server.session.send(call_as(Internal::AuthServer), binding).await {
            Ok(()) => (),
            Err(error @ CallError::Rejected(_)) => {
                tracing::warn!(
                    principal = name,
                    error = error_text(error.clone()),
                    "cannot set the roles from the environment"
                );
                outcome = outcome.and(Err(error));
            }
            Err(error) => return Err(error),
        }
    }
    outcome
}

/// The bindings to change: first new and changed ones, then deletions, so that no principal
/// temporarily loses its roles and one invalid name does not affect others.
pub(super) fn changed_bindings(
    state: &State,
    configured: &[(String, Vec<String>)],
) -> Vec<(String, Vec<String>)> {
    let is_fixed = |name: &str| principal::fixed_prefix(name).is_some();
    let bound =
        state.auth().bindings().get(&bindings::Resource::Cluster).cloned().unwrap_or_default();
    let unbound = bound
        .keys()
        .filter(|name| !is_fixed(name) && !configured.iter().any(|(it, _)| *it == ***name))
        .map(|name| (name.to_string(), Vec::new()));
    let changed = configured.iter().filter(|(name, roles)| {
        let mut configured_roles: Vec<&str> = roles.iter().map(String::as_str).collect();
        configured_roles.sort_unstable();
        configured_roles.dedup();
        let bound_roles = bound.get(name.as_str()).map(|it| it.iter().map(|role| role.name));
        !bound_roles.is_some_and(|it| it.eq(configured_roles))
    });
    changed.cloned().chain(unbound).collect()
}
