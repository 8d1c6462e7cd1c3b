//! Pachyderm binds roles to an address, so its next owner, the *heir*, would inherit them. This decides whether a
//! login is that of an heir. Only `note_denied_heir` is a replicated rule.
//!
//! A new account with a known address is the same person, unless there is evidence that the earlier owner has gone:
//!
//! - A lock without a later login. A directory's lock counts only after a day, because directories are rebuilt.
//! - A move to another address.
//! - 90 days without a login.
//! - Another login name from the same source of IDs. Another provider has its own form of names.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_hooks::mutant;
use muster_log::command::Kind;
use muster_log::{Account, ChangeOffboarding, Offboarding, Person, ReleaseFromLock, UserLock};
use muster_system::saturating_cast;

use super::claims::other_names;
use crate::LogTime;
use crate::auth::user_name::UserName;
use crate::directory::findings::is_absent;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::{has_given_up, held_addresses, last_login};
use crate::management::locks::was_locked;
use crate::people::{People, PeopleHandler};

/// A directory is rebuilt, and an account recreated, within this time.
const RETURN_TIME_MAX: Duration = Duration::from_hours(24);
const SILENCE_MAX: Duration = Duration::from_hours(90 * 24);

/// The agent of an older reading is away, so the cluster may have granted anything since.
const READING_AGE_MAX: Duration = Duration::from_hours(3);

/// Administrators are reminded of a denied login for this long.
const DENIAL_SHOWN: Duration = Duration::from_hours(7 * 24);

/// An account that comes with a verified address.
#[derive(Clone, Debug)]
pub struct Claimant<'a> {
    pub account: AccountRef<'a>,
    pub email: &'a str,
    pub names: Vec<String>,
    /// A digest of the settings that decide which ID its connector gives a person.
    pub id_source: &'a str,
}

