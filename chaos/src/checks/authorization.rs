//! An independent model of auth. It checks every applied command and its response, in log order.
//!
//! - AUT-1: revoked and expired tokens authorize nothing.
//! - AUT-2: nothing is authorized without a role binding.
//! - AUT-3: no caller with a valid token and a sufficient role is rejected.
//! - AUT-4: root keeps the role clusterAdmin.
//! - AUT-5: a restored token does not replace an existing one, and has not expired.
//! - AUT-6: auth is either fully active or inactive; the valid tokens, and the number of revoked
//!   ones, match the responses.
//! - AUT-7: records of revoked tokens are deleted, or kept, at most as often as tokens were revoked
//!   with all others of their owner.
//! - AUT-8: a revoked token cannot be restored before its expiry, and only revoked tokens are
//!   rejected as such.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{Command, RejectionKind, Reply, reply};
use muster_state::State;
use muster_system::saturating_cast;

use crate::checks::{Violation, require};

const ROOT: &str = "pach:root";
const ADMIN: &str = "clusterAdmin";
const LICENSE_ADMIN: &str = "licenseAdmin";

/// The state of auth according to the responses.
#[derive(Clone, Debug, Default)]
pub(crate) struct AuthModel {
    is_active: bool,
    /// Owner and expiry (microseconds, 0: never) by digest. Expired tokens remain until they are
    /// deleted.
    tokens: BTreeMap<Bytes, (String, u64)>,
    /// Expiry of revoked tokens that were not issued again.
    revoked_expiry: BTreeMap<Bytes, u64>,
    /// Maximum number of records of revoked tokens that the state may keep.
    max_revocation_records: u64,
    roles: BTreeMap<String, BTreeSet<String>>,
    /// Request ids of applied commands. A retry gets the same response and changes nothing.
    applied_requests: BTreeSet<String>,
    pub(crate) revoked_count: u64,
    /// Number of commands rejected for lack of a valid token or a role.
    pub(crate) rejected_count: u64,
}

impl AuthModel {
    /// Checks the response to `command` at log time `now`, microseconds, and updates the model.
    /// False if the command was rejected because of its caller: other models need not check it.
    pub(crate) fn check(
        &mut self,
        command: &Command,
        now: u64,
        answer: &Reply,
    ) -> Result<bool, Violation> {
        let Some(kind) = &command.kind else { return Ok(true) };
        let Some(answer) = &answer.kind else { return Ok(true) };

        if let reply::Kind::Rejected(no) = answer {
            self.check_revoked_rejection(kind, no.kind())?;
            return self.check_rejection(command, kind, now, no.kind());
        }
        let brings_token = matches!(
            kind,
            Kind::ActivateAuth(_) | Kind::IssueRobotToken(_) | Kind::RotateRootToken(_)
        );
        let named = !command.request_id.is_empty() && !brings_token;
        let is_repeated = named && !self.applied_requests.insert(command.request_id.clone());
        self.check_authorization(command, kind, now, is_repeated)?;
        if is_repeated {
            return Ok(true);
        }
        self.apply(kind, now, answer)?;
        Ok(true)
    }

    fn caller(&self, command: &Command) -> Option<(&Bytes, &(String, u64))> {
        match command.caller.as_ref()?.who.as_ref()? {
            Who::TokenDigest(digest) => self.tokens.get_key_value(digest),
            _ => None,
        }
    }

    /// False if the command was rejected because of its caller. AUT-3: this must be justified.
    fn check_rejection(
        &mut self,
        command: &Command,
        kind: &Kind,
        now: u64,
        why: RejectionKind,
    ) -> Result<bool, Violation> {
        let shows_token = matches!(
            command.caller.as_ref().and_then(|caller| caller.who.as_ref()),
            Some(Who::TokenDigest(_))
        );
        let token = self.caller(command).map(|(_, token)| token);
        let living = token.filter(|token| !is_expired(token.1, now));
        let has_one_of = |roles| living.is_some_and(|token| self.has_one_of(&token.0, roles));

        let is_true = match why {
            RejectionKind::AuthNotActivated => !self.is_active,
            RejectionKind::TokenAbsent => self.is_active && !shows_token,
            RejectionKind::TokenUnknown | RejectionKind::TokenExpired => {
                self.is_active && living.is_none()
            }
            RejectionKind::GateClosed => self.is_active && token.is_some() && !has_one_of(&[ADMIN]),
            RejectionKind::NotAuthorized => {
                let enough = required_roles(kind);
                self.is_active && living.is_some() && !enough.is_empty() && !has_one_of(enough)
            }
            _ => return Ok(true),
        };

        require(is_true, "AUT-3", || {
            format!("{command:?} was rejected at {now} for {token:?}: {why:?}")
        })?;
        self.rejected_count += 1;
        Ok(false)
    }

