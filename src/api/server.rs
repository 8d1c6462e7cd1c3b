//! Serves all gRPC services on one listener.

use std::sync::Arc;
use std::time::Duration;

use muster_proto::muster::v1::audit_server::AuditServer;
use muster_proto::muster::v1::fleet_server::FleetServer;
use muster_proto::muster::v1::membership_server::MembershipServer;
use muster_proto::muster::v1::notification_server::NotificationServer;
use muster_proto::muster::v1::provider_server::ProviderServer;
use muster_proto::muster::v1::replica_server::ReplicaServer;
use muster_proto::muster::v1::restore_server::RestoreServer;
use muster_proto::{admin_v2, auth_v2, enterprise_v2, identity_v2, license_v2, versionpb_v2};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tower::Layer as _;

use super::caller::RequestTimeout;
use super::middleware::admission::RequestAdmission;
use super::middleware::audit::{AuditLayer, AuditLayerOptions};
use super::middleware::body::BodyLayer;
use super::middleware::concurrency::{ConcurrencyLimit, ConcurrencyLimits};
use super::middleware::rate_limit::RateLimitLayer;
use super::middleware::request_metrics::MetricsLayer;
use super::middleware::size::SizeLimits;
use super::services::admin::AdminService;
use super::services::audit::AuditService;
use super::services::auth::AuthService;
use super::services::auto_join::AutoJoinKey;
use super::services::enterprise::EnterpriseService;
use super::services::fleet::FleetService;
use super::services::health::Health;
use super::services::identity::{FromEnvironment, IdentityService};
use super::services::license::LicenseService;
use super::services::membership::MembershipService;
use super::services::notification::NotificationService;
use super::services::own_addresses::OwnAddresses;
use super::services::provider::ProviderService;
use super::services::replica::{DiagnosticsSource, ReplicaService};
use super::services::restore::RestoreService;
use super::services::version::{CompatVersion, VersionService};
use super::stream::StreamAdmission;
use super::transport::accept::Listener;
use super::transport::tls::ApiTls;
use crate::actors::{
    Auditor, AuthCommands, FleetCommands, GrantCommands, Heartbeats, LicenseServerLink,
};
use crate::fleet::notifications::NotificationSender;
use crate::identity::connectors::ConnectorOptions;
use crate::identity::login::SignIn;
use crate::net::connection_limits::Connections;
use crate::net::rate_limits::RateLimits;
use crate::replica::{Proposer, Reader, Replica};
use crate::runtime::clock::Clock;
use crate::secrets::data_key::DataKey;
use crate::secrets::entropy::Entropy;
use crate::secrets::reencryption::Reencryption;

/// Maximum size of requests and responses.
pub(super) const MESSAGE_BYTES_MAX: usize = 20 << 20;

/// Added to the login lifetime for `Authenticate` calls, so that they can return the expiry of the
/// login.
const LOGIN_GRACE: Duration = Duration::from_secs(5);

/// The actors and services that the handlers use.
#[derive(Clone)]
pub struct ApiHandles {
    /// Commands for the license and the registered clusters.
    pub fleet: FleetCommands,
    pub license_server_link: LicenseServerLink,
    /// Commands for tokens, roles and groups.
    pub auth: AuthCommands,
    /// Commands for the configuration of the identity provider.
    pub proposer: Proposer,
    pub sign_in: SignIn,
    pub heartbeats: Heartbeats,
    /// Codes, tokens and signing keys of the identity provider.
    pub grants: GrantCommands,
    /// Records calls that wrote no log entry.
    pub auditor: Auditor,
    /// Tests receivers of notifications.
    pub notifications: NotificationSender,
    pub reader: Reader,
    pub replica: Replica,
    pub diagnostics: DiagnosticsSource,
    pub clock: Arc<dyn Clock>,
    /// Generates tokens and secrets.
    pub entropy: Arc<dyn Entropy>,
}

