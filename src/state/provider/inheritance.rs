//! Pachyderm binds roles to an address, so its next owner would inherit them.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_log::UserLock;
use muster_log::{Account, Person};
use muster_system::saturating_cast;

use super::claims::other_names;
use crate::LogTime;
use crate::auth::user_name::UserName;
use crate::directory::findings::is_absent;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::{has_given_up, held_addresses};
use crate::people::{People, PeopleHandler};

/// A directory is rebuilt, and an account recreated, within this time.
const RETURN_TIME_MAX: Duration = Duration::from_hours(24);

/// Administrators are reminded of a denied login for this long.
const DENIAL_SHOWN: Duration = Duration::from_hours(7 * 24);

impl<'a> People<'a> {
    /// Whether this login is the first one of another person with an address that has roles.
    pub fn would_inherit_roles(self, connector: &str, person: &Person, now: LogTime) -> bool {
        let account = AccountRef::new(connector, Some(person));
        self.would_inherit(account, &person.email, &other_names(person), now)
    }

    /// As `would_inherit_roles`, for an account with these login names.
    pub fn would_inherit(
        self,
        account: AccountRef<'_>,
        email: &str,
        names: &[String],
        now: LogTime,
    ) -> bool {
        let holders = self.accounts().holders_of(email);
        if holders.iter().any(|holder| AccountRef::of_row(holder.account) == account) {
            return false;
        }

        // At another connector, it is the same person who has moved to another provider.
        let mut earlier = holders.iter().map(|holder| holder.account);
        let has_other_owner = earlier.any(|it| {
            AccountRef::of_row(it).connector == account.connector
                && is_other_person(it, email, names, now)
        });
        let user = UserName::of_address(email).into_principal();
        (has_other_owner && self.may_have_roles(email))
            || (self.management.is_being_withdrawn(&user) && self.has_roles(email))
    }

    /// Whether a refusal of this account would make a directory's lock give up an address that has roles.
    pub fn would_free_roles(self, account: AccountRef<'_>, email: &str) -> bool {
        let user = UserName::of_address(email).into_principal();
        let holders = self.accounts().holders_of(email);
        self.management.locks().of_address(&user).any(|lock| !lock.connector_id.is_empty())
            && holders.iter().all(|holder| AccountRef::of_row(holder.account) != account)
            && self.has_roles(email)
    }

    /// The addresses whose next owners were denied lately, and would still be.
    pub fn addresses_with_denied_heirs(self, now: LogTime) -> BTreeSet<&'a str> {
        let addresses = self.identity.sign_ins.accounts.iter().flat_map(held_addresses);
        let denied = addresses.filter(|it| {
            it.heir_denied_us > 0 && now - LogTime::from_micros(it.heir_denied_us) < DENIAL_SHOWN
        });
        denied.map(|it| it.email.as_str()).filter(|email| self.may_have_roles(email)).collect()
    }

    /// The last owner can have created a project after an agent has read its cluster.
    fn may_have_roles(self, email: &str) -> bool {
        let user = UserName::of_address(email).into_principal();
        let holders = self.accounts().holders_of(email);
        let logins = holders.iter().filter_map(|holder| holder.account.claimed());
        let locks = self.management.locks().of_address(&user).map(UserLock::locked);
        let Some(last_active) = logins.chain(locks).max() else { return self.has_roles(email) };

        let reports = self.management.clusters().iter().filter_map(|row| row.report.as_ref());
        let mut readings =
            reports.filter_map(|report| report.observation.as_ref()?.access.as_ref());
        readings.any(|it| it.read_at < saturating_cast::<i64>(last_active.as_seconds()))
            || self.has_roles(email)
    }

    /// Whether Muster, a policy or a managed cluster gives a role to this address, in any spelling.
    fn has_roles(self, email: &str) -> bool {
        let user = UserName::of_address(email).into_principal();
        let is_user = |principal: &str| UserName::are_same(principal, &user);
        let mut at_muster = self.auth.bindings().iter().flat_map(|(_, binding)| binding.keys());
        let policies = self.management.policies().iter();
        let mut in_policies = policies.flat_map(|policy| &policy.definition.principals);
        if at_muster.any(|it| is_user(it)) || in_policies.any(|it| is_user(it)) {
            return true;
        }

        let names = BTreeSet::from([UserName::folded(&user)]);
        let clusters = self.management.clusters().iter();
        let reports = clusters.filter_map(|it| self.management.access_reports().get(&it.id));
        let bindings = reports.flat_map(|report| report.excerpt(&names, &[]).bindings);
        bindings.flat_map(|it| it.entries).any(|it| is_user(&it.principal) && !it.direct.is_empty())
    }
}

impl PeopleHandler<'_> {
    pub(super) fn note_denied_heir(&mut self, email: &str) {
        let holders = self.accounts().holders_of(email);
        let accounts: Vec<Account> = holders.iter().map(|it| it.account.clone()).collect();
        for mut account in accounts {
            for address in
                account.addresses.iter_mut().filter(|it| UserName::are_same(&it.email, email))
            {
                address.heir_denied_us = self.entry.time.as_micros();
            }
            self.identity.sign_ins.accounts.set(account);
        }
    }
}

fn is_other_person(earlier: &Account, email: &str, names: &[String], now: LogTime) -> bool {
    let removal = earlier.last_removal.as_ref().filter(|_| is_absent(earlier));
    if removal.is_some_and(|removal| now - removal.removed() > RETURN_TIME_MAX) {
        return true;
    }
    // Only a cluster knows such an account, so it has no login name.
    if earlier.is_reported {
        return false;
    }

    let is_shared = |old: &String| names.iter().any(|new| UserName::are_same(old, new));
    let has_other_name = !names.is_empty()
        && !earlier.other_names.is_empty()
        && !earlier.other_names.iter().any(is_shared);
    has_given_up(earlier, email) || has_other_name
}
