//! SIGKILL under load: every acknowledged write exists afterwards, once, and on every replica.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::join_all;
use muster_pachyderm::auth_v2::WhoAmIRequest;
use muster_pachyderm::license_v2::HeartbeatRequest;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinHandle;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status};

use crate::support::auth::{ROOT_TOKEN, start_with_auth, who_am_i, with_token};
use crate::support::authority::code;
use crate::support::client::Client;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, wait};

const WORKERS: usize = 6;
const FIRST_EXPIRY: i64 = 4_000_000_000;

/// Whether the connection failed. A status from the server has no source.
fn is_connection_error(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// The acknowledged writes.
#[derive(Default)]
struct AcknowledgedWrites {
    /// Secrets of acknowledged registrations.
    registered: Mutex<BTreeMap<String, String>>,
    /// The last acknowledged heartbeat of each cluster. Its version is a counter.
    heartbeats: Mutex<BTreeMap<String, u64>>,
    /// The last acknowledged expiry of the license.
    license_expiry: Mutex<i64>,
    count: AtomicU64,
    /// Responses that are always wrong.
    wrong_responses: Mutex<Vec<String>>,
    stop: AtomicBool,
}

impl AcknowledgedWrites {
    fn increment(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::SeqCst)
    }

    /// Records an error as wrong, unless it means that the service is unavailable.
    fn check_error(&self, doing: &str, status: &Status) {
        let tolerated = matches!(
            status.code(),
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::ResourceExhausted
        ) || is_connection_error(status);
        if !tolerated {
            self.wrong_responses.lock().unwrap().push(format!("{doing}: {status:?}"));
        }
    }
}

/// A client that registers clusters and sends their heartbeats, to all replicas in turn.
async fn send_heartbeats(worker: usize, clients: Vec<Client>, ledger: Arc<AcknowledgedWrites>) {
    let mut turn = worker;
    let mut beats = 0_u64;
    let mut own: Vec<(String, String)> = Vec::new();
    while !ledger.stopped() {
        if own.len() < 200 && beats.is_multiple_of(8) {
            let id = format!("cluster-{worker}-{}", own.len());
            let secret = format!("secret-of-{id}");
            while !ledger.stopped() {
                turn += 1;
                match clients[turn % clients.len()].add_with_request_id(&id, &id, &secret).await {
                    Ok(returned) => {
                        assert_eq!(returned, secret);
                        ledger.registered.lock().unwrap().insert(id.clone(), secret.clone());
                        own.push((id, secret));
                        ledger.increment();
                        break;
                    }
                    Err(status) => ledger.check_error(&format!("add {id}"), &status),
                }
            }
        }
        beats += 1;
        turn += 1;
        let Some((id, secret)) = own.get(turn % own.len().max(1)) else { continue };
        match clients[turn % clients.len()].heartbeat(id, secret, &beats.to_string()).await {
            Ok(_) => {
                ledger.heartbeats.lock().unwrap().insert(id.clone(), beats);
                ledger.increment();
            }
            Err(status) => ledger.check_error(&format!("beat {id}"), &status),
        }
    }
}

/// An administrator who extends the license by a second with each request.
async fn extend_license(clients: Vec<Client>, ledger: Arc<AcknowledgedWrites>) {
    let code = code();
    let mut end = FIRST_EXPIRY;
    while !ledger.stopped() {
        end += 1;
        let at = usize::try_from(end).unwrap() % clients.len();
        match clients[at].activate_until(&code, Some(end)).await {
            Ok(stored) => {
                assert_eq!(stored, end);
                *ledger.license_expiry.lock().unwrap() = end;
                ledger.increment();
            }
            Err(status) => ledger.check_error("activate", &status),
        }
    }
}

/// Clients with short timeouts, so that a stopped replica does not delay them for long.
fn clients_with_short_timeouts(replicas: &Replicas) -> Vec<Client> {
    (0..replicas.len())
        .map(|at| {
            let endpoint = Endpoint::from_shared(replicas.address(at))
                .unwrap()
                .connect_timeout(Duration::from_secs(1))
                .timeout(Duration::from_secs(5));
            Client::from_channel(endpoint.connect_lazy())
        })
        .collect()
}

/// Concurrent clients and their acknowledged writes.
pub(crate) struct Load {
    acknowledged_writes: Arc<AcknowledgedWrites>,
    tasks: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts the clients. The license must be active.
    pub(crate) fn start(replicas: &Replicas) -> Load {
        let acknowledged_writes = Arc::new(AcknowledgedWrites::default());
        let mut tasks = vec![tokio::spawn(extend_license(
            clients_with_short_timeouts(replicas),
            Arc::clone(&acknowledged_writes),
        ))];
        for worker in 0..WORKERS {
            tasks.push(tokio::spawn(send_heartbeats(
                worker,
                clients_with_short_timeouts(replicas),
                Arc::clone(&acknowledged_writes),
            )));
        }
        Load { acknowledged_writes, tasks }
    }

