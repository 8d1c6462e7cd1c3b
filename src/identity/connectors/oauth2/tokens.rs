//! Requests to the token endpoint, and the meaning of its errors.

use reqwest::Url;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::form_urlencoded::byte_serialize;

use super::super::rest::{RestClient, RestRequest};
use super::super::{CheckReport, ConnectorError, with_timeout};
use super::Service;

/// Long enough to be a valid PKCE verifier as well.
const UNKNOWN_CODE: &str = "muster-checks-its-client-credentials-with-this-code";
/// Characters of an error code in a message.
const CODE_CHARS_MAX: usize = 40;

/// Where a token request has the client ID and the secret.
#[derive(Clone, Copy)]
pub(super) enum ClientAuthentication {
    Body,
    Header,
    /// The header, and the body if that is rejected.
    Either,
}

pub(super) struct Credentials {
    pub(super) id: String,
    pub(super) secret: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Tokens {
    pub(super) access_token: String,
    pub(super) refresh_token: Option<String>,
}

/// An error response of a token endpoint.
pub(super) struct Rejection {
    pub(super) code: String,
    pub(super) description: String,
    /// The more specific number that Entra ID adds.
    number: Option<u64>,
}

impl Rejection {
    /// Contains no free text of the provider, because clients search error texts.
    pub(super) fn to_error(&self) -> ConnectorError {
        let remedy = match (self.code.as_str(), self.number) {
            ("server_error" | "temporarily_unavailable" | "slow_down", _) => {
                return ConnectorError::Unavailable("it reports a server error");
            }
            ("unverified_user_email", _) => {
                return ConnectorError::Denied("the e-mail address is not verified");
            }
            (_, Some(7_000_222)) => "clientSecret has expired",
            (_, Some(90_002 | 900_023)) => "the tenant does not exist",
            ("invalid_client" | "unauthorized_client" | "incorrect_client_credentials", _) => {
                "clientID or clientSecret is wrong"
            }
            ("redirect_uri_mismatch", _) => "register the redirect URI at the identity provider",
            _ => "check the client's settings at the identity provider",
        };
        let code = self.code.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '_');
        let code: String = code.take(CODE_CHARS_MAX).collect();
        let number = self.number.map_or_default(|number| format!(", AADSTS{number}"));
        let description = &self.description;
        tracing::warn!(code, description, "identity provider rejected a token request");
        ConnectorError::InvalidConfig(format!("{remedy} ({code}{number})"))
    }
}

/// Sends a token request. GitHub reports errors with status 200, so the body decides.
pub(super) async fn request_tokens(
    http: &RestClient,
    request: RestRequest,
) -> Result<Result<Tokens, Rejection>, ConnectorError> {
    let response = http.send(request).await?;
    let body = response.value();
    let text = |key| body.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let code = text("error");
    if code.is_empty() {
        let mut tokens: Tokens = response.json()?;
        tokens.refresh_token.take_if(|token| token.is_empty());
        return Ok(Ok(tokens));
    }
    let number = body.pointer("/error_codes/0").and_then(Value::as_u64);
    Ok(Err(Rejection { code, description: text("error_description"), number }))
}

/// This server as a client of one service.
pub(super) struct TokenClient<'a> {
    pub(super) http: &'a RestClient,
    pub(super) service: &'a dyn Service,
    pub(super) credentials: &'a Credentials,
    /// Empty during a refresh, which does not send it.
    pub(super) redirect_uri: &'a str,
}

impl TokenClient<'_> {
    /// None if the code is invalid.
    pub(super) async fn exchange(
        &self,
        code: &str,
        verifier: &str,
    ) -> Result<Option<Tokens>, ConnectorError> {
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", self.redirect_uri),
        ];
        if self.service.dialect().has_pkce {
            form.push(("code_verifier", verifier));
        }
        self.grant(&form).await
    }

    /// None if the provider rejects the grant, but not the client.
    pub(super) async fn grant(
        &self,
        form: &[(&str, &str)],
    ) -> Result<Option<Tokens>, ConnectorError> {
        let url = self.service.endpoints(self.http).await?.token;
        match self.service.dialect().client_authentication {
            ClientAuthentication::Body => self.send(self.in_body(url, form)).await,
            ClientAuthentication::Header => self.send(self.in_header(url, form)).await,
            ClientAuthentication::Either => {
                match self.send(self.in_header(url.clone(), form)).await {
                    Err(ConnectorError::InvalidConfig(_)) => {
                        self.send(self.in_body(url, form)).await
                    }
                    // Some providers blame the grant if they find no client in the body.
                    Ok(None) => match self.send(self.in_body(url, form)).await {
                        Err(ConnectorError::InvalidConfig(_)) => Ok(None),
                        second => second,
                    },
                    first => first,
                }
            }
        }
    }

    /// Expects an error about the code. Providers that check the code first do not reveal wrong
    /// client credentials.
    pub(super) async fn check_with_unknown_code(&self, report: &mut CheckReport) -> Option<()> {
        let request = async {
            match self.exchange(UNKNOWN_CODE, UNKNOWN_CODE).await? {
                None => Ok(()),
                Some(_) => Err(ConnectorError::InvalidResponse("an unknown code is accepted")),
            }
        };
        report.record(self.check_action(), with_timeout(request).await)
    }

    pub(super) fn check_action(&self) -> String {
        format!("send a token request as {}", self.credentials.id)
    }

    async fn send(&self, request: RestRequest) -> Result<Option<Tokens>, ConnectorError> {
        match request_tokens(self.http, request).await? {
            Ok(tokens) => Ok(Some(tokens)),
            Err(it) if it.code == "invalid_grant" || self.service.rejects_grant(&it) => {
                let Rejection { code, description, .. } = it;
                tracing::debug!(code, description, "identity provider rejected a grant");
                Ok(None)
            }
            Err(rejection) => Err(rejection.to_error()),
        }
    }

    fn in_body(&self, url: Url, form: &[(&str, &str)]) -> RestRequest {
        let Credentials { id, secret } = self.credentials;
        let client = [("client_id", id.as_str()), ("client_secret", secret.as_str())];
        RestRequest::post_form(url, &[form, client.as_slice()].concat())
    }

    fn in_header(&self, url: Url, form: &[(&str, &str)]) -> RestRequest {
        // RFC 6749, section 2.3.1.
        let encode = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
        let Credentials { id, secret } = self.credentials;
        RestRequest::post_form(url, form).basic(&encode(id), &encode(secret))
    }
}
