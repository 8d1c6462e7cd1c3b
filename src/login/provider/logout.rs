//! Logout at the request of an application or of the user (OpenID Connect RP-Initiated Logout).

use muster_identity::keys;
use muster_identity::keys::TokenKind;
use muster_log::EndSessions;
use serde::Deserialize;
use url::form_urlencoded;

use super::authorization_request::{Parameters, is_one_of, with_query};
use super::{BrowserContext, LoginError, Provider, ProviderView};

/// The claims of an ID token that an application has sent back.
#[derive(Deserialize)]
pub(super) struct Hint {
    iss: String,
    pub(super) sub: String,
    aud: serde_json::Value,
    azp: Option<String>,
    #[serde(default)]
    sid: String,
}

impl Hint {
    fn client(&self) -> &str {
        self.azp.as_deref().or(self.aud.as_str()).unwrap_or_default()
    }
}

#[derive(Debug, Default)]
pub struct LogoutRequest {
    /// The session that the application has proven to belong to; empty for none.
    pub session_id: String,
    /// The application; empty if it is unknown.
    pub client_id: String,
    /// Where the browser goes afterwards.
    pub redirect: Option<String>,
    /// Why there is no redirect. The user can sign out nevertheless.
    pub error: Option<LogoutError>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogoutError {
    /// `id_token_hint` is not of this server, or not of `client_id`.
    InvalidHint,
    UnregisteredRedirectUri,
}

impl ProviderView {
    /// Verifies an ID token of this server, which may have expired.
    pub(super) fn verify_hint(&self, token: &str) -> Option<Hint> {
        let keys = self.state.identity().all_keys();
        keys::verify_token(token, TokenKind::Id, keys)
            .filter(|it: &Hint| it.iss == self.issuer.text())
    }

    pub fn parse_logout(&self, parameters: &Parameters) -> LogoutRequest {
        let mut client = parameters.get("client_id").to_owned();
        let mut request = LogoutRequest::default();
        if !parameters.get("id_token_hint").is_empty() {
            let hint = self.verify_hint(parameters.get("id_token_hint"));
            let hint = hint.filter(|it| client.is_empty() || client == it.client());
            let Some(hint) = hint else {
                return LogoutRequest { error: Some(LogoutError::InvalidHint), ..request };
            };
            hint.client().clone_into(&mut client);
            self.state
                .accounts()
                .last_session_of_browser(&hint.sid)
                .clone_into(&mut request.session_id);
        }
        request.client_id.clone_from(&client);

        let uri = parameters.get("post_logout_redirect_uri");
        if uri.is_empty() {
            return request;
        }
        let client = self.state.identity().clients().get(&client);
        let settings = client.and_then(|client| client.settings.as_ref());
        if !settings.is_some_and(|it| is_one_of(&it.post_logout_redirect_uris, uri, it.is_public)) {
            return LogoutRequest { error: Some(LogoutError::UnregisteredRedirectUri), ..request };
        }

        let redirect = match parameters.get("state") {
            "" => uri.to_owned(),
            state => {
                let mut query = form_urlencoded::Serializer::new(String::new());
                with_query(uri, &query.append_pair("state", state).finish())
            }
        };
        LogoutRequest { redirect: Some(redirect), ..request }
    }
}

impl Provider {
    /// Ends a session and the tokens of its logins.
    pub async fn end_session(&self, id: &str, browser: &BrowserContext) -> Result<(), LoginError> {
        let command = EndSessions { ids: vec![id.to_owned()], user: String::new() };
        self.execute(command, &browser.origin, browser.deadline).await?;
        Ok(())
    }
}
