//! The routes of the built-in OpenID Connect provider, below the path of the issuer URL.

pub(crate) mod cookies;
mod cors;
mod device;
mod login;
mod logout;
mod pages;
mod request;
mod scim;
mod tokens;
mod totp;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::Method;
use actix_web::http::header::{CACHE_CONTROL, ContentType};
use actix_web::middleware::from_fn;
use actix_web::web::{self, ServiceConfig};
use actix_web::{HttpResponse, Resource, Route, Scope, guard};
use muster_actors::context::ServerContext;
use muster_login::provider::discovery;
use tokio::time::Instant;

use self::request::{ProviderRequest, ServerState, read_form, strip_issuer_path};
use super::console;
use super::page::security_headers;
use super::server::get_or_head;
use super::workers::{Pages, Routes};

/// For the generation of the first signing key.
const KEY_TIMEOUT: Duration = Duration::from_secs(5);
/// A lock replaces the keys at once, so a proxy must not serve earlier ones.
const KEYS_CACHE_CONTROL: &str = "private, max-age=600";
const DISCOVERY_CACHE_CONTROL: &str = "public, max-age=300";

/// Starts the threads of the provider's routes.
pub fn start(context: &'static ServerContext) -> std::io::Result<Pages> {
    let state = web::Data::new(ServerState::new(context));
    let app = move |app: &mut ServiceConfig| {
        let root = web::scope("")
            // Health checks work before the issuer is configured.
            .route("/", web::to(root))
            .route("/healthz", web::to(healthz))
            .service(routes().wrap(from_fn(cors::allow_origins)).wrap(from_fn(strip_issuer_path)));
        console::configure_manual(app, context);
        app.app_data(state.clone()).service(root.wrap(from_fn(read_form)).wrap(security_headers()));
    };
    let app: Routes = Arc::new(app);
    Pages::start(&context.supervisor, "identity-provider", &app)
}

/// The routes below the issuer's path. For other methods, a `resource` responds with 405 and a
/// `route` with 404.
fn routes() -> Scope {
    let saml_metadata = async |request: &ProviderRequest| saml_metadata(request);
    let device_page = async |request: &ProviderRequest| request.device_page();
    web::scope("")
        .route("/", get_or_head().to(root))
        .route("/healthz", get_or_head().to(healthz))
        .service(
            web::resource("/.well-known/openid-configuration").route(get_or_head().to(metadata)),
        )
        .service(web::resource("/keys").route(get_or_head().to(keys)))
        .service(write_only("/token").post(tokens::issue))
        .service(write_only("/token/revoke").post(tokens::revoke))
        .service(write_only("/token/introspect").post(tokens::introspect))
        .service(write_only("/device/code").post(tokens::start_device_login))
        .route("/device", login::page(get_or_head(), device_page))
        .route("/device/callback", login::page(web::get(), ProviderRequest::device_result))
        .route("/logout", login::page(get_or_post(), ProviderRequest::logout))
        .route("/saml/{connector}/metadata", login::page(get_or_head(), saml_metadata))
        .route("/callback/{connector}", login::page(web::get(), ProviderRequest::handle_callback))
        .route("/scim/{path:.*}", web::to(scim::respond))
        .route("/userinfo", get_head_or_post().to(tokens::userinfo))
        .route("/auth", login::page(get_head_or_post(), ProviderRequest::select_connector))
        .route("/auth/{connector}", login::page(get_head_or_post(), ProviderRequest::start_login))
        .route(
            "/auth/{connector}/login",
            login::page(get_head_or_post(), ProviderRequest::handle_password_form),
        )
        .service(
            web::resource("/callback")
                .route(login::page(web::get(), ProviderRequest::handle_callback))
                .route(login::page(web::post(), ProviderRequest::handle_assertion))
                // Link checkers send HEAD requests, which must not use the authorization code.
                .head(|| ready("ok")),
        )
        .default_service(web::to(|| ready(pages::NOT_FOUND.response())))
}

fn get_or_post() -> Route {
    web::route().guard(guard::Any(guard::Get()).or(guard::Post()))
}

fn get_head_or_post() -> Route {
    web::route().guard(guard::Any(guard::Get()).or(guard::Head()).or(guard::Post()))
}

/// A resource with nothing to read, so that GET and HEAD get 404 and not 405.
fn write_only(path: &str) -> Resource {
    let writes = guard::fn_guard(|it| !matches!(it.head().method, Method::GET | Method::HEAD));
    web::resource(path).guard(writes)
}

async fn root() -> &'static str {
    "200 OK"
}

async fn healthz() -> &'static str {
    "Health check passed"
}

async fn metadata(request: ProviderRequest) -> HttpResponse {
    json_document(discovery::document(request.view.issuer()), DISCOVERY_CACHE_CONTROL)
}

async fn keys(request: ProviderRequest) -> HttpResponse {
    // Catches up with a lock that has just withdrawn a key. Without a quorum, the local keys are served.
    request.provider().try_current().await;
    match request.provider().keys(Instant::now() + KEY_TIMEOUT).await {
        Some(keys) => json_document(keys, KEYS_CACHE_CONTROL),
        None => pages::NO_KEY.response(),
    }
}

fn saml_metadata(request: &ProviderRequest) -> HttpResponse {
    match request.provider().saml_metadata(&request.view, &request.connector()) {
        Some(xml) => HttpResponse::Ok().content_type("application/samlmetadata+xml").body(xml),
        None => login::mark_as_stale(pages::NOT_FOUND.response()),
    }
}

fn json_document(json: String, cache_control: &str) -> HttpResponse {
    let mut response = HttpResponse::Ok();
    response.insert_header((CACHE_CONTROL, cache_control)).content_type(ContentType::json());
    response.body(json)
}
