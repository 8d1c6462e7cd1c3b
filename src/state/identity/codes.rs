use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{CodeRecord, Grant, IssueCode, Rejection, RejectionKind, reply};
use prost::Message as _;

use super::accounts::AccountRef;
use super::grants::{grant_id_of, user_of};
use super::sign_ins::require_feature;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::secret::Digest;
use crate::time::LogTime;
use crate::{State, limits, rejection, secret};

/// Codes by digest, including redeemed ones, to detect reuse.
#[derive(Clone, Debug, Default)]
pub struct AuthorizationCodes {
    by_digest: OrdMap<Digest, Arc<CodeRecord>>,
    by_issue_time: OrdSet<(LogTime, Digest)>,
}

impl AuthorizationCodes {
    pub fn get(&self, digest: &Digest) -> Option<&CodeRecord> {
        self.by_digest.get(digest).map(Arc::as_ref)
    }

    /// The code of a grant, if it is not deleted yet.
    pub fn of_grant(&self, id: &str) -> Option<&CodeRecord> {
        let mut first = Digest::default();
        hex::decode_to_slice(id, first.get_mut(..id.len() / 2)?).ok()?;
        let (digest, code) = self.by_digest.range(first..).next()?;
        (grant_id_of(digest) == id).then_some(code.as_ref())
    }

    pub fn len(&self) -> usize {
        self.by_digest.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_digest.is_empty()
    }

    pub(super) fn has_expired(&self, now: LogTime) -> bool {
        self.by_issue_time.get_min().is_some_and(|(issued, _)| deletion_time(*issued) < now)
    }

    pub(super) fn delete_expired(&mut self, now: LogTime) {
        for _ in 0..limits::DELETED_PER_ENTRY_MAX {
            let Some((issued, digest)) = self.by_issue_time.get_min().copied() else { return };
            if deletion_time(issued) >= now {
                return;
            }
            self.by_issue_time.remove(&(issued, digest));
            self.by_digest.remove(&digest);
        }
    }

    pub(super) fn set(&mut self, digest: Digest, code: CodeRecord) {
        self.by_issue_time.insert((LogTime(code.issued_us), digest));
        self.by_digest.insert(digest, Arc::new(code));
    }

    /// The grants of all codes, with their IDs.
    pub(super) fn grants(&self) -> impl Iterator<Item = (String, &Option<Grant>)> {
        self.by_digest.iter().map(|(digest, code)| (grant_id_of(digest), &code.grant))
    }

    pub(super) fn records(&self) -> impl Iterator<Item = CodeRecord> {
        self.by_digest.values().map(|code| code.as_ref().clone())
    }

    pub(super) fn last(&self) -> Option<&Digest> {
        self.by_digest.get_max().map(|(digest, _)| digest)
    }

    pub(crate) fn is_consistent(&self) -> bool {
        self.by_digest.len() == self.by_issue_time.len() && self.len() <= limits::CODES_MAX
    }
}

fn deletion_time(issued: LogTime) -> LogTime {
    issued.plus_seconds(limits::CODE_RETENTION_SECONDS)
}

pub(super) fn is_redeemable(code: &CodeRecord, now: LogTime) -> bool {
    code.attempt.is_empty()
        && now <= LogTime(code.issued_us).plus_seconds(limits::CODE_VALID_SECONDS)
}

pub(super) fn check(grant: &Grant) -> Result<(), Rejection> {
    let incomplete = |field| rejection::with_subject(RejectionKind::CommandIncomplete, field);
    let person = grant.person.as_ref().ok_or_else(|| incomplete("person"))?;
    for (field, text) in [
        ("user id", &person.user_id),
        ("name", &person.username),
        ("preferred name", &person.preferred_username),
        ("e-mail address", &person.email),
    ] {
        limits::check_text(field, text, limits::PRINCIPAL_BYTES_MAX)?;
    }
    if person.groups.len() > limits::GROUPS_PER_PRINCIPAL_MAX {
        return Err(rejection::too_many("groups", limits::GROUPS_PER_PRINCIPAL_MAX));
    }
    if grant.encoded_len() > limits::GRANT_BYTES_MAX {
        return Err(rejection::with_subject(RejectionKind::FieldTooLong, "grant"));
    }
    Ok(())
}

