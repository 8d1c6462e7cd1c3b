//! Opens gRPC connections to Pachyderm and Muster servers like Pachyderm's own clients: one
//! connection, TLS according to the address, messages up to 20 MiB.

use std::collections::VecDeque;
use std::error::Error as _;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use muster_system::tcp;
use muster_text::pem::{self, PemError};
use parking_lot::Mutex;
use tokio::net::{TcpStream, lookup_host};
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Method, Request, Uri};
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use tower::{ServiceExt as _, service_fn};

use super::address::{Address, DEFAULT_PORT};
use super::client_tls::TrustedRoots;
use super::failover::ProxyAnswer;
use super::outbound;
use super::proxy::{self, Traffic};
use super::server_certificate::ServerVerifier;

/// The maximum size of a message, in both directions.
pub const MESSAGE_BYTES_MAX: usize = 20 << 20;

/// The body of a gRPC request whose message has no fields.
pub(super) const EMPTY_MESSAGE: &str = "\0\0\0\0\0";

pub const DIAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for one address of a host name. The next address is tried earlier, in parallel.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the preferred way, through a proxy or direct, may take before the other is tried as well.
const HEAD_START: Duration = Duration::from_secs(1);
const HTTP_PORT: u16 = 80;

/// The time without data until a ping. It is longer than the 12 seconds for which an agent's poll waits,
/// so idle agents need no pings. pachd allows a ping every 5 seconds.
const PING_INTERVAL: Duration = Duration::from_secs(13);
/// A frozen server is noticed after the interval and this time.
const PING_TIMEOUT: Duration = Duration::from_secs(7);

/// More than the IP addresses that a client of one group uses.
const USED_SOCKETS_MAX: usize = 64;

/// The certificate authorities that are trusted to sign a server's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TrustedCertificates {
    /// The machine's trust store.
    #[default]
    System,
    /// Only these certificates, in PEM.
    Pem(String),
    /// The machine's trust store, and these certificates in PEM.
    SystemAnd(String),
    /// Only a server with the first of these certificates, in PEM, at any address.
    Pinned(String),
}

impl TrustedCertificates {
    /// Trusts only the certificates of a PEM file.
    pub fn read(path: &Path) -> Result<TrustedCertificates, PemError> {
        TrustedCertificates::from_pem(&pem::read(path)?)
    }

    /// Trusts only the certificates in `text`, which is PEM.
    pub fn from_pem(text: &str) -> Result<TrustedCertificates, PemError> {
        pem::certificates_as_pem(text).map(TrustedCertificates::Pem)
    }

    /// Trusts only a server that presents the first certificate of a PEM file.
    pub fn read_pinned(path: &Path) -> Result<TrustedCertificates, PemError> {
        pem::certificates_as_pem(&pem::read(path)?).map(TrustedCertificates::Pinned)
    }

    pub fn verifier(&self) -> Result<ServerVerifier, String> {
        match self {
            TrustedCertificates::System => ServerVerifier::from_system(),
            TrustedCertificates::Pem(pem) => ServerVerifier::from_pem(pem),
            TrustedCertificates::SystemAnd(pem) => TrustedRoots::load(pem.as_bytes())?.verifier(),
            TrustedCertificates::Pinned(pem) => ServerVerifier::pinned(pem),
        }
    }

    /// The certificates besides those of the machine; empty if there are none.
    pub fn pem(&self) -> &str {
        match self {
            TrustedCertificates::System => "",
            TrustedCertificates::Pem(pem)
            | TrustedCertificates::SystemAnd(pem)
            | TrustedCertificates::Pinned(pem) => pem,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("no address is given")]
    NoAddress,
    /// The address or the trusted certificates are invalid.
    #[error("cannot dial {address}: {reason}")]
    InvalidOptions { address: Address, reason: String },
    /// The server's certificate is not trusted; a retry would not help.
    #[error("the certificate of {address} is not trusted: {reason}")]
    Untrusted {
        address: Address,
        kind: TlsFailure,
        /// The error of the TLS library.
        reason: String,
    },
    #[error("connection to {address} timed out: {reason}")]
    TimedOut {
        address: Address,
        /// The error of the last attempt.
        reason: String,
    },
    #[error("no server answers at {address}: {answer}")]
    OnlyProxy { address: Address, answer: ProxyAnswer },
}

/// The failures of a handshake that have different remedies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsFailure {
    /// The server has answered in another protocol.
    NoTls,
    Expired,
    WrongName,
    /// Usually an unknown CA.
    Other,
}

