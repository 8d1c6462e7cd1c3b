//! Ends browser sessions: on request, or because newer ones displace them.

use muster_log::{Account, BrowserSession, EndSessions, Rejection, SessionsEnded};
use muster_pachyderm::auth_v2::Permission;

use super::PeopleHandler;
use super::end_access::Scope;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::earlier_levels::provider::end_sessions_at_level_3;
use crate::identity::accounts::AccountRef;
use crate::identity::table::Row;
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::time::TICK;
use crate::{State, limits, owner, rejection};

impl PeopleHandler<'_> {
    /// Stores the session of a login. The sessions that it displaces end as with a logout.
    pub(crate) fn store_session(&mut self, mut session: BrowserSession) {
        let is_new = self.identity.sign_ins.sessions.get(&session.id, self.entry.time).is_none();
        if is_new {
            self.end_displaced_sessions(&mut session);
        }
        self.identity.sign_ins.sessions.set(session);
    }

    /// Ends the sessions that a new one displaces, from its list of earlier sessions or from the
    /// table.
    fn end_displaced_sessions(&mut self, session: &mut BrowserSession) {
        if !self.entry.has(Feature::Accounts) {
            return;
        }

        let table = &self.identity.sign_ins.sessions;
        let now = self.entry.time;
        session.earlier_ids.retain(|id| table.get(id, now).is_some());
        let excess = session.earlier_ids.len().saturating_sub(limits::SESSIONS_PER_USER_MAX);
        let mut displaced: Vec<String> = session.earlier_ids.drain(..excess).collect();

        // Expired and unverified sessions go first. Anybody can claim an unverified address, and
        // could otherwise displace all sessions of its real owner.
        let is_live_and_verified = |other: &&BrowserSession| {
            now <= other.kept_until()
                && other.person.as_ref().is_some_and(|person| person.email_verified)
        };
        // `false` is less than `true`, and among equals the session that expires first is chosen.
        let first = table.displaceable(session).into_iter().min_by_key(is_live_and_verified);
        displaced.extend(first.map(|other| other.id.clone()));

        for id in &displaced {
            self.end_access(Scope::Browser(id));
        }
    }
}

/// Ends single sessions, or all sessions of a user. The command is sent for an administrator, or by
/// the server for a user who signs out.
impl ReplicatedCommand for EndSessions {
    type Owner = owner::Identity;
    type Reply = SessionsEnded;

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthRevokeUserTokens);
    const RPC: Option<Rpc> = Some(rpcs::PROVIDER_REVOKE_SESSIONS);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    /// A user needs no role to sign out, so the audit log aggregates frequent logouts.
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        let describe = |id: &String| {
            let session = state.identity.sign_ins.sessions.get(id, state.time);
            let user = session.and_then(Row::owner).map(|user| format!(" of {user}"));
            format!("session:{id}{}", user.unwrap_or_default())
        };

        let mut parts = Vec::new();
        if !self.user.is_empty() {
            parts.push(format!("sessions of {}", self.user));
        }
        parts.extend(self.ids.iter().map(describe));
        Some(parts.join(", "))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        let has_ended_session =
            before.identity.sign_ins.sessions.len() != after.identity.sign_ins.sessions.len();
        if !before.has(Feature::Accounts) {
            return has_ended_session;
        }
        // The command also revokes the tokens of a user who has no session.
        has_ended_session || !self.user.is_empty()
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<SessionsEnded, Rejection> {
        state.require(Feature::SignInRecords)?;
        limits::check_text("user", &self.user, limits::PRINCIPAL_BYTES_MAX)?;
        if self.ids.len() > limits::SESSIONS_ENDED_AT_ONCE_MAX {
            return Err(rejection::too_many("sessions", limits::SESSIONS_ENDED_AT_ONCE_MAX));
        }

        // A new key also ends the ID tokens of others, so a user without a role must not cause one.
        let is_by_administrator = !matches!(caller, Principal::Internal(_));
        if state.has(Feature::SignedOutIdTokens) && is_by_administrator && !self.user.is_empty() {
            let user = state.people().find_user(&self.user);
            state.people_handler().withdraw_keys_of(&user);
        }
        Ok(end_named_sessions(self, state))
    }
}

/// Ends the access of the browsers and of the user that the command names.
fn end_named_sessions(command: &EndSessions, state: &mut State) -> SessionsEnded {
    if !state.has(Feature::Accounts) {
        return end_sessions_at_level_3(command, state);
    }

    // The newest session of a browser lists the earlier ones, so ending it ends them all.
    let browsers: Vec<String> = command
        .ids
        .iter()
        .map(|id| state.accounts().last_session_of_browser(id).to_owned())
        .collect();
    let user = (!command.user.is_empty()).then(|| state.people().find_user(&command.user));
    let scopes =
        browsers.iter().map(|id| Scope::Browser(id)).chain(user.as_ref().map(Scope::AllSessions));

    let mut total = SessionsEnded::default();
    for scope in scopes {
        let ended = state.people_handler().end_access(scope);
        total.number += ended.sessions;
        total.tokens += ended.tokens;
        total.refresh_tokens += ended.refresh_tokens;
    }

    if state.has(Feature::ClusterSignOuts) {
        let now = state.time;
        for name in user.iter().flat_map(|user| &user.names) {
            state.people_handler().sign_out_of_clusters(name, now, "all sessions were ended");
        }
    }
    total
}

impl PeopleHandler<'_> {
    pub(crate) fn expire_sessions_of(&mut self, account: &Account) {
        let emails = account.addresses.iter().map(|address| &address.email);
        self.expire_sessions(AccountRef::of_row(account), emails);
    }

    /// Lets the sessions that an account has under these addresses expire. An expired session serves
    /// no further login, but stays in the table for a logout.
    pub(crate) fn expire_sessions<'e>(
        &mut self,
        account: AccountRef<'_>,
        emails: impl Iterator<Item = &'e String>,
    ) {
        let now = self.entry.time;
        let table = self.identity.sign_ins.sessions.clone();
        for email in emails {
            let user = UserName::of_address(email).into_principal();
            let sessions = table.of_owner(&user).filter_map(|id| table.get(id, now));
            for session in sessions.filter(|session| AccountRef::of_session(session) == account) {
                // A session is still valid at `ends`, so that time must be before now.
                let ends = session.ends().min(now - TICK);
                self.identity.sign_ins.sessions.set(session.clone().with_ends(ends));
            }
        }
    }
}
