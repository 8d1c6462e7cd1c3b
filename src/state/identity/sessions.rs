//! Browser sessions, and the logout notices that follow from their end.

use muster_log::{
    BrowserSession, EndSessions, Grant, LogoutNotice, Rejection, SessionsEnded, reply,
};
use muster_pachyderm::auth_v2::Permission;

use super::IdentityState;
use super::end_access::Scope;
use super::grants::{grant_invalid, principal_of, user_of};
use super::sign_ins::require_feature;
use super::table::Row;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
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
        grant: &Grant,
        grant_id: String,
        renewed: Option<&BrowserSession>,
        now: LogTime,
    ) -> Result<Option<BrowserSession>, Rejection> {
        if grant.session_id.is_empty() {
            return Ok(None);
        }
        let known = self.sign_ins.sessions.get(&grant.session_id, now);
        // A repetition of its first login must not start an ended session again.
        if self.revoked_grants.contains_session(&grant.session_id) {
            return Err(grant_invalid("session"));
        }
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
                earlier_ids: known.unwrap_or(renewed).earlier_ids.clone(),
                ..renewed.clone()
            },
        };
        self.add_login(&mut session, grant, grant_id, now);
        Ok(Some(session))
    }

    /// Lists the client and the grant in the session. A full list forgets an older entry.
    fn add_login(
        &self,
        session: &mut BrowserSession,
        grant: &Grant,
        grant_id: String,
        now: LogTime,
    ) {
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
    }

    pub(super) fn queue_logout_notices(&mut self, session: &BrowserSession, now: LogTime) {
        let id = &session.id;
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
    }
}

impl State {
    /// Stores the session of a login. The sessions that it displaces end as with a logout.
    pub(super) fn store_session(&mut self, mut session: BrowserSession) {
        let table = self.identity.sign_ins.sessions.clone();
        let now = self.time;
        if self.has(Feature::Accounts) && table.get(&session.id, now).is_none() {
            session.earlier_ids.retain(|id| table.get(id, now).is_some());
            let excess = session.earlier_ids.len().saturating_sub(limits::SESSIONS_PER_USER_MAX);
            let mut displaced: Vec<String> = session.earlier_ids.drain(..excess).collect();

            // Strangers can claim an unverified address, so they displace each other first.
            let is_verified = |other: &&BrowserSession| {
                now <= other.ends()
                    && other.person.as_ref().is_some_and(|person| person.email_verified)
            };
            let first = table.displaceable(&session).into_iter().min_by_key(is_verified);
            displaced.extend(first.map(|other| other.id.clone()));

            for id in &displaced {
                self.end_access(Scope::Browser(id));
            }
        }
        self.identity.sign_ins.sessions.set(session);
    }

    /// Ends the grants and sessions of a deleted client or connector, so that a new one with its ID
    /// does not inherit them.
    pub(super) fn end_orphans(&mut self) {
        if !self.has(Feature::Accounts) {
            return self.identity.delete_orphans(self.time);
        }
        self.forget_directories_of_deleted_connectors();

        let before = self.identity.clone();
        for session in before.sign_ins.sessions.iter() {
            if before.connectors.get(&session.connector_id).is_none() {
                self.end_access(Scope::Browser(&session.id));
            }
        }

        let families =
            before.refresh_tokens.iter().map(|family| (family.grant_id.clone(), &family.grant));
        for (id, grant) in families.chain(before.codes.grants()) {
            if grant.as_ref().is_some_and(|grant| !before.has_client_and_connector(grant)) {
                self.identity.revoke_grant(&id, self.time);
            }
        }
    }

    /// The ID of the last session that the user of the session `id` has started in its browser.
    pub fn last_session_of_browser<'a>(&'a self, id: &'a str) -> &'a str {
        let table = &self.identity.sign_ins.sessions;
        let owner = table.get(id, self.time).and_then(Row::owner).unwrap_or_default();
        let own = table.of_owner(&owner).filter_map(|other| table.get(other, self.time));
        let later = own.filter(|other| other.earlier_ids.iter().any(|earlier| earlier == id));
        later.max_by_key(|other| other.created_us).map_or(id, |last| &last.id)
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
            || (before.has(Feature::Accounts) && !self.user.is_empty())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        limits::check_text("user", &self.user, limits::PRINCIPAL_BYTES_MAX)?;
        if self.ids.len() > limits::SESSIONS_ENDED_AT_ONCE_MAX {
            return Err(rejection::too_many("sessions", limits::SESSIONS_ENDED_AT_ONCE_MAX));
        }

        if state.has(Feature::Accounts) {
            return Ok(reply::Kind::SessionsEnded(end_named_sessions(self, state)));
        }

        let identity = &mut state.identity;
        let now = state.time;
        let named: u64 = self.ids.iter().map(|id| u64::from(identity.end_session(id, now))).sum();
        let number = named + identity.end_sessions_of(&self.user, now);
        Ok(reply::Kind::SessionsEnded(SessionsEnded { number, ..SessionsEnded::default() }))
    }
}

/// Ends the access of the browsers and of the user that the command names.
fn end_named_sessions(command: &EndSessions, state: &mut State) -> SessionsEnded {
    let browsers: Vec<String> =
        command.ids.iter().map(|id| state.last_session_of_browser(id).to_owned()).collect();
    let user = (!command.user.is_empty()).then(|| state.find_user(&command.user));
    let scopes =
        browsers.iter().map(|id| Scope::Browser(id)).chain(user.as_ref().map(Scope::AllSessions));

    let mut all = SessionsEnded::default();
    for scope in scopes {
        let ended = state.end_access(scope);
        all.number += ended.sessions;
        all.tokens += ended.tokens;
        all.refresh_tokens += ended.refresh_tokens;
    }
    all
}
