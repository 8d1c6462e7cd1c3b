//! A gRPC client with short methods for common requests, and the generated stubs for all others.

use std::sync::LazyLock;
use std::time::Duration;

use muster_base::net::failover::{DISCOVER, Discovery};
use muster_pachyderm::admin_v2::api_client::ApiClient as AdminClient;
use muster_pachyderm::admin_v2::{ClusterInfo, InspectClusterRequest};
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::enterprise_v2::api_client::ApiClient as EnterpriseClient;
use muster_pachyderm::identity_v2::api_client::ApiClient as IdentityClient;
use muster_pachyderm::license_v2::api_client::ApiClient as LicenseClient;
use muster_pachyderm::license_v2::{
    AddClusterRequest, ClusterStatus, HeartbeatRequest, UpdateClusterRequest, UserClusterInfo,
};
use muster_pachyderm::versionpb_v2::Version;
use muster_pachyderm::versionpb_v2::api_client::ApiClient as VersionClient;
use muster_pachyderm::{enterprise_v2, license_v2};
use muster_proto::v1::replica_client::ReplicaClient;
use muster_proto::v1::{ReplicaStatus, SaveSnapshotResponse};
use tokio::runtime::{Builder, Runtime};
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::auth::{ROOT_TOKEN, with_token};
use super::replicas::level_of_new_groups;
use super::wait;

pub(crate) const MESSAGE_BYTES_MAX: usize = 20 * 1024 * 1024;

/// Runs the connections of clients, also while a test blocks its own thread. A replica that shuts
/// down waits for each connection to acknowledge that, until its drain timeout.
static CONNECTIONS: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap());

#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) channel: Channel,
    pub(crate) license: LicenseClient<Channel>,
    pub(crate) enterprise: EnterpriseClient<Channel>,
    pub(crate) auth: AuthClient<Channel>,
    pub(crate) identity: IdentityClient<Channel>,
    pub(crate) admin: AdminClient<Channel>,
    pub(crate) version: VersionClient<Channel>,
    pub(crate) replica: ReplicaClient<Channel>,
}

impl Client {
    /// A client of `http://host:port`, which connects at the first request.
    pub(crate) fn new(address: &str) -> Client {
        let endpoint = Endpoint::from_shared(address.to_owned())
            .unwrap()
            .connect_timeout(Duration::from_secs(20))
            .timeout(Duration::from_secs(20));
        let _entered = CONNECTIONS.enter();
        Client::from_channel(endpoint.connect_lazy())
    }

