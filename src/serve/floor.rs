//! Keeps a replica out of service while its state is below [`level::FLOOR`].
//!
//! Stored entries replay by the rules of their own level. The leader then raises the level with a log
//! entry, which migrates all replicas at the same index. Until then, only Raft and the probes run.

use std::time::Duration;

use muster_cluster::group::Group;
use muster_proto::v1::ReplicaStatus;
use muster_replica::Machine;
use muster_state::{State, level};
use prost::Message as _;
use tokio::time::sleep;

use super::ServeError;

/// Short, because every new group waits for it.
const LEVEL_POLL_INTERVAL: Duration = Duration::from_millis(10);
const PEER_POLL_INTERVAL: Duration = Duration::from_secs(1);

const WAITING: &str = "waiting for a leader to bring the data up to date: start a majority of the \
                       voters with this release";

/// Returns when the replica may serve. `report` gets the reason if that takes a while.
pub(super) async fn wait(group: &Group<Machine>, report: impl Fn(&str)) -> Result<(), ServeError> {
    let reached = async {
        while group.with_local(State::level) < level::FLOOR {
            sleep(LEVEL_POLL_INTERVAL).await;
        }
    };
    let blocked = async {
        loop {
            sleep(PEER_POLL_INTERVAL).await;
            report(WAITING);
            if let Some(peer) = blocking_peer(peer_statuses(group).await) {
                return ServeError::ReleaseSkipped { peer: peer.name, version: peer.version };
            }
        }
    };
    tokio::select! {
        biased;
        () = reached => Ok(()),
        error = blocked => Err(error),
    }
}

async fn peer_statuses(group: &Group<Machine>) -> Vec<ReplicaStatus> {
    let peers = group.request_peer_status().await.into_iter();
    peers.filter_map(|peer| ReplicaStatus::decode(peer.status.ok()?).ok()).collect()
}

/// A running member that keeps the group below the floor.
fn blocking_peer(peers: Vec<ReplicaStatus>) -> Option<ReplicaStatus> {
    // This replica only has to catch up.
    if peers.iter().any(|peer| peer.feature_level >= level::FLOOR) {
        return None;
    }
    peers.into_iter().find(|peer| {
        let is_new_group = peer.feature_level == level::OLDEST;
        let waits = peer.finalization_deferred_since.is_some() || peer.finalizes_at.is_some();
        let defers = waits && !is_new_group;
        peer.supported_feature_level < level::FLOOR || defers
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(feature_level: u32, supported_feature_level: u32, defers: bool) -> ReplicaStatus {
        ReplicaStatus {
            feature_level,
            supported_feature_level,
            finalization_deferred_since: defers.then(Default::default),
            ..ReplicaStatus::default()
        }
    }

    #[test]
    fn only_a_peer_that_needs_the_old_level_blocks() {
        let (old, floor) = (level::FLOOR - 1, level::FLOOR);
        for (peers, blocks) in [
            (vec![], false),
            (vec![peer(old, old, false)], true),
            (vec![peer(old, floor, true)], true),
            (vec![peer(old, floor, false)], false),
            (vec![peer(level::OLDEST, floor, true)], false),
            (vec![peer(old, old, false), peer(floor, level::NEWEST, false)], false),
        ] {
            assert_eq!(blocking_peer(peers.clone()).is_some(), blocks, "{peers:?}");
        }
    }
}
