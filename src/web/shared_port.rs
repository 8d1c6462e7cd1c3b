//! The routes of the port that gRPC and the pages share. They are chosen for each request, because a
//! proxy sends all kinds of requests over one connection.

use std::future::ready;
use std::sync::Arc;

use futures::FutureExt as _;
use muster_actors::context::ServerContext;
use muster_actors::context::local_api::{Handler, LocalApi, ResponseFuture};
use muster_base::net::connection_limits::Connections;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::{ACCEPT, CONTENT_TYPE, HOST, LOCATION, ORIGIN, RETRY_AFTER};
use tonic::codegen::http::uri::Authority;
use tonic::codegen::http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use tonic::transport::server::TcpConnectInfo;

use super::workers::{Pages, plain_text};
use super::{callback, console, json_api};

/// The health check for load balancers that cannot use another port.
const READY_PATH: &str = "/readyz";

pub struct SharedPort {
    pub server: &'static ServerContext,
    pub api: LocalApi,
    pub login: LimitedPages,
    pub provider: LimitedPages,
}

/// Pages with the connection limit of their separate port. Each request counts as a connection,
/// because one HTTP/2 connection can have a thousand requests.
pub struct LimitedPages {
    pub pages: Pages,
    pub connections: Connections,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    Grpc,
    Ready,
    /// A browser that asks for `/`.
    Home,
    Login,
    /// The path of the issuer may be anything, and may change.
    Provider,
}

impl SharedPort {
    pub fn handler(self) -> Handler {
        Arc::new(move |request| self.respond(request))
    }

    /// For plaintext requests to a port with TLS.
    pub fn redirect_to_https(server: &'static ServerContext) -> Handler {
        Arc::new(move |request| {
            immediately(match route(&request) {
                Route::Grpc => grpc_error("this port needs TLS: use an address with grpcs://"),
                Route::Ready => readiness(server, &request),
                Route::Home | Route::Login | Route::Provider => match https_url(&request) {
                    Some(url) => redirect(StatusCode::PERMANENT_REDIRECT, url),
                    None => bodiless(StatusCode::BAD_REQUEST),
                },
            })
        })
    }

    fn respond(&self, request: Request<Body>) -> ResponseFuture {
        let route = route(&request);
        if route != Route::Ready
            && let Some(authority) = authority(&request)
        {
            self.server.replica.note_request_for(authority.host().trim_matches(['[', ']']));
        }

        let LimitedPages { pages, connections } = match route {
            Route::Grpc if request.version() == Version::HTTP_2 => {
                return self.api.call_from_shared_port(request);
            }
            Route::Grpc => {
                return immediately(grpc_error(
                    "gRPC needs HTTP/2, but the request arrived with HTTP/1.1: configure the proxy \
                     in front of Muster to use HTTP/2",
                ));
            }
            Route::Ready => return immediately(readiness(self.server, &request)),
            Route::Home if self.server.config.console => {
                let console = HeaderValue::from_static(console::PREFIX);
                return immediately(redirect(StatusCode::FOUND, console));
            }
            Route::Login => &self.login,
            Route::Home | Route::Provider => &self.provider,
        };

        let peer = request.extensions().get().and_then(TcpConnectInfo::remote_addr);
        let Some(counted) = connections.accept(peer.map(|peer| peer.ip())) else {
            let mut response = text(&request, StatusCode::SERVICE_UNAVAILABLE, "server busy\n");
            response.headers_mut().insert(RETRY_AFTER, 1.into());
            return immediately(response);
        };
        pages.respond(request, self.server.config.shared_tls.is_some(), Some(counted))
    }
}

fn route<B>(request: &Request<B>) -> Route {
    let header = |name| request.headers().get(name).map_or(&[][..], HeaderValue::as_bytes);
    let grpc_suffix = header(CONTENT_TYPE).strip_prefix(b"application/grpc");
    let is_grpc = matches!(grpc_suffix, Some([] | [b'+' | b';', ..]));
    // Browsers send `Origin` with every POST. A website that points its name at this server must
    // not reach gRPC, which does not check the host.
    if is_grpc && request.method() == Method::POST && !request.headers().contains_key(ORIGIN) {
        return Route::Grpc;
    }

    let path = request.uri().path();
    let is_below =
        |prefix| path.strip_prefix(prefix).is_some_and(|it| it.is_empty() || it.starts_with('/'));
    match path {
        READY_PATH => Route::Ready,
        "/" if header(ACCEPT).starts_with(b"text/html") => Route::Home,
        _ if [callback::PATH, console::PREFIX, json_api::PREFIX].into_iter().any(is_below) => {
            Route::Login
        }
        _ => Route::Provider,
    }
}

