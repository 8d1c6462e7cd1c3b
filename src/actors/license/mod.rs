//! Commands for the license, the registered clusters and the server's own enterprise state;
//! monitors the expiry of the license.
//!
//! in:  methods of [`FleetCommands`], from `api::license`, `api::enterprise` and `serve`
//! out: [`Proposer::propose`]

pub(super) mod link;

use std::sync::Arc;
use std::time::Duration;

use muster_proto::muster::log::v1::{
    self as log, ActivateEnterprise, ActivateLicense, AddCluster, Beat, BootstrapEnterprise,
    ConfigureServer, ConfirmRestore, DeactivateEnterprise, DeleteCluster, HeartbeatEnterprise,
    Internal, LicenseState, Rejection, RejectionKind, RemoveLicenseAndClusters, UpdateCluster,
    command, reply,
};
use prost_types::Timestamp;
use tokio::time::Instant;

use crate::license::code_cipher::ActivationCodeCipher;
use crate::license::{TrustRoots, earlier_expiry};
use crate::replica::call::{Call, CallError, NotDone};
use crate::replica::proposer::Proposer;
use crate::replica::reader::Reader;
use crate::runtime::clock::{self, Clock};
use crate::runtime::mailbox::{CommandSender, Job};
use crate::runtime::supervisor::TaskGuard;
use crate::secrets::entropy::{self, Entropy};
use crate::state::level::Feature;
use crate::state::license::is_in_grace;
use crate::state::secret::cluster_secret_digest;
use crate::state::{LogTime, State, limits, rejection};

const CHECK_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub struct FleetOptions {
    /// The keys that may sign activation codes.
    pub trust_roots: Arc<TrustRoots>,
    /// Encrypts the activation codes.
    pub code_cipher: ActivationCodeCipher,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
}

/// The actor's handle. Cheap to clone.
#[derive(Clone)]
pub struct FleetCommands {
    pub(super) commands: CommandSender,
    reader: Reader,
    options: FleetOptions,
}

#[derive(Clone, Default)]
pub struct ClusterRegistration {
    pub id: String,
    /// The address for this server.
    pub address: String,
    pub user_address: String,
    pub deployment_id: String,
    /// Whether the cluster is an enterprise server.
    pub enterprise_server: bool,
    /// Generated if empty.
    pub secret: String,
    /// The secret is that of `muster agent`, and does not replace the cluster's own.
    pub by_agent: bool,
}

impl std::fmt::Debug for ClusterRegistration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ClusterRegistration { id, address, .. } = self;
        f.debug_struct("ClusterRegistration")
            .field("id", id)
            .field("address", address)
            .finish_non_exhaustive()
    }
}

impl FleetCommands {
    /// Starts the actor on the current actor thread.
    pub fn start(
        options: FleetOptions,
        proposer: Proposer,
        reader: Reader,
        guard: TaskGuard,
    ) -> FleetCommands {
        let monitor = LicenseMonitor {
            reader: reader.clone(),
            clock: Arc::clone(&options.clock),
            last_status: None,
            code_cipher: options.code_cipher.clone(),
            code_undecryptable: false,
        };
        let job: Job = Box::pin(async move { monitor.run().await });
        let commands = CommandSender::start(proposer, guard, vec![job]);
        FleetCommands { commands, reader, options }
    }

    /// Decrypts the activation code of a stored license.
    pub fn decrypt_code(&self, license: &log::License) -> Result<String, CallError> {
        self.options.code_cipher.decrypt(license)
    }

    /// The license as it is stored in the log.
    pub(super) fn encrypt_code(&self, license: log::License) -> Result<log::License, CallError> {
        self.options.code_cipher.encrypt(license, &self.reader.local())
    }

    /// Verifies an activation code and stores it as the license. `ends` can only shorten the
    /// license.
    ///
    /// # Errors
    /// [`CallError::CodeInvalid`], before anything is proposed.
    pub async fn activate(
        &self,
        call: Call,
        code: String,
        ends: Option<Timestamp>,
    ) -> Result<Option<Timestamp>, CallError> {
        let license = self.verify(code, ends, ExpiryCheck::Required).await?;
        let kind = command::Kind::ActivateLicense(ActivateLicense { license: Some(license) });
        let reply = self.commands.send(call, kind).await?.reply;
        let reply::Kind::LicenseActivated(activated) = reply else {
            return Err(CallError::UnexpectedReply);
        };
        Ok(activated.expires)
    }

    /// Deletes the license and all clusters.
    pub async fn delete_all(&self, call: Call) -> Result<(), CallError> {
        self.commands
            .execute(call, command::Kind::RemoveLicenseAndClusters(RemoveLicenseAndClusters {}))
            .await
    }

    /// Registers a cluster and returns its secret, of which only a digest is stored.
    pub async fn add_cluster(
        &self,
        call: Call,
        cluster: ClusterRegistration,
    ) -> Result<String, CallError> {
        check_secret(&cluster.secret)?;
        let (secret, command) = self.add_cluster_command(cluster);
        self.commands.execute(call, command::Kind::AddCluster(command)).await?;
        Ok(secret)
    }

