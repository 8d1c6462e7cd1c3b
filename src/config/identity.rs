//! The configuration of the identity provider as YAML or JSON, in files for `muster idp` and in
//! Pachyderm's environment variables. Accepts snake case and camel case, treats `null` as missing
//! and ignores unknown fields.

use muster_identity::connectors::restrictions_beside_config;
use muster_pachyderm::identity_v2::{IdentityServerConfig, IdpConnector, OidcClient};
use muster_text::parse_error;
use muster_text::yaml::{self, Booleans};
use muster_types::v1::ClientSettings;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

/// The numbers and booleans of the documents. All other fields are texts.
const TYPED_KEYS: &[&str] = &[
    "version",
    "config_version",
    "configVersion",
    "require_email_verified",
    "requireEmailVerified",
    "localhost_issuer",
    "localhostIssuer",
];

/// The keys in the `config` of a connector that have a text, or only texts below them. Other keys
/// keep their type, because Pachyderm's connectors may need it.
#[rustfmt::skip]
const CONNECTOR_TEXT_KEYS: &[&str] = &[
    // All connectors
    "allowedEmailDomains", "allowedGroups", "groupPrefix", "groupsFilter", "scimToken",
    // mockPassword
    "password", "username",
    // oidc
    "acrValues", "claimMapping", "clientID", "clientSecret", "issuer", "pkceChallenge",
    "promptType", "redirectURI", "rootCAs", "scopes", "userIDKey", "userNameKey",
    "claims", "delimiter", "filterGroupClaims", "hostedDomains", "prefix", "suffix",
    "requireACR", "requireAMR",
    // job
    "audience", "jwksURL", "loginName",
    // saml
    "certificate", "clockSkew", "entityIssuer", "groupsAttr", "groupsDelim", "metadata",
    "metadataFile", "nameIDPolicyFormat", "privateKey", "requireAuthnContext", "ssoBinding",
    "ssoIssuer", "userIDAttr", "usernameAttr",
    // OAuth 2 types
    "adminEmail", "apiURL", "baseURL", "domainHint", "emailKey", "emailVerifiedKey",
    "groupNameFormat", "groups", "groupsKey", "hostName", "name", "org", "orgs",
    "preferredEmailDomain", "preferredUsernameField", "preferredUsernameKey", "serviceAccount",
    "serviceAccountFilePath", "teamNameField", "teams", "tenant",
    // keystone, authproxy
    "domain", "emailHeader", "groupHeaderSeparator", "keystonePassword", "keystoneUsername",
    "proxySecret", "staticGroups",
    // ldap
    "baseDN", "bindDN", "bindPW", "clientCert", "clientKey", "emailAttr", "emailSuffix", "filter",
    "groupAttr", "host", "idAttr", "nameAttr", "preferredUsernameAttr", "recursionGroupAttr",
    "rootCA", "rootCAData", "scope", "userAttr", "usernamePrompt",
];

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SettingsDocument {
    #[serde(alias = "idTokenExpiry", skip_serializing_if = "String::is_empty")]
    id_token_expiry: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    issuer: String,
    #[serde(alias = "rotationTokenExpiry", skip_serializing_if = "String::is_empty")]
    rotation_token_expiry: String,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ClientDocument {
    #[serde(skip_serializing_if = "String::is_empty")]
    id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(alias = "redirectUris", alias = "redirectURIs", skip_serializing_if = "Vec::is_empty")]
    redirect_uris: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    secret: String,
    #[serde(alias = "trustedPeers", skip_serializing_if = "Vec::is_empty")]
    trusted_peers: Vec<String>,
    #[serde(deserialize_with = "switch", skip_serializing_if = "std::ops::Not::not")]
    public: bool,
    #[serde(alias = "deviceFlow", deserialize_with = "switch")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    device_flow: bool,
    #[serde(alias = "clientCredentials", deserialize_with = "switch")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    client_credentials: bool,
    #[serde(alias = "postLogoutRedirectUris", alias = "postLogoutRedirectURIs")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    post_logout_redirect_uris: Vec<String>,
    #[serde(alias = "backchannelLogoutUri", alias = "backchannelLogoutURI")]
    #[serde(skip_serializing_if = "String::is_empty")]
    backchannel_logout_uri: String,
}

