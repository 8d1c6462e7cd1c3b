//! TCP connections to host names with several addresses, some of which may not respond.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::time::Instant;

/// Delay after which the next address is tried in parallel (RFC 8305, section 5).
pub const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(300);
/// Timeout of a DNS lookup. It takes 5 s if the first DNS server is down.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for peers, which must connect within an election timeout.
const NEXT_PEER_ADDRESS_AFTER: Duration = Duration::from_millis(100);
const PATIENCE_FOR_PEERS: Duration = Duration::from_millis(100);
const NAMES_MAX: usize = 1024;

/// Connects to the first of `addresses` that responds. The next one is tried when the previous one
/// failed or has not responded for `next_after`; each attempt times out after `limit`.
pub async fn connect(
    addresses: &[SocketAddr],
    next_after: Duration,
    limit: Duration,
) -> io::Result<TcpStream> {
    let mut remaining = addresses.iter().copied();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        if let Some(address) = remaining.next() {
            attempts.push(tokio::time::timeout(limit, TcpStream::connect(address)));
        } else if attempts.is_empty() {
            return Err(failure);
        }
        tokio::select! {
            Some(attempt) = attempts.next() => match attempt {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => failure = error,
                Err(_) => failure = io::ErrorKind::TimedOut.into(),
            },
            () = tokio::time::sleep(next_after), if remaining.len() > 0 => {}
        }
    }
}

/// Resolves names and caches the last addresses, so that a slow or failing DNS server does not
/// delay connections to known hosts. A cheap clone.
#[derive(Clone, Debug)]
pub struct CachingResolver {
    names: Arc<Mutex<BTreeMap<String, CachedName>>>,
    /// When a lookup has run for this long, the addresses of the previous one are used.
    patience: Duration,
}

impl Default for CachingResolver {
    fn default() -> CachingResolver {
        CachingResolver::with_patience(PATIENCE_FOR_PEERS)
    }
}

#[derive(Debug, Default)]
struct CachedName {
    addresses: Vec<SocketAddr>,
    lookup: Option<RunningLookup>,
}

#[derive(Debug)]
struct RunningLookup {
    started: Instant,
    /// Its receivers wake up when it is dropped.
    end: watch::Sender<()>,
}

impl CachingResolver {
    pub fn with_patience(patience: Duration) -> CachingResolver {
        CachingResolver { names: Arc::default(), patience }
    }

    /// Resolves `place` (`host:port`) for one connection.
    pub async fn resolve<'a>(&'a self, place: &'a str) -> io::Result<ResolvedAddress<'a>> {
        Ok(ResolvedAddress {
            resolver: self,
            target: place,
            addresses: self.addresses(place).await?,
        })
    }

    /// The addresses of `place`; the last reachable one is the first.
    pub async fn addresses(&self, place: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = place.parse() {
            return Ok(vec![address]);
        }
        if let Some((started, mut end)) = self.running_lookup(place) {
            let _has_ended = tokio::time::timeout_at(started + self.patience, end.changed()).await;
            let known = self.cached(place);
            if !known.is_empty() {
                return Ok(known);
            }
        }

        let known = self.start_lookup(place);
        // The lookup continues after a timeout: its result is cached for the next attempt.
        let resolver = self.clone();
        let wanted = place.to_owned();
        let lookup = tokio::spawn(async move {
            let found = lookup_host(&wanted).await.map(Iterator::collect);
            resolver.finish_lookup(&wanted, found)
        });
        let limit = if known.is_empty() { LOOKUP_TIMEOUT } else { self.patience };
        match tokio::time::timeout(limit, lookup).await {
            Ok(Ok(Ok(found))) => Ok(found),
            _ if !known.is_empty() => Ok(known),
            Ok(Ok(Err(error))) => Err(error),
            Ok(Err(stopped)) => Err(io::Error::other(stopped)),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the name lookup timed out")),
        }
    }

    /// Moves `address` to the front, because a connection to it succeeded.
    fn move_to_front(&self, place: &str, address: SocketAddr) {
        if let Some(known) = self.lock().get_mut(place) {
            put_first(&mut known.addresses, address);
        }
    }

    fn cached(&self, place: &str) -> Vec<SocketAddr> {
        self.lock().get(place).map_or_default(|known| known.addresses.clone())
    }

    /// The start of the lookup that is running for this name, and a notification of its end.
    fn running_lookup(&self, place: &str) -> Option<(Instant, watch::Receiver<()>)> {
        let names = self.lock();
        let lookup = names.get(place)?.lookup.as_ref()?;
        Some((lookup.started, lookup.end.subscribe()))
    }

    /// Marks a lookup as running, and returns the cached addresses.
    fn start_lookup(&self, place: &str) -> Vec<SocketAddr> {
        let mut names = self.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(place) {
            names.clear();
        }
        let known = names.entry(place.to_owned()).or_default();
        known.lookup.get_or_insert_with(|| RunningLookup {
            started: Instant::now(),
            end: watch::Sender::new(()),
        });
        known.addresses.clone()
    }

