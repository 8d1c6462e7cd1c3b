//! Decides whose tokens must be revoked. No IO.
//!
//! A *lock* keeps a user out of the cluster. One revocation is not enough, because the user can
//! exchange an earlier ID token for a new token of pachd. So the revocation is repeated until all
//! ID tokens have expired. After that, only the *sweep* checks the locked users, a few in each
//! round.
//!
//! A *round* is one pass of the loop of locks, by default every 5 seconds. While nothing changes,
//! only one round every 2 minutes sweeps (see `pace`), and the [`Sweep`] counts only those rounds.
//!
//! A restore gives Muster's group of replicas a new ID. A lock from the previous group is
//! *inherited* until the new group sends it too. Inherited locks stay in force.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use muster_base::runtime::clock;
use muster_system::Timestamp;
use muster_text::case;
use muster_types::v1::LockChange;
use serde::{Deserialize, Serialize};

/// Revocations continue this long after the last ID token has expired: pachd keeps a login in the
/// browser for 3 minutes, and its clock may differ.
const MARGIN_US: u64 = 5 * 60 * 1_000_000;

/// An ended lock is kept as long as the server keeps an unlocked user, so that receiving it again
/// does not sign that user out.
const RETENTION_US: u64 = 90 * 24 * 3600 * 1_000_000;

/// How many users the sweep checks in one round. pachd needs about 5 ms for each revocation.
const SWEPT_PER_ROUND: usize = 20;

