//! After a restore, takes the accounts from the newest backup. The clusters keep the roles and tokens of the
//! lost time, so Muster must still know whose they are: a lock must find them, and an heir must not get them.

use std::collections::BTreeSet;

use muster_log::command::Kind;
use muster_log::{Account, AdoptAccounts, Rejection};
use prost::Message as _;

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::last_login;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::{State, limits, owner};

/// A command ends after this size, or after this many accounts, so that it delays no other entry for long.
const BATCH_BYTES: usize = 128 << 10;
const BATCH_ACCOUNTS: usize = 100;

impl State {
    /// The commands that add what `newer` knows about accounts.
    pub(crate) fn adoptions_from(&self, newer: &State) -> Vec<Kind> {
        if !self.has(Feature::AdoptedAccounts) {
            return Vec::new();
        }

        let mut commands = Vec::new();
        let mut batch = AdoptAccounts::default();
        for account in newer.identity.sign_ins.accounts.iter() {
            let key = AccountRef::of_row(account);
            let is_known = self.accounts().stored_account(key) == Some(account);
            // If the clock was reset, that login would count as the latest one for a long time.
            let is_in_future = last_login(account) > self.time;
            if is_known || is_in_future {
                continue;
            }

            batch.accounts.push(account.clone());
            if batch.accounts.len() == BATCH_ACCOUNTS || batch.encoded_len() > BATCH_BYTES {
                commands.push(std::mem::take(&mut batch).into());
            }
        }
        if !batch.accounts.is_empty() {
            commands.push(batch.into());
        }
        commands
    }
}

impl ReplicatedCommand for AdoptAccounts {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    /// The locks that follow it must also work when a disk is nearly full.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::AdoptedAccounts)?;
        limits::check_size("accounts", self.accounts.len(), BATCH_ACCOUNTS)?;

        for newer in &self.accounts {
            let key = AccountRef::of_row(newer);
            // The accounts of a missing connector would be deleted, and their users signed out.
            let Some(connector) = state.identity.connectors.get(key.connector) else { continue };
            let mut newer = Account { id: key.text(), ..newer.clone() };
            if newer.connector_version > connector.version {
                // A later change of the connector will get that number, with other restrictions.
                newer.connector_version = 0;
            }

            let own = state.accounts().stored_account(key).cloned().unwrap_or_default();
            let earlier_groups = BTreeSet::from_iter(own.groups.clone());
            let account = merged(own, newer);
            let removed = &earlier_groups - &BTreeSet::from_iter(account.groups.clone());
            state.identity.sign_ins.accounts.set(account);
            state.people_handler().derive_groups(key, &removed);
        }
        Ok(())
    }
}

/// After a rollback of volumes, a user may have signed in before Muster has found the newer backup.
fn merged(mut own: Account, newer: Account) -> Account {
    if last_login(&own) <= last_login(&newer) {
        return newer;
    }

    for address in newer.addresses {
        let is_missing = own.addresses.iter().all(|known| known.email != address.email);
        if is_missing && own.addresses.len() < limits::ACCOUNT_ADDRESSES_MAX {
            own.addresses.push(address);
        }
    }
    own.addresses.sort_by_key(|address| address.first_seen_us);
    own
}
