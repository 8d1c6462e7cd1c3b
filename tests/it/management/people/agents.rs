//! The real agent of each cluster, between the model of pachd and Muster's state.

use std::sync::Arc;

use muster_agent::management::{
    self, AccessReceiver, Binding, Cluster, ClusterAccess, ManagementRecord, Manager, RecordStore,
    ResourcePath,
};
use muster_agent::{AgentCredentials, ROBOT};
use muster_base::runtime::clock::Clock;
use muster_cluster::types::Timestamp;
use muster_log as log;
use muster_pachyderm::auth_v2::{self as auth, OidcConfig, TokenInfo};
use muster_pachyderm::enterprise_v2::{ActivateRequest, GetStateResponse};
use muster_proto::v1::{SubmitAccessRequest, SubmitSecretsRequest, SyncRequest, SyncResponse};
use muster_state::management::reports::ClientSecret;
use muster_state::secret::cluster_secret_digest;
use parking_lot::Mutex;
use prost::Message;
use tokio::runtime::{Builder, Runtime};
use tonic::{Status, async_trait};

use super::server::{ISSUER, Server};
use super::truth::GROUP_PROJECT;
use crate::support::pachd_state::PachdState;

const SECRET: &str = "the-secret-of-the-agent-0123456789";

pub(super) struct Member {
    pub(super) pachd: Arc<Mutex<PachdState>>,
    pub(super) is_away: bool,
    /// An earlier state of its database.
    pub(super) backup: Option<PachdState>,
    agent: Manager,
    runtime: Runtime,
}

impl Member {
    pub(super) fn enroll(id: &str, server: &Arc<Mutex<Server>>) -> Member {
        let mut pachd = PachdState::new(12, id);
        pachd.call("auth_v2.API/Activate", "", &[]).unwrap();
        pachd.set_roles("", ROBOT, &["clusterAdmin"]);
        pachd.create_project(GROUP_PROJECT);
        pachd.config =
            OidcConfig { issuer: ISSUER.into(), client_id: id.into(), ..Default::default() };
        let client = log::OidcClient {
            id: id.into(),
            name: id.into(),
            secret_sealed: "sealed".into(),
            ..Default::default()
        };
        server.lock().commit(log::EnrollCluster {
            id: id.into(),
            address: format!("grpc://{id}:30650"),
            agent_secret_digest: cluster_secret_digest(id, SECRET).to_vec().into(),
            clients: vec![client],
            ..Default::default()
        });

        let token = pachd.issue_token(ROBOT);
        let pachd = Arc::new(Mutex::new(pachd));
        let link = Link { server: Arc::clone(server), pachd: Arc::clone(&pachd), token };
        let boxed = || Box::new(link.clone());
        let credentials =
            AgentCredentials { id: id.into(), secret: SECRET.into(), ..Default::default() };
        let record = ManagementRecord::default();
        let agent =
            Manager::new(credentials, record, boxed(), boxed(), boxed(), Arc::new(link.clone()));
        Member {
            pachd,
            is_away: false,
            backup: None,
            agent: agent.with_access_reports(boxed(), boxed()),
            runtime: Builder::new_current_thread().enable_time().build().unwrap(),
        }
    }

    /// One round of each of the agent's loops.
    pub(super) fn run_agent(&self) {
        self.runtime.block_on(async {
            self.agent.sync().await.unwrap();
            self.agent.apply_locks().await;
            self.agent.apply_settings().await;
            assert!(self.agent.read_access().await);
            self.agent.sync().await.unwrap();
        });
    }
}

#[derive(Clone)]
struct Link {
    server: Arc<Mutex<Server>>,
    pachd: Arc<Mutex<PachdState>>,
    token: String,
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Link")
    }
}

impl Link {
    fn auth<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<R, Status> {
        let path = format!("auth_v2.API/{method}");
        let response = self.pachd.lock().call(&path, &self.token, &request.encode_to_vec())?;
        Ok(R::decode(response).unwrap())
    }
}

impl Clock for Link {
    fn now(&self) -> Timestamp {
        Timestamp(self.server.lock().time().as_micros())
    }
}

#[async_trait]
impl RecordStore for Link {
    async fn save(&self, _: &ManagementRecord) -> Result<(), Status> {
        Ok(())
    }
}

#[async_trait]
impl management::Server for Link {
    async fn sync(&self, request: SyncRequest) -> Result<SyncResponse, Status> {
        let mut server = self.server.lock();
        let now = server.time();
        if let Some(record) = server.state.agents().sync_record(&request, ClientSecret::Valid, now)
        {
            server.commit(log::RecordSyncs { records: vec![record] });
        }

        let (agents, received) = (server.state.agents(), request.received.unwrap_or_default());
        let mut response = agents.sync_response(&request.id, &received, now).unwrap();
        response.group = agents.group_for_agent(&server.group.to_string(), &received);
        if request.wants_policies && response.policies.is_none() {
            response.policies = agents.unchanged_policies(&request.id, &received);
        }
        Ok(response)
    }

