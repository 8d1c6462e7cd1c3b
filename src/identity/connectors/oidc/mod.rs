//! Connector to another OpenID Connect provider, based on the relying party in `oidc_client`.

mod check;
mod claims;

use std::sync::Arc;

use async_trait::async_trait;
use muster_proto::auth_v2::OidcConfig;
use openidconnect::url::Url;

use self::claims::ClaimMapping;
use super::config_object::{ConfigObject, check_required, decode_pem};
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};
use super::interface::{CheckRequest, IdentitySource, LoginMethod, RedirectConnector};
use super::{
    CheckReport, ConnectorCallback, ConnectorIdentity, ConnectorLoginRequest, ConnectorOptions,
    LoginRequirements,
};
use crate::identity::oidc_client::{
    Account, CodeExchange, HttpError, LoginSecrets, OidcError, RelyingParty,
};
use crate::net::client_tls::ClientTlsOptions;
use crate::state::secret::nonce_digest;

struct OidcConnector {
    relying_party: RelyingParty,
    /// This server as a client of the provider.
    client_config: OidcConfig,
    /// Whether `redirectURI` may differ from this server's
    /// (`insecureSkipIssuerCallbackDomainCheck`).
    skip_callback_check: bool,
    /// Whether to request the userinfo as well (`getUserInfo`).
    requests_userinfo: bool,
    /// The `prompt` for `offline_access`; empty for the default, `consent`.
    consent_prompt: String,
    acr_values: String,
    claim_mapping: ClaimMapping,
}

pub(super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    for key in ["hostedDomains", "issuerAlias", "providerDiscoveryOverrides", "claimModifications"]
    {
        config.reject(key)?;
    }
    if config.string("pkceChallenge")? == "plain" {
        return Err(invalid_setting(
            "pkceChallenge must be S256, which is used whenever the provider supports it",
        ));
    }
    let mut scopes = config.strings("scopes")?;
    if scopes.is_empty() {
        scopes = vec!["profile".to_owned(), "email".to_owned()];
    }
    let asks_for_email = scopes.iter().any(|scope| scope == "email");
    let oidc = OidcConnector {
        relying_party: create_relying_party(config, options)?,
        client_config: OidcConfig {
            issuer: url_setting(config, "issuer")?,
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
        consent_prompt: config.string("promptType")?,
        acr_values: config.strings("acrValues")?.join(" "),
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
}

#[async_trait]
impl RedirectConnector for OidcConnector {
    async fn login_url(&self, request: ConnectorLoginRequest) -> Result<String, ConnectorError> {
        let client_config = self.client_config_for(&request.callback)?;
        let ConnectorLoginRequest {
            state,
            nonce,
            verifier,
            requirements,
            login_hint,
            select_account,
            ..
        } = request;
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
        let mut prompts = Vec::new();
        if requirements.reauthenticate {
            prompts.push("login");
        }
        if select_account {
            prompts.push("select_account");
        }
        if requirements.offline_access {
            url.query_pairs_mut().append_pair("access_type", "offline");
            prompts.push(if self.consent_prompt.is_empty() {
                "consent"
            } else {
                &self.consent_prompt
            });
        }
        prompts.dedup();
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
            return Err(ConnectorError::Denied("the identity provider returned an error"));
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
        let data = connector_data(&account, None, response.requirements);
        Ok(ConnectorIdentity {
            connector_data: data,
            ..self.claim_mapping.identity(&account.claims)?
        })
    }

    fn effective_redirect_uri<'a>(&'a self, callback: &'a str) -> &'a str {
        let configured = &self.client_config.redirect_uri;
        if self.skip_callback_check && !configured.is_empty() { configured } else { callback }
    }

    fn required_redirect_uri(&self) -> Option<&str> {
        let configured = Some(self.client_config.redirect_uri.as_str());
        configured.filter(|uri| !uri.is_empty() && !self.skip_callback_check)
    }
}

#[async_trait]
impl IdentitySource for OidcConnector {
    fn has_groups(&self) -> bool {
        self.claim_mapping.reads_groups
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
        match refreshed.await.map_err(connector_error)? {
            None => Ok(None),
            Some(account) => {
                let data = connector_data(&account, Some(token), requirements);
                if !account.is_complete {
                    let groups = self.claim_mapping.groups(&account.claims)?;
                    let groups = groups.unwrap_or(known.groups);
                    return Ok(Some(ConnectorIdentity { connector_data: data, groups, ..known }));
                }
                let identity = ConnectorIdentity {
                    connector_data: data,
                    ..self.claim_mapping.identity(&account.claims)?
                };
                Ok(Some(identity).filter(|identity| identity.user_id == known.user_id))
            }
        }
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
    let token =
        account.refresh_token.as_deref().or(old_token).filter(|_| requirements.offline_access);
    token.map(|token| format!("{}\n{token}", account.subject))
}

fn create_relying_party(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<RelyingParty, ConnectorConfigError> {
    let mut roots = options.roots.clone();
    for certificate in config.strings("rootCAs")? {
        let pem = decode_pem(&certificate).ok_or_else(|| {
            invalid_setting("rootCAs must hold PEM or base64 of PEM, not file paths")
        })?;
        roots =
            roots.with_pem(&pem).map_err(|reason| invalid_setting(format!("rootCAs: {reason}")))?;
    }
    let skip_verify = config.boolean("insecureSkipVerify")?.unwrap_or_default();
    let trust = ClientTlsOptions { roots, skip_verify, client_certificate: None };
    let secret_in_body = config.boolean("basicAuthUnsupported")?.unwrap_or_default();
    RelyingParty::for_connector(&trust, secret_in_body, Arc::clone(&options.clock))
        .map_err(invalid_setting)
}

fn url_setting(config: &mut ConfigObject<'_>, key: &str) -> Result<String, ConnectorConfigError> {
    let text = config.string(key)?;
    let is_http = Url::parse(&text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    if is_http {
        Ok(text)
    } else {
        Err(invalid_setting(format!("{key} must be an http or https URL")))
    }
}

fn connector_error(error: OidcError) -> ConnectorError {
    tracing::warn!(%error, "request to the identity provider failed");
    match error {
        OidcError::RequestFailed(error @ HttpError::UntrustedCertificate(_)) => {
            ConnectorError::InvalidConfig(format!("{error}: set rootCAs"))
        }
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
