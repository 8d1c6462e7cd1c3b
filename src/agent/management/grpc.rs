//! The requests of a managing agent to Muster and to pachd.
//!
//! [`Connection`] implements both [`Server`], for Muster, and [`Cluster`], for pachd. Those traits
//! document the requests. A managing agent has one connection of each kind.

use std::error::Error as _;
use std::time::Duration;

use async_trait::async_trait;
use muster_base::net::dial;
use muster_base::net::dial::MESSAGE_BYTES_MAX;
use muster_base::net::failover::ServerChannel;
use muster_base::net::metadata::TOKEN;
use muster_pachyderm::admin_v2::InspectClusterRequest;
use muster_pachyderm::admin_v2::api_client::ApiClient as AdminClient;
use muster_pachyderm::auth_v2 as auth;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::auth_v2::{OidcConfig, Resource, ResourceType};
use muster_pachyderm::enterprise_v2::api_client::ApiClient as EnterpriseClient;
use muster_pachyderm::enterprise_v2::{
    ActivateRequest, GetStateRequest, GetStateResponse, HeartbeatRequest,
};
use muster_pachyderm::versionpb_v2::api_client::ApiClient as VersionClient;
use muster_types::v1::agent_client::AgentClient;
use muster_types::v1::{SubmitAccessRequest, SubmitSecretsRequest, SyncRequest, SyncResponse};
use parking_lot::Mutex;
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request, Response, Status};
use tonic_prost::ProstCodec;

use super::{
    AccessReceiver, Binding, Cluster, ClusterAccess, ResourcePath, SYNC_WAIT, Server, pfs,
};
use crate::pachd::{Pachd, database_problem, is_database_error, shows_active_auth};
use crate::server_dialer::ServerDialer;

const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for a request, in addition to the time for which it asks the server to wait.
const TIMEOUT: Duration = Duration::from_secs(10);

/// pachd looks up the size and the permissions of each repo that it lists.
const LIST_TIMEOUT: Duration = Duration::from_mins(2);

/// A connection that is opened on demand, and again after a failure.
pub(super) struct Connection {
    address: String,
    peer: Peer,
    channel: Mutex<Option<ServerChannel>>,
}

enum Peer {
    Muster(ServerDialer),
    Pachd(Pachd),
}

impl Connection {
    pub(super) fn to_muster(address: String, dialer: ServerDialer) -> Connection {
        Connection { address, peer: Peer::Muster(dialer), channel: Mutex::new(None) }
    }

    pub(super) fn to_pachd(pachd: Pachd) -> Connection {
        let address = pachd.address.to_string();
        Connection { address, peer: Peer::Pachd(pachd), channel: Mutex::new(None) }
    }

    async fn channel(&self) -> Result<ServerChannel, Status> {
        let open = self.channel.lock().clone();
        if let Some(channel) = open {
            return Ok(channel);
        }

        let channel = match &self.peer {
            Peer::Muster(dialer) => dialer.connect(&self.address, TIMEOUT).await?,
            Peer::Pachd(pachd) => {
                let channel = dial::connect_nearby(&pachd.address, &pachd.roots, DIAL_TIMEOUT)
                    .await
                    .map_err(|error| Status::unavailable(error.to_string()))?;
                ServerChannel::fixed(channel)
            }
        };
        *self.channel.lock() = Some(channel.clone());
        Ok(channel)
    }

