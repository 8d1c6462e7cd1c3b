//! Connector to another OpenID Connect provider, based on the relying party in `oidc_client`.

mod check;
mod claims;

use std::sync::Arc;

use muster_proto::auth_v2::OidcConfig;
use openidconnect::url::Url;

use self::claims::ClaimMapping;
use super::config_object::{ConfigObject, check_required, decode_pem};
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};
use super::{
    ConnectorCallback, ConnectorIdentity, ConnectorLoginRequest, ConnectorOptions,
    LoginRequirements,
};
use crate::identity::oidc_client::{
    Account, CodeExchange, HttpError, LoginSecrets, OidcError, RelyingParty,
};
use crate::net::client_tls::ClientTlsOptions;
use crate::state::secret::nonce_digest;

pub(super) struct OidcConnector {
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

impl OidcConnector {
    pub(super) fn new(
        form: &mut ConfigObject<'_>,
        options: &ConnectorOptions,
    ) -> Result<OidcConnector, ConnectorConfigError> {
        for key in
            ["hostedDomains", "issuerAlias", "providerDiscoveryOverrides", "claimModifications"]
        {
            form.reject(key)?;
        }
        if form.string("pkceChallenge")? == "plain" {
            return Err(invalid_setting(
                "pkceChallenge must be S256, which is used whenever the provider supports it",
            ));
        }
        let mut scopes = form.strings("scopes")?;
        if scopes.is_empty() {
            scopes = vec!["profile".to_owned(), "email".to_owned()];
        }
        let asks_for_email = scopes.iter().any(|scope| scope == "email");
        let oidc = OidcConnector {
            relying_party: create_relying_party(form, options)?,
            client_config: OidcConfig {
                issuer: url_setting(form, "issuer")?,
                client_id: form.string("clientID")?,
                client_secret: form.string("clientSecret")?,
                redirect_uri: form.string("redirectURI")?,
                scopes,
                ..OidcConfig::default()
            },
            skip_callback_check: form
                .boolean("insecureSkipIssuerCallbackDomainCheck")?
                .unwrap_or_default(),
            requests_userinfo: form.boolean("getUserInfo")?.unwrap_or_default(),
            consent_prompt: form.string("promptType")?,
            acr_values: form.strings("acrValues")?.join(" "),
            claim_mapping: ClaimMapping::new(form, asks_for_email)?,
        };
        check_required("clientID", &oidc.client_config.client_id)?;
        Ok(oidc)
    }

    pub(super) fn has_groups(&self) -> bool {
        self.claim_mapping.reads_groups
    }

    /// The redirect URI that is used, where `callback` is this server's.
    pub(super) fn effective_redirect_uri<'a>(&'a self, callback: &'a str) -> &'a str {
        let configured = &self.client_config.redirect_uri;
        if self.skip_callback_check && !configured.is_empty() { configured } else { callback }
    }

    /// The configured redirect URI, if it must be this server's.
    pub(super) fn required_redirect_uri(&self) -> Option<&str> {
        let configured = Some(self.client_config.redirect_uri.as_str());
        configured.filter(|uri| !uri.is_empty() && !self.skip_callback_check)
    }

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

    pub(super) async fn login_url(
        &self,
        departure: ConnectorLoginRequest,
    ) -> Result<String, ConnectorError> {
        let client_config = self.client_config_for(&departure.callback)?;
        let ConnectorLoginRequest {
            state,
            nonce,
            verifier,
            requirements: wants,
            login_hint,
            select_account,
            ..
        } = departure;
        let drawn = LoginSecrets { state, nonce, verifier };
        let authorization = self
            .relying_party
            .authorization_url(&client_config, drawn)
            .await
            .map_err(connector_error)?;
        let mut url = Url::parse(&authorization.url)
            .map_err(|_| ConnectorError::InvalidResponse("invalid authorization URL"))?;
        if !self.acr_values.is_empty() {
            url.query_pairs_mut().append_pair("acr_values", &self.acr_values);
        }
        let mut prompts = Vec::new();
        if wants.reauthenticate {
            prompts.push("login");
        }
        if select_account {
            prompts.push("select_account");
        }
        if wants.offline_access {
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
        if let Some(seconds) = wants.max_age {
            url.query_pairs_mut().append_pair("max_age", &seconds.to_string());
        }
        Ok(url.into())
    }

    pub(super) async fn handle_callback(
        &self,
        arrival: ConnectorCallback,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let client_config = self.client_config_for(&arrival.callback)?;
        let parameter = |key: &str| {
            let pair = arrival.query.iter().find(|(name, _)| name == key);
            pair.map(|(_, value)| value.clone())
        };
        if let Some(error) = parameter("error") {
            let description = parameter("error_description");
            tracing::info!(error, description, "identity provider returned an error");
            return Err(ConnectorError::Denied("the identity provider returned an error"));
        }
        let code = parameter("code");
        let response = CodeExchange {
            code: code
                .ok_or(ConnectorError::InvalidResponse("the callback has no authorization code"))?,
            issuer: parameter("iss"),
            nonce: nonce_digest(&arrival.nonce),
            verifier: Some(arrival.verifier),
        };
        let account = self
            .relying_party
            .account_from_code(&client_config, response, self.requests_userinfo)
            .await
            .map_err(connector_error)?;
        let memory = connector_data(&account, None, arrival.requirements);
        Ok(ConnectorIdentity {
            connector_data: memory,
            ..self.claim_mapping.identity(&account.claims)?
        })
    }

    /// Refreshes the identity. None if the provider rejects the refresh token.
    pub(super) async fn refresh(
        &self,
        known: ConnectorIdentity,
        wants: LoginRequirements,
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
                let memory = connector_data(&account, Some(token), wants);
                if !account.is_complete {
                    let groups = self.claim_mapping.groups(&account.claims)?;
                    let groups = groups.unwrap_or(known.groups);
                    return Ok(Some(ConnectorIdentity { connector_data: memory, groups, ..known }));
                }
                let identity = ConnectorIdentity {
                    connector_data: memory,
                    ..self.claim_mapping.identity(&account.claims)?
                };
                Ok(Some(identity).filter(|identity| identity.user_id == known.user_id))
            }
        }
    }
}

/// The subject and the newest refresh token, separated by a line feed.
fn connector_data(
    account: &Account,
    old_token: Option<&str>,
    wants: LoginRequirements,
) -> Option<String> {
    let token = account.refresh_token.as_deref().or(old_token).filter(|_| wants.offline_access);
    token.map(|token| format!("{}\n{token}", account.subject))
}

fn create_relying_party(
    form: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<RelyingParty, ConnectorConfigError> {
    let mut roots = options.roots.clone();
    for certificate in form.strings("rootCAs")? {
        let pem = decode_pem(&certificate).ok_or_else(|| {
            invalid_setting("rootCAs must hold PEM or base64 of PEM, not file paths")
        })?;
        roots =
            roots.with_pem(&pem).map_err(|reason| invalid_setting(format!("rootCAs: {reason}")))?;
    }
    let skip_verify = form.boolean("insecureSkipVerify")?.unwrap_or_default();
    let trust = ClientTlsOptions { roots, skip_verify, client_certificate: None };
    let secret_in_body = form.boolean("basicAuthUnsupported")?.unwrap_or_default();
    RelyingParty::for_connector(&trust, secret_in_body, Arc::clone(&options.clock))
        .map_err(invalid_setting)
}

fn url_setting(form: &mut ConfigObject<'_>, key: &str) -> Result<String, ConnectorConfigError> {
    let text = form.string(key)?;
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
