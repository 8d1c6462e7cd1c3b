//! Removes the learners whose automatic join was abandoned. They would keep the group degraded, and
//! block its upgrades. Learners that have finished joining, such as observers, are never removed.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_cluster::types::ReplicaId;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(1);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// In units of `--replace-after`, so that a learner survives the reboot of its host.
const SILENCE_FACTOR: u32 = 5;

pub(super) async fn remove_regularly(server: &'static ServerContext) {
    while !server.stopping.is_cancelled() {
        sleep(INTERVAL).await;
        remove_while_leading(server).await;
    }
}

/// Only the leader knows the contacts, and only those since its election.
async fn remove_while_leading(server: &ServerContext) {
    let group = server.replica.group();
    let term = group.status().term;
    let silence_max = server.config.replace_after.saturating_mul(SILENCE_FACTOR);
    let mut first_seen: BTreeMap<ReplicaId, Instant> = BTreeMap::new();

    while server.replica.is_leader() && group.status().term == term {
        let record = group.record();
        first_seen.retain(|id, _| record.members.contains_key(id));
        for learner in group.status().members.iter().filter(|member| !member.is_voter) {
            let id = learner.member.id;
            let Some(recorded) = record.members.get(&id) else { continue };
            let known_for = first_seen.entry(id).or_insert_with(Instant::now).elapsed();
            let silence = learner.contact_age.map_or(known_for, |age| age.min(known_for));

            let awaits_replacement =
                recorded.replaces.is_some_and(|old| record.members.contains_key(&old));
            // A new leader knows no progress of a silent learner, so only a recent join counts.
            let now = server.replica.time();
            let is_new = record
                .tokens
                .values()
                .any(|token| token.used_by == Some(id) && token.expires > now);
            let has_never_caught_up =
                is_new && learner.matched.unwrap_or_default() < recorded.added_index;
            if silence < silence_max || !(awaits_replacement || has_never_caught_up) {
                continue;
            }

            let name = &learner.member.name;
            match group.remove(&[id], false, Instant::now() + REMOVAL_TIMEOUT).await {
                Ok(()) => {
                    tracing::warn!(name, %id, "removed a learner that did not finish joining");
                }
                Err(error) => {
                    tracing::debug!(name, %error, "cannot remove an abandoned learner, will retry");
                }
            }
        }
        sleep(INTERVAL).await;
    }
}
