//! Connections to servers, opened as pachctl does: choose the context, connect, inspect the
//! cluster.

use std::future::Future;
use std::io::{self, IsTerminal};
use std::net::IpAddr;
use std::time::Duration;

use muster_base::net::address::Address;
use muster_base::net::dial;
use muster_base::net::dial::{DIAL_TIMEOUT, DialError, MESSAGE_BYTES_MAX, TrustedCertificates};
use muster_base::net::metadata::{TOKEN, WARNINGS};
use muster_pachyderm::admin_v2::api_client::ApiClient as AdminClient;
use muster_pachyderm::admin_v2::{ClusterInfo, InspectClusterRequest};
use muster_pachyderm::auth_v2::AuthenticateRequest;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::enterprise_v2::api_client::ApiClient as EnterpriseClient;
use muster_pachyderm::identity_v2::api_client::ApiClient as IdentityClient;
use muster_pachyderm::license_v2::api_client::ApiClient as LicenseClient;
use muster_pachyderm::pfs_v2::Project;
use muster_pachyderm::versionpb_v2::api_client::ApiClient as VersionClient;
use muster_proto::v1::audit_client::AuditClient;
use muster_proto::v1::console_client::ConsoleClient;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::incident_client::IncidentClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::membership_client::MembershipClient;
use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::provider_client::ProviderClient;
use muster_proto::v1::replica_client::ReplicaClient;
use muster_proto::v1::restore_client::RestoreClient;
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use tonic_prost::ProstCodec;

use super::failures::is_auth_inactive;
use super::remote::CONNECT_TIMEOUT;
use super::target::{Target, target};
use crate::environment::Environment;
use crate::format::go_format;
use crate::output::{self, Failure};
use crate::pachctl::config::{ConfigError, ConfigFile, ContextKind, NamedContext};
use crate::pachctl::context::Context;
use crate::pachctl::version::compatible_version;

/// Settings that apply to the whole command.
#[derive(Debug)]
pub struct Invocation {
    pub environment: Environment,
    /// The deadline for connecting and all requests together.
    pub deadline: Option<Instant>,
    /// The maximum staleness of reads; none: linearizable reads.
    pub staleness: Option<Duration>,
    pub verbose: bool,
}

#[derive(Debug)]
pub struct Server {
    pub address: Address,
    pub roots: TrustedCertificates,
    pub context: NamedContext,
    pub info: ClusterInfo,
    channel: Channel,
    metadata: RequestMetadata,
}

/// The metadata key for the maximum staleness in requests, and the actual one in responses.
const STALENESS_KEY: &str = "staleness";

/// Adds the token, the staleness and the remaining time to every request.
#[derive(Clone, Debug)]
pub struct RequestMetadata {
    token: Option<MetadataValue<Ascii>>,
    deadline: Option<Instant>,
    staleness: Option<MetadataValue<Ascii>>,
}

impl Interceptor for RequestMetadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.token {
            request.metadata_mut().insert(TOKEN, token.clone());
        }
        if let Some(staleness) = &self.staleness {
            request.metadata_mut().insert(STALENESS_KEY, staleness.clone());
        }
        if let Some(deadline) = self.deadline {
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        }
        Ok(request)
    }
}

fn staleness_value(max: Duration) -> Option<MetadataValue<Ascii>> {
    format!("{}ms", max.as_millis()).parse().ok()
}

pub(crate) type AuthorizedChannel = InterceptedService<Channel, RequestMetadata>;

impl Server {
    /// Connects to the server of a context, with all requests that pachctl sends before those of
    /// the command. Errors lack the prefix of [`Server::open`].
    pub(crate) async fn open_bare(
        invocation: &Invocation,
        which: ContextKind,
    ) -> Result<Self, Failure> {
        Server::open_with(invocation, which, |failure| failure).await
    }

