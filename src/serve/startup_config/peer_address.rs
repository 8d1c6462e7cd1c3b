//! Keeps the group's record of this replica's peer address current.

use muster_actors::context::ServerContext;
use tokio::time::Instant;

use super::retry::{COMMAND_TIMEOUT, REMINDER_INTERVAL, RETRY_DELAY};
use crate::serve::startup;

/// Updates this replica's peer address in the group's configuration. Peers already know it from the
/// replica itself. If the address still belongs to another member, this retries until that member
/// has updated its own.
pub(super) async fn update_peer_address(server: &'static ServerContext) {
    let mut warned: Option<Instant> = None;
    loop {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        if server.reader.read_linearizable(deadline).await.is_ok() {
            let group = server.replica.group();
            let me = group.status().me;
            let record = group.record();
            let Some(known) = record.members.get(&me) else { return };
            let recorded = &known.member.address;
            let Some(address) = startup::current_peer_address(&server.config, recorded) else {
                return;
            };

            // A group with several initial members records all their addresses once, so that later
            // starts do not need them as settings.
            let needs_update =
                if record.revision == 0 { record.members.len() > 1 } else { *recorded != address };
            if !needs_update {
                return;
            }

            let Err(error) = group.set_address(me, &address, deadline).await else { return };
            if warned.is_none_or(|at| at.elapsed() > REMINDER_INTERVAL) {
                tracing::warn!(
                    %error,
                    address,
                    recorded,
                    "cannot update the peer address of this replica yet, retrying"
                );
                warned = Some(Instant::now());
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
