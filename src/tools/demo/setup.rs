//! Initial setup: activates the license, the server's own registration and auth.

use std::time::Duration;

use muster_base::license;
use muster_base::license::{Claims, SELF_ADDRESS, SELF_ID};
use muster_cli::output::Failure;
use muster_pachyderm::auth_v2::ActivateRequest as ActivateAuthRequest;
use muster_pachyderm::enterprise_v2::ActivateRequest as ActivateEnterpriseRequest;
use muster_pachyderm::license_v2::{ActivateRequest, AddClusterRequest};
use time::OffsetDateTime;
use tokio::time::sleep;
use tonic::{Code, Status};

use super::DemoSecrets;
use super::replicas::Replicas;
use super::simulated_clusters::ID_NOT_UNIQUE;
use super::waiting::wait_for;

/// A new group refuses some requests for a moment, such as those that need the newest feature level.
const REFUSALS_MAX: u32 = 100;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Part of the error if auth is active already.
const AUTH_ACTIVATED: &str = "already activated";

/// Skips the steps that an earlier run has completed.
pub(super) async fn set_up(
    replicas: &Replicas,
    secrets: &DemoSecrets,
    until: OffsetDateTime,
) -> Result<(), Failure> {
    activate_license(replicas, secrets, until).await?;
    activate_enterprise(replicas, secrets).await?;
    retry_on_replicas("activate auth", Some(AUTH_ACTIVATED), replicas.auths(), async |mut api| {
        api.activate(ActivateAuthRequest { root_token: secrets.root_token.clone() }).await.map(drop)
    })
    .await
}

async fn activate_license(
    replicas: &Replicas,
    secrets: &DemoSecrets,
    until: OffsetDateTime,
) -> Result<(), Failure> {
    let claims = Claims {
        expiry: prost_types::Timestamp { seconds: until.unix_timestamp(), nanos: 0 },
        customer: "muster demo".to_owned(),
        max_clusters: None,
        grace_days: None,
    };
    let code = license::issue(&secrets.private_key, &claims)
        .map_err(|error| Failure::new("cannot issue a license").caused_by(&error))?;

    retry_on_replicas("activate the license", None, replicas.licenses(), async |mut api| {
        let request = ActivateRequest { activation_code: code.clone(), expires: None };
        api.activate(request).await.map(drop)
    })
    .await
}

/// Registers the server with itself, and activates that registration.
async fn activate_enterprise(replicas: &Replicas, secrets: &DemoSecrets) -> Result<(), Failure> {
    retry_on_replicas(
        "register the server itself",
        Some(ID_NOT_UNIQUE),
        replicas.licenses(),
        async |mut api| {
            let request = AddClusterRequest {
                id: SELF_ID.to_owned(),
                address: SELF_ADDRESS.to_owned(),
                user_address: SELF_ADDRESS.to_owned(),
                secret: secrets.fleet_secret.clone(),
                enterprise_server: true,
                ..AddClusterRequest::default()
            };
            api.add_cluster(request).await.map(drop)
        },
    )
    .await?;

    retry_on_replicas(
        "activate enterprise features",
        None,
        replicas.enterprises(),
        async |mut api| {
            let request = ActivateEnterpriseRequest {
                license_server: SELF_ADDRESS.to_owned(),
                id: SELF_ID.to_owned(),
                secret: secrets.fleet_secret.clone(),
            };
            api.activate(request).await.map(drop)
        },
    )
    .await
}

/// Sends a request to the replicas in turn until one succeeds or fails with the text `done`, which
/// means that an earlier run did it. The result is then the default.
pub(super) async fn retry_on_replicas<C: Clone, T: Default>(
    what: &str,
    done: Option<&str>,
    clients: Vec<C>,
    call: impl AsyncFn(C) -> Result<T, Status>,
) -> Result<T, Failure> {
    wait_for(&format!("a replica to {what}"), async {
        let mut refusals = 0;
        for client in clients.iter().cycle() {
            let status = match call(client.clone()).await {
                Ok(response) => return Ok(response),
                Err(status) => status,
            };
            if done.is_some_and(|done| status.message().contains(done)) {
                break;
            }

            if !is_transient(&status) {
                refusals += 1;
            }
            if refusals > REFUSALS_MAX {
                return Err(Failure::new(format!("cannot {what}")).cause(status.message()));
            }
            sleep(RETRY_PAUSE).await;
        }
        Ok(T::default())
    })
    .await
}

/// Whether the error can come from an election, a restart or a busy machine.
fn is_transient(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable
            | Code::DeadlineExceeded
            | Code::ResourceExhausted
            // tonic's code for a request whose connection broke before it was sent.
            | Code::Cancelled
    )
}
