//! Registers the agent's cluster with a license server.
//!
//! pachd may be registered under the same ID. Replacing its secret would get its heartbeats
//! refused. So the agent marks its secret as an *agent secret*, which the server keeps beside pachd's.

use std::path::PathBuf;
use std::time::Duration;

use muster_base::net::dial::DIAL_TIMEOUT;
use muster_base::net::metadata::{TOKEN, WARNINGS};
use muster_base::net::muster_address::narrow_list;
use muster_base::runtime::backoff::Backoff;
use muster_base::secrets::entropy;
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_pachyderm::license_v2::{AddClusterRequest, UpdateClusterRequest};
use muster_types::heartbeat_metadata;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Status};
use tracing::{info, warn};

use super::AgentOptions;
use super::enterprise_state::EnterpriseState;
use super::heartbeat::shorten_by_up_to_half;
use super::pachd::PachdIdentity;
use super::record::LicenseServerCredentials;
use super::server_dialer::ServerDialer;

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
    /// If `None`, the agent uses its stored secret, or generates one.
    pub secret: Option<String>,
    /// The cluster's address for the license server, as Pachyderm's API defines it. Muster stores
    /// and shows the address, but never connects to it.
    pub address: String,
    /// The address at which users reach the cluster.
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

const ONLY_ONE_SECRET_ERROR: &str = "the cluster ID is already registered, and this enterprise server has only one secret for it, \
     which pachd may be using: upgrade the server, set ENTERPRISE_SECRET to that secret, or use \
     another --id";

const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(5));

/// Registers the cluster of an agent.
pub(super) struct Registrar<'a> {
    pub(super) registration: &'a AgentRegistration,
    pub(super) options: &'a AgentOptions,
    pub(super) enterprise_state: &'a EnterpriseState,
}

impl Registrar<'_> {
    /// Registers the cluster and activates the license; retries until it succeeds. In the meantime,
    /// the agent runs without a license.
    pub(super) async fn register_until_successful(&self) {
        let registration = self.registration;
        // A new secret is lost if the process exits before the registration is stored; the next
        // start then updates the registration with another one.
        let known_secret = self.known_secret();
        let is_secret_new = known_secret.is_none();
        let secret = known_secret.unwrap_or_else(entropy::url_secret);

        let mut delays = RETRY_DELAYS;
        loop {
            let attempt = async {
                let credentials = LicenseServerCredentials {
                    license_server: narrow_list(&registration.server).await,
                    id: registration.id.clone(),
                    secret: secret.clone(),
                };
                self.register(&credentials.license_server, &secret, is_secret_new).await?;
                self.enterprise_state.activate(credentials).await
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
            tokio::time::sleep(shorten_by_up_to_half(delays.next_delay())).await;
        }
    }

    /// The configured secret, or the stored one.
    fn known_secret(&self) -> Option<String> {
        let stored = self.enterprise_state.record().credentials.clone();
        let stored = stored.filter(|credentials| credentials.id == self.registration.id);
        self.registration.secret.clone().or(stored.map(|credentials| credentials.secret))
    }

    /// The identity of pachd. An agent without `--cluster` has no pachd, and registers itself as
    /// the cluster.
    async fn identity(&self) -> PachdIdentity {
        let mut identity = match &self.options.pachd {
            Some(pachd) => pachd.identity().await,
            None => PachdIdentity {
                deployment_id: self.enterprise_state.record().deployment_id.clone(),
                may_be_registered: false,
            },
        };
        if let Some(configured) = &self.options.deployment_id {
            identity.deployment_id.clone_from(configured);
        }
        identity
    }

    /// Adds the cluster, or updates an existing registration without replacing the secret of a
    /// pachd.
    async fn register(
        &self,
        server: &str,
        secret: &str,
        is_secret_new: bool,
    ) -> Result<(), Status> {
        let registration = self.registration;
        let dialer = ServerDialer::new(self.options);
        let channel = dialer.connect(server, DIAL_TIMEOUT).await?;
        let PachdIdentity { deployment_id, may_be_registered } = self.identity().await;
        let mut client = ApiClient::new(channel);

        let add = AddClusterRequest {
            id: registration.id.clone(),
            address: registration.address.clone(),
            secret: secret.to_owned(),
            user_address: registration.user_address.clone(),
            cluster_deployment_id: deployment_id.clone(),
            enterprise_server: false,
        };
        let mut add = request_with_token(add, registration)?;
        heartbeat_metadata::insert_agent_secret(add.metadata_mut());
        let rejection = match client.add_cluster(add).await {
            Err(status) if status.message().contains(ID_NOT_UNIQUE) => status,
            result => return result.map(drop),
        };
        log_warnings(&rejection, registration);

        let update = UpdateClusterRequest {
            id: registration.id.clone(),
            address: registration.address.clone(),
            user_address: registration.user_address.clone(),
            cluster_deployment_id: deployment_id,
            secret: secret.to_owned(),
        };
        let mut update = request_with_token(update, registration)?;

        let server_keeps_agent_secret = heartbeat_metadata::has_agent_secret(rejection.metadata());
        if server_keeps_agent_secret {
            heartbeat_metadata::insert_agent_secret(update.metadata_mut());
        } else if may_be_registered {
            // This server keeps one secret for each cluster, which pachd may be using.
            if is_secret_new {
                return Err(Status::failed_precondition(ONLY_ONE_SECRET_ERROR));
            }
            // An empty secret leaves the server's secret unchanged. The activation then shows
            // whether the agent has the same one.
            update.get_mut().secret.clear();
        }
        client.update_cluster(update).await.map(drop)
    }
}

fn log_warnings(rejection: &Status, registration: &AgentRegistration) {
    let warnings = rejection.metadata().get_all_bin(WARNINGS);
    for warning in warnings.iter().filter_map(|warning| warning.to_bytes().ok()) {
        let warning = String::from_utf8_lossy(&warning);
        warn!(id = registration.id, %warning, "updating an existing registration");
    }
}

fn request_with_token<T>(
    message: T,
    registration: &AgentRegistration,
) -> Result<Request<T>, Status> {
    let mut request = Request::new(message);
    request.set_timeout(Duration::from_mins(1));
    if let Some(token) = &registration.token {
        request.metadata_mut().insert(TOKEN, token.read()?);
    }
    Ok(request)
}
