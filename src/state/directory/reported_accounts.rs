//! The accounts that feature level 6 gave to users whom only clusters knew, by their addresses alone.
//!
//! These rules replay the logs of that level. From level 7 on, the leader deletes such an account
//! unless it is locked. The directory is still asked about a locked one, so that its user can return.

use muster_log::{Account, AccountAddress, AddReportedUsers, Rejection, ReportedUser, reply};

use super::findings::is_absent;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::command::{DONE, ReplicatedCommand};
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::held_addresses;
use crate::level::Feature;
use crate::management::locks::check_user;
use crate::{State, limits, rejection};

/// The user ID of a reported account. A directory finds no entry with it, and so searches by the address.
pub fn reported_id(address: &str) -> String {
    format!("reported/{address}")
}

impl State {
    /// The names of the directories' locks that have no other evidence than an address.
    pub fn locks_by_address_only(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for lock in self.management.locks().iter_after("") {
            let mut accounts =
                lock.accounts.iter().map(|id| self.stored_account(AccountRef::of_id(id)));
            let is_reported =
                accounts.any(|it| it.is_some_and(|it| it.is_reported && is_absent(it)));
            if is_reported && !lock.is_unlocked && !lock.connector_id.is_empty() {
                names.push(lock.user.as_str());
            }
        }
        names
    }

    fn lacks_account(&self, connector: &str, address: &str) -> bool {
        let user = UserName::of_address(address);
        self.stored_account(AccountRef { connector, user_id: &reported_id(address) }).is_none()
            && self.accounts_that_used(&user).iter().all(|account| account.is_reported)
            && !self.management.locks().is_locked(user.principal())
    }

    /// Stores an account that has lost groups. Its other groups come from unreliable reports, so only
    /// level 6 sends them to the clusters.
    pub(super) fn take_groups_of_reported(&mut self, account: Account) {
        if !self.has(Feature::ExactIdentities) {
            for address in held_addresses(&account) {
                let user = UserName::of_address(&address.email);
                self.sign_out_of_clusters(
                    user.principal(),
                    self.time,
                    "the directory has taken a group",
                );
                self.publish_cluster_groups(user.principal(), &account.groups);
            }
        }
        self.identity.sign_ins.accounts.set(account);
    }

    /// Takes back the groups that level 6 has sent to the clusters for a user without a login.
    fn withdraw_reported_groups(&mut self, account: &Account) {
        for address in held_addresses(account) {
            let user = UserName::of_address(&address.email);
            let records = self.management.users().spellings(user.principal());
            if records.iter().all(|it| it.seen_us == 0)
                && records.iter().any(|it| !it.groups.is_empty())
            {
                self.publish_cluster_groups(user.principal(), &[]);
            }
        }
    }

    /// A reported account must never displace one with logins.
    fn has_room_for_reported_users(&self) -> bool {
        let accounts = &self.identity.sign_ins.accounts;
        accounts.len() < limits::ACCOUNTS_MAX / 10 * 9
            && accounts.bytes() < limits::ACCOUNTS_BYTES_MAX / 10 * 9
    }

    /// Runs after a login. The new account stands for the user from now on.
    pub(crate) fn replace_reported_account(&mut self, connector: &str, address: &str) {
        let user_id = reported_id(address);
        let key = AccountRef { connector, user_id: &user_id };
        if self.stored_account(key).is_some_and(|it| it.is_reported && !is_absent(it)) {
            self.forget_reported_account(key);
        }
    }

    pub(super) fn forget_reported_account(&mut self, key: AccountRef<'_>) {
        if self.has(Feature::ExactIdentities)
            && let Some(account) = self.stored_account(key).cloned()
        {
            self.withdraw_reported_groups(&account);
        }
        self.delete_account(key);
        self.directory_mut(key.connector).pending.remove(key.user_id);
    }
}

impl ReplicatedCommand for AddReportedUsers {
    const ACCESS: AccessRule = AccessRule::Internal;
    /// Leavers must be removed when a disk is nearly full, and the accounts have a limit of their own.
    const GROWS_STATE: bool = false;

    /// An account gives nobody access.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        state.require(Feature::DirectoryCoverage)?;
        let connector = self.connector_id.as_str();
        state.identity.connectors.require(connector)?;
        if self.users.len() > limits::REPORTED_USERS_PER_COMMAND_MAX {
            return Err(rejection::too_many("users", limits::REPORTED_USERS_PER_COMMAND_MAX));
        }
        for user in &self.users {
            check_user(UserName::of_address(&user.address).principal())?;
        }

        for ReportedUser { address, groups } in &self.users {
            if !state.has_room_for_reported_users() || !state.lacks_account(connector, address) {
                continue;
            }
            let user_id = reported_id(address);
            let held_address =
                AccountAddress { email: address.clone(), is_verified: true, ..Default::default() };
            let account = Account {
                addresses: vec![held_address],
                groups: groups.clone(),
                is_reported: true,
                ..state.account_or_new(AccountRef { connector, user_id: &user_id })
            };
            state.identity.sign_ins.accounts.set(account.clone());
            state.link_to_scim_user(&account);
        }
        Ok(DONE)
    }
}
