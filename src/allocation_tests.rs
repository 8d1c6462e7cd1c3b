//! Limits the allocations of a heartbeat that changes nothing but the time. The tests print their
//! counts, which `cargo test --bin muster allocation -- --nocapture --test-threads 1` shows.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use alloc_tracker::{Allocator, Session};
use bytes::Bytes;
use futures::future::try_join_all;
use muster_base::license::{Claims, issue, keygen};
use muster_cluster::state_machine::{CommittedCommand, StateMachine as _};
use muster_cluster::types::Timestamp;
use muster_config::{Config, Flags, Settings};
use muster_log::{self as log, command};
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_pachyderm::license_v2::{ActivateRequest, AddClusterRequest, HeartbeatRequest};
use muster_replica::Machine;
use muster_state::level;
use muster_state::secret::cluster_secret_digest;
use prost::Message as _;
use tonic::transport::Channel;

use crate::serve;

#[global_allocator]
static ALLOCATOR: Allocator<std::alloc::System> = Allocator::system();

/// The fleet and the concurrent clients of `tests/bench/cpu.sh`.
const CLUSTERS: usize = 1000;
const BATCH: usize = 250;

const SECRET: &str = "the secret of all clusters";
const VERSION: &str = "2.11.6";
const LICENSE_EXPIRY: prost_types::Timestamp =
    prost_types::Timestamp { seconds: 4_000_000_000, nanos: 0 };

/// What one heartbeat of a batch allocates.
#[derive(Clone, Copy, Debug)]
struct Allocated {
    blocks: f64,
    bytes: f64,
}

impl Allocated {
    fn of(session: &Session, operation: &str) -> Allocated {
        let report = session.to_report();
        let (_, counted) = report.operations().find(|(name, _)| *name == operation).unwrap();
        let batch = f64::from(u32::try_from(BATCH).unwrap());
        let share = |total: u64| f64::from(u32::try_from(total).unwrap()) / batch;
        Allocated {
            blocks: share(counted.total_allocations_count()),
            bytes: share(counted.total_bytes_allocated()),
        }
    }

    fn is_within(self, limit: Allocated) -> bool {
        self.blocks <= limit.blocks && self.bytes <= limit.bytes
    }

    #[track_caller]
    fn assert_within(self, limit: Allocated) {
        println!("{:.1} allocations and {:.0} bytes per heartbeat", self.blocks, self.bytes);
        assert!(
            self.is_within(limit),
            "a heartbeat allocates {self:?}, but may allocate {limit:?}"
        );
    }
}

fn session() -> Session {
    Session::new().no_stdout().no_file()
}

fn cluster_id(number: usize) -> String {
    format!("bench-0123456789abcdef0123456789abcdef-{number}")
}

/// The clusters send their heartbeats in turn.
fn senders(batch: usize) -> impl Iterator<Item = String> {
    (batch * BATCH..).take(BATCH).map(|number| cluster_id(number % CLUSTERS))
}

#[test]
fn applying_a_heartbeat_of_pachd() {
    apply_heartbeats(None).assert_within(Allocated { blocks: 3.2, bytes: 380.0 });
}

#[test]
fn applying_a_heartbeat_of_an_agent() {
    let passed = |name: &str| log::ProbeResult {
        name: name.to_owned(),
        outcome: muster_types::v1::ProbeOutcome::Passed.into(),
        detail: String::new(),
    };
    let report = log::AgentReport {
        region: "eu-west".to_owned(),
        labels: vec![log::Label { key: "team".to_owned(), value: "vision".to_owned() }],
        interval_ms: 60_000,
        probes: ["database", "storage", "login"].map(passed).into(),
        ..log::AgentReport::default()
    };
    apply_heartbeats(Some(&report)).assert_within(Allocated { blocks: 12.2, bytes: 960.0 });
}

/// Decodes and applies entries as each replica does, and counts the allocations for the last one.
fn apply_heartbeats(report: Option<&log::AgentReport>) -> Allocated {
    let mut replica = LogReplica::with_clusters();
    let digest = |id: &str| Bytes::copy_from_slice(&cluster_secret_digest(id, SECRET));
    let heartbeat = |id: String| log::Beat {
        secret_digest: digest(&id),
        id,
        version: VERSION.to_owned(),
        report: report.cloned().map(Box::new),
        ..log::Beat::default()
    };
    let entry = |batch| {
        let beats = senders(batch).map(heartbeat).collect();
        encode(command::Kind::RecordHeartbeats(log::RecordHeartbeats { beats }))
    };

    // Each cluster has sent enough heartbeats for all that is learned from them.
    let batches = 12 * CLUSTERS / BATCH;
    for batch in 0..batches {
        replica.apply(&entry(batch));
    }

    let last = entry(batches);
    let published = replica.machine.view();
    let session = session();
    let span = session.operation("apply").measure_thread().iterations(1);
    let reply = replica.apply(&last);
    drop(span);
    drop(published);

    let Some(log::reply::Kind::HeartbeatsRecorded(recorded)) = decode(reply) else { panic!() };
    assert!(recorded.outcomes().all(|outcome| outcome == log::BeatOutcome::Recorded));
    Allocated::of(&session, "apply")
}

struct LogReplica {
    machine: Machine,
    index: u64,
}

