//! Responses that a SAML provider lets the browser post. That request has no cookie, so the verified
//! identity is stored, and the browser fetches it with a ticket in a second request. A login needs
//! both the ticket and the cookie: neither another browser's response nor its login can be used.

use muster_base::secrets::entropy;
use muster_identity::connectors::{Connector, ConnectorError, ConnectorIdentity};
use muster_log::{AcceptAssertion, AssertionRecord, Rejection, RejectionKind};
use muster_replica::CallError;
use muster_state::secret::token_digest;
use muster_state::{LogTime, rejection};

use super::authorization_request::Parameters;
use super::login::{connector_identity, person_record};
use super::transaction::Transaction;
use super::{BrowserContext, LoginError, Provider, ProviderView};

/// Bytes of the digest that stands for a connector: SAML limits the relay state to 80 bytes.
const TAG_BYTES: usize = 12;

/// The default is for a login without an assertion.
#[derive(Clone, Copy, Default)]
pub(super) struct AssertionTimes {
    pub(super) issued_us: u64,
    pub(super) session_end: Option<LogTime>,
}

/// The login that a SAML response belongs to.
#[derive(Clone, Copy)]
pub struct RelayState<'a> {
    pub connector_id: &'a str,
    /// The `state` parameter of the callback.
    pub login_id: &'a str,
}

/// What the identity provider returns unchanged: the login and its connector.
pub(super) fn relay_state(login: &Transaction) -> String {
    format!("{}.{}", login.id, tag(&login.connector))
}

fn tag(connector: &str) -> String {
    hex::encode(token_digest(connector).into_iter().take(TAG_BYTES).collect::<Vec<u8>>())
}

fn ticket_digest(state: &str, ticket: &str) -> Vec<u8> {
    token_digest(format!("{state}.{ticket}")).to_vec()
}

impl ProviderView {
    /// None if the text is malformed or names an unknown connector.
    pub fn parse_relay_state<'a>(&'a self, text: &'a str) -> Option<RelayState<'a>> {
        let (login_id, connector_tag) = text.split_once('.')?;
        let is_url_safe = |c: char| c.is_ascii_alphanumeric() || ['-', '_'].contains(&c);
        let connector =
            self.state.identity().connectors().iter().find(|it| tag(&it.id) == connector_tag)?;
        login_id
            .chars()
            .all(is_url_safe)
            .then_some(RelayState { connector_id: &connector.id, login_id })
    }
}

impl Provider {
    /// Verifies and stores a response. Returns the query of the callback that completes the login.
    pub async fn accept_assertion(
        &self,
        view: &ProviderView,
        relay_state: RelayState<'_>,
        response: &str,
        browser: &BrowserContext,
    ) -> Result<String, LoginError> {
        let RelayState { connector_id, login_id: state } = relay_state;
        let connector = self.open(view, connector_id).ok_or(LoginError::ConnectorUnknown)?;

        let callback = view.issuer.endpoint_url("/callback");
        let verified = connector.verify_assertion(&callback, state, response).await?;

        let id = hex::encode(token_digest(&verified.id));
        let ticket = entropy::url_secret();
        let micros =
            |seconds: Option<u64>| LogTime::from_seconds(seconds.unwrap_or_default()).as_micros();
        let mut person = person_record(verified.identity.clone(), view.now, self.data_key()?)?;
        person.asserted_us = micros(Some(verified.issued_at));
        let assertion = AssertionRecord {
            id: id.clone(),
            ticket_digest: ticket_digest(state, &ticket).into(),
            connector_id: connector_id.to_owned(),
            signed_in_us: micros(verified.identity.authenticated_at),
            session_ends_us: micros(verified.session_expires_at),
            has_groups_overage: verified.identity.has_groups_overage,
            person: Some(person),
            ends_us: 0,
        };

        let command = AcceptAssertion { assertion: Some(assertion) };
        match self.execute(command, &browser.origin, browser.deadline).await {
            Ok(()) => Ok(format!("state={state}&assertion={id}&ticket={ticket}")),
            Err(CallError::Rejected(it)) if it.kind() == RejectionKind::GrantInvalid => {
                Err(ConnectorError::Replayed.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The identity that [`Provider::accept_assertion`] has stored.
    pub(super) async fn fetch_assertion(
        &self,
        login: &Transaction,
        query: &Parameters,
        browser: &BrowserContext,
    ) -> Result<(ConnectorIdentity, AssertionTimes), LoginError> {
        let view = self.current(browser.deadline).await?.ok_or(LoginError::ConnectorUnknown)?;
        let assertions = &view.state.identity().sign_ins().assertions;
        let digest = ticket_digest(&login.id, query.get("ticket"));
        let record = assertions
            .get(query.get("assertion"), view.now)
            .filter(|it| it.ticket_digest == digest && it.connector_id == login.connector)
            .ok_or_else(|| CallError::Rejected(unknown_ticket()))?;

        let key = self.data_key()?;
        let identity = ConnectorIdentity {
            other_names: Vec::new(),
            directory_server: None,
            has_groups_overage: record.has_groups_overage,
            ..connector_identity(record.person.as_ref(), record.signed_in_us, key)?
        };
        let times = AssertionTimes {
            issued_us: record.person.as_ref().map_or(0, |person| person.asserted_us),
            session_end: (record.session_ends_us > 0).then_some(record.session_ends()),
        };
        Ok((identity, times))
    }

    /// The application for a login that has started at the portal of an identity provider.
    pub async fn portal_application(&self, view: &ProviderView, response: &str) -> Option<String> {
        let stored = view.state.identity().connectors().iter();
        for connector in stored.filter_map(|it| self.open(view, &it.id)) {
            if let Some(url) = connector.portal_application(response).await {
                return Some(url);
            }
        }
        None
    }

    /// This server's metadata for the identity provider of a SAML connector.
    pub fn saml_metadata(&self, view: &ProviderView, connector: &str) -> Option<String> {
        self.open(view, connector)?.metadata(&view.issuer.endpoint_url("/callback"))
    }

    fn open(&self, view: &ProviderView, id: &str) -> Option<Connector> {
        let record = view.state.identity().connectors().get(id)?;
        self.0.connectors.open(record, self.0.server.data_key()?).ok()
    }
}

fn unknown_ticket() -> Rejection {
    rejection::with_subject(RejectionKind::GrantInvalid, "ticket")
}
