//! Activates auth in the tested group, which is its own enterprise server. Requests are
//! authenticated as root.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use muster_pachyderm::auth_v2::ActivateRequest;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::enterprise_v2::ActivateRequest as JoinRequest;
use muster_pachyderm::enterprise_v2::api_client::ApiClient as EnterpriseClient;
use muster_pachyderm::license_v2::AddClusterRequest;
use muster_pachyderm::license_v2::api_client::ApiClient as LicenseClient;
use tokio::time::{sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::environment::Environment;

/// The cluster id of the enterprise server itself.
pub(super) const SERVER_ID: &str = "self";
const SERVER_SECRET: &str = "of-itself";
const SERVER_ADDRESS: &str = "grpc://localhost:1653";
/// Only used in the isolated network of a run.
const ROOT_TOKEN: &str = "the-root-token-of-a-group-that-is-hurt";
const TOKEN_HEADER: &str = "authn-token";
const ATTEMPTS: usize = 100;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to a replica with root's token.
pub(super) type RootConnection =
    InterceptedService<Channel, fn(Request<()>) -> Result<Request<()>, Status>>;

/// Adds root's token to requests without a token.
pub(super) fn root_connection(channel: Channel) -> RootConnection {
    InterceptedService::new(channel, add_root_token)
}

#[expect(clippy::unnecessary_wraps, reason = "required by the type of interceptors")]
fn add_root_token(mut request: Request<()>) -> Result<Request<()>, Status> {
    if !request.metadata().contains_key(TOKEN_HEADER) {
        set_token(&mut request, ROOT_TOKEN);
    }
    Ok(request)
}

pub(super) fn set_token<T>(request: &mut Request<T>, token: &str) {
    if let Ok(token) = token.parse::<MetadataValue<_>>() {
        request.metadata_mut().insert(TOKEN_HEADER, token);
    }
}

/// Writes root's token to a file, for the command line.
pub(super) fn write_token_file(stage: &Environment) -> Result<PathBuf, String> {
    let path = stage.folder.join("root-token");
    fs::write(&path, ROOT_TOKEN).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(path)
}

/// Activates the enterprise server and auth. Retries each step until it succeeds.
pub(super) async fn activate_auth(lines: &[RootConnection]) -> Result<(), String> {
    retry_until_done(lines, |line| async move {
        let request = AddClusterRequest {
            id: SERVER_ID.into(),
            secret: SERVER_SECRET.into(),
            address: SERVER_ADDRESS.into(),
            enterprise_server: true,
            ..AddClusterRequest::default()
        };
        LicenseClient::new(line).add_cluster(request).await.map(drop)
    })
    .await?;

    retry_until_done(lines, |line| async move {
        let id = SERVER_ID.into();
        let secret = SERVER_SECRET.into();
        let request = JoinRequest { license_server: SERVER_ADDRESS.into(), id, secret };
        EnterpriseClient::new(line).activate(request).await.map(drop)
    })
    .await?;

    retry_until_done(lines, |line| async move {
        AuthClient::new(line)
            .activate(ActivateRequest { root_token: ROOT_TOKEN.into() })
            .await
            .map(drop)
    })
    .await
}

/// Sends the request to one replica after the other. A request that was already applied counts as
/// success.
async fn retry_until_done<F>(
    lines: &[RootConnection],
    ask: impl Fn(RootConnection) -> F,
) -> Result<(), String>
where
    F: Future<Output = Result<(), Status>>,
{
    let mut last = "no replicas".to_owned();
    for line in lines.iter().cycle().take(ATTEMPTS) {
        match timeout(REQUEST_TIMEOUT, ask(line.clone())).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(status)) if is_already_done(&status) => return Ok(()),
            Ok(Err(status)) => last = status.to_string(),
            Err(_) => "timeout".clone_into(&mut last),
        }
        sleep(Duration::from_millis(100)).await;
    }
    Err(format!("cannot activate the enterprise server: {last}"))
}

fn is_already_done(status: &Status) -> bool {
    let says = |words| status.message().contains(words);
    status.code() != Code::Unavailable
        && (says("cluster ID is not unique") || says("already activated"))
}
