//! Which users may hold an ID token that a cluster accepts, and the withdrawal of its key.

use muster_log::{Account, CodeRecord, Grant};

use super::accounts::AccountRef;
use super::cluster_clients::{PACHD_CALLBACK, audience};
use super::keys::KeyUse;
use super::user::User;
use crate::level::Feature;
use crate::{LogTime, State, limits};

impl State {
    /// The key for the ID tokens of a grant.
    pub fn key_use(&self, grant: &Grant) -> KeyUse {
        if self.has(Feature::ClusterKeys) && self.is_for_cluster(&grant.client_id, &grant.scopes) {
            return KeyUse::Clusters;
        }
        KeyUse::Applications
    }

    /// Records the ID token for which a code is redeemed, if the user can get hold of it.
    pub(super) fn record_redeemed_code(&mut self, code: &CodeRecord) {
        let Some(grant) = &code.grant else { return };
        let client = self.identity.clients.get(&grant.client_id);
        let is_public =
            client.and_then(|client| client.settings.as_ref()).is_some_and(|it| it.is_public);
        // In a login with a browser, pachd redeems the code with its secret, and keeps the token.
        let stays_at_pachd = code.redirect_uri.contains(PACHD_CALLBACK) && !is_public;
        if !(stays_at_pachd && self.has(Feature::ClusterKeys)) {
            self.record_id_token(grant);
        }
    }

    /// Runs before an ID token of this grant is signed.
    pub(super) fn record_id_token(&mut self, grant: &Grant) {
        if !self.has(Feature::Accounts) {
            return;
        }
        let mut account = self.account(AccountRef::of_grant(grant));
        match self.key_use(grant) {
            KeyUse::Clusters => account.cluster_key_token_us = self.time.0,
            KeyUse::Applications => self.record_application_token(&mut account, grant),
        }
        self.identity.sign_ins.accounts.set(account);
    }

    /// The clients are remembered, because a cluster may adopt one of them later.
    fn record_application_token(&self, account: &mut Account, grant: &Grant) {
        let tokens = &mut account.other_tokens_us;
        tokens.retain(|_, issued| self.may_cluster_accept(LogTime(*issued)));
        let clients = audience(&grant.client_id, &grant.scopes);
        tokens.extend(clients.map(|client| (client.to_owned(), self.time.0)));

        if self.has(Feature::ClusterKeys) {
            let mut by_age: Vec<(String, u64)> = std::mem::take(tokens).into_iter().collect();
            by_age.sort_by_key(|(_, issued)| *issued);
            tokens.extend(by_age.into_iter().rev().take(limits::ACCOUNT_CLIENTS_MAX));
        } else if tokens.len() > limits::ACCOUNT_CLIENTS_MAX
            || self.is_for_cluster(&grant.client_id, &grant.scopes)
        {
            tokens.clear();
            account.cluster_token_us = self.time.0;
        }
    }

    /// Withdraws each key that may have signed an unexpired ID token of the user for a cluster. pachd
    /// fetches the keys at each login, and asks nothing else. Returns whether there was such a key.
    pub(super) fn withdraw_keys_of(&mut self, user: &User) -> bool {
        let mut has_withdrawn = false;
        for key_use in KeyUse::ALL {
            let accounts = self.accounts_with_tokens_of(user).into_iter();
            let recorded = accounts.map(|account| self.last_cluster_token(account, key_use)).max();
            let issued = self.identity.keys(key_use).last_published_use(recorded);
            if issued.is_some_and(|issued| self.may_cluster_accept(issued)) {
                self.identity.keys_mut(key_use).withdraw(self.time);
                has_withdrawn = true;
            }
        }
        has_withdrawn
    }

    fn accounts_with_tokens_of(&self, user: &User) -> Vec<&Account> {
        if self.has(Feature::People) {
            return self.accounts_of(user);
        }
        let is_own = |account: &&Account| {
            user.has_account(AccountRef::of_row(account))
                || account.addresses.iter().any(|address| user.has_email(&address.email))
        };
        self.identity.sign_ins.accounts.iter().filter(is_own).collect()
    }

    /// The applications' key has signed for a cluster only before an upgrade, or before a cluster
    /// adopted the client.
    fn last_cluster_token(&self, account: &Account, key_use: KeyUse) -> LogTime {
        if key_use == KeyUse::Clusters {
            return LogTime(account.cluster_key_token_us);
        }
        let adopted =
            account.other_tokens_us.iter().filter(|(client, _)| self.is_for_cluster(client, &[]));
        LogTime(adopted.map(|(_, issued)| *issued).fold(account.cluster_token_us, u64::max))
    }

    /// Whether an ID token of this time may not have expired by the clock of a cluster.
    fn may_cluster_accept(&self, issued: LogTime) -> bool {
        self.time <= self.id_token_expiry(issued).plus_seconds(limits::CLUSTER_CLOCK_MARGIN_SECONDS)
    }
}
