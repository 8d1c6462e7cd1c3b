//! The commands that issue tokens to robots and root, and that revoke and delete tokens.
//! Tokens for users are issued in `people/user_tokens.rs`.
//!
//! A revoked token is invalid at once. Deleting many tokens takes time, so periodic commands do
//! that in batches.

use std::time::Duration;

use muster_log::{
    DeleteExpiredTokens, ForgetRevokedTokens, IssueRobotToken, Rejection, RejectionKind,
    RevokeToken, RotateRootToken, TokenIssued, TokensRemoved,
};
use muster_pachyderm::auth_v2::Permission;

use super::principal::{self, Principal};
use super::visible_names::check_principal_visible;
use crate::access::AccessRule;
use crate::command::ReplicatedCommand;
use crate::level::{AppliedEntry, Feature};
use crate::rpcs::{self, Rpc};
use crate::secret::{self, Digest};
use crate::{LogTime, State, limits, owner, rejection};

fn audited_token(state: &State, owner: &str, digest: &[u8]) -> String {
    match Digest::try_from(digest) {
        Ok(digest) if state.has(Feature::AuditedTokenIds) => {
            format!("token of {owner} (ID {})", super::tokens::id_of(&digest))
        }
        Ok(_) | Err(_) => format!("token of {owner}"),
    }
}

/// Issues a token for a robot. The robot need not exist.
impl ReplicatedCommand for IssueRobotToken {
    type Owner = owner::Session;
    type Reply = TokenIssued;

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthGetRobotToken);
    const RPC: Option<Rpc> = Some(rpcs::AUTH_GET_ROBOT_TOKEN);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, state: &State) -> Option<String> {
        Some(audited_token(state, &robot_principal(self), &self.token_digest))
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        check_principal_visible(state, "robot", &robot_principal(self))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<TokenIssued, Rejection> {
        let entry = state.entry();
        let auth = &mut state.auth;
        auth.require_on()?;

        let name = robot_name(self);
        if name.is_empty() {
            return Err(rejection::new(RejectionKind::RobotNameEmpty));
        }
        if name.contains(':') {
            return Err(rejection::new(RejectionKind::RobotNameHasColon));
        }
        let subject = robot_principal(self);
        principal::check(&subject)?;

        let ttl = u64::try_from(self.ttl_seconds)
            .map_err(|_| rejection::new(RejectionKind::TtlNegative))?;
        let digest = secret::read("token_digest", &self.token_digest)?;
        auth.tokens.check_new(&digest)?;

        let expires = if ttl == 0 { LogTime::NEVER } else { entry.time + Duration::from_secs(ttl) };
        auth.tokens.insert(digest, &subject, expires, entry.index);
        if entry.has(Feature::TokenCreators) {
            auth.tokens.set_creator(&digest, caller.name());
        }
        if entry.has(Feature::TokenOrigins) {
            auth.tokens.set_origin(&digest, entry.time, "");
        }
        Ok(TokenIssued { subject, ..TokenIssued::default() }.with_expires(expires))
    }
}

/// The robot's name without the prefix, which callers may omit.
fn robot_name(command: &IssueRobotToken) -> &str {
    command.robot.strip_prefix(principal::ROBOT_PREFIX).unwrap_or(&command.robot)
}

fn robot_principal(command: &IssueRobotToken) -> String {
    format!("{}{}", principal::ROBOT_PREFIX, robot_name(command))
}

impl ReplicatedCommand for RevokeToken {
    type Owner = owner::Session;
    type Reply = TokensRemoved;