/// An invalid connector in a list. It has no values, because they may be secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{fault}")]
pub struct InvalidConnector {
    /// Empty if it is invalid too.
    pub id: String,
    pub fault: ConnectorFault,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectorFault {
    #[error("{0} is duplicated or has the wrong type")]
    Field(String),
    #[error("{0}")]
    MisplacedRestriction(String),
}

/// A connector with the field names of Pachyderm's messages.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ConnectorDocument {
    id: String,
    name: String,
    r#type: String,
    #[serde(alias = "configVersion", deserialize_with = "whole_number")]
    config_version: i64,
    #[serde(alias = "jsonConfig")]
    json_config: String,
    config: Map<String, Value>,
}

/// Parses YAML or JSON. Text fields keep their text, also if it looks like a number.
///
/// # Errors
/// The reason and position, never the text itself, which may contain a secret.
pub fn read(text: &str) -> Result<Value, String> {
    if text.trim().is_empty() {
        return Err("it is empty".to_owned());
    }
    // A password may be `y` or `no`, which YAML 1.1 reads as booleans.
    yaml::read(text, Booleans::Strict, &|path, _| is_text_field(path))
        .map_err(|error| error.to_string())
}

/// Whether these keys lead to a text in a document of the identity provider or of auth.
pub fn is_text_field(path: &[String]) -> bool {
    let is_in = |keys: &[&str], key: &str| keys.iter().any(|it| it.eq_ignore_ascii_case(key));
    match path {
        [first, keys @ ..] if first.eq_ignore_ascii_case("config") => {
            keys.iter().any(|key| is_in(CONNECTOR_TEXT_KEYS, key))
        }
        [key] => !is_in(TYPED_KEYS, key),
        _ => true,
    }
}

/// Converts a value to a document type. Fields that are `null` count as missing.
///
/// # Errors
/// The reason, never the value, which may be a secret.
pub fn document<T: DeserializeOwned>(mut given: Value) -> Result<T, String> {
    if let Value::Object(object) = &mut given {
        object.retain(|_, value| !value.is_null());
    }
    serde_json::from_value(given).map_err(|error| parse_error::json(&error))
}

/// The unknown keys of a document, for a warning about misspelled ones.
pub fn ignored_keys<T: DeserializeOwned>(given: Value) -> Vec<String> {
    let mut ignored = Vec::new();
    drop(serde_ignored::deserialize::<_, _, T>(given, |key| ignored.push(key.to_string())));
    ignored
}

/// An integer, or one as a string, which is how protobuf's JSON format has 64-bit integers.
fn whole_number<'de, D: Deserializer<'de>>(given: D) -> Result<i64, D::Error> {
    let given = Value::deserialize(given)?;
    let number = given.as_i64().or_else(|| given.as_str()?.trim().parse().ok());
    number.ok_or_else(|| serde::de::Error::custom("not an integer"))
}

/// A boolean, which [`read`] leaves as a text. Other values are false.
fn switch<'de, D: Deserializer<'de>>(given: D) -> Result<bool, D::Error> {
    let given = Value::deserialize(given)?;
    let is_yes = |text: &str| ["true", "yes", "on"].iter().any(|it| it.eq_ignore_ascii_case(text));
    Ok(given.as_bool().unwrap_or_else(|| given.as_str().is_some_and(is_yes)))
}

/// The items of a list; `null` is an empty list.
fn items(text: &str) -> Option<Vec<Value>> {
    match read(text).ok()? {
        Value::Array(items) => Some(items),
        Value::Null => Some(Vec::new()),
        _ => None,
    }
}

fn documents<T: DeserializeOwned>(text: &str) -> Option<Vec<T>> {
    items(text)?.into_iter().map(|item| document(item).ok()).collect()
}

/// The provider settings in `text`; `None` if they are invalid.
pub(super) fn settings(text: &str) -> Option<IdentityServerConfig> {
    document::<SettingsDocument>(read(text).ok()?).ok().map(Into::into)
}

/// The connectors in `text`, including invalid ones; `None` if it is not a list.
pub(super) fn connectors(text: &str) -> Option<Vec<Result<IdpConnector, InvalidConnector>>> {
    Some(items(text)?.into_iter().map(connector).collect())
}