    fn check_revoked_rejection(&self, kind: &Kind, why: RejectionKind) -> Result<(), Violation> {
        let is_true = match kind {
            Kind::RestoreToken(it) => self.revoked_expiry.contains_key(&it.token_digest),
            _ => false,
        };
        require(is_true || why != RejectionKind::TokenRevoked, "AUT-8", || {
            format!("{kind:?} was rejected as revoked, but the token was not")
        })
    }

    fn has_one_of(&self, subject: &str, roles: &[&str]) -> bool {
        let held = self.roles.get(subject);
        held.is_some_and(|held| roles.iter().any(|role| held.contains(*role)))
    }

    fn check_authorization(
        &self,
        command: &Command,
        kind: &Kind,
        now: u64,
        is_repeated: bool,
    ) -> Result<(), Violation> {
        match kind {
            Kind::RecordHeartbeats(_) | Kind::ActivateAuth(_) => return Ok(()),
            Kind::ForgetRevokedTokens(_) => {
                let who = command.caller.as_ref().and_then(|caller| caller.who.as_ref());
                return require(matches!(who, Some(Who::Internal(_))), "AUT-2", || {
                    format!("{command:?} was applied for an external caller")
                });
            }
            _ => {}
        }
        if !self.is_active {
            return Ok(());
        }

        let caller = self.caller(command);
        require(caller.is_some_and(|(_, token)| !is_expired(token.1, now)), "AUT-1", || {
            format!("{command:?} was applied at {now} for {caller:?}")
        })?;

        // The first request may have removed the caller's own role. Its retry changes nothing.
        if is_repeated && matches!(kind, Kind::ModifyRoleBinding(_)) {
            return Ok(());
        }

        let enough = required_roles(kind);
        let permitted = caller.is_some_and(|(_, token)| self.has_one_of(&token.0, enough));
        require(enough.is_empty() || permitted, "AUT-2", || {
            format!("{command:?} was applied for {caller:?} with the roles {:?}", self.roles)
        })
    }

    fn apply(&mut self, kind: &Kind, now: u64, answer: &reply::Kind) -> Result<(), Violation> {
        match (kind, answer) {
            (Kind::ActivateAuth(it), _) if self.is_active => {
                // Auth can be activated again only while root's first token is unused.
                let end = self.tokens.iter().find(|(_, (owner, _))| owner == ROOT);
                if let Some(digest) = end.map(|(digest, _)| digest.clone()) {
                    self.tokens.remove(&digest);
                    self.revoked_expiry.insert(digest, 0);
                }
                self.issue(&it.root_token_digest, ROOT, 0);
            }
            (Kind::ActivateAuth(it), _) => {
                self.reset(true);
                self.issue(&it.root_token_digest, ROOT, 0);
                self.roles.insert(ROOT.into(), [ADMIN.to_owned()].into());
            }
            (Kind::DeactivateAuth(_), _) => {
                self.reset(false);
            }
            (Kind::IssueRobotToken(it), reply::Kind::TokenIssued(issued)) => {
                self.issue(&it.token_digest, &issued.subject, issued.expires_us);
            }
            (Kind::RevokeToken(it), reply::Kind::TokensRemoved(removed)) => {
                let token = self.tokens.remove_entry(&it.token_digest);
                let number = u64::from(token.is_some());
                self.revoked_expiry.extend(token.map(|(digest, (_, expires))| (digest, expires)));
                self.revoked_count += number;
                check_count(number, removed.number)?;
            }
            (Kind::RevokeTokensOf(it), reply::Kind::TokensRemoved(removed)) => {
                check_count(self.revoke_all_of(&it.subject), removed.number)?;
            }
            (Kind::ForgetRevokedTokens(it), reply::Kind::TokensRemoved(removed)) => {
                let number = removed.number;
                let sound = number <= self.max_revocation_records
                    && (it.max == 0 || number <= it.max.into());
                require(sound, "AUT-7", || {
                    format!(
                        "{it:?} deleted {number} records of revoked tokens, expected at most {}",
                        self.max_revocation_records
                    )
                })?;
                self.max_revocation_records -= number;
            }
            (Kind::RotateRootToken(it), _) => {
                self.tokens.remove(&it.token_digest);
                self.revoke_all_of(ROOT);
                self.issue(&it.token_digest, ROOT, 0);
            }
            (Kind::RestoreToken(it), _) => {
                let sound = !self.tokens.contains_key(&it.token_digest)
                    && (it.expires_us == 0 || it.expires_us > now);
                require(sound, "AUT-5", || format!("{it:?} was restored at {now}"))?;
                let end = self.revoked_expiry.get(&it.token_digest);
                require(end.is_none_or(|end| is_expired(*end, now)), "AUT-8", || {
                    format!("{it:?} was restored at {now} although it was revoked")
                })?;

                self.issue(&it.token_digest, &it.subject, it.expires_us);
            }
            (Kind::DeleteExpiredTokens(_), reply::Kind::TokensRemoved(removed)) => {
                self.delete_expired(now, removed.number)?;
            }
            (Kind::ModifyRoleBinding(it), _) => {
                require(it.principal != ROOT, "AUT-4", || {
                    format!("root's role binding was changed: {it:?}")
                })?;
                self.roles.insert(it.principal.clone(), it.roles.iter().cloned().collect());
            }
            _ => {}
        }
        Ok(())
    }

