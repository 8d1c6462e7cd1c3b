//! Grants. A grant is what one login gives to one application. It starts with an authorization
//! code, and is extended with refresh tokens. It is revoked when a code or refresh token is reused,
//! or with all tokens of its user.
//!
//! - The refresh tokens of a grant are a *family*. Each refresh starts the next *generation*.
//! - An *attempt* is the random ID of one request, which tells a retry from another request.
//! - A reuse is answered with the reply `GrantEnded` instead of a rejection, because a rejected
//!   command must not change the state.

use std::time::Duration;

use bytes::Bytes;
use muster_log::{
    CodeRecord, EndGrant, ForgetGrants, Grant, Granted, LeaseRefresh, RedeemCode, RefreshGrant,
    RefreshRecord, Rejection, RejectionKind,
};

use super::claims::ClaimsSource;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::identity::grants::{ID_BYTES, grant_id_of, grant_invalid, user_of};
use crate::identity::{clients, codes};
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::secret::{self, Digest};
use crate::{State, limits, owner, rejection};

/// The user of a code or refresh token, if it was issued to this client.
fn audited_user_of(state: &State, grant: &Grant, client: &str) -> Option<String> {
    if !state.has(Feature::DetailedAudit) {
        return None;
    }

    let is_known = grant.person.is_some() && grant.client_id == client;
    is_known.then(|| user_of(grant))
}

/// Exchanges an authorization code for a grant. A code that is used again by another request may
/// have been stolen, so its grant is revoked (RFC 6749, 4.1.2).
impl ReplicatedCommand for RedeemCode {
    type Owner = owner::Identity;
    type Reply = Option<Granted>;

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(clients::describe(&self.client_id))
    }

    fn audited_user(&self, state: &State) -> Option<String> {
        let digest = Digest::try_from(self.code_digest.as_ref()).ok()?;
        let grant = state.identity.codes.get(&digest)?.grant.as_ref()?;
        audited_user_of(state, grant, &self.client_id)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<Option<Granted>, Rejection> {
        let now = state.time;
        let digest = secret::read("code_digest", &self.code_digest)?;
        let id = grant_id_of(&digest);
        let mut code = match state.identity.codes.get(&digest) {
            Some(code) if belongs_to_client(code, &self.client_id) => code.clone(),
            _ => return Err(grant_invalid("code")),
        };
        if is_user_locked_or_revoked(state, &code) {
            return Err(grant_invalid("code"));
        }

        let is_redeemed = !code.attempt.is_empty();
        if is_redeemed {
            let is_retry = code.attempt == self.attempt;
            if is_retry {
                return Ok(Some(record_token_and_reply(state, &code, id)));
            }
            state.identity.revoke_grant(&id, now);
            return Ok(None);
        }
        check_first_use(self, state, &code, &id)?;

        if let Some(grant) = &mut code.grant {
            state.account_handler().reconcile_claims(grant, ClaimsSource::Stored);
        }
        let has_refresh = issue_refresh_token(state, &code, &id, self.refresh_seconds);
        let code =
            CodeRecord { attempt: self.attempt.clone(), has_refresh, ..code }.with_redeemed(now);
        let reply = record_token_and_reply(state, &code, id);
        state.identity.codes.set(digest, code);
        Ok(Some(reply))
    }
}

/// Whether the code is invalid because its user was locked, or the user's tokens were revoked.
fn is_user_locked_or_revoked(state: &State, code: &CodeRecord) -> bool {
    let locks = state.management.locks();
    let grant = code.grant.as_ref();
    let user = grant.map_or_default(user_of);
    let issued = code.issued();

    grant.is_some_and(|grant| locks.is_account_locked(AccountRef::of_grant(grant)))
        || state.identity.revoked_grants.covers(&user, issued)
        || locks.covers(&user, issued)
}