/// The configuration of the API.
#[derive(Clone, Debug)]
pub struct ApiOptions {
    pub concurrency: ConcurrencyLimits,
    pub limits: RateLimits,
    pub request_timeout: Duration,
    /// How long a user may take to finish a login, while `Authenticate` waits.
    pub login_lifetime: Duration,
    pub connections: Connections,
    /// Clients must reconnect after about this time, so that they spread over the replicas.
    pub connection_age: Duration,
    /// `None`: plaintext.
    pub tls: Option<ApiTls>,
    /// Assigns connections to servers and generates request IDs for the audit log.
    pub entropy: Arc<dyn Entropy>,
    pub version: CompatVersion,
    pub own_addresses: OwnAddresses,
    /// `None`: replicas only join with tokens of operators.
    pub auto_join_key: Option<AutoJoinKey>,
    /// Whether the license is set by the environment.
    pub key_from_environment: bool,
    /// Whether the root token is set by the environment.
    pub root_token_from_environment: bool,
    /// Encrypts secrets that the API returns in clear text.
    pub data_key: Option<DataKey>,
    /// Used to validate connectors.
    pub connectors: ConnectorOptions,
    pub identity_from_environment: FromEnvironment,
}

/// Serves the API on `listener` until `stop` is cancelled and the requests in progress have
/// finished.
pub async fn serve(
    listener: TcpListener,
    api: ApiHandles,
    options: ApiOptions,
    stop: CancellationToken,
) {
    let health = Health::default();
    let routes = routes(&api, &options).add_service(health.service());
    let guard = RateLimitLayer::new(options.limits.clone(), api.reader.clone());
    let sizes = SizeLimits::new(api.reader.clone(), Arc::clone(&api.clock));
    let receive = BodyLayer::new(options.request_timeout, sizes);
    let measure = MetricsLayer::new();
    let entrance = AuditLayer::new(AuditLayerOptions {
        auditor: api.auditor,
        entropy: Arc::clone(&options.entropy),
        limits: options.limits.clone(),
    });
    let reporting = health.follow_readiness(api.replica);
    let listener = Listener {
        tcp: listener,
        connections: options.connections,
        tls: options.tls,
        connection_age: options.connection_age,
        entropy: Arc::clone(&options.entropy),
    };
    // The outermost first. All connections share `receive`, because it has one memory limit.
    let service = measure.layer(entrance.layer(guard.layer(receive.layer(routes))));
    tokio::select! {
        () = listener.serve(service, stop) => {}
        _ = reporting => {}
    }
}

