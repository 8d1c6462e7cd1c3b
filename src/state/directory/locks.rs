//! The locks that a connector owns, because its directory has removed an account. Agents treat such
//! a lock like any other, but it differs from an administrator's lock in two ways:
//!
//! - The lock ends when the user returns to the directory.
//! - The lock *yields* an address, which means frees it, when the directory has given that address
//!   to another account.
//!
//! An *account* is an identity at one connector. A *person*, or *user*, is the human behind one or
//! more accounts ([`User`]), but `lock.user` is a principal such as `user:ann@example.com`. A
//! *holder* of an address is an account that has logged in with it, verified, and has not passed it
//! on (see `identity::addresses`). The *owner* of the address is the person behind its holders.

use std::sync::Arc;

use muster_log::{Absence, AccountId, FleetEventKind, UserLock};

use super::AccountHandler;
use super::findings::is_absent;
use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::identity::accounts::{AccountRef, User};
use crate::identity::addresses::current_address;
use crate::level::Feature;
use crate::limits;
use crate::people::end_access::Scope;
use crate::texts::sanitized;

/// The connector as the author of locks, events and audit records.
pub(crate) fn connector_principal(id: &str) -> Principal {
    let name = sanitized(&format!("connector:{id}"), limits::PRINCIPAL_BYTES_MAX);
    Principal::TokenOwner(Arc::from(name))
}