fn connector(given: Value) -> Result<IdpConnector, InvalidConnector> {
    let parts = given.as_object().cloned().unwrap_or_default();
    let id = parts.get("id").and_then(Value::as_str).unwrap_or_default().to_owned();
    let Ok(read) = document::<ConnectorDocument>(given) else {
        return Err(InvalidConnector { id, fault: ConnectorFault::Field(wrong_field(parts)) });
    };

    match check_beside_config(&read.r#type, &parts) {
        Ok(()) => Ok(read.into()),
        Err(fault) => Err(InvalidConnector { id, fault }),
    }
}

fn wrong_field(parts: Map<String, Value>) -> String {
    let is_wrong = |(name, value): &(String, Value)| {
        let alone = Map::from_iter([(name.clone(), value.clone())]);
        document::<ConnectorDocument>(Value::Object(alone)).is_err()
    };
    parts.into_iter().find(is_wrong).map_or("one of its fields".to_owned(), |(name, _)| name)
}

/// Checks the keys of a connector's document that never reach the server. Every source of such
/// documents calls this, whichever names it has for the known fields.
///
/// # Errors
/// If one of them was meant to restrict access.
pub fn check_beside_config(
    kind: &str,
    document: &Map<String, Value>,
) -> Result<(), ConnectorFault> {
    let mut beside = document.clone();
    beside.remove("config");
    // The reader of YAML leaves the value of an unknown key as a text.
    beside.retain(|_, value| value != "false");
    let findings = restrictions_beside_config(kind, &beside);
    if findings.is_empty() {
        return Ok(());
    }
    Err(ConnectorFault::MisplacedRestriction(findings.join("; ")))
}

/// The OIDC clients in `text`; `None` if the list is invalid.
pub(super) fn clients(text: &str) -> Option<Vec<(OidcClient, ClientSettings)>> {
    let read: Vec<ClientDocument> = documents(text)?;
    Some(read.into_iter().map(Into::into).collect())
}

/// The strings in `text`; `None` if the list is invalid.
pub(super) fn strings(text: &str) -> Option<Vec<String>> {
    documents(text)
}

impl From<ConnectorDocument> for IdpConnector {
    fn from(it: ConnectorDocument) -> IdpConnector {
        let json_config = if it.config.is_empty() {
            it.json_config
        } else {
            Value::Object(it.config).to_string()
        };
        IdpConnector {
            id: it.id,
            name: it.name,
            r#type: it.r#type,
            config_version: it.config_version,
            json_config,
            config: None,
        }
    }
}

impl From<SettingsDocument> for IdentityServerConfig {
    fn from(it: SettingsDocument) -> IdentityServerConfig {
        IdentityServerConfig {
            issuer: it.issuer,
            id_token_expiry: it.id_token_expiry,
            rotation_token_expiry: it.rotation_token_expiry,
        }
    }
}

impl From<IdentityServerConfig> for SettingsDocument {
    fn from(it: IdentityServerConfig) -> SettingsDocument {
        SettingsDocument {
            issuer: it.issuer,
            id_token_expiry: it.id_token_expiry,
            rotation_token_expiry: it.rotation_token_expiry,
        }
    }
}

impl From<ClientDocument> for (OidcClient, ClientSettings) {
    fn from(it: ClientDocument) -> (OidcClient, ClientSettings) {
        let client = OidcClient {
            id: it.id,
            redirect_uris: it.redirect_uris,
            trusted_peers: it.trusted_peers,
            name: it.name,
            secret: it.secret,
        };
        let settings = ClientSettings {
            public: it.public,
            device_flow: it.device_flow,
            client_credentials: it.client_credentials,
            post_logout_redirect_uris: it.post_logout_redirect_uris,
            backchannel_logout_uri: it.backchannel_logout_uri,
        };
        (client, settings)
    }
}

