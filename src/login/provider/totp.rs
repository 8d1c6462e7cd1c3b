//! The one-time code after the password, for connectors with `requireTOTP`.
//!
//! A correct password yields a *ticket*: the encrypted identity, which the form for the code carries in a
//! hidden field. So any replica can serve the next step. A ticket works only with the cookie of its login.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use muster_base::secrets::data_key::DataKey;
use muster_identity::connectors::ConnectorIdentity;
use muster_identity::connectors::directory::{AccountStatus, KnownAccount, LookupScope};
use muster_identity::totp::TotpKey;
use muster_log::{
    EnrollTotp, EntryChange, Grant, Internal, Person, RecordFindings, RecordTotpAttempt,
    RejectionKind, TotpAttempt, TotpEnrollment,
};
use muster_replica::{Call, CallError};
use muster_state::auth::user_name::UserName;
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::grants::{grant_id_of, user_of};
use muster_state::people::cluster_clients::PACHD_CALLBACK;
use muster_state::secret::token_digest;
use muster_state::{LogTime, rejection};
use prost::Message as _;

use super::transaction::Transaction;
use super::{BrowserContext, LoginError, Provider, ProviderView, SignedIn};

/// pachd waits three minutes for a login, which it has started a little before the browser did.
const PACHD_LOGIN_TIME: Duration = Duration::from_secs(165);

/// What follows a correct password, or a code.
#[derive(Debug)]
pub enum NextStep {
    SignedIn(SignedIn),
    EnterCode(CodeRequest),
    /// The user has enrolled and has a session, but pachd no longer waits for this login.
    StartAgain(SignedIn),
}

/// The content of the form for the code.
#[derive(Debug)]
pub struct CodeRequest {
    pub ticket: String,
    /// The address under which the user has enrolled, or will enroll.
    pub email: String,
    /// The key for the app, if the user has to enroll.
    pub new_key: Option<TotpKey>,
    pub refusal: Option<CodeRefusal>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CodeRefusal {
    Wrong,
    Used,
    /// No code is accepted for this time.
    Blocked(Duration),
}

/// A login whose password was correct.
struct PasswordChecked<'a> {
    /// The linearizable state.
    view: &'a ProviderView,
    login: &'a Transaction,
    grant: Grant,
}

impl<'a> PasswordChecked<'a> {
    /// Binds a ticket to its login, and to the restrictions that the user has passed.
    fn ticket_purpose(view: &ProviderView, login: &Transaction) -> String {
        let connector = view.state.identity().connectors().get(&login.connector);
        let version = connector.map_or(0, |connector| connector.version);
        format!("correct password of the login {} at version {version}", login.id)
    }

    fn from_ticket(
        view: &'a ProviderView,
        login: &'a Transaction,
        ticket: &str,
        key: &DataKey,
    ) -> Option<PasswordChecked<'a>> {
        let sealed = URL_SAFE_NO_PAD.decode(ticket).ok()?;
        let text = key.decrypt(&Self::ticket_purpose(view, login), &sealed).ok()?;
        let grant = Grant::decode(URL_SAFE_NO_PAD.decode(text).ok()?.as_slice()).ok()?;

