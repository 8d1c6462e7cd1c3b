//! Finalizes an upgrade when the time for a rollback is over. Only the leader does that.

use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_state::{State, level};
use muster_views::upgrade::is_finalization_due;
use tokio::time::{Instant, sleep};

use crate::services::replica::group_status;

/// Each look requests the status of all members, so the interval follows `finalize-after` within these limits.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_mins(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn finalize_when_due(server: &'static ServerContext) {
    let interval = server.config.finalize_after.clamp(INTERVAL_MIN, INTERVAL_MAX);
    while !server.stopping.is_cancelled() {
        sleep(interval).await;
        let is_pending = server.reader.with_local(State::level) < level::NEWEST;
        if !is_pending || !server.replica.is_leader() {
            continue;
        }
        let group = group_status(server).await;
        if !is_finalization_due(&group, server.now()) {
            continue;
        }

        match server.replica.group().finalize_upgrade(Instant::now() + REQUEST_TIMEOUT).await {
            Ok(()) => tracing::info!(feature_level = level::NEWEST, "upgrade finalized"),
            Err(error) => tracing::warn!(%error, "cannot finalize the upgrade, will retry"),
        }
    }
}
