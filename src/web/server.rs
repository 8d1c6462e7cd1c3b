//! What all pages need to know about a request: its client and its scheme.

use std::net::IpAddr;
use std::time::Duration;

use actix_web::http::header::{HeaderValue, X_FORWARDED_FOR, X_FORWARDED_PROTO};
use actix_web::{HttpMessage as _, HttpRequest, Route, guard, web};
use muster_base::net::rate_limits::forwarded_for;

/// For open requests of browsers at shutdown.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// For receiving the body of a form.
pub(super) const FORM_TIMEOUT: Duration = Duration::from_secs(10);

/// The extension of a request whose connection has TLS.
pub(super) struct Encrypted;

/// The peer address of a request and the entries of its `X-Forwarded-For` headers.
pub(super) fn client_addresses(request: &HttpRequest) -> (Option<IpAddr>, Vec<&str>) {
    let lines = request.headers().get_all(X_FORWARDED_FOR).map(HeaderValue::as_bytes);
    (request.peer_addr().map(|peer| peer.ip()), forwarded_for(lines))
}

/// Whether the client uses TLS, with this server or with a proxy. The proxy need not be trusted: a
/// client that lies changes only its own cookies.
pub(super) fn is_https(request: &HttpRequest) -> bool {
    // It comes first, because most proxies pass on the `Forwarded` header of their client.
    if let Some(schemes) = request.headers().get(X_FORWARDED_PROTO) {
        return schemes.as_bytes().to_ascii_lowercase().starts_with(b"https");
    }
    let has_tls = request.extensions().contains::<Encrypted>();
    has_tls || request.connection_info().scheme() == "https"
}

/// Matches GET, and HEAD, which many monitoring systems send.
pub(super) fn get_or_head() -> Route {
    web::route().guard(guard::Any(guard::Get()).or(guard::Head()))
}
