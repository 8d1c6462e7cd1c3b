//! Validates the provider's settings, connectors and clients, and encrypts their secrets for the
//! Raft command. Identity providers are not contacted: they may become available later.

use std::time::Duration;

use muster_base::secrets::data_key::{DataKey, SecretEncryptionError};
use muster_log as log;
use muster_pachyderm::identity_v2::{IdentityServerConfig, IdpConnector, OidcClient};
use muster_text::go_duration;
use muster_text::variable;
use url::Url;

use super::issuer::Issuer;
use super::secrets::{encrypt_client_secret, encrypt_connector_config};
use crate::connectors::ConnectorSet;
use crate::connectors::{Connector, ConnectorConfigError, ConnectorOptions};
use crate::{connectors, protobuf_struct};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValidationError {
    #[error("issuer must be a URL without query and fragment, such as https://id.example/dex")]
    InvalidIssuer,
    /// An invalid duration in this field.
    #[error("{0} must be a duration of at least 1s, such as 1h30m or 7d, or empty for the default")]
    InvalidDuration(&'static str),
    /// A required field is empty. These are Pachyderm's texts.
    #[error("{0}")]
    MissingField(&'static str),
    #[error("{0}")]
    Unsafe(String),
    #[error(transparent)]
    Connector(#[from] ConnectorConfigError),
    #[error(transparent)]
    Secret(#[from] SecretEncryptionError),
}

/// Validates the settings of the provider.
pub fn check_settings(given: IdentityServerConfig) -> Result<log::IdentityConfig, ValidationError> {
    let durations = [
        ("id_token_expiry", &given.id_token_expiry),
        ("rotation_token_expiry", &given.rotation_token_expiry),
    ];
    for (field, text) in durations {
        let is_duration = || go_duration::parse(text).is_ok_and(|it| it >= Duration::from_secs(1));
        if !text.is_empty() && !is_duration() {
            return Err(ValidationError::InvalidDuration(field));
        }
    }
    if !given.issuer.is_empty() && !is_issuer(&given.issuer) {
        return Err(ValidationError::InvalidIssuer);
    }
    Ok(log::IdentityConfig {
        issuer: given.issuer,
        id_token_expiry: go_duration::without_days(given.id_token_expiry),
        rotation_token_expiry: go_duration::without_days(given.rotation_token_expiry),
    })
}

fn is_issuer(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| {
        ["http", "https"].contains(&url.scheme())
            && url.query().is_none()
            && url.fragment().is_none()
    })
}

#[derive(Clone, Debug)]
pub struct CheckedConnector {
    pub record: log::Connector,
    pub connector: Connector,
}

impl CheckedConnector {
    /// Refuses a connector that would admit more people than it names beside the `stored` ones.
    pub fn require_no_faults(&self, stored: &ConnectorSet) -> Result<(), ValidationError> {
        let faults = stored.faults_after(&self.record.id, &self.connector);
        if faults.is_empty() { Ok(()) } else { Err(ValidationError::Unsafe(faults.join("; "))) }
    }

    /// The first misspelled key that the `stored` connector with this ID does not have yet.
    pub fn new_misspelled_key(&self, stored: &ConnectorSet) -> Option<&str> {
        let earlier = stored.iter().find(|(id, _)| *id == self.record.id);
        let earlier = earlier.map_or_default(|(_, it)| it.misspelled_keys());
        let mut keys = self.connector.misspelled_keys().iter();
        keys.find(|key| !earlier.contains(key)).map(String::as_str)
    }

    /// Warnings for the administrator about a valid configuration. `issuer` is this server's own,
    /// or empty.
    pub fn warnings(&self, issuer: &str) -> Vec<String> {
        let mut warnings = self.connector.warnings().to_vec();
        if let Some(redirect) = self.connector.required_redirect_uri()
            && let Some(callback) = callback_url(issuer)
            && redirect != callback
        {
            warnings
                .push(format!("redirectURI is wrong: every sign-in fails until it is {callback}"));
        }
        warnings
    }
}

/// The redirect URI of the server with this issuer; none if the issuer is empty.
pub fn callback_url(issuer: &str) -> Option<String> {
    Issuer::new(issuer).map(|issuer| issuer.endpoint_url("/callback"))
}

/// Validates a connector and encrypts its configuration.
pub fn check_connector(
    given: IdpConnector,
    options: &ConnectorOptions,
    key: Option<&DataKey>,
) -> Result<CheckedConnector, ValidationError> {
    require_field(&given.id, "no id specified")?;
    require_field(&given.r#type, "no type specified")?;
    require_field(&given.name, "no name specified")?;
    let config =
        config_text(&given).ok_or(ValidationError::MissingField("no configs are defined"))?;

    let connector = create_connector(&given.r#type, &config, options)?;
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.".contains(c);
    if connector.for_jobs().is_some() && !given.id.chars().all(is_plain) {
        let reason = "the id of a job connector becomes part of the job's e-mail address, so it must have only a-z, 0-9, '-', '_' and '.'";
        return Err(ConnectorConfigError::InvalidSetting(reason.to_owned()).into());
    }

    let record = log::Connector {
        config_sealed: encrypt_connector_config(&given.id, &config, key)?,
        id: given.id,
        name: given.name,
        r#type: given.r#type,
        version: given.config_version,
    };
    Ok(CheckedConnector { record, connector })
}

fn require_field(value: &str, message: &'static str) -> Result<(), ValidationError> {
    if value.is_empty() {
        return Err(ValidationError::MissingField(message));
    }
    Ok(())
}

/// The configuration as JSON text. A non-empty object takes precedence over the text. The texts
/// `null` and blank count as no configuration.
pub fn config_text(given: &IdpConnector) -> Option<String> {
    if let Some(config) = &given.config
        && !config.fields.is_empty()
    {
        return Some(protobuf_struct::to_json(config).to_string());
    }
    match given.json_config.trim() {
        "" | "null" => None,
        text => Some(text.to_owned()),
    }
}

/// Reports an unknown type in preference to invalid JSON.
fn create_connector(
    kind: &str,
    config: &str,
    options: &ConnectorOptions,
) -> Result<Connector, ConnectorConfigError> {
    let config = connectors::parse_config(config).map_err(|unreadable| {
        match Connector::new(kind, &serde_json::Value::Null, options) {
            Err(unknown @ ConnectorConfigError::UnknownType(_)) => unknown,
            _ => unreadable,
        }
    })?;
    Connector::new(kind, &config, options)
}

/// Validates a client and encrypts its secret.
pub fn check_client(
    given: OidcClient,
    key: Option<&DataKey>,
) -> Result<log::OidcClient, ValidationError> {
    require_field(&given.name, "no client name specified")?;
    require_field(&given.id, "no client id specified")?;
    if variable::is_unexpanded(&given.secret) {
        return Err(ValidationError::Unsafe(format!("the client secret {}", variable::UNEXPANDED)));
    }

    Ok(log::OidcClient {
        secret_sealed: encrypt_client_secret(&given.id, &given.secret, key)?,
        id: given.id,
        name: given.name,
        redirect_uris: given.redirect_uris,
        trusted_peers: given.trusted_peers,
        ..log::OidcClient::default()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use muster_base::net::client_tls::TrustedRoots;
    use muster_base::runtime::clock::SystemClock;
    use muster_pachyderm::identity_v2::IdentityServerConfig;
    use serde_json::json;

    use super::*;

    fn mock(json: &str) -> IdpConnector {
        IdpConnector {
            id: "a".to_owned(),
            name: "A".to_owned(),
            r#type: "mockPassword".to_owned(),
            json_config: json.to_owned(),
            ..IdpConnector::default()
        }
    }

    fn object(json: serde_json::Value) -> Option<prost_types::Struct> {
        let serde_json::Value::Object(object) = json else { return None };
        Some(protobuf_struct::from_json(object))
    }

    fn check_connector_config(given: IdpConnector) -> Result<CheckedConnector, String> {
        let roots = TrustedRoots::load(&[]).unwrap();
        let options = ConnectorOptions { allow_mocks: true, roots, clock: Arc::new(SystemClock) };
        let key = DataKey::from_text(&"k".repeat(32));
        check_connector(given, &options, key.as_ref()).map_err(|error| error.to_string())
    }

    #[test]
    fn config_object_takes_precedence_over_config_text() {
        let good = json!({"username": "a", "password": "b"});
        let text = good.to_string();
        assert!(check_connector_config(mock(&text)).is_ok());
        assert!(
            check_connector_config(IdpConnector { config: object(json!({})), ..mock(&text) })
                .is_ok()
        );
        for broken in ["", "{"] {
            assert!(
                check_connector_config(IdpConnector {
                    config: object(good.clone()),
                    ..mock(broken)
                })
                .is_ok()
            );
        }
    }

    #[test]
    fn errors_have_pachyderms_texts() {
        let mut given = IdpConnector::default();
        assert_eq!(check_connector_config(given.clone()).unwrap_err(), "no id specified");
        given.id = "a".to_owned();
        assert_eq!(check_connector_config(given.clone()).unwrap_err(), "no type specified");
        given.r#type = "weirdType".to_owned();
        assert_eq!(check_connector_config(given.clone()).unwrap_err(), "no name specified");
        given.name = "A".to_owned();
        assert_eq!(check_connector_config(given.clone()).unwrap_err(), "no configs are defined");
        for empty in ["null", " "] {
            let given = IdpConnector { json_config: empty.to_owned(), ..given.clone() };
            assert_eq!(check_connector_config(given).unwrap_err(), "no configs are defined");
        }
        given.json_config = "{".to_owned();
        assert_eq!(
            check_connector_config(given).unwrap_err(),
            "unknown connector type \"weirdType\""
        );
        let cut = "unable to deserialize JSON: unexpected end of JSON input";
        assert_eq!(check_connector_config(mock("{")).unwrap_err(), cut);
        let given = IdpConnector { config: object(json!({})), ..mock("{") };
        assert_eq!(check_connector_config(given).unwrap_err(), cut);
        let no_name = "unable to open connector: no username supplied";
        assert_eq!(check_connector_config(mock("{}")).unwrap_err(), no_name);
    }

    #[test]
    fn warnings_need_no_network() {
        let warnings = |kind: &str, config: serde_json::Value| {
            let given = IdpConnector { r#type: kind.to_owned(), ..mock(&config.to_string()) };
            check_connector_config(given).unwrap().warnings("https://id.example/dex/")
        };
        let oidc = |more: &[(&str, serde_json::Value)]| {
            let mut config = json!({"issuer": "https://other.example", "clientID": "muster"});
            for (key, value) in more {
                config[*key] = value.clone();
            }
            config
        };
        assert_eq!(warnings("oidc", oidc(&[])), Vec::<String>::new());
        let right = [("redirectURI", json!("https://id.example/dex/callback"))];
        assert_eq!(warnings("oidc", oidc(&right)), Vec::<String>::new());
        let wrong =
            [("redirectURI", json!("https://id.example/callback")), ("clientId2", json!(1))];
        let said = warnings("oidc", oidc(&wrong));
        assert_eq!(said.len(), 2, "{said:?}");
        assert!(said[0].contains("\"clientId2\" is unknown"), "{said:?}");
        assert!(said[1].ends_with("until it is https://id.example/dex/callback"), "{said:?}");

        let users = json!({"baseDN": "example.com", "username": "uid"});
        let said = warnings("ldap", json!({"host": "h", "userSearch": users}));
        assert!(said[0].starts_with("userSearch.baseDN must be a distinguished name"), "{said:?}");
    }

    #[test]
    fn redirect_uri_has_no_double_slashes() {
        let config = json!({
            "issuer": "https://other.example", "clientID": "muster",
            "redirectURI": "https://h:8443/a/b/callback",
        });
        let given = IdpConnector { r#type: "oidc".to_owned(), ..mock(&config.to_string()) };
        let warnings = check_connector_config(given).unwrap().warnings("https://h:8443/a//b/");
        assert_eq!(warnings, Vec::<String>::new());
    }

    #[test]
    fn d60_invalid_settings_are_rejected() {
        let with = |issuer: &str, span: &str| {
            check_settings(IdentityServerConfig {
                issuer: issuer.to_owned(),
                id_token_expiry: span.to_owned(),
                rotation_token_expiry: String::new(),
            })
        };
        for issuer in ["", "http://pachd:1658/", "https://h/dex"] {
            assert!(with(issuer, "1h30m").is_ok(), "{issuer}");
        }
        for issuer in ["pachd:1658", "/dex", "ftp://h", "http://h/?a=b", "http://h/#a"] {
            assert_eq!(with(issuer, ""), Err(ValidationError::InvalidIssuer), "{issuer}");
        }
        for span in ["1y", "soon", "0", "-1h", "5ms"] {
            assert_eq!(
                with("", span),
                Err(ValidationError::InvalidDuration("id_token_expiry")),
                "{span}"
            );
        }
    }

    #[test]
    fn client_without_name_or_id_is_rejected() {
        let mut given = OidcClient { secret: "hush".to_owned(), ..OidcClient::default() };
        let key = DataKey::from_text(&"k".repeat(32));
        let tried = |given: &OidcClient| check_client(given.clone(), key.as_ref());
        assert_eq!(tried(&given), Err(ValidationError::MissingField("no client name specified")));
        given.name = "n".to_owned();
        assert_eq!(tried(&given), Err(ValidationError::MissingField("no client id specified")));
        given.id = "i".to_owned();
        assert!(!format!("{:?}", tried(&given).unwrap()).contains("hush"));
    }
}