    /// Like `open_bare`, with the prefix `could not connect` that most commands print.
    pub async fn open(invocation: &Invocation, which: ContextKind) -> Result<Self, Failure> {
        Server::open_with(invocation, which, |failure| failure.context("could not connect")).await
    }

    async fn open_with(
        invocation: &Invocation,
        which: ContextKind,
        wrap: impl Fn(Failure) -> Failure,
    ) -> Result<Self, Failure> {
        let file = ConfigFile::load(&invocation.environment)?;
        file.select(ContextKind::Active, &invocation.environment)?;
        let context = file.select(which, &invocation.environment)?;
        let target = target(&context, &invocation.environment)?;
        let channel = dial(invocation, &target, DIAL_TIMEOUT)
            .await
            .map_err(|error| wrap(pachctl_connect_failure(&error, &target.address)))?;
        let mut server = Server::new(invocation, context, target, channel)?;
        server.exchange_id_token(&invocation.environment).await?;
        server.info = server.inspect_cluster(which).await.map_err(wrap)?;
        server.print_warnings(&invocation.environment);
        server.store_deployment_id(&invocation.environment)?;
        if which == ContextKind::Enterprise {
            output::write_stderr_line(&format!(
                "Using enterprise context: {}",
                server.context.name
            ));
        }
        Ok(server)
    }

    /// Connects to the server of the enterprise context for Muster's own services: without further
    /// requests, and without changes to the context.
    pub(crate) async fn open_enterprise_context(
        invocation: &Invocation,
        limit: Duration,
    ) -> Result<Self, Failure> {
        let file = ConfigFile::load(&invocation.environment)?;
        let context = file.select(ContextKind::Enterprise, &invocation.environment)?;
        let target = target(&context, &invocation.environment)?;
        let channel = dial(invocation, &target, limit).await.map_err(|error| {
            let failure = connect_failure(&error);
            match error {
                DialError::TimedOut { .. } => failure.hint(format!(
                    "the context {} has one replica's address only, and the others may be running: \
                     use --address A,B,C",
                    context.name
                )),
                DialError::InvalidOptions { .. } | DialError::Untrusted { .. } => failure,
            }
        })?;
        Server::new(invocation, context, target, channel)
    }

    /// Like [`Server::open_enterprise_context`], for an address that is in no context.
    pub(crate) async fn open_address(
        invocation: &Invocation,
        target: Target,
        context: Context,
        limit: Duration,
    ) -> Result<Self, Failure> {
        let context = NamedContext { name: target.address.to_string(), context };
        let channel =
            dial(invocation, &target, limit).await.map_err(|error| connect_failure(&error))?;
        Server::new(invocation, context, target, channel)
    }

    /// Connects to a pachd, without a token and without further requests.
    pub(crate) async fn open_cluster(
        invocation: &Invocation,
        target: Target,
    ) -> Result<Self, Failure> {
        let channel = dial(invocation, &target, CONNECT_TIMEOUT).await.map_err(|error| {
            let hint = "check --cluster, and --cluster-ca-cert for a private CA";
            Failure::new("cannot reach pachd").caused_by(&error).hint(hint)
        })?;
        let context =
            NamedContext { name: target.address.to_string(), context: Context::default() };
        Server::new(invocation, context, target, channel)
    }

    fn new(
        invocation: &Invocation,
        context: NamedContext,
        target: Target,
        channel: Channel,
    ) -> Result<Self, Failure> {
        if invocation.verbose {
            output::write_stderr_line(&format!(
                "connected to {} (context {})",
                target.address, context.name
            ));
        }
        let token = match context.context.session_token.as_str() {
            "" => None,
            token => Some(token.parse().map_err(|_| {
                Failure::pachctl(format!(
                    "the session_token of context {} is invalid",
                    context.name
                ))
                .hint("it must contain only visible ASCII characters")
            })?),
        };
        Ok(Server {
            address: target.address,
            roots: target.roots,
            context,
            info: ClusterInfo::default(),
            channel,
            metadata: RequestMetadata {
                token,
                deadline: invocation.deadline,
                staleness: invocation.staleness.and_then(staleness_value),
            },
        })
    }

