//! The rules for locks and groups below feature level 5 (`Feature::People`), and the migration of
//! locks to that level. Replicas apply these rules until all of them are upgraded. The rules from
//! level 5 on are in `locking.rs` and `derived_groups.rs`.
//!
//! [`super::locks`] explains the terms.

use muster_log::{
    AccountId, FleetEventKind, Grant, KnownUser, LockApplied, LockUser, Rejection, UserLock,
};

use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::identity::accounts::{AccountRef, User};
use crate::identity::grants::user_of;
use crate::level::Feature;
use crate::management::policies::is_mistyped_user;
use crate::management::{Management, sorted_distinct};
use crate::people::PeopleHandler;
use crate::people::end_access::Scope;
use crate::provider::claims::ClaimsSource;
use crate::rejection::invalid;
use crate::{LogTime, State, limits};

impl Management {
    /// To a cluster, each spelling of an address is another user. A login gives its `groups` only to
    /// its own spelling, and the other spellings lose the groups that the login lacks.
    fn reduce_groups_of_other_spellings(&mut self, name: &str, groups: &[String], now: LogTime) {
        let outdated_users: Vec<KnownUser> = self
            .users
            .spellings(name)
            .into_iter()
            .filter(|user| user.user != name)
            .filter(|user| user.groups.iter().any(|group| !groups.contains(group)))
            .cloned()
            .collect();

        for mut user in outdated_users {
            user.groups.retain(|group| groups.contains(group));
            user.revision = self.next_revision(now);
            self.users.set(user);
        }
    }
}

impl PeopleHandler<'_> {
    /// Records a login or a refresh. The groups of the grant count only if the connector
    /// was asked for them just now. Otherwise they come from an earlier login, and could undo a
    /// later change.
    pub(crate) fn record_user_at_level_4(&mut self, grant: &Grant, source: ClaimsSource) {
        let Some(person) = &grant.person else { return };
        if person.email.is_empty() {
            return;
        }
        if !self.entry.has(Feature::CentralManagement) || self.entry.has(Feature::People) {
            return;
        }

        // A login with an unverified address must not decide about the groups of its owner.
        let has_trusted_groups = source == ClaimsSource::Provider
            && person.email_verified
            && grant.scopes.iter().any(|scope| scope == "groups");

        let management = &mut *self.management;
        let mut user = management.users.get_or_new(&user_of(grant));
        user.set_seen(self.entry.time);
        if has_trusted_groups {
            let groups = sorted_distinct(&person.groups);
            let were_groups_known = user.groups_seen().is_some();
            if were_groups_known && user.groups != groups {
                user.revision = management.next_revision(self.entry.time);
            }
            management.reduce_groups_of_other_spellings(&user.user, &groups, self.entry.time);
            user.groups = groups;
            user.set_groups_seen(self.entry.time);
        }
        management.users.set(user);
    }

    /// Extends the active lock of `user` to any account that has tried to log in with that address,
    /// and to the other addresses of that account.
    pub(crate) fn extend_lock_at_level_4(&mut self, user: &str, account: AccountId) {
        let Some(lock) = self.management.locks.get(user) else { return };
        let is_full = lock.accounts.len() >= limits::LOCK_ACCOUNTS_MAX;
        if lock.is_unlocked || is_full || lock.accounts.contains(&account) {
            return;
        }

        let mut lock = lock.clone();
        lock.accounts.push(account);
        self.management.locks.set(lock.clone());

        let mut person = self.people().find_user(user);
        self.end_access(Scope::Lock(&person));

        person.names.retain(|name| *name != lock.user && !lock.spellings.contains(name));
        lock.spellings.extend(person.names);
        lock.spellings.truncate(limits::LOCK_SPELLINGS_MAX);
        lock.set_id_tokens_ended(self.entry.time);
        lock.revision = self.management.next_revision(self.entry.time);
        self.management.locks.set(lock);
    }

    /// Migrates the active locks when the group gets `Feature::People`. From then on, Muster itself
    /// refuses all spellings of a lock, so their tokens are revoked here. An address with which
    /// somebody else has logged in since the lock began is taken out of the lock.
    pub(crate) fn complete_locks(&mut self) {
        for old_lock in self.management.locks.clone().active() {
            let mut lock = UserLock { blocks_spellings: true, ..old_lock.clone() };
            lock.spellings.retain(|name| !self.has_new_owner(name, old_lock));
            if lock.spellings != old_lock.spellings {
                lock.revision = self.management.next_revision(self.entry.time);
            }
            self.management.locks.set(lock);
        }

        let locked_names =
            self.auth.tokens.subjects().filter(|name| self.management.locks.is_locked(name));
        for name in locked_names.map(str::to_owned).collect::<Vec<_>>() {
            self.auth.tokens.revoke_subject(&name, self.entry.index, limits::DELETED_PER_ENTRY_MAX);
        }
    }

    /// Whether an account outside the lock has logged in with this address since the lock began.
    fn has_new_owner(&self, name: &str, lock: &UserLock) -> bool {
        let holders = self.accounts().holders_of(UserName::without_prefix(name));
        holders.iter().any(|holder| {
            holder.address.seen() > lock.locked()
                && !lock.accounts.contains(&AccountRef::of_row(holder.account).to_id())
        })
    }
}

