//! Issues a token to a user who has logged in. The proof is either an ID token, which the server has
//! verified before it proposes the command, or a finished login from [`super::logins`].

use std::time::Duration;

use muster_log::{GroupsClaim, IssueUserToken, Rejection, RejectionKind, TokenIssued, reply};

use super::logins::LoginProgress;
use super::principal::{self, Principal};
use super::user_name::UserName;
use super::{AuthState, groups};
use crate::access::AccessRule;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::secret::{self, Digest};
use crate::{LogTime, State, earlier_levels, rejection};

/// Issues a token for a user whom the server has authenticated. Each login gives one token.
impl ReplicatedCommand for IssueUserToken {
    const ACCESS: AccessRule = AccessRule::Internal;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("token of {}", self.subject))
    }

    fn audited_user(&self, _: &State) -> Option<String> {
        Some(self.subject.clone())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        state.auth.require_on()?;
        check_is_user(&self.subject)?;
        check_not_revoked(self, state)?;

        let login = match self.login_digest.as_ref() {
            [] => None,
            bytes => Some(secret::read("login_digest", bytes)?),
        };
        let claim = match &login {
            Some(digest) => groups_of_login(&state.auth, digest, state.time, &self.subject)?,
            None => self.groups.clone(),
        };
        check_license(state, &self.subject, claim.as_ref())?;
        if let Some(claim) = &claim {
            if state.identity.revoked_grants().contains_session(&claim.session_id) {
                return Err(rejection::new(RejectionKind::TokenRevoked));
            }
            groups::check_claim(&state.auth.groups, claim)?;
        }

        if self.ttl_seconds == 0 {
            return Err(rejection::new(RejectionKind::TokenExpiryPast));
        }
        let digest = secret::read("token_digest", &self.token_digest)?;
        state.auth.tokens.check_new(&digest)?;

        let expires = state.time + Duration::from_secs(self.ttl_seconds);
        state.auth.tokens.insert(digest, &self.subject, expires, state.index);
        if let Some(claim) = &claim {
            update_groups(self, state, claim);
        }
        if let Some(digest) = &login {
            state.auth.logins.remove(digest);
        }
        Ok(reply::Kind::TokenIssued(
            TokenIssued { subject: self.subject.clone(), ..TokenIssued::default() }
                .with_expires(expires),
        ))
    }
}

fn check_is_user(subject: &str) -> Result<(), Rejection> {
    principal::check(subject)?;
    if UserName::address_in(subject).is_none_or(str::is_empty) {
        return Err(rejection::with_subject(RejectionKind::PrincipalPrefixUnknown, subject));
    }
    Ok(())
}

/// Rejects a locked user, and an ID token from before a revocation or an earlier lock.
fn check_not_revoked(command: &IssueUserToken, state: &State) -> Result<(), Rejection> {
    let user = &command.subject;
    let locks = state.management.locks();
    locks.require_unlocked(user)?;

    let Some(issued) = command.id_token_issued() else { return Ok(()) };
    if state.identity.revoked_grants().covers(user, issued) || locks.covers(user, issued) {
        return Err(rejection::new(RejectionKind::TokenRevoked));
    }
    Ok(())
}

/// Without an active license, only administrators can log in. From feature level 5, that includes
/// users who are administrators through a group.
fn check_license(state: &State, user: &str, claim: Option<&GroupsClaim>) -> Result<(), Rejection> {
    let claimed_groups = claim.map(|claim| claim.groups.as_slice());
    if state.has(Feature::GroupAdministrators) && state.auth.has_admin_group(user, claimed_groups) {
        return Ok(());
    }
    state.auth.require_enterprise(user, state.enterprise.state(state.time))
}

/// Gives the user the groups of a claim. An old ID token may still have a group that was removed
/// since, and the feature level decides what happens then:
///
/// - From level 4, a claim is ignored if a newer one was applied.
/// - At level 3, a claim from before the last removal adds no group.
/// - Below level 3, every claim applies.
fn update_groups(command: &IssueUserToken, state: &mut State, claim: &GroupsClaim) {
    let user = &command.subject;
    let now = state.time;
    let issued = command.id_token_issued().unwrap_or(now).min(now);

    if state.has(Feature::Accounts) {
        let claimed_at = claim.claimed().unwrap_or(issued).min(now);
        groups::apply_newest_claim(&mut state.auth.groups, user, claim, claimed_at);
    } else if state.has(Feature::RevokedGrants) {
        earlier_levels::auth::apply_claim_keeping_removals(
            &mut state.auth.groups,
            user,
            claim,
            issued,
        );
    } else {
        earlier_levels::auth::apply_claim(&mut state.auth.groups, user, claim);
    }
}

/// The groups claim of a finished login. Rejected if the login is another user's.
fn groups_of_login(
    auth: &AuthState,
    digest: &Digest,
    now: LogTime,
    subject: &str,
) -> Result<Option<GroupsClaim>, Rejection> {
    match &auth.logins.find(digest, now)?.progress {
        LoginProgress::Started => Err(rejection::new(RejectionKind::LoginUnfinished)),
        LoginProgress::SignedIn { subject: owner, groups } if owner == subject => {
            Ok(groups.clone())
        }
        LoginProgress::SignedIn { .. } | LoginProgress::Failed => {
            Err(rejection::new(RejectionKind::LoginFailed))
        }
    }
}
