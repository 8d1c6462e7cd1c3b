//! etcd on the hosts of the replicas, and the required part of its API.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::network::Layout;
use crate::real::environment::Environment;
use crate::real::subprocess::run_ignoring_errors;

const CLIENT_PORT: u16 = 2379;
pub(super) const PEER_PORT: u16 = 2380;
/// About the size of a heartbeat in Muster's log.
const VALUE_BYTES: usize = 128;

pub(super) struct Etcd {
    stage: Environment,
    layout: Layout,
    processes: Vec<Option<Child>>,
    pub(super) clients: Vec<EtcdClient>,
}

impl Etcd {
    pub(super) fn new(stage: Environment, layout: Layout) -> Result<Etcd, String> {
        let client = |at| {
            let endpoint = Endpoint::from_shared(url(&stage, at, CLIENT_PORT));
            Ok(EtcdClient(endpoint.map_err(|error| error.to_string())?.connect_lazy()))
        };
        let clients = (0..layout.replicas).map(client).collect::<Result<_, String>>()?;
        let processes = (0..layout.replicas).map(|_| None).collect();
        Ok(Etcd { stage, layout, processes, clients })
    }

    /// Starts a member unless it is running, with the timeouts that etcd recommends: a heartbeat
    /// in each round trip, and an election after ten.
    pub(super) fn start(&mut self, at: usize) -> Result<(), String> {
        let stage = &self.stage;
        let Some(process @ None) = self.processes.get_mut(at) else { return Ok(()) };

        let heartbeat_ms = self.layout.round_trips.into_iter().fold(100, u64::max);
        let member = |at| format!("r{at}={}", url(stage, at, PEER_PORT));
        let members: Vec<String> = (0..self.layout.replicas).map(member).collect();
        let log = File::options().append(true).create(true).open(stage.folder.join("etcd.log"));
        let client = url(stage, at, CLIENT_PORT);
        let peer = url(stage, at, PEER_PORT);

        let mut words = stage.enter_replica_namespace(at).into_iter().chain(["etcd".to_owned()]);
        let started = Command::new(words.next().unwrap_or_default())
            .args(words)
            .args(["--name", &format!("r{at}"), "--pre-vote", "--data-dir"])
            .arg(stage.disk(at).join("etcd"))
            .args(["--initial-cluster", &members.join(",")])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--heartbeat-interval", &heartbeat_ms.to_string()])
            .args(["--election-timeout", &(10 * heartbeat_ms).to_string()])
            .stdin(Stdio::null())
            .stderr(log.map_err(|error| error.to_string())?)
            .kill_on_drop(true)
            .spawn();
        *process = Some(started.map_err(|error| format!("cannot start etcd: {error}"))?);
        Ok(())
    }

    /// Sends a signal and waits for the exit.
    pub(super) async fn stop(&mut self, at: usize, signal: &str) {
        let Some(mut child) = self.processes.get_mut(at).and_then(Option::take) else { return };
        if let Some(pid) = child.id() {
            run_ignoring_errors(&["kill", &format!("-{signal}"), &pid.to_string()]);
        }
        // After the timeout it is killed, because it is dropped.
        let _status = tokio::time::timeout(Duration::from_secs(20), child.wait()).await;
    }

    /// Requests the transfer of leadership to a member; only the leader accepts it.
    pub(super) async fn move_leader(&self, to: usize) -> Result<(), Status> {
        let target = self.clients.get(to).cloned().ok_or(Status::not_found("no such member"))?;
        let request = MoveLeaderRequest { target: target.status().await?.member() };
        for client in &self.clients {
            let moved = client.clone().call("/etcdserverpb.Maintenance/MoveLeader", request).await;
            if matches!(moved, Ok(())) {
                break;
            }
        }
        Ok(())
    }
}

fn url(stage: &Environment, at: usize, port: u16) -> String {
    format!("http://{}:{port}", stage.host(at))
}

#[derive(Clone)]
pub(super) struct EtcdClient(Channel);

impl EtcdClient {
    async fn call<T, U>(self, method: &'static str, request: T) -> Result<U, Status>
    where
        T: prost::Message + 'static,
        U: prost::Message + Default + 'static,
    {
        let mut client = tonic::client::Grpc::new(self.0);
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let path = PathAndQuery::from_static(method);
        let codec = tonic_prost::ProstCodec::default();
        Ok(client.unary(Request::new(request), path, codec).await?.into_inner())
    }

    pub(super) async fn put(self, key: String) -> Result<(), Status> {
        self.call("/etcdserverpb.KV/Put", PutRequest { key, value: vec![b'x'; VALUE_BYTES] }).await
    }

    /// One key if it exists, or all keys.
    pub(super) async fn keys(self, key: Option<String>) -> Result<BTreeSet<String>, Status> {
        let range_end = if key.is_some() { String::new() } else { "\0".to_owned() };
        let request = RangeRequest {
            key: key.unwrap_or_else(|| "\0".to_owned()),
            range_end,
            keys_only: true,
        };
        let response: RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        Ok(response.entries.into_iter().map(|entry| entry.key).collect())
    }

    pub(super) async fn status(self) -> Result<StatusResponse, Status> {
        self.call("/etcdserverpb.Maintenance/Status", ()).await
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    range_end: String,
    #[prost(bool, tag = "8")]
    keys_only: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    entries: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct MoveLeaderRequest {
    #[prost(uint64, tag = "1")]
    target: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    pub(super) leader: u64,
    #[prost(uint64, tag = "6")]
    pub(super) term: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member: u64,
}

impl StatusResponse {
    /// The ID of the member that responds.
    pub(super) fn member(&self) -> u64 {
        self.header.map_or(0, |header| header.member)
    }
}
