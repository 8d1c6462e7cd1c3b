//! `license_v2.API`: the registered clusters and the license that they share.

use std::future::ready;

use futures::TryFutureExt as _;
use muster_actors::context::ServerContext;
use muster_actors::license::{ActivateCode, ChangeCluster, ClusterRegistration, RegisterCluster};
use muster_base::net::error_reason::ErrorReason;
use muster_log::{DeleteCluster, RemoveLicenseAndClusters};
use muster_pachyderm::enterprise_v2::{State as WireState, TokenInfo};
use muster_pachyderm::license_v2::api_server::Api;
use muster_pachyderm::license_v2::{
    ActivateRequest, ActivateResponse, AddClusterRequest, AddClusterResponse, ClusterStatus,
    DeleteAllRequest, DeleteAllResponse, DeleteClusterRequest, DeleteClusterResponse,
    GetActivationCodeRequest, GetActivationCodeResponse, HeartbeatRequest, HeartbeatResponse,
    ListClustersRequest, ListClustersResponse, ListUserClustersRequest, ListUserClustersResponse,
    UpdateClusterRequest, UpdateClusterResponse, UserClusterInfo,
};
use muster_replica::StateRead;
use muster_replica::health::Declared;
use muster_replica::staleness::response_with_age;
use muster_replica::status::require_expanded;
use muster_state::State;
use muster_state::fleet::OWN_ID;
use muster_state::fleet::{Cluster, Fleet};
use muster_types::heartbeat_metadata;
use muster_views::user_address::is_public;
use prost::Message;
use tonic::{Request, Response, Status};

use super::{heartbeat, id_conflicts};
use crate::middleware::admission::RequestAdmission;
use crate::middleware::before_auth;
use crate::owners::refuse_if_owned;
use crate::times::check_time;
use muster_proto_support::single_message::MESSAGE_BYTES_MAX;

#[derive(Clone)]
pub(crate) struct LicenseService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
    pub(crate) heartbeat_admission: RequestAdmission,
}

impl Api for LicenseService {
    async fn activate(
        &self,
        request: Request<ActivateRequest>,
    ) -> Result<Response<ActivateResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        // Access is checked before the code, so that unauthorized callers cannot test codes.
        self.admission.current_state(&call).await?;
        refuse_if_owned(
            self.server,
            &Declared::License,
            "license.Activate() is disabled when the license key is configured via environment",
        )?;
        let request = request.into_inner();
        check_time("expires", request.expires.as_ref())?;
        let message = ActivateCode { code: request.activation_code, ends: request.expires };
        let expires = self.server.license.send(call, message).await?;
        Ok(Response::new(ActivateResponse { info: Some(TokenInfo { expires }) }))
    }

    async fn get_activation_code(
        &self,
        request: Request<GetActivationCodeRequest>,
    ) -> Result<Response<GetActivationCodeResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        call.origin.set_secret_read("license");
        // The read is linearizable, because a stale state may still have a revoked token.
        let (state, _) = self.admission.current_state(&call).await?;
        let license = state.licensing().record();
        let response = GetActivationCodeResponse {
            state: state.license_state(self.server.now()).into(),
            info: license.map(|license| TokenInfo { expires: license.expires }),
            activation_code: match license {
                Some(license) => self.server.replica.code_cipher().decrypt(license)?,
                None => String::new(),
            },
        };
        Ok(Response::new(response))
    }

    async fn delete_all(
        &self,
        request: Request<DeleteAllRequest>,
    ) -> Result<Response<DeleteAllResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.server.license.send(call, RemoveLicenseAndClusters {}).await?;
        Ok(Response::new(DeleteAllResponse {}))
    }

    async fn add_cluster(
        &self,
        request: Request<AddClusterRequest>,
    ) -> Result<Response<AddClusterResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        if request.get_ref().id != OWN_ID {
            let is_forwarded = request.metadata().contains_key(before_auth::FORWARDED);
            before_auth::require_auth(self.server, call.origin.client(), is_forwarded).await?;
        }
        let by_agent = heartbeat_metadata::has_agent_secret(request.metadata());
        let request = request.into_inner();
        require_expanded("the cluster secret", &request.secret)?;
        let cluster = ClusterRegistration {
            id: request.id,
            address: request.address,
            user_address: request.user_address,
            deployment_id: request.cluster_deployment_id,
            enterprise_server: request.enterprise_server,
            secret: request.secret,
            by_agent,
        };
        let added = self.server.license.send(call, RegisterCluster(cluster.clone())).await;
        let secret = added.map_err(|error| {
            self.server
                .reader
                .with_local(|state| id_conflicts::registration_error(error, &cluster, state))
        })?;
        Ok(Response::new(AddClusterResponse { secret }))
    }

    async fn delete_cluster(
        &self,
        request: Request<DeleteClusterRequest>,
    ) -> Result<Response<DeleteClusterResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let id = request.into_inner().id;
        self.server.license.send(call, DeleteCluster { id }).await?;
        Ok(Response::new(DeleteClusterResponse {}))
    }

    async fn list_clusters(
        &self,
        request: Request<ListClustersRequest>,
    ) -> Result<Response<ListClustersResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let clusters = self.admission.search(&call, move |search| {
            let clusters = search.scan(state.fleet().iter());
            fit_into_message(
                clusters.map(|(id, cluster)| cluster_status(state.fleet(), id, cluster)),
            )
        });
        let clusters = clusters.await??;
        Ok(response_with_age(ListClustersResponse { clusters }, age))
    }

    async fn update_cluster(
        &self,
        request: Request<UpdateClusterRequest>,
    ) -> Result<Response<UpdateClusterResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let by_agent = heartbeat_metadata::has_agent_secret(request.metadata());
        let request = request.into_inner();
        require_expanded("the cluster secret", &request.secret)?;
        let cluster = ClusterRegistration {
            id: request.id,
            address: request.address,
            user_address: request.user_address,
            deployment_id: request.cluster_deployment_id,
            enterprise_server: false,
            secret: request.secret,
            by_agent,
        };

        let previous = self.server.reader.with_local(|state| state.fleet().clone());
        self.server.license.send(call, ChangeCluster(cluster.clone())).await?;

        let mut response = Response::new(UpdateClusterResponse {});
        id_conflicts::warn_if_taken_over(&previous, &cluster, response.metadata_mut());
        Ok(response)
    }

    fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> impl Future<Output = Result<Response<HeartbeatResponse>, Status>> {
        ready(heartbeat::start(&self.heartbeat_admission, request)).try_flatten()
    }

    async fn list_user_clusters(
        &self,
        request: Request<ListUserClustersRequest>,
    ) -> Result<Response<ListUserClustersResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let clusters = self.admission.search(&call, move |search| {
            let members = search.scan(state.fleet().iter()).filter(|(_, it)| !it.enterprise_server);
            fit_into_message(members.map(|(id, cluster)| user_cluster(id, cluster)))
        });
        let clusters = clusters.await??;
        Ok(response_with_age(ListUserClustersResponse { clusters }, age))
    }
}

