//! Benchmark of a request that needs no state: the limit that gRPC and the middleware set.

use clap::Args;
use muster_base::net::bench_connection::Connection;
use muster_cli::output::Failure;
use muster_state::rpcs;
use tonic::Status;

use super::load::{Load, LoadClient, Measurement};

/// Measure a request that does nothing, with the same clients, for comparison.
#[derive(Debug, Args)]
pub(crate) struct Noop {
    #[command(flatten)]
    pub(super) load: Load,
}

impl Noop {
    pub(super) async fn measure(&self) -> Result<Measurement, Failure> {
        let mut connections = self.load.connections_to_measure().await?.into_iter().cycle();
        // Never empty: at least one target is required.
        Ok(self.load.run(|| VersionClient { connection: connections.next() }).await)
    }
}

struct VersionClient {
    connection: Option<Connection>,
}

impl LoadClient for VersionClient {
    async fn send(&mut self, _: u64) -> Result<(), Status> {
        let connection =
            self.connection.as_ref().ok_or_else(|| Status::internal("no connection"))?;
        connection.call(rpcs::VERSION_GET_VERSION.path, None, &[]).await
    }
}
