//! A connection to a server, with the clients of its services.

use std::future::Future;
use std::time::Duration;

use muster_base::net::address::Address;
use muster_base::net::dial::{MESSAGE_BYTES_MAX, TrustedCertificates};
use muster_base::net::failover::{Found, KnownReplicas, ServerChannel};
use muster_base::net::metadata::{TOKEN, WARNINGS};
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_pachyderm::admin_v2::ClusterInfo;
use muster_pachyderm::admin_v2::api_client::ApiClient as AdminClient;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::enterprise_v2::api_client::ApiClient as EnterpriseClient;
use muster_pachyderm::identity_v2::api_client::ApiClient as IdentityClient;
use muster_pachyderm::license_v2::api_client::ApiClient as LicenseClient;
use muster_pachyderm::versionpb_v2::api_client::ApiClient as VersionClient;
use muster_proto::v1::SaveSnapshotRequest;
use muster_proto::v1::audit_client::AuditClient;
use muster_proto::v1::backup_client::BackupClient;
use muster_proto::v1::console_client::ConsoleClient;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::incident_client::IncidentClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::membership_client::MembershipClient;
use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::provider_client::ProviderClient;
use muster_proto::v1::replica_client::ReplicaClient;
use muster_proto::v1::restore_client::RestoreClient;
use muster_state::LogTime;
use prost::bytes::Bytes;
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::connection::{Connection, Source};
use super::dial;
use super::release::GuardedChannel;
use super::target::Target;
use crate::client::config::NamedContext;
use crate::environment::Environment;
use crate::output::{self, Failure};

/// Settings that apply to the whole command.
#[derive(Clone, Debug)]
pub struct Invocation {
    pub environment: Environment,
    /// The deadline for connecting and all requests together.
    pub deadline: Option<Instant>,
    /// The maximum staleness of reads; none: linearizable reads.
    pub staleness: Option<Duration>,
    pub verbose: bool,
    /// The server of a command that Muster shares with pachctl.
    pub connection: Connection,
}

impl Invocation {
    /// For the second server of a command, which its flags do not name.
    pub(crate) fn without_server_flags(&self) -> Invocation {
        Invocation { connection: self.connection.clone().without(Source::Flag), ..self.clone() }
    }

    /// For a server that only the contexts name.
    pub(crate) fn with_contexts_only(&self) -> Invocation {
        Invocation { connection: Connection::default(), ..self.clone() }
    }
}

#[derive(Debug)]
pub struct Server {
    /// As the user gave it, also if another replica answers.
    pub address: Address,
    pub(crate) given: Vec<Address>,
    pub roots: TrustedCertificates,
    /// Its name is empty if no context belongs to this server.
    pub context: NamedContext,
    pub info: ClusterInfo,
    /// The first answer; `None` for a connection to exactly one address.
    pub(super) found: Option<Found>,
    pub(super) channel: GuardedChannel,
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

pub(crate) type AuthorizedChannel = InterceptedService<GuardedChannel, RequestMetadata>;

/// A proxy without a working replica answers with a page, which gRPC takes for a damaged message.
fn explain_proxy_error(status: Status) -> Status {
    let Some((_, answer)) = status.message().split_once("while receiving response with status: ")
    else {
        return status;
    };
    if ["502", "503"].iter().any(|code| answer.starts_with(code)) {
        return Status::unavailable(format!("the proxy cannot reach a ready replica: {answer}"));
    }
    status
}

impl Server {
    pub(super) fn new(invocation: &Invocation, target: Target, channel: ServerChannel) -> Server {
        Server {
            given: vec![target.address.clone()],
            address: target.address,
            roots: target.roots,
            context: NamedContext::default(),
            info: ClusterInfo::default(),
            found: None,
            channel: GuardedChannel { inner: channel, distant_release: None },
            metadata: RequestMetadata {
                token: None,
                deadline: invocation.deadline,
                staleness: invocation.staleness.and_then(staleness_value),
            },
        }
    }

    /// Connects to exactly this replica, without a token.
    pub(super) async fn open_replica(
        invocation: &Invocation,
        target: Target,
    ) -> Result<Self, Failure> {
        dial::exactly(invocation, target).await.map_err(|error| dial::failure(&error, None))
    }

    /// Connects to a pachd, without a token and without further requests.
    pub(crate) async fn open_cluster(
        invocation: &Invocation,
        target: Target,
    ) -> Result<Self, Failure> {
        dial::exactly(invocation, target).await.map_err(|error| {
            let hint = "check --cluster, and --cluster-ca-cert for a private CA";
            Failure::new("cannot reach pachd").caused_by(&error).hint(hint)
        })
    }

    /// Sends the token of the context with all further requests.
    pub(crate) fn use_context(&mut self, context: NamedContext) -> Result<(), Failure> {
        self.set_token(&context.context.session_token).map_err(|_| {
            Failure::pachctl(format!("the session_token of context {} is invalid", context.name))
                .hint("it must contain only visible ASCII characters")
        })?;
        self.context = context;
        Ok(())
    }

