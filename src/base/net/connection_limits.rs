//! Limits the number of client connections. File descriptors are reserved for the replica's own
//! files, and no single address can take all connections of a listener.

use std::collections::BTreeMap;
use std::net::{IpAddr, Shutdown};
use std::sync::Arc;
use std::time::{Duration, Instant};

use metrics::Gauge;
use muster_system::saturating_cast;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit, setrlimit};
use socket2::SockRef;
use tokio::net::TcpStream;

/// File descriptors reserved for the log, snapshots, peers and outgoing connections; at most a
/// quarter of the limit of open files.
const RESERVED: usize = 1024;

/// Used when the system reports no limit: macOS accepts no higher value.
const UNLIMITED: u64 = 10_240;

const WARN_INTERVAL: Duration = Duration::from_mins(1);

/// Raises the soft limit of open files to the hard limit. Returns the resulting limit.
pub fn raise_file_limit() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    let current = limit.current;
    limit.current = Some(limit.maximum.unwrap_or(UNLIMITED));
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, ?current, "cannot raise the limit of open files");
        limit.current = current;
    }
    saturating_cast::<usize>(limit.current.unwrap_or(UNLIMITED))
}

/// Maps an address to the group that it is counted in; `None` for an address that many clients
/// share, such as a load balancer's.
pub type AddressGroup = Arc<dyn Fn(IpAddr) -> Option<u128> + Send + Sync>;

#[derive(Clone, Debug)]
pub struct Listeners {
    /// Three quarters of all connections.
    pub api: Connections,
    /// The page to which the identity provider redirects users; a twelfth, like each of the
    /// following.
    pub login: Connections,
    pub identity: Connections,
    /// Probes and metrics.
    pub ops: Connections,
}

impl Listeners {
    /// Distributes the limit of open files among the listeners.
    pub fn new(files: usize, group: &AddressGroup) -> Listeners {
        let all = files - RESERVED.min(files / 4);
        let share = |listener, count: usize| Connections::new(listener, count, Arc::clone(group));
        Listeners {
            api: share("api", all / 4 * 3),
            login: share("login", all / 12),
            identity: share("identity", all / 12),
            ops: share("ops", all / 12),
        }
    }
}

/// The open connections of one listener and their limit. Cheap to clone.
#[derive(Clone)]
pub struct Connections(Arc<ListenerConnections>);

struct ListenerConnections {
    listener: &'static str,
    max: usize,
    group: AddressGroup,
    open: Mutex<OpenConnections>,
}

#[derive(Default)]
struct OpenConnections {
    total: usize,
    /// Connections by address group; without zeros.
    by_group: BTreeMap<u128, usize>,
    log_throttle: LogThrottle,
}

impl std::fmt::Debug for Connections {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connections({}, at most {})", self.0.listener, self.0.max)
    }
}

impl Connections {
    pub fn new(listener: &'static str, max: usize, group: AddressGroup) -> Connections {
        let max = max.max(1);
        Connections(Arc::new(ListenerConnections { listener, max, group, open: Mutex::default() }))
    }

    pub fn max(&self) -> usize {
        self.0.max
    }

    /// The limit for one address group: three quarters, so that other clients can still connect.
    fn max_per_group(&self) -> usize {
        (self.0.max / 4 * 3).max(1)
    }

