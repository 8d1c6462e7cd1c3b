use std::net::SocketAddr;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use muster_backup::disaster_recovery::RestoreChanges;
use muster_backup::{BackupKeys, BackupName, BackupOptions, Destination};
use muster_base::net::address::Address;
use muster_base::net::rate_limits::{AddressRules, RateRules};
use muster_base::runtime::telemetry::LogOptions;
use muster_base::secrets::data_key::DataKey;
use muster_cluster::members::Placement;
use muster_pachyderm::identity_v2::{IdentityServerConfig, IdpConnector, OidcClient};
use muster_types::v1::ClientSettings;

use super::CompatVersion;
use super::auth_config::AuthConfig;
use super::identity::InvalidConnector;
use super::secret::Secret;

/// The validated configuration. The settings are described in `definitions`.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent switches")]
pub struct Config {
    /// Warnings about probable mistakes, such as a key file that all users can read.
    pub warnings: Vec<String>,
    pub data: PathBuf,
    /// Where `muster install` notes the bundle of this host, if it has written the settings.
    pub revisions_file: Option<PathBuf>,
    pub name: String,
    pub grpc_listen: SocketAddr,
    pub login_listen: ListenAddress,
    pub identity_listen: ListenAddress,
    /// An additional listener for gRPC and all pages and HTTP APIs, except probes and metrics.
    pub shared_listen: Option<SocketAddr>,
    /// `None`: plaintext on `shared_listen`.
    pub shared_tls: Option<ApiTlsFiles>,
    pub allow_mock_connectors: bool,
    /// The replica is a copy for a test, and must have no outside effect.
    pub drill: bool,
    pub pod_uid: Option<String>,
    pub pod_revision: Option<String>,
    pub agent_image: Option<String>,
    pub node: Option<String>,
    /// The issuer that may replace one that clusters use.
    pub new_issuer: Option<String>,
    /// Zero if connectors are not checked periodically.
    pub connector_check_interval: Duration,
    /// Zero if there are no browser sessions.
    pub sso_lifetime: Duration,
    pub ops_listen: SocketAddr,
    pub peer_listen: SocketAddr,
    /// Includes this replica. Empty for a single replica and for one that joins a group.
    pub initial_cluster: Vec<InitialMember>,
    pub peer_address: Option<String>,
    pub placement: Placement,
    pub join: Option<JoinOptions>,
    pub auto_join: Option<JoinOptions>,
    /// With it, other replicas can join automatically.
    pub auto_join_token: Option<Secret>,
    pub promote_after: Duration,
    /// Other hosts may use plaintext, and everything while auth is off.
    pub insecure: bool,
    pub defer_finalization: bool,
    /// Without effect if the finalization is deferred.
    pub finalize_after: Duration,
    pub notify_root_token: bool,
    pub replace_after: Duration,
    pub bootstrap_token: Option<Secret>,
    pub data_key: Option<DataKey>,
    /// `None`: plaintext between replicas.
    pub peer_tls: Option<PeerTlsFiles>,
    /// `None`: plaintext API.
    pub api_tls: Option<ApiTlsFiles>,
    /// The login callbacks and the identity provider do not use `api_tls`.
    pub plaintext_login: bool,
    pub issuer_ca: Option<PathBuf>,
    /// `None`: this replica.
    pub localhost_issuer: Option<String>,
    pub login_lifetime: Duration,
    pub session_lifetime: Duration,
    /// For users of whose departure no directory tells this server.
    pub unfollowed_session_lifetime: Duration,
    pub console: bool,
    /// The origin at which browsers reach the login port, such as `https://muster.example`.
    pub console_url: Option<String>,
    pub json_api: bool,
    pub own_addresses: Vec<String>,
    pub license_keys: Vec<PathBuf>,
    /// Whether Pachyderm's public key is trusted.
    pub default_license_key: bool,
    pub deployment_id: Option<String>,
    pub compat_version: CompatVersion,
    pub timers: RaftTimers,
    pub snapshots: SnapshotOptions,
    pub audit: AuditOptions,
    /// `None`: no scheduled backups.
    pub backups: Option<BackupOptions>,
    pub backup_keys: BackupKeys,
    /// `None` if the setting is not given.
    pub restore: Option<RestoreChoice>,
    /// `restore-from`, or else `backup-to`. It is set if `restore` names a backup.
    pub restore_from: Option<Destination>,
    pub restore_changes: RestoreChanges,
    pub request_timeout: Duration,
    pub max_staleness: Duration,
    pub connection_age: Duration,
    pub token_sweep: Duration,
    pub rate_rules: RateRules,
    /// Trusted proxies and addresses that are exempt from limits.
    pub address_rules: AddressRules,
    pub own_heartbeat_interval: Duration,
    /// The least time without heartbeats before a cluster is LATE.
    pub heartbeat_grace: Duration,
    pub drain_delay: Duration,
    pub shutdown_wait: Duration,
    pub drain_timeout: Duration,
    pub log: LogOptions,
    pub environment: PachydermEnvironment,
    /// Unlike `environment`, it applies only to a new group, and commands can change it later.
    pub setup: Option<PachydermEnvironment>,
    /// Whether this is a host of `muster init`.
    pub has_setup_file: bool,
    pub brand: Brand,
}

