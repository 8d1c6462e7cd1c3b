use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The addresses of one peer (`host:port`), in the order in which they are tried.
pub(super) struct PeerAddresses {
    /// Where the peer was at its last connection. It may have moved, and the group may need it to
    /// commit the new address.
    reported: Mutex<Vec<String>>,
    /// The recorded address, then the configured ones.
    known: Vec<String>,
}

impl PeerAddresses {
    pub(super) fn new(record: &str, configured: &[String]) -> PeerAddresses {
        let mut known: Vec<String> = Vec::new();
        for address in std::iter::once(record).chain(configured.iter().map(String::as_str)) {
            if !address.is_empty() && !known.iter().any(|known| known == address) {
                known.push(address.to_owned());
            }
        }
        PeerAddresses { reported: Mutex::default(), known }
    }

    /// `source` is the IP address from which the peer has connected.
    pub(super) fn set_reported(&self, address: &str, source: Option<IpAddr>) {
        let mut reported = self.lock();
        reported.clear();
        let socket = address.parse::<SocketAddr>().ok();
        if address.is_empty() || socket.is_some_and(|socket| socket.ip().is_unspecified()) {
            return;
        }
        reported.push(address.to_owned());

        // A DNS cache keeps the previous IP address of a restarted pod for up to 30 seconds.
        if socket.is_none()
            && let Some(source) = source
            && let Some((_, port)) = address.rsplit_once(':')
            && let Ok(port) = port.parse()
        {
            reported.push(SocketAddr::new(source.to_canonical(), port).to_string());
        }
    }

    pub(super) fn all(&self) -> Vec<String> {
        let reported = self.lock().clone();
        let others = self.known.iter().filter(|known| !reported.contains(known));
        reported.iter().chain(others).cloned().collect()
    }

    /// The address for this attempt; empty if none is known.
    pub(super) fn for_attempt(&self, attempt: usize) -> String {
        let all = self.all();
        let at = attempt % all.len().max(1);
        all.into_iter().nth(at).unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_of_a_connection_stands_in_for_a_name() {
        let places = PeerAddresses::new("pod:1", &[]);
        places.set_reported("pod:1", "::ffff:192.0.2.7".parse().ok());
        assert_eq!(places.all(), ["pod:1", "192.0.2.7:1"]);
        places.set_reported("192.0.2.1:1", "192.0.2.7".parse().ok());
        assert_eq!(places.all(), ["192.0.2.1:1", "pod:1"]);
    }

    #[test]
    fn the_reported_address_is_tried_first() {
        let places = PeerAddresses::new("old:1", &["listed:1".to_owned(), "old:1".to_owned()]);
        let tried = || (0..4).map(|attempt| places.for_attempt(attempt)).collect::<Vec<_>>();
        assert_eq!(tried(), ["old:1", "listed:1", "old:1", "listed:1"]);
        places.set_reported("new:1", None);
        assert_eq!(tried(), ["new:1", "old:1", "listed:1", "new:1"]);
        places.set_reported("listed:1", None);
        assert_eq!(tried(), ["listed:1", "old:1", "listed:1", "old:1"]);
        places.set_reported("0.0.0.0:1", None);
        assert_eq!(tried(), ["old:1", "listed:1", "old:1", "listed:1"]);
        assert_eq!(PeerAddresses::new("", &[]).for_attempt(1), "", "no address is known");
    }
}