/// For how many rounds a token of a locked user is reported.
const FOUND_TOKEN_REPORT_ROUNDS: u32 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Progress {
    /// No revocation has succeeded yet.
    New,
    /// The revocation is repeated until `repeat_until_us`.
    Repeating,
    /// The repetitions are over. While the user stays locked, the [`Sweep`] still revokes.
    Finished,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Lock {
    /// The revision of the response that contained the lock. If the same lock arrives again during
    /// a revocation, its new revision makes it differ from the copy that is being applied. So
    /// [`Locks::mark_revoked`] skips the lock, and the next round revokes again.
    revision: u64,
    /// The user's other spellings and addresses that the server has seen.
    spellings: Vec<String>,
    /// By the server's clock.
    locked_at_us: u64,
    /// By the agent's clock.
    repeat_until_us: u64,
    is_unlocked: bool,
    progress: Progress,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_inherited: bool,
}

impl Lock {
    /// Whether the user is unlocked, and the last revocation has succeeded.
    fn has_ended(&self) -> bool {
        self.is_unlocked && self.progress == Progress::Finished
    }
}

/// The lock of each user, by the user's name in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Locks(BTreeMap<String, Lock>);

fn micros(time: Option<prost_types::Timestamp>) -> Option<u64> {
    time.as_ref().and_then(clock::from_message).map(|time| time.0)
}

/// The time, by the agent's clock, after which pachd accepts no ID token that expires at `expiry`.
/// A clock that is behind the server's is not corrected, because it only prolongs the repetitions.
pub(super) fn repeat_until_us(
    expiry: Option<prost_types::Timestamp>,
    server_time: Option<prost_types::Timestamp>,
    now: Timestamp,
) -> u64 {
    let server_now_us = micros(server_time).unwrap_or(now.0);
    let clock_ahead_us = now.0.saturating_sub(server_now_us);
    let expiry_us = micros(expiry).unwrap_or_default();
    expiry_us.saturating_add(clock_ahead_us).saturating_add(MARGIN_US)
}

impl Locks {
    pub(super) fn receive(
        &mut self,
        change: LockChange,
        revision: u64,
        server_time: Option<prost_types::Timestamp>,
        now: Timestamp,
    ) {
        let locked_at_us = micros(change.locked_at).unwrap_or_default();

        let mut progress = Progress::New;
        if change.unlocked
            && let Some(known) = self.0.get(&change.user)
        {
            // A restored server repeats the end of an earlier lock, which must not end a later one.
            if known.locked_at_us > locked_at_us {
                return;
            }
            // An unlock revokes once more, because a token from after the last repetition would
            // outlast the lock. Receiving the same unlock again must not sign the user out.
            if known.locked_at_us == locked_at_us && known.has_ended() {
                progress = Progress::Finished;
            }
        }

        let lock = Lock {
            revision,
            spellings: change.spellings,
            locked_at_us,
            repeat_until_us: repeat_until_us(change.id_tokens_expire_at, server_time, now),
            is_unlocked: change.unlocked,
            is_inherited: false,
            progress,
        };
        self.0.insert(change.user, lock);
    }

    /// Unlocks a user who was locked before `time`. Unlike a [`LockChange`], this also reaches a
    /// lock that a restore of the server has discarded.
    ///
    /// The progress stays as it is. An ordinary unlock also arrives as a [`LockChange`], for which
    /// [`Locks::receive`] schedules the last revocation. A lock that only this method ends gets a
    /// last revocation only if it is still new or repeating.
    pub(super) fn unlock(&mut self, unlocked_user: &str, time: prost_types::Timestamp) {
        let Some(unlocked_at_us) = micros(Some(time)) else { return };
        for (user, lock) in &mut self.0 {
            if lock.locked_at_us < unlocked_at_us && case::is_same(user, unlocked_user) {
                lock.is_unlocked = true;
            }
        }
    }

    pub(super) fn forget_old(&mut self, now: Timestamp) {
        self.0.retain(|_, lock| {
            !lock.has_ended() || now.0 < lock.repeat_until_us.saturating_add(RETENTION_US)
        });
    }

    /// The locks to apply now: the new ones if there are any, and otherwise the repeating ones. So
    /// a new lock does not wait for the repetitions.
    pub(super) fn due(&self) -> Locks {
        let has_new = self.0.values().any(|lock| lock.progress == Progress::New);
        let progress = if has_new { Progress::New } else { Progress::Repeating };
        let due = self.0.iter().filter(|(_, lock)| lock.progress == progress);
        Locks(due.map(|(user, lock)| (user.clone(), lock.clone())).collect())
    }

    pub(super) fn mark_all_inherited(&mut self) {
        self.0.values_mut().for_each(|lock| lock.is_inherited = true);
    }

    /// The locked users whose lock is inherited, newest lock first.
    pub(super) fn inherited_users(&self) -> impl Iterator<Item = String> {
        let mut locked: Vec<_> =
            self.0.iter().filter(|(_, lock)| lock.is_inherited && !lock.is_unlocked).collect();
        locked.sort_by_key(|(_, lock)| Reverse(lock.locked_at_us));
        locked.into_iter().map(|(user, _)| user.clone())
    }

    /// Whether a lock is new, or so recent that its revocation is repeated.
    pub(super) fn has_due(&self) -> bool {
        self.0.values().any(|lock| lock.progress != Progress::Finished)
    }

    /// Whether there is nothing to revoke, not even for the sweep.
    pub(super) fn have_all_ended(&self) -> bool {
        self.0.values().all(Lock::has_ended)
    }

    /// Each locked user with the names to revoke, the most urgent first: users whom the cluster
    /// knows come first, and then newer locks before older ones. Only the first revocation of a
    /// lock includes names that the cluster does not know.
    pub(super) fn revocations(&self, users_of_cluster: &[String]) -> Vec<(&str, BTreeSet<String>)> {
        let mut by_folded_name: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for user in users_of_cluster {
            by_folded_name.entry(case::fold(user)).or_default().push(user.clone());
        }

        let mut by_urgency = BTreeMap::new();
        for (user, lock) in &self.0 {
            let server_names = lock.spellings.iter().chain([user]);
            let cluster_names =
                server_names.clone().filter_map(|name| by_folded_name.get(&case::fold(name)));
            let mut names: BTreeSet<String> = cluster_names.flatten().cloned().collect();

            // `false` sorts before `true`. The user's name makes the key unique.
            let is_unknown_to_cluster = names.is_empty();
            let newest_first = Reverse((lock.revision, lock.locked_at_us));
            let urgency = (is_unknown_to_cluster, newest_first, user);

            if lock.progress == Progress::New {
                names.extend(server_names.cloned());
            }
            by_urgency.insert(urgency, (user.as_str(), names));
        }
        by_urgency.into_values().collect()
    }

    /// The case-folded names of the locked users whose tokens only the [`Sweep`] still revokes.
    fn swept_names(&self) -> BTreeSet<String> {
        self.0
            .iter()
            .filter(|(_, lock)| !lock.is_unlocked && lock.progress == Progress::Finished)
            .flat_map(|(user, lock)| lock.spellings.iter().chain([user]))
            .map(|name| case::fold(name))
            .collect()
    }

    /// The locks of these users.
    pub(super) fn only(&self, users: &[&str]) -> Locks {
        let mut selected = BTreeMap::new();
        for &user in users {
            if let Some(lock) = self.0.get(user) {
                selected.insert(user.to_owned(), lock.clone());
            }
        }
        Locks(selected)
    }

    /// Notes that a round, which began at `started`, has revoked the tokens for the `applied` locks.
    /// A lock that has changed since then keeps its progress, and so is applied again.
    pub(super) fn mark_revoked(&mut self, applied: &Locks, started: Timestamp) {
        for (user, applied) in &applied.0 {
            if let Some(lock) = self.0.get_mut(user)
                && *lock == *applied
            {
                let was_last_revocation = lock.is_unlocked || started.0 > lock.repeat_until_us;
                lock.progress =
                    if was_last_revocation { Progress::Finished } else { Progress::Repeating };
            }
        }
    }
}

/// Selects a few users for each round, in the order of their names. The agent checks that their
/// revoked tokens or removed groups have not come back, as by a restore of the cluster's database.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The name whose tokens were revoked last.
    last_revoked: String,
    /// The user whose groups were checked last.
    last_group_check: String,
    /// The last locked user who had a token.
    user_with_token: String,
    /// For how many further rounds `user_with_token` is reported.
    report_rounds_left: u32,
}

