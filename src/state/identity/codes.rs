//! Authorization codes. When a user has logged in, `IssueCode` stores the grant under the digest of
//! a code. The application then redeems the code for tokens, see `grants`.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{CodeRecord, Grant, IssueCode, Rejection, RejectionKind, reply};
use prost::Message as _;

use super::accounts::{AccountRef, ClaimsSource};
use super::grants::{grant_id_of, grant_invalid, user_of};
use super::row_index::GrantIndex;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::level::Feature;
use crate::secret::Digest;
use crate::time::LogTime;
use crate::{State, limits, rejection, secret};

/// Codes by digest, including redeemed ones, to detect reuse.
#[derive(Clone, Debug, Default)]
pub struct AuthorizationCodes {
    by_digest: OrdMap<Digest, Arc<CodeRecord>>,
    by_issue_time: OrdSet<(LogTime, Digest)>,
    index: GrantIndex<Digest>,
}

impl AuthorizationCodes {
    pub fn get(&self, digest: &Digest) -> Option<&CodeRecord> {
        self.by_digest.get(digest).map(Arc::as_ref)
    }

    /// The code of a grant, if it is not deleted yet.
    pub fn of_grant(&self, id: &str) -> Option<&CodeRecord> {
        // A grant ID is the start of its code's digest, in hex. Padded with zeros, it is the lowest
        // digest that the code can have.
        let mut lowest_digest = Digest::default();
        hex::decode_to_slice(id, lowest_digest.get_mut(..id.len() / 2)?).ok()?;
        let (digest, code) = self.by_digest.range(lowest_digest..).next()?;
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
            self.remove(&digest);
        }
    }

    pub(super) fn remove(&mut self, digest: &Digest) {
        if let Some(code) = self.by_digest.remove(digest) {
            self.by_issue_time.remove(&(code.issued(), *digest));
            self.index.remove(code.grant.as_ref(), digest);
        }
    }

    pub(super) fn index(&self) -> &GrantIndex<Digest> {
        &self.index
    }

    /// Deletes expired codes if the table is full. Fails if the table is still full then.
    fn make_room(&mut self, now: LogTime) -> Result<(), Rejection> {
        if self.len() >= limits::CODES_MAX {
            self.delete_expired(now);
        }
        if self.len() >= limits::CODES_MAX {
            return Err(rejection::too_many("logins", limits::CODES_MAX));
        }
        Ok(())
    }

    pub(super) fn set(&mut self, digest: Digest, code: CodeRecord) {
        self.remove(&digest);
        self.index.insert(code.grant.as_ref(), &digest);
        self.by_issue_time.insert((code.issued(), digest));
        self.by_digest.insert(digest, Arc::new(code));
    }

    pub(super) fn records(&self) -> impl Iterator<Item = CodeRecord> {
        self.by_digest.values().map(|code| code.as_ref().clone())
    }

    pub(super) fn last_digest(&self) -> Option<&Digest> {
        self.by_digest.get_max().map(|(digest, _)| digest)
    }

    pub(crate) fn is_consistent(&self) -> bool {
        self.by_digest.len() == self.by_issue_time.len() && self.len() <= limits::CODES_MAX
    }
}

fn deletion_time(issued: LogTime) -> LogTime {
    issued + limits::CODE_RETENTION
}

/// Whether the code is unused and has not expired.
pub(super) fn is_redeemable(code: &CodeRecord, now: LogTime) -> bool {
    // `attempt` is the ID of the request that has redeemed the code.
    let is_unused = code.attempt.is_empty();
    is_unused && now <= code.issued() + limits::CODE_LIFETIME
}

/// Checks that a grant has a user, and is within the limits of size.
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

