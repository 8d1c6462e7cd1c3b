//! Browser sessions, and the logout notices that follow from their end.
//!
//! A session serves further logins until `ends`. It stays in the table until `kept`, so that
//! a logout can still revoke the tokens of its logins. When a browser gets a new session, that
//! session lists the previous ones in `earlier_ids`, and a logout ends them all.
//!
//! A *logout notice* tells an application that a session has ended (OIDC back-channel logout). The
//! notice is stored until it is delivered or expires.

use muster_log::{BrowserSession, Grant, LogoutNotice, Rejection};

use super::accounts::AccountRef;
use super::grants::{grant_invalid, principal_of, user_of};
use super::table::Row;
use super::{Accounts, IdentityState};
use crate::limits;
use crate::time::LogTime;

impl Row for BrowserSession {
    const MAX: usize = limits::SESSIONS_MAX;
    const PER_OWNER_MAX: usize = limits::SESSIONS_PER_USER_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn kept_until(&self) -> LogTime {
        self.ends().max(self.kept())
    }

    fn owner(&self) -> Option<String> {
        Some(principal_of(self.person.as_ref()))
    }

    fn names(&self) -> Vec<String> {
        vec![AccountRef::of_session(self).text()]
    }

    fn connector(&self) -> Option<&str> {
        Some(&self.connector_id)
    }
}

impl Row for LogoutNotice {
    const MAX: usize = limits::LOGOUT_NOTICES_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn kept_until(&self) -> LogTime {
        self.ends()
    }
}

impl IdentityState {
    /// The session to store for the login of `grant`, or none if the grant has no session.
    ///
    /// If the user has just authenticated at the connector, `renewed` starts or renews the session.
    /// Without `renewed`, the login resumes the stored session, which must not have ended.
    pub(crate) fn session_after_login(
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
        // A retry of the login that started a session must not revive the session after a logout.
        if self.revoked_grants.contains_session(&grant.session_id) {
            return Err(grant_invalid("session"));
        }
        let is_of_user = |it: &BrowserSession| it.owner() == Some(user_of(grant));
        if !known.into_iter().chain(renewed).all(is_of_user) {
            return Err(grant_invalid("session"));
        }

        let mut session = match renewed {
            None => {
                let usable = known.filter(|it| now <= it.ends());
                usable.ok_or_else(|| grant_invalid("session"))?.clone()
            }
            Some(renewed) => BrowserSession {
                id: grant.session_id.clone(),
                client_ids: known.map_or_default(|it| it.client_ids.clone()),
                grant_ids: known.map_or_default(|it| it.grant_ids.clone()),
                earlier_ids: known.unwrap_or(renewed).earlier_ids.clone(),
                ..renewed.clone()
            }
            .with_confirmed(now)
            .with_created(known.map_or(now, BrowserSession::created)),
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
            // The oldest grant without a refresh token is removed, because its tokens expire soon
            // anyway. If there is no such grant, the oldest grant is removed.
            let is_short_lived = |id: &String| self.refresh_tokens.get(id, now).is_none();
            let position = session.grant_ids.iter().position(is_short_lived).unwrap_or(0);
            session.grant_ids.remove(position);
        }
        session.grant_ids.push(grant_id);
    }

    /// Queues a notice for each client of the session that has a back-channel logout URI.
    pub(crate) fn queue_logout_notices(&mut self, session: &BrowserSession, now: LogTime) {
        let id = &session.id;
        for client_id in &session.client_ids {
            let settings = self.clients.get(client_id).and_then(|it| it.settings.as_ref());
            if settings.is_some_and(|it| !it.backchannel_logout_uri.is_empty()) {
                let notice = LogoutNotice {
                    id: format!("{id}.{client_id}"),
                    session_id: id.to_owned(),
                    client_id: client_id.clone(),
                    connector_id: session.connector_id.clone(),
                    user_id: session.person.clone().unwrap_or_default().user_id,
                    ..LogoutNotice::default()
                };
                self.sign_ins
                    .logout_notices
                    .set(notice.with_ends(now + limits::LOGOUT_NOTICE_LIFETIME));
            }
        }
    }
}

impl<'a> Accounts<'a> {
    /// The ID of the newest session that has followed the session `id` in the same browser and for
    /// the same user. Returns `id` if no session has followed.
    pub fn last_session_of_browser(self, id: &'a str) -> &'a str {
        let table = &self.identity.sign_ins.sessions;
        let owner = table.get(id, self.entry.time).and_then(Row::owner).unwrap_or_default();
        let sessions = table.of_owner(&owner).filter_map(|other| table.get(other, self.entry.time));
        let later = sessions.filter(|other| other.earlier_ids.iter().any(|earlier| earlier == id));
        later.max_by_key(|other| other.created()).map_or(id, |last| &last.id)
    }
}