    pub(crate) fn from_channel(channel: Channel) -> Client {
        let license = LicenseClient::new(channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(2 * MESSAGE_BYTES_MAX);
        Client {
            license,
            enterprise: EnterpriseClient::new(channel.clone()),
            auth: AuthClient::new(channel.clone()),
            identity: IdentityClient::new(channel.clone()),
            admin: AdminClient::new(channel.clone()),
            version: VersionClient::new(channel.clone()),
            replica: ReplicaClient::new(channel.clone()),
            channel,
        }
    }

    // === license ===

    pub(crate) async fn activate(&self, code: &str) -> Result<i64, Status> {
        self.activate_until(code, None).await
    }

    /// Activates a license and returns the seconds of the stored expiry.
    pub(crate) async fn activate_until(
        &self,
        code: &str,
        expires: Option<i64>,
    ) -> Result<i64, Status> {
        let request = license_v2::ActivateRequest {
            activation_code: code.to_owned(),
            expires: expires.map(timestamp),
        };
        let response = self.license.clone().activate(request).await?.into_inner();
        Ok(response.info.unwrap().expires.unwrap().seconds)
    }

    pub(crate) async fn license(&self) -> Result<license_v2::GetActivationCodeResponse, Status> {
        let request = license_v2::GetActivationCodeRequest {};
        Ok(self.license.clone().get_activation_code(request).await?.into_inner())
    }

    pub(crate) async fn license_state(&self) -> Result<enterprise_v2::State, Status> {
        Ok(self.license().await?.state())
    }

    /// Registers a cluster and returns its secret.
    pub(crate) async fn add(&self, id: &str, address: &str) -> Result<String, Status> {
        self.add_cluster(AddClusterRequest {
            id: id.to_owned(),
            address: address.to_owned(),
            ..AddClusterRequest::default()
        })
        .await
    }

    pub(crate) async fn add_cluster(&self, request: AddClusterRequest) -> Result<String, Status> {
        Ok(self.license.clone().add_cluster(request).await?.into_inner().secret)
    }

    /// Registers a cluster with a request ID, so that a retry has the same result.
    pub(crate) async fn add_with_request_id(
        &self,
        request_id: &str,
        id: &str,
        secret: &str,
    ) -> Result<String, Status> {
        let mut request = Request::new(AddClusterRequest {
            id: id.to_owned(),
            address: "grpc://member:30650".to_owned(),
            secret: secret.to_owned(),
            ..AddClusterRequest::default()
        });
        let value: MetadataValue<_> = request_id.parse().unwrap();
        request.metadata_mut().insert("muster-request-id", value);
        Ok(self.license.clone().add_cluster(request).await?.into_inner().secret)
    }

    pub(crate) async fn update(&self, request: UpdateClusterRequest) -> Result<(), Status> {
        self.license.clone().update_cluster(request).await.map(drop)
    }

    pub(crate) async fn delete(&self, id: &str) -> Result<(), Status> {
        let request = license_v2::DeleteClusterRequest { id: id.to_owned() };
        self.license.clone().delete_cluster(request).await.map(drop)
    }

    pub(crate) async fn delete_all(&self) -> Result<(), Status> {
        let request = license_v2::DeleteAllRequest {};
        self.license.clone().delete_all(request).await.map(drop)
    }

    pub(crate) async fn clusters(&self) -> Result<Vec<ClusterStatus>, Status> {
        let request = license_v2::ListClustersRequest {};
        Ok(self.license.clone().list_clusters(request).await?.into_inner().clusters)
    }

    pub(crate) async fn cluster_ids(&self) -> Result<Vec<String>, Status> {
        Ok(self.clusters().await?.into_iter().map(|cluster| cluster.id).collect())
    }

    pub(crate) async fn cluster(&self, id: &str) -> Result<Option<ClusterStatus>, Status> {
        Ok(self.clusters().await?.into_iter().find(|cluster| cluster.id == id))
    }

    pub(crate) async fn user_clusters(&self) -> Result<Vec<UserClusterInfo>, Status> {
        let request = license_v2::ListUserClustersRequest {};
        Ok(self.license.clone().list_user_clusters(request).await?.into_inner().clusters)
    }

    /// Sends a heartbeat and returns the license.
    pub(crate) async fn heartbeat(
        &self,
        id: &str,
        secret: &str,
        version: &str,
    ) -> Result<enterprise_v2::LicenseRecord, Status> {
        let request = HeartbeatRequest {
            id: id.to_owned(),
            secret: secret.to_owned(),
            version: version.to_owned(),
            auth_enabled: false,
            client_id: String::new(),
        };
        Ok(self.license.clone().heartbeat(request).await?.into_inner().license.unwrap())
    }

    // === enterprise ===

    pub(crate) async fn activate_enterprise(
        &self,
        server: &str,
        id: &str,
        secret: &str,
    ) -> Result<(), Status> {
        let request = enterprise_v2::ActivateRequest {
            license_server: server.to_owned(),
            id: id.to_owned(),
            secret: secret.to_owned(),
        };
        self.enterprise.clone().activate(request).await.map(drop)
    }

    pub(crate) async fn enterprise_info(&self) -> Result<enterprise_v2::GetStateResponse, Status> {
        let request = enterprise_v2::GetStateRequest {};
        Ok(self.enterprise.clone().get_state(request).await?.into_inner())
    }

    pub(crate) async fn enterprise_state(&self) -> Result<enterprise_v2::State, Status> {
        Ok(self.enterprise_info().await?.state())
    }

    pub(crate) async fn enterprise_code(
        &self,
    ) -> Result<enterprise_v2::GetActivationCodeResponse, Status> {
        let request = enterprise_v2::GetActivationCodeRequest {};
        Ok(self.enterprise.clone().get_activation_code(request).await?.into_inner())
    }

    pub(crate) async fn enterprise_heartbeat(&self) -> Result<(), Status> {
        let request = enterprise_v2::HeartbeatRequest {};
        self.enterprise.clone().heartbeat(request).await.map(drop)
    }

    pub(crate) async fn deactivate_enterprise(&self) -> Result<(), Status> {
        let request = enterprise_v2::DeactivateRequest {};
        self.enterprise.clone().deactivate(request).await.map(drop)
    }

    // === other services ===

    pub(crate) async fn inspect(&self) -> Result<ClusterInfo, Status> {
        let request = InspectClusterRequest::default();
        Ok(self.admin.clone().inspect_cluster(request).await?.into_inner())
    }

    pub(crate) async fn version(&self) -> Result<Version, Status> {
        Ok(self.version.clone().get_version(()).await?.into_inner())
    }

    pub(crate) async fn status(&self) -> Result<ReplicaStatus, Status> {
        let request = muster_proto::v1::StatusRequest {};
        Ok(self.replica.clone().status(request).await?.into_inner())
    }

    /// Waits until a new group uses the rules of this release.
    pub(crate) async fn wait_newest_level(&self) {
        wait::until_ok("the feature level of this release", || async {
            let request = with_token(muster_proto::v1::StatusRequest {}, ROOT_TOKEN);
            let status = self.replica.clone().status(request).await;
            let level = status.map_err(|error| error.to_string())?.into_inner().feature_level;
            if level == level_of_new_groups() { Ok(()) } else { Err(format!("level {level}")) }
        })
        .await;
    }

    /// Waits until this replica knows the different API ports of its peers.
    pub(crate) async fn wait_all_addresses(&self) {
        wait::until_ok("the addresses of all replicas", || async {
            let mut request = Request::new(InspectClusterRequest::default());
            request.metadata_mut().insert(DISCOVER, "true".parse().unwrap());
            let response = self.admin.clone().inspect_cluster(request).await?;
            let replicas = Discovery::read(response.metadata()).unwrap().replicas;
            let distinct: std::collections::BTreeSet<_> = replicas.values().collect();
            if distinct.len() == replicas.len() {
                Ok(())
            } else {
                Err(Status::unknown("equal ports"))
            }
        })
        .await;
    }

    pub(crate) async fn save_snapshot(&self) -> Result<SaveSnapshotResponse, Status> {
        let request = muster_proto::v1::SaveSnapshotRequest {};
        Ok(self.replica.clone().save_snapshot(request).await?.into_inner())
    }
}

pub(crate) fn timestamp(seconds: i64) -> prost_types::Timestamp {
    prost_types::Timestamp { seconds, nanos: 0 }
}
