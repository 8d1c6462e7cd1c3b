//! The authorization code flow.

use std::collections::BTreeSet;

use async_trait::async_trait;

use super::super::config_object::{ConfigObject, check_required};
use super::super::interface::{CheckRequest, IdentitySource, LoginMethod, RedirectConnector};
use super::super::rest::RestClient;
use super::super::{
    CheckReport, ConnectorCallback, ConnectorConfigError, ConnectorError, ConnectorIdentity,
    ConnectorLoginRequest, ConnectorOptions, LoginRequirements,
};
use super::Service;
use super::api::{Api, TOKEN_REJECTED};
use super::tokens::{Credentials, TokenClient};
use crate::connectors::faults::MissingRestriction;
use crate::pkce::challenge_of;

/// Errors in a callback for which the client's settings are to blame, not the user.
const CLIENT_ERRORS: [&str; 8] = [
    "application_suspended",
    "invalid_client",
    "invalid_request",
    "invalid_scope",
    "redirect_uri_mismatch",
    "unauthorized_client",
    "unauthorized_scope_error",
    "unsupported_response_type",
];

pub(super) struct OAuthConnector {
    http: RestClient,
    pub(super) service: Box<dyn Service>,
    credentials: Credentials,
    /// Empty if this server's redirect URI is used.
    redirect_uri: String,
}

/// Reads the settings that all types have.
pub(super) fn connector(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
    service: impl Service + 'static,
) -> Result<LoginMethod, ConnectorConfigError> {
    let credentials =
        Credentials { id: config.string("clientID")?, secret: config.string("clientSecret")? };
    check_required("clientID", &credentials.id)?;
    Ok(LoginMethod::Redirect(Box::new(OAuthConnector {
        http: RestClient::new(config, options)?,
        service: Box::new(service),
        credentials,
        redirect_uri: config.string("redirectURI")?,
    })))
}

impl OAuthConnector {
    pub(super) fn client<'a>(&'a self, redirect_uri: &'a str) -> TokenClient<'a> {
        let http = &self.http;
        let credentials = &self.credentials;
        TokenClient { http, service: &*self.service, credentials, redirect_uri }
    }

    /// The owner of an access token.
    pub(super) async fn user(
        &self,
        token: &str,
        requirements: LoginRequirements,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let api = Api { http: &self.http, token };
        let mut user = self.service.user(&api, requirements.groups).await?;
        if user.user_id.is_empty() || user.email.is_empty() {
            return Err(ConnectorError::InvalidResponse("the user has no ID or no e-mail address"));
        }
        let mut seen = BTreeSet::new();
        user.groups.retain(|group| !group.is_empty() && seen.insert(group.clone()));
        Ok(user)
    }

    fn check_redirect_uri<'a>(&self, callback: &'a str) -> Result<&'a str, ConnectorError> {
        match self.required_redirect_uri() {
            Some(configured) if configured != callback => Err(ConnectorError::InvalidConfig(
                format!("redirectURI is {configured}, but must be {callback}"),
            )),
            _ => Ok(callback),
        }
    }
}

#[async_trait]
impl RedirectConnector for OAuthConnector {
    async fn login_url(&self, request: ConnectorLoginRequest) -> Result<String, ConnectorError> {
        let redirect_uri = self.check_redirect_uri(&request.callback)?;
        let mut url = self.service.endpoints(&self.http).await?.authorization;

        let scope = self.service.scopes(request.requirements).join(" ");
        let challenge = challenge_of(&request.verifier);
        let mut parameters = vec![
            ("response_type", "code"),
            ("client_id", self.credentials.id.as_str()),
            ("redirect_uri", redirect_uri),
            ("scope", scope.as_str()),
            ("state", request.state.as_str()),
        ];
        if self.service.dialect().has_pkce {
            let invalid = || ConnectorError::InvalidConfig("invalid PKCE verifier".to_owned());
            parameters.push(("code_challenge", challenge.as_deref().ok_or_else(invalid)?));
            parameters.push(("code_challenge_method", "S256"));
        }
        parameters.extend(self.service.parameters(&request));
        parameters.retain(|(_, value)| !value.is_empty());

        url.query_pairs_mut().extend_pairs(parameters);
        Ok(url.into())
    }

    async fn handle_callback(
        &self,
        response: ConnectorCallback,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let client = self.client(self.check_redirect_uri(&response.callback)?);
        let code = authorization_code(&response.query)?;
        let tokens = client.exchange(code, &response.verifier).await?;
        let tokens = tokens.ok_or(ConnectorError::CodeRejected)?;

        let user = self.user(&tokens.access_token, response.requirements).await;
        if user == Err(TOKEN_REJECTED) {
            let reason =
                "the API rejects a new access token: check the connector's URLs and scopes";
            return Err(ConnectorError::InvalidConfig(reason.to_owned()));
        }

        let data = self.connector_data(tokens);
        let connector_data = if response.requirements.offline_access { data } else { None };
        Ok(ConnectorIdentity { connector_data, ..user? })
    }

    fn required_redirect_uri(&self) -> Option<&str> {
        if self.redirect_uri.is_empty() { None } else { Some(&self.redirect_uri) }
    }

    fn missing_restriction(&self) -> Option<MissingRestriction> {
        self.service.missing_restriction()
    }
}

#[async_trait]
impl IdentitySource for OAuthConnector {
    fn has_groups(&self) -> bool {
        self.service.has_groups()
    }

    fn fault(&self) -> Option<&'static str> {
        self.service.fault()
    }

    async fn refresh(
        &self,
        known: ConnectorIdentity,
        requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        let user_id = known.user_id.clone();
        Ok(self.refresh_user(known, requirements).await?.filter(|it| it.user_id == user_id))
    }

    async fn check(&self, request: CheckRequest<'_>) -> CheckReport {
        let mut report = CheckReport::default();
        let no_issuer = "this server has no issuer: run muster idp set-config";
        let callback = request.callback;
        let callback = callback.ok_or_else(|| ConnectorError::InvalidConfig(no_issuer.to_owned()));
        let redirect_uri = callback.and_then(|callback| self.check_redirect_uri(callback));
        let action = match &redirect_uri {
            Ok(uri) => format!("use the redirect URI {uri}"),
            Err(_) => "determine the redirect URI".to_owned(),
        };
        if let Some(redirect_uri) = report.record(action, redirect_uri) {
            self.service.check(&self.client(redirect_uri), &mut report).await;
        }
        report
    }
}

fn authorization_code(query: &[(String, String)]) -> Result<&str, ConnectorError> {
    let parameter = |key: &str| query.iter().find(|(name, _)| name == key).map(|it| it.1.as_str());
    let Some(error) = parameter("error") else {
        let missing = ConnectorError::InvalidResponse("the callback has no authorization code");
        return parameter("code").filter(|code| !code.is_empty()).ok_or(missing);
    };

    let description = parameter("error_description");
    tracing::info!(error, description, "identity provider returned an error");
    Err(match error {
        "server_error" | "temporarily_unavailable" => {
            ConnectorError::Unavailable("it reports a server error")
        }
        _ if CLIENT_ERRORS.contains(&error) => ConnectorError::InvalidConfig(format!(
            "the identity provider returned {error}: check the scopes and the client's settings"
        )),
        _ => ConnectorError::Denied("the identity provider returned an error"),
    })
}