        // The log would refuse it too, but only after the user has scanned a new key.
        let checked_at = LogTime::from_micros(grant.person.as_ref()?.claimed_us);
        let is_revoked =
            view.state.identity().revoked_grants().covers(&user_of(&grant), checked_at);
        (!is_revoked).then_some(PasswordChecked { view, login, grant })
    }

    /// The user without the groups, which the log does not need for a code.
    fn person(&self) -> Person {
        Person { groups: Vec::new(), ..self.grant.person.clone().unwrap_or_default() }
    }

    fn enrollment(&self) -> Option<&'a TotpEnrollment> {
        self.view.state.accounts().enrollment_of_person(&self.login.connector, &self.person())
    }

    /// The key stays the same when a phone reloads the page after a switch to the app. The verifier is
    /// random, and with a password connector it never leaves the encrypted cookie.
    fn new_key(&self) -> TotpKey {
        TotpKey::derive(&format!("{} {}", self.login.verifier, self.person().user_id))
    }

    fn attempt(&self, step: Option<u64>) -> TotpAttempt {
        let person = self.person();
        let connector_id = self.login.connector.clone();
        TotpAttempt {
            login_id: grant_id_of(&token_digest(&self.login.id)),
            password_checked_us: person.claimed_us,
            login: Some(Grant { connector_id, person: Some(person), ..Grant::default() }),
            step,
        }
    }

    fn block(&self) -> Option<CodeRefusal> {
        let remaining = self.enrollment()?.blocked_until() - self.view.now;
        (!remaining.is_zero()).then_some(CodeRefusal::Blocked(remaining))
    }

    /// Muster's own callback has the same path as that of a pachd, but handles an expired login itself.
    fn has_expired_at_pachd(&self) -> bool {
        let uri = &self.login.request.redirect_uri;
        let is_own =
            self.view.state.auth().configuration().is_some_and(|it| it.redirect_uri == *uri);
        let elapsed = self.view.now - LogTime::from_micros(self.login.started_us());
        uri.contains(PACHD_CALLBACK) && !is_own && elapsed > PACHD_LOGIN_TIME
    }

    fn form(&self, refusal: Option<CodeRefusal>, key: &DataKey) -> Result<NextStep, LoginError> {
        let text = URL_SAFE_NO_PAD.encode(self.grant.encode_to_vec());
        let sealed = key.encrypt(&Self::ticket_purpose(self.view, self.login), &text)?;
        let enrollment = self.enrollment();
        Ok(NextStep::EnterCode(CodeRequest {
            ticket: URL_SAFE_NO_PAD.encode(sealed),
            email: enrollment.map_or_else(
                || self.person().email,
                |it| self.view.state.accounts().enrolled_address(it).to_owned(),
            ),
            new_key: enrollment.is_none().then(|| self.new_key()),
            refusal: self.block().or(refusal),
        }))
    }
}

impl Provider {
    /// Continues a login after the correct password.
    pub(super) async fn ask_for_code(
        &self,
        login: &Transaction,
        identity: ConnectorIdentity,
        browser: &BrowserContext,
    ) -> Result<NextStep, LoginError> {
        let view = &self.view_for_codes(browser).await?;
        let grant = self.grant_from_connector(view, login, identity, browser)?;
        if view.state.management().locks().is_locked(&user_of(&grant)) {
            return Err(CallError::Rejected(rejection::new(RejectionKind::UserLocked)).into());
        }
        let checked = PasswordChecked { view, login, grant };
        let Some(change) = self.find_move_of_owner(&checked).await else {
            return checked.form(None, self.data_key()?);
        };

        let command = RecordFindings {
            connector_id: login.connector.clone(),
            connector_version: view
                .state
                .identity()
                .connectors()
                .get(&login.connector)
                .map_or(0, |it| it.version),
            entry_changes: vec![change],
            // A round of the leader may be running.
            has_more: view.state.directory_view().directory_status(&login.connector).expects_more,
            ..RecordFindings::default()
        };
        let call = Call::internal(Internal::AuthServer, browser.deadline);
        self.0.server.directory.send(call, command.with_asked(view.now)).await?;
        let view = &self.view_for_codes(browser).await?;
        PasswordChecked { view, login, grant: checked.grant }.form(None, self.data_key()?)
    }

    /// If the enrollment at the user's address is that of another account, asks the directory whether
    /// that account has a new address. Muster would otherwise learn that only at its next login.
    async fn find_move_of_owner(&self, checked: &PasswordChecked<'_>) -> Option<EntryChange> {
        let PasswordChecked { view, login, grant } = checked;
        let owner = checked.enrollment()?.accounts.first()?;
        let owner = view.state.identity().sign_ins().accounts.get(owner, view.now)?;
        let key = AccountRef::of_row(owner);
        if key.connector != login.connector || key.user_id == AccountRef::of_grant(grant).user_id {
            return None;
        }

        let known = KnownAccount::of(owner);
        let connector = self.connector(view, login).ok()?;
        let mut found = connector.look_up(vec![known.clone()], LookupScope::Users).await.ok()?;
        let (AccountStatus::Present { email, .. }, _) = found.accounts.pop()? else { return None };
        if UserName::are_same(&email, &known.email) {
            return None;
        }
        Some(EntryChange {
            user_id: key.user_id.to_owned(),
            entry_id: owner.entry_id.clone(),
            address: email,
            dn: String::new(),
        })
    }