/// Issues a code for a login. Idempotent until the code is redeemed, so that a lost response can be
/// repeated.
impl ReplicatedCommand for IssueCode {
    const ACCESS: AccessRule = AccessRule::Internal;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let (client, connector) = self
            .grant
            .as_ref()
            .map_or(("", ""), |it| (it.client_id.as_str(), it.connector_id.as_str()));
        Some(format!("login to client:{client} by connector:{connector}"))
    }

    fn audited_user(&self, _: &State) -> Option<String> {
        self.grant.as_ref().map(user_of)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        if self.grant.as_ref().is_some_and(|grant| !grant.session_id.is_empty()) {
            require_feature(state)?;
        }
        let now = state.time;
        let identity = &state.identity;
        let digest = secret::read("code_digest", &self.code_digest)?;
        let grant = self.grant.as_ref();
        let grant = grant
            .ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "grant"))?;
        check(grant)?;
        state.management.locks().require_unlocked(&user_of(grant))?;
        if state.management.locks().is_account_locked(AccountRef::of_grant(grant))
            || state.is_first_login_of_leaver(grant)
        {
            return Err(rejection::new(RejectionKind::UserLocked));
        }
        let is_new_login = grant.session_id.is_empty() || self.session.is_some();
        let was_asked = is_new_login || state.refresh_asks_provider(grant);
        state.check_claims(grant, was_asked)?;
        let invalid = || rejection::with_subject(RejectionKind::GrantInvalid, "login");
        if !identity.has_client_and_connector(grant) {
            return Err(invalid());
        }
        if let Some(known) = identity.codes.get(&digest) {
            return if is_redeemable(known, now) && is_same_login(known, self) {
                Ok(DONE)
            } else {
                Err(invalid())
            };
        }
        let device = identity.sign_ins.device_logins.get(&self.user_code, now);
        let is_pending =
            device.is_some_and(|it| it.code_digest == self.code_digest && !it.is_denied);
        if !self.user_code.is_empty() && !is_pending {
            return Err(invalid());
        }
        let session = identity.session_after_login(
            grant,
            grant_id_of(&digest),
            self.session.as_deref(),
            now,
        )?;
        let codes = &mut state.identity.codes;
        if codes.len() >= limits::CODES_MAX {
            codes.delete_expired(now);
        }
        if codes.len() >= limits::CODES_MAX {
            return Err(rejection::too_many("logins", limits::CODES_MAX));
        }

        let mut grant = grant.clone();
        state.order_claims(&mut grant, was_asked);
        let code = CodeRecord {
            digest: self.code_digest.clone(),
            grant: Some(grant.clone()),
            redirect_uri: self.redirect_uri.clone(),
            challenge: self.challenge.clone(),
            issued_us: now.0,
            ..CodeRecord::default()
        };
        state.identity.codes.set(digest, code);
        if let Some(session) = session {
            state.store_session(session);
        }
        state.identity.sign_ins.device_logins.remove(&self.user_code);
        state.identity.clients.record_login(&grant.client_id);
        state.record_user(&grant, was_asked);
        Ok(DONE)
    }
}

fn is_same_login(known: &CodeRecord, command: &IssueCode) -> bool {
    fn grant_owner(grant: Option<&Grant>) -> Option<(&str, &str, &str)> {
        let grant = grant?;
        let user = grant.person.as_ref()?.user_id.as_str();
        Some((&grant.client_id, &grant.connector_id, user))
    }
    grant_owner(known.grant.as_ref()) == grant_owner(command.grant.as_ref())
        && (&known.redirect_uri, &known.challenge) == (&command.redirect_uri, &command.challenge)
}
