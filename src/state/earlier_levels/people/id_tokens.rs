//! Feature level 4 signs all ID tokens with the applications' key. Lower levels record none.

use muster_log::{Account, Grant};

use crate::identity::accounts::{AccountRef, User};
use crate::level::Feature;
use crate::limits;
use crate::people::PeopleHandler;

impl PeopleHandler<'_> {
    pub(crate) fn record_id_token_at_level_4(&mut self, grant: &Grant) {
        if !self.entry.has(Feature::Accounts) {
            return;
        }
        let mut account = self.accounts().account_or_new(AccountRef::of_grant(grant));
        let mut tokens = self.application_tokens(&account, grant);

        // If there are too many clients to list, the token is recorded as if it were for a cluster.
        // A lock then withdraws the key anyway, so the times of earlier tokens are not needed.
        if tokens.len() > limits::ACCOUNT_CLIENTS_MAX
            || self.people().is_for_cluster(&grant.client_id, &grant.scopes)
        {
            tokens.clear();
            account.set_cluster_token(self.entry.time);
        }
        account.set_other_tokens(tokens);
        self.identity.sign_ins.accounts.set(account);
    }

    /// Includes every account that has used one of the user's addresses.
    pub(crate) fn accounts_with_tokens_at_level_4(&self, user: &User) -> Vec<&Account> {
        let may_name_user = |account: &&Account| {
            user.has_account(AccountRef::of_row(account))
                || account.addresses.iter().any(|address| user.has_email(&address.email))
        };
        self.identity.sign_ins.accounts.iter().filter(may_name_user).collect()
    }
}
