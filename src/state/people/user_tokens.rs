//! Issues a token to a user who has logged in. The proof is either an ID token, which the server
//! has verified before it proposes the command, or a finished login from [`crate::auth::logins`].

use std::time::Duration;

use muster_log::{FinishLogin, GroupsClaim, IssueUserToken, Rejection, RejectionKind, TokenIssued};

use crate::access::AccessRule;
use crate::auth::logins::LoginProgress;
use crate::auth::principal::{self, Principal};
use crate::auth::user_name::UserName;
use crate::auth::{AuthState, groups};
use crate::command::ReplicatedCommand;
use crate::earlier_levels::auth::update_groups_at_level_3;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::secret::{self, Digest};
use crate::{LogTime, State, owner, rejection};

/// Issues a token for a user whom the server has authenticated. Each login gives one token.
impl ReplicatedCommand for IssueUserToken {
    type Owner = owner::Session;
    type Reply = TokenIssued;

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("token of {}", self.subject))
    }

    fn audited_user(&self, _: &State) -> Option<String> {
        Some(self.subject.clone())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<TokenIssued, Rejection> {
        state.auth.require_on()?;
        check_is_user(&self.subject)?;
        check_not_revoked(self, state)?;

        // The digest is empty if the proof is an ID token.
        let login = match self.login_digest.as_ref() {
            [] => None,
            bytes => Some(secret::read("login_digest", bytes)?),
        };
        let claim = match &login {
            Some(digest) => groups_of_login(&state.auth, digest, state.time, &self.subject)?,
            None => self.groups.clone(),
        };
        check_license_and_claim(state, &self.subject, claim.as_ref())?;

        if self.ttl_seconds == 0 {
            return Err(rejection::new(RejectionKind::TokenExpiryPast));
        }
        let digest = secret::read("token_digest", &self.token_digest)?;
        state.auth.tokens.check_new(&digest)?;

        let expires = state.time + Duration::from_secs(self.ttl_seconds);
        state.auth.tokens.insert(digest, &self.subject, expires, state.index);
        if state.has(Feature::TokenOrigins) {
            state.auth.tokens.set_origin(
                &digest,
                state.time,
                claim.as_ref().map_or("", |it| &it.session_id),
            );
        }
        if let Some(claim) = &claim {
            update_groups(self, state, claim);
        }
        if let Some(digest) = &login {
            state.auth.logins.remove(digest);
        }
        Ok(TokenIssued { subject: self.subject.clone(), ..TokenIssued::default() }
            .with_expires(expires))
    }
}

/// Checks that the license admits the user, that the claim's session is not revoked, and that its
/// groups can be stored.
fn check_license_and_claim(
    state: &State,
    user: &str,
    claim: Option<&GroupsClaim>,
) -> Result<(), Rejection> {
    let claimed_groups = claim.map(|claim| claim.groups.as_slice());
    state.require_license_for(user, claimed_groups, state.time)?;
    if let Some(claim) = claim {
        if state.identity.revoked_grants().contains_session(&claim.session_id) {
            return Err(rejection::new(RejectionKind::TokenRevoked));
        }
        groups::check_claim(&state.auth.groups, claim)?;
    }
    Ok(())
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

/// Gives the user the groups of a claim, unless a newer one was applied: an old ID token may still
/// have a group that was removed since.
fn update_groups(command: &IssueUserToken, state: &mut State, claim: &GroupsClaim) {
    if !state.has(Feature::Accounts) {
        return update_groups_at_level_3(command, state, claim);
    }
    let now = state.time;
    let claimed_at = claim.claimed().or(command.id_token_issued()).unwrap_or(now).min(now);
    groups::apply_newest_claim(&mut state.auth.groups, &command.subject, claim, claimed_at);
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

/// Stores the provider's response. Only the first response of a login has an effect.
impl ReplicatedCommand for FinishLogin {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let now = state.time;
        let logins = &mut state.auth.logins;
        let digest = secret::read("login_digest", &self.login_digest)?;
        logins.find(&digest, now)?;

        let progress = if self.subject.is_empty() {
            LoginProgress::Failed
        } else {
            principal::check(&self.subject)?;
            state.management.locks().require_unlocked(&self.subject)?;
            if let Some(claim) = &self.groups {
                // Only the claim itself is checked here. `IssueUserToken` checks the room for its
                // memberships.
                groups::check_claim(&groups::GroupMemberships::default(), claim)?;
            }
            LoginProgress::SignedIn { subject: self.subject.clone(), groups: self.groups.clone() }
        };

        if let Some(login) = logins.by_digest.get_mut(&digest)
            && login.progress == LoginProgress::Started
        {
            login.progress = progress;
            logins.unfinished.remove(&login.address, login.expires, digest);
        }
        Ok(())
    }
}