impl TlsFailure {
    fn of(error: &rustls::Error) -> TlsFailure {
        use rustls::CertificateError::{
            Expired, ExpiredContext, NotValidForName, NotValidForNameContext,
        };

        if matches!(
            error,
            rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)
        ) {
            return TlsFailure::NoTls;
        }
        let rustls::Error::InvalidCertificate(error) = error else { return TlsFailure::Other };
        if matches!(error, Expired | ExpiredContext { .. }) {
            return TlsFailure::Expired;
        }
        if matches!(error, NotValidForName | NotValidForNameContext { .. }) {
            return TlsFailure::WrongName;
        }
        TlsFailure::Other
    }
}

impl DialError {
    /// The error of the last attempt.
    pub fn reason(&self) -> String {
        match self {
            DialError::InvalidOptions { reason, .. }
            | DialError::Untrusted { reason, .. }
            | DialError::TimedOut { reason, .. } => reason.clone(),
            DialError::OnlyProxy { answer, .. } => answer.to_string(),
            DialError::NoAddress => self.to_string(),
        }
    }

    /// Whether another attempt would fail in the same way.
    pub(super) fn is_permanent(&self) -> bool {
        !matches!(self, DialError::TimedOut { .. } | DialError::OnlyProxy { .. })
    }
}

/// The reason of a timeout before which no attempt has failed.
pub const NO_RESPONSE: &str = "no response";
/// The reason if a connection without TLS was accepted, but broke at its first request.
pub const CLOSED_PLAINTEXT: &str =
    "the server closed the connection, as it does if it requires grpcs://";

/// The IP addresses to which a client has connected, the most recent last. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct UsedSockets(Arc<Mutex<VecDeque<SocketAddr>>>);

impl UsedSockets {
    /// Sorts used addresses last, so that each connection to a host name tries another one first.
    fn move_to_the_end(&self, sockets: &mut [SocketAddr]) {
        let used = self.0.lock();
        sockets.sort_by_key(|socket| used.iter().rposition(|used| used == socket));
    }

    fn add(&self, socket: SocketAddr) {
        let mut used = self.0.lock();
        if used.len() == USED_SOCKETS_MAX {
            used.pop_front();
        }
        used.push_back(socket);
    }
}

/// Chooses among the IP addresses of a host, and between them and a proxy.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) is_allowed: fn(IpAddr) -> bool,
    pub(super) used: UsedSockets,
    pub(super) prefers_direct: bool,
}

impl Default for Route {
    fn default() -> Route {
        Route { is_allowed: |_| true, used: UsedSockets::default(), prefers_direct: false }
    }
}

/// Connects within `limit` and retries while the server does not listen. Calls `on_failure` with
/// the error of each failed attempt.
pub async fn connect(
    address: &Address,
    roots: &TrustedCertificates,
    limit: Duration,
    on_failure: impl Fn(&str),
) -> Result<Channel, DialError> {
    connect_by(Route::default(), address, roots, limit, on_failure).await
}

/// Like [`connect`], for a server in the same network, such as the pachd of an agent. A proxy is used only
/// if the direct way fails.
pub async fn connect_nearby(
    address: &Address,
    roots: &TrustedCertificates,
    limit: Duration,
) -> Result<Channel, DialError> {
    connect_by(Route { prefers_direct: true, ..Route::default() }, address, roots, limit, |_| ())
        .await
}

/// Like [`connect`], for a replica that got the address in a request. Link-local and cloud metadata
/// addresses are blocked, as for identity providers.
pub async fn connect_outbound(address: &Address, limit: Duration) -> Result<Channel, DialError> {
    let roots = TrustedCertificates::System;
    let route = Route { is_allowed: outbound::is_allowed_address, ..Route::default() };
    connect_by(route, address, &roots, limit, |_| ()).await
}

async fn connect_by(
    route: Route,
    address: &Address,
    roots: &TrustedCertificates,
    limit: Duration,
    on_failure: impl Fn(&str),
) -> Result<Channel, DialError> {
    let mut reason = match proxy_for(address, &route) {
        Some(proxy) => format!(
            "{NO_RESPONSE} through the proxy {}, and no direct connection",
            proxy_name(&proxy)
        ),
        None => NO_RESPONSE.to_owned(),
    };
    let attempts = async {
        let mut pause = Duration::from_millis(100);
        loop {
            match connect_once(address, roots, route.clone()).await {
                Err(error) if !error.is_permanent() => reason = error.reason(),
                result => return result,
            }
            on_failure(&reason);
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(Duration::from_secs(1));
        }
    };

    match tokio::time::timeout(limit, attempts).await {
        Ok(result) => result,
        Err(_) => Err(DialError::TimedOut { address: address.clone(), reason }),
    }
}

