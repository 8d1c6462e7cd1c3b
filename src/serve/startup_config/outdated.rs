//! Keeps a restart from undoing a change of roles, connectors or clients that only other replicas have
//! received, as when a Secret was changed in one region.
//!
//! The values have no order. But a value that this replica has applied before is no news to the group.

use std::path::PathBuf;
use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_config::PachydermEnvironment;
use muster_replica::health::{MemberHealth, SharedSettings, is_undisputed};
use tokio::time::Instant;

/// In the data directory. It has the digests of the variables that this replica has last applied.
const FILE: &str = "variables";
/// Several health updates. A peer that is down delays nothing for longer.
const PEER_REPORTS_WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Leaves out the variables that are the same as before the restart, unless all peers are known to
/// agree. One that is down may have a newer value.
pub(super) async fn omit(server: &ServerContext, changes: &mut PachydermEnvironment) {
    let content = tokio::fs::read(file(server)).await.unwrap_or_default();
    let applied: SharedSettings = serde_json::from_slice(&content).unwrap_or_default();
    let mut unchanged = changes.shared_variables();
    unchanged.retain(|(name, digest)| applied.get(name) == Some(digest));
    if unchanged.is_empty() {
        return;
    }

    let peers = reporting_peers(server).await;
    for (name, digest) in unchanged {
        if !is_undisputed(&name, digest, &peers) {
            tracing::info!(
                variable = name,
                "not applying an unchanged variable, because another replica may have a newer value"
            );
            changes.unset_shared_variable(&name);
        }
    }
}

pub(super) async fn remember(server: &ServerContext, applied: &PachydermEnvironment) {
    let digests = SharedSettings::from_iter(applied.shared_variables());
    let content = serde_json::json!(digests).to_string();
    if let Err(error) = tokio::fs::write(file(server), content).await {
        tracing::warn!(%error, "cannot note the applied variables in the data directory");
    }
}

async fn reporting_peers(server: &ServerContext) -> Vec<MemberHealth> {
    let deadline = Instant::now() + PEER_REPORTS_WAIT;
    loop {
        let peers = server.replica.peers();
        if peers.iter().all(MemberHealth::has_reported) || Instant::now() >= deadline {
            return peers;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn file(server: &ServerContext) -> PathBuf {
    server.config.data.join(FILE)
}
