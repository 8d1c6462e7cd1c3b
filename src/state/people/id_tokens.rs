//! Which users may hold an ID token that a cluster accepts, and the withdrawal of its key.
//!
//! pachd accepts every unexpired ID token whose key is published. So the lock of a user must
//! withdraw that key, which also ends the ID tokens of other users. To do so only when needed, each
//! account records when it last got an ID token:
//!
//! - `cluster_key_token`: for a cluster, signed with the clusters' key.
//! - `other_tokens`: for each other client, signed with the applications' key. A cluster may
//!   *adopt* that client later, that is, begin to use it. It then accepts the earlier tokens too.

use std::collections::BTreeMap;

use muster_log::{Account, CodeRecord, Grant};

use super::cluster_clients::{PACHD_CALLBACK, audience};
use super::{People, PeopleHandler};
use crate::identity::accounts::{AccountRef, User};
use crate::identity::clients;
use crate::identity::keys::KeyUse;
use crate::level::Feature;
use crate::{LogTime, limits};

impl People<'_> {
    /// The key for the ID tokens of a grant.
    pub fn key_use(self, grant: &Grant) -> KeyUse {
        if !self.entry.has(Feature::ClusterKeys) {
            return KeyUse::Applications;
        }

        if self.is_for_cluster(&grant.client_id, &grant.scopes) {
            KeyUse::Clusters
        } else {
            KeyUse::Applications
        }
    }
}

impl PeopleHandler<'_> {
    /// Records the ID token for which a code is redeemed, if the user can get hold of it.
    pub(crate) fn record_redeemed_code(&mut self, code: &CodeRecord) {
        let Some(grant) = &code.grant else { return };
        if !self.entry.has(Feature::ClusterKeys) {
            return self.record_id_token_at_level_4(grant);
        }

        let is_public = self.identity.clients.get(&grant.client_id).is_some_and(clients::is_public);
        // In a login with a browser, pachd redeems the code with its secret, and keeps the token.
        let stays_at_pachd = code.redirect_uri.contains(PACHD_CALLBACK) && !is_public;
        if !stays_at_pachd {
            self.record_id_token(grant);
        }
    }

    /// Records in the account that an ID token of this grant is about to be signed.
    pub(crate) fn record_id_token(&mut self, grant: &Grant) {
        if !self.entry.has(Feature::ClusterKeys) {
            return self.record_id_token_at_level_4(grant);
        }
        let mut account = self.accounts().account_or_new(AccountRef::of_grant(grant));
        match self.people().key_use(grant) {
            KeyUse::Clusters => account.set_cluster_key_token(self.entry.time),
            KeyUse::Applications => self.record_application_token(&mut account, grant),
        }
        self.identity.sign_ins.accounts.set(account);
    }

    /// Records an ID token that the applications' key signs, for each client in its audience.
    fn record_application_token(&self, account: &mut Account, grant: &Grant) {
        // Beyond the limit, only the clients with the newest tokens are kept.
        let mut by_age = Vec::from_iter(self.application_tokens(account, grant));
        by_age.sort_by_key(|(_, issued)| *issued);
        account.set_other_tokens(by_age.into_iter().rev().take(limits::ACCOUNT_CLIENTS_MAX));
    }

    /// For each client, when the account got its last unexpired ID token, including that of `grant`.
    pub(crate) fn application_tokens(
        &self,
        account: &Account,
        grant: &Grant,
    ) -> BTreeMap<String, LogTime> {
        let earlier =
            account.other_tokens().filter(|(_, issued)| self.people().may_cluster_accept(*issued));
        let clients = audience(&grant.client_id, &grant.scopes);
        earlier.chain(clients.map(|client| (client.to_owned(), self.entry.time))).collect()
    }

    /// Withdraws each key that may have signed an unexpired ID token of the user for a cluster, and
    /// returns whether there was such a key. pachd fetches the published keys at each login, but
    /// never asks whether a token is revoked.
    pub(crate) fn withdraw_keys_of(&mut self, user: &User) -> bool {
        let mut has_withdrawn = false;
        for key_use in KeyUse::ALL {
            let accounts = if self.entry.has(Feature::People) {
                self.accounts().accounts_of(user)
            } else {
                self.accounts_with_tokens_at_level_4(user)
            };
            if self.people().may_have_signed_for(&accounts, key_use) {
                self.identity.keys_mut(key_use).withdraw(self.entry.time);
                has_withdrawn = true;
            }
        }
        has_withdrawn
    }
}

impl People<'_> {
    /// Whether a cluster may accept an ID token that the user with this principal has got.
    pub fn may_have_id_token(self, name: &str) -> bool {
        let accounts = self.accounts().accounts_of(&self.find_user(name));
        KeyUse::ALL.into_iter().any(|key_use| self.may_have_signed_for(&accounts, key_use))
    }

    fn may_have_signed_for(self, accounts: &[&Account], key_use: KeyUse) -> bool {
        let recorded =
            accounts.iter().map(|account| self.last_cluster_token(account, key_use)).max();
        let issued = self.identity.keys(key_use).last_published_use(recorded);
        issued.is_some_and(|issued| self.may_cluster_accept(issued))
    }

    /// When the account last got an ID token with this key that a cluster accepts. The
    /// applications' key has signed such a token only before an upgrade, or before a cluster
    /// adopted the client.
    fn last_cluster_token(self, account: &Account, key_use: KeyUse) -> LogTime {
        if key_use == KeyUse::Clusters {
            return account.cluster_key_token();
        }
        let adopted = account.other_tokens().filter(|(client, _)| self.is_for_cluster(client, &[]));
        adopted.map(|(_, issued)| issued).fold(account.cluster_token(), LogTime::max)
    }

    /// Whether an ID token issued at this time may still be valid at a cluster whose clock is
    /// behind.
    fn may_cluster_accept(self, issued: LogTime) -> bool {
        self.entry.time
            <= self.management.id_token_expiry(self.identity, issued) + limits::CLUSTER_CLOCK_MARGIN
    }
}
