//! Keeps other websites from using the console and the JSON API through a visitor's browser:
//! the defence against CSRF and DNS rebinding. Forms also have a token, see
//! `console/request_context.rs`.

use actix_web::HttpRequest;
use actix_web::http::Method;
use actix_web::http::header::{HOST, X_FORWARDED_FOR, X_FORWARDED_HOST};
use muster_actors::context::ServerContext;
use muster_base::net::address::Address;
use tonic::codegen::http::{HeaderMap, HeaderValue};
use url::{Host, Url};

const OTHER_ORIGIN: &str = "This request comes from another website, so nothing was done. If \
    Muster is behind a proxy, set --console-url to the address that the browser shows.";
const UNKNOWN_HOST: &str = "While auth is off, Muster does not serve browsers under this host \
    name. Use an IP address or localhost, set --console-url to this address, or activate auth.";

/// # Errors
/// What happened and what to do, for a response with the status 403.
pub(super) fn check(server: &ServerContext, request: &HttpRequest) -> Result<(), &'static str> {
    let site = Site {
        console_url: server.config.console_url.as_deref(),
        own_addresses: &server.config.own_addresses,
        is_auth_on: server.reader.with_local(|state| state.auth().is_on()),
    };
    site.check(request)
}

/// The `x-forwarded-for` headers of a request, as metadata for the API.
pub(super) fn forwarded(request: &HttpRequest) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    let values = request.headers().get_all(X_FORWARDED_FOR);
    for value in values.filter_map(|it| HeaderValue::from_bytes(it.as_bytes()).ok()) {
        metadata.append("x-forwarded-for", value);
    }
    metadata
}

struct Site<'a> {
    console_url: Option<&'a str>,
    own_addresses: &'a [String],
    is_auth_on: bool,
}

impl Site<'_> {
    fn check(&self, request: &HttpRequest) -> Result<(), &'static str> {
        let header = |name| request.headers().get(name).map(|it| it.to_str().unwrap_or_default());
        let origin = header("origin");
        let fetch_site = header("sec-fetch-site");
        // Browsers send `Origin` with every POST.
        if request.method() == Method::POST && origin.is_none() && fetch_site.is_none() {
            return Ok(());
        }
        // A website that points its own name at this server (DNS rebinding) has the same origin.
        // With auth on, it lacks the visitor's cookie.
        if !self.is_auth_on && !hosts(request).all(|host| self.is_own(host)) {
            return Err(UNKNOWN_HOST);
        }
        // Browsers send `Sec-Fetch-Site` only with HTTPS and to localhost.
        let is_same = match (fetch_site, origin) {
            (_, Some(origin)) if Some(origin) == self.console_url => true,
            (Some(site), _) => ["same-origin", "none"].contains(&site),
            (None, Some(origin)) => hosts(request).any(|host| is_origin_of(origin, host)),
            (None, None) => true,
        };
        if is_same || request.method().is_safe() { Ok(()) } else { Err(OTHER_ORIGIN) }
    }

    /// Whether no stranger controls the name in `HOST[:PORT]`.
    fn is_own(&self, authority: &str) -> bool {
        let Ok(url) = Url::parse(&format!("http://{authority}")) else { return false };
        let Some(Host::Domain(name)) = url.host() else { return true };
        let is_name =
            |own: &str| own.trim_end_matches('.').eq_ignore_ascii_case(name.trim_end_matches('.'));
        let mut configured = self.own_addresses.iter().map(String::as_str).chain(self.console_url);
        is_name("localhost")
            || configured
                .any(|it| matches!(it.parse(), Ok(Address::Tcp { host, .. }) if is_name(&host)))
    }
}

/// The `HOST[:PORT]` of a request, and those that proxies have replaced. Another origin cannot add
/// to them, because that needs CORS.
fn hosts(request: &HttpRequest) -> impl Iterator<Item = &str> {
    let headers = request.headers();
    let values = headers.get_all(HOST).chain(headers.get_all(X_FORWARDED_HOST));
    let values = values.flat_map(|it| it.to_str().unwrap_or_default().split(','));
    values.map(str::trim)
}

/// The scheme is not compared, because a proxy may have ended TLS.
fn is_origin_of(origin: &str, authority: &str) -> bool {
    let Ok(origin) = Url::parse(origin) else { return false };
    let own = Url::parse(&format!("{}://{authority}", origin.scheme()));
    own.is_ok_and(|own| own.origin() == origin.origin())
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    /// `line` is the method, the URI, and headers as `NAME=VALUE`.
    fn check(is_auth_on: bool, line: &str) -> Result<(), &'static str> {
        let mut words = line.split(' ');
        let mut request = TestRequest::default()
            .method(words.next().unwrap().parse().unwrap())
            .uri(words.next().unwrap());
        for header in words {
            request = request.append_header(header.split_once('=').unwrap());
        }
        let own_addresses = &["grpcs://Own.example:31650".to_owned()];
        let site = Site { console_url: Some("https://console.example"), own_addresses, is_auth_on };
        site.check(&request.to_http_request())
    }

    #[test]
    fn only_the_own_origin_may_change_something() {
        for line in [
            "POST / host=a",
            "POST / host=a:1 origin=http://a:1",
            "POST / host=A:443 origin=https://a",
            "POST / host=[::1]:1 origin=http://[::1]:1",
            "POST / host=backend origin=https://console.example",
            "POST / host=backend x-forwarded-host=a:1,b origin=http://a:1",
            "POST / host=backend origin=null sec-fetch-site=same-origin",
            "GET / host=a origin=http://b sec-fetch-site=cross-site",
        ] {
            assert_eq!(check(true, line), Ok(()), "{line}");
        }
        for line in [
            "POST / host=a origin=http://b",
            "DELETE / host=a origin=http://b",
            "POST / host=a:1 origin=http://a:2",
            "POST / host=a origin=http://a:2",
            "POST / host=a origin=null",
            "POST / host=a origin=http://console.example",
            "POST / host=a origin=http://a sec-fetch-site=cross-site",
            "POST / host=a sec-fetch-site=same-site",
        ] {
            assert_eq!(check(true, line), Err(OTHER_ORIGIN), "{line}");
        }
    }

    #[test]
    fn while_auth_is_off_browsers_need_a_known_host() {
        for line in [
            "GET / host=localhost:1",
            "GET / host=192.0.2.1",
            "GET / host=[::1]:1",
            "GET / host=own.example.:31657",
            "GET / host=127.0.0.1 x-forwarded-host=console.example",
            "POST / host=other.example",
        ] {
            assert_eq!(check(false, line), Ok(()), "{line}");
        }
        for line in [
            "GET / host=other.example",
            "GET / host=localhost.other.example",
            "GET / host=127.0.0.1.other.example",
            "GET / host=other.example x-forwarded-host=localhost",
            "GET / host=127.0.0.1 x-forwarded-host=other.example",
            "POST / host=other.example origin=http://other.example",
            "POST / host=other.example sec-fetch-site=same-origin",
        ] {
            assert_eq!(
                (check(false, line), check(true, line)),
                (Err(UNKNOWN_HOST), Ok(())),
                "{line}"
            );
        }
    }
}