/// Checks that an unused code is still valid, and that the request matches its login.
fn check_first_use(
    command: &RedeemCode,
    state: &State,
    code: &CodeRecord,
    grant_id: &str,
) -> Result<(), Rejection> {
    if command.attempt.is_empty() {
        return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "attempt"));
    }

    let identity = &state.identity;
    let has_client_and_connector =
        code.grant.as_ref().is_some_and(|grant| identity.has_client_and_connector(grant));
    let has_session = code.grant.as_ref().is_some_and(|grant| !grant.session_id.is_empty());
    // Below `Feature::Accounts`, a revocation stops an unused code only if the code has a session.
    let is_revoked =
        (has_session || state.has(Feature::Accounts)) && identity.revoked_grants.contains(grant_id);
    if !codes::is_redeemable(code, state.time) || !has_client_and_connector || is_revoked {
        return Err(grant_invalid("code"));
    }

    if code.redirect_uri != command.redirect_uri {
        return Err(grant_invalid("redirect_uri"));
    }
    // PKCE (RFC 7636): the proposing replica has computed `command.challenge` from the verifier.
    if code.challenge != command.challenge {
        return Err(grant_invalid("code_verifier"));
    }
    Ok(())
}

/// Starts a family that lasts for `seconds`, and returns whether it did. The grant gets no refresh
/// token if `seconds` is 0, or if the table is full.
fn issue_refresh_token(state: &mut State, code: &CodeRecord, grant_id: &str, seconds: u64) -> bool {
    let now = state.time;
    let identity = &mut state.identity;
    if identity.refresh_tokens.len() >= limits::REFRESH_TOKENS_MAX {
        identity.refresh_tokens.delete_expired(now);
    }

    // Beyond the limit there is no refresh token, and the user must log in again later.
    let has_refresh = seconds > 0 && identity.refresh_tokens.len() < limits::REFRESH_TOKENS_MAX;
    if has_refresh && let Some(grant) = &code.grant {
        identity.refresh_tokens.evict_oldest(grant);
        let family = RefreshRecord {
            grant_id: grant_id.to_owned(),
            grant: code.grant.clone(),
            generation: 1,
            ..RefreshRecord::default()
        };
        identity.refresh_tokens.set(
            family
                .with_rotated(now)
                .with_created(now)
                .with_ends(now + Duration::from_secs(seconds)),
        );
    }
    has_refresh
}

fn belongs_to_client(code: &CodeRecord, client: &str) -> bool {
    code.grant.as_ref().is_some_and(|grant| grant.client_id == client)
}

/// Records that an ID token will be signed for the code. Returns the reply from which the proposing
/// replica makes the tokens.
fn record_token_and_reply(state: &mut State, code: &CodeRecord, grant_id: String) -> Granted {
    state.people_handler().record_redeemed_code(code);
    // The first refresh token has generation 1, and 0 means that there is none.
    let generation = u64::from(code.has_refresh);
    Granted { grant: code.grant.clone(), grant_id, generation }
}

/// Rotates a refresh token. For a few seconds the previous token returns the same successor: the
/// response may have been lost, or two requests were sent concurrently. Later reuse means that the
/// token may have been stolen, so the grant is revoked.
impl ReplicatedCommand for RefreshGrant {
    type Owner = owner::Identity;
    type Reply = Option<Granted>;

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(clients::describe(&self.client_id))
    }

    fn audited_user(&self, state: &State) -> Option<String> {
        let grant =
            state.identity.refresh_tokens.get(&self.grant_id, state.time)?.grant.as_ref()?;
        audited_user_of(state, grant, &self.client_id)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<Option<Granted>, Rejection> {
        let now = state.time;
        let mut family = family_to_refresh(self, state)?.clone();
        let mut grant = refreshed_grant(self, state, &family)?;

        let is_previous_token = self.generation.checked_add(1) == Some(family.generation);
        let grace_ends = family.rotated() + limits::REFRESH_REUSE_GRACE;
        let is_retry = is_previous_token && now <= grace_ends;
        let is_token_used = self.generation < family.generation;
        if is_token_used && !is_retry {
            state.identity.revoke_grant(&self.grant_id, now);
            return Ok(None);
        }

        let has_asked_provider =
            self.person.is_some() && state.accounts().refresh_asks_provider(&grant);
        if !has_asked_provider && !is_retry {
            state.accounts().check_stored_claims(&grant)?;
        }

        let source = if has_asked_provider { ClaimsSource::Provider } else { ClaimsSource::Stored };
        state.account_handler().reconcile_claims(&mut grant, source);
        state.people_handler().record_id_token(&grant);
        if !is_retry {
            family.lease = Bytes::new();
            family.set_lease_ends(None);
            // The count continues from the token, which can be ahead of the state after a restore.
            family.generation = self.generation.saturating_add(1);
            family.set_rotated(now);
        }
        family.grant = Some(grant.clone());
        let generation = family.generation;
        state.identity.refresh_tokens.set(family);
        if self.person.is_some() {
            state.people_handler().record_user_at_level_4(&grant, source);
        }

        let reply = Granted { grant: Some(grant), grant_id: self.grant_id.clone(), generation };
        Ok(Some(reply))
    }
}