    /// Adds the agent's token to a request for pachd.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Peer::Pachd(Pachd { token: Some(token), .. }) = &self.peer {
            request.metadata_mut().insert(TOKEN, token.clone());
        }
        request
    }

    async fn auth_client(&self) -> Result<AuthClient<ServerChannel>, Status> {
        Ok(AuthClient::new(self.channel().await?).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    async fn binding_on(&self, resource: Resource) -> Result<Binding, Status> {
        let request = self.request(auth::GetRoleBindingRequest { resource: Some(resource) });
        let mut client = self.auth_client().await?;
        let response = self.call(client.get_role_binding(request)).await?;

        let mut binding = Binding::new();
        for (principal, entry) in response.binding.unwrap_or_default().entries {
            binding.insert(principal, entry.roles.into_keys().collect());
        }
        Ok(binding)
    }

    async fn call<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        self.call_within(TIMEOUT, call).await
    }

    /// Waits for the response for at most `limit`. Timeouts and transport errors become
    /// `Unavailable`, so an error with the code `Unknown` is always a response of the other side.
    async fn call_within<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        let no_response = |reason: &str| {
            Status::unavailable(format!("no response from {}: {reason}", self.address))
        };
        let status = match tokio::time::timeout(limit, call).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            // A status with a source was made here from a transport error.
            Ok(Err(status)) if status.source().is_some() => no_response(status.message()),
            Ok(Err(status)) => status,
            Err(_) => no_response("timeout"),
        };

        // These two codes are ordinary responses of pachd, so the connection works. After any other
        // error, the next request opens a new connection.
        let keeps_connection = matches!(status.code(), Code::Unknown | Code::Unimplemented);
        if !keeps_connection {
            *self.channel.lock() = None;
        }
        Err(status)
    }
}

#[async_trait]
impl AccessReceiver for Connection {
    async fn submit_access(&self, request: SubmitAccessRequest) -> Result<(), Status> {
        let mut client = AgentClient::new(self.channel().await?);
        self.call(client.submit_access(request)).await.map(drop)
    }
}

#[async_trait]
impl ClusterAccess for Connection {
    /// A paused pachd has no version service.
    async fn check_is_running(&self) -> Result<(), Status> {
        let mut client = VersionClient::new(self.channel().await?);
        self.call(client.get_version(self.request(()))).await.map(drop)
    }

    async fn projects(&self) -> Result<Vec<ResourcePath>, Status> {
        pfs::projects(self).await
    }

    async fn repos(&self) -> Result<Vec<ResourcePath>, Status> {
        pfs::repos(self).await
    }

    async fn binding_at(&self, (project, repo): &ResourcePath) -> Result<Binding, Status> {
        self.binding_on(resource_at(project, repo)).await
    }

    async fn set_roles_at(
        &self,
        (project, repo): &ResourcePath,
        principal: &str,
        roles: Vec<String>,
    ) -> Result<(), Status> {
        let resource = Some(resource_at(project, repo));
        let principal = principal.to_owned();
        let request = self.request(auth::ModifyRoleBindingRequest { resource, principal, roles });
        let mut client = self.auth_client().await?;
        self.call(client.modify_role_binding(request)).await.map(drop)
    }

    async fn robot_tokens(&self) -> Result<Vec<auth::TokenInfo>, Status> {
        let request = self.request(auth::ExtractAuthTokensRequest {});
        let mut client = self.auth_client().await?;
        Ok(self.call(client.extract_auth_tokens(request)).await?.tokens)
    }
}

impl Connection {
    /// All messages of a method that responds with a stream.
    pub(super) async fn list<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        path: &'static str,
        question: Q,
    ) -> Result<Vec<R>, Status> {
        let mut client =
            Grpc::new(self.channel().await?).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let request = self.request(question);
        let listing = async {
            client.ready().await.map_err(|_| Status::unavailable("the connection has closed"))?;
            let path = PathAndQuery::from_static(path);
            let response = client.server_streaming(request, path, ProstCodec::default()).await?;
            let mut stream = response.into_inner();

            let mut messages = Vec::new();
            while let Some(message) = stream.message().await? {
                messages.push(message);
            }
            Ok(Response::new(messages))
        };
        self.call_within(LIST_TIMEOUT, listing).await
    }
}

#[async_trait]
impl Server for Connection {
    async fn sync(&self, request: SyncRequest) -> Result<SyncResponse, Status> {
        let limit = if request.wait.is_some() { SYNC_WAIT + TIMEOUT } else { TIMEOUT };
        let client = AgentClient::new(self.channel().await?);
        let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
        self.call_within(limit, client.sync(request)).await
    }

    async fn submit_secrets(&self, request: SubmitSecretsRequest) -> Result<(), Status> {
        let mut client = AgentClient::new(self.channel().await?);
        self.call(client.submit_secrets(request)).await.map(drop)
    }
}

