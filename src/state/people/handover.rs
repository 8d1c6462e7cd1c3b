//! Takes an address from its earlier owner when somebody else has got it.
//! [`crate::identity::addresses`] explains the terms.

use muster_log::{Account, AccountAddress, AccountId};

use super::PeopleHandler;
use crate::auth::user_name::UserName;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::{Holder, current_address, has_given_up};
use crate::level::Feature;
use crate::{LogTime, limits};

impl PeopleHandler<'_> {
    /// Takes an address from the holders who have passed it on. Returns the last use of the address
    /// by such a holder, or none if the address has no new owner.
    fn take_from_earlier_holders(&mut self, email: &str) -> Option<AccountAddress> {
        let holders = self.accounts().holders_of(email);
        let earlier = earlier_holders(&holders);
        let last_use = last_use(&earlier)?;
        let handover = handover_time(&holders, &earlier)?;

        // The earlier owner may have further accounts, which have not logged in since the move. So
        // the address is taken from every account that last used it before the new owner came.
        let mut accounts = Vec::new();
        for holder in &holders {
            if holder.address.seen() < handover {
                accounts.push(AccountRef::of_row(holder.account).to_id());
            }
        }
        self.take_address(&accounts, email);
        Some(last_use)
    }

    /// If an address has a new owner, ends the tokens that the earlier owner has under that
    /// address. These tokens would have the new owner's roles, and no lock of the earlier owner
    /// would end them.
    pub(crate) fn hand_over_address(&mut self, email: &str) {
        let Some(last_use) = self.take_from_earlier_holders(email) else { return };
        let tokens_expire = last_use.seen() + limits::CLUSTER_SESSION_LIFETIME;
        if self.entry.time > tokens_expire {
            return;
        }

        let name = UserName::of_address(&last_use.email).into_principal();
        self.auth.tokens.revoke_subject(&name, self.entry.index, limits::DELETED_PER_ENTRY_MAX);
        self.sign_out_of_clusters(&name, last_use.seen(), "the address has a new owner");
    }

    /// Stores an account. If it has moved to another address, the tokens of the previous one end, because they
    /// would keep its roles for weeks.
    pub(crate) fn set_account(&mut self, account: Account) {
        let stored = self.accounts().stored_account(AccountRef::of_row(&account));
        let previous =
            stored.and_then(current_address).filter(|it| it.is_verified && !it.is_passed_on);
        let previous = previous.filter(|it| has_given_up(&account, &it.email)).cloned();
        let connector = AccountRef::of_row(&account).connector.to_owned();
        self.identity.sign_ins.accounts.set(account);

        if !self.entry.has(Feature::RoleWithdrawals) {
            return;
        }
        let Some(previous) = previous else { return };
        let holders = self.accounts().holders_of(&previous.email);
        // After a change of the provider, the person's earlier account keeps the address, but is not used.
        let is_replaced = |holder: &Holder<'_>| {
            self.entry.has(Feature::IdSources)
                && AccountRef::of_row(holder.account).connector == connector
                && holder.address.seen() <= previous.seen()
        };
        if holders.iter().all(|it| has_given_up(it.account, &previous.email) || is_replaced(it)) {
            let name = UserName::of_address(&previous.email).into_principal();
            self.auth.tokens.revoke_subject(&name, self.entry.index, limits::DELETED_PER_ENTRY_MAX);
            self.sign_out_of_clusters(&name, self.entry.time, "the user has a new address");
        }
    }

    /// Takes an address from the accounts of one person. The address no longer shows that these
    /// accounts belong together, so they get links to each other.
    pub(crate) fn take_address(&mut self, accounts: &[AccountId], email: &str) {
        for id in accounts {
            let Some(mut account) = self.accounts().stored_account(AccountRef::of_id(id)).cloned()
            else {
                continue;
            };
            for address in &mut account.addresses {
                if UserName::are_same(&address.email, email) {
                    address.is_passed_on = true;
                }
            }
            account.other_names.retain(|name| !UserName::are_same(name, email));

            // Accounts of the same connector get no link, because they may be two different people
            // who had the address one after the other.
            for other in accounts.iter().filter(|other| other.connector_id != id.connector_id) {
                if !account.linked.contains(other)
                    && account.linked.len() < limits::LOCK_ACCOUNTS_MAX
                {
                    account.linked.push(other.clone());
                }
            }
            self.identity.sign_ins.accounts.set(account);
        }
    }
}

/// The holders who have passed the address on to another one.
fn earlier_holders<'a>(holders: &[Holder<'a>]) -> Vec<Holder<'a>> {
    let mut earlier = Vec::new();
    for holder in holders {
        if holders.iter().any(|other| holder.has_passed_to(*other)) {
            earlier.push(*holder);
        }
    }
    earlier
}

fn last_use(holders: &[Holder<'_>]) -> Option<AccountAddress> {
    let latest = holders.iter().max_by_key(|holder| holder.address.seen())?;
    Some(latest.address.clone())
}

/// When the new owner first used the address. That is a holder to whom all `earlier` ones have
/// passed it.
fn handover_time(holders: &[Holder<'_>], earlier: &[Holder<'_>]) -> Option<LogTime> {
    let mut first_uses = Vec::new();
    for candidate in holders {
        if earlier.iter().all(|holder| holder.has_passed_to(*candidate)) {
            first_uses.push(candidate.address.first_seen());
        }
    }
    first_uses.into_iter().min()
}
