//! Notices that a peer cannot be dialled any more, although the established connections work.
//!
//! A stateful firewall keeps those when a rule changes, so the fault would stay hidden until one end
//! restarts. Therefore each replica regularly probes each peer on a new connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::connection::ConnectionError;
use super::peer_connections::PeerConnections;
use crate::types::GroupMember;

/// With [`FAILURE_TIME`] and the delay of an incident, this stays below three minutes.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);
/// A connection to another continent, with several lost packets.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
/// Long enough for an acknowledgement on the established connections.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// At least three probes fail in this time.
const FAILURE_TIME: Duration = Duration::from_secs(20);

/// Compares the probes of one peer with its established connections.
#[derive(Default)]
pub(super) struct NewConnections {
    acknowledgements: AtomicU64,
    are_blocked: AtomicBool,
}

impl NewConnections {
    pub(super) fn note_acknowledgement(&self) {
        self.acknowledgements.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn are_blocked(&self) -> bool {
        self.are_blocked.load(Ordering::Relaxed)
    }

    /// `None` also if the established connections are silent, because the peer may simply be down.
    async fn failure_of(
        &self,
        probe: impl Future<Output = Result<(), ConnectionError>>,
    ) -> Option<ConnectionError> {
        let before = self.acknowledgements.load(Ordering::Relaxed);
        let error = probe.await.err()?;
        sleep(RETRY_DELAY).await;
        (self.acknowledgements.load(Ordering::Relaxed) != before).then_some(error)
    }
}

impl PeerConnections {
    pub(super) async fn check_new_connections(
        self: Arc<Self>,
        peer: GroupMember,
        results: Arc<NewConnections>,
    ) -> ! {
        self.is_running().await;
        let mut failing_since: Option<Instant> = None;
        loop {
            if failing_since.is_none() {
                sleep(PROBE_INTERVAL).await;
            }

            let started = Instant::now();
            let probe = self.probe(&peer, self.local.handshake_timeout(PROBE_TIMEOUT));
            let Some(error) = results.failure_of(Box::pin(probe)).await else {
                failing_since = None;
                results.are_blocked.store(false, Ordering::Relaxed);
                continue;
            };
            let has_lasted = failing_since.get_or_insert(started).elapsed() >= FAILURE_TIME;
            if has_lasted && !results.are_blocked.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    peer = peer.name,
                    %error,
                    "cannot open new connections to peer, although the established ones work: check the firewall"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn counts(result: Result<(), ConnectionError>, is_established: bool) -> bool {
        let results = NewConnections::default();
        let probe = async {
            if is_established {
                results.note_acknowledgement();
            }
            result
        };
        results.failure_of(probe).await.is_some()
    }

    #[tokio::test]
    async fn a_failed_probe_counts_only_beside_a_working_connection() {
        let counted = tokio::join!(
            counts(Err(ConnectionError::TimedOut), true),
            counts(Err(ConnectionError::TimedOut), false),
            counts(Ok(()), true),
        );
        assert_eq!(counted, (true, false, false));
    }
}
