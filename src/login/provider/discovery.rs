//! The discovery document (OpenID Connect Discovery, RFC 8414).

use std::collections::BTreeMap;

use muster_identity::device_client::DEVICE_CODE_GRANT;
use muster_identity::issuer::Issuer;
use muster_identity::token_exchange::TOKEN_EXCHANGE_GRANT;
use serde::Serialize;

const AUTH_METHODS: &[&str] = &["client_secret_basic", "client_secret_post", "none"];

/// Indented JSON.
pub fn document(issuer: &Issuer) -> String {
    let document = Document {
        issuer: issuer.text(),
        authorization_endpoint: issuer.endpoint_url("/auth"),
        token_endpoint: issuer.endpoint_url("/token"),
        jwks_uri: issuer.endpoint_url("/keys"),
        userinfo_endpoint: issuer.endpoint_url("/userinfo"),
        revocation_endpoint: issuer.endpoint_url("/token/revoke"),
        introspection_endpoint: issuer.endpoint_url("/token/introspect"),
        device_authorization_endpoint: issuer.endpoint_url("/device/code"),
        end_session_endpoint: issuer.endpoint_url("/logout"),
        grant_types_supported: &[
            "authorization_code",
            "refresh_token",
            "client_credentials",
            DEVICE_CODE_GRANT,
            TOKEN_EXCHANGE_GRANT,
        ],
        response_types_supported: &["code"],
        response_modes_supported: &["query", "form_post"],
        subject_types_supported: &["public"],
        id_token_signing_alg_values_supported: &["RS256"],
        code_challenge_methods_supported: &["S256"],
        scopes_supported: &["openid", "email", "groups", "profile", "offline_access"],
        token_endpoint_auth_methods_supported: AUTH_METHODS,
        revocation_endpoint_auth_methods_supported: AUTH_METHODS,
        claims_supported: &[
            "iss",
            "sub",
            "aud",
            "azp",
            "iat",
            "exp",
            "auth_time",
            "amr",
            "nonce",
            "sid",
            "at_hash",
            "c_hash",
            "email",
            "email_verified",
            "groups",
            "name",
            "preferred_username",
            "federated_claims",
        ],
        flags: BTreeMap::from([
            ("authorization_response_iss_parameter_supported", true),
            ("backchannel_logout_session_supported", true),
            ("backchannel_logout_supported", true),
            ("claims_parameter_supported", false),
            ("request_parameter_supported", false),
            ("request_uri_parameter_supported", false),
        ]),
    };
    // Serialization cannot fail for these types.
    serde_json::to_string_pretty(&document).unwrap_or_default()
}

#[derive(Serialize)]
struct Document<'a> {
    issuer: &'a str,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: String,
    revocation_endpoint: String,
    introspection_endpoint: String,
    device_authorization_endpoint: String,
    end_session_endpoint: String,
    grant_types_supported: &'a [&'a str],
    response_types_supported: &'a [&'a str],
    response_modes_supported: &'a [&'a str],
    subject_types_supported: &'a [&'a str],
    id_token_signing_alg_values_supported: &'a [&'a str],
    code_challenge_methods_supported: &'a [&'a str],
    scopes_supported: &'a [&'a str],
    token_endpoint_auth_methods_supported: &'a [&'a str],
    revocation_endpoint_auth_methods_supported: &'a [&'a str],
    claims_supported: &'a [&'a str],
    #[serde(flatten)]
    flags: BTreeMap<&'a str, bool>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuer_is_unchanged_and_endpoints_are_below_it() {
        let document = document(&Issuer::new("http://pachd:1658/").unwrap());
        let document: serde_json::Value = serde_json::from_str(&document).unwrap();
        assert_eq!(document["issuer"], "http://pachd:1658/");
        assert_eq!(document["token_endpoint"], "http://pachd:1658/token");
        assert_eq!(document["id_token_signing_alg_values_supported"], serde_json::json!(["RS256"]));
    }
}