impl From<(OidcClient, ClientSettings)> for ClientDocument {
    fn from((it, settings): (OidcClient, ClientSettings)) -> ClientDocument {
        ClientDocument {
            id: it.id,
            redirect_uris: it.redirect_uris,
            trusted_peers: it.trusted_peers,
            name: it.name,
            secret: if settings.public { String::new() } else { it.secret },
            public: settings.public,
            device_flow: settings.device_flow,
            client_credentials: settings.client_credentials,
            post_logout_redirect_uris: settings.post_logout_redirect_uris,
            backchannel_logout_uri: settings.backchannel_logout_uri,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restriction_beside_config_makes_the_connector_invalid() {
        let read = |keys| {
            connectors(&format!("[{{id: a, name: A, type: ldap, {keys}}}]")).unwrap().remove(0)
        };
        assert!(read("comment: text, config: {requireTOTP: true}").is_ok());
        for keys in ["requireTOTP: true", "allowedEmailDomains: [a.example]"] {
            assert!(read(keys).unwrap_err().to_string().contains("directly below config"));
        }
        assert!(read("requireTOTP: false").is_ok());
    }

    #[test]
    fn connectors_in_the_format_of_the_helm_chart_are_read() {
        let yaml = "- id: test\n  name: test\n  type: mockPassword\n  jsonConfig: '{\"username\": \"a\"}'\n\
                    - {id: b, name: B, type: oidc, configVersion: 3, config: {port: 30}, more: 1}\n";
        let read = connectors(yaml).unwrap();
        let [Ok(test), Ok(b)] = read.as_slice() else { panic!("two connectors: {read:?}") };
        assert_eq!(test.json_config, "{\"username\": \"a\"}");
        assert_eq!((b.config_version, b.json_config.as_str()), (3, "{\"port\":30}"));
        let json = "[{\"id\": \"a\", \"type\": \"oidc\",\n\t\"name\": null}]";
        assert_eq!(connectors(json).unwrap()[0].as_ref().unwrap().name, "");
        assert_eq!(connectors("null").unwrap(), []);
        assert_eq!(super::read("a: y").unwrap(), serde_json::json!({"a": "y"}));
        for bad in ["", "id: a", "- id: ["] {
            assert!(connectors(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn invalid_connectors_are_reported_without_their_values() {
        let yaml = "- {id: a, configVersion: '7'}\n- {id: b, config: hush}\n- hush\n\
                    - {id: c, configVersion: hush}\n- {id: d, jsonConfig: a, json_config: hush}\n";
        let read = connectors(yaml).unwrap();
        assert_eq!(read[0].as_ref().unwrap().config_version, 7);
        let wrong: Vec<_> = read[1..].iter().map(|it| it.clone().unwrap_err()).collect();
        let errors = wrong.iter().map(|it| {
            let ConnectorFault::Field(field) = &it.fault else { panic!("{it}") };
            (it.id.as_str(), field.as_str())
        });
        let expected = [
            ("b", "config"),
            ("", "one of its fields"),
            ("c", "configVersion"),
            ("d", "one of its fields"),
        ];
        assert_eq!(errors.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn snake_case_and_camel_case_are_accepted() {
        let read = settings("issuer: http://h/\nidTokenExpiry: 1h\nrotation_token_expiry: 48h\n");
        let read = read.unwrap();
        assert_eq!((read.issuer.as_str(), read.id_token_expiry.as_str()), ("http://h/", "1h"));
        let read = clients("- id: pachd\n  name: pachd\n  redirectUris: [http://h/cb]\n").unwrap();
        assert_eq!(read[0].0.redirect_uris, ["http://h/cb"]);
        assert_eq!(strings("- a\n- b\n").unwrap(), ["a", "b"]);
        assert!(strings("a").is_none());
    }

    #[test]
    fn texts_that_look_like_numbers_are_kept_in_all_variables() {
        for text in ["00123456", "1e3", "0x1F", "1.10", "true", "12e4567"] {
            let yaml = format!("- {{id: {text}, secret: {text}, trustedPeers: [{text}]}}");
            let (client, _) = clients(&yaml).unwrap().remove(0);
            assert_eq!([&client.id, &client.secret, &client.trusted_peers[0]], [text; 3]);
            assert_eq!(strings(&format!("- {text}")).unwrap(), [text]);
            assert_eq!(settings(&format!("issuer: {text}")).unwrap().issuer, text);

            let config = format!("{{bindPW: {text}, startTLS: true, port: 1}}");
            let yaml = format!("- {{id: {text}, configVersion: 0x10, config: {config}}}");
            let connector = connectors(&yaml).unwrap().remove(0).unwrap();
            assert_eq!((connector.id.as_str(), connector.config_version), (text, 16));
            let expected = serde_json::json!({"bindPW": text, "startTLS": true, "port": 1});
            assert_eq!(connector.json_config, expected.to_string());

            let yaml = format!("{{issuer: i, client_id: c, client_secret: {text}}}");
            let auth = crate::AuthConfig::read(&yaml, None).unwrap();
            assert_eq!(auth.0.client_secret, text);
        }
    }
}
