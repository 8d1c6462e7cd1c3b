//! The logout page.

use actix_web::HttpResponse;
use actix_web::http::{Method, StatusCode};
use muster_login::provider::SIGNED_OUT;
use muster_login::provider::logout::LogoutError;
use url::form_urlencoded;

use super::cookies::Cookie;
use super::login::{add_cookie, mark_as_stale, redirect};
use super::pages::{self, LogoutForm};
use super::request::ProviderRequest;
use crate::page::{form_policy, render};

/// The query parameter with which a posted logout tells the next request that it has succeeded.
const HAS_ENDED: &str = "muster_ended";
/// Of a client ID in the log, which anybody can choose.
const CLIENT_CHARS_MAX: usize = 100;

impl ProviderRequest {
    /// `/logout`. Ends the session of the application's ID token at once, and another one of this
    /// browser after the user's confirmation.
    pub(super) async fn logout(&self) -> HttpResponse {
        let token = self.form.get("logout_token");
        if self.http.method() == Method::POST && token.is_empty() {
            return self.logout_by_post().await;
        }

        let request = self.view.parse_logout(&self.query());
        let browser = self.browser();
        let hinted = self.view.session_by_id(&request.session_id);
        let browser_session =
            self.view.session_to_end(&browser.session).filter(|it| it.id != request.session_id);
        let confirmed = browser_session.filter(|it| self.is_form_token(token, &it.id));

        for session in hinted.into_iter().chain(confirmed) {
            if let Err(error) = self.provider().end_session(&session.id, &browser).await {
                return self.error_response(&error, pages::LOGOUT_FAILED);
            }
        }
        if let Some(session) = browser_session
            && confirmed.is_none()
        {
            let user = session.person.as_ref().map_or("", |it| it.email.as_str());
            return self.logout_form(&session.id, user);
        }

        let has_ended = hinted.or(confirmed).is_some();
        if let Some(error) = request.error {
            let client = muster_text::shorten::first_chars(&request.client_id, CLIENT_CHARS_MAX);
            tracing::warn!(?error, client, "logout without the requested redirect");
        }
        match request.error {
            None => (),
            Some(_) if has_ended || !self.query().get(HAS_ENDED).is_empty() => (),
            Some(LogoutError::InvalidHint) => {
                return mark_as_stale(pages::LOGOUT_HINT_INVALID.response());
            }
            Some(LogoutError::UnregisteredRedirectUri) => {
                return mark_as_stale(pages::LOGOUT_URI_UNREGISTERED.response());
            }
        }

        let mut response = match request.redirect {
            Some(url) => redirect(StatusCode::SEE_OTHER, &url),
            None if request.error == Some(LogoutError::UnregisteredRedirectUri) => {
                pages::SIGNED_OUT_WITHOUT_REDIRECT.response()
            }
            None => pages::SIGNED_OUT.response(),
        };
        add_cookie(&mut response, &Cookie::Session.set(self.view.issuer(), SIGNED_OUT));
        if has_ended || request.session_id.is_empty() { response } else { mark_as_stale(response) }
    }

    /// The form of an application comes from another site, and so without the cookie. A redirect makes
    /// the browser send the cookie. The redirect omits the ID token, which can be too long for a URL.
    async fn logout_by_post(&self) -> HttpResponse {
        let request = self.view.parse_logout(&self.form);
        let hinted = self.view.session_by_id(&request.session_id);
        if let Some(session) = hinted
            && let Err(error) = self.provider().end_session(&session.id, &self.browser()).await
        {
            return self.error_response(&error, pages::LOGOUT_FAILED);
        }

        let mut query = form_urlencoded::Serializer::new(String::new());
        match request.error {
            Some(LogoutError::InvalidHint) => {
                query.append_pair("id_token_hint", "invalid");
            }

            Some(LogoutError::UnregisteredRedirectUri) | None => {
                let given =
                    ["post_logout_redirect_uri", "state"].map(|name| (name, self.form.get(name)));
                query.append_pair("client_id", &request.client_id).extend_pairs(given);
                if hinted.is_some() && request.error.is_some() {
                    query.append_pair(HAS_ENDED, "1");
                }
            }
        }

        let response =
            redirect(StatusCode::SEE_OTHER, &format!("{}?{}", self.http.path(), query.finish()));
        if hinted.is_some() { response } else { mark_as_stale(response) }
    }

    fn logout_form(&self, session_id: &str, user: &str) -> HttpResponse {
        let Some((token, cookie)) = self.new_form_token(session_id) else {
            return pages::NO_DATA_KEY.response();
        };
        let action = &format!("{}?{}", self.http.path(), self.http.query_string());
        let form = LogoutForm { user, action, token: &token };
        let mut response = render(HttpResponse::Ok().insert_header(form_policy()), &form);
        add_cookie(&mut response, &cookie);
        response
    }
}
