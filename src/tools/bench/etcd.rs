//! Benchmark of etcd, for comparison.

use clap::Args;
use muster_base::net::bench_connection::Connection;
use muster_cli::output::Failure;
use muster_system::saturating_cast;
use prost::Message as _;
use tonic::Status;

use super::load::{Load, LoadClient, Measurement};

/// Measure writes to etcd with the same clients, for comparison.
#[derive(Debug, Args)]
pub(crate) struct Etcd {
    #[command(flatten)]
    pub(super) load: Load,
    /// Number of keys, which are written in turn.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) keys: u64,
    /// Bytes per value.
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    pub(super) value_bytes: u32,
}

/// The required fields of etcd's version 3 request.
#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "bytes", tag = "2")]
    value: bytes::Bytes,
}

impl Etcd {
    pub(super) async fn measure(&self) -> Result<Measurement, Failure> {
        let mut connections = self.load.connections_to_measure().await?.into_iter().cycle();
        let length = saturating_cast::<usize>(self.value_bytes);
        let value = bytes::Bytes::from(vec![b'x'; length]);
        let client = || PutClient {
            // Never empty: at least one target is required.
            connection: connections.next(),
            value: value.clone(),
            keys: self.keys,
        };
        Ok(self.load.run(client).await)
    }
}

struct PutClient {
    connection: Option<Connection>,
    value: bytes::Bytes,
    keys: u64,
}

impl LoadClient for PutClient {
    async fn send(&mut self, number: u64) -> Result<(), Status> {
        let connection =
            self.connection.as_ref().ok_or_else(|| Status::internal("no connection"))?;
        let key = number % self.keys;
        let request =
            PutRequest { key: format!("bench-{key}").into_bytes(), value: self.value.clone() };
        connection.call("/etcdserverpb.KV/Put", None, &request.encode_to_vec()).await
    }
}