/// Boxed, because each crate that awaits an `async fn` compiles it again, here with all of HTTP/2 and TLS.
pub(super) fn connect_once<'a>(
    address: &'a Address,
    roots: &'a TrustedCertificates,
    route: Route,
) -> BoxFuture<'a, Result<Channel, DialError>> {
    Box::pin(connect_directly_or_by_proxy(address, roots, route))
}

/// Uses the proxy of the environment. Many hosts have one that is only meant for the internet, so the
/// direct way is tried as well if the proxy fails or is slow.
async fn connect_directly_or_by_proxy(
    address: &Address,
    roots: &TrustedCertificates,
    route: Route,
) -> Result<Channel, DialError> {
    let endpoint = endpoint(address, roots)?;
    let proxy = proxy_for(address, &route);
    let prefers_direct = route.prefers_direct;
    let connector = service_fn(move |uri| open_tcp(uri, route.clone()));
    let direct = Box::pin(async {
        let attempt = match address {
            Address::Tcp { .. } => endpoint.connect_with_connector(connector).await,
            Address::Unix { .. } => endpoint.connect().await,
        };
        attempt.map_err(|error| dial_error(address, &error))
    });
    let Some(proxy) = proxy else { return direct.await };

    let mut tunnel = Tunnel::new(proxy.uri().clone(), service_fn(open_tcp_to_proxy));
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    let proxied = Box::pin(async {
        let failed = |error| dial_error(address, &error);
        let channel = endpoint.connect_with_connector(tunnel).await.map_err(failed)?;
        // An inspecting proxy also accepts a tunnel that it denies. Without TLS, only a request shows that.
        if !address.is_secured() {
            channel.clone().oneshot(health_request()).await.map_err(failed)?;
        }
        Ok(channel)
    });

    let connected = if prefers_direct {
        first_success(direct, proxied).await.map_err(|(direct, proxied)| (proxied, direct))
    } else {
        first_success(proxied, direct).await
    };
    let proxy = proxy_name(&proxy);
    let errors = match connected {
        Ok(channel) => return Ok(channel),
        Err(errors) => errors,
    };
    match errors {
        // A certificate shows that this way has led to a server.
        (_, error @ DialError::Untrusted { .. }) => Err(error),
        // The certificate of an inspecting proxy must not hide that a nearby server is down.
        (DialError::Untrusted { address, kind, reason }, _) if !prefers_direct => {
            let reason = format!("{reason} (through the proxy {proxy})");
            Err(DialError::Untrusted { address, kind, reason })
        }
        (proxied, direct) => Err(DialError::TimedOut {
            address: address.clone(),
            reason: format!(
                "through the proxy {proxy}: {}; directly: {}",
                proxied.reason(),
                direct.reason()
            ),
        }),
    }
}

fn proxy_name(proxy: &Intercept) -> String {
    let uri = proxy.uri();
    format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(HTTP_PORT))
}

/// Every gRPC server answers it, if only with an error.
fn health_request() -> Request<Body> {
    let mut request = Request::new(Body::new(EMPTY_MESSAGE.to_owned()));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = Uri::from_static("/grpc.health.v1.Health/Check");
    request.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    request
}

/// Starts `second` once `first` has failed, or has had its head start. Returns both errors in this order.
async fn first_success<T, E>(
    mut first: impl Future<Output = Result<T, E>> + Unpin,
    second: impl Future<Output = Result<T, E>> + Unpin,
) -> Result<T, (E, E)> {
    if let Ok(result) = tokio::time::timeout(HEAD_START, &mut first).await {
        return match result {
            Ok(value) => Ok(value),
            Err(first) => second.await.map_err(|second| (first, second)),
        };
    }
    match select(first, second).await {
        Either::Left((Ok(value), _)) | Either::Right((Ok(value), _)) => Ok(value),
        Either::Left((Err(first), second)) => second.await.map_err(|second| (first, second)),
        Either::Right((Err(second), first)) => first.await.map_err(|first| (first, second)),
    }
}

/// As in Go, only a proxy without TLS serves gRPC.
fn proxy_for(address: &Address, route: &Route) -> Option<Intercept> {
    let Address::Tcp { host, port, .. } = address else { return None };
    if host.parse().is_ok_and(|ip| !(route.is_allowed)(ip)) {
        return None;
    }
    let url = proxy::for_host(Traffic::Https, host, *port)?;
    let proxy =
        Matcher::builder().all(url).build_lossy().intercept(&address.uri().parse().ok()?)?;
    (proxy.uri().scheme_str() == Some("http")).then_some(proxy)
}

fn open_tcp_to_proxy(uri: Uri) -> BoxFuture<'static, io::Result<TokioIo<TcpStream>>> {
    Box::pin(async move {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        tcp(host, uri.port_u16().unwrap_or(HTTP_PORT)).await.map(TokioIo::new)
    })
}