/// An empty `project` stands for the whole cluster.
fn resource_at(project: &str, repo: &str) -> Resource {
    if repo.is_empty() {
        return resource(project);
    }
    let name = if project.is_empty() { repo.to_owned() } else { format!("{project}/{repo}") };
    Resource { r#type: ResourceType::Repo.into(), name }
}

fn resource(project: &str) -> Resource {
    let kind = if project.is_empty() { ResourceType::Cluster } else { ResourceType::Project };
    Resource { r#type: kind.into(), name: project.to_owned() }
}

#[async_trait]
impl Cluster for Connection {
    async fn deployment_id(&self) -> Result<String, Status> {
        let mut client = AdminClient::new(self.channel().await?);
        let request = self.request(InspectClusterRequest::default());
        let info = self.call(client.inspect_cluster(request)).await?;
        Ok(info.deployment_id)
    }

    /// Uses `Authorize`, because pachd starts a transaction for it before it checks the token.
    async fn check_database(&self) -> Result<(), Status> {
        let request = self.request(auth::AuthorizeRequest {
            resource: Some(resource("")),
            permissions: Vec::new(),
        });
        let mut client = self.auth_client().await?;

        match self.call(client.authorize(request)).await {
            Err(status) if is_database_error(&status) => {
                Err(Status::unavailable(database_problem(status.message())))
            }
            Err(status) if shows_active_auth(&status).is_none() => Err(status),
            // An error about the token, or about auth being off, is no problem of the database.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn users(&self) -> Result<Vec<String>, Status> {
        let request = self.request(auth::GetUsersRequest::default());
        let mut client = self.auth_client().await?;
        let response = self.call(client.get_users(request)).await?;
        Ok(response.usernames)
    }

    async fn revoke_tokens(&self, user: &str) -> Result<bool, Status> {
        let request =
            self.request(auth::RevokeAuthTokensForUserRequest { username: user.to_owned() });
        let mut client = self.auth_client().await?;
        let response = self.call(client.revoke_auth_tokens_for_user(request)).await?;
        Ok(response.number > 0)
    }

    async fn groups(&self, user: &str) -> Result<Vec<String>, Status> {
        let request =
            self.request(auth::GetGroupsForPrincipalRequest { principal: user.to_owned() });
        let mut client = self.auth_client().await?;
        let response = self.call(client.get_groups_for_principal(request)).await?;
        Ok(response.groups)
    }

    async fn set_groups(&self, user: &str, groups: Vec<String>) -> Result<(), Status> {
        let request =
            self.request(auth::SetGroupsForUserRequest { username: user.to_owned(), groups });
        let mut client = self.auth_client().await?;
        self.call(client.set_groups_for_user(request)).await.map(drop)
    }

    async fn binding(&self, project: &str) -> Result<Binding, Status> {
        self.binding_on(resource(project)).await
    }

    async fn set_roles(
        &self,
        project: &str,
        principal: &str,
        roles: Vec<String>,
    ) -> Result<(), Status> {
        self.set_roles_at(&(project.to_owned(), String::new()), principal, roles).await
    }

    async fn login_config(&self) -> Result<OidcConfig, Status> {
        let request = self.request(auth::GetConfigurationRequest {});
        let mut client = self.auth_client().await?;
        let response = self.call(client.get_configuration(request)).await?;
        Ok(response.configuration.unwrap_or_default())
    }

    async fn set_login_config(&self, config: OidcConfig) -> Result<(), Status> {
        let request = self.request(auth::SetConfigurationRequest { configuration: Some(config) });
        let mut client = self.auth_client().await?;
        self.call(client.set_configuration(request)).await.map(drop)
    }

    async fn license(&self) -> Result<Option<GetStateResponse>, Status> {
        let mut client = EnterpriseClient::new(self.channel().await?);
        match self.call(client.get_state(self.request(GetStateRequest {}))).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            response => response.map(Some),
        }
    }

    async fn register(&self, request: ActivateRequest) -> Result<(), Status> {
        let mut client = EnterpriseClient::new(self.channel().await?);
        self.call(client.activate(self.request(request))).await.map(drop)
    }

    async fn send_heartbeat(&self) -> Result<(), Status> {
        let mut client = EnterpriseClient::new(self.channel().await?);
        self.call(client.heartbeat(self.request(HeartbeatRequest {}))).await.map(drop)
    }
}