/// All rows, if they fit into one message.
fn fit_into_message<T: Message>(rows: impl Iterator<Item = T>) -> Result<Vec<T>, Status> {
    let mut fitting = Vec::new();
    let mut bytes = 0;
    for row in rows {
        let len = row.encoded_len();
        bytes += 1 + prost::length_delimiter_len(len) + len;
        if bytes > MESSAGE_BYTES_MAX {
            return Err(ErrorReason::ResponseTooLarge.attach_to(Status::resource_exhausted(
                "too many clusters for one message: use `muster fleet`, which reads them in pages",
            )));
        }
        fitting.push(row);
    }
    Ok(fitting)
}

fn cluster_status(fleet: &Fleet, id: &str, cluster: &Cluster) -> ClusterStatus {
    ClusterStatus {
        id: id.to_owned(),
        address: cluster.address().to_owned(),
        version: cluster.version().to_owned(),
        auth_enabled: cluster.auth_enabled,
        client_id: cluster.client_id().to_owned(),
        last_heartbeat: fleet.last_heartbeat(cluster).to_proto(),
        created_at: cluster.created_at.to_proto(),
    }
}

pub(super) fn user_cluster(id: &str, cluster: &Cluster) -> UserClusterInfo {
    UserClusterInfo {
        id: id.to_owned(),
        cluster_deployment_id: cluster.deployment_id().to_owned(),
        // pachctl overwrites the address of an existing context with this one.
        address: if cluster.user_address().is_empty() {
            cluster.address().to_owned()
        } else {
            cluster.user_address().to_owned()
        },
        enterprise_server: cluster.enterprise_server,
    }
}

/// The address for users. Pachyderm's chart registers `localhost` for every cluster, so the URL of
/// the agent replaces an address that users elsewhere cannot use.
pub(crate) fn reachable_address(state: &State, id: &str, cluster: &Cluster) -> String {
    let registered = user_cluster(id, cluster).address;
    let observation =
        state.management().clusters().report(id).and_then(|it| it.observation.as_ref());
    match observation {
        Some(agent) if !is_public(&registered) && is_public(&agent.user_address) => {
            agent.user_address.clone()
        }
        _ => registered,
    }
}

/// Checks that both enums have the same numbers.
#[expect(clippy::as_conversions, reason = "a constant can compare enum values only as numbers")]
const _: () = {
    use muster_log::LicenseState as Log;
    assert!(WireState::None as i32 == Log::None as i32);
    assert!(WireState::Active as i32 == Log::Active as i32);
    assert!(WireState::Expired as i32 == Log::Expired as i32);
    assert!(WireState::HeartbeatFailed as i32 == Log::HeartbeatFailed as i32);
};
