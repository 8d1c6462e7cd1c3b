//! Connector to another OpenID Connect provider, based on the relying party in `oidc_client`.

mod check;
mod claims;
mod modifications;
mod provider;
mod second_factor;

use async_trait::async_trait;
use muster_base::net::http_client::HttpError;
use muster_pachyderm::auth_v2::OidcConfig;
use muster_state::secret::nonce_digest;
use url::Url;

use self::claims::ClaimMapping;
use self::provider::{create_relying_party, invalid_url, optional_url};
use self::second_factor::SecondFactor;
use super::config_object::{ConfigObject, check_required};
use super::error::{ConnectorConfigError, ConnectorError};
use super::interface::{CheckRequest, IdentitySource, LoginMethod, RedirectConnector};
use super::{
    CheckReport, ConnectorCallback, ConnectorIdentity, ConnectorLoginRequest, ConnectorOptions,
    LoginRequirements,
};
use crate::connectors::faults::MissingRestriction;
use crate::oidc_client::{
    Account, AuthorizationError, CodeExchange, LoginSecrets, OidcError, RelyingParty,
};

const OFFLINE_ACCESS: &str = "offline_access";

struct OidcConnector {
    relying_party: RelyingParty,
    /// This server as a client of the provider.
    client_config: OidcConfig,
    /// Whether `redirectURI` may differ from this server's
    /// (`insecureSkipIssuerCallbackDomainCheck`).
    skip_callback_check: bool,
    /// Whether to request the userinfo as well (`getUserInfo`).
    requests_userinfo: bool,
    /// The `prompt` for `offline_access`; empty for none.
    consent_prompt: String,
    /// Whether an application's scope `offline_access` is passed on (`forwardOfflineAccess`).
    forwards_offline_access: bool,
    /// Allowed values of Google's claim `hd`; empty for any.
    hosted_domains: Vec<String>,
    acr_values: String,
    second_factor: SecondFactor,
    claim_mapping: ClaimMapping,
}

pub(super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let mut scopes = config.strings("scopes")?;
    if scopes.is_empty() {
        scopes = vec!["profile".to_owned(), "email".to_owned()];
    }
    let asks_for_email = scopes.iter().any(|scope| scope == "email");
    let second_factor = SecondFactor::new(config)?;
    let mut acr_values = config.strings("acrValues")?;
    if acr_values.is_empty() {
        acr_values.clone_from(&second_factor.classes);
    }

    let oidc = OidcConnector {
        relying_party: create_relying_party(config, options)?,
        client_config: OidcConfig {
            issuer: optional_url(config, "issuer")?.ok_or_else(|| invalid_url("issuer"))?,
            client_id: config.string("clientID")?,
            client_secret: config.string("clientSecret")?,
            redirect_uri: config.string("redirectURI")?,
            scopes,
            ..OidcConfig::default()
        },
        skip_callback_check: config
            .boolean("insecureSkipIssuerCallbackDomainCheck")?
            .unwrap_or_default(),
        requests_userinfo: config.boolean("getUserInfo")?.unwrap_or_default(),
        consent_prompt: config
            .optional_string("promptType")?
            .unwrap_or_else(|| "consent".to_owned()),
        forwards_offline_access: config.boolean("forwardOfflineAccess")?.unwrap_or(true),
        hosted_domains: config.strings("hostedDomains")?,
        acr_values: acr_values.join(" "),
        second_factor,
        claim_mapping: ClaimMapping::new(config, asks_for_email)?,
    };
    check_required("clientID", &oidc.client_config.client_id)?;
    Ok(LoginMethod::Redirect(Box::new(oidc)))
}

impl OidcConnector {
    /// The client configuration for a login with this redirect URI.
    fn client_config_for(&self, callback: &str) -> Result<OidcConfig, ConnectorError> {
        let mut client_config = self.client_config.clone();
        if client_config.redirect_uri.is_empty() {
            callback.clone_into(&mut client_config.redirect_uri);
        }
        if client_config.redirect_uri != callback && !self.skip_callback_check {
            let reason =
                format!("redirectURI is {}, but must be {callback}", client_config.redirect_uri);
            return Err(ConnectorError::InvalidConfig(reason));
        }
        Ok(client_config)
    }

