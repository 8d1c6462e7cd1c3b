//! Checks that a signed assertion is meant for this login at this time. Only paths of direct
//! children are read, so nothing comes from inside a signature, which is not signed itself.

use sha2::{Digest as _, Sha256};

use super::super::{ConnectorError, ConnectorIdentity, VerifiedAssertion};
use super::attributes::NameId;
use super::metadata::Provider;
use super::settings::Settings;
use super::signature::id_of;
use super::xml::{ASSERTION, Node, format_time, shown};

const BEARER: &str = "urn:oasis:names:tc:SAML:2.0:cm:bearer";
/// Seconds after its issue for which an assertion is accepted, and its ID must be remembered.
/// Some providers make assertions valid for a day.
const AGE_MAX: u64 = 5 * 60;
/// Seconds for which tokens can be refreshed. SAML cannot ask whether the user still exists.
const REFRESH_SECONDS_MAX: u64 = 24 * 60 * 60;

/// The login that a response must belong to.
pub(super) struct Login<'a> {
    pub(super) settings: &'a Settings,
    pub(super) provider: &'a Provider,
    pub(super) callback: &'a str,
    pub(super) request_id: String,
    /// In seconds since the Unix epoch.
    pub(super) now: u64,
}

pub(super) fn mismatch(what: &'static str, expected: &str, received: &str) -> ConnectorError {
    ConnectorError::Mismatch { what, expected: shown(expected), received: shown(received) }
}

pub(super) fn expect_equal(
    what: &'static str,
    expected: &str,
    received: Option<&str>,
) -> Result<(), ConnectorError> {
    if received == Some(expected) {
        return Ok(());
    }
    Err(mismatch(what, expected, received.unwrap_or_default()))
}

fn required<T>(value: Option<T>, reason: &'static str) -> Result<T, ConnectorError> {
    value.ok_or(ConnectorError::InvalidResponse(reason))
}

fn time(node: Node<'_>, attribute: &str) -> Result<Option<u64>, ConnectorError> {
    node.time(attribute).map_err(ConnectorError::InvalidResponse)
}

/// A valid signature must cover `assertion`.
pub(super) fn read(
    assertion: Node<'_>,
    login: &Login<'_>,
) -> Result<VerifiedAssertion, ConnectorError> {
    expect_equal("version", "2.0", assertion.attribute("Version"))?;
    let id = required(id_of(assertion), "the assertion has no valid ID")?;
    let issuer = assertion.child(ASSERTION, "Issuer").map(Node::text).filter(|it| !it.is_empty());
    let issuer = required(issuer, "the assertion must have one issuer")?;
    if let Some(expected) = &login.provider.entity_id {
        expect_equal("issuer", expected, Some(&issuer))?;
    }
    let issued_at =
        required(time(assertion, "IssueInstant")?, "the assertion has no IssueInstant")?;
    login.check_started("IssueInstant", issued_at)?;
    let conditions = assertion.child(ASSERTION, "Conditions");
    let conditions = required(conditions, "the assertion must have one element Conditions")?;
    check_conditions(conditions, login)?;
    let subject = assertion.child(ASSERTION, "Subject");
    let subject = required(subject, "the assertion must have one subject")?;
    check_confirmations(subject, login)?;
    let expires_at = issued_at + AGE_MAX + login.settings.clock_skew;
    if login.now >= expires_at {
        let expected = format!("after {}", format_time(login.now - (expires_at - issued_at)));
        return Err(mismatch("IssueInstant", &expected, &format_time(issued_at)));
    }

    let session = read_session(assertion, login)?;
    let name_id = read_name_id(subject, login)?;
    let refresh_end = session.expires_at.unwrap_or(u64::MAX).min(login.now + REFRESH_SECONDS_MAX);
    let identity = ConnectorIdentity {
        authenticated_at: session.authenticated_at,
        connector_data: Some(refresh_end.to_string()),
        ..login.settings.attributes.identity(assertion, &name_id)?
    };
    Ok(VerifiedAssertion {
        identity,
        // XML cannot contain the separator.
        id: hex::encode(Sha256::digest(format!("{issuer}\0{id}"))),
        issued_at,
        session_expires_at: session.expires_at,
    })
}

/// Whether tokens for an identity from [`read`] may still be refreshed.
pub(super) fn can_refresh(identity: &ConnectorIdentity, now: u64) -> bool {
    let end = identity.connector_data.as_deref().and_then(|it| it.parse::<u64>().ok());
    end.is_some_and(|end| now < end)
}