impl Sweep {
    /// Returns the names whose tokens this round revokes. If the last round has found a token, there
    /// are probably more, so this round takes all locked users.
    pub(super) fn start_round(
        &mut self,
        locks: &Locks,
        users_of_cluster: &[String],
    ) -> Vec<String> {
        let has_just_found_token = self.report_rounds_left == FOUND_TOKEN_REPORT_ROUNDS;
        let count = if has_just_found_token { usize::MAX } else { SWEPT_PER_ROUND };
        self.report_rounds_left = self.report_rounds_left.saturating_sub(1);

        let locked = locks.swept_names();
        let mut names: Vec<&String> =
            users_of_cluster.iter().filter(|name| locked.contains(&case::fold(name))).collect();
        names.sort_by_key(|&name| round_robin_key(name, &self.last_revoked));
        names.into_iter().take(count).cloned().collect()
    }

    /// The users whose groups this round checks.
    pub(super) fn next_group_checks<'a, T>(
        &mut self,
        mut users: Vec<(&'a String, T)>,
    ) -> Vec<(&'a String, T)> {
        users.sort_by_key(|&(name, _)| round_robin_key(name, &self.last_group_check));
        users.truncate(SWEPT_PER_ROUND);
        if let Some((name, _)) = users.last() {
            self.last_group_check.clone_from(name);
        }
        users
    }

    pub(super) fn mark_revoked(&mut self, name: String, had_token: bool) {
        if had_token {
            self.user_with_token.clone_from(&name);
            self.report_rounds_left = FOUND_TOKEN_REPORT_ROUNDS;
        }
        self.last_revoked = name;
    }

    /// The locked user who had a token in one of the recent rounds.
    pub(super) fn user_with_token(&self) -> Option<&str> {
        (self.report_rounds_left > 0).then_some(&self.user_with_token)
    }
}

