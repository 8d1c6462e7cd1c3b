//! Connects the API and the pages to their ports.

use futures::future::{OptionFuture, join};
use muster_actors::context::ServerContext;
use muster_api::{ApiTls, DiagnosticsSource, Listener, Versions};
use muster_base::net::connection_limits::{Connections, Listeners};
use muster_web::{LimitedPages, Pages, SharedPort};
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
    let ServerContext { config, supervisor, .. } = server;
    let listener = move |name, tcp, connections: &Connections, tls, versions| Listener {
        name,
        tcp,
        connections: connections.clone(),
        tls,
        without_tls: None,
        versions,
        connection_age: config.connection_age,
    };
    let pages_tls = if config.plaintext_login { None } else { ports.api_tls.clone() };
    let serve_pages = |pages: &Pages, name, tcp, limit, tls: Option<ApiTls>, stop: &_| {
        let handler = pages.handler(tls.is_some());
        let stop = CancellationToken::clone(stop);
        listener(name, tcp, limit, tls, Versions::Http1).serve(handler, stop)
    };
    muster_web::set_brand(&config.brand);

    let stop = CancellationToken::new();
    let provider_pages = muster_web::provider::start(server)?;
    let serve_provider =
        |tcp, tls| serve_pages(&provider_pages, "identity", tcp, &limits.identity, tls, &stop);
    let public = ports.identity.map(|tcp| serve_provider(tcp, pages_tls.clone()));
    let served = join(serve_provider(ports.loopback, None), OptionFuture::from(public));
    let provider = Server { stop, task: Some(supervisor.essential("identity-provider", served)) };

    let stop = CancellationToken::new();
    let grpc = listener("api", ports.api, &limits.api, ports.api_tls, Versions::Http2);
    let (local_api, grpc) = muster_api::serve(server, grpc, diagnostics, stop.clone());
    let login_pages = muster_web::start(server, local_api.clone())?;
    let shared_address = ports.shared.as_ref().map(TcpListener::local_addr).transpose()?;
    let shared = ports.shared.zip(shared_address).map(|(tcp, address)| {
        let routes = SharedPort {
            server,
            api: local_api,
            login: LimitedPages { pages: login_pages.clone(), connections: limits.login.clone() },
            provider: LimitedPages { pages: provider_pages, connections: limits.identity.clone() },
        };
        let connections = limits.api.clone();
        let tls = ports.shared_tls;
        let shared = move |tcp| Listener {
            without_tls: Some(SharedPort::redirect_to_https(server)),
            ..listener("shared", tcp, &connections, tls.clone(), Versions::Both)
        };
        shared_port::serve(&server.replica, tcp, address, shared, routes.handler(), stop.clone())
    });
    let served = join(grpc, OptionFuture::from(shared));
    let api = Server { stop, task: Some(supervisor.essential("api", served)) };

    let login = ports.login.map(|tcp| {
        let stop = CancellationToken::new();
        let served = serve_pages(&login_pages, "login", tcp, &limits.login, pages_tls, &stop);
        Server { stop, task: Some(supervisor.essential("login-pages", served)) }
    });
    Ok(Servers { api, login, provider })
}
