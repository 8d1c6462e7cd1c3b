//! The web console. A page is a route in [`ROUTES`], a handler in `pages/` and a template in
//! `templates/console/`. Handlers call the API as the visitor, so they check no permission themselves.
//!
//! Pages need no JavaScript. With it, a visible page loads itself again every few seconds.

mod assets;
mod command;
mod cookies;
mod download;
mod field;
mod form;
mod frame;
mod inputs;
mod manual;
mod navigation;
mod pages;
mod plan;
mod problem;
mod request_context;
mod sign_in;
mod text;
mod visitor_zone;
mod wording;

use actix_web::http::{Method, StatusCode, header};
use actix_web::middleware::DefaultHeaders;
use actix_web::web::{self, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse, Scope, guard};
use futures::future::LocalBoxFuture;
use muster_actors::context::ServerContext;
use muster_actors::context::local_api::LocalApi;
use tokio::sync::Semaphore;
use tonic::Status;

use self::pages::management::{
    self, directories, enrollment, enrollment_files, enrollment_tokens, lock_actions, locks,
    policies, policy_actions, review, user_access, users,
};
use self::pages::{
    access, audit, availability_report, backups, checklist, cluster, cluster_actions, clusters,
    events, identity, incidents, license, notifications, overview, receiver_form, receiver_pause,
    replicas, sessions, silence_actions, silence_form, silence_schedule, silences, tokens,
};
use self::request_context::RequestContext;
pub(super) use self::sign_in::{continue_login, repeat_login};
use super::cross_site;
use super::page::Message;
use super::server::{FORM_TIMEOUT, get_or_head};

pub(super) const PREFIX: &str = "/console";

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
    img-src 'self' data:; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

/// Fits an activation code.
const FORM_BYTES_MAX: usize = 64 << 10;

/// Requests that are handled at once; further ones wait. All open pages load themselves
/// again, and must not use up the API's limit for operators.
static HANDLED: Semaphore = Semaphore::const_new(10);

/// An error becomes a page that says what to do.
type Outcome = Result<HttpResponse, Status>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Page,
    /// Also accepts POST.
    Form,
    /// A form that needs no session.
    Public,
}

struct Route {
    path: &'static str,
    kind: Kind,
    handler: for<'a> fn(&'a RequestContext) -> LocalBoxFuture<'a, Outcome>,
}

macro_rules! routes {
    ($($kind:ident $path:literal => $handler:path,)+) => {
        &[$(Route { path: $path, kind: Kind::$kind, handler: |context| Box::pin($handler(context)) }),+]
    };
}

/// Names are in the query, not in the path: they may contain slashes, or be `..`.
static ROUTES: &[Route] = routes! {
    Page "" => overview::page,
    Page "/" => overview::page,
    Page "/your-clusters" => pages::own_clusters::page,
    Page "/clusters" => clusters::page,
    Page "/clusters.csv" => clusters::export,
    Page "/clusters/report" => availability_report::page,
    Page "/clusters/report.csv" => availability_report::export,
    Page "/cluster" => cluster::page,
    Form "/cluster/edit" => cluster_actions::edit,
    Form "/cluster/silence" => silence_form::start,
    Form "/cluster/delete" => cluster_actions::delete,
    Form "/cluster/rotate" => management::cluster::rotate,
    Page "/incidents" => incidents::page,
    Form "/incidents/acknowledge" => incidents::acknowledge,
    Page "/incidents/{id}" => incidents::describe,
    Page "/events" => events::page,
    Page "/events.csv" => events::export,
    Page "/maintenance" => silences::page,
    Form "/maintenance/start" => silence_form::start,
    Form "/maintenance/edit" => silence_form::edit,
    Form "/maintenance/schedule" => silence_schedule::create,
    Form "/maintenance/extend" => silence_actions::extend,
    Form "/maintenance/end" => silence_actions::end,
    Page "/notifications" => notifications::page,
    Form "/notifications/new" => receiver_form::create,
    Form "/notifications/edit" => receiver_form::edit,
    Form "/notifications/pause" => receiver_pause::pause,
    Form "/notifications/resume" => receiver_pause::resume,
    Form "/notifications/test" => notifications::test,
    Form "/notifications/retry" => notifications::retry,
    Form "/notifications/remove" => notifications::remove,
    Page "/enrollment" => enrollment::page,
    Form "/enrollment/cluster" => enrollment_files::create,
    Form "/enrollment/token" => enrollment_tokens::create,
    Form "/enrollment/revoke" => enrollment_tokens::revoke,
    Page "/policies" => policies::page,
    Page "/policies/policy" => policies::describe,
    Page "/policies/access" => user_access::page,
    Form "/policies/edit" => policy_actions::edit,
    Form "/policies/remove" => policy_actions::remove,
    Form "/policies/confirm" => policy_actions::confirm,
    Page "/review" => review::page,
    Page "/review.csv" => review::export,
    Form "/review/refresh" => review::refresh,
    Page "/users" => users::page,
    Page "/users/user" => users::describe,
    Page "/users/directory" => directories::describe,
    Form "/users/approve" => directories::approve,
    Page "/locks" => locks::page,
    Page "/locks/user" => locks::describe,
    Form "/locks/new" => lock_actions::choose,
    Form "/locks/lock" => lock_actions::lock,
    Form "/locks/unlock" => lock_actions::unlock,
    Form "/locks/release" => lock_actions::release,
    Page "/identity" => identity::page,
    Form "/identity/end-sessions" => sessions::end_all,
    Page "/sessions" => sessions::own,
    Form "/sessions/end" => sessions::end_one,
    Form "/identity/reset-totp" => identity::reset_totp,
    Page "/access" => access::page,
    Form "/access/roles" => access::set_roles,
    Form "/access/revoke" => tokens::revoke_all,
    Form "/access/revoke-token" => tokens::revoke_one,
    Page "/replicas" => replicas::page,
    Form "/replicas/transfer" => replicas::transfer,
    Form "/replicas/promote" => replicas::promote,
    Form "/replicas/remove" => replicas::remove,
    Page "/license" => license::page,
    Form "/license/activate" => license::activate,
    Page "/backups" => backups::page,
    Form "/backups/create" => backups::create,
    Page "/checklist" => checklist::page,
    Page "/audit" => audit::page,
    Page "/audit.csv" => audit::export,
    Public "/sign-in" => sign_in::page,
    Public "/sign-in/link" => sign_in::with_link,
    Public "/sign-in/provider" => sign_in::start_login,
    Public "/sign-in/finish" => sign_in::finish_login,
    Public "/sign-out" => sign_in::sign_out,
    Public "/theme" => frame::set_theme,
};

