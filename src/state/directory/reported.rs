//! Users whom only clusters know. They have tokens from before their cluster's enrollment, or a restore
//! has lost their accounts.
//!
//! If a directory has such a user, the user gets a *reported account*, which is followed like any other,
//! with three differences:
//!
//! - Only an entry that is disabled or expired, or a request through SCIM, locks it. If LDAP no longer
//!   finds it, it is deleted, because the address may belong to another provider.
//! - The loss of a group signs its user out, because Muster does not know all the user's groups.
//! - The first login through Muster replaces it.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{Account, AccountAddress, AddReportedUsers, Rejection, ReportedUser, reply};
use muster_text::case;
use muster_types::v1::AccessFacts;

use super::findings::is_absent;
use crate::access::AccessRule;
use crate::auth::principal::{GROUP_PREFIX, Principal, USER_PREFIX};
use crate::command::{DONE, ReplicatedCommand};
use crate::identity::accounts::AccountRef;
use crate::level::Feature;
use crate::management::locks::check_user;
use crate::{State, limits, rejection};

/// What directories need from the reports of clusters. All names are without their prefixes.
#[derive(Clone, Debug, Default)]
pub struct Reported {
    /// The groups with roles of each user who has signed in at a cluster.
    users: BTreeMap<String, BTreeSet<String>>,
    groups_with_roles: BTreeSet<String>,
    /// A managed cluster has sent no report.
    pub lacks_cluster: bool,
}

impl Reported {
    pub fn of_cluster(facts: &AccessFacts) -> Reported {
        let group_name =
            |principal: &String| principal.strip_prefix(GROUP_PREFIX).map(str::to_owned);
        let entries = facts.bindings.iter().flat_map(|binding| &binding.entries);
        let mut reported = Reported {
            groups_with_roles: entries.filter_map(|entry| group_name(&entry.principal)).collect(),
            ..Reported::default()
        };

        for member in facts.members.iter().filter(|it| check_user(&it.principal).is_ok()) {
            let address = member.principal.strip_prefix(USER_PREFIX).unwrap_or_default();
            let groups = member.groups.iter().filter_map(group_name).collect();
            reported.users.insert(address.to_owned(), groups);
        }
        reported
    }

    pub(super) fn groups_of(&self, address: &str) -> impl Iterator<Item = &String> {
        self.users.get(address).into_iter().flatten()
    }

    pub fn add(&mut self, other: &Reported) {
        self.groups_with_roles.extend(other.groups_with_roles.iter().cloned());
        for (address, groups) in &other.users {
            self.users.entry(address.clone()).or_default().extend(groups.iter().cloned());
        }
    }
}

/// The user ID of a reported account. A directory finds no entry with it, and so searches by the address.
pub fn reported_id(address: &str) -> String {
    format!("reported/{address}")
}

impl State {
    /// The groups that have a role at Muster, in a policy or in a cluster.
    pub(super) fn groups_with_roles<'a>(&'a self, reported: &'a Reported) -> BTreeSet<&'a str> {
        let policies = self.management.policies().iter();
        let in_policies = policies.flat_map(|it| &it.definition.principals).map(String::as_str);
        let bindings = self.auth.bindings().iter().flat_map(|(_, binding)| binding.keys());
        let principals = in_policies.chain(bindings.map(AsRef::as_ref));

        let groups = principals.filter_map(|principal| principal.strip_prefix(GROUP_PREFIX));
        groups.chain(reported.groups_with_roles.iter().map(String::as_str)).collect()
    }

    /// The reported users whom the directory of this connector could give an account.
    pub fn users_without_account(&self, connector: &str, reported: &Reported) -> Vec<ReportedUser> {
        let mut users = Vec::new();
        for (address, groups) in &reported.users {
            if self.lacks_account(connector, address) {
                let groups =
                    groups.iter().take(limits::GROUPS_PER_PRINCIPAL_MAX).cloned().collect();
                users.push(ReportedUser { address: address.clone(), groups });
            }
        }
        users
    }

    /// Whether no directory follows a reported user, who is not locked either.
    pub(super) fn is_unknown(&self, address: &str) -> bool {
        self.accounts_that_used(address).is_empty() && !self.is_locked_address(address)
    }

    /// A user who has signed in through any connector belongs to that one. Otherwise each directory that
    /// has the address follows it. To a cluster, each spelling is another user.
    fn lacks_account(&self, connector: &str, address: &str) -> bool {
        let own_id = reported_id(address);
        let own = AccountRef { connector, user_id: &own_id };
        self.stored_account(own).is_none()
            && self.accounts_that_used(address).iter().all(|account| account.is_reported)
            && !self.is_locked_address(address)
    }

    fn is_locked_address(&self, address: &str) -> bool {
        self.management.locks().is_locked(&format!("{USER_PREFIX}{address}"))
    }

    fn accounts_that_used(&self, address: &str) -> Vec<&Account> {
        let mut accounts = self.accounts_named(address);
        accounts.retain(|account| {
            account.addresses.iter().any(|used| case::is_same(&used.email, address))
        });
        accounts
    }

    /// A reported account must never displace one with logins.
    pub fn has_room_for_reported_users(&self) -> bool {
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
            check_user(&format!("{USER_PREFIX}{}", user.address))?;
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
