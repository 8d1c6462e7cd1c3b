//! Signing in to the console with the identity provider, a token or a link, and signing out.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, HttpResponse};
use askama::Template;
use muster_actors::context::ServerContext;
use muster_actors::context::console_sessions::{ConsoleSessions, SessionKind};
use muster_base::secrets::entropy;
use muster_log::{Context, Internal};
use muster_login::relying_party::LoginFlow;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::auth_v2::{
    AuthenticateRequest, GetOidcLoginRequest, RevokeAuthTokenRequest, WhoAmIRequest,
};
use muster_proto::v1::StatusRequest;
use muster_proto::v1::replica_client::ReplicaClient;
use muster_replica::{Call, CallOrigin};
use muster_state::level::Feature;
use tokio::time::Instant;
use tonic::Status;
use url::Url;

use super::Outcome;
use super::cookies::{Cookie, Cookies};
use super::problem::explain;
use super::visit::{Visit, caller, own_page, redirect, url};
use crate::http_status;
use crate::server::client_addresses;

const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const LINK_INVALID: &str = "this link was used already or has expired: run muster console again";

#[derive(Template)]
#[template(path = "console/sign_in.html")]
struct SignIn<'a> {
    visit: &'a Visit,
    next: &'a str,
    provider_url: Option<String>,
    notice: String,
    error: String,
}

/// The response to a request without a session.
pub(super) fn demand(visit: &Visit) -> HttpResponse {
    if visit.is_update() || visit.request.path() == "/console/live" {
        return HttpResponse::Unauthorized().finish();
    }
    let next = if visit.url() == "/console" { "" } else { visit.url() };
    let location = url("/console/sign-in", &[("next", next)]);
    if visit.is_post() {
        return visit.done(
            &location,
            "Nothing was changed: your session had ended. Sign in, and send the form again.",
        );
    }
    redirect(&location)
}

pub(super) async fn page(visit: &Visit) -> Outcome {
    let next = own_page(visit.get("next"));
    if !visit.state.auth().is_on() || (!visit.needs_sign_in() && !visit.is_post()) {
        return Ok(redirect(next));
    }
    if !visit.is_post() {
        return Ok(form(visit, next, None));
    }
    Ok(continue_with(visit, next, with_token(visit, visit.get("token").trim()).await))
}

fn form(visit: &Visit, next: &str, error: Option<&Status>) -> HttpResponse {
    let has_provider = visit.has_quorum && visit.state.auth().configuration().is_some();
    let page = SignIn {
        visit,
        next,
        provider_url: has_provider.then(|| url("/console/sign-in/provider", &[("next", next)])),
        notice: visit.take_notice(),
        error: error.map(|status| explain(visit, status)).unwrap_or_default(),
    };
    visit.respond(error.map_or(StatusCode::OK, http_status::of), page.render())
}

/// Gives the browser the secret of its new session.
fn continue_with(visit: &Visit, next: &str, secret: Result<String, Status>) -> HttpResponse {
    match secret {
        Ok(secret) => {
            let mut response = redirect(next);
            visit.cookies().set(&mut response, Cookie::Session, &secret);
            response
        }
        Err(status) => form(visit, next, Some(&status)),
    }
}

/// The API checks the token, so that wrong ones are limited and audited as everywhere.
async fn with_token(visit: &Visit, token: &str) -> Result<String, Status> {
    let channel = visit.channel_as(Some(token));
    let checked = if visit.has_quorum {
        AuthClient::new(channel).who_am_i(WhoAmIRequest {}).await.map(drop)
    } else {
        ReplicaClient::new(channel).status(StatusRequest {}).await.map(drop)
    };
    match checked {
        Err(status) if http_status::of(&status) == StatusCode::UNAUTHORIZED => {
            Err(Status::unauthenticated("this token is unknown, revoked or expired"))
        }
        Err(status) if http_status::reason(&status) != "NOT_AUTHORIZED" => Err(status),
        Ok(()) | Err(_) => start(visit, token, SessionKind::Token).await,
    }
}

async fn start(visit: &Visit, token: &str, kind: SessionKind<'_>) -> Result<String, Status> {
    let sessions = ConsoleSessions(visit.server);
    if !visit.has_quorum || !visit.state.has(Feature::SignInRecords) {
        return Ok(sessions.start_local(token)?);
    }
    Ok(sessions.start(Call { caller: caller(token), ..own_call(visit) }, token, kind).await?)
}

fn own_call(visit: &Visit) -> Call {
    let (_, forwarded) = client_addresses(&visit.request);
    let context = Context {
        rpc: format!("{} {}", visit.request.method(), visit.request.path()),
        peer: visit.server.limits.peer_name(visit.request.peer_addr(), &forwarded),
        request_id: entropy::uuid(),
    };
    let call = Call::internal(Internal::AuthServer, Instant::now() + STORE_TIMEOUT);
    Call { origin: CallOrigin::new(context), ..call }
}

