//! The leader's part in signing out cluster users who have no account in Muster, so that their next login creates one.

use muster_log::{Internal, SignOutUsers};
use muster_replica::CallError;
use muster_state::limits;

use crate::context::ServerContext;
use crate::own_call;

/// Starts the next batch in each cluster that has confirmed its last one.
pub(super) async fn propose_due(server: &ServerContext) -> Result<(), CallError> {
    let state = server.reader.local();
    let followed = server.followed_connectors(&state);
    if followed.is_empty() {
        return Ok(());
    }

    for (cluster, users) in server.reported.due_sign_outs(&state) {
        if !state.agents().is_ready_for_sign_outs(&cluster) {
            continue;
        }
        let batch = users.iter().take(limits::SIGN_OUTS_PER_COMMAND_MAX);
        let users: Vec<String> = batch.map(|user| user.principal().to_owned()).collect();
        tracing::info!(
            cluster,
            count = users.len(),
            "signing out cluster users who have no account in Muster, so that their next login creates one"
        );
        let command = SignOutUsers { cluster, users };
        server.proposer().execute(own_call(Internal::AuthServer), command).await?;
    }
    Ok(())
}
