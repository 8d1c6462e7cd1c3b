//! The same operations on one replica of Muster, or one member of etcd.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_pachyderm::license_v2::{AddClusterRequest, HeartbeatRequest, ListClustersRequest};
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::replica_client::ReplicaClient;
use muster_proto::v1::{DescribeRequest, Role, StatusRequest};
use tonic::{Code, Status};

use super::etcd::EtcdClient;
use crate::real::auth::RootConnection;

const TIMEOUT: Duration = Duration::from_secs(3);
const SECRET: &str = "secret";

#[derive(Clone)]
pub(super) enum Store {
    Muster(RootConnection),
    Etcd(EtcdClient),
}

async fn with_timeout<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let result = tokio::time::timeout(TIMEOUT, Box::pin(call)).await;
    result.unwrap_or_else(|_| Err(Status::deadline_exceeded("timeout")))
}

impl Store {
    /// Registers a cluster, or puts a new key.
    pub(super) async fn insert(self, key: String) -> Result<(), Status> {
        match self {
            Store::Muster(connection) => {
                let secret = SECRET.to_owned();
                let address = format!("grpc://{key}:30650");
                let request = AddClusterRequest { id: key, secret, address, ..Default::default() };
                with_timeout(ApiClient::new(connection).add_cluster(request)).await.map(drop)
            }
            Store::Etcd(client) => with_timeout(client.put(key)).await,
        }
    }

    /// A heartbeat of a registered cluster, or a put to an existing key.
    pub(super) async fn heartbeat(self, key: String) -> Result<(), Status> {
        match self {
            Store::Muster(connection) => {
                let secret = SECRET.to_owned();
                let version = "2.11.6".to_owned();
                let request = HeartbeatRequest { id: key, secret, version, ..Default::default() };
                with_timeout(ApiClient::new(connection).heartbeat(request)).await.map(drop)
            }
            Store::Etcd(client) => with_timeout(client.put(key)).await,
        }
    }

    /// A linearizable read.
    pub(super) async fn contains(self, key: String) -> Result<bool, Status> {
        match self {
            Store::Muster(connection) => {
                let mut client = FleetClient::new(connection);
                match with_timeout(client.describe(DescribeRequest { id: key })).await {
                    Err(status) if status.code() == Code::NotFound => Ok(false),
                    described => described.map(|_| true),
                }
            }
            Store::Etcd(client) => Ok(!with_timeout(client.keys(Some(key))).await?.is_empty()),
        }
    }

    pub(super) async fn keys(self) -> Result<BTreeSet<String>, Status> {
        match self {
            Store::Muster(connection) => {
                let mut client = ApiClient::new(connection);
                let listed = with_timeout(client.list_clusters(ListClustersRequest {})).await?;
                Ok(listed.into_inner().clusters.into_iter().map(|cluster| cluster.id).collect())
            }
            Store::Etcd(client) => with_timeout(client.keys(None)).await,
        }
    }

    /// The Raft term, and whether this replica leads.
    pub(super) async fn leadership(self) -> Result<(u64, bool), Status> {
        match self {
            Store::Muster(connection) => {
                let mut client = ReplicaClient::new(connection);
                let status = with_timeout(client.status(StatusRequest {})).await?.into_inner();
                Ok((status.term, status.role() == Role::Leader))
            }
            Store::Etcd(client) => {
                let status = with_timeout(client.status()).await?;
                Ok((status.term, status.leader == status.member()))
            }
        }
    }
}
