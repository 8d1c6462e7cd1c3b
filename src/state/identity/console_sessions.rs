//! Sessions of the web console. A session only holds a token for a browser, so it has the roles of
//! that token, and ends when the token is revoked.
//!
//! A *link* is a row of the same table that can only be exchanged for a session, and only once.

use std::time::Duration;

use muster_log::{
    ConsoleSession, EndConsoleSession, Rejection, RejectionKind, StartConsoleSession,
};
use prost::Message as _;

use super::table::Row;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::time::LogTime;
use crate::{State, limits, owner, rejection};

impl Row for ConsoleSession {
    const MAX: usize = limits::CONSOLE_SESSIONS_MAX;
    const PER_OWNER_MAX: usize = limits::CONSOLE_SESSIONS_PER_PRINCIPAL_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn kept_until(&self) -> LogTime {
        self.ends()
    }

    fn owner(&self) -> Option<String> {
        Some(self.principal.clone())
    }
}

/// Stores a session or a link for the caller. If the command names a link, that link is used up.
impl ReplicatedCommand for StartConsoleSession {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Token;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const NEEDS_ROLE: bool = false;
    /// The rows expire, so the growth is not permanent. With `true`, a nearly full disk would
    /// reject this command, just when operators need the console.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let is_link = self.session.as_ref().is_some_and(|it| it.is_link);
        Some(if is_link { "console link" } else { "console session" }.to_owned())
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        state.require(Feature::SignInRecords)?;
        let session = self.session.clone().unwrap_or_default();
        limits::check_size("token", session.encoded_len(), limits::TEXT_BYTES_MAX)?;
        // The browser session of the login may have ended in the meantime.
        if state.identity.revoked_grants.contains_session(&session.browser_session_id) {
            return Err(rejection::new(RejectionKind::LoginUnknown));
        }

        let sessions = &mut state.identity.sign_ins.console_sessions;
        let is_retry = sessions.get(&session.id, state.time).is_some();
        if is_retry {
            return Ok(());
        }
        let link = sessions.get(&self.link_id, state.time);
        let is_link_of_caller = link.is_some_and(|it| it.is_link && it.principal == caller.name());
        if !self.link_id.is_empty() && !is_link_of_caller {
            return Err(rejection::new(RejectionKind::LoginUnknown));
        }

        sessions.remove(&self.link_id);
        let lifetime = Duration::from_secs(self.seconds.min(limits::CONSOLE_SESSION_SECONDS));
        let session = ConsoleSession { principal: caller.name().to_owned(), ..session };
        sessions.set(session.with_ends(state.time + lifetime));
        Ok(())
    }
}

impl ReplicatedCommand for EndConsoleSession {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        let session_exists = self.audited_user(state).is_some();
        session_exists.then(|| "console session".to_owned())
    }

    fn audited_user(&self, state: &State) -> Option<String> {
        let session = state.identity.sign_ins.console_sessions.get(&self.id, state.time);
        session.map(|it| it.principal.clone())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.identity.sign_ins.console_sessions.remove(&self.id);
        Ok(())
    }
}
