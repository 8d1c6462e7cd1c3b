//! Reads the files and opens the ports of a replica, so that a mistake in the configuration stops
//! the start before the replica joins its group.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use muster_api::ApiTls;
use muster_base::license::TrustRoots;
use muster_base::runtime::clock::Clock;
use muster_cluster::net::PeerTls;
use muster_config::Config;
use muster_identity::connectors::ConnectorOptions;
use muster_identity::oidc_client::RelyingParty;
use muster_notifications::{ConsoleSettings, NotificationSender};
use tokio::net::TcpListener;

use super::certificates::CertificateReloader;
use super::expiry::ExpiryMonitor;
use super::listeners::ClientPorts;
use super::login_clock::LoginClock;
use super::{ServeError, startup};

/// Any free port.
const LOOPBACK_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// What is built from keys and certificates.
pub(super) struct Resources {
    pub(super) trust_roots: TrustRoots,
    pub(super) relying_party: RelyingParty,
    pub(super) connectors: ConnectorOptions,
    pub(super) login_clock: Arc<LoginClock>,
    pub(super) notifications: NotificationSender,
    pub(super) certificates: CertificateReloader,
    pub(super) expiry: ExpiryMonitor,
}

pub(super) struct Endpoints {
    pub(super) clients: ClosedPorts,
    pub(super) peer: TcpListener,
    pub(super) ops: TcpListener,
    pub(super) peer_tls: Option<PeerTls>,
}

/// The ports for clients stay closed until the replica has its group, so that clients and proxies go
/// to another replica at once.
pub(super) struct ClosedPorts {
    loopback: TcpListener,
    api_tls: Option<ApiTls>,
    shared_tls: Option<ApiTls>,
}

impl ClosedPorts {
    fn check_are_free(config: &Config) -> Result<(), ServeError> {
        let mut held = vec![startup::listen("grpc-listen", config.grpc_listen)?];
        if let Some(address) = config.shared_listen {
            held.push(startup::listen("shared-listen", address)?);
        }
        for (setting, port) in
            [("login-listen", config.login_listen), ("identity-listen", config.identity_listen)]
        {
            if !port.is_default {
                held.push(startup::listen(setting, port.address)?);
            }
        }
        drop(held);
        Ok(())
    }

    pub(super) fn open(self, config: &Config) -> Result<ClientPorts, ServeError> {
        let api = startup::listen("grpc-listen", config.grpc_listen)?;
        // The shared port comes before those that may be missing, in case it has the address of one.
        let shared = config.shared_listen.map(|address| startup::listen("shared-listen", address));
        Ok(ClientPorts {
            api,
            shared: shared.transpose()?,
            login: startup::listen_for_logins("login-listen", config.login_listen)?,
            identity: startup::listen_for_logins("identity-listen", config.identity_listen)?,
            loopback: self.loopback,
            api_tls: self.api_tls,
            shared_tls: self.shared_tls,
        })
    }
}

impl Resources {
    pub(super) fn open(config: &Config) -> Result<(Resources, Endpoints), ServeError> {
        let trust_roots = startup::trust_roots(config)?;
        let api_tls = startup::load_api_tls(config)?;
        let shared_tls = startup::load_shared_tls(config)?;

        let loopback = startup::listen("identity-listen", LOOPBACK_ADDRESS)?;
        let roots = startup::issuer_roots(config)?;
        let login_clock = Arc::new(LoginClock::default());
        let clock: Arc<dyn Clock> = Arc::<LoginClock>::clone(&login_clock);
        let relying_party =
            startup::relying_party(config, &roots, loopback.local_addr()?, Arc::clone(&clock))?;
        let console =
            ConsoleSettings { is_enabled: config.console, url: config.console_url.clone() };
        let notifications = NotificationSender::new(&roots, config.data_key.clone());
        let notifications = notifications.map(|sender| sender.with_console(console));

        let peer_tls = startup::load_peer_tls(config)?;
        let certificates = CertificateReloader::new(
            config,
            api_tls.as_ref(),
            shared_tls.as_ref(),
            peer_tls.as_ref(),
        );
        let mut expiry = ExpiryMonitor::new(&certificates);
        expiry.check_certificates();
        if let Some(problem) =
            peer_tls.as_ref().and_then(|tls| startup::peer_certificate_problem(config, tls))
        {
            tracing::error!("{}", ServeError::PeerCertificate(problem));
        }

        let resources = Resources {
            trust_roots,
            relying_party,
            connectors: startup::connector_options(config, roots, clock),
            login_clock,
            notifications: notifications.map_err(ServeError::RelyingParty)?,
            certificates,
            expiry,
        };

        let peer = startup::listen("peer-listen", config.peer_listen)?;
        let ops = startup::listen("ops-listen", config.ops_listen)?;
        ClosedPorts::check_are_free(config)?;
        let clients = ClosedPorts { loopback, api_tls, shared_tls };
        let endpoints = Endpoints { clients, peer, ops, peer_tls };
        Ok((resources, endpoints))
    }
}