impl LogReplica {
    fn with_clusters() -> LogReplica {
        let mut replica = LogReplica { machine: Machine::default(), index: 0 };
        replica.machine.set_format(level::NEWEST);

        let license = Some(log::License {
            activation_code: "code".to_owned(),
            expires: Some(LICENSE_EXPIRY),
            ..log::License::default()
        });
        replica.apply(&encode(command::Kind::ActivateLicense(log::ActivateLicense { license })));
        for id in (0..CLUSTERS).map(cluster_id) {
            replica.apply(&encode(command::Kind::AddCluster(log::AddCluster {
                secret_digest: Bytes::copy_from_slice(&cluster_secret_digest(&id, SECRET)),
                id,
                address: "grpc://localhost:30650".to_owned(),
                ..log::AddCluster::default()
            })));
        }
        replica
    }

    /// Entries are 15 seconds apart, so each cluster sends a heartbeat every minute.
    fn apply(&mut self, command: &Bytes) -> Bytes {
        self.index += 1;
        let time = Timestamp(self.index * 15_000_000);
        self.machine.apply(CommittedCommand { index: self.index, time, command })
    }
}

fn encode(kind: command::Kind) -> Bytes {
    let who = log::caller::Who::Internal(log::Internal::LicenseServer.into());
    let caller = Some(log::Caller { who: Some(who) });
    log::Command { caller, kind: Some(kind), ..log::Command::default() }.encode_to_vec().into()
}

fn decode(reply: Bytes) -> Option<log::reply::Kind> {
    log::Reply::decode(reply).unwrap().kind
}

/// Everything from the socket to the response, including the log and applying.
#[tokio::test]
async fn receiving_a_heartbeat() {
    let folder = tempfile::tempdir().unwrap();
    let client = start_replica(folder.path()).await;
    for batch in 0..CLUSTERS / BATCH {
        try_join_all(senders(batch).map(|id| register(client.clone(), id))).await.unwrap();
    }

    // Timers add allocations, and so does a batch that is split into several log entries. So the
    // smallest count is the most exact, and a busy machine gets more attempts.
    let limit = Allocated { blocks: 41.0, bytes: 9800.0 };
    let mut least = Allocated { blocks: f64::MAX, bytes: f64::MAX };
    for batch in 0..400 {
        let session = session();
        let process = session.operation("process").measure_process().iterations(1);
        let this_thread = session.operation("client").measure_thread().iterations(1);
        try_join_all(senders(batch).map(|id| send_heartbeat(client.clone(), id))).await.unwrap();
        drop(this_thread);
        drop(process);

        let all = Allocated::of(&session, "process");
        let of_client = Allocated::of(&session, "client");
        least.blocks = least.blocks.min(all.blocks - of_client.blocks);
        least.bytes = least.bytes.min(all.bytes - of_client.bytes);
        if batch >= 40 && least.is_within(limit) {
            break;
        }
    }
    least.assert_within(limit);
}

async fn register(mut client: ApiClient<Channel>, id: String) -> Result<(), tonic::Status> {
    let request = AddClusterRequest {
        id,
        address: "grpc://localhost:30650".to_owned(),
        secret: SECRET.to_owned(),
        ..AddClusterRequest::default()
    };
    client.add_cluster(request).await.map(drop)
}

async fn send_heartbeat(mut client: ApiClient<Channel>, id: String) -> Result<(), tonic::Status> {
    let request = HeartbeatRequest {
        id,
        secret: SECRET.to_owned(),
        version: VERSION.to_owned(),
        ..HeartbeatRequest::default()
    };
    client.heartbeat(request).await.map(drop)
}

/// Starts a licensed replica on other threads of this process. It runs until the process exits.
async fn start_replica(folder: &Path) -> ApiClient<Channel> {
    let authority = keygen(2048).unwrap();
    let public_key = folder.join("license.pub");
    fs::write(&public_key, &authority.public).unwrap();

    // No other test uses this address, so the ports stay free.
    let free = [(); 5].map(|()| TcpListener::bind("127.0.139.1:0").unwrap());
    let [grpc, ops, peer, identity, login] = free.map(|it| it.local_addr().unwrap().to_string());
    let flags = Flags::from_pairs([
        ("data", folder.join("data").to_str().unwrap()),
        ("license-public-key", public_key.to_str().unwrap()),
        ("log-level", "error"),
        ("grpc-listen", &grpc),
        ("ops-listen", &ops),
        ("peer-listen", &peer),
        ("identity-listen", &identity),
        ("login-listen", &login),
    ]);
    thread::spawn(move || {
        let read_settings = move || Settings::merge(&flags, &|_| None);
        let settings = read_settings();
        let config = Config::check(&settings).unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(serve::run(config, settings, Arc::new(read_settings))).unwrap();
    });

    let claims = Claims {
        expiry: LICENSE_EXPIRY,
        customer: String::new(),
        max_clusters: None,
        grace_days: None,
    };
    let activation_code = issue(&authority.private, &claims).unwrap();
    let request = ActivateRequest { activation_code, expires: None };
    let endpoint = Channel::from_shared(format!("http://{grpc}")).unwrap();
    let mut client = ApiClient::new(endpoint.connect_lazy());
    let activated = async {
        while client.activate(request.clone()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(2), activated).await.unwrap();
    client
}