    /// Changes the fields that are not empty.
    pub async fn update_cluster(
        &self,
        call: Call,
        cluster: ClusterRegistration,
    ) -> Result<(), CallError> {
        check_secret(&cluster.secret)?;
        if cluster.by_agent && !self.has_agent_secrets() {
            return Err(CallError::Rejected(rejection::new(RejectionKind::CommandIncomplete)));
        }
        let secret_digest = if cluster.secret.is_empty() {
            bytes::Bytes::new()
        } else {
            digest(&cluster.id, &cluster.secret)
        };
        let command = UpdateCluster {
            secret_digest,
            id: cluster.id,
            address: cluster.address,
            user_address: cluster.user_address,
            cluster_deployment_id: cluster.deployment_id,
            by_agent: cluster.by_agent,
        };
        self.commands.execute(call, command::Kind::UpdateCluster(command)).await
    }

    /// Deletes a registration; an unknown id is not an error.
    pub async fn delete_cluster(&self, call: Call, id: String) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::DeleteCluster(DeleteCluster { id })).await
    }

    /// Ends the quarantine of a restored state: from now on, heartbeats of unknown clusters are
    /// rejected.
    pub async fn confirm_restore(&self, call: Call) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::ConfirmRestore(ConfirmRestore {})).await
    }

    /// Activates the enterprise features of this server under a registration in its own fleet.
    pub async fn activate_enterprise(
        &self,
        call: Call,
        license_server: String,
        (id, secret): (String, String),
        version: String,
    ) -> Result<(), CallError> {
        let heartbeat =
            Beat { secret_digest: digest(&id, &secret), id, version, ..Beat::default() };
        let command = ActivateEnterprise { license_server, beat: Some(heartbeat) };
        self.commands.execute(call, command::Kind::ActivateEnterprise(command)).await
    }

    /// Sends this server's own heartbeat. Returns the resulting state of its enterprise features.
    pub async fn send_own_heartbeat(
        &self,
        call: Call,
        version: String,
    ) -> Result<LicenseState, CallError> {
        let kind = command::Kind::HeartbeatEnterprise(HeartbeatEnterprise { version });
        self.execute_enterprise(call, kind).await
    }

    /// Executes a command whose reply is the enterprise state.
    pub(super) async fn execute_enterprise(
        &self,
        call: Call,
        kind: command::Kind,
    ) -> Result<LicenseState, CallError> {
        let reply = self.commands.send(call, kind).await?.reply;
        let reply::Kind::EnterpriseState(state) = reply else {
            return Err(CallError::UnexpectedReply);
        };
        Ok(state.state())
    }

    /// Deactivates the enterprise features of this server.
    pub async fn deactivate_enterprise(&self, call: Call) -> Result<(), CallError> {
        self.commands
            .execute(call, command::Kind::DeactivateEnterprise(DeactivateEnterprise {}))
            .await
    }

    /// Sets the license, the own registration and the own enterprise state in one command,
    /// according to the environment. Accepts expired codes.
    pub async fn bootstrap(
        &self,
        code: String,
        cluster: ClusterRegistration,
        version: String,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let license = self.verify(code, None, ExpiryCheck::Skipped).await?;
        let license_server = cluster.address.clone();
        let (_, cluster) = self.add_cluster_command(cluster);
        let command = BootstrapEnterprise {
            license: Some(license),
            license_server,
            cluster: Some(cluster),
            version,
        };
        let call = Call::internal(Internal::LicenseServer, deadline);
        self.commands.execute(call, command::Kind::BootstrapEnterprise(command)).await
    }

    /// Sets the ids of the server; the cluster id is permanent after the first call.
    pub async fn configure_server(
        &self,
        deployment_id: String,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let cluster_id = entropy::uuid(self.options.entropy.as_ref());
        let command = ConfigureServer { cluster_id, deployment_id };
        let call = Call::internal(Internal::EnterpriseService, deadline);
        self.commands.send(call, command::Kind::ConfigureServer(command)).await.map(drop)
    }

    fn has_agent_secrets(&self) -> bool {
        self.reader.with_local(|state| state.has(Feature::AgentBesidePachd))
    }

    /// The command that registers `cluster`, and the secret in plaintext.
    fn add_cluster_command(&self, cluster: ClusterRegistration) -> (String, AddCluster) {
        let secret_generated = cluster.secret.is_empty();
        let secret = if secret_generated {
            entropy::url_secret(self.options.entropy.as_ref())
        } else {
            cluster.secret
        };
        let command = AddCluster {
            secret_digest: digest(&cluster.id, &secret),
            secret_generated,
            by_agent: cluster.by_agent && !secret_generated && self.has_agent_secrets(),
            id: cluster.id,
            address: cluster.address,
            user_address: cluster.user_address,
            cluster_deployment_id: cluster.deployment_id,
            enterprise_server: cluster.enterprise_server,
        };
        (secret, command)
    }

    /// Verifies a code on a blocking thread.
    async fn verify(
        &self,
        code: String,
        ends: Option<Timestamp>,
        expired: ExpiryCheck,
    ) -> Result<log::License, CallError> {
        let keys = Arc::clone(&self.options.trust_roots);
        let now = clock::to_message(self.options.clock.now());
        let checked = tokio::task::spawn_blocking(move || {
            let activation = match expired {
                ExpiryCheck::Required => keys.verify(&code, &now),
                ExpiryCheck::Skipped => keys.verify_even_if_expired(&code),
            };
            activation.map(|activation| (code, activation.claims))
        });
        let (activation_code, claims) = checked
            .await
            .map_err(|_| CallError::from(NotDone::Stopping))?
            .map_err(CallError::CodeInvalid)?;
        let expires = earlier_expiry(claims.expiry, ends);
        self.encrypt_code(log::License {
            activation_code,
            expires: Some(expires),
            customer: claims.customer,
            max_clusters: claims.max_clusters,
            // A requested expiry that shortens the license has no grace period.
            grace_days: claims.grace_days.filter(|_| expires == claims.expiry),
            ..log::License::default()
        })
    }
}

