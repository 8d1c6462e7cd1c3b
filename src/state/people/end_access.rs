//! Ends the access of a user. Locks, revocations, logouts, displaced sessions and deleted connectors
//! all call [`PeopleHandler::end_access`]. The table in `docs/guides/remove-access.md` shows the result.
//!
//! A user's *names* are their principals, such as `user:ann@example.com`. A *family* is the record
//! of the refresh tokens of one grant.

use std::collections::BTreeMap;

use muster_log::{BrowserSession, ConsoleSession};
use muster_system::saturating_cast;

use super::PeopleHandler;
use crate::identity::accounts::{AccountRef, User};
use crate::identity::grants::principal_of;
use crate::level::Feature;

/// How many tokens of one name the log entry deletes. Further tokens become invalid at once, and
/// are deleted later.
const TOKENS_DELETED_PER_NAME_MAX: usize = 128;

/// Whose access ends, and how much of it.
#[derive(Clone, Copy)]
pub(crate) enum Scope<'a> {
    /// All that a browser has got with the session of this ID, and with its earlier sessions.
    Browser(&'a str),
    /// All sessions, grants and tokens that the user has at this server.
    AllSessions(&'a User),
    /// As `AllSessions`, and also the user's ID tokens for clusters and enrollment tokens.
    Lock(&'a User),
    /// As `Lock`, but reusable enrollment tokens work again if the user returns to the directory.
    DirectoryLock(&'a User),
}

/// Each kind of thing that gives a user access. [`PeopleHandler::end_access`] has a case for each kind.
#[derive(Clone, Copy)]
enum Credential {
    BrowserSession,
    /// The authorization code, refresh tokens and access tokens of a login to an application.
    Grant,
    ConsoleSession,
    /// An ID token or a finished login, for which this server would issue a token.
    LoginProof,
    /// A token of this server.
    Token,
    /// An ID token, for which a cluster would issue a token.
    ClusterIdToken,
    EnrollmentToken,
}

const CREDENTIALS: [Credential; 7] = [
    Credential::BrowserSession,
    Credential::Grant,
    Credential::ConsoleSession,
    Credential::LoginProof,
    Credential::Token,
    Credential::ClusterIdToken,
    Credential::EnrollmentToken,
];

/// What [`PeopleHandler::end_access`] has ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ended {
    pub(crate) sessions: u64,
    pub(crate) refresh_tokens: u64,
    pub(crate) tokens: u64,
    pub(crate) has_withdrawn_keys: bool,
}

/// Browser sessions by their IDs.
type Sessions = BTreeMap<String, BrowserSession>;

impl PeopleHandler<'_> {
    /// Ends all credentials in the scope.
    pub(crate) fn end_access(&mut self, scope: Scope<'_>) -> Ended {
        let user = match scope {
            Scope::Browser(_) => None,
            Scope::AllSessions(user) | Scope::Lock(user) | Scope::DirectoryLock(user) => Some(user),
        };
        let sessions = self.sessions_in(scope);

        let mut ended = Ended::default();
        for credential in CREDENTIALS {
            match credential {
                Credential::BrowserSession => ended.sessions = self.end_browser_sessions(&sessions),
                Credential::Grant => ended.refresh_tokens = self.end_grants(&sessions, user),
                Credential::ConsoleSession => self.end_console_sessions(&sessions, user),
                Credential::LoginProof => self.end_login_proofs(&sessions, user),
                Credential::Token => {
                    if let Some(user) = user {
                        ended.tokens = self.end_server_tokens(user);
                    }
                }
                Credential::ClusterIdToken => {
                    if let Scope::Lock(user) | Scope::DirectoryLock(user) = scope {
                        ended.has_withdrawn_keys = self.withdraw_keys_of(user);
                    }
                }
                Credential::EnrollmentToken => self.end_enrollment_tokens(scope),
            }
        }
        ended
    }

    fn end_enrollment_tokens(&mut self, scope: Scope<'_>) {
        let can_suspend = self.entry.has(Feature::SuspendedTokens);
        let tokens = &mut self.management.enrollment_tokens;
        match scope {
            Scope::DirectoryLock(user) if can_suspend => tokens.suspend_those_of(user),
            Scope::Lock(user) | Scope::DirectoryLock(user) => {
                tokens.retain(|token| !user.has_name(&token.created_by));
            }
            Scope::Browser(_) | Scope::AllSessions(_) => {}
        }
    }

    fn sessions_in(&self, scope: Scope<'_>) -> Sessions {
        let table = &self.identity.sign_ins.sessions;
        let ids: Vec<&str> = match scope {
            Scope::Browser(id) => {
                let earlier = table
                    .get(id, self.entry.time)
                    .into_iter()
                    .flat_map(|session| &session.earlier_ids);
                earlier.map(String::as_str).chain([id]).collect()
            }
            Scope::AllSessions(user) | Scope::Lock(user) | Scope::DirectoryLock(user) => {
                let by_name =
                    user.names.iter().flat_map(|name| table.of_owner(name)).map(AsRef::as_ref);
                let by_account =
                    user.accounts.iter().flat_map(|id| table.named(&AccountRef::of_id(id).text()));
                by_account.map(|session| session.id.as_str()).chain(by_name).collect()
            }
        };
        ids.into_iter()
            .filter_map(|id| Some((id.to_owned(), table.get(id, self.entry.time)?.clone())))
            .collect()
    }

    /// Deletes the sessions, queues their logout notices, and returns their number.
    fn end_browser_sessions(&mut self, sessions: &Sessions) -> u64 {
        for session in sessions.values() {
            self.identity.sign_ins.sessions.remove(&session.id);
            self.identity.queue_logout_notices(session, self.entry.time);
        }
        saturating_cast::<u64>(sessions.len())
    }

    /// Makes this server refuse the ID tokens of the sessions, and all signed tokens and finished
    /// logins that the user has got until now.
    fn end_login_proofs(&mut self, sessions: &Sessions, user: Option<&User>) {
        let until = self.management.id_token_expiry(self.identity, self.entry.time);
        for id in sessions.keys() {
            self.identity.revoked_grants.insert_session(id, until);
        }

        let Some(user) = user else { return };
        for name in &user.names {
            self.auth.logins.fail_finished(name);
            self.identity.revoked_grants.insert_all_spellings(name, self.entry.time);
        }
    }

    /// Revokes the user's tokens for this server, and returns their number.
    fn end_server_tokens(&mut self, user: &User) -> u64 {
        let mut revoked = 0;
        for name in &user.names {
            revoked += self.auth.tokens.revoke_subject(
                name,
                self.entry.index,
                TOKENS_DELETED_PER_NAME_MAX,
            );
        }
        revoked
    }

    /// Revokes the grants of the sessions and of the user, and returns the number of ended refresh
    /// tokens. A grant with neither a session nor a refresh token is not found here. The revocation
    /// of the user's names in `end_login_proofs` covers its code and access token.
    fn end_grants(&mut self, sessions: &Sessions, user: Option<&User>) -> u64 {
        let families = self.identity.refresh_tokens.clone();
        let now = self.entry.time;
        let mut ids: Vec<&str> = Vec::new();
        for session in sessions.values() {
            ids.extend(session.grant_ids.iter().map(String::as_str));
            // A session lists only its newest grants. Older ones are found by their refresh tokens.
            let name = principal_of(session.person.as_ref());
            let user_families = families.of_user(&name).filter_map(|id| families.get(id, now));
            let session_families = user_families.filter(|family| {
                family.grant.as_ref().is_some_and(|grant| grant.session_id == session.id)
            });
            ids.extend(session_families.map(|family| family.grant_id.as_str()));
        }

        if let Some(user) = user {
            let by_account =
                user.accounts.iter().flat_map(|id| families.of_account(AccountRef::of_id(id)));
            let by_name = user.names.iter().flat_map(|name| families.of_user(name));
            ids.extend(by_account.chain(by_name).map(AsRef::<str>::as_ref));
        }

        let mut refresh_tokens = 0;
        for id in ids {
            // An ID can be listed twice, but its family is gone after the first revocation.
            if self.identity.refresh_tokens.get(id, now).is_some() {
                refresh_tokens += 1;
            }
            self.identity.revoke_grant(id, now);
        }
        refresh_tokens
    }

    /// Deletes the console sessions of the user, and the ones that came from these browser
    /// sessions.
    fn end_console_sessions(&mut self, sessions: &Sessions, user: Option<&User>) {
        let table = self.identity.sign_ins.console_sessions.clone();
        let must_end = |console: &&ConsoleSession| {
            let belongs_to_user = user.is_some_and(|user| user.names.contains(&console.principal));
            // A login at a lower feature level recorded no browser session, so it may have come
            // from one of the sessions that end.
            let is_from_login = console.owns_token;
            let has_unknown_browser = is_from_login && console.browser_session_id.is_empty();
            belongs_to_user
                || sessions.contains_key(&console.browser_session_id)
                || has_unknown_browser
        };

        let owners = sessions.values().map(|session| principal_of(session.person.as_ref()));
        for name in owners.chain(user.into_iter().flat_map(|user| user.names.clone())) {
            let consoles = table.of_owner(&name).filter_map(|id| table.get(id, self.entry.time));
            for console in consoles.filter(must_end) {
                self.identity.sign_ins.console_sessions.remove(&console.id);
            }
        }
    }
}
