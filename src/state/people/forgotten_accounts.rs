//! Deletes the accounts of a deleted connector, and ends the access that their users still have at
//! this server and at clusters.
//!
//! One command deletes a limited batch of accounts, and replies with their number. The caller
//! repeats the command until no account is left.

use muster_log::{AccountId, ForgetAccounts, LockUser, Rejection, TokensRemoved};
use muster_system::saturating_cast;

use super::PeopleHandler;
use super::end_access::Scope;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::level::Feature;
use crate::rejection::invalid;
use crate::{State, limits, owner};

impl ReplicatedCommand for ForgetAccounts {
    type Owner = owner::Session;
    type Reply = TokensRemoved;

    const ACCESS: AccessRule = LockUser::ACCESS;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("users of connector:{}", self.connector_id))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<TokensRemoved, Rejection> {
        state.require(Feature::People)?;
        limits::check_text("connector", &self.connector_id, limits::TEXT_BYTES_MAX)?;
        if state.identity.connectors.get(&self.connector_id).is_some() {
            return Err(invalid("connector", "it still exists, so delete it first"));
        }

        let batch = next_batch(state, &self.connector_id, caller);
        if batch.is_empty() {
            return Ok(TokensRemoved::default());
        }

        // One `User` stands for all people in the batch, so that their access ends in one pass.
        let users = state.people().user_with(batch, []);
        state.people_handler().end_access(Scope::AllSessions(&users));
        state.people_handler().withdraw_keys_of(&users);
        let now = state.time;
        for name in &users.names {
            state.people_handler().sign_out_of_clusters(name, now, "its connector was deleted");
        }

        for account in &users.accounts {
            state.people_handler().delete_account(AccountRef::of_id(account));
        }
        // In the reply to this command, `number` counts accounts, not tokens.
        let number = saturating_cast::<u64>(users.accounts.len());
        Ok(TokensRemoved { number, ..TokensRemoved::default() })
    }
}

/// The accounts of the connector that the next command deletes. The caller's accounts come last,
/// because deleting them revokes the token with which the caller sends the further commands.
fn next_batch(state: &State, connector: &str, caller: &Principal) -> Vec<AccountId> {
    let calling_user = state.people().find_user(caller.name());
    let accounts = || state.accounts().accounts_at(connector).map(AccountRef::of_row);
    let others = accounts().filter(|account| !calling_user.has_account(*account));
    let own = accounts().filter(|account| calling_user.has_account(*account));
    others.chain(own).take(limits::FORGOTTEN_ACCOUNTS_MAX).map(AccountRef::to_id).collect()
}

impl PeopleHandler<'_> {
    pub(crate) fn delete_account(&mut self, key: AccountRef<'_>) {
        self.identity.sign_ins.accounts.remove(&key.text());
    }
}
