//! The OIDC configuration from `AUTH_CONFIG`, as Pachyderm's Helm chart writes it: YAML or JSON
//! with the field names of `auth_v2.OIDCConfig`.

use std::fmt;

use muster_pachyderm::auth_v2::OidcConfig;
use muster_text::parse_error;
use serde::{Deserialize, Deserializer, Serialize};

/// The OIDC configuration for logins, with the client secret in clear text.
#[derive(Clone, PartialEq)]
pub struct AuthConfig(pub OidcConfig);

impl fmt::Debug for AuthConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuthConfig")
    }
}

/// The configuration as a document. Accepts snake case and camel case, and ignores unknown fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcDocument {
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    issuer: String,
    #[serde(
        deserialize_with = "null_as_default",
        alias = "clientId",
        skip_serializing_if = "String::is_empty"
    )]
    client_id: String,
    #[serde(
        deserialize_with = "null_as_default",
        alias = "clientSecret",
        skip_serializing_if = "String::is_empty"
    )]
    client_secret: String,
    #[serde(
        deserialize_with = "null_as_default",
        alias = "redirectUri",
        skip_serializing_if = "String::is_empty"
    )]
    redirect_uri: String,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    scopes: Vec<String>,
    #[serde(
        deserialize_with = "null_as_default",
        alias = "requireEmailVerified",
        skip_serializing_if = "is_false"
    )]
    require_email_verified: bool,
    #[serde(
        deserialize_with = "null_as_default",
        alias = "localhostIssuer",
        skip_serializing_if = "is_false"
    )]
    localhost_issuer: bool,
    #[serde(
        deserialize_with = "null_as_default",
        alias = "userAccessibleIssuerHost",
        skip_serializing_if = "String::is_empty"
    )]
    user_accessible_issuer_host: String,
}

fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    it: D,
) -> Result<T, D::Error> {
    Option::deserialize(it).map(Option::unwrap_or_default)
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
fn is_false(value: &bool) -> bool {
    !value
}

impl OidcDocument {
    /// Parses JSON or YAML.
    ///
    /// # Errors
    /// The reason and position, never the text itself, which may contain a secret.
    pub fn read(text: &str) -> Result<OidcDocument, String> {
        if text.trim_start().starts_with('{')
            && let Ok(read) = serde_json::from_str(text)
        {
            return Ok(read);
        }
        if text.trim().is_empty() {
            return Err("it is empty".to_owned());
        }
        let options = serde_saphyr::options! { with_snippet: false, reject_unsupported_tags: true, coerce_quoted_scalars: true };
        serde_saphyr::from_str_with_options(text, options)
            .map_err(|error| parse_error::yaml(&error))
    }

    /// JSON with the same escapes as Go.
    pub fn json(&self) -> Result<String, String> {
        let json = serde_json::to_string_pretty(self).map_err(|error| error.to_string())?;
        Ok(json.replace('&', "\\u0026").replace('<', "\\u003c").replace('>', "\\u003e"))
    }

    /// YAML with sorted keys and indented lists, as pachctl prints it.
    pub fn yaml(&self) -> Result<String, String> {
        let sorted = serde_json::to_value(self).map_err(|error| error.to_string())?;
        let options = serde_saphyr::ser_options! { compact_list_indent: false };
        serde_saphyr::to_string_with_options(&sorted, options).map_err(|error| error.to_string())
    }
}

impl From<OidcConfig> for OidcDocument {
    fn from(it: OidcConfig) -> OidcDocument {
        OidcDocument {
            issuer: it.issuer,
            client_id: it.client_id,
            client_secret: it.client_secret,
            redirect_uri: it.redirect_uri,
            scopes: it.scopes,
            require_email_verified: it.require_email_verified,
            localhost_issuer: it.localhost_issuer,
            user_accessible_issuer_host: it.user_accessible_issuer_host,
        }
    }
}

impl From<OidcDocument> for OidcConfig {
    fn from(it: OidcDocument) -> OidcConfig {
        OidcConfig {
            issuer: it.issuer,
            client_id: it.client_id,
            client_secret: it.client_secret,
            redirect_uri: it.redirect_uri,
            scopes: it.scopes,
            require_email_verified: it.require_email_verified,
            localhost_issuer: it.localhost_issuer,
            user_accessible_issuer_host: it.user_accessible_issuer_host,
        }
    }
}

impl AuthConfig {
    /// Parses `text` and replaces the client secret by `secret` if given. `None` if it is invalid.
    pub(super) fn read(text: &str, secret: Option<String>) -> Option<AuthConfig> {
        let mut read: OidcConfig = OidcDocument::read(text).ok()?.into();
        if let Some(secret) = secret {
            read.client_secret = secret;
        }
        let is_complete = !read.issuer.is_empty() && !read.client_id.is_empty();
        is_complete.then_some(AuthConfig(read))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_the_helm_chart_is_read() {
        let yaml = "issuer: http://pachd:1658\nclient_id: pachd\nclient_secret: old\n\
                    redirect_uri: http://localhost:30657/authorization-code/callback\n\
                    scopes:\n  - email\n  - openid\nrequire_email_verified: false\n\
                    localhost_issuer: true\nunknown: 1\n";
        let AuthConfig(read) = AuthConfig::read(yaml, Some("hush".to_owned())).unwrap();
        assert_eq!((read.client_secret.as_str(), read.localhost_issuer), ("hush", true));
        assert_eq!(read.scopes, ["email", "openid"]);
        for text in [
            r#"{"issuer": "http://i", "clientId": "c", "scopes": null}"#,
            "issuer: http://i\nclientId: c\nscopes:\nrequire_email_verified:\nclient_secret:\n",
            "issuer: http://i\nclientId: c\nlocalhost_issuer: 'true'\n",
        ] {
            assert_eq!(AuthConfig::read(text, None).unwrap().0.client_id, "c");
        }
    }

    #[test]
    fn yaml_and_json_survive_a_round_trip() {
        let yaml =
            "client_id: c\nissuer: http://i\nlocalhost_issuer: true\nscopes:\n  - a\n  - b\n";
        let read = OidcDocument::read(yaml).unwrap();
        assert_eq!(read.yaml().unwrap(), yaml);
        let json = "{\n  \"issuer\": \"http://i?a\\u0026b\"\n}";
        assert_eq!(OidcDocument::read(json).unwrap().json().unwrap(), json);
    }

    #[test]
    fn invalid_configurations_are_rejected_and_secrets_hidden() {
        for bad in ["", "issuer: http://i", "- a", "client_id: [", "issuer: {a: b}\nclient_id: c"] {
            assert!(AuthConfig::read(bad, None).is_none(), "{bad}");
        }
        let read = AuthConfig::read("{issuer: http://i, client_id: c}", Some("hush".to_owned()));
        assert!(!format!("{read:?}").contains("hush"));
    }
}