    /// Allows stale reads in all further requests, as `--staleness` does.
    pub fn allow_staleness(&mut self, max: Duration) {
        self.metadata.staleness = staleness_value(max);
    }

    pub fn license(&self) -> LicenseClient<AuthorizedChannel> {
        LicenseClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub fn enterprise(&self) -> EnterpriseClient<AuthorizedChannel> {
        EnterpriseClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub fn auth(&self) -> AuthClient<AuthorizedChannel> {
        AuthClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub fn identity(&self) -> IdentityClient<AuthorizedChannel> {
        IdentityClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Uses another token than the context's for all further requests.
    pub fn set_token(&mut self, token: &str) -> Result<(), Failure> {
        let token = token.parse().map_err(|_| {
            Failure::pachctl("the token is invalid")
                .hint("it must contain only visible ASCII characters")
        })?;
        self.metadata.token = Some(token);
        Ok(())
    }

    pub fn admin(&self) -> AdminClient<AuthorizedChannel> {
        AdminClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// A client without the caller's metadata, as pachctl requests the version.
    pub fn version(&self) -> VersionClient<Channel> {
        VersionClient::new(self.channel.clone())
    }

    pub fn replica(&self) -> ReplicaClient<AuthorizedChannel> {
        ReplicaClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(crate) fn membership(&self) -> MembershipClient<AuthorizedChannel> {
        MembershipClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub fn restore(&self) -> RestoreClient<AuthorizedChannel> {
        RestoreClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub fn provider(&self) -> ProviderClient<AuthorizedChannel> {
        ProviderClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub fn fleet(&self) -> FleetClient<AuthorizedChannel> {
        FleetClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub fn management(&self) -> ManagementClient<AuthorizedChannel> {
        ManagementClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(crate) fn incident(&self) -> IncidentClient<AuthorizedChannel> {
        IncidentClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(crate) fn notification(&self) -> NotificationClient<AuthorizedChannel> {
        NotificationClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(crate) fn audit(&self) -> AuditClient<AuthorizedChannel> {
        AuditClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub fn console(&self) -> ConsoleClient<AuthorizedChannel> {
        ConsoleClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Calls a method with empty messages, of a service that Muster does not implement.
    pub(crate) async fn call_with_empty_messages(
        &self,
        path: PathAndQuery,
    ) -> Result<Response<()>, Status> {
        let service = InterceptedService::new(self.channel.clone(), self.metadata.clone());
        let mut method = Grpc::new(service);
        let unready = |error: &dyn std::fmt::Display| Status::unavailable(error.to_string());
        method.ready().await.map_err(|error| unready(&error))?;
        method.unary(Request::new(()), path, ProstCodec::<(), ()>::default()).await
    }

    /// Sends a request within the deadline of the command, and prints warnings of the response.
    pub async fn call<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        let response = match self.metadata.deadline {
            None => call.await,
            Some(deadline) => tokio::time::timeout_at(deadline, call)
                .await
                .unwrap_or_else(|_| Err(Status::deadline_exceeded("context deadline exceeded"))),
        };
        let response = response?;
        if let Some(age) = response.metadata().get(STALENESS_KEY).and_then(|age| age.to_str().ok())
        {
            output::write_stderr_line(&format!("this response may be {age} old"));
        }
        for warning in response.metadata().get_all_bin(WARNINGS) {
            if let Ok(warning) = warning.to_bytes() {
                output::write_stderr_line(&format!(
                    "warning: {}",
                    without_control_characters(&warning)
                ));
            }
        }
        Ok(response.into_inner())
    }

    /// Exchanges the ID token of the environment for a session token if the context has none. After
    /// a failure the command continues without a token.
    async fn exchange_id_token(&mut self, environment: &Environment) -> Result<(), Failure> {
        let Some(id_token) =
            environment.dex_token.clone().filter(|_| self.metadata.token.is_none())
        else {
            return Ok(());
        };
        let request = AuthenticateRequest { id_token, ..AuthenticateRequest::default() };
        match self.call(self.auth().authenticate(request)).await {
            Ok(response) => {
                self.set_token(&response.pach_token)?;
                self.context.context.session_token.clone_from(&response.pach_token);
                self.update_context(environment, |context| {
                    context.session_token = response.pach_token;
                })
            }
            Err(status) if is_auth_inactive(&status) => Ok(()),
            Err(status) => {
                output::write_stderr_line(&format!(
                    "cannot log in with DEX_TOKEN: {}",
                    go_format::rpc_error(&status)
                ));
                Ok(())
            }
        }
    }

    /// Inspects the cluster, and retries without the project if the server denies access to it.
    async fn inspect_cluster(&self, which: ContextKind) -> Result<ClusterInfo, Failure> {
        let project = match which {
            ContextKind::Active => self.context.context.project.clone(),
            ContextKind::Enterprise => String::new(),
        };
        let mut request = InspectClusterRequest {
            client_version: Some(compatible_version()),
            current_project: Some(Project { name: project.clone() }),
        };
        let mut response = self.inspect(request.clone()).await;
        if let Err(status) = &response
            && matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        {
            output::write_stderr_line(&format!(
                "error checking for project {project:?}: failed to inspect cluster: {}; \
                 retrying without project check",
                go_format::rpc_error(status)
            ));
            request.current_project = None;
            response = self.inspect(request).await;
        }
        response.map_err(|status| {
            let failure = Failure::pachctl(format!(
                "could not get cluster ID: failed to inspect cluster: {}",
                go_format::rpc_error(&status)
            ));
            if status.code() == Code::Unimplemented {
                return failure.hint("is this the gRPC port of a Pachyderm 2.x server or Muster?");
            }
            failure
        })
    }

    async fn inspect(&self, request: InspectClusterRequest) -> Result<ClusterInfo, Status> {
        self.call(self.admin().inspect_cluster(request)).await
    }

    /// The server's deployment ID, requested again as pachctl does in `enterprise register`.
    pub async fn deployment_id(&self) -> Result<String, Status> {
        let request = InspectClusterRequest {
            client_version: Some(compatible_version()),
            current_project: None,
        };
        Ok(self.inspect(request).await?.deployment_id)
    }

    fn print_warnings(&self, environment: &Environment) {
        if !environment.ignore_version_skew {
            if self.info.warnings_ok {
                for warning in &self.info.warnings {
                    output::write_stderr_line(warning);
                }
            } else {
                output::write_stderr_line(
                    "WARNING: The pachyderm server you're connected to is too old to validate \
                     compatibility with this client; please use a client of its own version.",
                );
            }
        }
        if self.info.paused && !environment.ignore_paused_mode {
            output::write_stderr_line(
                "The server is paused; most commands will fail until it is unpaused.",
            );
        }
    }

    /// Stores the deployment ID in a context that has none.
    fn store_deployment_id(&self, environment: &Environment) -> Result<(), Failure> {
        let is_known = !self.context.context.cluster_deployment_id.is_empty();
        if is_known || self.info.deployment_id.is_empty() {
            return Ok(());
        }
        let id = self.info.deployment_id.clone();
        self.update_context(environment, |context| context.cluster_deployment_id = id)
    }

    /// Changes the stored context, unless the server's address is from the environment.
    fn update_context(
        &self,
        environment: &Environment,
        change: impl FnOnce(&mut Context),
    ) -> Result<(), Failure> {
        if environment.pachd_address.is_some() {
            return Ok(());
        }
        let mut file = ConfigFile::load_to_change(environment)?;
        let Some(mut context) = file.context(&self.context.name) else { return Ok(()) };
        change(&mut context);
        file.set_context(&self.context.name, &context);
        match file.save() {
            // The file may be mounted read-only, for example from a Kubernetes secret.
            Err(error @ (ConfigError::Unwritable { .. } | ConfigError::NoFolder { .. })) => {
                output::write_stderr_line(&format!(
                    "cannot update the context {}: {error}",
                    self.context.name
                ));
                Ok(())
            }
            saved => Ok(saved?),
        }
    }
}

/// The additional time of a lookup if the first name server does not respond, see resolv.conf(5).
const NAME_SERVER_TIMEOUT: Duration = Duration::from_secs(5);

fn needs_name_resolution(address: &Address) -> bool {
    match address {
        Address::Tcp { host, .. } => host != "localhost" && host.parse::<IpAddr>().is_err(),
        Address::Unix { .. } => false,
    }
}

async fn dial(
    invocation: &Invocation,
    target: &Target,
    limit: Duration,
) -> Result<Channel, DialError> {
    let remaining = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
    let limit =
        if needs_name_resolution(&target.address) { limit + NAME_SERVER_TIMEOUT } else { limit };
    let limit = invocation.deadline.map_or(limit, |deadline| remaining(deadline).min(limit));
    dial::connect(&target.address, &target.roots, limit, retry_printer()).await
}

/// The failure to connect, for Muster's own commands.
fn connect_failure(error: &DialError) -> Failure {
    let failure = Failure::new("cannot reach the replica").caused_by(error).no_response();
    match error {
        DialError::TimedOut { .. } => failure.hint("use another replica with --address"),
        DialError::Untrusted { reason, .. } => {
            failure.hint(tls_hint(reason).unwrap_or("set --ca-cert to the server's CA certificate"))
        }
        DialError::InvalidOptions { .. } => failure,
    }
}

/// The remedy for a failed handshake whose cause is not an unknown CA, by the text of rustls.
fn tls_hint(reason: &str) -> Option<&'static str> {
    if reason.contains("InvalidContentType") {
        Some("the server does not seem to use TLS: use grpc:// in the address")
    } else if reason.contains("certificate expired") || reason.contains("certificate: Expired") {
        Some("renew the server's certificate, or correct this machine's clock")
    } else {
        None
    }
}

/// Prints once, and only to a terminal, why the connection takes long.
fn retry_printer() -> impl Fn(&str) {
    let is_printed = std::cell::Cell::new(false);
    move |reason| {
        if !is_printed.replace(true) && io::stderr().is_terminal() {
            output::write_stderr_line(&format!("waiting for the server: {reason}"));
        }
    }
}

fn pachctl_connect_failure(error: &DialError, address: &Address) -> Failure {
    const ADD_CA: &str = "muster config update context NAME --server-cas \
                          \"$(base64 -w0 ca.pem)\" adds the CA certificate";
    let (address, last) = (address.to_string(), error.reason());
    let failure = |cause: &str| {
        Failure::pachctl(format!("could not connect to pachd at {address:?}: {cause}"))
    };
    match error {
        DialError::TimedOut { .. } => failure("context deadline exceeded")
            .hint(format!("check the address and that the server is running; last error: {last}")),
        DialError::Untrusted { reason, .. } => {
            failure(last).hint(tls_hint(reason).unwrap_or(ADD_CA))
        }
        DialError::InvalidOptions { .. } => failure(last),
    }
}

/// Limits the time of a single request, as pachctl does for some.
pub async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    tokio::time::timeout(limit, call)
        .await
        .unwrap_or_else(|_| Err(Status::deadline_exceeded("context deadline exceeded")))
}

/// Text of a server without control characters, which a terminal would interpret.
fn without_control_characters(text: &[u8]) -> String {
    String::from_utf8_lossy(text).chars().filter(|c| !c.is_control()).collect()
}