/// The response omits the reason, because anyone can ask.
fn readiness(server: &ServerContext, request: &Request<Body>) -> Response<Body> {
    match server.replica.readiness_failure() {
        None => text(request, StatusCode::OK, "ok\n"),
        Some(_) => text(request, StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
    }
}

fn authority<B>(request: &Request<B>) -> Option<Authority> {
    let from_header = || Authority::try_from(request.headers().get(HOST)?.as_bytes()).ok();
    request.uri().authority().cloned().or_else(from_header)
}

/// The port stays, as it has TLS too. Only port 80 becomes 443.
fn https_url<B>(request: &Request<B>) -> Option<HeaderValue> {
    let authority = authority(request)?;
    let port = authority.port_u16().filter(|port| *port != 80);
    let port = port.map_or_default(|port| format!(":{port}"));
    let path = request.uri().path_and_query().filter(|it| it.path().starts_with('/'))?;
    format!("https://{}{port}{path}", authority.host()).parse().ok()
}

fn redirect(status: StatusCode, location: HeaderValue) -> Response<Body> {
    let mut response = bodiless(status);
    response.headers_mut().insert(LOCATION, location);
    response
}

fn text(request: &Request<Body>, status: StatusCode, text: &'static str) -> Response<Body> {
    if request.method() == Method::HEAD { bodiless(status) } else { plain_text(status, text) }
}

fn bodiless(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// The response has the code that gRPC uses for a failure of the transport.
fn grpc_error(message: &str) -> Response<Body> {
    Status::unavailable(message).into_http()
}

fn immediately(response: Response<Body>) -> ResponseFuture {
    ready(Ok(response)).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `line` is the method, the URI, and headers as `NAME=VALUE`.
    fn request(line: &str) -> Request<()> {
        let mut words = line.split(' ');
        let request = Request::builder().method(words.next().unwrap()).uri(words.next().unwrap());
        let headers = words.map(|header| header.split_once('=').unwrap());
        headers.fold(request, |it, (name, value)| it.header(name, value)).body(()).unwrap()
    }

    #[test]
    fn requests_are_routed_by_content_type_and_path() {
        for (line, expected) in [
            ("POST /a.API/B content-type=application/grpc", Route::Grpc),
            ("POST /api/B content-type=application/grpc+proto", Route::Grpc),
            ("POST /a.API/B content-type=application/grpc-web", Route::Provider),
            ("POST /a.API/B content-type=application/grpc origin=http://a", Route::Provider),
            ("GET /a.API/B content-type=application/grpc", Route::Provider),
            ("POST /api/a.API/B content-type=application/json", Route::Login),
            ("GET /console", Route::Login),
            ("GET /authorization-code/callback?code=c", Route::Login),
            ("GET /consoles", Route::Provider),
            ("GET /dex/callback", Route::Provider),
            ("GET /metrics", Route::Provider),
            ("GET /readyz", Route::Ready),
            ("GET / accept=text/html,*/*", Route::Home),
            ("GET / accept=*/*", Route::Provider),
        ] {
            assert_eq!(route(&request(line)), expected, "{line}");
        }
    }

    #[test]
    fn a_redirect_keeps_the_host_and_every_port_but_80() {
        for (line, expected) in [
            ("GET /a?b=c host=h", Some("https://h/a?b=c")),
            ("GET / host=h:80", Some("https://h/")),
            ("GET / host=[::1]:8443", Some("https://[::1]:8443/")),
            ("GET http://h:1/a", Some("https://h:1/a")),
            ("GET / host=user@h", Some("https://h/")),
            ("GET / host=h/other", None),
            ("OPTIONS * host=h", None),
            ("GET /", None),
        ] {
            let url = https_url(&request(line));
            assert_eq!(url.as_ref().map(|it| it.to_str().unwrap()), expected, "{line}");
        }
    }
}
