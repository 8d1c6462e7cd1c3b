//! Signing in to the console with the identity provider, a token or a link, and signing out.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::{HeaderValue, SET_COOKIE};
use actix_web::{HttpRequest, HttpResponse};
use askama::Template;
use muster_actors::context::ServerContext;
use muster_actors::context::console_sessions::{ConsoleSessions, SessionKind};
use muster_base::secrets::entropy;
use muster_identity::issuer::Issuer;
use muster_log::{Context, Internal};
use muster_login::relying_party::LoginFlow;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::auth_v2::{
    AuthenticateRequest, GetOidcLoginRequest, RevokeAuthTokenRequest, WhoAmIRequest,
};
use muster_proto::v1::StatusRequest;
use muster_proto::v1::replica_client::ReplicaClient;
use muster_replica::{Call, CallOrigin};
use tokio::time::Instant;
use tonic::Status;
use url::Url;

use super::Outcome;
use super::cookies::{Cookie, Cookies};
use super::problem::explain;
use super::request_context::{RequestContext, caller, own_page, redirect, url};
use crate::http_status;
use crate::server::client_addresses;

const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const LINK_INVALID: &str = "this link was used already or has expired: run muster console again";

#[derive(Template)]
#[template(path = "console/sign_in.html")]
struct SignIn<'a> {
    context: &'a RequestContext,
    next: &'a str,
    provider_url: Option<String>,
    notice: String,
    error: String,
}

/// The response to a request without a session.
pub(super) fn demand(context: &RequestContext) -> HttpResponse {
    if context.is_update() {
        return HttpResponse::Unauthorized().finish();
    }
    let next = if context.url() == "/console" { "" } else { context.url() };
    let location = url("/console/sign-in", &[("next", next)]);
    if context.is_post() {
        return context.done(
            &location,
            "Nothing was changed: your session had ended. Sign in, and send the form again.",
        );
    }
    redirect(&location)
}

/// The response to an outdated sign-in form of a visitor who has a session. A double click sends that,
/// because the first response has replaced the cookie. The token in the form is ignored.
pub(super) fn repeated(context: &RequestContext) -> Option<HttpResponse> {
    if context.request.path() != "/console/sign-in" {
        return None;
    }
    let notice = format!("You are signed in already, as {}.", context.principal.as_ref()?);
    Some(context.done(own_page(context.get("next")), &notice))
}

pub(super) async fn page(context: &RequestContext) -> Outcome {
    let next = own_page(context.get("next"));
    if !context.state.auth().is_on() || (!context.needs_sign_in() && !context.is_post()) {
        return Ok(redirect(next));
    }
    if !context.is_post() {
        return Ok(form(context, next, None));
    }
    Ok(continue_with(context, next, with_token(context, context.get("token").trim()).await))
}

fn form(context: &RequestContext, next: &str, error: Option<&Status>) -> HttpResponse {
    let has_provider = context.has_quorum && context.state.auth().configuration().is_some();
    let page = SignIn {
        context,
        next,
        provider_url: has_provider.then(|| url("/console/sign-in/provider", &[("next", next)])),
        notice: context.take_notice(),
        error: error.map_or_default(|status| explain(context, status)),
    };
    context.respond(error.map_or(StatusCode::OK, http_status::of), page.render())
}

/// Gives the browser the secret of its new session.
fn continue_with(
    context: &RequestContext,
    next: &str,
    secret: Result<String, Status>,
) -> HttpResponse {
    match secret {
        Ok(secret) => {
            let mut response = redirect(next);
            context.cookies().set(&mut response, Cookie::Session, &secret);
            response
        }
        Err(status) => form(context, next, Some(&status)),
    }
}

/// The API checks the token, so that wrong ones are limited and audited as everywhere.
async fn with_token(context: &RequestContext, token: &str) -> Result<String, Status> {
    let channel = context.channel_as(Some(token));
    let checked = if context.has_quorum {
        AuthClient::new(channel).who_am_i(WhoAmIRequest {}).await.map(drop)
    } else {
        ReplicaClient::new(channel).status(StatusRequest {}).await.map(drop)
    };
    match checked {
        Err(status) if http_status::of(&status) == StatusCode::UNAUTHORIZED => {
            Err(Status::unauthenticated("this token is unknown, revoked or expired"))
        }
        Err(status) if http_status::reason(&status) != "NOT_AUTHORIZED" => Err(status),
        Ok(()) | Err(_) => start(context, token, SessionKind::Token).await,
    }
}

async fn start(
    context: &RequestContext,
    token: &str,
    kind: SessionKind<'_>,
) -> Result<String, Status> {
    let sessions = ConsoleSessions(context.server);
    if !context.has_quorum {
        return Ok(sessions.start_local(token)?);
    }
    Ok(sessions.start(Call { caller: caller(token), ..own_call(context) }, token, kind).await?)
}

fn own_call(context: &RequestContext) -> Call {
    let (_, forwarded) = client_addresses(&context.request);
    let call_context = Context {
        rpc: format!("{} {}", context.request.method(), context.request.path()),
        peer: context.server.limits.peer_name(context.request.peer_addr(), &forwarded),
        request_id: entropy::uuid(),
    };
    let call = Call::internal(Internal::AuthServer, Instant::now() + STORE_TIMEOUT);
    Call { origin: CallOrigin::new(call_context), ..call }
}

