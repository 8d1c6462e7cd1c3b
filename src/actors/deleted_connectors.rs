//! Ends the access of the users whose connector was deleted.

use std::collections::BTreeSet;

use muster_log::{ForgetAccounts, Internal};
use muster_replica::CallError;
use muster_state::State;
use muster_state::identity::accounts::AccountRef;

use crate::context::ServerContext;
use crate::own_call;

/// The server sends the commands itself, because the role that deletes connectors may not revoke tokens, and
/// the token of the caller can be among the revoked ones.
pub(crate) async fn forget_users(
    server: &ServerContext,
    connector_id: String,
) -> Result<(), CallError> {
    loop {
        let command = ForgetAccounts { connector_id: connector_id.clone() };
        let deleted = server.proposer().execute(own_call(Internal::AuthServer), command).await?;
        if deleted.number == 0 || !server.has_accounts_at(&connector_id) {
            return Ok(());
        }
    }
}

/// Covers interrupted deletions, and connectors that have disappeared from the replicas' environment.
pub(crate) async fn sweep(server: &ServerContext) {
    let due = due_connectors(&server.reader.local());
    for connector in due {
        if let Err(error) = forget_users(server, connector.clone()).await {
            tracing::warn!(%error, connector, "could not sign out the users of a deleted connector, will retry");
        }
    }
}

fn due_connectors(state: &State) -> Vec<String> {
    let identity = state.identity();
    let used: BTreeSet<&str> =
        identity.sign_ins().accounts.iter().map(|it| AccountRef::of_row(it).connector).collect();
    let deleted = used.into_iter().filter(|id| identity.connectors().get(id).is_none());
    deleted.map(str::to_owned).collect()
}

impl ServerContext {
    /// By the local state.
    pub fn has_accounts_at(&self, connector: &str) -> bool {
        let state = self.reader.local();
        let mut accounts = state.accounts().accounts_at(connector);
        accounts.next().is_some()
    }
}
