//! Deletes the accounts of a deleted connector, and ends the access that their users still have at
//! this server and at clusters. A user with another account loses only the groups of the deleted one.
//!
//! One command deletes a limited batch of accounts, and replies with their number. The caller
//! repeats the command until no account is left.

use std::collections::BTreeSet;

use muster_log::{Account, AccountId, ForgetAccounts, LockUser, Rejection, TokensRemoved};
use muster_system::saturating_cast;

use super::PeopleHandler;
use super::end_access::Scope;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::level::Feature;
use crate::rejection::invalid;
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner};

impl ReplicatedCommand for ForgetAccounts {
    type Owner = owner::Session;
    type Reply = TokensRemoved;

    const ACCESS: AccessRule = LockUser::ACCESS;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_FORGET_USERS);
    const SETTING_MAY_OWN: bool = false;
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

        let number = saturating_cast::<u64>(batch.len());
        let (remaining, leaving): (Vec<_>, Vec<_>) = batch.into_iter().partition(|id| {
            let account = state.accounts().stored_account(AccountRef::of_id(id));
            state.has(Feature::RemainingAccounts)
                && account.is_some_and(|it| state.people().has_other_account(it))
        });
        for id in &remaining {
            state.people_handler().detach_account(AccountRef::of_id(id));
        }
        if !leaving.is_empty() {
            sign_out_and_delete(state, leaving);
        }
        // In the reply to this command, `number` counts accounts, not tokens.
        Ok(TokensRemoved { number, ..TokensRemoved::default() })
    }
}

fn sign_out_and_delete(state: &mut State, accounts: Vec<AccountId>) {
    // One `User` stands for all people in the batch, so that their access ends in one pass.
    let users = state.people().user_with(accounts, []);
    state.people_handler().end_access(Scope::AllSessions(&users));
    state.people_handler().withdraw_keys_of(&users);
    let now = state.time;
    for name in &users.names {
        state.people_handler().sign_out_of_clusters(name, now, "its connector was deleted");
    }

    for account in &users.accounts {
        state.people_handler().delete_account(AccountRef::of_id(account));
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
    /// Deletes an account with its groups, so that the other accounts of the person decide them.
    fn detach_account(&mut self, key: AccountRef<'_>) {
        let Some(stored) = self.accounts().stored_account(key) else { return };
        let linked = self.accounts().linked_accounts(vec![stored]);
        let account = Account { groups: Vec::new(), ..stored.clone() };

        // No group counts as removed, because another account may have it too.
        self.identity.sign_ins.accounts.set(account);
        self.derive_groups(key, &BTreeSet::new());
        self.delete_account(key);
        for other in &linked {
            self.derive_groups(AccountRef::of_id(other), &BTreeSet::new());
        }
    }

    pub(crate) fn delete_account(&mut self, key: AccountRef<'_>) {
        self.identity.sign_ins.accounts.remove(&key.text());
    }
}