    /// Checks the code that the user has entered, and signs them in or asks again. Without a code, it only
    /// shows the form.
    pub async fn check_code(
        &self,
        login: &Transaction,
        ticket: &str,
        code: Option<&str>,
        browser: &BrowserContext,
    ) -> Result<NextStep, LoginError> {
        let key = self.data_key()?;
        let view = &self.view_for_codes(browser).await?;
        let checked = PasswordChecked::from_ticket(view, login, ticket, key);
        let checked = checked.ok_or(LoginError::TicketInvalid)?;

        let Some(code) = code else { return checked.form(None, key) };
        let is_too_late = checked.enrollment().is_none() && checked.has_expired_at_pachd();

        let refusal = match checked.enrollment() {
            Some(enrollment) => self.use_code(&checked, enrollment, code, browser).await?,
            None => self.enroll(&checked, code, browser).await?,
        };
        if refusal.is_some() {
            // This attempt, or a simultaneous one, may have started a block.
            let view = &self.view_for_codes(browser).await?;
            return PasswordChecked { view, login, grant: checked.grant }.form(refusal, key);
        }

        let grant = Grant { has_one_time_code: true, ..checked.grant };
        let signed_in = self.complete_login(view, login, grant, None, browser).await?;
        Ok(if is_too_late {
            NextStep::StartAgain(signed_in)
        } else {
            NextStep::SignedIn(signed_in)
        })
    }

    async fn enroll(
        &self,
        checked: &PasswordChecked<'_>,
        code: &str,
        browser: &BrowserContext,
    ) -> Result<Option<CodeRefusal>, LoginError> {
        let new_key = checked.new_key();
        let step = self.step_of(&new_key, code, checked.view.now);
        // The page shows the key, so there is nothing to guess and nothing to count.
        if step.is_none() {
            return Ok(Some(CodeRefusal::Wrong));
        }

        let secret_sealed = new_key.encrypt(self.data_key()?)?;
        let command = EnrollTotp { attempt: Some(checked.attempt(step)), secret_sealed };
        self.execute(command, &browser.origin, browser.deadline).await?;
        Ok(None)
    }

    async fn use_code(
        &self,
        checked: &PasswordChecked<'_>,
        enrollment: &TotpEnrollment,
        code: &str,
        browser: &BrowserContext,
    ) -> Result<Option<CodeRefusal>, LoginError> {
        if let Some(block) = checked.block() {
            return Ok(Some(block));
        }

        let stored_key = TotpKey::decrypt(&enrollment.secret_sealed, self.data_key()?)?;
        let step = self.step_of(&stored_key, code, checked.view.now);
        let attempt = Some(checked.attempt(step));
        let command = RecordTotpAttempt { attempt, enrollment_id: enrollment.id.clone() };
        match self.execute(command, &browser.origin, browser.deadline).await {
            Ok(()) => Ok(step.is_none().then_some(CodeRefusal::Wrong)),
            Err(CallError::Rejected(it)) if it.kind() == RejectionKind::TotpUsed => {
                Ok(Some(CodeRefusal::Used))
            }
            Err(CallError::Rejected(it)) if it.kind() == RejectionKind::TotpBlocked => {
                Ok(Some(CodeRefusal::Blocked(Duration::ZERO)))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The time step of a correct code. If the group's time lags behind the clocks, either the hosts
    /// were suspended or their clocks have jumped. The server cannot tell which, so it accepts both times.
    fn step_of(&self, key: &TotpKey, code: &str, group_time: LogTime) -> Option<u64> {
        let clock_time = LogTime::from_micros(self.0.server.replica.real_time().0);
        [clock_time, group_time].into_iter().find_map(|time| key.step_of(code, time.as_seconds()))
    }

    /// The local state could lack an enrollment or a reset.
    async fn view_for_codes(&self, browser: &BrowserContext) -> Result<ProviderView, LoginError> {
        self.current(browser.deadline).await?.ok_or(LoginError::ConnectorUnknown)
    }

    /// Whether the grant is from before its connector required a code.
    pub(super) fn lacks_one_time_code(&self, view: &ProviderView, grant: &Grant) -> bool {
        let record = view.state.identity().connectors().get(&grant.connector_id);
        let connector = record.and_then(|record| self.0.server.open_connector(record));
        !grant.has_one_time_code && connector.is_some_and(|connector| connector.requires_totp())
    }
}
