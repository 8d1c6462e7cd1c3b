//! At feature level 5, a group is taken only from the account whose directory has removed it.

use muster_log::Account;

use crate::directory::AccountHandler;
use crate::identity::accounts::AccountRef;

impl AccountHandler<'_> {
    pub(crate) fn take_groups_at_level_5(&mut self, mut account: Account, groups: &[String]) {
        account.groups.retain(|group| !groups.contains(group));
        account.set_claimed(self.entry.time);
        self.identity.sign_ins.accounts.set(account.clone());
        self.people_handler()
            .derive_groups(AccountRef::of_row(&account), &groups.iter().cloned().collect());
    }
}