/// A sort key that starts with the first name after `last_checked`, and then wraps around.
fn round_robin_key<'a>(name: &'a str, last_checked: &str) -> (bool, &'a str) {
    let has_had_its_turn = name <= last_checked;
    (has_had_its_turn, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600 * 1_000_000;

    fn time(hours: u64) -> prost_types::Timestamp {
        clock::to_message(Timestamp(hours * HOUR))
    }

    /// Receives a lock of the hour `at`, while the agent's clock is `ahead` by some hours.
    fn receive(locks: &mut Locks, at: u64, unlocked: bool, ahead: u64) {
        let change = LockChange {
            user: "user:ann@x".to_owned(),
            spellings: vec!["user:Ann@x".to_owned()],
            locked_at: Some(time(at)),
            id_tokens_expire_at: Some(time(at + 24)),
            unlocked,
        };
        locks.receive(change, at, Some(time(at)), Timestamp((at + ahead) * HOUR));
    }

    /// Whether there was something to revoke.
    fn apply(locks: &mut Locks, hour: u64) -> bool {
        let due = locks.due();
        locks.mark_revoked(&due, Timestamp(hour * HOUR));
        !due.0.is_empty()
    }

    #[test]
    fn revocations_end_after_the_id_tokens_also_with_a_clock_that_is_ahead() {
        let mut locks = Locks::default();
        receive(&mut locks, 1, false, 10);
        let applied = [11, 26, 35, 36, 37].map(|hour| apply(&mut locks, hour));
        assert_eq!(applied, [true, true, true, true, false]);
    }

    #[test]
    fn an_unlocked_user_is_revoked_a_last_time() {
        let mut locks = Locks::default();
        receive(&mut locks, 1, true, 0);
        assert_eq!([2, 3].map(|hour| apply(&mut locks, hour)), [true, false]);
        receive(&mut locks, 4, false, 0);
        assert!(apply(&mut locks, 4));
        receive(&mut locks, 1, true, 0);
        assert!(apply(&mut locks, 5), "the end of an earlier lock has ended this one");
        assert!(!locks.0["user:ann@x"].is_unlocked);
        receive(&mut locks, 4, true, 0);
        assert!(apply(&mut locks, 6));
        receive(&mut locks, 4, true, 0);
        assert!(!apply(&mut locks, 7), "a repeated message has signed the user out");
        assert!(locks.have_all_ended());
    }

    #[test]
    fn known_users_come_first_and_only_they_are_revoked_again() {
        let mut locks = Locks::default();
        for (revision, user) in (1..).zip(["user:bob@x", "user:özlem@x", "user:unknown@x"]) {
            let change = LockChange { user: user.to_owned(), ..LockChange::default() };
            locks.receive(change, revision, None, Timestamp(0));
        }
        let names = |locks: &Locks| {
            let known = vec!["user:bob@x".to_owned(), "user:Özlem@x".to_owned()];
            locks.revocations(&known).into_iter().flat_map(|(_, names)| names).collect::<Vec<_>>()
        };
        assert_eq!(names(&locks), ["user:Özlem@x", "user:özlem@x", "user:bob@x", "user:unknown@x"]);
        apply(&mut locks, 0);
        assert_eq!(names(&locks), ["user:Özlem@x", "user:bob@x"]);
    }

    #[test]
    fn an_unlock_ends_only_an_earlier_lock() {
        let mut locks = Locks::default();
        receive(&mut locks, 4, false, 0);
        locks.unlock("user:ann@x", time(3));
        assert!(!locks.0["user:ann@x"].is_unlocked);
        locks.unlock("user:ann@x", time(5));
        assert_eq!([5, 6].map(|hour| apply(&mut locks, hour)), [true, false]);
    }

    #[test]
    fn only_ended_locks_are_forgotten() {
        let mut locks = Locks::default();
        receive(&mut locks, 1, false, 0);
        locks.forget_old(Timestamp(9000 * HOUR));
        assert!(apply(&mut locks, 9000));
        locks.forget_old(Timestamp(9000 * HOUR));
        assert!(!locks.have_all_ended());
        locks.unlock("user:ann@x", time(2));
        locks.forget_old(Timestamp(9000 * HOUR));
        assert!(locks.0.is_empty());
    }

    #[test]
    fn older_locks_are_swept_in_turn_and_all_at_once_after_a_token_was_found() {
        let (mut locks, mut sweep) = (Locks::default(), Sweep::default());
        let users: Vec<_> = (10..60).map(|number| format!("user:{number}@x")).collect();
        for user in &users {
            locks.receive(
                LockChange { user: user.clone(), ..LockChange::default() },
                1,
                None,
                Timestamp(0),
            );
        }
        apply(&mut locks, 1);
        let mut round = |with_token: &str| {
            let names = sweep.start_round(&locks, &users[..45]);
            for name in &names {
                sweep.mark_revoked(name.clone(), name == with_token);
            }
            (names, sweep.user_with_token().is_some())
        };
        assert_eq!(round(""), (users[..20].to_vec(), false));
        assert_eq!(round(""), (users[20..40].to_vec(), false));
        assert_eq!(round(&users[0]), ([&users[40..45], &users[..15]].concat(), true));
        assert_eq!(round("").0.len(), 45);
        assert_eq!((0..20).filter(|_| round("").1).count(), 10);
    }

    #[test]
    fn the_groups_of_all_users_are_checked_in_turn() {
        let (users, mut sweep): (Vec<_>, _) =
            ((10..55).map(|n| n.to_string()).collect(), Sweep::default());
        let rounds = (0..3).flat_map(|_| sweep.next_group_checks(users.iter().zip(0..).collect()));
        assert!(rounds.map(|(_, number)| number).eq((0..45).chain(0..15)));
    }

    #[test]
    fn all_spellings_are_revoked() {
        let mut locks = Locks::default();
        receive(&mut locks, 1, false, 0);
        let (_, subjects) =
            locks.revocations(&["user:ANN@X".to_owned(), "user:bob@x".to_owned()]).remove(0);
        assert_eq!(Vec::from_iter(subjects), ["user:ANN@X", "user:Ann@x", "user:ann@x"]);
    }
}