fn dial_error(address: &Address, error: &tonic::transport::Error) -> DialError {
    let address = address.clone();
    let reason = root_cause(error);
    if let Some(error) = tls_error(error) {
        DialError::Untrusted { address, kind: TlsFailure::of(error), reason }
    } else if reason == outbound::BLOCKED {
        DialError::InvalidOptions { address, reason }
    } else {
        DialError::TimedOut { address, reason }
    }
}

/// Opens a TCP connection to a host. Tries all addresses of its name, so that an unreachable one
/// does not prevent the connection. Fails with the error of the last address.
pub async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    tcp_by(&Route::default(), host, port).await
}

async fn tcp_by(route: &Route, host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses = lookup_host((host, port)).await?;
    let mut addresses: Vec<SocketAddr> =
        addresses.filter(|it| (route.is_allowed)(it.ip())).collect();
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, outbound::BLOCKED));
    }

    route.used.move_to_the_end(&mut addresses);
    let stream = tcp::connect(&addresses, tcp::NEXT_ADDRESS_AFTER, ADDRESS_TIMEOUT).await?;
    route.used.add(stream.peer_addr()?);
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn open_tcp(uri: Uri, route: Route) -> io::Result<TokioIo<TcpStream>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    tcp_by(&route, host, uri.port_u16().unwrap_or(DEFAULT_PORT)).await.map(TokioIo::new)
}

fn endpoint(address: &Address, roots: &TrustedCertificates) -> Result<Endpoint, DialError> {
    let unusable = |error: tonic::transport::Error| DialError::InvalidOptions {
        address: address.clone(),
        reason: root_cause(&error),
    };
    let mut endpoint = Endpoint::from_shared(address.uri())
        .and_then(|endpoint| endpoint.user_agent(concat!("muster/", env!("CARGO_PKG_VERSION"))))
        .map_err(unusable)?
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true);

    if let Address::Tcp { host, secured: true, .. } = address {
        let tls = ClientTlsConfig::new().domain_name(host);
        let verifier = roots
            .verifier()
            .map_err(|reason| DialError::InvalidOptions { address: address.clone(), reason })?;
        endpoint = endpoint.tls_config_with_verifier(tls, Arc::new(verifier)).map_err(unusable)?;
    }
    Ok(endpoint)
}

/// The innermost error of the chain, which has the specific reason.
pub(super) fn root_cause(error: &impl std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(error) = next {
        text = error.to_string();
        next = error.source();
    }
    text
}

fn tls_error(error: &tonic::transport::Error) -> Option<&rustls::Error> {
    let mut next = error.source();
    while let Some(error) = next {
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        if let Some(found) = inner.and_then(|it| it.downcast_ref()).or(error.downcast_ref()) {
            return Some(found);
        }
        next = error.source();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connecting_is_retried_until_the_timeout() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address: Address = listener.local_addr().unwrap().to_string().parse().unwrap();
        drop(listener);
        let tried = std::cell::Cell::new(0);
        let error =
            connect(&address, &TrustedCertificates::System, Duration::from_secs(1), |reason| {
                tried.set(tried.get() + 1);
                assert!(reason.contains("refused"), "{reason}");
            })
            .await
            .unwrap_err();
        assert!(tried.get() >= 2);
        assert!(matches!(error, DialError::TimedOut { .. }), "{error}");
    }

    #[tokio::test]
    async fn blocked_addresses_get_no_connection_and_no_retry() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address: Address = listener.local_addr().unwrap().to_string().parse().unwrap();
        let (roots, retried) = (TrustedCertificates::System, |_: &str| panic!("retried"));
        let route = Route { is_allowed: |it| !it.is_loopback(), ..Route::default() };
        let connected = connect_by(route, &address, &roots, DIAL_TIMEOUT, retried);
        assert_eq!(connected.await.unwrap_err().reason(), outbound::BLOCKED);
        assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn connections_take_turns_among_the_addresses_of_a_host() {
        let used = UsedSockets::default();
        let ports = [(); 4].map(|()| {
            let mut sockets = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            used.move_to_the_end(&mut sockets);
            used.add(sockets[0]);
            sockets[0].port()
        });
        assert_eq!(ports, [1, 2, 3, 1]);
    }

    #[test]
    fn invalid_pem_is_rejected() {
        let address: Address = "grpcs://localhost:1".parse().unwrap();
        let roots = TrustedCertificates::Pem(
            "-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----".to_owned(),
        );
        assert!(matches!(endpoint(&address, &roots), Err(DialError::InvalidOptions { .. })));
    }
}