static NOT_FOUND: &[Route] = routes! { Page "/{rest:.*}" => problem::not_found, };

/// Adds the routes below `/console`, unless the console is disabled.
pub(super) fn configure(app: &mut ServiceConfig, server: &'static ServerContext, api: &LocalApi) {
    if !server.config.console {
        return;
    }
    let mut scope = manual_scope();
    for route in ROUTES.iter().chain(NOT_FOUND) {
        let methods = guard::Any(guard::Get()).or(guard::Head());
        let methods = if route.kind == Kind::Page { methods } else { methods.or(guard::Post()) };
        let api = api.clone();
        let handler = move |request: HttpRequest, body: web::Payload| {
            let response = Box::pin(handle(server, api.clone(), route, request.clone(), body));
            async move { visitor_zone::scope(&request, response).await }
        };
        scope = scope.route(route.path, web::route().guard(methods).to(handler));
    }

    app.service(scope.wrap(headers()));
}

/// Adds only the manual, for the port of the provider, whose pages link to it.
pub(super) fn configure_manual(app: &mut ServiceConfig, server: &ServerContext) {
    if !server.config.console {
        return;
    }
    // Any other path below `/console` may be that of the issuer.
    let is_manual = guard::fn_guard(|request| {
        matches!(request.head().uri.path().split('/').nth(2), Some("assets" | "runbooks" | "docs"))
    });
    app.service(manual_scope().guard(is_manual).app_data(manual::WithoutConsole).wrap(headers()));
}

fn manual_scope() -> Scope {
    web::scope(PREFIX)
        .route("/assets/{name}", get_or_head().to(assets::serve))
        .route("/runbooks", get_or_head().to(manual::all_runbooks))
        .route("/runbooks/{name}", get_or_head().to(manual::runbook))
        .route("/docs", get_or_head().to(manual::file))
        .route("/docs/{path:.*}", get_or_head().to(manual::file))
}

fn headers() -> DefaultHeaders {
    DefaultHeaders::new()
        .add((header::CONTENT_SECURITY_POLICY, POLICY))
        .add((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .add((header::X_FRAME_OPTIONS, "DENY"))
        // With `no-referrer`, forms would send `Origin: null`.
        .add((header::REFERRER_POLICY, "same-origin"))
        .add((header::CACHE_CONTROL, "no-store"))
}

async fn handle(
    server: &'static ServerContext,
    api: LocalApi,
    route: &'static Route,
    request: HttpRequest,
    body: web::Payload,
) -> HttpResponse {
    if let Err(text) = cross_site::check(server, &request) {
        return problem::bare(&Message::new(StatusCode::FORBIDDEN, "Not allowed", text, ""));
    }

    let body = tokio::time::timeout(FORM_TIMEOUT, body.to_bytes_limited(FORM_BYTES_MAX));
    let Ok(body) = body.await else {
        return HttpResponse::RequestTimeout().force_close().finish();
    };
    let Ok(Ok(body)) = body else {
        let title = "The form is too large";
        let text = "A form can have at most 64 KiB.";
        let advice = "Nothing was changed. Go back and shorten the text.";
        return problem::bare(&Message::new(StatusCode::PAYLOAD_TOO_LARGE, title, text, advice));
    };

    let context = RequestContext::new(server, &api, request, &body).await;
    let outcome = if route.kind != Kind::Public && context.needs_sign_in() {
        Ok(sign_in::demand(&context))
    } else if route.path == "/sign-out" {
        // Another tab may have replaced the token of this form. Other sites are refused above.
        (route.handler)(&context).await
    } else if context.request.method() == Method::POST && !context.has_form_token() {
        Ok(sign_in::repeated(&context).unwrap_or_else(|| problem::outdated_form(&context)))
    } else if route.kind == Kind::Public {
        (route.handler)(&context).await
    } else {
        let _permit = HANDLED.acquire().await;
        (route.handler)(&context).await
    };
    context.finish(outcome.unwrap_or_else(|status| problem::page(&context, &status)))
}
