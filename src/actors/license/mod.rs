//! The license actor owns the activation code and its expiry, the registered clusters, and this
//! server's own registration with a license server.
//!
//! Messages: [`ActivateCode`], [`RegisterCluster`], [`ChangeCluster`], [`RegisterServer`],
//! [`SendOwnHeartbeat`], [`Bootstrap`], and the commands that delete clusters or the license,
//! deactivate the server, set its IDs, and confirm a restore.
//! Timers: the check of the license; on the leader, the server's own heartbeat.

mod expiry;
mod link;

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Context, Handler, Message};
use muster_base::license::{Activation, CodeError, TrustRoots, earlier_expiry};
use muster_base::runtime::{clock, supervisor};
use muster_base::secrets::entropy;
use muster_log as log;
use muster_log::{
    ActivateLicense, AddCluster, BootstrapEnterprise, Rejection, RejectionKind, UpdateCluster,
};
use muster_replica::CallError;
use muster_state::secret::cluster_secret_digest;
use muster_state::{limits, rejection};
use muster_system::saturating_cast;
use prost_types::Timestamp;
use tokio::time::Instant;

use self::expiry::LicenseReport;
pub use self::link::{RegisterServer, SendOwnHeartbeat, reencrypt_registration};
use crate::context::ServerContext;
use crate::context::mailbox::{On, ReplicaActor, Reply, Request};

const CHECK_INTERVAL: Duration = Duration::from_secs(15);

pub struct LicenseActor {
    server: &'static ServerContext,
    /// The keys that may sign activation codes.
    trust_roots: Arc<TrustRoots>,
    report: LicenseReport,
    /// When the server's own last heartbeat failed.
    heartbeat_failed_at: Option<Instant>,
}

/// Verifies an activation code and stores it as the license. The reply is its expiry.
pub struct ActivateCode {
    pub code: String,
    /// An expiry that applies only if it is earlier than the code's own.
    pub ends: Option<Timestamp>,
}

/// Registers a cluster. The reply is its secret, of which only a digest is stored.
pub struct RegisterCluster(pub ClusterRegistration);

/// Changes the registration of a cluster. Empty fields keep their stored values.
pub struct ChangeCluster(pub ClusterRegistration);

/// Sets the license and the server's own registration in one command, from the environment. Accepts
/// an expired code.
pub struct Bootstrap {
    pub code: String,
    pub cluster: ClusterRegistration,
}

accept_commands!(LicenseActor, muster_state::owner::License);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct CheckLicense;

#[derive(Clone, Default)]
pub struct ClusterRegistration {
    pub id: String,
    /// The address at which this server reaches the cluster.
    pub address: String,
    pub user_address: String,
    pub deployment_id: String,
    /// Whether the cluster is an enterprise server.
    pub enterprise_server: bool,
    /// If this is empty, a new registration gets a generated secret.
    pub secret: String,
    /// The secret belongs to `muster agent`, and does not replace the cluster's own.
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

impl Actor for LicenseActor {
    type Context = Context<LicenseActor>;
}

impl ReplicaActor for LicenseActor {
    const NAME: &'static str = "license";

    fn start_timers(&self, context: &mut Self::Context) {
        let server = self.server;
        server.license.every(CHECK_INTERVAL, On::AllReplicas, CheckLicense, server, context);
        let interval = link::CHECK_INTERVAL.min(server.config.own_heartbeat_interval);
        server.license.every(interval, On::Leader, link::SendHeartbeatIfDue, server, context);
    }
}

impl Handler<Request<ActivateCode, Option<Timestamp>>> for LicenseActor {
    type Result = Reply<Option<Timestamp>>;

    fn handle(
        &mut self,
        request: Request<ActivateCode, Option<Timestamp>>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let server = self.server;
        let ActivateCode { code, ends } = request.message;
        let now = clock::to_message(server.replica.time());
        let license = self.license_of(&code, ends, move |roots, code| roots.verify(code, &now));
        Box::pin(async move {
            let command = ActivateLicense { license: Some(license.await?) };
            Ok(server.proposer().execute(request.call, command).await?.expires)
        })
    }
}

impl Handler<Request<RegisterCluster, String>> for LicenseActor {
    type Result = Reply<String>;

