//! The redirect URI for sign-in to this server.

use std::sync::Arc;

use actix_web::http::header::{ACCEPT, HeaderMap, RETRY_AFTER};
use actix_web::{HttpRequest, HttpResponse, web};
use serde::Deserialize;
use tokio::sync::Semaphore;

use super::page::{Page, html_response, text_response};
use super::server::client_addresses;
use crate::identity::login::{AuthorizationResponse, LoginOutcome, SignIn, SignInError};
use crate::net::rate_limits::{Limit, RateLimits};
use crate::replica::CallError;

/// The same path as in Pachyderm.
pub(super) const PATH: &str = "/authorization-code/callback";

const CONCURRENT_CALLBACKS_MAX: usize = 256;
/// Bytes of a query: authorization codes have up to 4 KiB.
const QUERY_BYTES_MAX: usize = 16 << 10;

pub(super) struct CallbackState {
    sign_in: SignIn,
    limits: RateLimits,
    permits: Arc<Semaphore>,
}

impl CallbackState {
    pub(super) fn new(sign_in: SignIn, limits: RateLimits) -> CallbackState {
        CallbackState {
            sign_in,
            limits,
            permits: Arc::new(Semaphore::new(CONCURRENT_CALLBACKS_MAX)),
        }
    }
}

/// Authorization response (RFC 6749, section 4.1.2; RFC 9207). Duplicate parameters make the whole
/// query invalid.
#[derive(Debug, Default, Deserialize)]
struct Query {
    code: Option<String>,
    state: Option<String>,
    error: Option<String>,
    iss: Option<String>,
}

pub(super) async fn handle_callback(
    request: HttpRequest,
    callbacks: web::Data<CallbackState>,
) -> HttpResponse {
    let (peer, forwarded) = client_addresses(&request);
    if let Err(seconds) = callbacks.limits.check_page(Limit::Callback, peer, &forwarded) {
        metrics::counter!("muster_login_callbacks_total", "outcome" => Page::TooMany.metric_label())
            .increment(1);
        let mut answer = respond(request.headers(), Page::TooMany);
        answer.headers_mut().insert(RETRY_AFTER, seconds.into());
        return answer;
    }
    let shown = match parse_query(request.query_string()) {
        None => Page::Invalid,
        Some(callback) => {
            let state = callback.state.clone();
            let shown = finish_login(&callbacks, callback).await;
            tracing::info!(login = redacted_state(&state), outcome = ?shown, "login callback handled");
            shown
        }
    };
    metrics::counter!("muster_login_callbacks_total", "outcome" => shown.metric_label())
        .increment(1);
    respond(request.headers(), shown)
}

pub(super) async fn not_found(request: HttpRequest) -> HttpResponse {
    respond(request.headers(), Page::NotFound)
}

/// Parses an authorization response. None if it is invalid.
fn parse_query(query: &str) -> Option<AuthorizationResponse> {
    if query.len() > QUERY_BYTES_MAX {
        return None;
    }
    let query = web::Query::<Query>::from_query(query).ok()?.into_inner();
    let given = |text: Option<String>| text.filter(|text| !text.is_empty());
    let state = given(query.state)?;
    let (code, error) = (given(query.code), given(query.error));
    if code.is_some() == error.is_some() {
        return None;
    }
    Some(AuthorizationResponse { state, code, issuer: given(query.iss) })
}

async fn finish_login(callbacks: &CallbackState, callback: AuthorizationResponse) -> Page {
    let Ok(_place) = callbacks.permits.try_acquire() else { return Page::Busy };
    match callbacks.sign_in.finish_login(callback).await {
        Ok(LoginOutcome::SignedIn) => Page::SignedIn,
        Ok(LoginOutcome::Denied) => Page::Denied,
        Ok(LoginOutcome::Rejected) => Page::Rejected,
        Ok(LoginOutcome::EmailUnverified) => Page::EmailUnverified,
        Err(SignInError::Call(CallError::Rejected(_)) | SignInError::NotConfigured) => {
            Page::LoginUnknown
        }
        Err(SignInError::Oidc(error)) => {
            tracing::warn!(%error, "login callback failed: error of the identity provider");
            Page::IssuerUnavailable
        }
        Err(error) => {
            tracing::warn!(%error, "login callback failed");
            Page::Unavailable
        }
    }
}

fn respond(headers: &HeaderMap, shown: Page) -> HttpResponse {
    let accepts = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let is_browser = accepts.is_some_and(|accepts| accepts.contains("text/html"));
    if is_browser { html_response(shown) } else { text_response(shown) }
}

/// The first half of a `state`, for the log: identifies the login, but is not sufficient to obtain
/// its token.
fn redacted_state(state: &str) -> String {
    let is_ours = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    match state.get(..state.len() / 2) {
        Some(half) if state.len() < 64 && half.chars().all(is_ours) => {
            format!("{half}.../{}", state.len())
        }
        _ => format!(".../{}", state.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_authorization_responses_are_accepted() {
        let good = parse_query("code=c&state=s&iss=https%3A%2F%2Fi").unwrap();
        assert_eq!((good.state.as_str(), good.code.as_deref()), ("s", Some("c")));
        assert_eq!(good.issuer.as_deref(), Some("https://i"));
        assert!(parse_query("error=access_denied&state=s").unwrap().code.is_none());
        for bad in [
            "",
            "code=c",
            "state=s",
            "code=&state=s",
            "code=c&error=e&state=s",
            "code=c&code=d&state=s",
            "state=s&state=t&code=c",
        ] {
            assert!(parse_query(bad).is_none(), "{bad}");
        }
        assert!(parse_query(&format!("state=s&code={}", "x".repeat(QUERY_BYTES_MAX))).is_none());
    }

    #[test]
    fn only_half_of_a_state_is_logged() {
        assert_eq!(redacted_state(&"a".repeat(31)), format!("{}.../31", "a".repeat(15)));
        assert_eq!(redacted_state("<script>"), ".../8");
        assert_eq!(redacted_state(&"a".repeat(100)), ".../100");
        assert_eq!(redacted_state("ééé"), ".../6");
    }
}
