//! Feature level 4 signs all ID tokens with the applications' key. Lower levels record none.

use muster_log::{Account, Grant};

use crate::{State, limits};

impl State {
    pub(crate) fn record_token_at_level_4(&self, account: &mut Account, grant: &Grant) {
        let mut tokens = self.application_tokens(account, grant);

        // If there are too many clients to list, the token is recorded as if it were for a cluster.
        // A lock then withdraws the key anyway, so the times of earlier tokens are not needed.
        if tokens.len() > limits::ACCOUNT_CLIENTS_MAX
            || self.is_for_cluster(&grant.client_id, &grant.scopes)
        {
            tokens.clear();
            account.set_cluster_token(self.time);
        }
        account.set_other_tokens(tokens);
    }
}