    fn lock(&self) -> MutexGuard<'_, OpenConnections> {
        self.0.open.lock()
    }

    /// Counts a connection of `peer` until the result is dropped. `None` when a limit is reached:
    /// the caller must close the connection.
    pub fn accept(&self, peer: Option<IpAddr>) -> Option<Connection> {
        let group = peer.and_then(|peer| (self.0.group)(peer.to_canonical()));
        let mut open = self.lock();
        let group_count = group.map_or(0, |group| open.by_group.get(&group).copied().unwrap_or(0));
        if open.total >= self.0.max {
            self.report_rejection(open, peer, "listener", self.0.max);
            return None;
        }
        if group_count >= self.max_per_group() {
            self.report_rejection(open, peer, "address", self.max_per_group());
            return None;
        }

        open.total += 1;
        if let Some(group) = group {
            open.by_group.insert(group, group_count + 1);
        }
        drop(open);

        let gauge = metrics::gauge!("muster_connections", "listener" => self.0.listener);
        gauge.increment(1.0);
        Some(Connection { connections: self.clone(), group, gauge })
    }

    /// Releases the lock, then counts and logs that a connection exceeds `limit`, which is `max`.
    fn report_rejection(
        &self,
        mut open: MutexGuard<'_, OpenConnections>,
        peer: Option<IpAddr>,
        limit: &'static str,
        max: usize,
    ) {
        let is_due = open.log_throttle.is_due(Instant::now());
        drop(open);

        let labels = [("listener", self.0.listener), ("limit", limit)];
        metrics::counter!("muster_connections_refused_total", &labels).increment(1);
        if is_due {
            let listener = self.0.listener;
            let peer = peer.map(|peer| peer.to_string());
            tracing::warn!(
                listener,
                peer,
                max,
                "connection rejected: too many open connections; raise the limit of open files"
            );
        }
    }

    /// Like [`Connections::accept`], for servers that have already accepted the connection: shuts
    /// it down when a limit is reached.
    pub fn accept_or_shut_down(&self, stream: &TcpStream) -> Option<Connection> {
        let accepted = self.accept(stream.peer_addr().ok().map(|peer| peer.ip()));
        if accepted.is_none() {
            // Fails only if the client closed the connection first.
            drop(SockRef::from(stream).shutdown(Shutdown::Both));
        }
        accepted
    }
}

pub struct Connection {
    connections: Connections,
    group: Option<u128>,
    gauge: Gauge,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({})", self.connections.0.listener)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut open = self.connections.lock();
        open.total -= 1;
        if let Some(group) = self.group
            && let Some(count) = open.by_group.get_mut(&group)
        {
            *count -= 1;
            if *count == 0 {
                open.by_group.remove(&group);
            }
        }
        drop(open);
        self.gauge.decrement(1.0);
    }
}

/// Limits a repeated log line to one per minute.
#[derive(Debug, Default)]
pub struct LogThrottle(Option<Instant>);

impl LogThrottle {
    pub fn is_due(&mut self, now: Instant) -> bool {
        let is_due = self.0.is_none_or(|last| now.duration_since(last) >= WARN_INTERVAL);
        if is_due {
            self.0 = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// Loopback stands for a load balancer.
    fn group() -> AddressGroup {
        Arc::new(|address| match address {
            _ if address.is_loopback() => None,
            IpAddr::V4(address) => Some(address.to_bits().into()),
            IpAddr::V6(address) => Some(address.to_bits()),
        })
    }

    #[test]
    fn one_address_takes_three_quarters_at_most_and_a_load_balancer_all() {
        let connections = Connections::new("test", 8, group());
        let open = |peer, times: usize| -> Vec<Connection> {
            (0..times).filter_map(|_| connections.accept(Some(ip(peer)))).collect()
        };
        let first = open("192.0.2.1", 20);
        assert_eq!(first.len(), 6);
        assert_eq!(open("::ffff:192.0.2.1", 1).len(), 0, "the same address, mapped to IPv6");
        let second = open("192.0.2.2", 20);
        assert_eq!(second.len(), 2);
        drop((first, second));
        assert_eq!(open("127.0.0.1", 20).len(), 8);
        assert_eq!(connections.lock().total, 0);
        assert!(connections.lock().by_group.is_empty());
    }

    #[test]
    fn descriptors_are_reserved_and_ten_thousand_clusters_can_share_an_address() {
        for files in [256, 1024, 20_000, 65_536, 1 << 20] {
            let Listeners { api, login, identity, ops } = Listeners::new(files, &group());
            let all: usize = [&api, &login, &identity, &ops].map(Connections::max).iter().sum();
            assert!(files - all >= RESERVED.min(files / 4), "{files}: {all}");
            assert!(
                files < 20_000 || api.max_per_group() >= 10_000,
                "{files}: {}",
                api.max_per_group()
            );
        }
    }

    #[test]
    fn log_lines_are_limited_to_one_per_minute() {
        let mut throttle = LogThrottle::default();
        let now = Instant::now();
        assert!(throttle.is_due(now));
        assert!(!throttle.is_due(now + Duration::from_secs(59)));
        assert!(throttle.is_due(now + Duration::from_mins(1)));
    }

    #[test]
    fn the_limit_of_open_files_is_the_highest_allowed() {
        let raised = raise_file_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current.map(usize::try_from), Some(Ok(raised)));
        assert!(limit.maximum.is_none() || limit.current == limit.maximum);
    }
}
