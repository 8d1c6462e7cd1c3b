//! Takes over the locks that agents enforce and a restore has lost, so that those users cannot sign in.
//!
//! That happens only until the restore is confirmed. At any other time, a cluster that has moved here
//! from another Muster, or whoever controls one agent, could lock users in the whole fleet.

use std::collections::BTreeSet;

use muster_log::{Internal, LockUser};
use muster_replica::CallError;

use crate::context::ServerContext;
use crate::own_call;

const LOCKS_PER_ROUND_MAX: usize = 100;
const REASON: &str = "an agent has kept this lock through a restore";

/// `done` has the users for whom this process has an answer from the log, which a repetition would not
/// change. Returns that set for the next round.
pub(crate) async fn adopt(
    server: &'static ServerContext,
    done: BTreeSet<String>,
) -> BTreeSet<String> {
    let orphaned: BTreeSet<String> = server.reader.with_local(|state| {
        if !state.quarantine().is_active() {
            return BTreeSet::new();
        }
        state.management().orphaned_locks().into_iter().map(str::to_owned).collect()
    });
    let new: Vec<String> = orphaned.difference(&done).take(LOCKS_PER_ROUND_MAX).cloned().collect();
    let mut done = &done & &orphaned;

    for user in new {
        let command = LockUser { user: user.clone(), reason: REASON.to_owned() };
        match server.session.send(own_call(Internal::AuthServer), command).await {
            Ok(_) => tracing::warn!(user, "user locked, because {REASON}"),
            Err(error @ CallError::Rejected(_)) => {
                tracing::warn!(user, %error, "cannot take over a lock from an agent");
            }
            Err(_) => break,
        }
        done.insert(user);
    }
    done
}
