//! The agent: a small server that registers like a Pachyderm cluster, sends heartbeats and stores
//! the license. It serves clusters whose *pachd* (Pachyderm's server) does not do this itself, and
//! other licensed software. The *license server*, or *enterprise server*, receives the heartbeats.
//!
//! While the license server is not reachable, the license stays valid until it expires. Only an
//! explicit rejection by that server disables it.
//!
//! With the credentials of an *enrollment* (`muster cluster create`), the agent also manages its
//! cluster: see [`management`].

mod credentials;
mod enterprise_state;
mod health_service;
mod heartbeat;
pub mod management;
mod pachd;
mod probes;
mod record;
mod registration;
mod report;
mod server_dialer;
mod service;
mod shared_problem;
mod trust;

use std::fs::File;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use credentials::{AgentCredentials, ROBOT};
use enterprise_state::EnterpriseState;
pub use health_service::serve_unready;
pub use heartbeat::INTERVAL_MIN;
use management::Manager;
use muster_base::runtime::clock::Clock;
use muster_base::secrets::entropy;
use muster_pachyderm::admin_v2::api_server::ApiServer as AdminServer;
use muster_pachyderm::enterprise_v2::api_server::ApiServer as EnterpriseServer;
use muster_pachyderm::versionpb_v2::Version;
use muster_pachyderm::versionpb_v2::api_server::ApiServer as VersionServer;
use muster_types::heartbeat_metadata;
use muster_types::v1::{AgentReport, AgentSetup};
pub use pachd::Pachd;
use probes::Probes;
pub use probes::{Probe, ProbeSettings};
pub use record::RecordError;
use record::{AgentRecord, LicenseServerCredentials, RecordFile};
use registration::Registrar;
pub use registration::{AgentRegistration, LicenseServerToken};
use report::ReportSettings;
use server_dialer::ServerDialer;
use service::AgentService;
pub use shared_problem::SharedProblem;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Identity, Server, ServerTlsConfig};
use tracing::info;
pub use trust::ServerTrust;

const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long open connections can delay the exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The limit for the encoded region and labels. It leaves space in a report for a problem, and 64
/// further bytes for the interval and the setup.
pub const ATTRIBUTES_BYTES_MAX: usize =
    heartbeat_metadata::REPORT_BYTES_MAX - pachd::PROBLEM_BYTES_MAX - 64;

#[derive(Debug)]
pub struct AgentOptions {
    pub listen: SocketAddr,
    /// Certificate chain and key in PEM; `None` for plaintext.
    pub tls: Option<(Vec<u8>, Vec<u8>)>,
    /// The file with the persistent state.
    pub record: PathBuf,
    /// The time between heartbeats; `None` to follow the license server's recommendation.
    pub interval: Option<Duration>,
    /// The version that the agent serves. Heartbeats report it while pachd's version is unknown.
    pub version: Version,
    /// The region and the labels of the cluster, at most [`ATTRIBUTES_BYTES_MAX`].
    pub attributes: AgentReport,
    /// The pachd of the cluster, whose version, auth state and problems are reported.
    pub pachd: Option<Pachd>,
    /// They run only with a `pachd`.
    pub probes: ProbeSettings,
    /// If `None`, the agent registers pachd's deployment ID, or a generated one if it has no pachd.
    pub deployment_id: Option<String>,
    /// For connections to the license server.
    pub trust: ServerTrust,
    /// Registers the agent at the start; otherwise it waits for an activation request.
    pub registration: Option<AgentRegistration>,
    /// With these credentials of an enrollment, the agent manages `pachd` and needs no
    /// registration.
    pub credentials: Option<AgentCredentials>,
    /// The agent has got `credentials` from its own enrollment.
    pub enrolls_itself: bool,
    /// Why the cluster lacks the addresses that the agent was given.
    pub settings_problem: SharedProblem,
}

