//! Locks and groups in a group below feature level 5, and the migration of its locks.

use muster_log::{
    AccountId, FleetEventKind, Grant, KnownUser, LockApplied, LockUser, Rejection, UserLock, reply,
};
use muster_text::case;

use super::policies::is_mistyped_user;
use super::sorted;
use crate::auth::principal::{Principal, USER_PREFIX};
use crate::identity::accounts::AccountRef;
use crate::identity::end_access::Scope;
use crate::identity::grants::user_of;
use crate::identity::user::User;
use crate::level::Feature;
use crate::monitoring::attributes::invalid;
use crate::{State, limits};

impl State {
    /// Records a login or a refresh. Unless the identity provider `was_asked`, the groups are those of
    /// an earlier login, and could undo a later change.
    pub(crate) fn record_user(&mut self, grant: &Grant, was_asked: bool) {
        let Some(person) = grant.person.as_ref().filter(|it| !it.email.is_empty()) else { return };
        if !self.has(Feature::CentralManagement) || self.has(Feature::People) {
            return;
        }
        // A login with an unverified address must not decide about the groups of its owner.
        let has_groups =
            was_asked && person.email_verified && grant.scopes.iter().any(|it| it == "groups");

        let management = &mut self.management;
        let mut user = management.users.get_or_new(&user_of(grant));
        user.seen_us = self.time.0;
        if has_groups {
            let groups = sorted(&person.groups);
            if user.groups_seen_us > 0 && user.groups != groups {
                user.revision = management.next_revision(self.time);
            }
            // To a cluster, each spelling is another user. The others only lose groups.
            let others = management.users.spellings(&user.user).into_iter();
            let others = others.filter(|it| it.user != user.user);
            let others = others.filter(|it| it.groups.iter().any(|name| !groups.contains(name)));
            let others: Vec<KnownUser> = others.cloned().collect();
            for mut other in others {
                other.groups.retain(|name| groups.contains(name));
                other.revision = management.next_revision(self.time);
                management.users.set(other);
            }
            user.groups = groups;
            user.groups_seen_us = self.time.0;
        }
        management.users.set(user);
    }

    /// Extends the lock of `user`, if there is one, to an account that has just shown that address.
    pub(super) fn extend_lock_to_anybody(&mut self, user: &str, account: AccountId) {
        let lock = self.management.locks.get(user).filter(|lock| {
            !lock.is_unlocked
                && lock.accounts.len() < limits::LOCK_ACCOUNTS_MAX
                && !lock.accounts.contains(&account)
        });
        let Some(mut lock) = lock.cloned() else { return };
        lock.accounts.push(account);
        self.management.locks.set(lock.clone());

        let mut found = self.find_user(user);
        self.end_access(Scope::Lock(&found));
        found.names.retain(|name| *name != lock.user && !lock.spellings.contains(name));
        lock.spellings.extend(found.names);
        lock.spellings.truncate(limits::LOCK_SPELLINGS_MAX);
        lock.id_tokens_ended_us = self.time.0;
        lock.revision = self.management.next_revision(self.time);
        self.management.locks.set(lock);
    }

    /// Makes Muster refuse the addresses whose tokens agents revoke, when the group gets
    /// `Feature::People`. An address with which somebody else has logged in since leaves its lock.
    pub(crate) fn complete_locks(&mut self) {
        for before in self.management.locks.clone().after(0).filter(|lock| !lock.is_unlocked) {
            let mut lock = UserLock { blocks_spellings: true, ..before.clone() };
            lock.spellings.retain(|name| !self.has_new_owner(name, before));
            if lock.spellings != before.spellings {
                lock.revision = self.management.next_revision(self.time);
            }
            self.management.locks.set(lock);
        }

        let locked =
            self.auth.tokens.subjects().filter(|name| self.management.locks.is_locked(name));
        for name in locked.map(str::to_owned).collect::<Vec<_>>() {
            self.auth.tokens.revoke_subject(&name, self.index, limits::DELETED_PER_ENTRY_MAX);
        }
    }

    fn has_new_owner(&self, name: &str, lock: &UserLock) -> bool {
        let holders = self.holders_of(name.trim_start_matches(USER_PREFIX));
        holders.iter().any(|holder| {
            holder.address.seen_us > lock.locked_us
                && !lock.accounts.contains(&AccountRef::of_row(holder.account).to_id())
        })
    }
}

pub(super) fn lock(
    command: &LockUser,
    state: &mut State,
    caller: &Principal,
) -> Result<reply::Kind, Rejection> {
    let known = state.management.locks.get(&command.user).cloned();
    let user =
        known.as_ref().map_or_else(|| command.user.to_ascii_lowercase(), |lock| lock.user.clone());
    let has_accounts = state.has(Feature::Accounts);
    let mut found = if has_accounts {
        state.find_user(&command.user)
    } else {
        let names = state.spellings_of(&user);
        User { is_known: !names.is_empty(), names, accounts: Vec::new() }
    };
    if known.is_none() {
        // A user who has logged in can be locked, however odd the connector's address is.
        if !found.is_known && is_mistyped_user(&user) {
            return Err(invalid("user", "it must be one e-mail address, without a name"));
        }
        state.management.locks.make_room()?;
    }

    found.names.extend([user.clone(), command.user.clone()]);
    if let Some(lock) = &known {
        // After an unlock, the other addresses may have got new owners.
        let spellings =
            lock.spellings.iter().filter(|name| !lock.is_unlocked || case::is_same(name, &user));
        found.names.extend(spellings.cloned());
    }
    let ended = if has_accounts {
        state.end_access(Scope::Lock(&found))
    } else {
        state.lock_spellings(&user, &found.names, caller)
    };
    found.names.remove(&user);

    let active = known.filter(|it| !it.is_unlocked);
    let was_locked = active.is_some();
    if !was_locked {
        state.record_change(FleetEventKind::UserLocked, &user, caller);
    }
    let mut lock = active.unwrap_or_else(|| UserLock {
        user,
        locked_by: caller.name().to_owned(),
        locked_us: state.time.0,
        id_tokens_until_us: state.id_token_expiry(state.time).0,
        ..UserLock::default()
    });
    if !command.reason.is_empty() {
        lock.reason.clone_from(&command.reason);
    }
    if has_accounts {
        lock.folds_case = true;
        lock.id_tokens_ended_us = state.time.0;
    }
    lock.accounts = found.accounts;
    lock.spellings = found.names.into_iter().take(limits::LOCK_SPELLINGS_MAX).collect();
    lock.revision = state.management.next_revision(state.time);
    state.management.locks.set(lock.clone());
    state.management.orphaned_locks.remove(&case::fold(&command.user));
    Ok(reply::Kind::LockApplied(LockApplied {
        lock: Some(lock),
        was_locked,
        tokens: ended.tokens,
        refresh_tokens: ended.refresh_tokens,
        sessions: ended.sessions,
        is_known: found.is_known,
        has_withdrawn_keys: ended.has_withdrawn_keys,
    }))
}
