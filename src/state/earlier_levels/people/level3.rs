//! How access ends below feature level 4, in place of `end_access`. Logs of those levels are
//! replayed with these rules, so they must not change.
//!
//! These levels have no accounts. A user is only a principal such as `user:ann@example.com`, whose
//! *spellings* differ in upper and lower case.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_log::{Grant, Person, RevokeTokensOf, TokensRemoved};
use muster_system::saturating_cast;

use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand as _;
use crate::identity::IdentityState;
use crate::identity::grants::principal_of;
use crate::identity::table::Row as _;
use crate::level::Feature;
use crate::people::People;
use crate::people::end_access::Ended;
use crate::{LogTime, State, limits};

/// How many tokens of one spelling the log entry of a lock deletes. Further tokens become invalid
/// at once, and are deleted later.
const TOKENS_DELETED_PER_SPELLING_MAX: u32 = 128;

impl IdentityState {
    /// Revokes the sessions, codes and signed tokens that a user has got until `now`, and a limited
    /// number of the user's refresh tokens. In the result, `more` says that refresh tokens remain.
    /// `number` is 0, because it counts tokens of this server, which are not revoked here.
    pub(crate) fn revoke_user(&mut self, user: &str, now: LogTime) -> TokensRemoved {
        self.revoked_grants.insert_user(user, now);

        let ids = self.refresh_tokens.of_user(user).take(limits::DELETED_PER_ENTRY_MAX);
        let ids: Vec<Arc<str>> = ids.cloned().collect();
        let mut refresh_tokens = 0;
        for id in &ids {
            refresh_tokens += u64::from(self.refresh_tokens.get(id, now).is_some());
            self.revoke_grant(id, now);
        }

        self.end_sessions_of(user, now);
        let more = self.refresh_tokens.of_user(user).next().is_some();
        TokensRemoved { number: 0, more, refresh_tokens }
    }

    /// Ends all sessions of a user, and returns their number.
    pub(crate) fn end_sessions_of(&mut self, user: &str, now: LogTime) -> u64 {
        let ids: Vec<Arc<str>> = self.sign_ins.sessions.of_owner(user).cloned().collect();
        ids.iter().map(|id| u64::from(self.end_session(id, now))).sum()
    }

    /// Ends the refresh tokens and sessions of a deleted client or connector, so that a new one with
    /// its ID does not inherit them.
    pub(crate) fn delete_logins_without_client_or_connector(&mut self, now: LogTime) {
        let is_unusable = |grant: &Grant| !self.has_client_and_connector(grant);
        let grants =
            self.refresh_tokens.iter().filter(|it| it.grant.as_ref().is_some_and(is_unusable));
        for id in grants.map(|it| it.grant_id.clone()).collect::<Vec<_>>() {
            self.refresh_tokens.remove(&id);
        }

        let sessions = self.sign_ins.sessions.iter();
        let sessions = sessions.filter(|it| self.connectors.get(&it.connector_id).is_none());
        for id in sessions.map(|it| it.id.clone()).collect::<Vec<_>>() {
            self.end_session(&id, now);
        }
    }

    /// Ends a session, revokes its grants and queues its logout notices. Returns whether the
    /// session existed and had not expired.
    pub(crate) fn end_session(&mut self, id: &str, now: LogTime) -> bool {
        let session = self.sign_ins.sessions.remove(id).filter(|it| now <= it.kept_until());
        let Some(session) = session else { return false };
        for grant_id in &session.grant_ids {
            self.revoke_grant(grant_id, now);
        }
        self.queue_logout_notices(&session, now);
        true
    }
}

impl People<'_> {
    /// The spellings of a user in all logins, tokens, grants and sessions. Locks are rare, so the
    /// tables have no index for this.
    pub(crate) fn spellings_of(self, user: &str) -> BTreeSet<String> {
        let email = UserName::address_in(user).unwrap_or_default();
        let is_user = |person: &&Person| person.email.eq_ignore_ascii_case(email);
        let grants = self.identity.refresh_tokens().iter().filter_map(|it| it.grant.as_ref());
        let sessions = self.identity.sign_ins.sessions.iter().filter_map(|it| it.person.as_ref());
        let persons = grants.filter_map(|it| it.person.as_ref()).chain(sessions).filter(is_user);

        let subjects = self.auth.tokens.subjects().filter(|it| it.eq_ignore_ascii_case(user));
        let logins = self.management.users().spellings(user).into_iter().map(|it| it.user.clone());
        persons
            .map(|person| principal_of(Some(person)))
            .chain(subjects.map(str::to_owned))
            .chain(logins)
            .collect()
    }
}

impl State {
    /// Ends all that one spelling of a user has at this server, and adds it to `ended`.
    fn end_spelling(&mut self, user: &str, caller: &Principal, ended: &mut Ended) {
        let sessions = &self.identity.sign_ins.sessions;
        let open = sessions.of_owner(user).filter_map(|id| sessions.get(id, self.time));
        ended.sessions += saturating_cast::<u64>(open.count());

        let revocation =
            RevokeTokensOf { subject: user.to_owned(), at_once: TOKENS_DELETED_PER_SPELLING_MAX };
        while let Ok(removed) = revocation.execute(self, caller) {
            ended.tokens += removed.number;
            ended.refresh_tokens += removed.refresh_tokens;
            if !removed.more {
                break;
            }
        }
    }

    /// Ends all that a locked user has under these spellings, and deletes the enrollment tokens
    /// that the user has created.
    pub(crate) fn lock_spellings(
        &mut self,
        user: &str,
        spellings: &BTreeSet<String>,
        caller: &Principal,
    ) -> Ended {
        let mut ended = Ended::default();
        for spelling in spellings {
            self.end_spelling(spelling, caller, &mut ended);
        }
        self.management.enrollment_tokens.retain(|it| !it.created_by.eq_ignore_ascii_case(user));
        ended
    }
}

/// Ends what exactly this name could exchange for a new token.
pub(crate) fn end_logins_at_level_3(state: &mut State, subject: &str) -> TokensRemoved {
    if !state.has(Feature::RevokedGrants) {
        return TokensRemoved::default();
    }
    state.auth.logins.fail_finished(subject);
    state.identity.revoke_user(subject, state.time)
}
