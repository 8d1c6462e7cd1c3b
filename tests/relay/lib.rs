//! A relay that terminates TCP, as load balancers and the sidecars of a mesh do.
//!
//! Its kernel acknowledges all data and answers keep-alive probes, also when nothing is passed on. So
//! neither end learns from TCP that the other one is gone.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

const CHUNK_BYTES: usize = 16 << 10;
/// How often a frozen relay looks whether it may continue.
const FROZEN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// It accepts connections until it is dropped.
pub struct Relay {
    address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Connections are numbered from 0, so this is also the number of the next one.
    accepted: AtomicU64,
    /// Connections with a lower number lose what the client sends.
    silent_requests_below: AtomicU64,
    /// Connections with a lower number lose what the server sends.
    silent_responses_below: AtomicU64,
    /// For each connection and direction; 0 is unlimited.
    bytes_per_second: AtomicU64,
    /// A direction of a connection goes silent at its first larger piece; 0 is unlimited.
    packet_bytes_max: AtomicUsize,
    is_frozen: AtomicBool,
    is_dropped: AtomicBool,
}

impl Relay {
    /// Listens on a free port of the loopback address.
    pub fn start(target: SocketAddr) -> io::Result<Relay> {
        Relay::start_at(SocketAddr::from(([127, 0, 0, 1], 0)), target)
    }

    pub fn start_at(address: SocketAddr, target: SocketAddr) -> io::Result<Relay> {
        let listener = TcpListener::bind(address)?;
        let relay = Relay { address: listener.local_addr()?, shared: Arc::default() };
        let shared = Arc::clone(&relay.shared);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if shared.is_dropped.load(SeqCst) {
                    return;
                }
                let number = shared.accepted.fetch_add(1, SeqCst);
                let shared = Arc::clone(&shared);
                thread::spawn(move || shared.serve(number, &client, target));
            }
        });
        Ok(relay)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The number of connections since the start.
    pub fn accepted(&self) -> u64 {
        self.shared.accepted.load(SeqCst)
    }

    /// The existing connections stay open, but pass nothing on any more. New ones work.
    pub fn silence(&self) {
        self.silence_requests();
        self.shared.silent_responses_below.store(self.accepted(), SeqCst);
    }

    /// Like [`Relay::silence`], but the clients still get what the server sends.
    pub fn silence_requests(&self) {
        self.shared.silent_requests_below.store(self.accepted(), SeqCst);
    }

    /// A frozen relay delays the data of all connections, and loses none. To its clients, that looks
    /// like a server that gets no processor time.
    pub fn set_frozen(&self, is_frozen: bool) {
        self.shared.is_frozen.store(is_frozen, SeqCst);
    }

    pub fn limit_rate(&self, bytes_per_second: u64) {
        self.shared.bytes_per_second.store(bytes_per_second, SeqCst);
    }

    /// Acts like a path with this MTU: TCP delivers nothing after a lost packet. 0 ends the limit.
    pub fn limit_packets(&self, bytes: usize) {
        self.shared.packet_bytes_max.store(bytes, SeqCst);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.is_dropped.store(true, SeqCst);
        // The thread of the listener waits for a connection.
        drop(TcpStream::connect(self.address));
    }
}

impl Shared {
    fn serve(&self, number: u64, client: &TcpStream, target: SocketAddr) -> io::Result<()> {
        let server = TcpStream::connect(target)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        thread::scope(|scope| {
            scope.spawn(|| self.forward(number, client, &server, &self.silent_requests_below));
            self.forward(number, &server, client, &self.silent_responses_below);
        });
        Ok(())
    }

    /// Returns when the sender has closed its side.
    fn forward(
        &self,
        number: u64,
        mut from: &TcpStream,
        mut to: &TcpStream,
        silent_below: &AtomicU64,
    ) {
        let is_silent = || number < silent_below.load(SeqCst);
        let mut buffer = [0; CHUNK_BYTES];
        let mut has_lost_packet = false;

        while let Ok(length @ 1..) = from.read(&mut buffer) {
            self.delay(length);
            has_lost_packet |= (1..length).contains(&self.packet_bytes_max.load(SeqCst));
            if is_silent() || has_lost_packet {
                continue;
            }
            if to.write_all(buffer.get(..length).unwrap_or_default()).is_err() {
                break;
            }
        }
        if !is_silent() {
            drop(to.shutdown(Shutdown::Write));
        }
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "each direction of a connection has its own thread"
    )]
    fn delay(&self, bytes: usize) {
        while self.is_frozen.load(SeqCst) {
            thread::sleep(FROZEN_POLL_INTERVAL);
        }
        let bytes = u64::try_from(bytes).unwrap_or_default();
        if let Some(micros) = (bytes * 1_000_000).checked_div(self.bytes_per_second.load(SeqCst)) {
            thread::sleep(Duration::from_micros(micros));
        }
    }
}