/// What a new group starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreChoice {
    Latest,
    Named(BackupName),
    /// A backup or a snapshot.
    File(PathBuf),
    /// An empty state, even if there are backups.
    Nothing,
}

/// How the sign-in pages show the company.
#[derive(Clone, Debug, Default)]
pub struct Brand {
    pub name: Option<String>,
    /// A `data:` URL.
    pub logo: Option<String>,
    /// Red, green and blue.
    pub color: Option<[u8; 3]>,
    pub help_url: Option<String>,
}

/// An address to listen on that has a default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    pub address: SocketAddr,
    pub is_default: bool,
}

impl Config {
    /// Whether only this host can connect to the APIs and the pages.
    pub fn is_private(&self) -> bool {
        let listeners = [self.grpc_listen, self.login_listen.address, self.identity_listen.address];
        listeners.iter().chain(&self.shared_listen).all(|address| address.ip().is_loopback())
    }

    /// A drill may have the settings of production. So it must neither find that group nor be found
    /// by it, and must leave its files alone.
    pub(crate) fn isolate_for_drill(&mut self) {
        self.initial_cluster.clear();
        self.join = None;
        self.auto_join = None;
        self.peer_address = None;
        self.peer_tls = None;
        self.peer_listen = SocketAddr::from(([127, 0, 0, 1], 0));
        self.backups = None;
        self.audit.file = None;
    }

    /// Whether the server may create this folder for backups: only the one that `muster init` places beside
    /// the data. Any other one that is missing may be a share that is not mounted.
    pub fn owns_backup_folder(&self, folder: &Path) -> bool {
        self.has_setup_file && folder.parent() == self.data.parent()
    }

    /// Whether a new group starts from a backup or a snapshot.
    pub fn restores(&self) -> bool {
        self.restore.as_ref().is_some_and(|choice| *choice != RestoreChoice::Nothing)
    }

    /// The secret with which this replica admits others without an operator. The initial members of a
    /// restored group have only their bootstrap token to recognize each other.
    pub fn admission_secret(&self) -> Option<&Secret> {
        if self.restores() && self.auto_join_token.is_none() {
            return self.bootstrap_token.as_ref();
        }
        self.auto_join_token.as_ref()
    }
}

impl ApiTlsFiles {
    /// The CA that `muster tls` or a Kubernetes Secret has put beside the certificate.
    pub fn ca(&self) -> Option<PathBuf> {
        let files = ["api-ca.crt", "ca.crt"].map(|name| self.cert.with_file_name(name));
        files.into_iter().find(|file| file.is_file())
    }
}

/// How a new replica joins an existing group.
#[derive(Clone, Debug)]
pub struct JoinOptions {
    /// The API of a member.
    pub address: Address,
    /// `None`: the CA certificates of the system.
    pub ca: Option<PathBuf>,
    pub token: Secret,
}