impl<'a> Claimant<'a> {
    pub fn of_login(connector: &'a str, id_source: &'a str, person: &'a Person) -> Claimant<'a> {
        let account = AccountRef::new(connector, Some(person));
        Claimant { account, email: &person.email, names: other_names(person), id_source }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum AddressClaim {
    /// The login goes on, and a lock may refuse it.
    Undisputed,
    /// A lock of the address refuses an account that may be an heir's, so administrators are told.
    Locked,
    /// An heir must wait, and administrators are told.
    Denied,
    /// An heir gets the address by this command.
    HandedOver(Box<Kind>),
}

impl<'a> People<'a> {
    pub fn judge_claim(self, claimant: &Claimant<'_>, now: LogTime) -> AddressClaim {
        let user = UserName::of_address(claimant.email).into_principal();
        let locks = self.management.locks();
        if locks.is_account_locked(claimant.account) {
            return AddressClaim::Undisputed;
        }
        if let Some(offboarding) = self.management.offboardings.active(&user) {
            return self.judge_after_offboarding(claimant, offboarding);
        }

        let holders = self.accounts().holders_of(claimant.email);
        let holders: Vec<&Account> = holders.iter().map(|holder| holder.account).collect();
        if holders.iter().any(|holder| AccountRef::of_row(holder) == claimant.account) {
            return AddressClaim::Undisputed;
        }
        let never_yields = |lock: &UserLock| lock.connector_id != claimant.account.connector;
        if locks.of_address(&user).any(never_yields) {
            let is_new = self.accounts().stored_account(claimant.account).is_none();
            return if is_new && !holders.is_empty() {
                AddressClaim::Locked
            } else {
                AddressClaim::Undisputed
            };
        }
        if self.management.is_being_withdrawn(&user) {
            return AddressClaim::Denied;
        }
        if !self.has_owner_gone(&holders, claimant, now) {
            return AddressClaim::Undisputed;
        }

        if self.may_have_roles(claimant.email, now) {
            return AddressClaim::Denied;
        }
        // The state itself hands the address over after a move, and from a directory's lock.
        if locks.is_locked(&user) || !self.accounts().is_current(claimant.email) {
            return AddressClaim::Undisputed;
        }
        AddressClaim::HandedOver(Box::new(ReleaseFromLock { user, account: String::new() }.into()))
    }

    fn judge_after_offboarding(
        self,
        claimant: &Claimant<'_>,
        offboarding: &Offboarding,
    ) -> AddressClaim {
        let user = &offboarding.user;
        let locks: Vec<&UserLock> = self.management.locks().of_address(user).collect();
        let earlier = || offboarding.accounts.iter().map(AccountRef::of_id);
        if !locks.is_empty() && earlier().any(|account| account == claimant.account) {
            return AddressClaim::Undisputed;
        }
        if self.management.is_being_withdrawn(user) || self.has_roles(claimant.email) {
            return AddressClaim::Denied;
        }
        // The directory that has removed the leaver knows whether this is another entry.
        if !locks.is_empty() && locks.iter().all(|it| it.connector_id == claimant.account.connector)
        {
            return AddressClaim::Undisputed;
        }

        // A provider may still admit a leaver, also with a new account.
        let mut accounts = earlier().filter_map(|key| self.accounts().stored_account(key));
        let may_be_leaver = offboarding.accounts.is_empty()
            || accounts.any(|account| shares_name(account, claimant));
        if !locks.is_empty() && may_be_leaver && !offboarding.awaits_heir {
            return AddressClaim::Denied;
        }
        let end =
            ChangeOffboarding { user: user.clone(), ends: true, ..ChangeOffboarding::default() };
        AddressClaim::HandedOver(Box::new(end.into()))
    }

    fn has_owner_gone(self, holders: &[&Account], claimant: &Claimant<'_>, now: LogTime) -> bool {
        let was_removed = |account: &&Account| {
            let removal = account.last_removal.as_ref();
            is_absent(account) && removal.is_some_and(|it| now - it.removed() > RETURN_TIME_MAX)
        };
        // Only a cluster knows a reported account, so it has neither a login nor a name.
        let signed_in = holders.iter().copied().filter(|account| !account.is_reported);
        let Some(newest) = signed_in.clone().max_by_key(|account| last_login(account)) else {
            return holders.iter().any(was_removed);
        };

        let user = UserName::of_address(claimant.email).into_principal();
        let was_locked_by_hand = self.management.locks().get(&user).is_some_and(|lock| {
            let is_by_hand = was_locked(lock) && !lock.is_sign_out && lock.connector_id.is_empty();
            is_by_hand && lock.locked() > last_login(newest)
        });
        let comparable: Vec<&Account> = signed_in
            .filter(|it| !it.other_names.is_empty() && self.has_same_id_source(it, claimant))
            .collect();
        let has_other_name = !claimant.names.is_empty()
            && !comparable.is_empty()
            && !comparable.iter().any(|account| shares_name(account, claimant));

        was_removed(&newest)
            || was_locked_by_hand
            || has_given_up(newest, claimant.email)
            || now - last_login(newest) > SILENCE_MAX
            || has_other_name
    }

    fn has_same_id_source(self, earlier: &Account, claimant: &Claimant<'_>) -> bool {
        let connector = claimant.account.connector;
        if AccountRef::of_row(earlier).connector != connector {
            return false;
        }
        if !earlier.id_source.is_empty() {
            return earlier.id_source == claimant.id_source || mutant!(NewIssuerIsEvidence);
        }
        // The account is from before `Feature::IdSources`, so any change of the connector may have been one.
        self.identity
            .connectors()
            .get(connector)
            .is_some_and(|it| it.version == earlier.connector_version)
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
        let held = self.identity.sign_ins.accounts.iter().flat_map(held_addresses);
        let held = held.filter(|it| is_recent(it.heir_denied_us, now)).map(|it| it.email.as_str());
        let released = self
            .management
            .offboardings
            .all_active()
            .filter(|it| is_recent(it.heir_denied_us, now));
        let released = released.map(|it| UserName::without_prefix(&it.user));
        held.chain(released).filter(|email| self.would_deny_heir(email, now)).collect()
    }

    fn would_deny_heir(self, email: &str, now: LogTime) -> bool {
        let user = UserName::of_address(email).into_principal();
        if self.management.is_being_withdrawn(&user) {
            return true;
        }
        if let Some(offboarding) = self.management.offboardings.active(&user) {
            let may_be_leaver =
                self.management.locks().is_locked(&user) && !offboarding.awaits_heir;
            return may_be_leaver || self.has_roles(email);
        }
        self.management.locks().is_locked(&user) || self.may_have_roles(email, now)
    }

    /// Whether somebody was lately denied this address, whose owner has not signed in since.
    pub fn has_denied_heir(self, user: &str, now: LogTime) -> bool {
        let holders = self.accounts().holders_of(UserName::without_prefix(user));
        let offboarding = self.management.offboardings.active(user);
        offboarding.is_some_and(|it| is_recent(it.heir_denied_us, now))
            || (!holders.is_empty()
                && holders.iter().all(|it| is_recent(it.address.heir_denied_us, now)))
    }

    /// The last owner can have created a project after an agent has read its cluster.
    fn may_have_roles(self, email: &str, now: LogTime) -> bool {
        let user = UserName::of_address(email).into_principal();
        let holders = self.accounts().holders_of(email);
        let logins = holders.iter().filter_map(|holder| holder.account.claimed());
        let locks = self.management.locks().of_address(&user).map(UserLock::locked);
        let Some(last_active) = logins.chain(locks).max() else { return self.has_roles(email) };

        let reports = self.management.clusters().iter().filter_map(|row| row.report.as_ref());
        let mut readings =
            reports.filter_map(|report| report.observation.as_ref()?.access.as_ref());
        let since = last_active
            .as_seconds()
            .max(now.as_seconds().saturating_sub(READING_AGE_MAX.as_secs()));
        readings.any(|it| it.read_at < saturating_cast::<i64>(since)) || self.has_roles(email)
    }

    /// Whether Muster, a policy or a managed cluster gives a role to this address, in any spelling.
    pub fn has_roles(self, email: &str) -> bool {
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
        let user = UserName::of_address(email).into_principal();
        let now_us = self.entry.time.as_micros();
        self.management.offboardings.modify(&user, |it| it.heir_denied_us = now_us);

        let holders = self.accounts().holders_of(email);
        let accounts: Vec<Account> = holders.iter().map(|it| it.account.clone()).collect();
        for mut account in accounts {
            for address in
                account.addresses.iter_mut().filter(|it| UserName::are_same(&it.email, email))
            {
                address.heir_denied_us = now_us;
            }
            self.identity.sign_ins.accounts.set(account);
        }
    }
}

fn is_recent(denied_us: u64, now: LogTime) -> bool {
    denied_us > 0 && now - LogTime::from_micros(denied_us) < DENIAL_SHOWN
}

fn shares_name(earlier: &Account, claimant: &Claimant<'_>) -> bool {
    earlier
        .other_names
        .iter()
        .any(|old| claimant.names.iter().any(|new| UserName::are_same(old, new)))
}
