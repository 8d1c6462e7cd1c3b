//! Decides whose tokens must be revoked. No IO.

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

/// Users with an older lock whose tokens one round revokes. pachd needs about 5 ms for each.
const SWEPT_PER_ROUND: usize = 20;

/// For how many rounds a token of a locked user is reported.
const SUSPECT_ROUNDS: u32 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Progress {
    New,
    Repeating,
    /// Only the [`Sweep`] revokes, until the user is unlocked.
    Finished,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Lock {
    /// Distinguishes a repeated lock from the one that is just being applied.
    revision: u64,
    spellings: Vec<String>,
    /// By the server's clock.
    locked_at_us: u64,
    /// By the agent's clock.
    repeat_until_us: u64,
    is_unlocked: bool,
    progress: Progress,
    /// The lock is from another group than the current one, such as before a restore.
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

/// When pachd has stopped accepting the ID tokens that expire at `expiry`, by the agent's clock.
pub(super) fn repeat_until_us(
    expiry: Option<prost_types::Timestamp>,
    server_time: Option<prost_types::Timestamp>,
    now: Timestamp,
) -> u64 {
    let ahead = now.0.saturating_sub(micros(server_time).unwrap_or(now.0));
    micros(expiry).unwrap_or_default().saturating_add(ahead).saturating_add(MARGIN_US)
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

    /// Ends the locks from before an unlock, also those that a restore of the server has lost.
    pub(super) fn lift(&mut self, unlocked: &str, time: prost_types::Timestamp) {
        for (user, lock) in &mut self.0 {
            let is_earlier = Some(lock.locked_at_us) < micros(Some(time));
            if is_earlier && case::is_same(user, unlocked) {
                lock.is_unlocked = true;
            }
        }
    }

    pub(super) fn forget_old(&mut self, now: Timestamp) {
        self.0.retain(|_, lock| {
            !lock.has_ended() || now.0 < lock.repeat_until_us.saturating_add(RETENTION_US)
        });
    }

    /// The locks to apply now. New ones do not wait for the repetition of all others.
    pub(super) fn due(&self) -> Locks {
        let has_new = self.0.values().any(|lock| lock.progress == Progress::New);
        let progress = if has_new { Progress::New } else { Progress::Repeating };
        let due = self.0.iter().filter(|(_, lock)| lock.progress == progress);
        Locks(due.map(|(user, lock)| (user.clone(), lock.clone())).collect())
    }

    /// Marks all locks as inherited, before another group sends its own.
    pub(super) fn inherit(&mut self) {
        self.0.values_mut().for_each(|lock| lock.is_inherited = true);
    }

    /// The locked users whom the current group has not sent, newest lock first.
    pub(super) fn inherited(&self) -> impl Iterator<Item = String> {
        let mut locked: Vec<_> =
            self.0.iter().filter(|(_, lock)| lock.is_inherited && !lock.is_unlocked).collect();
        locked.sort_by_key(|(_, lock)| Reverse(lock.locked_at_us));
        locked.into_iter().map(|(user, _)| user.clone())
    }

    /// Whether a lock is new, or so recent that its revocation is repeated.
    pub(super) fn has_due(&self) -> bool {
        self.0.values().any(|lock| lock.progress != Progress::Finished)
    }

    /// Whether there is nothing to revoke.
    pub(super) fn is_idle(&self) -> bool {
        self.0.values().all(Lock::has_ended)
    }

    /// Each lock with the names to revoke, the most urgent first: users whom the cluster knows, and
    /// of those the newest lock. Only the first revocation includes names that it does not know.
    pub(super) fn revocations(&self, users_of_cluster: &[String]) -> Vec<(&str, BTreeSet<String>)> {
        let mut known: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for user in users_of_cluster {
            known.entry(case::fold(user)).or_default().push(user.clone());
        }

        let mut by_urgency = BTreeMap::new();
        for (user, lock) in &self.0 {
            let of_server = lock.spellings.iter().chain([user]);
            let of_cluster = of_server.clone().filter_map(|name| known.get(&case::fold(name)));
            let mut names: BTreeSet<String> = of_cluster.flatten().cloned().collect();
            let urgency = (names.is_empty(), Reverse((lock.revision, lock.locked_at_us)), user);
            if lock.progress == Progress::New {
                names.extend(of_server.cloned());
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
        Locks(
            users
                .iter()
                .filter_map(|user| Some(((*user).to_owned(), self.0.get(*user)?.clone())))
                .collect(),
        )
    }

    /// The revocation for `applied`, which began at `started`, has succeeded.
    pub(super) fn revoked(&mut self, applied: &Locks, started: Timestamp) {
        for (user, applied) in &applied.0 {
            if let Some(lock) = self.0.get_mut(user)
                && *lock == *applied
            {
                let is_last = lock.is_unlocked || started.0 > lock.repeat_until_us;
                lock.progress = if is_last { Progress::Finished } else { Progress::Repeating };
            }
        }
    }
}

/// Takes users in turn, to show that a token or a group has not come back.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    last: String,
    last_member: String,
    /// The last user who had a token, and for how many further rounds that is reported.
    intruder: String,
    suspect_rounds: u32,
}

impl Sweep {
    /// The names to revoke. If the last round has found a token, there are probably more.
    pub(super) fn start_round(
        &mut self,
        locks: &Locks,
        users_of_cluster: &[String],
    ) -> Vec<String> {
        let has_just_found_token = self.suspect_rounds == SUSPECT_ROUNDS;
        let count = if has_just_found_token { usize::MAX } else { SWEPT_PER_ROUND };
        self.suspect_rounds = self.suspect_rounds.saturating_sub(1);

        let locked = locks.swept_names();
        let mut names: Vec<&String> =
            users_of_cluster.iter().filter(|name| locked.contains(&case::fold(name))).collect();
        // The round continues after the last revoked name, and then wraps around.
        names.sort_by_key(|name| (**name <= self.last, *name));
        names.into_iter().take(count).cloned().collect()
    }

    /// The users whose groups this round checks.
    pub(super) fn next_members<'a, T>(
        &mut self,
        mut users: Vec<(&'a String, T)>,
    ) -> Vec<(&'a String, T)> {
        users.sort_by_key(|(name, _)| (**name <= self.last_member, *name));
        users.truncate(SWEPT_PER_ROUND);
        if let Some((name, _)) = users.last() {
            self.last_member.clone_from(name);
        }
        users
    }

    pub(super) fn revoked(&mut self, name: String, had_token: bool) {
        if had_token {
            self.intruder.clone_from(&name);
            self.suspect_rounds = SUSPECT_ROUNDS;
        }
        self.last = name;
    }

    pub(super) fn intruder(&self) -> Option<&str> {
        (self.suspect_rounds > 0).then_some(&self.intruder)
    }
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
        locks.revoked(&due, Timestamp(hour * HOUR));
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
        assert!(locks.is_idle());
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
        locks.lift("user:ann@x", time(3));
        assert!(!locks.0["user:ann@x"].is_unlocked);
        locks.lift("user:ann@x", time(5));
        assert_eq!([5, 6].map(|hour| apply(&mut locks, hour)), [true, false]);
    }

    #[test]
    fn only_ended_locks_are_forgotten() {
        let mut locks = Locks::default();
        receive(&mut locks, 1, false, 0);
        locks.forget_old(Timestamp(9000 * HOUR));
        assert!(apply(&mut locks, 9000));
        locks.forget_old(Timestamp(9000 * HOUR));
        assert!(!locks.is_idle());
        locks.lift("user:ann@x", time(2));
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
                sweep.revoked(name.clone(), name == with_token);
            }
            (names, sweep.intruder().is_some())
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
        let rounds = (0..3).flat_map(|_| sweep.next_members(users.iter().zip(0..).collect()));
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
