//! Executes the steps of a migration in a running group, with Pachyderm's API.

use std::time::Duration;

use muster_base::net::error_reason::ErrorReason;
use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_base::secrets::entropy;
use muster_cli::client::connect::Server;
use muster_cli::format::go_format;
use muster_cli::output;
use muster_cli::output::Failure;
use muster_cli::progress::Progress;
use muster_pachyderm::auth_v2::TokenInfo;
use muster_pachyderm::{auth_v2, enterprise_v2, identity_v2, license_v2};
use tonic::{Code, Request, Status};

use super::api_reader::cluster_resource;
use super::step::Step;

/// Together with the delay, enough for an election.
const ATTEMPTS_MAX: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(500);
const TOKEN_EXISTS: &str = "cannot overwrite existing token with same hash";
const REPEAT_HINT: &str = "correct the cause and repeat the command: it skips what was imported";

/// Continues after a rejected step unless others depend on it, and then reports all of them.
pub(super) async fn execute(
    server: &mut Server,
    steps: &[Step],
    is_auth_on: bool,
    generated_root_token: Option<&str>,
) -> Result<(), Failure> {
    let what = format!("the import into {} is incomplete", server.address);
    let mut causes = Vec::new();
    let mut temporary_token = None;
    let progress = Progress::start("importing");
    for (number, step) in (1_usize..).zip(steps) {
        progress.show(&format!("importing {number} of {}", steps.len()));
        let is_auth_step = matches!(step, Step::Auth(_));
        let activates_auth = is_auth_step && !is_auth_on;

        let mut result = Ok(());
        if activates_auth {
            // Only the hash of the previous root token is known, and the import needs a token.
            let token = match generated_root_token {
                Some(token) => token.to_owned(),
                None => temporary_token.insert(entropy::client_secret()).clone(),
            };
            result = activate_auth(server, &token).await;
            server.set_token(&token)?;
        }
        if result.is_ok() {
            result = retry(async |id| send(server, step, id).await).await;
        }
        let Err(status) = result else { continue };

        if !activates_auth && let Some(reason) = why_token_has_ended(step, &status) {
            output::write_stderr_line(&format!("not migrated: {}: {reason}", step.describe()));
            continue;
        }
        causes.push(format!("{}: {}", step.describe(), status.message()));
        // Without the previous root token, only the temporary token can administer the group.
        if is_auth_step && let Some(token) = temporary_token.take() {
            causes.push(format!("if auth was activated, its root token is {token}"));
        }
        let is_essential =
            activates_auth || matches!(step, Step::License(_) | Step::OwnRegistration(_));
        if is_essential || is_temporary(&status) {
            break;
        }
    }

    if let Some(token) = temporary_token
        && let Err(status) = revoke_token(server, token).await
    {
        causes.push(format!("revoking a temporary token: {}", go_format::rpc_error(&status)));
    }
    if causes.is_empty() {
        return Ok(());
    }
    Err(causes.into_iter().fold(Failure::new(what).hint(REPEAT_HINT), Failure::cause))
}

async fn activate_auth(server: &Server, token: &str) -> Result<(), Status> {
    let message = auth_v2::ActivateRequest { root_token: token.to_owned() };
    let activate =
        async |id: &str| server.call(server.auth().activate(with_id(message.clone(), id))).await;
    retry(activate).await.map(drop)
}

async fn revoke_token(server: &Server, token: String) -> Result<(), Status> {
    let message = auth_v2::RevokeAuthTokenRequest { token };
    let revoke = async |id: &str| {
        server.call(server.auth().revoke_auth_token(with_id(message.clone(), id))).await
    };
    retry(revoke).await.map(drop)
}

