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
        report_obstacle(server, pending_update(server).as_ref());

        let deadline = Instant::now() + COMMAND_TIMEOUT;
        if server.reader.read_linearizable(deadline).await.is_ok() {
            let update = pending_update(server);
            let has_obstacle = report_obstacle(server, update.as_ref());
            let Some(AddressUpdate { address, recorded, .. }) = update else { return };

            if !has_obstacle {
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

/// Returns whether something prevents the update, which then is a problem of the replica.
fn report_obstacle(server: &ServerContext, update: Option<&AddressUpdate>) -> bool {
    let Some(problem) = update.and_then(|update| obstacle(server, update)) else {
        server.replica.forget(Check::PeerAddress);
        return false;
    };
    server.replica.report(Check::PeerAddress, [problem]);
    true
}

fn obstacle(server: &ServerContext, update: &AddressUpdate) -> Option<HealthProblem> {
    let AddressUpdate { address, recorded, needs_confirmation } = update;
    let group = server.replica.group();
    if *needs_confirmation && !group.is_own_address_confirmed() {
        let text = format!(
            "peers have not connected to the new peer address {address}, so the group keeps {recorded}: \
             correct the address, or wait until its name is published in all regions"
        );
        return Some(HealthProblem::new(ProblemKind::AddressUnconfirmed, text));
    }

    let me = group.status().me;
    let members = group.record().member_addresses();
    let owner = members.iter().find(|member| member.id != me && member.address == *address)?;
    let text = format!(
        "the group still has the new peer address {address} for {owner}: start {owner} at its own \
         address, or remove it; if the two have swapped addresses, restart this replica with another \
         port in peer-listen and peer-address, and change it back once muster status is healthy",
        owner = owner.name
    );
    Some(HealthProblem::new(ProblemKind::AddressTaken, text))
}
