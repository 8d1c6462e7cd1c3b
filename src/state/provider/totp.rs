//! Enrollments for one-time codes, which a connector with `requireTOTP` asks for after the
//! password.
//!
//! Only a replica can decrypt a key, so it checks the code. The log then decides whether that
//! attempt counts: each code works once, and wrong codes block further attempts, at whichever
//! replica they arrive.
//!
//! Whoever has the password can enroll while there is no enrollment. So only a reset deletes one:
//! it outlives its account and its connector, and is never displaced.

use std::time::Duration;

use muster_log::command::Kind;
use muster_log::{
    Command, EnrollTotp, Grant, Person, RecordTotpAttempt, ReencryptTotp, Rejection, RejectionKind,
    ResetTotp, SessionsEnded, TotpAttempt, TotpEnrollment,
};
use muster_pachyderm::auth_v2::Permission;

use super::codes::check_not_locked;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::{current_address, has_given_up};
use crate::identity::codes;
use crate::identity::grants::{grant_invalid, user_of};
use crate::level::Feature;
use crate::people::People;
use crate::people::end_access::Scope;
use crate::rpcs::{self, Rpc};
use crate::{LogTime, State, limits, owner, rejection};

/// This many wrong codes in a row cause the first block. Each further one doubles its length.
const WRONG_CODES_MAX: u32 = 5;

const BLOCK_MIN: Duration = Duration::from_mins(1);

const BLOCK_MAX: Duration = Duration::from_hours(8);

/// An attempt of a user who may sign in.
struct CheckedAttempt<'a> {
    login: &'a Grant,
    person: &'a Person,
    login_id: &'a str,
    /// The TOTP time step that the code matches, or `None` if the code is wrong.
    step: Option<u64>,
}

impl<'a> CheckedAttempt<'a> {
    fn new(state: &State, attempt: Option<&'a TotpAttempt>) -> Result<Self, Rejection> {
        state.require(Feature::OneTimeCodes)?;
        let incomplete = || rejection::with_subject(RejectionKind::CommandIncomplete, "attempt");
        let attempt = attempt.ok_or_else(incomplete)?;
        let login = attempt.login.as_ref().ok_or_else(incomplete)?;
        let person = login.person.as_ref().ok_or_else(incomplete)?;
        limits::check_text("login_id", &attempt.login_id, limits::TEXT_BYTES_MAX)?;
        codes::check(login)?;
        check_not_locked(state, login)?;

        // A reset also ends the logins that are between password and code.
        if state.identity.revoked_grants.covers(&user_of(login), attempt.password_checked()) {
            return Err(grant_invalid("login"));
        }
        Ok(CheckedAttempt { login, person, login_id: &attempt.login_id, step: attempt.step })
    }

    fn enrollment<'s>(&self, state: &'s State) -> Option<&'s TotpEnrollment> {
        state.accounts().enrollment_of_person(&self.login.connector_id, self.person)
    }

    /// Records a correct code. Its step must be later than the last used one, unless the same login
    /// retries it.
    fn use_code(&self, enrollment: &mut TotpEnrollment, step: u64) -> Result<(), Rejection> {
        let is_retry = step == enrollment.used_step && enrollment.used_by == self.login_id;
        if step <= enrollment.used_step && !is_retry {
            return Err(rejection::new(RejectionKind::TotpUsed));
        }

        let account = AccountRef::of_grant(self.login).text();
        enrollment.accounts.retain(|known| *known != account);
        enrollment.accounts.insert(0, account);
        enrollment.accounts.truncate(limits::LOCK_ACCOUNTS_MAX);
        enrollment.email.clone_from(&self.person.email);
        enrollment.used_step = step;
        self.login_id.clone_into(&mut enrollment.used_by);
        enrollment.wrong_codes = 0;
        Ok(())
    }
}

fn count_wrong_code(enrollment: &mut TotpEnrollment, now: LogTime) {
    enrollment.wrong_codes = enrollment.wrong_codes.saturating_add(1);
    if let Some(doublings) = enrollment.wrong_codes.checked_sub(WRONG_CODES_MAX) {
        let block = BLOCK_MIN.saturating_mul(2_u32.saturating_pow(doublings)).min(BLOCK_MAX);
        enrollment.set_blocked_until(now + block);
    }
}

/// Whether the command records a wrong code. Such a command succeeds, because it changes the count,
/// but the audit log shows it as a refusal.
pub(crate) fn is_wrong_code(command: &Command) -> bool {
    let Some(Kind::RecordTotpAttempt(record)) = &command.kind else { return false };
    record.attempt.as_ref().is_some_and(|attempt| attempt.step.is_none())
}

fn user_of_attempt(attempt: Option<&TotpAttempt>) -> Option<String> {
    attempt?.login.as_ref().map(user_of)
}

