//! Maps the attributes and the NameID of an assertion to an identity.

use std::collections::BTreeSet;

use super::super::config_object::ConfigObject;
use super::super::{ConnectorConfigError, ConnectorError, ConnectorIdentity};
use super::xml::{ASSERTION, Node, shown};
use crate::oidc_client::warn_groups_overage;

/// In a setting, the NameID of the subject instead of an attribute.
const NAME_ID: &str = "NameID";

// The defaults, in the order of preference and in any case.
const EMAIL: &[&str] = &[
    "email",
    "mail",
    "emailAddress",
    "http://schemas.xmlsoap.org/ws/2005/05/identity/claims/emailaddress",
    "urn:oid:0.9.2342.19200300.100.1.3",
    "urn:oid:1.2.840.113549.1.9.1",
    "User.email",
];
const DISPLAY_NAME: &[&str] = &[
    "displayName",
    "name",
    "http://schemas.microsoft.com/identity/claims/displayname",
    "urn:oid:2.16.840.1.113730.3.1.241",
    "cn",
    "urn:oid:2.5.4.3",
];
const GIVEN_NAME: &[&str] = &[
    "firstName",
    "givenName",
    "http://schemas.xmlsoap.org/ws/2005/05/identity/claims/givenname",
    "urn:oid:2.5.4.42",
    "User.FirstName",
];
const SURNAME: &[&str] = &[
    "lastName",
    "surname",
    "sn",
    "http://schemas.xmlsoap.org/ws/2005/05/identity/claims/surname",
    "urn:oid:2.5.4.4",
    "User.LastName",
];
const GROUPS: &[&str] = &[
    "groups",
    "http://schemas.microsoft.com/ws/2008/06/identity/claims/groups",
    "http://schemas.xmlsoap.org/claims/Group",
    "memberOf",
    "member",
    "urn:oid:1.3.6.1.4.1.5923.1.5.1.1",
];
/// Permanent IDs, for a subject with a transient NameID.
const USER_ID: &[&str] = &[
    "urn:oasis:names:tc:SAML:attribute:subject-id",
    "urn:oasis:names:tc:SAML:attribute:pairwise-id",
    "http://schemas.microsoft.com/identity/claims/objectidentifier",
];
/// The last part of the name, as in Auth0's `http://schemas.auth0.com/email_verified`.
const EMAIL_VERIFIED: &[&str] = &["email_verified", "emailVerified"];
/// Entra ID sends this instead of more than 150 groups.
const GROUPS_LINK: &str = "http://schemas.microsoft.com/claims/groups.link";

/// Bytes of attribute names after which their list in an error ends.
const NAMES_BYTES_MAX: usize = 600;

pub(super) struct NameId {
    pub(super) value: String,
    /// Empty if there is none.
    pub(super) format: String,
}

impl NameId {
    fn has_format(&self, name: &str) -> bool {
        self.format.rsplit(':').next() == Some(name)
    }

    /// Okta and Google send the address without saying that it is one.
    fn as_address(&self) -> Option<&str> {
        let may_be_address = self.format.is_empty()
            || self.has_format("emailAddress")
            || self.has_format("unspecified");
        (may_be_address && is_address(&self.value)).then_some(&self.value)
    }
}

fn is_address(text: &str) -> bool {
    text.split_once('@').is_some_and(|(user, domain)| {
        !user.is_empty() && !domain.is_empty() && !domain.contains(['@', ' '])
    })
}

/// The names of attributes; empty for the defaults.
pub(super) struct AttributeMapping {
    user_id: String,
    username: String,
    email: String,
    groups: String,
    groups_delimiter: String,
    /// A configuration of Dex without `groupsAttr` gives users no groups, and so no roles.
    has_default_groups: bool,
}

impl AttributeMapping {
    pub(super) fn new(
        config: &mut ConfigObject<'_>,
        has_default_groups: bool,
    ) -> Result<AttributeMapping, ConnectorConfigError> {
        Ok(AttributeMapping {
            user_id: config.string("userIDAttr")?,
            username: config.string("usernameAttr")?,
            email: config.string("emailAttr")?,
            groups: config.string("groupsAttr")?,
            groups_delimiter: config.string("groupsDelim")?,
            has_default_groups,
        })
    }

    pub(super) fn has_groups(&self) -> bool {
        self.has_default_groups || !self.groups.is_empty()
    }