    /// Waits until `more` further requests are acknowledged.
    pub(crate) async fn wait_acknowledged(&self, more: u64) {
        let acknowledged = &self.acknowledged_writes.count;
        let aim = acknowledged.load(Ordering::SeqCst) + more;
        wait::until_ok("progress of the clients", || async {
            let now = acknowledged.load(Ordering::SeqCst);
            if now >= aim { Ok(()) } else { Err(format!("{now} of {aim} acknowledged")) }
        })
        .await;
    }

    /// Checks that there was no wrong response.
    pub(crate) fn assert_no_wrong_response(&self, when: &str) {
        let wrong = self.acknowledged_writes.wrong_responses.lock().unwrap().clone();
        assert!(wrong.is_empty(), "{when}: {wrong:#?}");
    }

    /// Stops the clients, and checks that every replica has all acknowledged writes.
    pub(crate) async fn stop_and_check(self, replicas: &Replicas) {
        self.acknowledged_writes.stop.store(true, Ordering::SeqCst);
        for task in self.tasks {
            task.await.unwrap();
        }
        check_all_replicas(replicas, &self.acknowledged_writes).await;
    }
}

#[expect(clippy::disallowed_methods, reason = "only longer test runs set it")]
fn rounds() -> u64 {
    std::env::var("MUSTER_TEST_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(5)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn d80_killed_replicas_lose_and_duplicate_no_acknowledged_write() {
    let mut replicas = Replicas::start_with(3, Setup::with_flags(&["--snapshot-entries=400"]));
    replicas.client(0).activate(&code()).await.unwrap();
    let load = Load::start(&replicas);
    for round in 0..rounds() {
        let mut dice = StdRng::seed_from_u64(round);
        load.wait_acknowledged(dice.random_range(20..200)).await;
        match round % 3 {
            0 => {
                let leader = replicas.leader().await;
                replicas.kill(leader);
                load.wait_acknowledged(dice.random_range(5..50)).await;
                replicas.launch(leader);
            }
            1 => {
                let follower = replicas.follower().await;
                replicas.kill(follower);
                load.wait_acknowledged(dice.random_range(5..50)).await;
                replicas.launch(follower);
            }
            _ => {
                (0..3).for_each(|at| replicas.kill(at));
                (0..3).for_each(|at| replicas.launch(at));
            }
        }
        replicas.wait_ready();
        load.assert_no_wrong_response(&format!("round {round}"));
    }

    load.wait_acknowledged(50).await;
    load.stop_and_check(&replicas).await;
}

async fn check_all_replicas(replicas: &Replicas, ledger: &AcknowledgedWrites) {
    let wrong = ledger.wrong_responses.lock().unwrap().clone();
    assert!(wrong.is_empty(), "{wrong:#?}");
    let registered = ledger.registered.lock().unwrap().clone();
    let beaten = ledger.heartbeats.lock().unwrap().clone();
    let license_end = *ledger.license_expiry.lock().unwrap();
    for at in 0..replicas.len() {
        let client = replicas.client(at);
        let rows = client.clusters().await.unwrap();
        let mut seen = BTreeMap::new();
        for row in rows {
            let id = row.id.clone();
            assert!(seen.insert(row.id.clone(), row).is_none(), "{id} is registered twice");
        }
        for id in registered.keys() {
            assert!(seen.contains_key(id), "replica {at} lost the registration of {id}");
        }
        for (id, beat) in &beaten {
            let recorded: u64 = seen[id].version.parse().unwrap_or(0);
            assert!(
                recorded >= *beat,
                "replica {at} lost heartbeat {beat} of {id}: has {recorded}"
            );
        }
        let license = client.license().await.unwrap();
        let end = license.info.unwrap().expires.unwrap().seconds;
        assert!(end >= license_end, "replica {at} lost the license until {license_end}: {end}");
    }
    for (id, secret) in registered.iter().take(20) {
        replicas.client(0).heartbeat(id, secret, "9999999").await.unwrap();
    }
    let digests = replicas.state_digests().await;
    assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "states differ: {digests:?}");
    eprintln!(
        "{} acknowledged, {} registrations, {} clusters with heartbeats: none lost or duplicated",
        ledger.count.load(Ordering::SeqCst),
        registered.len(),
        beaten.len()
    );
}

