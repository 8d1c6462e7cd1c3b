//! `oauth`: any server with an endpoint that describes the user as a JSON object.

use async_trait::async_trait;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use reqwest::Url;
use serde_json::{Number, Value};

use super::super::config_object::ConfigObject;
use super::super::error::invalid_setting;
use super::super::interface::LoginMethod;
use super::super::rest::{RestClient, RestRequest, url_setting};
use super::super::{
    CheckReport, ConnectorConfigError, ConnectorError, ConnectorIdentity, ConnectorOptions,
    LoginRequirements, with_timeout,
};
use super::api::{Api, TOKEN_REJECTED};
use super::tokens::{ClientAuthentication, Rejection, TokenClient};
use super::{Dialect, Endpoints, Service, flag, flow, identity};
use crate::connectors::faults::MissingRestriction;

/// How Gitea describes an invalid code or refresh token.
const GITEA_GRANT_ERRORS: [&str; 3] =
    ["client is not authorized", "token was already used", "unable to parse refresh token"];
/// From here on, several integers have the same float.
const INEXACT_FLOAT_MIN: f64 = 9_007_199_254_740_992.0;

struct Generic {
    authorization: Url,
    token: Url,
    userinfo: Url,
    scopes: Vec<String>,
    has_pkce: bool,
    /// Whether groups are also read from the access token, whose signature is not verified.
    trusts_access_token: bool,
    keys: Keys,
}

/// Names of the members of the userinfo.
struct Keys {
    user_id: String,
    username: String,
    preferred_username: String,
    email: String,
    email_verified: String,
    /// Whether an address counts as verified if that member is missing.
    is_verified_by_default: bool,
    groups: String,
}

impl Keys {
    fn new(config: &mut ConfigObject<'_>) -> Result<Keys, ConnectorConfigError> {
        let mut mapping = config.object("claimMapping")?;
        let keys = Keys {
            user_id: config.string_or("userIDKey", "id")?,
            username: mapping.string_or("userNameKey", "user_name")?,
            preferred_username: mapping.string_or("preferredUsernameKey", "preferred_username")?,
            email: mapping.string_or("emailKey", "email")?,
            email_verified: mapping.string_or("emailVerifiedKey", "email_verified")?,
            is_verified_by_default: config.boolean("insecureSkipEmailVerified")? == Some(true),
            groups: mapping.string_or("groupsKey", "groups")?,
        };
        mapping.warn_unknown_keys();
        Ok(keys)
    }
}

pub(in super::super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let keys = Keys::new(config)?;
    let has_pkce = match config.string("pkceChallenge")?.as_str() {
        "" => false,
        "S256" => true,
        _ => return Err(invalid_setting("pkceChallenge must be S256")),
    };

    let service = Generic {
        authorization: url_setting(config, "authorizationURL", "")?,
        token: url_setting(config, "tokenURL", "")?,
        userinfo: url_setting(config, "userInfoURL", "")?,
        scopes: config.strings("scopes")?,
        has_pkce,
        trusts_access_token: flag(config, "trustAccessTokenGroups")?,
        keys,
    };
    flow::connector(config, options, service)
}

#[async_trait]
impl Service for Generic {
    async fn endpoints(&self, _: &RestClient) -> Result<Endpoints, ConnectorError> {
        Ok(Endpoints { authorization: self.authorization.clone(), token: self.token.clone() })
    }

    fn dialect(&self) -> Dialect {
        let client_authentication = ClientAuthentication::Either;
        Dialect { has_pkce: self.has_pkce, client_authentication, ..Dialect::USUAL }
    }

    fn scopes(&self, _: LoginRequirements) -> Vec<&str> {
        self.scopes.iter().map(String::as_str).collect()
    }

    /// Many servers do not use `invalid_grant`. The codes that they use instead also occur with a
    /// wrong secret, so the description decides.
    fn rejects_grant(&self, rejection: &Rejection) -> bool {
        let description = rejection.description.to_lowercase();
        match rejection.code.as_str() {
            "invalid_request" => description.contains("code") || description.contains("refresh"),
            "unauthorized_client" => GITEA_GRANT_ERRORS.contains(&description.as_str()),
            _ => false,
        }
    }

    fn missing_restriction(&self) -> Option<MissingRestriction> {
        MissingRestriction::at(&self.authorization)
    }

    fn has_groups(&self) -> bool {
        true
    }

    async fn user(
        &self,
        api: &Api<'_>,
        wants_groups: bool,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let response = api.send(RestRequest::get(self.userinfo.clone())).await?;
        // Not every server reports an expired token with status 401.
        if matches!(response.status, 400 | 403) && response.value().is_object() {
            return Err(TOKEN_REJECTED);
        }
        let user: Value = response.json()?;

        let keys = &self.keys;
        let text = |key: &str| user.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
        let number = user.get(&keys.user_id).and_then(Value::as_number);
        let id = number.map_or_else(|| text(&keys.user_id), format_id);
        let id = required(id, &keys.user_id, "userIDKey")?;
        let email = required(text(&keys.email), &keys.email, "claimMapping.emailKey")?;

        let mut groups = Vec::new();
        if wants_groups {
            groups = self.groups(&user);
            if self.trusts_access_token {
                groups.extend(self.groups(&token_claims(api.token).unwrap_or_default()));
            }
        }

        Ok(ConnectorIdentity {
            preferred_username: text(&keys.preferred_username),
            email_verified: user
                .get(&keys.email_verified)
                .map_or(keys.is_verified_by_default, |it| *it == true || *it == "true"),
            groups,
            ..identity(id, text(&keys.username), email)
        })
    }

    async fn check(&self, client: &TokenClient<'_>, report: &mut CheckReport) -> Option<()> {
        client.check_with_unknown_code(report).await?;
        let request = client.http.send(RestRequest::get(self.userinfo.clone()));
        let result = with_timeout(request).await.and_then(|response| {
            if response.status == 404 { Err(response.unexpected()) } else { Ok(()) }
        });
        report.record("connect to userInfoURL", result)
    }
}

impl Generic {
    /// Each group is a string, or an object with a name.
    fn groups(&self, claims: &Value) -> Vec<String> {
        let groups = claims.get(&self.keys.groups).and_then(Value::as_array).into_iter().flatten();
        let names = groups.filter_map(|group| group.get("name").unwrap_or(group).as_str());
        names.map(str::to_owned).collect()
    }
}

fn required(value: String, key: &str, setting: &str) -> Result<String, ConnectorError> {
    if value.is_empty() {
        let reason = format!("the response of userInfoURL has no {key}: see {setting}");
        return Err(ConnectorError::InvalidConfig(reason));
    }
    Ok(value)
}

fn token_claims(token: &str) -> Option<Value> {
    let payload = token.split('.').nth(1)?.trim_end_matches('=');
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

/// Dex prints numeric IDs as Go prints floats, so that 1234567 is `1.234567e+06`. The ID is part of
/// `sub`, by which applications recognize users. Large IDs keep their digits, so that users do not
/// share one.
fn format_id(id: &Number) -> String {
    let Some(number) = id.as_f64().filter(|it| it.abs() < INEXACT_FLOAT_MIN) else {
        return id.to_string();
    };
    let scientific = format!("{number:e}");
    let parts = scientific.split_once('e');
    match parts.and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        Some((digits, exponent)) if !(-4..6).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        _ => number.to_string(),
    }
}
