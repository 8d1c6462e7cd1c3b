//! What a restore takes from the group's newest backup, whichever backup was chosen: locks and revocations
//! of tokens. So a restore gives no access back. Unlocks are not taken, because they would.

use muster_log::command::Kind;
use muster_log::{
    CarriedOver, FleetEventKind, Internal, LockUser, RevokeEnrollmentToken, RevokeToken,
    RotateRootToken, UserLock,
};
use muster_types::sync_report::within;

use crate::auth::principal::{self, Principal};
use crate::auth::tokens::AuthToken;
use crate::management::enrollment_tokens::id_of;
use crate::secret::Digest;
use crate::{LogTime, State, limits};

const LISTED_MAX: usize = 1_000;

/// The access that a state still gives, although a newer one has ended it.
#[derive(Debug, Default)]
pub struct EndedAccess {
    locks: Vec<UserLock>,
    robot_tokens: Vec<(Digest, String)>,
    /// By their IDs.
    enrollment_tokens: Vec<String>,
    /// It replaces a revoked one.
    root_token: Option<Digest>,
}

impl State {
    pub fn access_ended_in(&self, newer: &State) -> EndedAccess {
        let own_locks = self.management.locks();
        // After a rollback, somebody may have unlocked the user here.
        let is_missing = |lock: &&UserLock| match own_locks.get(&lock.user) {
            Some(own) if own.is_unlocked => own.is_sign_out || own.unlocked() < lock.locked(),
            Some(own) => own.connector_id != lock.connector_id && lock.connector_id.is_empty(),
            None => true,
        };

        let revoked = |prefix| {
            let tokens = self.auth.tokens().by_subject_prefix(prefix);
            tokens.filter(|(digest, _)| newer.auth.tokens().is_revoked(digest))
        };
        let with_subject =
            |(digest, token): (&Digest, &AuthToken)| (*digest, token.subject.to_string());
        // The revoked root token stays if there is none to replace it.
        let new_root_token = newer.auth.tokens().by_subject_prefix(principal::ROOT).next();
        let root_token = revoked(principal::ROOT).next().and(new_root_token);

        let remaining = newer.management.enrollment_tokens();
        let enrollment_tokens = self.management.enrollment_tokens().iter().filter(|token| {
            (token.created()..=token.expires()).contains(&newer.time)
                && remaining.iter().all(|it| it.digest != token.digest)
        });
        EndedAccess {
            locks: newer.management.locks().active().filter(is_missing).cloned().collect(),
            robot_tokens: revoked(principal::ROBOT_PREFIX).map(with_subject).collect(),
            enrollment_tokens: enrollment_tokens.map(|token| id_of(&token.digest)).collect(),
            root_token: root_token.map(|(digest, _)| *digest),
        }
    }

    /// Follows [`State::restore`]. `found` has the name of the `newer` backup, and why the newest one
    /// could not be used.
    pub fn carry_over(&mut self, newer: Option<&State>, found: CarriedOver) {
        let Some(newer) = newer else { return self.quarantine.set_carried_over(found) };
        let ended = self.access_ended_in(newer);
        self.quarantine.set_carried_over(ended.listed_in(found));

        let index = self.index;
        for (digest, _) in &ended.robot_tokens {
            self.auth.tokens.revoke(digest, index);
        }
        if let Some(digest) = ended.root_token {
            self.auth.tokens.revoke_subject(principal::ROOT, index, usize::MAX);
            self.auth.tokens.insert(digest, principal::ROOT, LogTime::NEVER, index);
        }
        // So that neither a replica's file nor an import brings back a token from the lost time.
        self.auth.tokens.add_revocations_of(newer.auth.tokens(), index);
        self.management
            .enrollment_tokens
            .retain(|token| !ended.enrollment_tokens.contains(&id_of(&token.digest)));
        for lock in ended.locks {
            self.take_lock(lock);
        }
    }

    /// The lock keeps its author, its reason and its accounts, which may be newer than this state.
    fn take_lock(&mut self, mut lock: UserLock) {
        let Some(earlier) = self.management.locks.stored_or_new(&lock.user) else { return };
        lock.user = earlier.user;
        // The clock may have been reset.
        lock.set_locked(lock.locked().min(self.time));
        lock.set_id_tokens_until(self.management.id_token_expiry(&self.identity, self.time));

        let author = Principal::Internal(Internal::AuthServer);
        self.events.record_change(self.entry(), FleetEventKind::UserLocked, &lock.user, &author);
        let person = self.people().find_person(&lock.user).unwrap_or_default();
        self.people_handler().enforce_lock(lock, person);
    }
}

impl EndedAccess {
    pub fn listed_in(&self, found: CarriedOver) -> CarriedOver {
        let mut robots: Vec<&String> = self.robot_tokens.iter().map(|(_, robot)| robot).collect();
        robots.dedup();
        CarriedOver {
            locked_users: first(self.locks.iter().map(|lock| &lock.user)),
            robots: first(robots.into_iter()),
            enrollment_tokens: first(self.enrollment_tokens.iter()),
            has_new_root_token: self.root_token.is_some(),
            ..found
        }
    }

    /// For a group that is already running, as after a rollback of its volumes.
    pub fn commands(&self) -> Vec<Kind> {
        let locks = self.locks.iter().map(|lock| {
            Kind::LockUser(LockUser { user: lock.user.clone(), reason: lock.reason.clone() })
        });
        let robot_tokens = self.robot_tokens.iter().map(|(digest, _)| {
            Kind::RevokeToken(RevokeToken { token_digest: digest.to_vec().into() })
        });
        let enrollment_tokens = self
            .enrollment_tokens
            .iter()
            .map(|id| Kind::RevokeEnrollmentToken(RevokeEnrollmentToken { id: id.clone() }));
        let root_token = self.root_token.map(|digest| {
            let token_digest = digest.to_vec().into();
            Kind::RotateRootToken(RotateRootToken { token_digest, ..RotateRootToken::default() })
        });
        locks.chain(robot_tokens).chain(enrollment_tokens).chain(root_token).collect()
    }
}

/// As many names as a quarter of the record can have.
fn first<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    within(limits::CARRIED_OVER_BYTES_MAX / 4, names.take(LISTED_MAX).cloned())
}