    pub(super) fn identity(
        &self,
        assertion: Node<'_>,
        name_id: &NameId,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let received = Attributes::read(assertion, name_id);
        let email = received.configured(&self.email)?;
        let email = email.or_else(|| received.first_of(EMAIL)).or_else(|| name_id.as_address());
        let email = email.ok_or_else(|| received.missing("an e-mail address (set emailAttr)"))?;
        let user_id = received.configured(&self.user_id)?.or(received.permanent_name_id);
        let user_id = user_id.or_else(|| received.first_of(USER_ID)).unwrap_or(email);
        let username = match received.configured(&self.username).ok().flatten() {
            Some(name) => name.to_owned(),
            None => received.display_name().unwrap_or_else(|| email.to_owned()),
        };

        let groups = self.groups(&received);
        let has_groups_overage =
            self.has_groups() && groups.is_empty() && received.first_of(&[GROUPS_LINK]).is_some();
        if has_groups_overage {
            warn_groups_overage();
        }

        Ok(ConnectorIdentity {
            user_id: user_id.to_owned(),
            username,
            preferred_username: String::new(),
            email: email.to_owned(),
            email_verified: is_address(email) && !received.denies_verification(),
            groups,
            connector_data: None,
            authenticated_at: None,
            password_changed_us: 0,
            other_names: Vec::new(),
            directory_server: None,
            has_groups_overage,
        })
    }

    fn groups(&self, received: &Attributes<'_>) -> Vec<String> {
        let mut groups = if self.groups.is_empty() && self.has_default_groups {
            received.values_of(GROUPS)
        } else {
            received.values(|name| name == self.groups)
        };
        if !self.groups_delimiter.is_empty() {
            let parts = groups.into_iter().flat_map(|it| it.split(&self.groups_delimiter));
            groups = parts.map(str::trim_ascii).collect();
        }
        let mut seen = BTreeSet::new();
        groups.retain(|group| !group.is_empty() && seen.insert(*group));
        groups.into_iter().map(str::to_owned).collect()
    }
}

struct Attributes<'a> {
    /// Names with one value each, neither of them empty.
    pairs: Vec<(&'a str, String)>,
    permanent_name_id: Option<&'a str>,
}

impl<'a> Attributes<'a> {
    fn read(assertion: Node<'a>, name_id: &'a NameId) -> Attributes<'a> {
        let statements = assertion.children(ASSERTION, "AttributeStatement");
        let mut pairs = Vec::new();
        for attribute in statements.flat_map(|it| it.children(ASSERTION, "Attribute")) {
            let name = attribute.attribute("Name").unwrap_or_default();
            let values = attribute.children(ASSERTION, "AttributeValue");
            let texts = values.filter(|it| it.elements().next().is_none()).map(Node::text);
            pairs.extend(texts.map(|text| (name, text)));
        }
        pairs.retain(|(name, value)| !name.is_empty() && !value.is_empty());
        let permanent_name_id = (!name_id.has_format("transient")).then_some(&*name_id.value);
        Attributes { pairs, permanent_name_id }
    }

    fn values(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<&str> {
        let wanted = self.pairs.iter().filter(|(name, _)| is_wanted(name));
        wanted.map(|(_, value)| value.as_str()).collect()
    }

    /// The values of the first of `defaults` that has any.
    fn values_of(&self, defaults: &[&str]) -> Vec<&str> {
        let mut all = defaults.iter().map(|it| self.values(|name| name.eq_ignore_ascii_case(it)));
        all.find(|values| !values.is_empty()).unwrap_or_default()
    }

    fn first_of(&self, defaults: &[&str]) -> Option<&str> {
        self.values_of(defaults).first().copied()
    }

    fn display_name(&self) -> Option<String> {
        if let Some(name) = self.first_of(DISPLAY_NAME) {
            return Some(name.to_owned());
        }
        Some(format!("{} {}", self.first_of(GIVEN_NAME)?, self.first_of(SURNAME)?))
    }

    /// Most providers say nothing about the verification of the address.
    fn denies_verification(&self) -> bool {
        let statements = self.values(|name| {
            let last = name.rsplit(['/', ':', '.']).next().unwrap_or(name);
            EMAIL_VERIFIED.iter().any(|it| it.eq_ignore_ascii_case(last))
        });
        statements.iter().any(|value| *value != "1" && !value.eq_ignore_ascii_case("true"))
    }

    /// The first value of the attribute that a setting names. None if the setting is empty.
    fn configured(&self, setting: &str) -> Result<Option<&str>, ConnectorError> {
        if setting.is_empty() {
            return Ok(None);
        }
        let mut value = self.values(|name| name == setting).first().copied();
        if value.is_none() && setting == NAME_ID {
            value = self.permanent_name_id;
        }
        value.map(Some).ok_or_else(|| self.missing(setting))
    }

    fn missing(&self, expected: &str) -> ConnectorError {
        let names: BTreeSet<&str> = self.pairs.iter().map(|(name, _)| *name).collect();
        let mut list = Vec::new();
        for name in names {
            if list.iter().map(String::len).sum::<usize>() > NAMES_BYTES_MAX {
                list.push("...".to_owned());
                break;
            }
            list.push(shown(name));
        }
        let received = if list.is_empty() { shown("") } else { list.join(", ") };
        ConnectorError::Mismatch { what: "set of attributes", expected: shown(expected), received }
    }
}