impl Login<'_> {
    fn check_started(&self, what: &'static str, start: u64) -> Result<(), ConnectorError> {
        let latest = self.now + self.settings.clock_skew;
        if start <= latest {
            return Ok(());
        }
        Err(mismatch(what, &format!("at most {}", format_time(latest)), &format_time(start)))
    }

    fn check_not_ended(&self, what: &'static str, end: u64) -> Result<(), ConnectorError> {
        let earliest = self.now.saturating_sub(self.settings.clock_skew);
        if end > earliest {
            return Ok(());
        }
        Err(mismatch(what, &format!("after {}", format_time(earliest)), &format_time(end)))
    }

    fn check_validity(&self, node: Node<'_>) -> Result<(), ConnectorError> {
        if let Some(start) = time(node, "NotBefore")? {
            self.check_started("NotBefore", start)?;
        }
        time(node, "NotOnOrAfter")?.map_or(Ok(()), |end| self.check_not_ended("NotOnOrAfter", end))
    }
}

fn check_conditions(conditions: Node<'_>, login: &Login<'_>) -> Result<(), ConnectorError> {
    login.check_validity(conditions)?;
    // Every assertion is used once, and none is passed on.
    let known = ["AudienceRestriction", "OneTimeUse", "ProxyRestriction"];
    let is_known = |node: &Node<'_>| known.iter().any(|name| node.is(ASSERTION, name));
    if let Some(unknown) = conditions.elements().find(|it| !is_known(it)) {
        return Err(mismatch("condition", &known.join(" or "), unknown.local_name()));
    }
    let entity_id = login.settings.entity_id(login.callback);
    let restrictions: Vec<_> = conditions.children(ASSERTION, "AudienceRestriction").collect();
    if restrictions.is_empty() {
        return Err(mismatch("audience", entity_id, ""));
    }
    for restriction in restrictions {
        let audiences: Vec<_> =
            restriction.children(ASSERTION, "Audience").map(Node::text).collect();
        if !audiences.iter().any(|it| it == entity_id) {
            return Err(mismatch("audience", entity_id, &audiences.join(", ")));
        }
    }
    Ok(())
}

/// One confirmation must be valid as a whole.
fn check_confirmations(subject: Node<'_>, login: &Login<'_>) -> Result<(), ConnectorError> {
    let mut result = Err(ConnectorError::InvalidResponse("the subject has no bearer confirmation"));
    for confirmation in subject.children(ASSERTION, "SubjectConfirmation") {
        if result.is_err() && confirmation.attribute("Method") == Some(BEARER) {
            result = check_confirmation(confirmation, login);
        }
    }
    result
}

fn check_confirmation(confirmation: Node<'_>, login: &Login<'_>) -> Result<(), ConnectorError> {
    let data = confirmation.child(ASSERTION, "SubjectConfirmationData");
    let data = data.filter(|it| it.attribute("NotOnOrAfter").is_some());
    let data = required(data, "the subject confirmation has no NotOnOrAfter")?;
    expect_equal("recipient", login.callback, data.attribute("Recipient"))?;
    expect_equal("request ID", &login.request_id, data.attribute("InResponseTo"))?;
    login.check_validity(data)
}

fn read_name_id(subject: Node<'_>, login: &Login<'_>) -> Result<NameId, ConnectorError> {
    let node = subject.child(ASSERTION, "NameID");
    let node = node.filter(|it| it.elements().next().is_none() && !it.text().is_empty());
    let node = required(node, "the subject must have one NameID, which is not encrypted")?;
    let format = node.attribute("Format").unwrap_or_default();
    let is_specific = |format: &str| !format.is_empty() && !format.ends_with(":unspecified");
    let requested = &login.settings.name_id_format;
    if is_specific(requested) && is_specific(format) {
        expect_equal("NameID format", requested, Some(format))?;
    }
    Ok(NameId { value: node.text(), format: format.to_owned() })
}

#[derive(Default)]
struct Session {
    authenticated_at: Option<u64>,
    expires_at: Option<u64>,
}

/// Keycloak can leave out the `AuthnStatement`. Of several, the earliest times count.
fn read_session(assertion: Node<'_>, login: &Login<'_>) -> Result<Session, ConnectorError> {
    let earlier = |known: Option<u64>, other: Option<u64>| known.into_iter().chain(other).min();
    let mut session = Session::default();
    let mut classes = Vec::new();
    for statement in assertion.children(ASSERTION, "AuthnStatement") {
        let instant = time(statement, "AuthnInstant")?.map(|it| it.min(login.now));
        session.authenticated_at = earlier(session.authenticated_at, instant);
        session.expires_at = earlier(session.expires_at, time(statement, "SessionNotOnOrAfter")?);
        let context = statement.child(ASSERTION, "AuthnContext");
        let class = context.and_then(|it| it.child(ASSERTION, "AuthnContextClassRef"));
        classes.extend(class.map(Node::text));
    }
    if let Some(end) = session.expires_at {
        login.check_not_ended("SessionNotOnOrAfter", end)?;
    }
    let wanted = &login.settings.authn_contexts;
    if !wanted.is_empty() && !classes.iter().any(|class| wanted.contains(class)) {
        return Err(ConnectorError::WrongAuthnContext {
            expected: shown(&wanted.join(" or ")),
            received: shown(&classes.join(", ")),
        });
    }
    Ok(session)
}
