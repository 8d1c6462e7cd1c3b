//! Serves all gRPC services on one listener.

use std::sync::Arc;
use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_actors::context::local_api::{Handler, LocalApi};
use muster_pachyderm::{admin_v2, auth_v2, enterprise_v2, identity_v2, license_v2, versionpb_v2};
use muster_proto::v1::agent_server::AgentServer;
use muster_proto::v1::audit_server::AuditServer;
use muster_proto::v1::backup_server::BackupServer;
use muster_proto::v1::console_server::ConsoleServer;
use muster_proto::v1::fleet_server::FleetServer;
use muster_proto::v1::incident_server::IncidentServer;
use muster_proto::v1::management_server::ManagementServer;
use muster_proto::v1::membership_server::MembershipServer;
use muster_proto::v1::notification_server::NotificationServer;
use muster_proto::v1::provider_server::ProviderServer;
use muster_proto::v1::replica_server::ReplicaServer;
use muster_proto::v1::restore_server::RestoreServer;
use tokio_util::sync::CancellationToken;

use super::caller::RequestTimeout;
use super::middleware::admission::RequestAdmission;
use super::middleware::concurrency::{ConcurrencyLimit, ConcurrencyLimits};
use super::router::{Router, Services};
use super::services::admin::AdminService;
use super::services::audit::AuditService;
use super::services::auth::AuthService;
use super::services::auto_join::AutoJoinKey;
use super::services::backup::BackupService;
use super::services::console::ConsoleService;
use super::services::enterprise::EnterpriseService;
use super::services::fleet::FleetService;
use super::services::health::Health;
use super::services::identity::IdentityService;
use super::services::incident::IncidentService;
use super::services::license::LicenseService;
use super::services::management::{AgentService, ManagementService};
use super::services::membership::MembershipService;
use super::services::notification::NotificationService;
use super::services::own_addresses::OwnAddresses;
use super::services::provider::ProviderService;
use super::services::replica::{DiagnosticsSource, ReplicaService};
use super::services::restore::RestoreService;
use super::services::version::VersionService;
use super::stream::StreamAdmission;
use super::transport::accept::Listener;

/// Added to the login lifetime for `Authenticate` calls, so that they can return the expiry of the
/// login.
const LOGIN_GRACE: Duration = Duration::from_secs(5);

/// The API for this process, and a future that serves it on `listener` until `stop` is cancelled and
/// the requests in progress have finished.
pub fn serve(
    server: &'static ServerContext,
    listener: Listener,
    diagnostics: DiagnosticsSource,
    stop: CancellationToken,
) -> (LocalApi, impl Future<Output = ()> + Send) {
    let health = Health::default();
    let service = Router::new(server, routes(server, diagnostics).add_service(health.service()));
    let handler: Handler = Arc::new(move |request| service.call(request));
    let local = LocalApi(Arc::clone(&handler));
    let served = async move {
        tokio::select! {
            () = listener.serve(handler, stop) => {}
            _ = health.follow_readiness(server.replica.clone()) => {}
        }
    };
    (local, served)
}

fn routes(server: &'static ServerContext, diagnostics: DiagnosticsSource) -> Services {
    let config = &server.config;
    let limits = ConcurrencyLimits::default();
    let admit = |concurrency: &ConcurrencyLimit| RequestAdmission {
        server,
        concurrency: concurrency.clone(),
        timeout: RequestTimeout(config.request_timeout),
    };
    let streams = |limit| StreamAdmission {
        admission: admit(limit),
        principals: limits.principal_watchers.clone(),
    };
    let requests = || admit(&limits.requests);
    let operators = || admit(&limits.operators);

    let heartbeat_admission = admit(&limits.heartbeats);
    let license = LicenseService { server, admission: requests(), heartbeat_admission };
    let own_addresses = OwnAddresses::new(config.grpc_listen.port(), &config.own_addresses);
    let enterprise = EnterpriseService { server, admission: requests(), own_addresses };
    let timeout = RequestTimeout(config.login_lifetime + LOGIN_GRACE);
    let auth = AuthService {
        server,
        admission: requests(),
        login_start_admission: admit(&limits.login_starts),
        login_admission: RequestAdmission { timeout, ..admit(&limits.logins) },
        login_address_limits: limits.login_address_limits.clone(),
    };
    let identity = IdentityService { server, admission: requests() };
    let admin = AdminService { server };
    let version = VersionService(config.compat_version.clone());

    let snapshots = streams(&limits.operators);
    let replica = ReplicaService { server, admission: operators(), snapshots, diagnostics };
    let auto_join_key = config.admission_secret().map(|it| AutoJoinKey::new(it.expose()));
    let membership = MembershipService {
        server,
        admission: operators(),
        replicas: replica.clone(),
        auto_join_key,
    };
    let restore = RestoreService { server, admission: operators() };
    let provider = ProviderService { server, admission: operators(), identity: identity.clone() };
    let audit = AuditService { admission: operators(), exports: streams(&limits.exports) };
    let incident = IncidentService { server, admission: operators() };
    let notification = NotificationService { server, admission: operators() };
    let fleet =
        FleetService { server, admission: operators(), watchers: streams(&limits.watchers) };
    let management = ManagementService { server, admission: requests() };
    let agent = AgentService::new(admit(&limits.agents), limits.cluster_agents.clone());

    let routes = Services::default()
        .add_service(license_v2::api_server::ApiServer::new(license))
        .add_service(enterprise_v2::api_server::ApiServer::new(enterprise))
        .add_service(admin_v2::api_server::ApiServer::new(admin))
        .add_service(auth_v2::api_server::ApiServer::new(auth))
        .add_service(identity_v2::api_server::ApiServer::new(identity))
        .add_service(versionpb_v2::api_server::ApiServer::new(version))
        .add_service(ReplicaServer::new(replica))
        .add_service(MembershipServer::new(membership))
        .add_service(RestoreServer::new(restore))
        .add_service(ProviderServer::new(provider))
        .add_service(AuditServer::new(audit))
        .add_service(BackupServer::new(BackupService { server, admission: operators() }))
        .add_service(ConsoleServer::new(ConsoleService { server, admission: requests() }))
        .add_service(ManagementServer::new(management))
        .add_service(AgentServer::new(agent))
        .add_service(IncidentServer::new(incident))
        .add_service(NotificationServer::new(notification))
        .add_service(FleetServer::new(fleet));
    with_reflection(routes)
}

/// Adds gRPC reflection, unless the descriptors are invalid.
fn with_reflection(routes: Services) -> Services {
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