impl AgentOptions {
    /// Fails if the certificate and the key are invalid or do not match, as in the middle of a
    /// renewal.
    pub fn check_certificate(&self) -> Result<(), AgentError> {
        server_builder(self).map(drop)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("cannot listen on {address}: {source}")]
    Listen { address: SocketAddr, source: io::Error },
    #[error(transparent)]
    Record(#[from] RecordError),
    /// Invalid certificate or key, or the server failed.
    #[error("cannot serve: {0}")]
    Serve(#[from] tonic::transport::Error),
    /// The gRPC reflection service failed to start.
    #[error("cannot start the gRPC reflection service: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
}

fn setup(options: &AgentOptions) -> AgentSetup {
    if options.enrolls_itself {
        AgentSetup::EnrollmentToken
    } else if options.credentials.is_some() {
        AgentSetup::Credentials
    } else if options.registration.is_some() {
        AgentSetup::Registration
    } else {
        AgentSetup::Activation
    }
}

fn report_settings(options: &AgentOptions) -> ReportSettings {
    // Enterprise servers ignore reports with a longer interval.
    let interval = options.interval.map(|interval| interval.min(heartbeat::INTERVAL_MAX));
    let interval = interval.and_then(|interval| interval.try_into().ok());
    ReportSettings {
        version: format_version(&options.version),
        report: AgentReport {
            interval,
            setup: setup(options).into(),
            ..options.attributes.clone()
        },
        pachd: options.pachd.clone(),
        probes: Probes::new(options.probes.clone()),
    }
}

/// An agent that is ready to serve.
pub struct Agent {
    listener: TcpListener,
    address: SocketAddr,
    options: AgentOptions,
    enterprise_state: Arc<EnterpriseState>,
    deployment_id: String,
    /// The manager, and the file lock on its record.
    manager: Option<(Manager, File)>,
}

impl Agent {
    /// Binds the listener and reads the persistent state, or creates it.
    pub async fn bind(options: AgentOptions, clock: Arc<dyn Clock>) -> Result<Agent, AgentError> {
        let listen_error = |source| AgentError::Listen { address: options.listen, source };
        let listener = TcpListener::bind(options.listen).await.map_err(listen_error)?;
        let address = listener.local_addr().map_err(listen_error)?;

        let file = RecordFile::new(options.record.clone());
        let mut record = read_or_create_record(&file)?;

        let dialer = ServerDialer::new(&options);
        let mut manager = None;
        if let Some(credentials) = options.credentials.clone()
            && let Some(pachd) = &options.pachd
        {
            // A managing agent sends its heartbeats with the credentials of the enrollment.
            let AgentCredentials { server, id, secret, .. } = credentials.clone();
            record.credentials =
                Some(LicenseServerCredentials { license_server: server, id, secret });

            let lock = file.lock()?;
            manager =
                Some((Manager::open(credentials, pachd, &options, Arc::clone(&clock))?, lock));
        }

        let deployment_id =
            options.deployment_id.clone().unwrap_or_else(|| record.deployment_id.clone());
        let report = report_settings(&options);
        let enterprise_state = Arc::new(EnterpriseState::new(file, record, clock, dialer, report));
        Ok(Agent { listener, address, options, enterprise_state, deployment_id, manager })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves requests and sends heartbeats until `stop`.
    pub async fn serve(self, stop: impl Future<Output = ()>) -> Result<(), AgentError> {
        let service = AgentService {
            enterprise_state: Arc::clone(&self.enterprise_state),
            version: self.options.version.clone(),
            deployment_id: self.deployment_id.clone(),
            is_managing: self.manager.is_some(),
        };
        let (readiness, health_service) = health_service::service().await;
        let reflection = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(muster_pachyderm::DESCRIPTORS)
            .build_v1()?;
        let mut server = server_builder(&self.options)?;

        let stopping = CancellationToken::new();
        let stop = async {
            stop.await;
            stopping.cancel();
        };
        let shutdown_timeout = async {
            stopping.cancelled().await;
            tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
        };
        let becoming_ready = async {
            if let Some((manager, _)) = &self.manager {
                manager.wait_until_ready().await;
            }
            readiness.set_ready().await;
            info!(address = %self.address, "agent is ready");
            // Becoming ready must not end the `select!` below.
            std::future::pending::<()>().await;
        };

        let serving = server
            .add_service(health_service)
            .add_service(reflection)
            .add_service(EnterpriseServer::new(service.clone()))
            .add_service(AdminServer::new(service.clone()))
            .add_service(VersionServer::new(service))
            .serve_with_incoming_shutdown(TcpListenerStream::new(self.listener), stop);

        let working = async {
            if let Some(registration) = &self.options.registration {
                let options = &self.options;
                let enterprise_state = &*self.enterprise_state;
                let registrar = Registrar { registration, options, enterprise_state };
                registrar.register_until_successful().await;
            }
            if let Some((manager, _)) = &self.manager {
                Box::pin(manager.run(self.options.interval)).await;
            }
            // The registration must not end the `select!` below.
            std::future::pending::<()>().await;
        };
        let heartbeats = heartbeat::send_heartbeats(&self.enterprise_state, self.options.interval);

        tokio::select! {
            served = serving => Ok(served?),
            () = shutdown_timeout => Ok(()),
            () = becoming_ready => Ok(()),
            () = working => Ok(()),
            () = heartbeats => Ok(()),
        }
    }
}

fn read_or_create_record(file: &RecordFile) -> Result<AgentRecord, RecordError> {
    if let Some(record) = file.read()? {
        return Ok(record);
    }

    let cluster_id = entropy::uuid();
    let deployment_id = entropy::uuid();
    let record = AgentRecord::new(cluster_id, deployment_id);
    file.write(&record)?;
    Ok(record)
}

fn server_builder(options: &AgentOptions) -> Result<Server, AgentError> {
    let server = Server::builder()
        .http2_keepalive_interval(Some(Duration::from_mins(1)))
        .http2_keepalive_timeout(Some(Duration::from_secs(20)));
    let Some((certificate, key)) = &options.tls else { return Ok(server) };

    let identity = Identity::from_pem(certificate, key);
    let tls = ServerTlsConfig::new().identity(identity).timeout(TLS_HANDSHAKE_TIMEOUT);
    Ok(server.tls_config(tls)?)
}

fn format_version(version: &Version) -> String {
    format!("{}.{}.{}{}", version.major, version.minor, version.micro, version.additional)
}

#[cfg(test)]
mod tests;
