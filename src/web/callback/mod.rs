//! The redirect URI for login to this server.

mod pages;

use std::future::ready;
use std::sync::Arc;

use actix_web::http::header::ACCEPT;
use actix_web::http::header::RETRY_AFTER;
use actix_web::web::{self, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse};
use muster_actors::context::ServerContext;
use muster_actors::context::local_api::LocalApi;
use muster_base::net::rate_limits::Limit;
use muster_login::relying_party::{AuthorizationResponse, LoginFlow, LoginFlowError, LoginOutcome};
use muster_replica::CallError;
use serde::Deserialize;
use tokio::sync::Semaphore;

use self::pages::Page;
use super::page::security_headers;
use super::server::{client_addresses, get_or_head};
use super::workers::{Pages, Routes};
use super::{console, json_api};

/// The same path as in Pachyderm.
pub(super) const PATH: &str = "/authorization-code/callback";

const CONCURRENT_CALLBACKS_MAX: usize = 256;
/// Bytes of a query: authorization codes have up to 4 KiB.
const QUERY_BYTES_MAX: usize = 16 << 10;

struct CallbackState {
    context: &'static ServerContext,
    permits: Semaphore,
}

/// Starts the threads of `/authorization-code/callback`, the console and the JSON API.
pub fn start(context: &'static ServerContext, api: LocalApi) -> std::io::Result<Pages> {
    let permits = Semaphore::new(CONCURRENT_CALLBACKS_MAX);
    let state = web::Data::new(CallbackState { context, permits });

    let app = move |app: &mut ServiceConfig| {
        let ok = || ready("ok\n");
        let not_found = |request: HttpRequest| ready(Page::NotFound.response(&request));
        let home = move |request: HttpRequest| {
            let accept = request.headers().get(ACCEPT);
            let is_browser = accept.is_some_and(|types| types.as_bytes().starts_with(b"text/html"));
            ready(if is_browser && context.config.console {
                web::Either::Left(web::Redirect::to(console::PREFIX).see_other())
            } else {
                web::Either::Right("ok\n")
            })
        };
        let routes = web::scope("")
            .route("/", get_or_head().to(home))
            .route(PATH, web::get().to(handle_callback))
            // Link checkers send HEAD requests, which must not use the authorization code.
            .route(PATH, web::head().to(ok))
            .default_service(web::to(not_found));

        console::configure(app, context, &api);
        json_api::configure(app, context, api.clone());
        app.app_data(state.clone()).service(routes.wrap(security_headers()));
    };
    let routes: Routes = Arc::new(app);
    Pages::start(&context.supervisor, "login-pages", &routes)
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

async fn handle_callback(
    request: HttpRequest,
    callbacks: web::Data<CallbackState>,
) -> HttpResponse {
    let (peer, forwarded) = client_addresses(&request);
    let allowed = callbacks.context.limits.check_page(Limit::Callback, peer, &forwarded);

    let mut to_console = None;
    let page = match allowed.map(|()| parse_query(request.query_string())) {
        Err(_) => Page::TooMany,
        Ok(None) => Page::Invalid,
        Ok(Some(callback)) => {
            let login = redacted_state(&callback.state);
            to_console = console::continue_login(callbacks.context, &request, &callback.state);
            let page = finish_login(&callbacks, callback).await;
            tracing::info!(login, outcome = ?page, "login callback handled");
            page
        }
    };

    metrics::counter!("muster_login_callbacks_total", "outcome" => page.metric_label())
        .increment(1);
    let mut response = match to_console {
        Some(redirect) if page == Page::SignedIn => redirect,
        Some(_) if page == Page::LoginUnknown => console::repeat_login(callbacks.context, &request)
            .unwrap_or_else(|| page.response(&request)),
        _ => page.response(&request),
    };
    if let Err(seconds) = allowed {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

/// Parses an authorization response. None if it is invalid.
fn parse_query(query: &str) -> Option<AuthorizationResponse> {
    if query.len() > QUERY_BYTES_MAX {
        return None;
    }
    let query = web::Query::<Query>::from_query(query).ok()?.into_inner();
    let given = |text: Option<String>| text.filter(|text| !text.is_empty());
    let state = given(query.state)?;
    let code = given(query.code);
    let error = given(query.error);
    if code.is_some() == error.is_some() {
        return None;
    }
    Some(AuthorizationResponse { state, code, error, issuer: given(query.iss) })
}

async fn finish_login(callbacks: &CallbackState, callback: AuthorizationResponse) -> Page {
    let Ok(_permit) = callbacks.permits.try_acquire() else { return Page::Busy };
    match LoginFlow(callbacks.context).finish_login(callback).await {
        Ok(LoginOutcome::SignedIn) => Page::SignedIn,
        Ok(LoginOutcome::Denied) => Page::Denied,
        Ok(LoginOutcome::Rejected) => Page::Rejected,
        Ok(LoginOutcome::EmailUnverified) => Page::EmailUnverified,
        Err(LoginFlowError::Call(CallError::Rejected(_)) | LoginFlowError::NotConfigured) => {
            Page::LoginUnknown
        }
        Err(LoginFlowError::Oidc(error)) => {
            tracing::warn!(%error, "login callback failed: error of the identity provider");
            Page::IssuerUnavailable
        }
        Err(error) => {
            tracing::warn!(%error, "login callback failed");
            Page::Unavailable
        }
    }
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