    fn handle(
        &mut self,
        request: Request<RegisterCluster, String>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let server = self.server;
        let RegisterCluster(cluster) = request.message;
        Box::pin(async move {
            check_secret_length(&cluster.secret)?;
            let (secret, command) = add_cluster_command(cluster);
            server.proposer().execute(request.call, command).await?;
            Ok(secret)
        })
    }
}

impl Handler<Request<ChangeCluster>> for LicenseActor {
    type Result = Reply;

    fn handle(&mut self, request: Request<ChangeCluster>, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let ChangeCluster(cluster) = request.message;
        Box::pin(async move {
            check_secret_length(&cluster.secret)?;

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
            server.proposer().execute(request.call, command).await
        })
    }
}

impl Handler<Request<Bootstrap>> for LicenseActor {
    type Result = Reply;

    fn handle(&mut self, request: Request<Bootstrap>, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let Bootstrap { code, cluster } = request.message;
        let license = self.license_of(&code, None, TrustRoots::verify_even_if_expired);
        Box::pin(async move {
            let license = license.await?;
            let license_server = cluster.address.clone();
            let (_secret, add_cluster) = add_cluster_command(cluster);
            let command = BootstrapEnterprise {
                license: Some(license),
                license_server,
                cluster: Some(add_cluster),
                version: server.config.compat_version.to_string(),
            };
            server.proposer().execute(request.call, command).await
        })
    }
}

impl Handler<CheckLicense> for LicenseActor {
    type Result = ();

    fn handle(&mut self, _: CheckLicense, _: &mut Self::Context) {
        // At the start, the log is not applied yet.
        if self.server.reader.has_caught_up() {
            self.report.check(self.server);
        }
    }
}

impl LicenseActor {
    pub fn new(server: &'static ServerContext, trust_roots: Arc<TrustRoots>) -> LicenseActor {
        LicenseActor {
            server,
            trust_roots,
            report: LicenseReport::default(),
            heartbeat_failed_at: None,
        }
    }

    /// Verifies a code on a blocking thread, and returns its license in the form that is stored.
    fn license_of(
        &self,
        code: &str,
        ends: Option<Timestamp>,
        verify: impl FnOnce(&TrustRoots, &str) -> Result<Activation, CodeError> + Send + 'static,
    ) -> Reply<log::License> {
        let code = muster_base::license::with_padding(code);
        let server = self.server;
        let roots = Arc::clone(&self.trust_roots);
        Box::pin(async move {
            let (verified, code) =
                supervisor::blocking(move || (verify(&roots, &code), code)).await;
            let claims = verified.map_err(CallError::CodeInvalid)?.claims;

            let expires = earlier_expiry(claims.expiry, ends);
            let license = log::License {
                activation_code: code,
                expires: Some(expires),
                customer: claims.customer,
                max_clusters: claims.max_clusters,
                // A requested expiry that shortens the license has no grace period.
                grace_days: if expires == claims.expiry { claims.grace_days } else { None },
                ..log::License::default()
            };
            server.replica.code_cipher().encrypt(license, &server.reader.local())
        })
    }
}

/// The secret of `cluster` in plaintext, and the command that registers it.
fn add_cluster_command(cluster: ClusterRegistration) -> (String, AddCluster) {
    let secret_generated = cluster.secret.is_empty();
    let secret = if secret_generated { entropy::url_secret() } else { cluster.secret };
    let command = AddCluster {
        secret_digest: digest(&cluster.id, &secret),
        secret_generated,
        by_agent: cluster.by_agent && !secret_generated,
        id: cluster.id,
        address: cluster.address,
        user_address: cluster.user_address,
        cluster_deployment_id: cluster.deployment_id,
        enterprise_server: cluster.enterprise_server,
    };
    (secret, command)
}

/// The actor checks the length, because the state gets only the digest of the secret.
fn check_secret_length(secret: &str) -> Result<(), CallError> {
    if secret.len() <= limits::SECRET_BYTES_MAX {
        return Ok(());
    }
    Err(CallError::Rejected(Rejection {
        limit: saturating_cast::<u64>(limits::SECRET_BYTES_MAX),
        ..rejection::with_subject(RejectionKind::FieldTooLong, "secret")
    }))
}

fn digest(id: &str, secret: &str) -> bytes::Bytes {
    cluster_secret_digest(id, secret).to_vec().into()
}