    /// Adds the scope without which many providers issue no refresh token. Others, such as Google,
    /// reject it, and do not list it.
    async fn add_offline_access(&self, config: &mut OidcConfig) -> Result<(), OidcError> {
        if self.forwards_offline_access
            && !config.scopes.iter().any(|scope| scope == OFFLINE_ACCESS)
            && self.relying_party.lists_scope(config, OFFLINE_ACCESS).await?
        {
            config.scopes.push(OFFLINE_ACCESS.to_owned());
        }
        Ok(())
    }

    /// The values of the parameter `prompt`.
    fn prompts(&self, request: &ConnectorLoginRequest) -> Vec<&str> {
        let mut prompts = Vec::new();
        if request.requirements.reauthenticate {
            prompts.push("login");
        }
        if request.select_account {
            prompts.push("select_account");
        }
        if request.requirements.offline_access {
            for prompt in self.consent_prompt.split_whitespace() {
                if !prompts.contains(&prompt) {
                    prompts.push(prompt);
                }
            }
        }
        prompts
    }

    /// The user can remove the parameter `hd` from the URL, so only the claim counts.
    fn check_hosted_domain(&self, account: &Account) -> Result<(), ConnectorError> {
        let domain = account.claims.get("hd").and_then(|it| it.as_str());
        let matches = |allowed: &String| domain.is_some_and(|it| it.eq_ignore_ascii_case(allowed));
        if self.hosted_domains.is_empty() || self.hosted_domains.iter().any(matches) {
            return Ok(());
        }
        let reason = "the account is in none of the connector's hostedDomains";
        tracing::warn!(domain, "sign-in rejected: {reason}");
        Err(ConnectorError::Denied(reason))
    }
}

#[async_trait]
impl RedirectConnector for OidcConnector {
    fn missing_restriction(&self) -> Option<MissingRestriction> {
        if self.client_config.issuer.starts_with("https://accounts.google.com") {
            return self
                .hosted_domains
                .is_empty()
                .then_some(MissingRestriction::Only("hostedDomains"));
        }
        MissingRestriction::at(&self.client_config.issuer.parse().ok()?)
    }

    async fn login_url(&self, request: ConnectorLoginRequest) -> Result<String, ConnectorError> {
        let mut client_config = self.client_config_for(&request.callback)?;
        if request.requirements.offline_access {
            self.add_offline_access(&mut client_config).await.map_err(connector_error)?;
        }

        let prompts = self.prompts(&request);
        let ConnectorLoginRequest { state, nonce, verifier, requirements, login_hint, .. } =
            request;
        let secrets = LoginSecrets { state, nonce, verifier };
        let authorization = self
            .relying_party
            .authorization_url(&client_config, secrets)
            .await
            .map_err(connector_error)?;
        let mut url = Url::parse(&authorization.url)
            .map_err(|_| ConnectorError::InvalidResponse("invalid authorization URL"))?;

        if !self.acr_values.is_empty() {
            url.query_pairs_mut().append_pair("acr_values", &self.acr_values);
        }
        if let [first, others @ ..] = self.hosted_domains.as_slice() {
            url.query_pairs_mut().append_pair("hd", if others.is_empty() { first } else { "*" });
        }
        if requirements.offline_access {
            url.query_pairs_mut().append_pair("access_type", "offline");
        }
        if !prompts.is_empty() {
            url.query_pairs_mut().append_pair("prompt", &prompts.join(" "));
        }
        if !login_hint.is_empty() {
            url.query_pairs_mut().append_pair("login_hint", &login_hint);
        }
        if let Some(seconds) = requirements.max_age {
            url.query_pairs_mut().append_pair("max_age", &seconds.to_string());
        }
        Ok(url.into())
    }

    async fn handle_callback(
        &self,
        response: ConnectorCallback,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let client_config = self.client_config_for(&response.callback)?;
        let parameter = |key: &str| {
            let pair = response.query.iter().find(|(name, _)| name == key);
            pair.map(|(_, value)| value.clone())
        };
        if let Some(error) = parameter("error") {
            let description = parameter("error_description");
            tracing::info!(error, description, "identity provider returned an error");
            return Err(authorization_error(&error));
        }

        let code = parameter("code");
        let exchange = CodeExchange {
            code: code
                .ok_or(ConnectorError::InvalidResponse("the callback has no authorization code"))?,
            issuer: parameter("iss"),
            nonce: nonce_digest(&response.nonce),
            verifier: Some(response.verifier),
        };
        let account = self
            .relying_party
            .account_from_code(&client_config, exchange, self.requests_userinfo)
            .await
            .map_err(connector_error)?;

        self.check_hosted_domain(&account)?;
        let identity = self.claim_mapping.identity(&account.claims, None)?;
        if let Err(reason) = self.second_factor.check(&account.claims) {
            let ConnectorIdentity { user_id, email, .. } = identity;
            return Err(ConnectorError::SecondFactorMissing { user_id, email, reason });
        }
        let connector_data = connector_data(&account, None, response.requirements);
        Ok(ConnectorIdentity { connector_data, ..identity })
    }

