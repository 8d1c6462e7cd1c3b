//! Connections without complete or valid requests: they are closed and do not affect other clients.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use std::{fs, thread};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::support::authority::code;
use crate::support::client::Client;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, wait};

const CONNECTIONS: usize = 10_000;
const THREADS: usize = 20;

fn connect(port: u16) -> TcpStream {
    TcpStream::connect(("127.0.0.1", port)).unwrap()
}

#[tokio::test]
async fn ten_thousand_idle_connections_do_not_block_requests() {
    // A replica reserves a quarter of its file descriptors for other uses than the API.
    let count = CONNECTIONS.min(open_files_max().saturating_sub(1024) / 4 * 3);
    if count < CONNECTIONS {
        eprintln!("only {count} connections: the limit of open files is {}", open_files_max());
    }
    let replicas = Replicas::start(1);
    let port = replicas.replica(0).grpc;
    // From several threads: with a full accept queue, each connection takes a second.
    let idle: Vec<Vec<TcpStream>> = thread::scope(|scope| {
        let diallers: Vec<_> = (0..THREADS)
            .map(|_| scope.spawn(|| (0..count / THREADS).map(|_| connect(port)).collect()))
            .collect();
        diallers.into_iter().map(|dialler| dialler.join().unwrap()).collect()
    });
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    client.add("pach-1", "grpc://member:1").await.unwrap();
    assert_eq!(client.clusters().await.unwrap().len(), 1);
    drop(idle);
    client.version().await.unwrap();
}

#[tokio::test]
async fn connections_without_a_complete_preface_are_closed_and_do_not_delay_a_shutdown() {
    let mut plaintext = Replicas::start_with(1, Setup::with_flags(&["--drain-timeout=10m"]));
    let tls = Replicas::start_with(1, Setup { api_tls: true, ..Setup::default() });
    let mut silent = Vec::new();
    for replicas in [&plaintext, &tls] {
        for sent in ["", "PRI * HTTP"] {
            let mut client = connect(replicas.replica(0).grpc);
            client.write_all(sent.as_bytes()).unwrap();
            client.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
            silent.push(client);
        }
    }
    for mut client in silent {
        let end = client.read_to_end(&mut Vec::new());
        let is_open = end.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        assert!(!is_open, "a connection is still open");
    }

    let open = || plaintext.metric(0, "muster_connections{listener=\"api\"}");
    wait::until("no connection to be counted", || open().filter(|open| *open == 0));
    // Each attempt has a new connection, because the replica closes them after a while.
    let mut clients = Vec::new();
    wait::until("a connection to be counted", || {
        clients.push(connect(plaintext.replica(0).grpc));
        open().filter(|open| *open > 0)
    });
    assert_eq!(plaintext.terminate(0).code(), Some(0), "{}", plaintext.log_text(0));
    drop(clients);
}

#[tokio::test]
async fn incomplete_requests_do_not_block_pages_and_probes() {
    const HALVES: usize = 1100;
    if open_files_max() < 20_000 {
        crate::support::skip("raise the limit of open files to 20000");
        return;
    }
    let replicas = Replicas::start(1);
    let (ops, identity) = (replicas.replica(0).ops, replicas.replica(0).identity);
    for port in [identity, ops] {
        // A blocked server is late in every attempt, a stalled machine only in some.
        wait::until("responses before the incomplete requests time out", || {
            let _incomplete: Vec<TcpStream> = (0..HALVES)
                .map(|_| {
                    let mut connection = connect(port);
                    connection.write_all(b"GET / HT").unwrap();
                    connection
                })
                .collect();
            let started = Instant::now();
            assert_eq!(http::get(ops, "/readyz").unwrap().status, 200);
            assert_eq!(http::get(identity, "/").unwrap().status, 200);
            (started.elapsed() < Duration::from_secs(3)).then_some(())
        });
    }
}

/// `tests/fuzz` tests the decoders themselves.
#[tokio::test]
async fn d84_random_bytes_on_every_port_do_not_affect_the_group() {
    let (mut replicas, client) = Replicas::start_licensed(3).await;
    let replica = replicas.replica(0);
    let ports = [replica.peer, replica.grpc, replica.ops];
    let mut random = StdRng::seed_from_u64(6);
    for round in 0..60 {
        for port in ports {
            let mut bytes = vec![0; random.random_range(1..600)];
            random.fill(bytes.as_mut_slice());
            if round % 3 == 0 {
                // The length of a frame that is much longer than the data.
                bytes.splice(..0, [0x7f, 0xff, 0xff, 0xff]);
            }
            if let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) {
                // The replica may close the connection before everything is written.
                drop(stream.write_all(&bytes));
            }
        }
    }
    client.add("pach-1", "grpc://member:1").await.unwrap();
    for at in 0..3 {
        assert!(replicas.process(at).exit_status().is_none(), "{}", replicas.log_text(at));
        assert_eq!(replicas.client(at).clusters().await.unwrap().len(), 1);
    }

    // Defect 84 of Pachyderm: the port for peers must not serve the API.
    let peer = Client::new(&format!("http://127.0.0.1:{}", ports[0]));
    peer.license().await.unwrap_err();
    peer.inspect().await.unwrap_err();
    peer.version().await.unwrap_err();
}

/// The soft limit of open files of this process, which its children inherit.
fn open_files_max() -> usize {
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let line = limits.lines().find(|line| line.starts_with("Max open files"));
    let soft = line.and_then(|line| line.split_whitespace().nth(3));
    soft.and_then(|text| text.parse().ok()).unwrap_or(1024)
}