impl AccountHandler<'_> {
    /// Locks one account and its addresses. An existing lock keeps its author. If no lock can be
    /// stored, the account's access at Muster still ends.
    pub(crate) fn lock_for_connector(&mut self, account: AccountRef<'_>, reason: &str) {
        // The empty list adds no names: the person has only the addresses of this account.
        let person = self.people().user_with(vec![account.to_id()], []);
        let names = person.names.clone();
        let Some(lock) = self.existing_or_new_lock(account, &person, reason) else {
            self.people_handler().end_access(Scope::DirectoryLock(&person));
            return;
        };
        self.people_handler().enforce_lock(lock, person);

        // The directory may already have given one of the addresses to somebody else.
        for name in &names {
            if self.has_present_holder(account.connector, name) {
                self.yield_address(account.connector, name);
            }
        }
    }

    /// Returns none if the table of locks is full, or if no address of the account is stored.
    fn existing_or_new_lock(
        &mut self,
        account: AccountRef<'_>,
        person: &User,
        reason: &str,
    ) -> Option<UserLock> {
        let email = &current_address(self.accounts().stored_account(account)?)?.email;
        let mut name = UserName::of_address(email).into_principal();
        // An address that now belongs to somebody else must not become the name of the lock.
        // The lock then gets a placeholder, such as `user:former/ann@example.com`.
        if !person.has_name(&name) {
            name = self.people().name_for_former_owner(email);
        }
        if let Some(existing) = self.people().lock_of_person(&name, person) {
            return Some(existing.clone());
        }

        let lock = self
            .people_handler()
            .new_lock(&name, person, &connector_principal(account.connector))
            .ok()?;
        Some(UserLock {
            connector_id: account.connector.to_owned(),
            reason: reason.to_owned(),
            ..lock
        })
    }

    /// Whether the principal `name` has the current address of an account that is still in the
    /// directory of this connector.
    pub(crate) fn has_present_holder(&self, connector: &str, name: &str) -> bool {
        let email = UserName::without_prefix(name);
        self.accounts().holders_of(email).iter().any(|holder| {
            let account = AccountRef::of_row(holder.account);
            let address = current_address(holder.account);
            // `is_absent` finds a removal that was carried out, and `pending_finding` finds a
            // removal that is still waiting.
            account.connector == connector
                && address.is_some_and(|address| UserName::are_same(&address.email, email))
                && !is_absent(holder.account)
                && self.directory_view().pending_finding(account).absence() == Absence::None
        })
    }

    /// Runs when an account has tried to log in with an address that a connector has locked. Unless
    /// that account is itself locked or deactivated, it is taken for the next owner of the address.
    pub(super) fn yield_address_to(&mut self, account: AccountRef<'_>, name: &str) {
        let email = UserName::without_prefix(name);
        if !self.management.locks.is_account_locked(account)
            && !self.directory_view().is_deactivated(account, email)
            && !self.may_be_reported_leaver(account, email)
        {
            self.yield_address(account.connector, name);
        }
    }

    /// A leaver who has never signed in has another account at the first login, which a lagging server
    /// may admit. Only the ID of the entry can show that it is somebody else.
    fn may_be_reported_leaver(&self, account: AccountRef<'_>, email: &str) -> bool {
        if self.is_id_of_active_scim_user(account) {
            return false;
        }
        self.accounts().holders_of(email).iter().any(|holder| {
            let entry_id = &holder.account.entry_id;
            holder.account.is_reported
                && is_absent(holder.account)
                && (entry_id.is_empty() || entry_id == account.user_id)
        })
    }

    /// Frees an address that only this connector has locked. The removed account stays locked.
    fn yield_address(&mut self, connector: &str, name: &str) {
        let mut locks = self.management.locks.of_address(name).peekable();
        if locks.peek().is_some() && locks.all(|lock| lock.connector_id == connector) {
            drop(locks);
            // After a failure the address stays locked, which is the safe outcome.
            drop(self.people_handler().release_address(name));
        }
    }

    /// Ends the locks that connectors have put on an account whose user has returned. An
    /// administrator's lock, which has no `connector_id`, stays.
    pub(crate) fn unlock_for_connector(&mut self, account: AccountRef<'_>) {
        for lock in self.management.locks.clone().of_account(account) {
            if lock.connector_id.is_empty() || self.is_absent_elsewhere(lock, account.connector) {
                continue;
            }
            // The lock stays for the other account, and yields the address at this one's next login.
            if self.entry.has(Feature::DirectoryCoverage) && self.has_absent_account(lock) {
                let mut rest = lock.clone();
                rest.accounts.retain(|id| AccountRef::of_id(id) != account);
                self.management.locks.set(rest);
                continue;
            }

            let author = connector_principal(account.connector);
            self.events.record_change(
                self.entry,
                FleetEventKind::UserUnlocked,
                &lock.user,
                &author,
            );
            self.people_handler().end_lock(lock.clone());
        }
    }

    fn has_absent_account(&self, lock: &UserLock) -> bool {
        lock.accounts
            .iter()
            .any(|id| self.accounts().stored_account(AccountRef::of_id(id)).is_some_and(is_absent))
    }

    /// Runs when the directory has given an account another address. A lock of the account then covers
    /// that address, too.
    pub(crate) fn add_addresses_to_lock(&mut self, account: AccountRef<'_>) {
        let lock = self.management.locks.of_account(account).next().cloned();
        if let Some(lock) = lock {
            let person = self.people().user_with(vec![account.to_id()], []);
            self.people_handler().enforce_lock(lock, person);
        }
    }

    /// Whether another connector has removed an account of this lock. A return to one directory
    /// must not undo the removal from another.
    fn is_absent_elsewhere(&self, lock: &UserLock, connector: &str) -> bool {
        let mut other_accounts = lock.accounts.iter().filter(|id| id.connector_id != connector);
        other_accounts
            .any(|id| self.accounts().stored_account(AccountRef::of_id(id)).is_some_and(is_absent))
    }

    /// Runs when an account has tried to log in with the locked address `user`. The account joins
    /// the lock only if it probably belongs to the locked person, who may have tokens under another
    /// address. For an administrator's lock, that is so in two cases:
    ///
    /// 1. The account has logged in before, and the lock has no account at the same connector.
    /// 2. The account is new, and the lock has no account at all.
    ///
    /// Any other account may belong to the next owner of the address. A connector's lock takes no
    /// account here, and may give the address up instead.
    pub(crate) fn extend_lock(&mut self, user: &str, account: AccountId) {
        if !self.entry.has(Feature::People) {
            return self.people_handler().extend_lock_at_level_4(user, account);
        }
        let Some(lock) = self.management.locks.of_address(user).next().cloned() else { return };
        if !lock.connector_id.is_empty() {
            return self.yield_address_to(AccountRef::of_id(&account), user);
        }
        // The account may belong to the next owner, who must only wait.
        if self.management.offboardings.active(user).is_some() {
            return;
        }

        let stored_account = self.accounts().stored_account(AccountRef::of_id(&account));
        let is_connector_new_to_lock =
            lock.accounts.iter().all(|locked| locked.connector_id != account.connector_id);

        let accounts = match stored_account {
            Some(stored_account) if is_connector_new_to_lock => {
                self.accounts().linked_accounts(vec![stored_account])
            }
            None if lock.accounts.is_empty() => vec![account],
            Some(_) | None => return,
        };
        let person = self.people().user_with(accounts, []);
        self.people_handler().enforce_lock(lock, person);
    }
}
