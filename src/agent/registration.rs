//! Registers the agent's cluster with a license server.

use std::path::PathBuf;
use std::time::Duration;

use muster_proto::license_v2::api_client::ApiClient;
use muster_proto::license_v2::{AddClusterRequest, UpdateClusterRequest};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Status};
use tracing::{info, warn};

use super::enterprise_state::EnterpriseState;
use super::heartbeat::random_fraction;
use super::record::LicenseServerCredentials;
use crate::address::Address;
use crate::dial::{self, DIAL_TIMEOUT, TrustedCertificates};
use crate::entropy::Entropy;

/// The token for the license server.
#[derive(Clone)]
pub enum LicenseServerToken {
    Inline(String),
    /// Read for each attempt, as the file may be created or changed later.
    File(PathBuf),
}

impl LicenseServerToken {
    fn read(&self) -> Result<MetadataValue<Ascii>, Status> {
        let unusable = || Status::invalid_argument("the token for the license server is invalid");
        let text = match self {
            LicenseServerToken::Inline(text) => text.clone(),
            LicenseServerToken::File(path) => muster_text::read(path).map_err(|error| {
                let path = muster_text::file_name(path);
                Status::failed_precondition(format!("cannot read the token in {path}: {error}"))
            })?,
        };
        text.trim().parse().map_err(|_| unusable())
    }
}

#[derive(Clone)]
pub struct AgentRegistration {
    /// `[scheme://]host[:port]` of the license server.
    pub server: String,
    /// `None` while auth is not active on the license server.
    pub token: Option<LicenseServerToken>,
    /// The cluster id.
    pub id: String,
    /// If `None`, the stored secret or a generated one.
    pub secret: Option<String>,
    /// The address for the license server.
    pub address: String,
    pub user_address: String,
}

impl std::fmt::Debug for AgentRegistration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AgentRegistration")
            .field("server", &self.server)
            .field("id", &self.id)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// The text with which a license server rejects an existing id.
const ID_NOT_UNIQUE: &str = "cluster ID is not unique";
/// The metadata key of the warnings that Muster adds to it.
const WARNINGS_KEY: &str = "muster-warning-bin";

const RETRY_DELAY_MAX: Duration = Duration::from_mins(5);

/// Registers the cluster and activates the license; retries until it succeeds. In the meantime, the
/// agent runs without a license.
pub(super) async fn register_until_successful(
    enterprise_state: &EnterpriseState,
    registration: &AgentRegistration,
    secret: &str,
    deployment_id: &str,
    roots: &TrustedCertificates,
    entropy: &dyn Entropy,
) {
    let mut pause = Duration::from_secs(1);
    loop {
        let attempt = async {
            register(registration, secret, deployment_id, roots).await?;
            let credentials = LicenseServerCredentials {
                license_server: registration.server.clone(),
                id: registration.id.clone(),
                secret: secret.to_owned(),
            };
            enterprise_state.activate(credentials).await
        };
        match attempt.await {
            Ok(()) => {
                info!(id = %registration.id, "registered");
                return;
            }
            Err(status) => {
                warn!(
                    id = %registration.id,
                    reason = status.message(),
                    "cannot register this cluster yet, retrying"
                );
            }
        }
        tokio::time::sleep(pause.mul_f64(0.5 + random_fraction(entropy) / 2.0)).await;
        pause = (pause * 2).min(RETRY_DELAY_MAX);
    }
}

/// Adds the cluster, or updates an existing registration.
async fn register(
    registration: &AgentRegistration,
    secret: &str,
    deployment_id: &str,
    roots: &TrustedCertificates,
) -> Result<(), Status> {
    let address: Address = registration.server.parse().map_err(|error| {
        Status::invalid_argument(format!("could not parse the pachd address: {error}"))
    })?;
    let channel = dial::connect(&address, roots, DIAL_TIMEOUT, |_| {})
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let mut license = ApiClient::new(channel);
    let add = AddClusterRequest {
        id: registration.id.clone(),
        address: registration.address.clone(),
        secret: secret.to_owned(),
        user_address: registration.user_address.clone(),
        cluster_deployment_id: deployment_id.to_owned(),
        enterprise_server: false,
    };
    match license.add_cluster(with_token(add, registration)?).await {
        Ok(_) => Ok(()),
        Err(status) if status.message().contains(ID_NOT_UNIQUE) => {
            let warnings = status.metadata().get_all_bin(WARNINGS_KEY);
            for warning in warnings.iter().filter_map(|warning| warning.to_bytes().ok()) {
                let warning = String::from_utf8_lossy(&warning);
                warn!(id = registration.id, %warning, "replacing an existing registration");
            }
            let update = UpdateClusterRequest {
                id: registration.id.clone(),
                address: registration.address.clone(),
                user_address: registration.user_address.clone(),
                cluster_deployment_id: deployment_id.to_owned(),
                secret: secret.to_owned(),
            };
            license.update_cluster(with_token(update, registration)?).await.map(drop)
        }
        Err(status) => Err(status),
    }
}

fn with_token<T>(message: T, registration: &AgentRegistration) -> Result<Request<T>, Status> {
    let mut request = Request::new(message);
    request.set_timeout(Duration::from_mins(1));
    if let Some(token) = &registration.token {
        request.metadata_mut().insert("authn-token", token.read()?);
    }
    Ok(request)
}
