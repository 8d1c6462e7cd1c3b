//! Browser sessions, and the logout notices that follow from their end.

use std::sync::Arc;

use muster_log::{
    BrowserSession, EndSessions, Grant, LogoutNotice, Rejection, SessionsEnded, reply,
};
use muster_pachyderm::auth_v2::Permission;

use super::IdentityState;
use super::grants::{grant_invalid, principal_of, user_of};
use super::sign_ins::require_feature;
use super::table::Row;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::time::LogTime;
use crate::{State, limits, rejection};

impl Row for BrowserSession {
    const MAX: usize = limits::SESSIONS_MAX;
    const PER_OWNER_MAX: usize = limits::SESSIONS_PER_USER_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn ends(&self) -> LogTime {
        LogTime(self.ends_us.max(self.kept_us))
    }

    fn owner(&self) -> Option<String> {
        Some(principal_of(self.person.as_ref()))
    }
}

impl Row for LogoutNotice {
    const MAX: usize = limits::LOGOUT_NOTICES_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn ends(&self) -> LogTime {
        LogTime(self.ends_us)
    }
}

impl IdentityState {
    /// The session of `grant` after its login, if it has one. `renewed` is present if the user has
    /// just come from the connector.
    pub(super) fn session_after_login(
        &self,
        (grant, grant_id): (&Grant, String),
        renewed: Option<&BrowserSession>,
        now: LogTime,
    ) -> Result<Option<BrowserSession>, Rejection> {
        if grant.session_id.is_empty() {
            return Ok(None);
        }
        let known = self.sign_ins.sessions.get(&grant.session_id, now);
        let is_of_user = |it: &BrowserSession| it.owner() == Some(user_of(grant));
        if !known.into_iter().chain(renewed).all(is_of_user) {
            return Err(grant_invalid("session"));
        }
        let mut session = match renewed {
            None => {
                let usable = known.filter(|it| now.0 <= it.ends_us);
                usable.ok_or_else(|| grant_invalid("session"))?.clone()
            }
            Some(renewed) => BrowserSession {
                id: grant.session_id.clone(),
                confirmed_us: now.0,
                created_us: known.map_or(now.0, |it| it.created_us),
                client_ids: known.map(|it| it.client_ids.clone()).unwrap_or_default(),
                grant_ids: known.map(|it| it.grant_ids.clone()).unwrap_or_default(),
                ..renewed.clone()
            },
        };
        session.client_ids.retain(|id| *id != grant.client_id);
        if session.client_ids.len() >= limits::SESSION_LOGINS_MAX {
            session.client_ids.remove(0);
        }
        session.client_ids.push(grant.client_id.clone());
        if session.grant_ids.len() >= limits::SESSION_LOGINS_MAX {
            // The tokens of a grant without a refresh token expire soon anyway.
            let is_short = |id: &String| self.refresh_tokens.get(id, now).is_none();
            let forgotten = session.grant_ids.iter().position(is_short).unwrap_or(0);
            session.grant_ids.remove(forgotten);
        }
        session.grant_ids.push(grant_id);
        Ok(Some(session))
    }

    /// Ends all sessions of a user, and returns their number.
    pub(super) fn end_sessions_of(&mut self, user: &str, now: LogTime) -> u64 {
        let ids: Vec<Arc<str>> = self.sign_ins.sessions.of_owner(user).cloned().collect();
        ids.iter().map(|id| u64::from(self.end_session(id, now))).sum()
    }

    /// Ends the refresh tokens and sessions of a deleted client or connector, so that a new one with
    /// its ID does not inherit them.
    pub(super) fn delete_orphans(&mut self, now: LogTime) {
        let is_orphan = |grant: &Grant| !self.has_client_and_connector(grant);
        let grants =
            self.refresh_tokens.iter().filter(|it| it.grant.as_ref().is_some_and(is_orphan));
        for id in grants.map(|it| it.grant_id.clone()).collect::<Vec<_>>() {
            self.refresh_tokens.remove(&id);
        }
        let sessions = self.sign_ins.sessions.iter();
        let sessions = sessions.filter(|it| self.connectors.get(&it.connector_id).is_none());
        for id in sessions.map(|it| it.id.clone()).collect::<Vec<_>>() {
            self.end_session(&id, now);
        }
    }

    /// Whether the session existed.
    fn end_session(&mut self, id: &str, now: LogTime) -> bool {
        let session = self.sign_ins.sessions.remove(id).filter(|it| now <= it.ends());
        let Some(session) = session else { return false };
        for grant_id in &session.grant_ids {
            self.revoke_grant(grant_id, now);
        }
        for client_id in &session.client_ids {
            let settings = self.clients.get(client_id).and_then(|it| it.settings.as_ref());
            if settings.is_some_and(|it| !it.backchannel_logout_uri.is_empty()) {
                self.sign_ins.logout_notices.set(LogoutNotice {
                    id: format!("{id}.{client_id}"),
                    session_id: id.to_owned(),
                    client_id: client_id.clone(),
                    connector_id: session.connector_id.clone(),
                    user_id: session.person.clone().unwrap_or_default().user_id,
                    ends_us: now.plus_seconds(limits::LOGOUT_NOTICE_SECONDS).0,
                });
            }
        }
        true
    }
}

/// Sent for an administrator, or by the server for a user who signs out.
impl ReplicatedCommand for EndSessions {
    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthRevokeUserTokens);
    const GROWS_STATE: bool = false;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        let describe = |id: &String| {
            let session = state.identity.sign_ins.sessions.get(id, state.time);
            let user = session.and_then(Row::owner).map(|user| format!(" of {user}"));
            format!("session:{id}{}", user.unwrap_or_default())
        };
        let all = (!self.user.is_empty()).then(|| format!("sessions of {}", self.user));
        Some(all.into_iter().chain(self.ids.iter().map(describe)).collect::<Vec<_>>().join(", "))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.identity.sign_ins.sessions.len() != after.identity.sign_ins.sessions.len()
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        limits::check_text("user", &self.user, limits::PRINCIPAL_BYTES_MAX)?;
        if self.ids.len() > limits::SESSIONS_ENDED_AT_ONCE_MAX {
            return Err(rejection::too_many("sessions", limits::SESSIONS_ENDED_AT_ONCE_MAX));
        }

        let (identity, now) = (&mut state.identity, state.time);
        let named: u64 = self.ids.iter().map(|id| u64::from(identity.end_session(id, now))).sum();
        let number = named + identity.end_sessions_of(&self.user, now);
        Ok(reply::Kind::SessionsEnded(SessionsEnded { number }))
    }
}