#[derive(Clone, Copy, Debug)]
enum ExpiryCheck {
    Required,
    Skipped,
}

/// Checked here, as the state gets only the digest of the secret.
fn check_secret(secret: &str) -> Result<(), CallError> {
    if secret.len() <= limits::SECRET_BYTES_MAX {
        return Ok(());
    }
    Err(CallError::Rejected(Rejection {
        limit: u64::try_from(limits::SECRET_BYTES_MAX).unwrap_or(u64::MAX),
        ..rejection::with_subject(RejectionKind::FieldTooLong, "secret")
    }))
}

fn digest(id: &str, secret: &str) -> bytes::Bytes {
    cluster_secret_digest(id, secret).to_vec().into()
}

struct LicenseMonitor {
    reader: Reader,
    clock: Arc<dyn Clock>,
    /// The license status at the last check.
    last_status: Option<LicenseExpiryStatus>,
    code_cipher: ActivationCodeCipher,
    /// Whether the code could not be decrypted at the last check.
    code_undecryptable: bool,
}

impl LicenseMonitor {
    async fn run(mut self) -> ! {
        let mut interval = tokio::time::interval(CHECK_INTERVAL);
        loop {
            interval.tick().await;
            // At the start, the log is not applied yet.
            if self.reader.has_caught_up() {
                self.check_license();
            }
        }
    }

    /// Reports the license status in metrics, and its changes in the log.
    fn check_license(&mut self) {
        let view = self.reader.local();
        let now = LogTime(self.clock.now().0);
        let standing = LicenseExpiryStatus::of(&view, now);
        for one in LicenseExpiryStatus::ALL {
            let gauge = metrics::gauge!("muster_license_state", "state" => one.name());
            gauge.set(if one == standing { 1.0 } else { 0.0 });
        }
        self.check_code(&view);
        if self.last_status.replace(standing) == Some(standing) {
            return;
        }
        match standing {
            LicenseExpiryStatus::Expired => {
                tracing::error!("license expired, only administrators can sign in: renew it");
            }
            LicenseExpiryStatus::Grace => {
                tracing::warn!("license expired, in the grace period: renew it");
            }
            LicenseExpiryStatus::None => tracing::info!("no license activated"),
            LicenseExpiryStatus::Active => tracing::info!("license is active"),
        }
    }

    /// Reports if this replica cannot decrypt the activation code, because it has no data key or
    /// another one than the replica that stored it.
    fn check_code(&mut self, view: &State) {
        let closed = self.code_cipher.is_undecryptable(view);
        metrics::gauge!("muster_license_code_closed").set(if closed { 1.0 } else { 0.0 });
        if closed && !self.code_undecryptable {
            tracing::error!(
                "cannot decrypt the activation code of the license, so heartbeats fail: give this \
                 replica the same --data-key-file as the other replicas"
            );
        }
        self.code_undecryptable = closed;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LicenseExpiryStatus {
    None,
    Active,
    /// Expired, but still valid for the days of grace.
    Grace,
    Expired,
}

impl LicenseExpiryStatus {
    const ALL: [LicenseExpiryStatus; 4] = [
        LicenseExpiryStatus::None,
        LicenseExpiryStatus::Active,
        LicenseExpiryStatus::Grace,
        LicenseExpiryStatus::Expired,
    ];

    fn of(view: &State, now: LogTime) -> LicenseExpiryStatus {
        let Some(license) = view.licensing().record() else { return LicenseExpiryStatus::None };
        if is_in_grace(license, now) {
            return LicenseExpiryStatus::Grace;
        }
        match view.license_state(now) {
            LicenseState::Expired => LicenseExpiryStatus::Expired,
            LicenseState::None | LicenseState::Active | LicenseState::HeartbeatFailed => {
                LicenseExpiryStatus::Active
            }
        }
    }

    fn name(self) -> &'static str {
        match self {
            LicenseExpiryStatus::None => "none",
            LicenseExpiryStatus::Active => "active",
            LicenseExpiryStatus::Grace => "grace",
            LicenseExpiryStatus::Expired => "expired",
        }
    }
}