/// Valid and invalid credentials must have the same error, which no client takes for a rejection.
#[tokio::test]
async fn d38_without_a_quorum_requests_fail_in_time_and_credentials_are_not_rejected() {
    let mut replicas = start_with_auth(3).await;
    let client = replicas.client(0);
    who_am_i(&client, ROOT_TOKEN).await.unwrap();
    replicas.kill(1);
    replicas.kill(2);
    let probe = |path| http::get(replicas.replica(0).ops, path).map_or(0, |it| it.status);
    wait::until("the replica to be not ready", || (probe("/readyz") == 503).then_some(()));
    assert_eq!(probe("/livez"), 200, "a restart would not help");

    let timeout = Duration::from_secs(2);
    let heartbeat = async |secret: &str| {
        let mut request = Request::new(HeartbeatRequest {
            id: "localhost".to_owned(),
            secret: secret.to_owned(),
            ..HeartbeatRequest::default()
        });
        request.set_timeout(timeout);
        client.license.clone().heartbeat(request).await.unwrap_err()
    };
    let identify = async |token: &str| {
        let mut request = with_token(WhoAmIRequest {}, token);
        request.set_timeout(timeout);
        client.auth.clone().who_am_i(request).await.unwrap_err()
    };
    // After a stall, the client cancels a request before the server's error arrives.
    wait::until_ok("errors of the server within the timeout", || async {
        let started = Instant::now();
        let heartbeats = join_all([heartbeat("localhost"), heartbeat("wrong")]);
        let tokens = join_all([identify(ROOT_TOKEN), identify("nonsense")]);
        let (heartbeats, tokens) = tokio::join!(heartbeats, tokens);
        let mut is_late = started.elapsed() >= 2 * timeout;
        for error in heartbeats.iter().chain(&tokens) {
            let expected = [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled];
            assert!(expected.contains(&error.code()), "{error:?}");
            let text = error.message();
            assert!(!text.contains("is not valid") && !text.contains("token"), "{error:?}");
            is_late |= error.code() == Code::Cancelled;
        }
        if is_late { Err(format!("late: {heartbeats:?} {tokens:?}")) } else { Ok(()) }
    })
    .await;
    client.inspect().await.unwrap();

    replicas.restart(1);
    wait::until_ok("a valid token", || who_am_i(&client, ROOT_TOKEN)).await;
    client.heartbeat("localhost", "localhost", "2.11.7").await.unwrap();
    replicas.wait_replica_ready(0);
}

#[tokio::test]
async fn follower_behind_the_log_receives_a_snapshot() {
    let mut replicas = Replicas::start_with(3, Setup::with_flags(&["--snapshot-entries=50"]));
    let follower = replicas.follower().await;
    let leader = replicas.leader().await;
    let client = replicas.client(leader);
    client.activate(&code()).await.unwrap();
    let secret = client.add("pach-1", "grpc://member:1").await.unwrap();
    replicas.kill(follower);
    for beat in 0..entries() {
        client.heartbeat("pach-1", &secret, &beat.to_string()).await.unwrap();
    }
    replicas.launch(follower);
    replicas.wait_replica_ready(follower);
    replicas.wait_same_index().await;
    let row = replicas.client(follower).cluster("pach-1").await.unwrap().unwrap();
    assert_eq!(row.version, (entries() - 1).to_string());
    let digests = replicas.state_digests().await;
    assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "states differ: {digests:?}");
    let printed = replicas.log_text(follower);
    assert!(printed.contains("received snapshot from peer"), "{printed}");
}

#[expect(clippy::disallowed_methods, reason = "only longer test runs set it")]
fn entries() -> u64 {
    std::env::var("MUSTER_TEST_ENTRIES").ok().and_then(|text| text.parse().ok()).unwrap_or(1000)
}

#[tokio::test]
async fn stopping_leader_transfers_leadership() {
    let mut replicas = Replicas::start(3);
    let leader = replicas.leader().await;
    replicas.client(leader).activate(&code()).await.unwrap();
    let secret = replicas.client(leader).add("pach-1", "grpc://member:1").await.unwrap();
    let status = replicas.terminate(leader);
    assert_eq!(status.code(), Some(0), "{}", replicas.log_text(leader));
    let client = replicas.client((leader + 1) % 3);
    let heartbeat = || client.heartbeat("pach-1", &secret, "2.11.6");
    wait::until_ok("a heartbeat at another replica", heartbeat).await;
    replicas.launch(leader);
    replicas.wait_replica_ready(leader);
    replicas.client(leader).heartbeat("pach-1", &secret, "2.11.7").await.unwrap();
}
