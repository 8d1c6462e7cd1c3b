//! Replicas with auth on, and requests to them.

use muster_pachyderm::auth_v2::{
    ActivateRequest, GetRobotTokenRequest, ModifyRoleBindingRequest, Resource, ResourceType,
    RestoreAuthTokenRequest, TokenInfo, WhoAmIRequest, WhoAmIResponse,
};
use muster_pachyderm::license_v2::AddClusterRequest;
use prost_types::Timestamp;
use sha2::{Digest as _, Sha256};
use tonic::{Request, Status};

use super::authority::code;
use super::cli::Cli;
use super::client::Client;
use super::replicas::{Replicas, Setup};
use super::{http, wait};

pub(crate) const ROOT_TOKEN: &str = "a-root-token-of-the-tests-0123456789";
/// The address by which a server registers with itself.
pub(crate) const SELF_ADDRESS: &str = "grpc://localhost:1653";

/// Messages that clients match.
pub(crate) const AUTH_OFF: &str = "the auth service is not activated";
pub(crate) const TOKEN_ABSENT: &str = "no authentication token (try logging in)";
pub(crate) const TOKEN_UNKNOWN: &str =
    "provided auth token is corrupted or has expired (try logging in again)";
pub(crate) const TOKEN_EXPIRED: &str = "token expiration is in the past";

/// A request with a token; without one if `token` is empty.
pub(crate) fn with_token<T>(message: T, token: &str) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request.metadata_mut().insert("authn-token", token.parse().unwrap());
    }
    request
}

/// Activates a license and registers the server with itself.
pub(crate) async fn activate_enterprise(client: &Client) {
    client.activate(&code()).await.unwrap();
    register_itself(client).await;
    client.activate_enterprise(SELF_ADDRESS, "localhost", "localhost").await.unwrap();
}

/// Adds the server to its own clusters, with the ID and the secret `localhost`.
pub(crate) async fn register_itself(client: &Client) {
    let request = AddClusterRequest {
        id: "localhost".to_owned(),
        address: SELF_ADDRESS.to_owned(),
        user_address: SELF_ADDRESS.to_owned(),
        secret: "localhost".to_owned(),
        enterprise_server: true,
        ..AddClusterRequest::default()
    };
    assert_eq!(client.add_cluster(request).await.unwrap(), "localhost");
}

pub(crate) async fn start_with_auth(size: usize) -> Replicas {
    start_setup_with_auth(size, Setup::default()).await
}

/// Replicas with a license and auth on, whose root token is [`ROOT`].
pub(crate) async fn start_setup_with_auth(size: usize, setup: Setup) -> Replicas {
    let replicas = Replicas::start_with(size, setup);
    activate_auth(&replicas.client(0)).await;
    replicas
}

/// Activates a license and auth with the root token [`ROOT`].
pub(crate) async fn activate_auth(client: &Client) {
    activate_enterprise(client).await;
    let request = ActivateRequest { root_token: ROOT_TOKEN.to_owned() };
    let activated = client.auth.clone().activate(request).await.unwrap().into_inner();
    assert_eq!(activated.pach_token, ROOT_TOKEN);
}

/// Environment variables that activate a license and auth with the root token [`ROOT`], and `more`.
pub(crate) fn environment(more: &[(&str, &str)]) -> Vec<(String, String)> {
    let code = code();
    let auth = [
        ("LICENSE_KEY", code.as_str()),
        ("ENTERPRISE_SECRET", "a secret of the environment"),
        ("ACTIVATE_AUTH", "true"),
        ("AUTH_ROOT_TOKEN", ROOT_TOKEN),
    ];
    let variables = [&auth, more].concat();
    variables.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// A command line whose context has the address of this replica and the root token.
pub(crate) fn root_cli(replicas: &Replicas, at: usize) -> Cli {
    let cli = Cli::connected(&replicas.pachd_address(at));
    use_token(&cli, ROOT_TOKEN);
    cli
}

/// Stores a token in the active context.
pub(crate) fn use_token(cli: &Cli, token: &str) {
    cli.ok_with(&["auth", "use-auth-token"], &format!("{token}\n"));
}

/// The leader. Unlike [`Replicas::leader`], it needs no token.
pub(crate) fn leader(replicas: &Replicas) -> usize {
    wait::until("a leader", || {
        (0..replicas.len()).filter(|at| replicas.is_running(*at)).find(|at| {
            let response = http::get(replicas.replica(*at).ops, "/leaderz");
            response.is_some_and(|response| response.status == 200)
        })
    })
}

/// A new token for a robot, valid for `ttl` seconds; forever if it is 0.
pub(crate) async fn create_robot_token(client: &Client, name: &str, ttl: i64) -> String {
    let request = GetRobotTokenRequest { robot: name.to_owned(), ttl };
    client
        .auth
        .clone()
        .get_robot_token(with_token(request, ROOT_TOKEN))
        .await
        .unwrap()
        .into_inner()
        .token
}

/// A token as in extracts, with its hash.
pub(crate) fn token_info(subject: &str, token: &str, expiration: Option<Timestamp>) -> TokenInfo {
    let hashed_token = hex::encode(Sha256::digest(token));
    TokenInfo { subject: subject.to_owned(), expiration, hashed_token }
}

pub(crate) async fn restore(client: &Client, token: TokenInfo) -> Result<(), Status> {
    let request = with_token(RestoreAuthTokenRequest { token: Some(token) }, ROOT_TOKEN);
    client.auth.clone().restore_auth_token(request).await.map(drop)
}

pub(crate) fn cluster_resource() -> Resource {
    Resource { r#type: ResourceType::Cluster.into(), name: String::new() }
}

/// Replaces the roles of a principal on the server.
pub(crate) async fn set_roles(
    client: &Client,
    token: &str,
    principal: &str,
    roles: &[&str],
) -> Result<(), Status> {
    let request = ModifyRoleBindingRequest {
        resource: Some(cluster_resource()),
        principal: principal.to_owned(),
        roles: owned(roles),
    };
    client.auth.clone().modify_role_binding(with_token(request, token)).await.map(drop)
}

pub(crate) async fn who_am_i(client: &Client, token: &str) -> Result<WhoAmIResponse, Status> {
    let response = client.auth.clone().who_am_i(with_token(WhoAmIRequest {}, token)).await?;
    Ok(response.into_inner())
}

pub(crate) fn owned(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

/// Waits until the server rejects a token as expired.
pub(crate) async fn wait_expired(client: &Client, token: &str) {
    wait::until_ok("the token to expire", || async {
        match who_am_i(client, token).await {
            Err(status) if status.message() == TOKEN_EXPIRED => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// Waits for a line of `muster audit list` that contains all these texts.
pub(crate) fn wait_audit_line(replicas: &Replicas, texts: &[&str]) {
    let cli = root_cli(replicas, 0);
    wait::until(&format!("an audit record with {texts:?}"), || {
        let records = cli.ok(&["audit", "list"]);
        records.lines().any(|line| texts.iter().all(|text| line.contains(text))).then_some(())
    });
}