/// One of the first replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    pub name: String,
    /// `host:port` of its peer listener.
    pub address: String,
}

#[derive(Clone, Debug)]
pub struct PeerTlsFiles {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
}

#[derive(Clone, Debug)]
pub struct ApiTlsFiles {
    pub cert: PathBuf,
    pub key: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTimers {
    pub tick: Duration,
    pub election_ticks: u32,
    pub heartbeat_ticks: u32,
}

/// A snapshot is written after this many log entries or bytes, whichever comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotOptions {
    pub entries: u64,
    pub bytes: u64,
}

/// The retention of the audit log and the audit file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditOptions {
    /// Records to keep in the replicated state.
    pub records: u64,
    /// The maximum age of records in the replicated state.
    pub age: Duration,
    pub file: Option<PathBuf>,
    pub file_bytes: u64,
    pub files: u32,
}

/// The configuration from Pachyderm's environment variables.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PachydermEnvironment {
    /// `LICENSE_KEY`: the activation code.
    pub license_key: Option<Secret>,
    /// `ENTERPRISE_SECRET`: the secret of the server's own registration.
    pub enterprise_secret: Option<Secret>,
    /// `ACTIVATE_AUTH`. Without it, only a root token from a file is read of the next three.
    pub activates_auth: bool,
    /// `ACTIVATE_AUTH` is not set, so the root token activates auth as soon as there is a license.
    pub activates_with_license: bool,
    /// `AUTH_ROOT_TOKEN`: the only root token.
    pub root_token: Option<Secret>,
    /// `AUTH_CLUSTER_RBAC`: all cluster roles by principal.
    pub cluster_roles: Option<Vec<(String, Vec<String>)>>,
    /// `AUTH_CONFIG` and `AUTH_CLIENT_SECRET`: the OIDC configuration for logins.
    pub auth_config: Option<AuthConfig>,
    pub identity: IdentityEnvironment,
    /// Variables that are set but ignored.
    pub ignored: Vec<&'static str>,
    /// Why variables cannot be parsed. Without `--variable-file`, such an error prevents the start.
    pub errors: Vec<String>,
}

impl PachydermEnvironment {
    /// Takes from `other` what these variables do not set.
    #[must_use]
    pub fn or(self, other: PachydermEnvironment) -> PachydermEnvironment {
        PachydermEnvironment {
            license_key: self.license_key.or(other.license_key),
            enterprise_secret: self.enterprise_secret.or(other.enterprise_secret),
            activates_auth: self.activates_auth || other.activates_auth,
            activates_with_license: self.activates_with_license || other.activates_with_license,
            root_token: self.root_token.or(other.root_token),
            cluster_roles: self.cluster_roles.or(other.cluster_roles),
            auth_config: self.auth_config.or(other.auth_config),
            identity: IdentityEnvironment {
                settings: self.identity.settings.or(other.identity.settings),
                connectors: self.identity.connectors.or(other.identity.connectors),
                // Of two clients with one ID, the later one is stored.
                clients: [other.identity.clients, self.identity.clients].concat(),
                ..self.identity
            },
            ignored: self.ignored,
            errors: [self.errors, other.errors].concat(),
        }
    }
}

/// The configuration of the identity provider from Pachyderm's environment variables.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IdentityEnvironment {
    /// `IDP_CONFIG`.
    pub settings: Option<IdentityServerConfig>,
    /// `IDP_CONNECTORS`: the complete list, including invalid connectors.
    pub connectors: Option<Vec<Result<IdpConnector, InvalidConnector>>>,
    /// `IDP_CONNECTORS` is set, but is no list.
    pub has_unreadable_connectors: bool,
    /// `IDP_CLIENTS` and `IDP_ADDITIONAL_CLIENTS`, with secrets and trusted peers from other
    /// variables.
    pub clients: Vec<(OidcClient, ClientSettings)>,
}

impl IdentityEnvironment {
    pub fn is_empty(&self) -> bool {
        self.settings.is_none() && self.connectors.is_none() && self.clients.is_empty()
    }
}
