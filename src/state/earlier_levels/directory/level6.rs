//! Feature level 6 gives accounts to users whom only clusters know, by their addresses alone.

use muster_log::{Account, AccountAddress, AddReportedUsers, Rejection, ReportedUser};

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::{UserName, check_user};
use crate::command::ReplicatedCommand;
use crate::directory::reported_accounts::reported_id;
use crate::directory::{AccountHandler, DirectoryView};
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::held_addresses;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::{State, limits, owner, rejection};

impl DirectoryView<'_> {
    fn lacks_account(self, connector: &str, address: &str) -> bool {
        let user = UserName::of_address(address);
        self.accounts()
            .stored_account(AccountRef { connector, user_id: &reported_id(address) })
            .is_none()
            && self.accounts().accounts_that_used(&user).iter().all(|account| account.is_reported)
            && !self.management.locks().is_locked(user.principal())
    }

    /// A reported account must never displace one with logins.
    fn has_room_for_reported_users(self) -> bool {
        let accounts = &self.identity.sign_ins.accounts;
        accounts.len() < limits::ACCOUNTS_MAX / 10 * 9
            && accounts.bytes() < limits::ACCOUNTS_BYTES_MAX / 10 * 9
    }
}

impl ReplicatedCommand for AddReportedUsers {
    type Owner = owner::Directory;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    /// Leavers must be removed when a disk is nearly full, and the accounts have a limit of their own.
    const GROWS_STATE: bool = false;

    /// An account gives nobody access.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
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
            if !state.directory_view().has_room_for_reported_users()
                || !state.directory_view().lacks_account(connector, address)
            {
                continue;
            }
            let user_id = reported_id(address);
            let held_address =
                AccountAddress { email: address.clone(), is_verified: true, ..Default::default() };
            let account = Account {
                addresses: vec![held_address],
                groups: groups.clone(),
                is_reported: true,
                ..state.accounts().account_or_new(AccountRef { connector, user_id: &user_id })
            };
            state.identity.sign_ins.accounts.set(account.clone());
            state.account_handler().link_to_scim_user(&account);
        }
        Ok(())
    }
}

impl AccountHandler<'_> {
    /// Also signs the user out, and sends the remaining groups to the clusters.
    pub(crate) fn take_groups_of_reported_at_level_6(&mut self, account: Account) {
        let now = self.entry.time;
        for address in held_addresses(&account) {
            let user = UserName::of_address(&address.email);
            self.people_handler().sign_out_of_clusters(
                user.principal(),
                now,
                "the directory has taken a group",
            );
            self.people_handler().publish_cluster_groups(user.principal(), &account.groups);
        }
        self.identity.sign_ins.accounts.set(account);
    }
}