/// The family of the refresh token, if it was issued to the command's client.
fn family_to_refresh<'a>(
    command: &RefreshGrant,
    state: &'a State,
) -> Result<&'a RefreshRecord, Rejection> {
    if let Some(family) = state.identity.refresh_tokens.get(&command.grant_id, state.time)
        && let Some(grant) = &family.grant
        && grant.client_id == command.client_id
    {
        return Ok(family);
    }
    Err(grant_invalid("refresh_token"))
}

/// The family's grant with the claims of the command. Fails if its client or connector was
/// deleted, or if its user is revoked or locked.
fn refreshed_grant(
    command: &RefreshGrant,
    state: &State,
    family: &RefreshRecord,
) -> Result<Grant, Rejection> {
    let identity = &state.identity;
    let mut grant = family.grant.clone().unwrap_or_default();
    if !identity.has_client_and_connector(&grant) {
        return Err(grant_invalid("refresh_token"));
    }
    // `person` has the claims for the new tokens. The proposing replica leaves it out if it has
    // seen that the refresh token is used already.
    if command.person.is_some() {
        grant.person.clone_from(&command.person);
        codes::check(&grant)?;
    }

    // The refresh may have brought a new address, under which the user is revoked or locked.
    let user = user_of(&grant);
    let created = family.created();
    if identity.revoked_grants.covers(&user, created)
        || state.management.locks().covers(&user, created)
        || state.management.locks().is_account_locked(AccountRef::of_grant(&grant))
    {
        return Err(grant_invalid("refresh_token"));
    }
    Ok(grant)
}

/// Takes or releases the lease that lets only one request at a time ask the identity provider for a
/// refresh. A provider may accept each of its own refresh tokens only once, and end the login at a
/// second use.
impl ReplicatedCommand for LeaseRefresh {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    /// The refresh is audited later, by `RefreshGrant`.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::Accounts)?;
        limits::check_size("attempt", self.attempt.len(), ID_BYTES)?;

        let families = &mut state.identity.refresh_tokens;
        let now = state.time;
        let family =
            families.get(&self.grant_id, now).ok_or_else(|| grant_invalid("refresh_token"))?;
        let is_token_used = self.generation < family.generation;
        let is_leased_to_other =
            family.lease != self.attempt && family.lease_ends().is_some_and(|end| now < end);
        if is_token_used || is_leased_to_other {
            return Err(grant_invalid("refresh_token"));
        }

        let mut family = family.clone();
        if self.release {
            family.lease = Bytes::new();
            family.set_lease_ends(None);
        } else {
            family.lease.clone_from(&self.attempt);
            family.set_lease_ends(now + limits::REFRESH_LEASE);
        }
        families.set(family);
        Ok(())
    }
}

/// Revokes a client's grant: its refresh tokens, and its access tokens for requests to this server.
impl ReplicatedCommand for EndGrant {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(clients::describe(&self.client_id))
    }

    fn audited_user(&self, state: &State) -> Option<String> {
        let grant =
            state.identity.refresh_tokens.get(&self.grant_id, state.time)?.grant.as_ref()?;
        audited_user_of(state, grant, &self.client_id)
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        !before.identity.revoked_grants.contains(&self.grant_id)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let now = state.time;
        let identity = &mut state.identity;
        let grant =
            identity.refresh_tokens.get(&self.grant_id, now).and_then(|it| it.grant.as_ref());
        // A grant without refresh tokens has no family. For such a grant, the proposing replica has
        // checked the client in the access token.
        if grant.is_none_or(|grant| grant.client_id == self.client_id) {
            identity.revoke_grant(&self.grant_id, now);
        }
        Ok(())
    }
}

/// Deletes expired codes, refresh tokens, revoked grants, retired keys and records of logins, and
/// ends a batch of the logins of deleted clients and connectors.
impl ReplicatedCommand for ForgetGrants {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const IS_PERIODIC: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("grants that are over".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.identity.delete_expired(state.time);
        state.account_handler().end_batch_of_orphans();
        // These notices were delivered, or their applications no longer want them.
        for id in &self.logout_notices {
            state.identity.sign_ins.logout_notices.remove(id);
        }
        Ok(())
    }
}