    async fn submit_secrets(&self, _: SubmitSecretsRequest) -> Result<(), Status> {
        Err(Status::unimplemented("no secret is rotated"))
    }
}

#[async_trait]
impl AccessReceiver for Link {
    async fn submit_access(&self, request: SubmitAccessRequest) -> Result<(), Status> {
        let SubmitAccessRequest { id, secret, digest, index, is_last, facts } = request;
        self.server.lock().commit(log::SubmitAccess {
            agent_secret_digest: cluster_secret_digest(&id, &secret).to_vec().into(),
            part: Some(log::AccessPart {
                cluster: id,
                digest,
                index,
                is_last,
                facts: facts.into(),
            }),
        });
        Ok(())
    }
}

#[async_trait]
impl Cluster for Link {
    async fn users(&self) -> Result<Vec<String>, Status> {
        Ok(self.auth::<auth::GetUsersResponse>("GetUsers", &())?.usernames)
    }

    async fn revoke_tokens(&self, user: &str) -> Result<bool, Status> {
        let request = auth::RevokeAuthTokensForUserRequest { username: user.into() };
        let revoked: auth::RevokeAuthTokensForUserResponse =
            self.auth("RevokeAuthTokensForUser", &request)?;
        Ok(revoked.number > 0)
    }

    async fn binding(&self, project: &str) -> Result<Binding, Status> {
        Ok(self.pachd.lock().bindings.get(project).cloned().unwrap_or_default())
    }

    async fn set_roles(
        &self,
        project: &str,
        principal: &str,
        roles: Vec<String>,
    ) -> Result<(), Status> {
        let kind = if project.is_empty() {
            auth::ResourceType::Cluster
        } else {
            auth::ResourceType::Project
        };
        let resource = Some(auth::Resource { r#type: kind.into(), name: project.into() });
        let request =
            auth::ModifyRoleBindingRequest { resource, principal: principal.into(), roles };
        self.auth("ModifyRoleBinding", &request)
    }

    async fn groups(&self, principal: &str) -> Result<Vec<String>, Status> {
        let request = auth::GetGroupsForPrincipalRequest { principal: principal.into() };
        Ok(self.auth::<auth::GetGroupsResponse>("GetGroupsForPrincipal", &request)?.groups)
    }

    async fn set_groups(&self, user: &str, groups: Vec<String>) -> Result<(), Status> {
        self.auth(
            "SetGroupsForUser",
            &auth::SetGroupsForUserRequest { username: user.into(), groups },
        )
    }

    async fn login_config(&self) -> Result<OidcConfig, Status> {
        Ok(self.pachd.lock().config.clone())
    }

    async fn deployment_id(&self) -> Result<String, Status> {
        Ok(self.pachd.lock().deployment_id.clone())
    }

    async fn license(&self) -> Result<Option<GetStateResponse>, Status> {
        Ok(None)
    }

    async fn check_database(&self) -> Result<(), Status> {
        Ok(())
    }

    async fn set_login_config(&self, _: OidcConfig) -> Result<(), Status> {
        Err(Status::unimplemented("the issuer never changes"))
    }

    async fn register(&self, _: ActivateRequest) -> Result<(), Status> {
        Err(Status::unimplemented("this pachd needs no license"))
    }

    async fn send_heartbeat(&self) -> Result<(), Status> {
        Err(Status::unimplemented("this pachd needs no license"))
    }
}

#[async_trait]
impl ClusterAccess for Link {
    async fn check_is_running(&self) -> Result<(), Status> {
        Ok(())
    }

    async fn projects(&self) -> Result<Vec<ResourcePath>, Status> {
        let pachd = self.pachd.lock();
        let names = pachd.bindings.keys().filter(|name| !name.is_empty());
        Ok(names.map(|name| (name.clone(), String::new())).collect())
    }

    async fn repos(&self) -> Result<Vec<ResourcePath>, Status> {
        Ok(Vec::new())
    }

    async fn binding_at(&self, (project, _): &ResourcePath) -> Result<Binding, Status> {
        self.binding(project).await
    }

    async fn set_roles_at(
        &self,
        (project, _): &ResourcePath,
        principal: &str,
        roles: Vec<String>,
    ) -> Result<(), Status> {
        self.set_roles(project, principal, roles).await
    }

    async fn robot_tokens(&self) -> Result<Vec<TokenInfo>, Status> {
        Ok(Vec::new())
    }
}