/// Issues a code for a login. Until the code is redeemed, a retry of the command succeeds and
/// changes nothing.
impl ReplicatedCommand for IssueCode {
    const ACCESS: AccessRule = AccessRule::Internal;
    /// A user needs no role to log in, so the audit log aggregates frequent logins.
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let client = self.grant.as_ref().map_or("", |grant| &grant.client_id);
        let connector = self.grant.as_ref().map_or("", |grant| &grant.connector_id);
        let login = format!("login to client:{client} by connector:{connector}");
        if self.is_login_of_job() {
            Some(format!("{login}: {}", self.job_run))
        } else {
            Some(login)
        }
    }

    fn is_login_of_job(&self) -> bool {
        !self.job_run.is_empty()
    }

    fn audited_user(&self, _: &State) -> Option<String> {
        self.grant.as_ref().map(user_of)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        if self.grant.as_ref().is_some_and(|grant| !grant.session_id.is_empty()) {
            state.require(Feature::SignInRecords)?;
        }
        let now = state.time;
        let identity = &state.identity;
        let digest = secret::read("code_digest", &self.code_digest)?;
        let Some(grant) = &self.grant else {
            return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "grant"));
        };
        check(grant)?;

        check_not_locked(state, grant)?;
        let source = claims_source(self, state, grant);
        if source == ClaimsSource::Stored {
            state.check_stored_claims(grant)?;
        }
        if !identity.has_client_and_connector(grant) {
            return Err(grant_invalid("login"));
        }
        if let Some(known) = identity.codes.get(&digest) {
            let is_retry = is_redeemable(known, now) && is_same_login(known, self);
            return if is_retry { Ok(DONE) } else { Err(grant_invalid("login")) };
        }
        check_device_login(self, state)?;

        let session = identity.session_after_login(
            grant,
            grant_id_of(&digest),
            self.session.as_deref(),
            now,
        )?;
        state.identity.codes.make_room(now)?;

        let mut grant = grant.clone();
        state.reconcile_claims(&mut grant, source);
        let code = CodeRecord {
            digest: self.code_digest.clone(),
            grant: Some(grant.clone()),
            redirect_uri: self.redirect_uri.clone(),
            challenge: self.challenge.clone(),
            ..CodeRecord::default()
        }
        .with_issued(now);
        state.identity.codes.set(digest, code);

        if let Some(session) = session {
            state.store_session(session);
        }
        state.identity.sign_ins.device_logins.remove(&self.user_code);
        state.identity.clients.record_login(&grant.client_id);
        state.record_user_at_level_4(&grant, source);
        Ok(DONE)
    }
}

/// Rejects a user whose address or account is locked, or whom the directory has deactivated.
pub(super) fn check_not_locked(state: &State, grant: &Grant) -> Result<(), Rejection> {
    let locks = state.management.locks();
    locks.require_unlocked(&user_of(grant))?;
    if locks.is_account_locked(AccountRef::of_grant(grant)) || state.is_first_login_of_leaver(grant)
    {
        return Err(rejection::new(RejectionKind::UserLocked));
    }
    Ok(())
}

/// A login that resumes a browser session repeats the claims of that session, unless the connector
/// can refresh them. In every other login, the user has just come from the connector.
fn claims_source(command: &IssueCode, state: &State, grant: &Grant) -> ClaimsSource {
    let resumes_session = !grant.session_id.is_empty() && command.session.is_none();
    if resumes_session && !state.refresh_asks_provider(grant) {
        ClaimsSource::Stored
    } else {
        ClaimsSource::Provider
    }
}

/// If the code is for a device, the login of that device must still be pending.
fn check_device_login(command: &IssueCode, state: &State) -> Result<(), Rejection> {
    if command.user_code.is_empty() {
        return Ok(());
    }
    match state.identity.sign_ins.device_logins.get(&command.user_code, state.time) {
        Some(login) if login.code_digest == command.code_digest && !login.is_denied => Ok(()),
        _ => Err(grant_invalid("login")),
    }
}

fn is_same_login(known: &CodeRecord, command: &IssueCode) -> bool {
    client_and_account(known.grant.as_ref()) == client_and_account(command.grant.as_ref())
        && known.redirect_uri == command.redirect_uri
        && known.challenge == command.challenge
}

fn client_and_account(grant: Option<&Grant>) -> Option<(&str, AccountRef<'_>)> {
    let grant = grant?;
    let person = grant.person.as_ref()?;
    Some((&grant.client_id, AccountRef::new(&grant.connector_id, Some(person))))
}
