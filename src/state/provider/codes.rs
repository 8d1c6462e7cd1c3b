//! The command that completes a login with an authorization code.

use muster_log::{CodeRecord, Grant, IssueCode, Rejection, RejectionKind};

use super::claims::ClaimsSource;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::identity::codes::{check, is_redeemable};
use crate::identity::grants::{grant_id_of, grant_invalid, user_of};
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::texts::sanitized;
use crate::{LogTime, State, limits, owner, rejection, secret};

/// Issues a code for a login. Until the code is redeemed, a retry of the command succeeds and
/// changes nothing.
impl ReplicatedCommand for IssueCode {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;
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

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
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
            state.accounts().check_stored_claims(grant)?;
        }
        if !identity.has_client_and_connector(grant) {
            return Err(grant_invalid("login"));
        }

        if let Some(known) = identity.codes.get(&digest) {
            let is_retry = is_redeemable(known, now) && is_same_login(known, self);
            return if is_retry { Ok(()) } else { Err(grant_invalid("login")) };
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
        state.account_handler().reconcile_claims(&mut grant, source);
        if state.has(Feature::IdSources) && source == ClaimsSource::Provider {
            let mut account = state.accounts().account_or_new(AccountRef::of_grant(&grant));
            if account.id_source != self.id_source {
                account.id_source = sanitized(&self.id_source, limits::NOTE_BYTES_MAX);
                state.identity.sign_ins.accounts.set(account);
            }
        }
        state.identity.codes.set(digest, code_record(self, &grant, now));

        if let Some(session) = session {
            state.people_handler().store_session(session);
        }
        state.identity.sign_ins.device_logins.remove(&self.user_code);
        state.identity.clients.record_login(&grant.client_id);
        state.people_handler().record_user_at_level_4(&grant, source);
        Ok(())
    }
}

fn code_record(command: &IssueCode, grant: &Grant, now: LogTime) -> CodeRecord {
    CodeRecord {
        digest: command.code_digest.clone(),
        grant: Some(grant.clone()),
        redirect_uri: command.redirect_uri.clone(),
        challenge: command.challenge.clone(),
        ..CodeRecord::default()
    }
    .with_issued(now)
}

/// Rejects a user whose address or account is locked, or whom the directory has deactivated.
pub(super) fn check_not_locked(state: &State, grant: &Grant) -> Result<(), Rejection> {
    let locks = state.management.locks();
    locks.require_unlocked(&user_of(grant))?;
    if locks.is_account_locked(AccountRef::of_grant(grant))
        || state.directory_view().is_first_login_of_leaver(grant)
    {
        return Err(rejection::new(RejectionKind::UserLocked));
    }
    Ok(())
}

/// A login that resumes a browser session repeats the claims of that session, unless the connector
/// can refresh them. In every other login, the user has just come from the connector.
fn claims_source(command: &IssueCode, state: &State, grant: &Grant) -> ClaimsSource {
    let resumes_session = !grant.session_id.is_empty() && command.session.is_none();
    if resumes_session && !state.accounts().refresh_asks_provider(grant) {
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
