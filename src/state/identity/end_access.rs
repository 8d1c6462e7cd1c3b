//! Ends the access of a user. Locks, revocations, logouts, displaced sessions and deleted connectors
//! all call [`State::end_access`]. The table in `docs/guides/login.md` shows the result.

use std::collections::BTreeMap;

use muster_log::{BrowserSession, ConsoleSession, Grant};

use super::accounts::AccountRef;
use super::grants::{principal_of, user_of};
use super::user::User;
use crate::State;

/// Tokens of one name that the entry deletes. Further ones are invalid, and are deleted later.
const DELETED_AT_ONCE: usize = 128;

#[derive(Clone, Copy)]
pub(crate) enum Scope<'a> {
    /// All that a browser has got with the session of this ID, and with its earlier sessions.
    Browser(&'a str),
    /// All that signs the user in at this server.
    AllSessions(&'a User),
    /// Also what lets the user into a cluster.
    Lock(&'a User),
}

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

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ended {
    pub(crate) sessions: u64,
    pub(crate) refresh_tokens: u64,
    pub(crate) tokens: u64,
    pub(crate) has_withdrawn_keys: bool,
}

/// Browser sessions by their IDs.
type Sessions = BTreeMap<String, BrowserSession>;

impl State {
    /// Needs `Feature::Accounts`.
    pub(crate) fn end_access(&mut self, scope: Scope<'_>) -> Ended {
        let user = match scope {
            Scope::Browser(_) => None,
            Scope::AllSessions(user) | Scope::Lock(user) => Some(user),
        };
        let sessions = self.sessions_in(scope);
        let now = self.time;
        let names = || user.into_iter().flat_map(|user| &user.names);

        let mut ended = Ended::default();
        for credential in CREDENTIALS {
            match credential {
                Credential::BrowserSession => {
                    for session in sessions.values() {
                        self.identity.sign_ins.sessions.remove(&session.id);
                        self.identity.queue_logout_notices(session, now);
                        ended.sessions += 1;
                    }
                }
                Credential::Grant => ended.refresh_tokens = self.end_grants(&sessions, user),
                Credential::ConsoleSession => self.end_console_sessions(&sessions, user),
                Credential::LoginProof => {
                    let until = self.id_token_expiry(now);
                    for id in sessions.keys() {
                        self.identity.revoked_grants.insert_session(id, until);
                    }
                    for name in names() {
                        self.auth.logins.fail_finished(name);
                        self.identity.revoked_grants.insert_all_spellings(name, now);
                    }
                }
                Credential::Token => {
                    for name in names() {
                        ended.tokens +=
                            self.auth.tokens.revoke_subject(name, self.index, DELETED_AT_ONCE);
                    }
                }
                Credential::ClusterIdToken => {
                    if let Scope::Lock(user) = scope {
                        ended.has_withdrawn_keys = self.withdraw_keys_of(user);
                    }
                }
                Credential::EnrollmentToken => {
                    if let Scope::Lock(user) = scope {
                        self.management
                            .enrollment_tokens
                            .retain(|token| !user.has_name(&token.created_by));
                    }
                }
            }
        }
        ended
    }

    fn sessions_in(&self, scope: Scope<'_>) -> Sessions {
        let table = &self.identity.sign_ins.sessions;
        let ids: Vec<&str> = match scope {
            Scope::Browser(id) => {
                let earlier =
                    table.get(id, self.time).into_iter().flat_map(|session| &session.earlier_ids);
                earlier.map(String::as_str).chain([id]).collect()
            }
            Scope::AllSessions(user) | Scope::Lock(user) => {
                let by_name =
                    user.names.iter().flat_map(|name| table.of_owner(name)).map(AsRef::as_ref);
                let by_account = table
                    .iter()
                    .filter(|session| user.has_account(AccountRef::of_session(session)));
                by_account.map(|session| session.id.as_str()).chain(by_name).collect()
            }
        };
        ids.into_iter()
            .filter_map(|id| Some((id.to_owned(), table.get(id, self.time)?.clone())))
            .collect()
    }

    /// Returns the number of refresh tokens. The revocation of a user's names covers those codes and
    /// access tokens that have neither a session nor a refresh token.
    fn end_grants(&mut self, sessions: &Sessions, user: Option<&User>) -> u64 {
        let families = self.identity.refresh_tokens.clone();
        let now = self.time;
        let mut ids: Vec<&str> = Vec::new();
        for session in sessions.values() {
            ids.extend(session.grant_ids.iter().map(String::as_str));
            // A session lists only its newest grants.
            let name = principal_of(session.person.as_ref());
            let own = families.of_user(&name).filter_map(|id| families.get(id, now));
            let own = own.filter(|family| {
                family.grant.as_ref().is_some_and(|grant| grant.session_id == session.id)
            });
            ids.extend(own.map(|family| family.grant_id.as_str()));
        }

        if let Some(user) = user {
            let is_own = |grant: &Grant| {
                user.has_account(AccountRef::of_grant(grant))
                    || user.names.contains(&user_of(grant))
            };
            let own = families.iter().filter(|family| family.grant.as_ref().is_some_and(is_own));
            ids.extend(own.map(|family| family.grant_id.as_str()));
        }

        let mut refresh_tokens = 0;
        for id in ids {
            refresh_tokens += u64::from(self.identity.refresh_tokens.get(id, now).is_some());
            self.identity.revoke_grant(id, now);
        }
        refresh_tokens
    }

    fn end_console_sessions(&mut self, sessions: &Sessions, user: Option<&User>) {
        let table = self.identity.sign_ins.console_sessions.clone();
        let is_ended = |console: &&ConsoleSession| {
            user.is_some_and(|user| user.names.contains(&console.principal))
                || sessions.contains_key(&console.browser_session_id)
                // A login at a lower feature level recorded no browser, so it may have been this one.
                || (console.owns_token && console.browser_session_id.is_empty())
        };

        let owners = sessions.values().map(|session| principal_of(session.person.as_ref()));
        for name in owners.chain(user.into_iter().flat_map(|user| user.names.clone())) {
            let own = table.of_owner(&name).filter_map(|id| table.get(id, self.time));
            for console in own.filter(is_ended) {
                self.identity.sign_ins.console_sessions.remove(&console.id);
            }
        }
    }
}
