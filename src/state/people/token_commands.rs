//! The commands for tokens of this server that must respect the other access of their user.

use muster_log::{Rejection, RejectionKind, RestoreToken, RevokeTokensOf, TokensRemoved};
use muster_pachyderm::auth_v2::Permission;

use super::end_access::Scope;
use crate::access::AccessRule;
use crate::auth::principal::{self, Principal};
use crate::auth::token_commands::deleted_at_once;
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::earlier_levels::people::level3::end_logins_at_level_3;
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::{LogTime, State, limits, owner, rejection, secret};

/// Revokes all tokens of one subject with one entry. Further entries may be needed to delete them.
/// A user also loses everything that could be exchanged for a new token.
impl ReplicatedCommand for RevokeTokensOf {
    type Owner = owner::Session;
    type Reply = TokensRemoved;

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthRevokeUserTokens);
    const RPC: Option<Rpc> = Some(rpcs::AUTH_REVOKE_AUTH_TOKENS_FOR_USER);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("token of {}", self.subject))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<TokensRemoved, Rejection> {
        let entry = state.entry();
        let auth = &mut state.auth;
        limits::check_text("username", &self.subject, limits::PRINCIPAL_BYTES_MAX)?;
        if principal::has_root_prefix(&self.subject) {
            return Err(rejection::with_subject(RejectionKind::SubjectFixed, &self.subject));
        }

        let number =
            auth.tokens.revoke_subject(&self.subject, entry.index, deleted_at_once(self.at_once));
        let mut removed = end_logins(state, &self.subject);
        removed.number += number;
        Ok(removed)
    }
}

/// Ends what a user could exchange for a new token, for all of their accounts and addresses.
fn end_logins(state: &mut State, subject: &str) -> TokensRemoved {
    if !UserName::is_user(subject) {
        return TokensRemoved::default();
    }
    if !state.has(Feature::Accounts) {
        return end_logins_at_level_3(state, subject);
    }

    let user = state.people().find_user(subject);
    let ended = state.people_handler().end_access(Scope::AllSessions(&user));
    TokensRemoved { number: ended.tokens, refresh_tokens: ended.refresh_tokens, more: false }
}

/// Restores a token from a backup with its original expiry. Rejects expired, revoked and existing
/// tokens.
impl ReplicatedCommand for RestoreToken {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthRestoreToken);
    const RPC: Option<Rpc> = Some(rpcs::AUTH_RESTORE_AUTH_TOKEN);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("token of {}", self.subject))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        let entry = state.entry();
        let auth = &mut state.auth;
        auth.require_on()?;
        let expires = self.expires();
        if expires != LogTime::NEVER && expires <= entry.time {
            return Err(rejection::new(RejectionKind::TokenExpiryPast));
        }
        principal::check(&self.subject)?;
        let digest = secret::read("token_digest", &self.token_digest)?;
        auth.tokens.check_restored(&digest)?;
        state.management.locks().require_unlocked(&self.subject)?;

        auth.tokens.insert(digest, &self.subject, expires, entry.index);
        if entry.has(Feature::TokenCreators) {
            auth.tokens.set_creator(&digest, caller.name());
        }
        Ok(())
    }
}
