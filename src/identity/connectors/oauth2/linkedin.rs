//! `linkedin`, through its userinfo endpoint: the scopes and endpoints that Dex uses are retired.

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;
use serde_json::Value;

use super::super::config_object::ConfigObject;
use super::super::interface::LoginMethod;
use super::super::rest::{RestClient, endpoint};
use super::super::{
    ConnectorConfigError, ConnectorError, ConnectorIdentity, ConnectorOptions, LoginRequirements,
};
use super::api::Api;
use super::tokens::Rejection;
use super::{Dialect, Endpoints, Service, custom_urls, flow, identity, is_true, text_or, urls};
use crate::connectors::faults::MissingRestriction;

struct LinkedIn {
    base: Url,
    api: Url,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct User {
    sub: String,
    given_name: String,
    family_name: String,
    email: String,
    email_verified: Value,
}

pub(in super::super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let (base, api) = match custom_urls(config)? {
        Some(custom) => custom,
        None => urls("https://www.linkedin.com", "https://api.linkedin.com/v2")?,
    };
    flow::connector(config, options, LinkedIn { base, api })
}

#[async_trait]
impl Service for LinkedIn {
    async fn endpoints(&self, _: &RestClient) -> Result<Endpoints, ConnectorError> {
        let url = |name| endpoint(&self.base, &["oauth", "v2", name], &[]);
        Ok(Endpoints { authorization: url("authorization"), token: url("accessToken") })
    }

    /// A verifier makes the token request of a web application fail.
    fn dialect(&self) -> Dialect {
        Dialect { has_pkce: false, ..Dialect::USUAL }
    }

    fn scopes(&self, _: LoginRequirements) -> Vec<&str> {
        vec!["openid", "profile", "email"]
    }

    fn rejects_grant(&self, rejection: &Rejection) -> bool {
        let names_grant = |text: &&str| rejection.description.contains(*text);
        ["authorization code", "refresh token"].iter().any(names_grant)
    }

    fn missing_restriction(&self) -> Option<MissingRestriction> {
        Some(MissingRestriction::Any("allowedEmailDomains"))
    }

    fn has_groups(&self) -> bool {
        false
    }

    async fn user(&self, api: &Api<'_>, _: bool) -> Result<ConnectorIdentity, ConnectorError> {
        let user: User = api.get(endpoint(&self.api, &["userinfo"], &[])).await?;
        if !is_true(&user.email_verified) {
            return Err(ConnectorError::Denied("the e-mail address is not verified"));
        }
        let name = format!("{} {}", user.given_name, user.family_name).trim().to_owned();
        Ok(identity(user.sub, text_or(Some(name), &user.email), user.email))
    }
}
