//! Connects the API and the pages to their ports.

use futures::future::{OptionFuture, join};
use muster_actors::context::ServerContext;
use muster_api::{ApiTls, DiagnosticsSource, Listener, Versions};
use muster_base::net::connection_limits::{Connections, Listeners};
use muster_web::{LimitedPages, SharedPort};
use tokio::net::TcpListener;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;

use super::shared_port;

/// The ports for clients.
pub(super) struct ClientPorts {
    pub(super) api: TcpListener,
    /// This and the next are `None` if another process uses the default port.
    pub(super) login: Option<TcpListener>,
    pub(super) identity: Option<TcpListener>,
    /// The identity provider for this replica itself (`localhost_issuer`).
    pub(super) loopback: TcpListener,
    pub(super) shared: Option<TcpListener>,
    pub(super) api_tls: Option<ApiTls>,
    pub(super) shared_tls: Option<ApiTls>,
}

pub(super) struct Servers {
    /// With the shared port.
    pub(super) api: Server,
    pub(super) login: Option<Server>,
    pub(super) provider: Server,
}

/// An essential task that serves listeners.
pub(super) struct Server {
    stop: CancellationToken,
    task: Option<JoinHandle<()>>,
}

impl Server {
    fn start(
        server: &'static ServerContext,
        name: &'static str,
        stop: CancellationToken,
        served: impl Future<Output: Send + 'static> + Send + 'static,
    ) -> Server {
        Server { stop, task: Some(server.supervisor.essential(name, served)) }
    }

    /// Closes the listeners, and waits for the requests in progress. Only the first call waits.
    pub(super) async fn stop(&mut self) -> Result<(), JoinError> {
        self.stop.cancel();
        OptionFuture::from(self.task.take()).await.unwrap_or(Ok(()))
    }
}

pub(super) fn serve(
    server: &'static ServerContext,
    ports: ClientPorts,
    limits: &Listeners,
    diagnostics: DiagnosticsSource,
) -> std::io::Result<Servers> {
    muster_web::init_theme(&server.config.brand, server.config.console);
    let pages_tls = if server.config.plaintext_login { None } else { ports.api_tls.clone() };

    let provider_pages = LimitedPages {
        pages: muster_web::provider::start(server)?,
        connections: limits.identity.clone(),
    };
    let provider =
        serve_provider(server, &provider_pages, ports.loopback, ports.identity, pages_tls.clone());

    // The login pages call the API, and the shared port serves both.
    let stop_api = CancellationToken::new();
    let api_port = Listener {
        tls: ports.api_tls,
        ..plaintext_listener(server, "api", ports.api, &limits.api, Versions::Http2)
    };
    let (local_api, grpc) = muster_api::serve(server, api_port, diagnostics, stop_api.clone());
    let login_pages = LimitedPages {
        pages: muster_web::start(server, local_api.clone())?,
        connections: limits.login.clone(),
    };
    let login = ports.login.map(|tcp| serve_login(server, &login_pages, tcp, pages_tls));

    let mut shared = None;
    if let Some(tcp) = ports.shared {
        let routes =
            SharedPort { server, api: local_api, login: login_pages, provider: provider_pages };
        shared = Some(serve_shared(
            routes,
            tcp,
            ports.shared_tls,
            limits.api.clone(),
            stop_api.clone(),
        )?);
    }
    let api = Server::start(server, "api", stop_api, join(grpc, OptionFuture::from(shared)));
    Ok(Servers { api, login, provider })
}

fn serve_provider(
    server: &'static ServerContext,
    pages: &LimitedPages,
    loopback: TcpListener,
    public: Option<TcpListener>,
    tls: Option<ApiTls>,
) -> Server {
    let stop = CancellationToken::new();
    let loopback = serve_pages(server, "identity", pages, loopback, None, stop.clone());
    let public = public.map(|tcp| serve_pages(server, "identity", pages, tcp, tls, stop.clone()));
    Server::start(server, "identity-provider", stop, join(loopback, OptionFuture::from(public)))
}

fn serve_login(
    server: &'static ServerContext,
    pages: &LimitedPages,
    tcp: TcpListener,
    tls: Option<ApiTls>,
) -> Server {
    let stop = CancellationToken::new();
    let served = serve_pages(server, "login", pages, tcp, tls, stop.clone());
    Server::start(server, "login-pages", stop, served)
}

fn serve_pages(
    server: &ServerContext,
    name: &'static str,
    pages: &LimitedPages,
    tcp: TcpListener,
    tls: Option<ApiTls>,
    stop: CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let handler = pages.pages.handler(tls.is_some());
    let listener = plaintext_listener(server, name, tcp, &pages.connections, Versions::Http1);
    Listener { tls, ..listener }.serve(handler, stop)
}

fn serve_shared(
    routes: SharedPort,
    tcp: TcpListener,
    tls: Option<ApiTls>,
    connections: Connections,
    stop: CancellationToken,
) -> std::io::Result<impl Future<Output = ()>> {
    let server = routes.server;
    let address = tcp.local_addr()?;
    // This port can be closed and opened again, each time with a new listener.
    let listener = move |tcp| Listener {
        tls: tls.clone(),
        without_tls: Some(SharedPort::redirect_to_https(server)),
        ..plaintext_listener(server, "shared", tcp, &connections, Versions::Both)
    };
    Ok(shared_port::serve(&server.replica, tcp, address, listener, routes.handler(), stop))
}

fn plaintext_listener(
    server: &ServerContext,
    name: &'static str,
    tcp: TcpListener,
    connections: &Connections,
    versions: Versions,
) -> Listener {
    Listener {
        name,
        tcp,
        connections: connections.clone(),
        tls: None,
        without_tls: None,
        versions,
        connection_age: server.config.connection_age,
    }
}