fn routes(api: &ApiHandles, options: &ApiOptions) -> Routes {
    let timeout = RequestTimeout(options.request_timeout);
    let admission = |limit: &ConcurrencyLimit| RequestAdmission {
        concurrency: limit.clone(),
        timeout,
        clock: Arc::clone(&api.clock),
        reader: api.reader.clone(),
    };
    let requests = admission(&options.concurrency.requests);
    let operators = admission(&options.concurrency.operators);
    let streams = |admission: RequestAdmission| StreamAdmission {
        admission,
        principals: options.concurrency.principal_watchers.clone(),
        replica: api.replica.clone(),
    };
    let license = LicenseService {
        fleet: api.fleet.clone(),
        heartbeats: api.heartbeats.clone(),
        reader: api.reader.clone(),
        admission: requests.clone(),
        heartbeat_admission: admission(&options.concurrency.heartbeats),
        limits: options.limits.clone(),
        key_from_environment: options.key_from_environment,
    };
    let auth = AuthService {
        commands: api.auth.clone(),
        sign_in: api.sign_in.clone(),
        reader: api.reader.clone(),
        admission: requests.clone(),
        login_start_admission: admission(&options.concurrency.login_starts),
        login_admission: login_admission(options, admission(&options.concurrency.logins)),
        login_address_limits: options.concurrency.login_address_limits.clone(),
        limits: options.limits.clone(),
        request_timeout: options.request_timeout,
        data_key: options.data_key.clone(),
        root_token_from_environment: options.root_token_from_environment,
    };
    let identity = identity_service(api, options, requests.clone());
    let enterprise = EnterpriseService {
        fleet: api.fleet.clone(),
        license_server_link: api.license_server_link.clone(),
        reader: api.reader.clone(),
        admission: requests,
        own_addresses: Arc::new(options.own_addresses.clone()),
        version: options.version.clone(),
    };
    let admin = AdminService {
        reader: api.reader.clone(),
        clock: Arc::clone(&api.clock),
        version: options.version.clone(),
    };
    let replica = ReplicaService {
        diagnostics: Arc::clone(&api.diagnostics),
        replica: api.replica.clone(),
        admission: operators.clone(),
        snapshots: streams(operators.clone()),
        reencryption: reencryption(api, options),
    };
    let membership = MembershipService {
        replicas: replica.clone(),
        replica: api.replica.clone(),
        auditor: api.auditor.clone(),
        admission: operators.clone(),
        entropy: Arc::clone(&api.entropy),
        auto_join_key: options.auto_join_key.clone(),
    };
    let restore = RestoreService { fleet: api.fleet.clone(), admission: operators.clone() };
    let provider = ProviderService {
        grants: api.grants.clone(),
        admission: operators.clone(),
        identity: identity.clone(),
    };
    let version = VersionService(options.version.clone());
    let exports = streams(admission(&options.concurrency.exports));
    let audit = AuditService { admission: operators.clone(), exports };
    let notification = notification_service(api, options, operators.clone());
    let watchers = streams(admission(&options.concurrency.watchers));
    let fleet = FleetService { admission: operators, watchers, proposer: api.proposer.clone() };
    /// Sets the message size limits and the compression of a service.
    macro_rules! tuned {
        ($service:expr) => {
            $service
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX)
                .accept_compressed(CompressionEncoding::Gzip)
        };
    }
    let routes = Routes::new(tuned!(license_v2::api_server::ApiServer::new(license)))
        .add_service(tuned!(enterprise_v2::api_server::ApiServer::new(enterprise)))
        .add_service(tuned!(admin_v2::api_server::ApiServer::new(admin)))
        .add_service(tuned!(auth_v2::api_server::ApiServer::new(auth)))
        .add_service(tuned!(identity_v2::api_server::ApiServer::new(identity)))
        .add_service(tuned!(versionpb_v2::api_server::ApiServer::new(version)))
        .add_service(tuned!(ReplicaServer::new(replica)))
        .add_service(tuned!(MembershipServer::new(membership)))
        .add_service(tuned!(RestoreServer::new(restore)))
        .add_service(tuned!(ProviderServer::new(provider)))
        .add_service(tuned!(AuditServer::new(audit)))
        .add_service(tuned!(NotificationServer::new(notification)))
        .add_service(tuned!(FleetServer::new(fleet)));
    with_reflection(routes)
}

fn identity_service(
    api: &ApiHandles,
    options: &ApiOptions,
    admission: RequestAdmission,
) -> IdentityService {
    IdentityService {
        proposer: api.proposer.clone(),
        admission,
        entropy: Arc::clone(&api.entropy),
        data_key: options.data_key.clone(),
        connectors: options.connectors.clone(),
        from_environment: options.identity_from_environment,
    }
}

fn notification_service(
    api: &ApiHandles,
    options: &ApiOptions,
    admission: RequestAdmission,
) -> NotificationService {
    NotificationService {
        admission,
        proposer: api.proposer.clone(),
        sender: api.notifications.clone(),
        entropy: Arc::clone(&api.entropy),
        data_key: options.data_key.clone(),
    }
}

fn reencryption(api: &ApiHandles, options: &ApiOptions) -> Reencryption {
    Reencryption {
        replica: api.replica.clone(),
        reader: api.reader.clone(),
        grants: api.grants.clone(),
        data_key: options.data_key.clone(),
    }
}

/// Extends the timeout for requests that wait until the user has finished the login.
fn login_admission(options: &ApiOptions, admission: RequestAdmission) -> RequestAdmission {
    RequestAdmission { timeout: RequestTimeout(options.login_lifetime + LOGIN_GRACE), ..admission }
}

/// Adds gRPC reflection, unless the descriptors are invalid.
fn with_reflection(routes: Routes) -> Routes {
    let describe = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(muster_proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    match (describe().build_v1(), describe().build_v1alpha()) {
        (Ok(v1), Ok(v1alpha)) => routes.add_service(v1).add_service(v1alpha),
        _ => routes,
    }
}