    /// Tokens can be revoked by any caller who has them.
    const ACCESS: AccessRule = AccessRule::Token;
    const RPC: Option<Rpc> = Some(rpcs::AUTH_REVOKE_AUTH_TOKEN);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        if let Ok(digest) = Digest::try_from(self.token_digest.as_ref())
            && let Some(token) = state.auth.tokens.get(&digest)
        {
            return Some(audited_token(state, &token.subject, &digest));
        }
        Some("no known token".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<TokensRemoved, Rejection> {
        let entry = state.entry();
        let auth = &mut state.auth;
        let digest = secret::read("token_digest", &self.token_digest)?;

        let number = u64::from(auth.tokens.revoke(&digest, entry.index));
        Ok(TokensRemoved { number, ..TokensRemoved::default() })
    }
}

/// How many tokens the revoking log entry itself deletes; `ForgetRevokedTokens` deletes the rest.
/// A request for 0 means all of them.
pub(crate) fn deleted_at_once(requested: u32) -> usize {
    if requested == 0 {
        return usize::MAX;
    }
    usize::try_from(requested).unwrap_or(limits::DELETED_PER_ENTRY_MAX)
}

/// Deletes a limited number of expired tokens, including those in the revocation list.
impl ReplicatedCommand for DeleteExpiredTokens {
    type Owner = owner::Session;
    type Reply = TokensRemoved;

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthDeleteExpiredTokens);
    const RPC: Option<Rpc> = Some(rpcs::AUTH_DELETE_EXPIRED_AUTH_TOKENS);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const IS_PERIODIC: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("expired tokens".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<TokensRemoved, Rejection> {
        let removed = state.auth.tokens.delete_expired(state.time, deletion_limit(self.max));
        Ok(removed)
    }
}

/// Deletes a limited number of the tokens that remain after all tokens of a principal were revoked.
impl ReplicatedCommand for ForgetRevokedTokens {
    type Owner = owner::Session;
    type Reply = TokensRemoved;

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const IS_PERIODIC: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("revoked tokens".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<TokensRemoved, Rejection> {
        let removed = state.auth.tokens.delete_revoked(deletion_limit(self.max));
        Ok(removed)
    }
}

/// How many tokens a periodic command deletes. A request for 0 means the maximum.
fn deletion_limit(requested: u32) -> usize {
    match usize::try_from(requested) {
        Ok(0) | Err(_) => limits::DELETED_PER_ENTRY_MAX,
        Ok(max) => max.min(limits::DELETED_PER_ENTRY_MAX),
    }
}

/// Replaces all tokens of root with one token, which may be one of the current ones.
impl ReplicatedCommand for RotateRootToken {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthRotateRootToken);
    const RPC: Option<Rpc> = Some(rpcs::AUTH_ROTATE_ROOT_TOKEN);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("token of {}", principal::ROOT))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let entry = state.entry();
        let configured = configured_root_token(self, entry)?;
        let auth = &mut state.auth;
        let digest = secret::read("token_digest", &self.token_digest)?;

        // A revoked token that awaits its deletion is no root token, but still takes its digest.
        let is_root_token =
            auth.tokens.get(&digest).is_some_and(|token| *token.subject == *principal::ROOT);
        if !is_root_token && auth.tokens.get_stored(&digest).is_some() {
            return Err(rejection::new(RejectionKind::TokenTaken));
        }
        auth.require_on()?;

        // The new token may already be a root token. `insert` needs a digest that is not stored,
        // and `revoke_subject` may defer deletions, so this call deletes that token first.
        auth.tokens.revoke(&digest, entry.index);
        auth.tokens.revoke_subject(principal::ROOT, entry.index, deleted_at_once(self.at_once));
        if let Some(configured) = configured {
            auth.tokens.revoke_unissued(configured, entry.index);
        }
        auth.tokens.insert(digest, principal::ROOT, LogTime::NEVER, entry.index);
        Ok(())
    }
}

/// The token in the replicas' file, which a rotation revokes too.
fn configured_root_token(
    command: &RotateRootToken,
    entry: AppliedEntry,
) -> Result<Option<Digest>, Rejection> {
    if !entry.has(Feature::RetiredRootToken) || command.configured_digest.is_empty() {
        return Ok(None);
    }
    secret::read("configured_digest", &command.configured_digest).map(Some)
}