/// Executes `LockUser`. At level 3, a lock covers only the spellings of one address. At level 4
/// (`Feature::Accounts`), it also covers the accounts that have used the address.
pub(crate) fn lock(
    command: &LockUser,
    state: &mut State,
    caller: &Principal,
) -> Result<LockApplied, Rejection> {
    let stored_lock = state.management.locks.get(&command.user).cloned();
    let lock_name = stored_lock
        .as_ref()
        .map_or_else(|| command.user.to_ascii_lowercase(), |lock| lock.user.clone());
    let locks_cover_accounts = state.has(Feature::Accounts);
    let mut person = find_user_to_lock(state, &command.user, &lock_name);
    if stored_lock.is_none() {
        // A user who has logged in can be locked, however odd the connector's address is.
        if !person.is_known && is_mistyped_user(&lock_name) {
            return Err(invalid("user", "it must be one e-mail address, without a name"));
        }
        state.management.locks.make_room()?;
    }

    person.names.extend([lock_name.clone(), command.user.clone()]);
    if let Some(lock) = &stored_lock {
        person.names.extend(spellings_to_keep(lock).cloned());
    }
    let ended = if locks_cover_accounts {
        state.people_handler().end_access(Scope::Lock(&person))
    } else {
        state.lock_spellings(&lock_name, &person.names, caller)
    };
    person.names.remove(&lock_name);

    let active_lock = stored_lock.filter(|lock| !lock.is_unlocked);
    let was_locked = active_lock.is_some();
    let mut lock = active_lock.unwrap_or_else(|| start_lock(state, lock_name, caller));
    if !command.reason.is_empty() {
        lock.reason.clone_from(&command.reason);
    }
    if locks_cover_accounts {
        lock.folds_case = true;
        lock.set_id_tokens_ended(state.time);
    }
    lock.accounts = person.accounts;
    lock.spellings = person.names.into_iter().take(limits::LOCK_SPELLINGS_MAX).collect();

    lock.revision = state.management.next_revision(state.time);
    state.management.locks.set(lock.clone());
    state.management.locks_of_deleted_clusters.remove(&UserName::folded(&command.user));
    Ok(LockApplied {
        lock: Some(lock),
        was_locked,
        tokens: ended.tokens,
        refresh_tokens: ended.refresh_tokens,
        sessions: ended.sessions,
        is_known: person.is_known,
        has_withdrawn_keys: ended.has_withdrawn_keys,
    })
}

fn find_user_to_lock(state: &State, given_name: &str, lock_name: &str) -> User {
    if state.has(Feature::Accounts) {
        return state.people().find_user(given_name);
    }
    let names = state.people().spellings_of(lock_name);
    User { is_known: !names.is_empty(), names, accounts: Vec::new() }
}

/// The spellings that stay when a user is locked again. An ended lock keeps only the spellings of its
/// own address, because the other addresses may have got new owners since the unlock.
fn spellings_to_keep(lock: &UserLock) -> impl Iterator<Item = &String> {
    lock.spellings
        .iter()
        .filter(move |name| !lock.is_unlocked || UserName::are_same(name, &lock.user))
}

/// Records the event of a new lock, and returns the lock without storing it.
fn start_lock(state: &mut State, user: String, caller: &Principal) -> UserLock {
    state.events.record_change(state.entry(), FleetEventKind::UserLocked, &user, caller);
    let lock = UserLock { user, locked_by: caller.name().to_owned(), ..UserLock::default() };
    lock.with_locked(state.time)
        .with_id_tokens_until(state.management.id_token_expiry(&state.identity, state.time))
}

impl PeopleHandler<'_> {
    /// Level 4 stores an unlock for any name. Lower levels end only the locks that they have.
    pub(crate) fn stand_in_at_level_4(&mut self, name: &str) -> Option<UserLock> {
        if !self.entry.has(Feature::Accounts) {
            return None;
        }
        let is_reported_by_agent = self.management.has_orphaned_lock(name);
        let mut lock = self.management.locks.stored_or_new(name)?;
        if is_reported_by_agent {
            lock.set_locked(self.entry.time);
            lock.set_id_tokens_until(self.entry.time);
        }
        Some(lock)
    }
}
