//! Users whom the provider does not admit, although a connector knows them.

use std::time::Duration;

use muster_actors::audit::LoginProblem;
use muster_actors::management::HandOverAddress;
use muster_identity::connectors::{ConnectorError, INHERITED_ROLES};
use muster_log::{Grant, Internal, Person, RecordRefusal};
use muster_replica::{ATTEMPT_TIMEOUT, Call, CallOrigin};
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::grants::principal_of;
use muster_state::provider::inheritance::{AddressClaim, Claimant};
use tokio::time::Instant;

use super::{BrowserContext, Provider, ProviderView};

/// Time for the agents to learn that an address has a new owner.
const HANDOVER_DELAY: Duration = Duration::from_secs(3);

impl Provider {
    /// Why a login from before the present settings of its connector is no longer good.
    pub(super) fn outdated_admission(
        &self,
        view: &ProviderView,
        grant: &Grant,
    ) -> Option<&'static str> {
        let server = self.0.server;
        let record = view.state.identity().connectors().get(&grant.connector_id)?;
        let connector = server.open_connector(record)?;
        if server.admits_nobody(&view.state, &record.id, &connector) {
            return Some("the connector admits nobody until it is corrected");
        }
        let person = grant.person.as_ref()?;
        let is_unverified = !person.email_verified && !person.email.is_empty();
        (is_unverified && !connector.trusts_addresses())
            .then_some("the e-mail address of the user is not verified")
    }

    /// Empty if the connector cannot be opened, in which case the login fails anyway.
    pub(super) fn id_source(&self, view: &ProviderView, connector: &str) -> String {
        let record = view.state.identity().connectors().get(connector);
        let opened = record.and_then(|record| self.0.server.open_connector(record));
        opened.map_or_default(|it| it.id_source().to_owned())
    }

    /// Denies the next owner of an address while it has roles, and otherwise hands the address over.
    pub(super) async fn check_inheritance(
        &self,
        view: &ProviderView,
        connector: &str,
        person: Option<&Person>,
        origin: &CallOrigin,
    ) -> Result<(), ConnectorError> {
        let Some(person) = person.filter(|it| it.email_verified) else { return Ok(()) };
        let id_source = self.id_source(view, connector);
        let claimant = Claimant::of_login(connector, &id_source, person);
        let denial = || RecordRefusal {
            email: person.email.clone(),
            is_heir: true,
            ..RecordRefusal::default()
        };
        match view.state.people().judge_claim(&claimant, view.now) {
            AddressClaim::Undisputed => Ok(()),
            AddressClaim::Locked => {
                self.send_refusal(denial(), origin).await;
                Ok(())
            }
            AddressClaim::Denied => {
                let resource = format!("login at {connector}: user:{}", person.email);
                self.0.server.auditor.report_login(LoginProblem::InheritedRoles, origin, resource);
                self.send_refusal(denial(), origin).await;
                Err(ConnectorError::Denied(INHERITED_ROLES))
            }
            AddressClaim::HandedOver(command) => {
                let call = Call::internal(Internal::AuthServer, Instant::now() + ATTEMPT_TIMEOUT);
                if let Err(error) =
                    self.0.server.management.send(call, HandOverAddress(*command)).await
                {
                    tracing::warn!(%error, email = person.email, "cannot give an address to its new owner");
                    return Err(ConnectorError::Denied(INHERITED_ROLES));
                }
                // Agents revoke the tokens of the address a last time, which must happen before the heir gets one.
                tokio::time::sleep(HANDOVER_DELAY).await;
                Ok(())
            }
        }
    }

    /// Ends single sign-on for an account. The request is refused anyway, so a failure is only logged.
    pub(super) async fn record_refusal(
        &self,
        account: AccountRef<'_>,
        email: &str,
        origin: &CallOrigin,
    ) {
        self.record_refusal_because(account, email, "", origin).await;
    }

    /// As `record_refusal`. The audit log and `user describe` show the reason.
    pub(super) async fn record_refusal_because(
        &self,
        account: AccountRef<'_>,
        email: &str,
        reason: &str,
        origin: &CallOrigin,
    ) {
        // Only a login that has passed `check_inheritance` may free an address.
        let would_free_roles =
            self.0.server.reader.local().people().would_free_roles(account, email);
        if !would_free_roles {
            self.send_refusal(refusal(account, email, reason), origin).await;
        }
    }

    async fn send_refusal(&self, command: RecordRefusal, origin: &CallOrigin) {
        let email = command.email.clone();
        if let Err(error) = self.execute(command, origin, Instant::now() + ATTEMPT_TIMEOUT).await {
            tracing::warn!(%error, email, "cannot record the refusal of a user");
        }
    }

    /// If a lock knows only the address or only the account of this login, it is told the other.
    pub(super) async fn extend_lock(
        &self,
        connector: &str,
        person: Option<&Person>,
        origin: &CallOrigin,
    ) {
        let account = AccountRef::new(connector, person);
        // `check_inheritance` may have changed the locks since the request's read.
        let state = self.0.server.reader.local();
        let locks = state.management().locks();
        let is_address_locked = locks.is_locked(&principal_of(person));
        let is_news =
            if locks.is_account_locked(account) { !is_address_locked } else { is_address_locked };

        if let Some(person) = person
            && person.email_verified
            && is_news
        {
            self.send_refusal(refusal(account, &person.email, ""), origin).await;
        }

        // The lock of a directory may just have yielded the address. Agents then revoke its tokens a
        // last time, which must happen before the new owner gets one.
        if is_address_locked
            && !self.0.server.reader.local().management().locks().is_locked(&principal_of(person))
        {
            tokio::time::sleep(HANDOVER_DELAY).await;
        }
    }

    /// For a refusal that names nobody: it concerns the user whom this browser has at the connector.
    pub(super) async fn record_refusal_of_browser(
        &self,
        view: &ProviderView,
        connector: &str,
        browser: &BrowserContext,
    ) {
        let session = view
            .session_to_end(&browser.session)
            .filter(|session| session.connector_id == connector);
        if let Some(session) = session
            && let Some(person) = &session.person
        {
            self.record_refusal(AccountRef::of_session(session), &person.email, &browser.origin)
                .await;
        }
    }
}

fn refusal(account: AccountRef<'_>, email: &str, reason: &str) -> RecordRefusal {
    let email = email.to_owned();
    let reason = reason.to_owned();
    RecordRefusal { account: Some(account.to_id()), email, reason, is_heir: false }
}
