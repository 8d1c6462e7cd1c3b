//! Google accounts, with the groups of Google Workspace.

mod directory;
mod service_account;

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;
use serde_json::Value;

use self::directory::Directory;
use super::super::config_object::ConfigObject;
use super::super::error::invalid_setting;
use super::super::interface::LoginMethod;
use super::super::rest::{RestClient, endpoint};
use super::super::{
    CheckReport, ConnectorConfigError, ConnectorError, ConnectorIdentity, ConnectorLoginRequest,
    ConnectorOptions, LoginRequirements,
};
use super::api::Api;
use super::membership::keep_required;
use super::tokens::{Rejection, TokenClient};
use super::{Dialect, Endpoints, Service, custom_urls, flow, identity, is_true, text_or, urls};
use crate::connectors::faults::MissingRestriction;

struct Google {
    authorization: Url,
    token: Url,
    userinfo: Url,
    scopes: Vec<String>,
    hosted_domains: Vec<String>,
    /// The `prompt` for `offline_access`. Without `consent`, only a user's first login gets a
    /// refresh token.
    offline_prompt: String,
    required_groups: Vec<String>,
    directory: Option<Directory>,
}

#[derive(Deserialize)]
struct User {
    sub: String,
    name: Option<String>,
    #[serde(default)]
    email: String,
    #[serde(default)]
    email_verified: Value,
    /// The domain of the organization that manages the account.
    hd: Option<String>,
}

/// Google serves each of its APIs on another host.
struct BaseUrls {
    accounts: Url,
    oauth: Url,
    openid: Url,
    admin: Url,
}

impl BaseUrls {
    fn new(config: &mut ConfigObject<'_>) -> Result<BaseUrls, ConnectorConfigError> {
        if let Some((accounts, api)) = custom_urls(config)? {
            return Ok(BaseUrls { accounts, oauth: api.clone(), openid: api.clone(), admin: api });
        }

        let (accounts, oauth) =
            urls("https://accounts.google.com", "https://oauth2.googleapis.com")?;
        let (openid, admin) =
            urls("https://openidconnect.googleapis.com", "https://admin.googleapis.com")?;
        Ok(BaseUrls { accounts, oauth, openid, admin })
    }
}

pub(in super::super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let BaseUrls { accounts, oauth, openid, admin } = BaseUrls::new(config)?;
    let token = endpoint(&oauth, &["token"], &[]);
    let mut scopes = config.strings("scopes")?;
    if scopes.is_empty() {
        scopes = vec!["profile".to_owned(), "email".to_owned()];
    }

    let service = Google {
        authorization: endpoint(&accounts, &["o", "oauth2", "v2", "auth"], &[]),
        userinfo: endpoint(&openid, &["v1", "userinfo"], &[]),
        directory: Directory::new(config, options, &token, &admin)?,
        token,
        scopes,
        hosted_domains: config.strings("hostedDomains")?,
        offline_prompt: config
            .optional_string("promptType")?
            .unwrap_or_else(|| "consent".to_owned()),
        required_groups: config.strings("groups")?,
    };

    if !service.required_groups.is_empty() && service.directory.is_none() {
        return Err(invalid_setting("groups needs serviceAccount and domainToAdminEmail"));
    }
    flow::connector(config, options, service)
}

#[async_trait]
impl Service for Google {
    async fn endpoints(&self, _: &RestClient) -> Result<Endpoints, ConnectorError> {
        Ok(Endpoints { authorization: self.authorization.clone(), token: self.token.clone() })
    }

    fn dialect(&self) -> Dialect {
        Dialect { has_reusable_refresh_tokens: true, ..Dialect::USUAL }
    }

    fn scopes(&self, _: LoginRequirements) -> Vec<&str> {
        let configured = self.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        std::iter::once("openid").chain(configured).collect()
    }

    fn parameters<'a>(&'a self, request: &'a ConnectorLoginRequest) -> Vec<(&'a str, &'a str)> {
        let domain = match self.hosted_domains.as_slice() {
            [] => "",
            [one] => one.as_str(),
            _ => "*",
        };
        let is_offline = request.requirements.offline_access;
        let configured_prompt = if is_offline { self.offline_prompt.as_str() } else { "" };
        let prompt = match (configured_prompt, request.select_account) {
            ("consent", true) => "consent select_account",
            ("", true) => "select_account",
            _ => configured_prompt,
        };
        vec![
            ("hd", domain),
            ("access_type", if is_offline { "offline" } else { "" }),
            ("prompt", prompt),
            ("login_hint", request.login_hint.as_str()),
        ]
    }

    /// An administrator has blocked the application or the account.
    fn rejects_grant(&self, rejection: &Rejection) -> bool {
        matches!(rejection.code.as_str(), "admin_policy_enforced" | "access_denied")
    }

    fn missing_restriction(&self) -> Option<MissingRestriction> {
        let is_open = self.hosted_domains.is_empty() && self.required_groups.is_empty();
        is_open.then_some(MissingRestriction::Only("hostedDomains"))
    }

    fn has_groups(&self) -> bool {
        self.directory.is_some()
    }

    async fn user(
        &self,
        api: &Api<'_>,
        wants_groups: bool,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let user: User = api.get(self.userinfo.clone()).await?;
        // Groups are found by the address.
        if !is_true(&user.email_verified) {
            return Err(ConnectorError::Denied("the e-mail address is not verified"));
        }
        let is_hosted =
            |hd: &String| self.hosted_domains.iter().any(|it| it.eq_ignore_ascii_case(hd));
        if !self.hosted_domains.is_empty() && !user.hd.as_ref().is_some_and(is_hosted) {
            return Err(ConnectorError::Denied("the account is in none of the hostedDomains"));
        }

        let mut groups = Vec::new();
        if let Some(directory) = &self.directory
            && (wants_groups || !self.required_groups.is_empty())
        {
            let all = directory.groups(api.http, &user.email).await?;
            groups = keep_required(all, &self.required_groups)?;
        }

        let identity = identity(user.sub, text_or(user.name, &user.email), user.email);
        Ok(ConnectorIdentity { groups, ..identity })
    }

    async fn check(&self, client: &TokenClient<'_>, report: &mut CheckReport) -> Option<()> {
        client.check_with_unknown_code(report).await?;
        self.directory.as_ref()?.check(client.http, report).await
    }
}
