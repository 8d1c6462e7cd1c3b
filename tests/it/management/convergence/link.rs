//! The real agent, connected to the simulated world.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use futures::future::BoxFuture;
use muster_agent::AgentCredentials;
use muster_agent::management::{Binding, Cluster, ManagementRecord, Manager, RecordStore, Server};
use muster_base::runtime::clock::Clock;
use muster_cluster::types::Timestamp;
use muster_log as log;
use muster_log::command::Kind;
use muster_pachyderm::auth_v2 as auth;
use muster_pachyderm::auth_v2::{OidcConfig, Resource, ResourceType};
use muster_pachyderm::enterprise_v2::{ActivateRequest, GetStateResponse};
use muster_proto::v1::{SubmitSecretsRequest, SyncRequest, SyncResponse};
use muster_state::LogTime;
use muster_state::management::reports::ClientSecret;
use prost::Message;
use tonic::{Status, async_trait};

use super::{ID, SECRET, World};

/// The agent's view of the world.
#[derive(Clone)]
pub(super) struct Link(pub(super) Arc<Mutex<World>>);

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Link")
    }
}

impl Link {
    /// Anything can happen here, also that the message is lost.
    async fn travel(&self) -> Result<(), Status> {
        let mut has_waited = false;
        poll_fn(|_| {
            if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        if self.0.lock().unwrap().fails() { Err(Status::unavailable("lost")) } else { Ok(()) }
    }

    async fn call<T>(
        &self,
        work: impl FnOnce(&mut World) -> Result<T, Status>,
    ) -> Result<T, Status> {
        self.travel().await?;
        let response = work(&mut self.0.lock().unwrap());
        self.travel().await.and(response)
    }

    async fn auth<R: Message + Default>(
        &self,
        method: &str,
        request: impl Message,
    ) -> Result<R, Status> {
        let (path, request) = (format!("auth_v2.API/{method}"), request.encode_to_vec());
        let response = self.call(|it| it.pachd.call(&path, &it.token, &request)).await?;
        Ok(R::decode(response).unwrap())
    }

    fn start_agent(&self) -> Arc<Manager> {
        let credentials = AgentCredentials {
            server: String::new(),
            id: ID.to_owned(),
            secret: SECRET.to_owned(),
            cluster_token: String::new(),
            ..AgentCredentials::default()
        };
        let record = serde_json::from_str(&self.0.lock().unwrap().disk).unwrap();
        let link = || Box::new(self.clone());
        Arc::new(Manager::new(credentials, record, link(), link(), link(), Arc::new(self.clone())))
    }
}

impl Clock for Link {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.lock().unwrap().now)
    }
}

#[async_trait]
impl RecordStore for Link {
    async fn save(&self, record: &ManagementRecord) -> Result<(), Status> {
        self.call(|world| {
            world.disk = serde_json::to_string(record).unwrap();
            Ok(())
        })
        .await
    }
}

fn not_simulated<T>() -> Result<T, Status> {
    panic!("this cluster has no license, groups or rotations")
}

#[async_trait]
impl Server for Link {
    async fn sync(&self, request: SyncRequest) -> Result<SyncResponse, Status> {
        self.call(|world| {
            if let Some(record) = world.muster.agents().sync_record(
                &request,
                ClientSecret::Unknown,
                LogTime::from_micros(world.now),
            ) {
                if world.fails() {
                    world.late_reports.push(record);
                    return Err(Status::unavailable("the leader has failed"));
                }
                world.commit(Kind::RecordSyncs(log::RecordSyncs { records: vec![record] }));
            }
            let received = request.received.unwrap();
            let response = world
                .muster
                .agents()
                .sync_response(ID, &received, LogTime::from_micros(world.now))
                .unwrap();
            Ok(SyncResponse { group: world.group.to_string(), ..response })
        })
        .await
    }

    async fn submit_secrets(&self, _: SubmitSecretsRequest) -> Result<(), Status> {
        not_simulated()
    }
}

fn resource(project: &str) -> Resource {
    let kind = if project.is_empty() { ResourceType::Cluster } else { ResourceType::Project };
    Resource { r#type: kind.into(), name: project.to_owned() }
}

#[async_trait]
impl Cluster for Link {
    async fn users(&self) -> Result<Vec<String>, Status> {
        Ok(self.auth::<auth::GetUsersResponse>("GetUsers", ()).await?.usernames)
    }

    async fn revoke_tokens(&self, user: &str) -> Result<bool, Status> {
        let request = auth::RevokeAuthTokensForUserRequest { username: user.to_owned() };
        let revoked: auth::RevokeAuthTokensForUserResponse =
            self.auth("RevokeAuthTokensForUser", request).await?;
        Ok(revoked.number > 0)
    }

    async fn binding(&self, project: &str) -> Result<Binding, Status> {
        self.call(|world| Ok(world.pachd.bindings.get(project).cloned().unwrap_or_default())).await
    }

    async fn set_roles(
        &self,
        project: &str,
        principal: &str,
        roles: Vec<String>,
    ) -> Result<(), Status> {
        let (resource, principal) = (Some(resource(project)), principal.to_owned());
        self.auth(
            "ModifyRoleBinding",
            auth::ModifyRoleBindingRequest { resource, principal, roles },
        )
        .await
    }

    async fn login_config(&self) -> Result<OidcConfig, Status> {
        Ok(self
            .auth::<auth::GetConfigurationResponse>("GetConfiguration", ())
            .await?
            .configuration
            .unwrap())
    }

    async fn license(&self) -> Result<Option<GetStateResponse>, Status> {
        Ok(None)
    }

    async fn deployment_id(&self) -> Result<String, Status> {
        self.call(|world| Ok(world.pachd.deployment_id.clone())).await
    }

    async fn check_database(&self) -> Result<(), Status> {
        self.travel().await
    }

    async fn groups(&self, _: &str) -> Result<Vec<String>, Status> {
        not_simulated()
    }

    async fn set_groups(&self, _: &str, _: Vec<String>) -> Result<(), Status> {
        not_simulated()
    }

    async fn set_login_config(&self, _: OidcConfig) -> Result<(), Status> {
        not_simulated()
    }

    async fn register(&self, _: ActivateRequest) -> Result<(), Status> {
        not_simulated()
    }

    async fn send_heartbeat(&self) -> Result<(), Status> {
        not_simulated()
    }
}

/// The three loops of an agent, which advance from one message to the next.
pub(super) struct Loops {
    manager: Arc<Manager>,
    rounds: [Option<BoxFuture<'static, ()>>; 3],
}

impl Loops {
    pub(super) fn start(link: &Link) -> Loops {
        Loops { manager: link.start_agent(), rounds: [None, None, None] }
    }

    /// One whole round of each loop.
    pub(super) fn run_round(&mut self) {
        for which in 0..3 {
            self.advance(which);
            while self.rounds[which].is_some() {
                self.advance(which);
            }
        }
    }

    pub(super) fn advance(&mut self, which: usize) {
        let manager = Arc::clone(&self.manager);
        let round = self.rounds[which].get_or_insert_with(|| {
            Box::pin(async move {
                let _succeeded = match which {
                    0 => manager.sync().await.is_ok(),
                    1 => manager.apply_locks().await,
                    _ => manager.apply_settings().await,
                };
            })
        });
        if round.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            self.rounds[which] = None;
        }
    }
}
