//! The locks that a connector owns, because its directory has removed an account. Agents treat them
//! like any lock. They end when the user returns, and they yield an address to its next owner.

use std::sync::Arc;

use muster_log::{Absence, FleetEventKind, UserLock};
use muster_text::case;

use crate::audit::command_records::sanitized;
use crate::auth::principal::{Principal, USER_PREFIX};
use crate::directory::findings::is_absent;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::current_address;
use crate::identity::end_access::Scope;
use crate::identity::user::User;
use crate::{State, limits};

/// The connector as the author of locks, events and audit records.
pub(crate) fn connector_principal(id: &str) -> Principal {
    let name = sanitized(&format!("connector:{id}"), limits::PRINCIPAL_BYTES_MAX);
    Principal::TokenOwner(Arc::from(name))
}

impl State {
    /// Locks one account and its addresses. A lock that exists keeps its owner.
    pub(crate) fn lock_for_connector(&mut self, key: AccountRef<'_>, reason: &str) {
        let person = self.user_with(vec![key.to_id()], []);
        let names = person.names.clone();
        let Some(lock) = self.existing_or_new_lock(key, &person, reason) else {
            self.end_access(Scope::Lock(&person));
            return;
        };
        self.enforce(lock, person);

        for name in &names {
            if self.has_present_holder(key.connector, name) {
                self.yield_address(key.connector, name);
            }
        }
    }

    /// None if the table of locks is full.
    fn existing_or_new_lock(
        &mut self,
        key: AccountRef<'_>,
        person: &User,
        reason: &str,
    ) -> Option<UserLock> {
        let email = &current_address(self.stored_account(key)?)?.email;
        let mut name = format!("{USER_PREFIX}{email}");
        if !person.has_name(&name) {
            name = self.name_for_former_owner(email);
        }
        if let Some(existing) = self.lock_of_person(&name, person) {
            return Some(existing.clone());
        }

        let lock = self.new_lock(&name, person, &connector_principal(key.connector)).ok()?;
        Some(UserLock { connector_id: key.connector.to_owned(), reason: reason.to_owned(), ..lock })
    }

    /// Whether an account that is still in this directory signs in with the address.
    fn has_present_holder(&self, connector: &str, name: &str) -> bool {
        let email = name.trim_start_matches(USER_PREFIX);
        self.holders_of(email).iter().any(|holder| {
            let key = AccountRef::of_row(holder.account);
            key.connector == connector
                && current_address(holder.account).is_some_and(|it| case::is_same(&it.email, email))
                && !is_absent(holder.account)
                && self.pending_finding(key).absence() == Absence::None
        })
    }

    /// An account has shown a locked address. Its directory has then given the address to it.
    pub(super) fn yield_address_to(&mut self, account: AccountRef<'_>, name: &str) {
        let email = name.trim_start_matches(USER_PREFIX);
        if !self.management.locks.is_account_locked(account) && !self.is_deactivated(account, email)
        {
            self.yield_address(account.connector, name);
        }
    }

    /// Frees an address that only this connector has locked. The removed account stays locked.
    fn yield_address(&mut self, connector: &str, name: &str) {
        if self.management.locks.of_address(name).all(|lock| lock.connector_id == connector) {
            // After a failure the address stays locked, which is the safe outcome.
            drop(self.release_address(name));
        }
    }

    pub(crate) fn unlock_for_connector(&mut self, key: AccountRef<'_>) {
        for lock in self.management.locks.clone().of_account(key) {
            if lock.connector_id.is_empty() || self.is_absent_elsewhere(lock, key.connector) {
                continue;
            }
            let author = connector_principal(key.connector);
            self.record_change(FleetEventKind::UserUnlocked, &lock.user, &author);
            self.publish_lock(UserLock {
                is_unlocked: true,
                unlocked_us: self.time.0,
                ..lock.clone()
            });
        }
    }

    /// One directory must not undo the removal by another one.
    fn is_absent_elsewhere(&self, lock: &UserLock, connector: &str) -> bool {
        let mut others = lock.accounts.iter().filter(|id| id.connector_id != connector);
        others.any(|id| self.stored_account(AccountRef::of_id(id)).is_some_and(is_absent))
    }
}