    fn effective_redirect_uri<'a>(&'a self, callback: &'a str) -> &'a str {
        let configured = &self.client_config.redirect_uri;
        if self.skip_callback_check && !configured.is_empty() { configured } else { callback }
    }

    fn required_redirect_uri(&self) -> Option<&str> {
        let configured = self.client_config.redirect_uri.as_str();
        if configured.is_empty() || self.skip_callback_check { None } else { Some(configured) }
    }
}

#[async_trait]
impl IdentitySource for OidcConnector {
    fn has_groups(&self) -> bool {
        self.claim_mapping.has_groups()
    }

    /// Refreshes the identity. None if the provider rejects the refresh token.
    async fn refresh(
        &self,
        known: ConnectorIdentity,
        requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        let Some((subject, token)) =
            known.connector_data.as_deref().and_then(|it| it.split_once('\n'))
        else {
            return Ok(None);
        };

        let refreshed = self.relying_party.refresh_account(
            &self.client_config,
            subject,
            token,
            self.requests_userinfo,
        );
        let Some(account) = refreshed.await.map_err(connector_error)? else { return Ok(None) };

        let data = connector_data(&account, Some(token), requirements);
        if !account.is_complete {
            let groups = self.claim_mapping.groups_of_incomplete(&account.claims)?;
            let groups = groups.unwrap_or(known.groups);
            return Ok(Some(ConnectorIdentity { connector_data: data, groups, ..known }));
        }

        self.check_hosted_domain(&account)?;
        let identity = ConnectorIdentity {
            connector_data: data,
            ..self.claim_mapping.identity(&account.claims, Some(&known))?
        };
        if identity.user_id != known.user_id {
            return Ok(None);
        }
        Ok(Some(identity))
    }

    async fn check(&self, request: CheckRequest<'_>) -> CheckReport {
        let mut report = CheckReport::default();
        self.run_checks(request.callback, &mut report).await;
        report
    }
}

/// The subject and the newest refresh token, separated by a line feed.
fn connector_data(
    account: &Account,
    old_token: Option<&str>,
    requirements: LoginRequirements,
) -> Option<String> {
    if !requirements.offline_access {
        return None;
    }
    let token = account.refresh_token.as_deref().or(old_token);
    token.map(|token| format!("{}\n{token}", account.subject))
}

fn authorization_error(code: &str) -> ConnectorError {
    match AuthorizationError::from_code(code) {
        AuthorizationError::Denied => {
            ConnectorError::Denied("the identity provider returned an error")
        }
        AuthorizationError::Temporary => ConnectorError::Unavailable("it reports a server error"),
        error @ AuthorizationError::Config { .. } => {
            ConnectorError::InvalidConfig(error.to_string())
        }
    }
}

pub(super) fn connector_error(error: OidcError) -> ConnectorError {
    tracing::warn!(%error, "request to the identity provider failed");
    match error {
        OidcError::RequestFailed(error @ HttpError::UntrustedCertificate(_)) => {
            ConnectorError::InvalidConfig(format!("{error}: set rootCAs"))
        }
        OidcError::RequestFailed(HttpError::Proxy { .. }) => ConnectorError::PROXY_FAILED,
        OidcError::RequestFailed(_) => ConnectorError::Unavailable("request failed"),
        OidcError::Timeout => ConnectorError::Unavailable("timed out"),
        OidcError::Discovery(reason) | OidcError::InvalidUrl(reason) => {
            ConnectorError::InvalidConfig(reason.to_owned())
        }
        OidcError::InvalidToken(reason) | OidcError::InvalidClaims(reason) => {
            ConnectorError::InvalidResponse(reason)
        }
        OidcError::CodeRejected => ConnectorError::CodeRejected,
        OidcError::ClientRejected => {
            ConnectorError::InvalidConfig("clientID or clientSecret is wrong".to_owned())
        }
        OidcError::IssuerMismatch => ConnectorError::InvalidResponse("wrong issuer"),
        OidcError::EmailUnverified => ConnectorError::Denied("the e-mail address is not verified"),
    }
}
