//! Keeps the group's record of this replica's peer address current.

use muster_actors::context::ServerContext;
use muster_replica::health::{Check, HealthProblem, ProblemKind};
use tokio::time::Instant;

use super::retry::{COMMAND_TIMEOUT, REMINDER_INTERVAL, RETRY_DELAY};
use crate::serve::startup;

/// The address in the settings, where the group's record needs it.
struct AddressUpdate {
    address: String,
    recorded: String,
    needs_confirmation: bool,
}

/// Records this replica's peer address in the group's configuration, once peers have connected to it
/// there. They know it from the replica itself. If the address still belongs to another member, this
/// retries until that member has updated its own.
pub(super) async fn update_peer_address(server: &'static ServerContext) {
    let mut warned: Option<Instant> = None;
    loop {
        // A replica that nobody reaches gets no answer to its read, so the local record must do first.
        check_confirmation(server, pending_update(server).as_ref()).await;

        let deadline = Instant::now() + COMMAND_TIMEOUT;
        if server.reader.read_linearizable(deadline).await.is_ok() {
            let update = pending_update(server);
            let is_confirmed = check_confirmation(server, update.as_ref()).await;
            let Some(AddressUpdate { address, recorded, .. }) = update else { return };

            if is_confirmed {
                let group = server.replica.group();
                let Err(error) = group.set_address(group.status().me, &address, deadline).await
                else {
                    return;
                };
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
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn pending_update(server: &ServerContext) -> Option<AddressUpdate> {
    let group = server.replica.group();
    let me = group.status().me;
    let record = group.record();
    let recorded = record.members.get(&me)?.member.address.clone();
    let address = startup::current_peer_address(&server.config, &recorded)?;

    // A group with several initial members records all their addresses once, so that later starts do not
    // need them as settings. The bootstrap has proved them.
    if record.revision == 0 {
        let update = AddressUpdate { address, recorded, needs_confirmation: false };
        return (record.members.len() > 1).then_some(update);
    }
    if address == recorded {
        return None;
    }

    // The only voter may have no running peer, and its quorum does not depend on its address.
    let has_other_voters = record.voters().any(|voter| voter.member.id != me);
    Some(AddressUpdate { address, recorded, needs_confirmation: has_other_voters })
}

/// Returns whether nothing prevents the update, and otherwise reports that as a problem of the replica.
async fn check_confirmation(server: &ServerContext, update: Option<&AddressUpdate>) -> bool {
    if let Some(AddressUpdate { address, recorded, needs_confirmation: true }) = update {
        let text = format!(
            "peers have not connected to the new peer address {address}, so the group keeps {recorded}: \
             correct the address, or wait until its name is published"
        );
        // The check can take seconds, in which the replica must not become ready.
        server.replica.report(
            Check::PeerAddress,
            [HealthProblem::new(ProblemKind::AddressUnconfirmed, text)],
        );
        if !server.replica.group().is_own_address_confirmed().await {
            return false;
        }
    }
    server.replica.forget(Check::PeerAddress);
    true
}