    /// Stores the result of a lookup, unless it has failed.
    pub fn finish_lookup(
        &self,
        place: &str,
        found: io::Result<Vec<SocketAddr>>,
    ) -> io::Result<Vec<SocketAddr>> {
        let mut names = self.lock();
        let known = names.entry(place.to_owned()).or_default();
        known.lookup = None;
        let mut found = found?;
        if let Some(reached) = known.addresses.first().filter(|address| found.contains(address)) {
            put_first(&mut found, *reached);
        }
        known.addresses.clone_from(&found);
        Ok(found)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, CachedName>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub struct ResolvedAddress<'a> {
    resolver: &'a CachingResolver,
    target: &'a str,
    addresses: Vec<SocketAddr>,
}

impl ResolvedAddress<'_> {
    pub async fn connect(&self) -> io::Result<TcpStream> {
        let stream = connect(&self.addresses, NEXT_PEER_ADDRESS_AFTER, LOOKUP_TIMEOUT).await?;
        self.resolver.move_to_front(self.target, stream.peer_addr()?);
        Ok(stream)
    }
}

fn put_first(addresses: &mut [SocketAddr], first: SocketAddr) {
    if let Some(at) = addresses.iter().position(|address| *address == first) {
        addresses.swap(0, at);
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);

    /// A listener with a full backlog: connections to it time out, like those to an unreachable
    /// host.
    struct UnresponsiveHost {
        address: SocketAddr,
        _held: (socket2::Socket, Vec<socket2::Socket>),
    }

    fn unresponsive_host() -> UnresponsiveHost {
        let socket =
            || socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        let listener = socket();
        listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        listener.listen(0).unwrap();
        let address = listener.local_addr().unwrap().as_socket().unwrap();
        let callers = (0..4).map(|_| {
            let caller = socket();
            caller.set_nonblocking(true).unwrap();
            drop(caller.connect(&address.into()));
            caller
        });
        let callers = callers.collect();
        UnresponsiveHost { address, _held: (listener, callers) }
    }

    #[tokio::test]
    async fn the_next_address_is_tried_if_one_does_not_respond() {
        let (first, second) = (unresponsive_host(), unresponsive_host());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let third = listener.local_addr().unwrap();
        let addresses = [first.address, second.address, third];
        let stream = connect(&addresses, NEXT_ADDRESS_AFTER, LIMIT).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), third);
    }

    #[tokio::test]
    async fn the_next_address_is_tried_immediately_after_an_error() {
        let reserved = tokio::net::TcpSocket::new_v4().unwrap();
        reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let closed = reserved.local_addr().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        let stream = connect(&[closed, open], Duration::MAX, LIMIT).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), open);
        let refused = connect(&[closed], Duration::MAX, LIMIT).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test]
    async fn connection_attempts_time_out() {
        let silent = unresponsive_host();
        let limit = Duration::from_millis(50);
        let error = connect(&[silent.address], NEXT_ADDRESS_AFTER, limit).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn simultaneous_callers_get_the_result_of_the_running_lookup() {
        let resolver = CachingResolver::with_patience(LIMIT);
        let [old, new] = [1, 2].map(|host| SocketAddr::from(([127, 0, 0, host], 1)));
        let place = "receiver.invalid:1";
        resolver.finish_lookup(place, Ok(vec![old])).unwrap();
        resolver.start_lookup(place);

        let answer = async {
            tokio::task::yield_now().await;
            resolver.finish_lookup(place, Ok(vec![new])).unwrap();
        };
        let (first, second, ()) =
            tokio::join!(resolver.addresses(place), resolver.addresses(place), answer);
        assert_eq!([first.unwrap(), second.unwrap()], [[new], [new]]);
    }

    #[tokio::test]
    async fn cached_addresses_are_used_while_a_lookup_is_pending_or_fails() {
        let resolver = CachingResolver::default();
        let addresses: Vec<SocketAddr> =
            vec!["192.0.2.1:1".parse().unwrap(), "192.0.2.2:1".parse().unwrap()];
        let place = "peer.invalid:1";
        resolver.finish_lookup(place, Ok(addresses.clone())).unwrap();
        assert_eq!(resolver.start_lookup(place), addresses);
        assert_eq!(resolver.addresses(place).await.unwrap(), addresses, "while it is pending");
        resolver.finish_lookup(place, Err(io::ErrorKind::NotFound.into())).unwrap_err();
        resolver.move_to_front(place, addresses[1]);
        let [first, second] = [addresses[1], addresses[0]];
        assert_eq!(resolver.start_lookup(place), [first, second]);
        let found = resolver.finish_lookup(place, Ok(addresses)).unwrap();
        assert_eq!(found, [first, second], "the one that was reached stays the first");
    }
}
