//! The setup of all HTTP servers.

use std::any::Any;
use std::net::{IpAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::dev::Server;
use actix_web::rt::net::TcpStream;
use actix_web::web::{self, ServiceConfig};
use actix_web::{App, HttpRequest, HttpServer, Route, guard};
use rustls::ServerConfig;
use rustls::server::ResolvesServerCert;

use crate::net::connection_limits::Connections;

/// For open requests of browsers at shutdown.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The threads and timeouts of a server.
pub(super) struct ServerSettings {
    pub(super) workers: usize,
    /// For receiving a request.
    pub(super) request_timeout: Duration,
    /// How long idle connections are kept.
    pub(super) keep_alive: Duration,
    /// For open requests at shutdown.
    pub(super) shutdown_timeout: Duration,
}

/// The settings of servers for browsers.
pub(super) const PAGES: ServerSettings = ServerSettings {
    // Long operations run on other threads.
    workers: 2,
    request_timeout: Duration::from_secs(10),
    // Load balancers usually close idle connections after 60 s, and must do so first: otherwise
    // they may send a request on a closing connection.
    keep_alive: Duration::from_secs(75),
    shutdown_timeout: SHUTDOWN_TIMEOUT,
};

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

/// Serves `routes` on each of the listeners, while the result is polled. They are a trait object,
/// so that the generic code of actix is compiled once for all servers.
pub(super) fn run(
    settings: &ServerSettings,
    listeners: Vec<(TcpListener, Option<WebTls>)>,
    connections: Connections,
    routes: Arc<dyn Fn(&mut ServiceConfig) + Send + Sync>,
) -> std::io::Result<Server> {
    let max = connections.max().div_ceil(settings.workers);
    let mut server = HttpServer::new(move || App::new().configure(&*routes))
        .on_connect(move |io, held| {
            if let Some(connection) = tcp(io).and_then(|it| connections.accept_or_shut_down(it)) {
                // The guard is dropped with the connection.
                held.insert(connection);
            }
        })
        .workers(settings.workers)
        .max_connections(max)
        .client_request_timeout(settings.request_timeout)
        .keep_alive(settings.keep_alive)
        .shutdown_timeout(settings.shutdown_timeout.as_secs())
        .disable_signals();
    for (listener, tls) in listeners {
        server = match tls {
            None => server.listen(listener)?,
            // The default rate is 256: as many unfinished handshakes would block all other clients.
            Some(tls) => server.max_connection_rate(max).listen_rustls_0_23(listener, tls.0)?,
        };
    }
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

/// Matches GET, and HEAD, which many monitoring systems send.
pub(super) fn get_or_head() -> Route {
    web::route().guard(guard::Any(guard::Get()).or(guard::Head()))
}
