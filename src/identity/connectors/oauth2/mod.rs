//! Connectors to services with OAuth 2 and a REST API. `flow` and `refresh` are the same for all;
//! each type is a [`Service`] with its endpoints and its mapping of users.

mod api;
pub(super) mod bitbucket;
mod flow;
pub(super) mod generic;
pub(super) mod gitea;
pub(super) mod github;
pub(super) mod gitlab;
pub(super) mod google;
pub(super) mod linkedin;
mod membership;
pub(super) mod microsoft;
pub(super) mod openshift;
mod refresh;
mod tokens;

use async_trait::async_trait;
use reqwest::Url;
use serde_json::Value;

use self::api::Api;
use self::tokens::{ClientAuthentication, Rejection, TokenClient};
use super::config_object::ConfigObject;
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};
use super::rest::{RestClient, parse_url};
use super::{CheckReport, ConnectorIdentity, ConnectorLoginRequest, LoginRequirements};
use crate::connectors::faults::MissingRestriction;

/// What differs between the types.
#[async_trait]
trait Service: Send + Sync {
    async fn endpoints(&self, http: &RestClient) -> Result<Endpoints, ConnectorError>;

    fn dialect(&self) -> Dialect {
        Dialect::USUAL
    }

    fn scopes(&self, requirements: LoginRequirements) -> Vec<&str>;

    /// More parameters of the authorization request. Empty values are left out.
    fn parameters<'a>(&'a self, _request: &'a ConnectorLoginRequest) -> Vec<(&'a str, &'a str)> {
        Vec::new()
    }

    /// Whether an error other than `invalid_grant` means that a code or refresh token is invalid.
    fn rejects_grant(&self, _rejection: &Rejection) -> bool {
        false
    }

    fn has_groups(&self) -> bool;

    /// See [`super::interface::IdentitySource::fault`].
    fn fault(&self) -> Option<&'static str> {
        None
    }

    /// For a service where anybody may register: the absent setting that would keep strangers out.
    fn missing_restriction(&self) -> Option<MissingRestriction> {
        None
    }

    /// Reads the owner of the access token, and applies the type's own restrictions.
    async fn user(
        &self,
        api: &Api<'_>,
        wants_groups: bool,
    ) -> Result<ConnectorIdentity, ConnectorError>;

    /// The steps of a check that send requests.
    async fn check(&self, client: &TokenClient<'_>, report: &mut CheckReport) -> Option<()> {
        client.check_with_unknown_code(report).await
    }
}

struct Endpoints {
    authorization: Url,
    token: Url,
}

/// The options of OAuth 2 that a service has chosen.
#[derive(Clone, Copy)]
struct Dialect {
    has_pkce: bool,
    client_authentication: ClientAuthentication,
    /// Whether a refresh token stays valid after its use.
    has_reusable_refresh_tokens: bool,
}

impl Dialect {
    const USUAL: Dialect = Dialect {
        has_pkce: true,
        client_authentication: ClientAuthentication::Body,
        has_reusable_refresh_tokens: false,
    };
}

/// A user with a verified address and without groups.
fn identity(user_id: String, username: String, email: String) -> ConnectorIdentity {
    ConnectorIdentity {
        user_id,
        username,
        preferred_username: String::new(),
        email,
        email_verified: true,
        groups: Vec::new(),
        connector_data: None,
        authenticated_at: None,
        password_changed_us: 0,
        other_names: Vec::new(),
        directory_server: None,
        has_groups_overage: false,
    }
}

/// `text`, or `default` if it is absent or empty.
fn text_or(text: Option<String>, default: &str) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or_else(|| default.to_owned())
}

/// Some services send booleans as strings.
fn is_true(value: &Value) -> bool {
    value.as_bool() == Some(true) || value.as_str() == Some("true")
}

fn flag(config: &mut ConfigObject<'_>, key: &str) -> Result<bool, ConnectorConfigError> {
    Ok(config.boolean(key)?.unwrap_or_default())
}

/// `baseURL` and `apiURL`, which replace the fixed hosts of a service. One alone is rejected,
/// because the tokens of one server would be sent to another.
fn custom_urls(config: &mut ConfigObject<'_>) -> Result<Option<(Url, Url)>, ConnectorConfigError> {
    match (config.string("baseURL")?.as_str(), config.string("apiURL")?.as_str()) {
        ("", "") => Ok(None),
        ("", _) | (_, "") => Err(invalid_setting("baseURL and apiURL must be set together")),
        (base, api) => urls(base, api).map(Some),
    }
}

fn urls(base: &str, api: &str) -> Result<(Url, Url), ConnectorConfigError> {
    parse_url(base)
        .zip(parse_url(api))
        .ok_or_else(|| invalid_setting("baseURL and apiURL must be http or https URLs"))
}