/// The link of `muster console`. Without a quorum it could not be used up, so it is not accepted.
pub(super) async fn with_link(context: &RequestContext) -> Outcome {
    let code = context.get("code");
    let link = ConsoleSessions(context.server).find(&context.state, code);
    let link = link.filter(|session| session.record.is_link && context.has_quorum);
    // Link checkers send HEAD.
    let link = if context.request.method() == "HEAD" { None } else { link };
    let secret = match link {
        Some(link) => start(context, &link.token, SessionKind::FromLink(code)).await,
        None if !context.needs_sign_in() => return Ok(redirect("/console")),
        None if !context.has_quorum => Err(Status::unavailable("no quorum")),
        None => Err(Status::unauthenticated(LINK_INVALID)),
    };
    let is_invalid = |status: &Status| http_status::of(status) == StatusCode::UNAUTHORIZED;
    let secret = secret.map_err(|status| {
        if is_invalid(&status) { Status::unauthenticated(LINK_INVALID) } else { status }
    });
    Ok(continue_with(context, "/console", secret))
}

/// Starts the same login as `muster auth login`, so the console needs no client of its own.
pub(super) async fn start_login(context: &RequestContext) -> Outcome {
    let next = own_page(context.get("next"));
    if let Some(origin) = other_callback_origin(context)
        && context.get("moved").is_empty()
    {
        let path = url("/console/sign-in/provider", &[("next", next), ("moved", "1")]);
        return Ok(redirect(&(origin + &path)));
    }
    let mut auth = AuthClient::new(context.channel_as(None));
    Ok(match auth.get_oidc_login(GetOidcLoginRequest {}).await {
        Ok(login) => {
            let login = login.into_inner();
            let mut response = redirect(&login.login_url);
            context.cookies().set(&mut response, Cookie::Login, &format!("{} {next}", login.state));
            context.cookies().set(&mut response, Cookie::RepeatedLogin, context.get("repeated"));
            response
        }
        Err(status) => form(context, next, Some(&status)),
    })
}

/// The origin to which the provider sends the browser, if the cookie would not get there.
fn other_callback_origin(context: &RequestContext) -> Option<String> {
    let callback = Url::parse(&context.state.auth().configuration()?.redirect_uri).ok()?;
    let own = Url::parse(&format!("http://{}", context.request.connection_info().host())).ok()?;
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

/// Starts an expired login of the console anew, as after the slow set-up of an authenticator app.
/// The session at the provider then completes it.
pub(crate) fn repeat_login(
    server: &'static ServerContext,
    request: &HttpRequest,
) -> Option<HttpResponse> {
    let cookies = Cookies { server, request };
    if !cookies.get(Cookie::RepeatedLogin).is_empty() {
        return None;
    }
    let login = cookies.get(Cookie::Login);
    let (_, next) = login.split_once(' ')?;
    Some(redirect(&url(
        "/console/sign-in/provider",
        &[("next", next), ("moved", "1"), ("repeated", "1")],
    )))
}

pub(super) async fn finish_login(context: &RequestContext) -> Outcome {
    let login = context.cookies().get(Cookie::Login);
    let Some((state, next)) = login.split_once(' ') else { return Ok(redirect("/console")) };
    let request = AuthenticateRequest { oidc_state: state.to_owned(), ..Default::default() };
    let mut request = tonic::Request::new(request);
    // The call would wait for an unfinished login.
    request.set_timeout(STORE_TIMEOUT);
    let secret = async {
        let session = LoginFlow(context.server)
            .browser_session(state, Instant::now() + STORE_TIMEOUT)
            .await?;
        let token = AuthClient::new(context.channel_as(None)).authenticate(request).await?;
        start(context, &token.get_ref().pach_token, SessionKind::Login(&session)).await
    };
    let mut response = continue_with(context, own_page(next), secret.await);
    context.cookies().set(&mut response, Cookie::Login, "");
    Ok(response)
}

pub(super) async fn sign_out(context: &RequestContext) -> Outcome {
    if !context.is_post() {
        return Ok(redirect("/console"));
    }
    let mut notice = "You are signed out of the console.";
    if let Some(session) = &context.session {
        if ConsoleSessions(context.server).end(own_call(context), session).await.is_err() {
            notice = "You are signed out in this browser, but Muster could not revoke the session \
                 because it has no quorum.";
        } else if session.record.owns_token {
            let request = RevokeAuthTokenRequest { token: session.token.clone() };
            // Nothing else has the token, so it is useless even if this fails.
            let _revoked = AuthClient::new(context.channel()).revoke_auth_token(request).await;
        }
    }
    let mut response = context.done("/console/sign-in", notice);
    context.cookies().set(&mut response, Cookie::Session, "");

    // However the console was entered, the next person at this browser must not be signed in silently.
    let state = context.server.reader.local();
    if let Some(issuer) = state.identity().config().and_then(|config| Issuer::new(&config.issuer))
        && let Ok(cookie) = HeaderValue::from_str(&crate::provider::cookies::sign_out(&issuer))
    {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    Ok(response)
}
