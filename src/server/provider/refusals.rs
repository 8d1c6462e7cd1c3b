//! Users whom the provider does not admit, although a connector knows them.

use muster_log::{Grant, Person, RecordRefusal};
use muster_replica::{ATTEMPT_TIMEOUT, CallOrigin};
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::grants::principal_of;
use muster_state::level::Feature;
use tokio::time::Instant;

use super::{Provider, ProviderView, Visitor};

impl ProviderView {
    /// To a cluster, a user is only an address. So if this server's own login requires verified
    /// ones, so does every login to a cluster, whatever the cluster's setting is.
    pub(super) fn lacks_verified_address(&self, grant: &Grant) -> bool {
        self.state.auth().configuration().is_some_and(|own| own.require_email_verified)
            && !grant.person.as_ref().is_some_and(|person| person.email_verified)
            && self.state.is_for_cluster(&grant.client_id, &grant.scopes)
    }
}

impl Provider {
    /// Ends single sign-on for an account. The request is refused anyway, so a failure is only logged.
    pub(super) async fn record_refusal(
        &self,
        view: &ProviderView,
        account: AccountRef<'_>,
        email: &str,
        origin: &CallOrigin,
    ) {
        if !view.state.has(Feature::Accounts) {
            return;
        }
        let command = RecordRefusal { account: Some(account.to_id()), email: email.to_owned() };
        if let Err(error) = self.execute(command, origin, Instant::now() + ATTEMPT_TIMEOUT).await {
            tracing::warn!(%error, email, "cannot end the browser sessions of a refused user");
        }
    }

    /// If this address is locked, the lock learns the account, before its user tries another address.
    pub(super) async fn extend_lock(
        &self,
        view: &ProviderView,
        connector: &str,
        person: Option<&Person>,
        origin: &CallOrigin,
    ) {
        let (locks, account) =
            (view.state.management().locks(), AccountRef::new(connector, person));
        if let Some(verified) = person.filter(|person| person.email_verified)
            && locks.is_locked(&principal_of(person))
            && !locks.is_account_locked(account)
        {
            self.record_refusal(view, account, &verified.email, origin).await;
        }
    }

    /// For a refusal that names nobody: it concerns the user whom this browser has at the connector.
    pub(super) async fn record_refusal_of_browser(
        &self,
        view: &ProviderView,
        connector: &str,
        visitor: &Visitor,
    ) {
        let session = view
            .session_to_end(&visitor.session)
            .filter(|session| session.connector_id == connector);
        if let Some(session) = session
            && let Some(person) = &session.person
        {
            self.record_refusal(
                view,
                AccountRef::of_session(session),
                &person.email,
                &visitor.origin,
            )
            .await;
        }
    }
}