impl ReplicatedCommand for EnrollTotp {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("new authenticator app of {}", user_of_attempt(self.attempt.as_ref())?))
    }

    fn audited_user(&self, _: &State) -> Option<String> {
        user_of_attempt(self.attempt.as_ref())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let attempt = CheckedAttempt::new(state, self.attempt.as_ref())?;
        limits::check_encrypted("secret", &self.secret_sealed, limits::TEXT_BYTES_MAX)?;
        if let Some(existing) = attempt.enrollment(state) {
            let is_retry = existing.id == attempt.login_id;
            return if is_retry { Ok(()) } else { Err(grant_invalid("login")) };
        }
        let table = &mut state.identity.sign_ins.totp;
        // One login could otherwise replace the enrollment that it has made for another user.
        if table.get(attempt.login_id, state.time).is_some() {
            return Err(grant_invalid("login"));
        }
        if table.len() >= limits::TOTP_ENROLLMENTS_MAX {
            return Err(rejection::too_many("authenticator apps", limits::TOTP_ENROLLMENTS_MAX));
        }
        let step = attempt.step.ok_or_else(|| grant_invalid("code"))?;

        let mut enrollment = TotpEnrollment {
            id: attempt.login_id.to_owned(),
            secret_sealed: self.secret_sealed.clone(),
            ..TotpEnrollment::default()
        }
        .with_enrolled(state.time);
        attempt.use_code(&mut enrollment, step)?;

        table.set(enrollment);
        Ok(())
    }
}

/// During a block, correct and wrong codes get the same rejection, so that guessing learns nothing.
impl ReplicatedCommand for RecordTotpAttempt {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const NEEDS_ROLE: bool = false;

    /// A correct code is followed by the record of its login.
    fn audited_resource(&self, _: &State) -> Option<String> {
        let is_correct = self.attempt.as_ref()?.step.is_some();
        if is_correct { None } else { Some("wrong one-time code".to_owned()) }
    }

    fn audited_user(&self, _: &State) -> Option<String> {
        user_of_attempt(self.attempt.as_ref())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let attempt = CheckedAttempt::new(state, self.attempt.as_ref())?;
        let stored = attempt.enrollment(state).filter(|it| it.id == self.enrollment_id);
        let mut enrollment = stored.ok_or_else(|| grant_invalid("login"))?.clone();
        if state.time < enrollment.blocked_until() {
            return Err(rejection::new(RejectionKind::TotpBlocked));
        }
        match attempt.step {
            Some(step) => attempt.use_code(&mut enrollment, step)?,
            None => count_wrong_code(&mut enrollment, state.time),
        }

        state.identity.sign_ins.totp.set(enrollment);
        Ok(())
    }
}

impl<'a> People<'a> {
    /// The enrollments that a reset for this user deletes.
    pub fn enrollments_to_reset(self, user: &str) -> Result<Vec<&'a TotpEnrollment>, Rejection> {
        let person = self.find_person(user)?;
        let accounts = self.accounts();

        // The address is all that remains after the clean-up of an idle account.
        let given = UserName::without_prefix(user);
        let mut found = accounts.enrollments_at(given);
        for account in accounts.accounts_of(&person) {
            // A former address may mean its new owner, so it must not open the previous one's
            // account.
            if has_given_up(account, given) {
                continue;
            }
            found.extend(accounts.enrollments_named(&account.id));
            if let Some(address) = current_address(account).filter(|it| !it.is_passed_on) {
                found.extend(accounts.enrollments_at(&address.email));
            }
        }
        found.sort_by_key(|enrollment| &enrollment.id);
        found.dedup();
        Ok(found)
    }
}

impl ReplicatedCommand for ResetTotp {
    type Owner = owner::Identity;
    type Reply = SessionsEnded;

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthRevokeUserTokens);
    const RPC: Option<Rpc> = Some(rpcs::PROVIDER_RESET_TOTP);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("authenticator app of {}", self.user))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<SessionsEnded, Rejection> {
        state.require(Feature::OneTimeCodes)?;
        limits::check_text("user", &self.user, limits::PRINCIPAL_BYTES_MAX)?;
        let person = state.people().find_person(&self.user)?;

        let enrollments = state.people().enrollments_to_reset(&self.user)?;
        let ids: Vec<String> = enrollments.iter().map(|it| it.id.clone()).collect();
        if ids.is_empty() {
            return Err(rejection::with_subject(RejectionKind::TotpUnknown, &self.user));
        }

        for id in &ids {
            state.identity.sign_ins.totp.remove(id);
        }
        let ended = state.people_handler().end_access(Scope::AllSessions(&person));
        Ok(SessionsEnded {
            number: ended.sessions,
            tokens: ended.tokens,
            refresh_tokens: ended.refresh_tokens,
        })
    }
}

impl ReplicatedCommand for ReencryptTotp {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("keys of authenticator apps".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::OneTimeCodes)?;
        for new in &self.enrollments {
            limits::check_encrypted("secret", &new.secret_sealed, limits::TEXT_BYTES_MAX)?;
        }

        let table = &mut state.identity.sign_ins.totp;
        for new in &self.enrollments {
            if let Some(stored) = table.get(&new.id, state.time).cloned() {
                table.set(TotpEnrollment { secret_sealed: new.secret_sealed.clone(), ..stored });
            }
        }
        Ok(())
    }
}