    pub(crate) fn has_context(&self) -> bool {
        !self.context.name.is_empty()
    }

    /// Sends further requests through another connection to the same group.
    pub(super) fn continue_over(&mut self, other: Server) {
        self.channel = other.channel;
        self.found = other.found;
    }

    /// The content of a new snapshot. `on_received` gets the number of bytes so far.
    pub async fn download_snapshot(&self, on_received: impl Fn(u64)) -> Result<Bytes, Status> {
        let mut chunks = self.call(self.replica().fetch_snapshot(SaveSnapshotRequest {})).await?;
        let mut content = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            content.extend(chunk.content);
            on_received(u64::try_from(content.len()).unwrap_or_default());
        }
        Ok(Bytes::from(content))
    }

    /// Keeps all further requests at the replica that has answered first.
    pub fn stay_at_replica(&mut self) {
        if let Some(found) = &self.found {
            self.channel.inner = ServerChannel::fixed(found.channel.clone());
        }
    }

    /// The address at which the server has answered.
    pub fn replica_address(&self) -> &Address {
        self.found.as_ref().map_or(&self.address, |found| &found.address)
    }

    /// Why another address is in use than the first given one, if that has failed.
    pub(super) fn reason_of_failover(&self) -> Option<&str> {
        let found = self.found.as_ref().filter(|found| found.address != self.address)?;
        found.earlier_failure.as_deref()
    }

    /// For commands that judge the installation. Others do not mention an address that is only slow.
    pub(crate) fn warn_of_slow_address(&self) {
        let reached = self.replica_address();
        if *reached != self.address && self.reason_of_failover().is_none() {
            let given = &self.address;
            output::write_stderr_line(&format!(
                "warning: {given} has not answered within a second, using {reached}"
            ));
        }
    }

    pub(crate) fn server_id(&self) -> &str {
        self.found.as_ref().map_or("", |found| &found.server_id)
    }

    fn group(&self) -> Option<&str> {
        Some(&self.found.as_ref()?.discovery.as_ref()?.group)
    }

    /// False for a pachd.
    pub(crate) fn is_muster(&self) -> bool {
        self.group().is_some()
    }

    pub(crate) fn is_same_group(&self, other: &Server) -> bool {
        match (self.group(), other.group()) {
            (Some(group), Some(other_group)) => group == other_group,
            _ => !self.server_id().is_empty() && self.server_id() == other.server_id(),
        }
    }

    pub(crate) fn known_replicas(&self) -> KnownReplicas {
        self.found.as_ref().map_or_default(|found| found.known.clone())
    }

    /// Such as `grpcs://muster.example:31650 (context production)`.
    pub fn name(&self) -> String {
        if self.has_context() {
            return format!("{} (context {})", self.address, self.context.name);
        }
        self.address.to_string()
    }

    /// Names the server above a plan or a question.
    pub fn announce(&self) {
        output::write_stderr_line(&format!("server: {}", self.name()));
    }

    /// Confirms a change for which pachctl prints nothing.
    pub(crate) fn confirm(&self, change: &str) {
        output::write_stderr_line(&format!("{change} at {}.", self.address));
    }

    /// The token that requests carry, or an empty string.
    pub fn token(&self) -> &str {
        self.metadata.token.as_ref().and_then(|token| token.to_str().ok()).unwrap_or_default()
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
        if token.is_empty() {
            self.metadata.token = None;
            return Ok(());
        }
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
    pub fn version(&self) -> VersionClient<ServerChannel> {
        VersionClient::new(self.channel.inner.clone())
    }

    pub fn replica(&self) -> ReplicaClient<AuthorizedChannel> {
        ReplicaClient::with_interceptor(self.channel.clone(), self.metadata.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub fn backup(&self) -> BackupClient<AuthorizedChannel> {
        BackupClient::with_interceptor(self.channel.clone(), self.metadata.clone())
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
        let response = response.map_err(explain_proxy_error)?;
        print_notices(response.metadata());
        Ok(response.into_inner())
    }
}

/// Prints the age of a stale response, and the warnings of the server.
fn print_notices(metadata: &MetadataMap) {
    // A command that makes several requests says it once.
    static AGE: std::sync::Once = std::sync::Once::new();
    let age = metadata.get(STALENESS_KEY).and_then(|age| age.to_str().ok());
    if let Some(age) = age.and_then(|age| muster_text::go_duration::parse(age).ok()) {
        let known_at = (LogTime::from_micros(SystemClock.now().0) - age).to_proto();
        AGE.call_once(|| {
            output::write_stderr_line(&format!(
                "this response may be {} old: it shows the last known state, of {}",
                muster_text::format_duration(muster_system::saturating_cast(age.as_millis())),
                crate::format::relative_time::whole_seconds(known_at.as_ref()),
            ));
        });
    }
    for warning in metadata.get_all_bin(WARNINGS) {
        if let Ok(warning) = warning.to_bytes() {
            output::write_stderr_line(&format!(
                "warning: {}",
                without_control_characters(&warning)
            ));
        }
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
