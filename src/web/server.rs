//! HTTP servers for browsers.

use std::any::Any;
use std::net::{IpAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::body::MessageBody;
use actix_web::dev::{Server, ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::rt::net::TcpStream;
use actix_web::{App, Error, HttpRequest, HttpResponse, HttpServer, web};
use rustls::ServerConfig;
use rustls::server::ResolvesServerCert;

use super::callback::{self, CallbackState};
use crate::identity::login::SignIn;
use crate::net::connection_limits::Connections;
use crate::net::rate_limits::RateLimits;

/// Long operations run on other threads.
const WORKERS: usize = 2;
/// For receiving a request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long idle connections are kept. Load balancers usually close theirs after 60 s, and must do
/// so first: otherwise they may send a request on a closing connection.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(75);
/// For open requests at shutdown.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// TLS settings of the server.
#[derive(Clone)]
pub struct WebTls(ServerConfig);

impl std::fmt::Debug for WebTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WebTls")
    }
}

impl WebTls {
    /// Uses the current certificate of the resolver for each connection.
    pub fn new(certificate: Arc<dyn ResolvesServerCert>) -> Result<WebTls, rustls::Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(certificate);
        Ok(WebTls(config))
    }
}

/// Serves `/authorization-code/callback` on `listener`, while the result is polled.
pub fn serve(
    listener: TcpListener,
    tls: Option<WebTls>,
    sign_in: SignIn,
    limits: RateLimits,
    connections: Connections,
) -> std::io::Result<Server> {
    let callbacks = web::Data::new(CallbackState::new(sign_in, limits));
    let app = move || {
        App::new()
            .app_data(callbacks.clone())
            .route("/", web::get().to(root))
            .route("/", web::head().to(root))
            .route(callback::PATH, web::get().to(callback::handle_callback))
            // Link checkers send HEAD requests, which must not use the authorization code.
            .route(callback::PATH, web::head().to(root))
            .default_service(web::to(callback::not_found))
    };
    run(connections, app, Some(listener), None, tls)
}

/// Serves `app` on `listener`, with TLS if `tls` is set, and without TLS on `plain`.
pub(super) fn run<F, T, B>(
    connections: Connections,
    app: F,
    listener: Option<TcpListener>,
    plain: Option<TcpListener>,
    tls: Option<WebTls>,
) -> std::io::Result<Server>
where
    F: Fn() -> App<T> + Send + Clone + 'static,
    T: ServiceFactory<
            ServiceRequest,
            Config = (),
            Response = ServiceResponse<B>,
            Error = Error,
            InitError = (),
        > + 'static,
    B: MessageBody + 'static,
{
    let max = connections.max().div_ceil(WORKERS);
    let mut server = HttpServer::new(app)
        .on_connect(move |io, held| {
            if let Some(connection) = tcp(io).and_then(|it| connections.accept_or_shut_down(it)) {
                // The guard is dropped with the connection.
                held.insert(connection);
            }
        })
        .workers(WORKERS)
        .max_connections(max)
        // The default is 256: as many unfinished TLS handshakes would block all other clients.
        .max_connection_rate(max)
        .client_request_timeout(REQUEST_TIMEOUT)
        .keep_alive(KEEP_ALIVE_TIMEOUT)
        .shutdown_timeout(SHUTDOWN_TIMEOUT.as_secs())
        .disable_signals();
    if let Some(plain) = plain {
        server = server.listen(plain)?;
    }
    server = match (listener, tls) {
        (None, _) => server,
        (Some(listener), None) => server.listen(listener)?,
        (Some(listener), Some(WebTls(config))) => server.listen_rustls_0_23(listener, config)?,
    };
    Ok(server.run())
}

fn tcp(io: &dyn Any) -> Option<&TcpStream> {
    let secured = || io.downcast_ref::<TlsStream<TcpStream>>().map(|tls| tls.get_ref().0);
    io.downcast_ref::<TcpStream>().or_else(secured)
}

/// The peer address of a request and its `X-Forwarded-For` headers.
pub(super) fn client_addresses(request: &HttpRequest) -> (Option<IpAddr>, Vec<&str>) {
    let values = request.headers().get_all("x-forwarded-for");
    let forwarded = values.filter_map(|value| value.to_str().ok()).collect();
    (request.peer_addr().map(|peer| peer.ip()), forwarded)
}

/// For health checks.
async fn root() -> HttpResponse {
    HttpResponse::Ok().content_type("text/plain; charset=utf-8").body("ok\n")
}