/// The link of `muster console`. Without a quorum it could not be used up, so it is not accepted.
pub(super) async fn with_link(visit: &Visit) -> Outcome {
    let code = visit.get("code");
    let link = ConsoleSessions(visit.server).find(&visit.state, code);
    let link = link.filter(|session| session.record.is_link && visit.has_quorum);
    // Link checkers send HEAD.
    let link = if visit.request.method() == "HEAD" { None } else { link };
    let secret = match link {
        Some(link) => start(visit, &link.token, SessionKind::FromLink(code)).await,
        None if !visit.needs_sign_in() => return Ok(redirect("/console")),
        None if !visit.has_quorum => Err(Status::unavailable("no quorum")),
        None => Err(Status::unauthenticated(LINK_INVALID)),
    };
    let is_invalid = |status: &Status| http_status::of(status) == StatusCode::UNAUTHORIZED;
    let secret = secret.map_err(|status| {
        if is_invalid(&status) { Status::unauthenticated(LINK_INVALID) } else { status }
    });
    Ok(continue_with(visit, "/console", secret))
}

/// Starts the same login as `muster auth login`, so the console needs no client of its own.
pub(super) async fn start_login(visit: &Visit) -> Outcome {
    let next = own_page(visit.get("next"));
    if let Some(origin) = other_callback_origin(visit)
        && visit.get("moved").is_empty()
    {
        let path = url("/console/sign-in/provider", &[("next", next), ("moved", "1")]);
        return Ok(redirect(&(origin + &path)));
    }
    let mut auth = AuthClient::new(visit.channel_as(None));
    Ok(match auth.get_oidc_login(GetOidcLoginRequest {}).await {
        Ok(login) => {
            let login = login.into_inner();
            let mut response = redirect(&login.login_url);
            visit.cookies().set(&mut response, Cookie::Login, &format!("{} {next}", login.state));
            response
        }
        Err(status) => form(visit, next, Some(&status)),
    })
}

/// The origin to which the provider sends the browser, if the cookie would not get there.
fn other_callback_origin(visit: &Visit) -> Option<String> {
    let callback = Url::parse(&visit.state.auth().configuration()?.redirect_uri).ok()?;
    let own = Url::parse(&format!("http://{}", visit.request.connection_info().host())).ok()?;
    (callback.host()? != own.host()?).then(|| callback.origin().ascii_serialization())
}

/// The response to a successful callback, if this browser has started the login in the console.
pub(crate) fn continue_login(
    server: &'static ServerContext,
    request: &HttpRequest,
    state: &str,
) -> Option<HttpResponse> {
    let login = Cookies { server, request }.get(Cookie::Login);
    let is_own = server.config.console && login.split_once(' ')?.0 == state;
    is_own.then(|| redirect("/console/sign-in/finish"))
}

pub(super) async fn finish_login(visit: &Visit) -> Outcome {
    let login = visit.cookies().get(Cookie::Login);
    let Some((state, next)) = login.split_once(' ') else { return Ok(redirect("/console")) };
    let request = AuthenticateRequest { oidc_state: state.to_owned(), ..Default::default() };
    let mut request = tonic::Request::new(request);
    // The call would wait for an unfinished login.
    request.set_timeout(STORE_TIMEOUT);
    let secret = async {
        let session =
            LoginFlow(visit.server).browser_session(state, Instant::now() + STORE_TIMEOUT).await?;
        let token = AuthClient::new(visit.channel_as(None)).authenticate(request).await?;
        start(visit, &token.get_ref().pach_token, SessionKind::Login(&session)).await
    };
    let mut response = continue_with(visit, own_page(next), secret.await);
    visit.cookies().set(&mut response, Cookie::Login, "");
    Ok(response)
}

pub(super) async fn sign_out(visit: &Visit) -> Outcome {
    if !visit.is_post() {
        return Ok(redirect("/console"));
    }
    let mut notice = "You are signed out of the console.";
    if let Some(session) = &visit.session {
        if ConsoleSessions(visit.server).end(own_call(visit), session).await.is_err() {
            notice = "This browser has forgotten your session. Muster could not end it without a \
                      quorum.";
        } else if session.record.owns_token {
            let request = RevokeAuthTokenRequest { token: session.token.clone() };
            // Nothing else has the token, so it is useless even if this fails.
            let _revoked = AuthClient::new(visit.channel()).revoke_auth_token(request).await;
        }
    }
    let mut response = visit.done("/console/sign-in", notice);
    visit.cookies().set(&mut response, Cookie::Session, "");
    Ok(response)
}
