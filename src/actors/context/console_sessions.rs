//! Sessions of the web console. The browser has a secret, and the group has the token of the user,
//! encrypted with that secret. So every replica can serve the session, and its data reveals no token.
//!
//! A *link* is stored like a session. Its secret is part of a sign-in URL, and can be exchanged once
//! for a session.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_base::secrets::data_key::DataKey;
use muster_base::secrets::entropy;
use muster_log::{ConsoleSession, EndConsoleSession, EndSessions, StartConsoleSession};
use muster_replica::{Call, CallError};
use muster_state::secret::token_digest;
use muster_state::{State, limits};
use parking_lot::Mutex;

use crate::context::ServerContext;

/// Associated data of the encrypted token. Part of the stored format.
const PURPOSE: &str = "token of a console session";
/// Local sessions cannot be ended at other replicas, so they are short.
const LOCAL_LIFETIME: Duration = Duration::from_hours(1);
const LOCAL_SESSIONS_MAX: usize = 1000;

/// Sessions that only this replica knows, by ID. Operators need the console most when the group
/// cannot store anything.
#[derive(Debug, Default)]
pub struct LocalSessions(Mutex<BTreeMap<String, ConsoleSession>>);

pub struct ConsoleSessions(pub &'static ServerContext);

#[derive(Clone, Copy)]
pub enum SessionKind<'a> {
    /// For a token that the user has entered.
    Token,
    /// For a token that was issued for this session, by a login. The value is the ID of the login's
    /// browser session at the identity provider.
    Login(&'a str),
    /// Can only be exchanged for a session.
    Link { seconds: u64 },
    /// Uses up the link with this secret.
    FromLink(&'a str),
}

/// A session with its token.
pub struct OpenSession {
    pub token: String,
    pub record: ConsoleSession,
}

impl ConsoleSessions {
    /// Stores a session in the group, and returns its secret. `call` must be authenticated with
    /// `token`.
    pub async fn start(
        &self,
        call: Call,
        token: &str,
        kind: SessionKind<'_>,
    ) -> Result<String, CallError> {
        let (secret, mut session) = new_session(token)?;
        let mut seconds = limits::CONSOLE_SESSION_SECONDS;
        let mut link_id = String::new();
        match kind {
            SessionKind::Token => (),
            SessionKind::Login(id) => {
                session.owns_token = true;
                session.browser_session_id = id.to_owned();
            }
            SessionKind::Link { seconds: link_seconds } => {
                session.is_link = true;
                seconds = link_seconds;
            }
            SessionKind::FromLink(link) => link_id = id_of(link),
        }
        let command = StartConsoleSession { session: Some(session), seconds, link_id };

        // A repeated request has a new secret, and so is a different command. The state would
        // reject it for reusing the request ID.
        let call = call.without_request_id();
        let send =
            |deadline| self.0.identity.send(Call { deadline, ..call.clone() }, command.clone());
        self.0.replica.retry(call.deadline, send).await?;
        Ok(secret)
    }

    /// Stores a session in this replica, and returns its secret. The token must be valid.
    pub fn start_local(&self, token: &str) -> Result<String, CallError> {
        let (secret, session) = new_session(token)?;
        let ends_us = (self.0.now() + LOCAL_LIFETIME).as_micros();

        let mut sessions = self.0.local_sessions.0.lock();
        if sessions.len() >= LOCAL_SESSIONS_MAX
            && let Some(oldest) = sessions.values().min_by_key(|it| it.ends_us).cloned()
        {
            sessions.remove(&oldest.id);
        }
        sessions.insert(session.id.clone(), ConsoleSession { ends_us, ..session });
        Ok(secret)
    }

    /// The session or link with this secret, unless it has expired. Its token may be invalid.
    pub fn find(&self, state: &State, secret: &str) -> Option<OpenSession> {
        let id = id_of(secret);
        let now = self.0.now();
        let stored = state.identity().sign_ins().console_sessions.get(&id, now).cloned();
        let local = || self.0.local_sessions.0.lock().get(&id).cloned();
        let record = stored.or_else(local)?;
        if now > record.ends() {
            return None;
        }

        let token = DataKey::from_text(secret)?.decrypt(PURPOSE, &record.token_sealed).ok()?;
        Some(OpenSession { token, record })
    }

    /// Ends a local or a stored session, and the browser session of its login, with which the next person at
    /// that browser could sign in. `call` must have an internal caller.
    pub async fn end(&self, call: Call, session: &OpenSession) -> Result<(), CallError> {
        let id = &session.record.id;
        if self.0.local_sessions.0.lock().remove(id).is_some() {
            return Ok(());
        }

        let send = |deadline| {
            let command = EndConsoleSession { id: id.clone() };
            self.0.identity.send(Call { deadline, ..call.clone() }, command)
        };
        self.0.replica.retry(call.deadline, send).await?;

        // A link or an entered token may come from a login in this browser.
        let state = self.0.reader.local();
        let token = state.auth().tokens().get(&token_digest(&session.token));
        let of_token = token.and_then(|it| it.browser_session.as_deref());
        let browser = of_token.unwrap_or(&session.record.browser_session_id);
        if browser.is_empty() {
            return Ok(());
        }
        let send = |deadline| {
            let command = EndSessions { ids: vec![browser.to_owned()], user: String::new() };
            self.0.identity.send(Call { deadline, ..call.clone() }, command)
        };
        self.0.replica.retry(call.deadline, send).await.map(drop)
    }
}

/// Returns a new secret for the browser, and a session whose token is encrypted with it.
fn new_session(token: &str) -> Result<(String, ConsoleSession), CallError> {
    let secret = entropy::browser_secret();
    let sealed = DataKey::from_text(&secret).and_then(|key| key.encrypt(PURPOSE, token).ok());
    let token_sealed = sealed.ok_or(CallError::Encryption("cannot encrypt the session"))?.into();
    let session = ConsoleSession { id: id_of(&secret), token_sealed, ..ConsoleSession::default() };
    Ok((secret, session))
}

fn id_of(secret: &str) -> String {
    hex::encode(token_digest(secret))
}
