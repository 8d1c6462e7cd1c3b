//! Benchmark of heartbeats.

use clap::Args;
use muster_base::net::bench_connection::Connection;
use muster_base::net::metadata::TOKEN;
use muster_base::secrets::entropy;
use muster_cli::output;
use muster_cli::output::Failure;
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_pachyderm::license_v2::{AddClusterRequest, HeartbeatRequest};
use muster_state::rpcs;
use prost::Message as _;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::load::{Load, LoadClient, Measurement, in_parallel};

const REGISTRATIONS_IN_FLIGHT: usize = 256;

/// Measure heartbeats: register clusters, which are not deleted, then send their heartbeats. The
/// servers need a license.
#[derive(Debug, Args)]
pub(crate) struct Heartbeat {
    #[command(flatten)]
    pub(super) load: Load,
    /// Number of clusters, which send heartbeats in turn.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub(super) clusters: u64,
}

impl Heartbeat {
    pub(super) async fn measure(&self) -> Result<Measurement, Failure> {
        let channels = self.load.connect().await?;
        let fleet = BenchClusters::new(None);
        fleet.register(&channels, self.clusters).await?;
        let connections = self.load.connections_to_measure().await?;
        Ok(self.load.run(HeartbeatClient::clients(&fleet, &connections, self.clusters)).await)
    }
}

#[derive(Clone)]
pub(super) struct BenchClusters {
    run: String,
    secret: String,
    /// Set if auth is active.
    token: Option<MetadataValue<Ascii>>,
}

impl BenchClusters {
    pub(super) fn new(token: Option<MetadataValue<Ascii>>) -> BenchClusters {
        let run = entropy::uuid();
        BenchClusters { run, secret: entropy::url_secret(), token }
    }

    fn id(&self, number: u64) -> String {
        format!("bench-{}-{number}", self.run)
    }

    pub(super) async fn register(&self, channels: &[Channel], count: u64) -> Result<(), Failure> {
        let registered =
            in_parallel(channels, count, REGISTRATIONS_IN_FLIGHT, |channel, number| {
                let mut request = Request::new(AddClusterRequest {
                    id: self.id(number),
                    address: "grpc://localhost:30650".to_owned(),
                    secret: self.secret.clone(),
                    ..AddClusterRequest::default()
                });
                if let Some(token) = &self.token {
                    request.metadata_mut().insert(TOKEN, token.clone());
                }
                async move { ApiClient::new(channel).add_cluster(request).await.map(drop) }
            });
        registered
            .await
            .map_err(|status| Failure::new("cannot register a cluster").cause(status.message()))?;
        output::write_stderr_line(&format!("registered {count} clusters"));
        Ok(())
    }

    pub(super) async fn heartbeat(
        &self,
        connection: &Connection,
        number: u64,
    ) -> Result<(), Status> {
        let request = HeartbeatRequest {
            id: self.id(number),
            secret: self.secret.clone(),
            version: "2.11.6".to_owned(),
            auth_enabled: false,
            client_id: String::new(),
        };
        connection.call(rpcs::LICENSE_HEARTBEAT.path, None, &request.encode_to_vec()).await
    }
}

pub(super) struct HeartbeatClient {
    connection: Option<Connection>,
    fleet: BenchClusters,
    clusters: u64,
}

impl HeartbeatClient {
    /// Creates the clients of a benchmark, which share the clusters.
    pub(super) fn clients(
        fleet: &BenchClusters,
        connections: &[Connection],
        clusters: u64,
    ) -> impl FnMut() -> HeartbeatClient {
        let mut connections = connections.iter().cloned().cycle();
        // Never empty: at least one target is required.
        move || HeartbeatClient { connection: connections.next(), fleet: fleet.clone(), clusters }
    }
}

impl LoadClient for HeartbeatClient {
    async fn send(&mut self, number: u64) -> Result<(), Status> {
        let connection =
            self.connection.as_ref().ok_or_else(|| Status::internal("no connection"))?;
        self.fleet.heartbeat(connection, number % self.clusters).await
    }
}