/// All attempts get the same request ID, so that the request is executed once.
async fn retry<T>(attempt: impl AsyncFn(&str) -> Result<T, Status>) -> Result<T, Status> {
    let id = entropy::uuid();
    for _ in 1..ATTEMPTS_MAX {
        match attempt(&id).await {
            Err(status) if is_temporary(&status) => tokio::time::sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
    attempt(&id).await
}

/// A limit of the license or of the state is also `RESOURCE_EXHAUSTED`, but concerns only one step.
fn is_temporary(status: &Status) -> bool {
    [Code::Unavailable, Code::DeadlineExceeded].contains(&status.code())
        || status.metadata().contains_key("retry-after")
        || ErrorReason::of(status) == Some(ErrorReason::DiskFull)
        || status.message() == "transport error"
}

/// The plan cannot know which tokens the group has ended, and repeating the import would not help.
fn why_token_has_ended(step: &Step, status: &Status) -> Option<&'static str> {
    let (Step::Auth(token) | Step::Token { token, .. }) = step else { return None };
    let end = token.expiration.as_ref().and_then(clock::from_message);
    if ErrorReason::of(status) == Some(ErrorReason::TokenRevoked) {
        Some("the group has revoked it")
    } else if ErrorReason::of(status) == Some(ErrorReason::UserLocked) {
        Some("its user is locked in Muster")
    } else if !is_temporary(status) && end.is_some_and(|end| end.0 <= SystemClock.now().0) {
        Some("it has expired")
    } else {
        None
    }
}

fn with_id<T>(message: T, id: &str) -> Request<T> {
    let mut request = Request::new(message);
    if let Ok(id) = id.parse() {
        request.metadata_mut().insert("muster-request-id", id);
    }
    request
}

async fn send(server: &Server, step: &Step, id: &str) -> Result<(), Status> {
    /// Sends one request of a service.
    macro_rules! call {
        ($service:ident.$method:ident($message:expr)) => {
            Box::pin(server.call(server.$service().$method(with_id($message, id)))).await.map(drop)
        };
    }

    match step {
        Step::License(license) => call!(license.activate(license_v2::ActivateRequest {
            activation_code: license.activation_code.clone(),
            expires: license.expires,
        })),
        Step::OwnRegistration(registration) => register_itself(server, registration, id).await,
        Step::Auth(token) | Step::Token { token, .. } => restore_token(server, token, id).await,
        Step::Cluster(cluster) => call!(license.add_cluster(cluster.clone())),
        Step::Roles { principal, roles } => {
            call!(auth.modify_role_binding(auth_v2::ModifyRoleBindingRequest {
                resource: Some(cluster_resource()),
                principal: principal.clone(),
                roles: roles.clone(),
            }))
        }
        Step::Groups { principal, groups } => {
            call!(auth.set_groups_for_user(auth_v2::SetGroupsForUserRequest {
                username: principal.clone(),
                groups: groups.clone(),
            }))
        }
        Step::Provider(provider) => {
            let config = Some(provider.clone());
            let message = identity_v2::SetIdentityServerConfigRequest { config };
            call!(identity.set_identity_server_config(message))
        }
        Step::Client(client) => {
            let client = Some(client.clone());
            call!(identity.create_oidc_client(identity_v2::CreateOidcClientRequest { client }))
        }
        Step::Connector(connector) => {
            let message =
                identity_v2::CreateIdpConnectorRequest { connector: Some(connector.clone()) };
            call!(identity.create_idp_connector(message))
        }
        Step::Login(login) => {
            let message = auth_v2::SetConfigurationRequest { configuration: Some(login.clone()) };
            // This request has no ID, because its encrypted secret differs in each attempt.
            // Repeating it is harmless.
            server.call(server.auth().set_configuration(message)).await.map(drop)
        }
    }
}

/// The server generates the secret, so that this can be repeated after an interruption.
async fn register_itself(
    server: &Server,
    registration: &license_v2::AddClusterRequest,
    id: &str,
) -> Result<(), Status> {
    let message = license_v2::AddClusterRequest { secret: String::new(), ..registration.clone() };
    let secret = server.call(server.license().add_cluster(with_id(message, id))).await?.secret;
    let license_server = registration.address.clone();
    let id = registration.id.clone();
    let message = enterprise_v2::ActivateRequest { license_server, id, secret };
    server.call(server.enterprise().activate(message)).await.map(drop)
}

/// The plan cannot know which tokens of root and of users the group has.
async fn restore_token(server: &Server, token: &TokenInfo, id: &str) -> Result<(), Status> {
    let message = auth_v2::RestoreAuthTokenRequest { token: Some(token.clone()) };
    match server.call(server.auth().restore_auth_token(with_id(message, id))).await {
        Err(status) if !status.message().contains(TOKEN_EXISTS) => Err(status),
        _ => Ok(()),
    }
}