    fn reset(&mut self, on: bool) {
        self.is_active = on;
        self.tokens.clear();
        self.revoked_expiry.clear();
        self.max_revocation_records = 0;
        self.roles.clear();
    }

    fn issue(&mut self, digest: &Bytes, subject: &str, expires: u64) {
        self.revoked_expiry.remove(digest);
        self.tokens.insert(digest.clone(), (subject.to_owned(), expires));
    }

    fn revoke_all_of(&mut self, subject: &str) -> u64 {
        let before = self.tokens.len();
        let dead = &mut self.revoked_expiry;
        self.tokens.retain(|digest, (owner, expires)| {
            let lives = owner != subject;
            if !lives {
                dead.insert(digest.clone(), *expires);
            }
            lives
        });
        let number = (before - self.tokens.len()) as u64;
        self.revoked_count += number;
        self.max_revocation_records += number;
        number
    }

    /// Deletes the `number` tokens that expired first.
    fn delete_expired(&mut self, now: u64, number: u64) -> Result<(), Violation> {
        let mut due: Vec<(u64, Bytes)> = self
            .tokens
            .iter()
            .filter(|(_, (_, expires))| is_expired(*expires, now))
            .map(|(digest, (_, expires))| (*expires, digest.clone()))
            .collect();
        due.sort();
        require(due.len() as u64 >= number, "AUT-6", || {
            format!(
                "{number} expired tokens were deleted at {now}, but only {} had expired",
                due.len()
            )
        })?;
        for (_, digest) in due.into_iter().take(saturating_cast::<usize>(number)) {
            self.tokens.remove(&digest);
        }
        Ok(())
    }

    pub(crate) fn check_state(&self, state: &State) -> Result<(), Violation> {
        let tokens = state.auth().tokens();
        let unexpired = |(digest, token): (&[u8; 32], &muster_state::auth::tokens::AuthToken)| {
            let known = self.tokens.get(digest.as_slice());
            known.is_some_and(|it| *it.0 == *token.subject && it.1 == token.expires.as_micros())
        };
        let same = tokens.iter_unrevoked().count() == self.tokens.len()
            && tokens.iter_unrevoked().all(unexpired);
        let ended = tokens.revoked_len() as u64;
        require(ended <= self.max_revocation_records, "AUT-7", || {
            format!(
                "{ended} records of revoked tokens exist, expected at most {}",
                self.max_revocation_records
            )
        })?;
        require(state.auth().is_on() == self.is_active && same, "AUT-6", || {
            let names: Vec<_> = tokens.iter_unrevoked().map(|(_, token)| token).collect();
            format!("auth active: {}, tokens {names:?}, expected {self:?}", state.auth().is_on())
        })
    }
}

/// The roles of which one is required; empty: any valid token is sufficient.
fn required_roles(kind: &Kind) -> &'static [&'static str] {
    match kind {
        // A token authorizes its own revocation.
        Kind::RevokeToken(_) => &[],
        Kind::ActivateLicense(_)
        | Kind::AddCluster(_)
        | Kind::UpdateCluster(_)
        | Kind::DeleteCluster(_) => &[ADMIN, LICENSE_ADMIN],
        _ => &[ADMIN],
    }
}

fn check_count(expected: u64, told: u64) -> Result<(), Violation> {
    require(expected == told, "AUT-6", || {
        format!("the response reports {told} revoked tokens instead of {expected}")
    })
}

fn is_expired(expires: u64, now: u64) -> bool {
    expires != 0 && expires < now
}
