//! The settings that say how the provider is reached.

use std::sync::Arc;

use muster_base::net::client_tls::ClientTlsOptions;
use openidconnect::IssuerUrl;
use serde_json::json;

use super::super::ConnectorOptions;
use super::super::config_object::ConfigObject;
use super::super::error::{ConnectorConfigError, invalid_setting};
use super::super::rest::parse_url;
use crate::oidc_client::{DiscoveryOverrides, RelyingParty};

/// The keys of `providerDiscoveryOverrides`, and the fields that they replace.
const ENDPOINTS: [(&str, &str); 4] = [
    ("authURL", "authorization_endpoint"),
    ("tokenURL", "token_endpoint"),
    ("userInfoURL", "userinfo_endpoint"),
    ("jwksURL", "jwks_uri"),
];

pub(super) fn create_relying_party(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<RelyingParty, ConnectorConfigError> {
    let roots = config.root_cas(&options.roots)?;
    let skip_verify = config.boolean("insecureSkipVerify")?.unwrap_or_default();
    let trust = ClientTlsOptions { roots, skip_verify, client_certificate: None };
    let secret_in_body = config.boolean("basicAuthUnsupported")?.unwrap_or_default();
    RelyingParty::for_connector(
        &trust,
        secret_in_body,
        overrides(config)?,
        Arc::clone(&options.clock),
    )
    .map_err(invalid_setting)
}

fn overrides(config: &mut ConfigObject<'_>) -> Result<DiscoveryOverrides, ConnectorConfigError> {
    let alias = optional_url(config, "issuerAlias")?.map(IssuerUrl::new).transpose();
    let issuer_alias = alias.map_err(|_| invalid_url("issuerAlias"))?;
    let mut overrides = DiscoveryOverrides { issuer_alias, ..DiscoveryOverrides::default() };

    let mut endpoints = config.object("providerDiscoveryOverrides")?;
    for (key, field) in ENDPOINTS {
        if let Some(url) = optional_url(&mut endpoints, key)? {
            overrides.fields.insert(field.to_owned(), url.into());
        }
    }
    for key in ["deviceAuthURL", "endSessionURL"] {
        if !endpoints.string(key)?.is_empty() {
            config.warn(format!("{key} has no effect: this endpoint of the provider is not used"));
        }
    }
    endpoints.warn_unknown_keys();

    let pkce = config.string("pkceChallenge")?;
    if pkce == "plain" {
        return Err(invalid_setting(
            "pkceChallenge must be S256, which is used whenever the provider supports it",
        ));
    }
    if pkce == "S256" {
        // Some providers support PKCE without saying so.
        overrides.fields.insert("code_challenge_methods_supported".to_owned(), json!([pkce]));
    }
    Ok(overrides)
}

/// The URL as it is spelled, because issuers are compared as texts. None if it is absent or empty.
pub(super) fn optional_url(
    config: &mut ConfigObject<'_>,
    key: &str,
) -> Result<Option<String>, ConnectorConfigError> {
    let text = config.string(key)?;
    if text.is_empty() {
        return Ok(None);
    }
    parse_url(&text).ok_or_else(|| invalid_url(key))?;
    Ok(Some(text))
}

pub(super) fn invalid_url(key: &str) -> ConnectorConfigError {
    invalid_setting(format!("{key} must be an http or https URL"))
}
