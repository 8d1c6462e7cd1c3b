//! HTTP client for URLs that administrators configure: without redirects, with limits on time and
//! size, and without access to link-local and cloud metadata addresses.

use futures::future::BoxFuture;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::HeaderMap;
use reqwest::redirect::Policy;
use reqwest::{Method, Response, StatusCode, Url};

use super::client_tls::ClientTlsOptions;
use super::dial::root_cause;
use super::outbound::{HttpResolver, certificate_error, is_allowed_address};
use super::proxy;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For the whole request with its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A balancer can lose all idle connections without closing them, and each would then fail one request. With
/// this limit, the others are gone when the first request has timed out.
pub const POOL_IDLE_TIMEOUT: Duration = REQUEST_TIMEOUT;

#[derive(Clone, Debug, thiserror::Error)]
pub enum HttpError {
    #[error("connection failed")]
    ConnectionFailed(#[source] Arc<reqwest::Error>),
    #[error("connection through the proxy {proxy} failed: {reason}")]
    Proxy { proxy: String, reason: String },
    #[error("link-local addresses are blocked")]
    LinkLocal,
    #[error("timed out")]
    Timeout,
    #[error("response too large")]
    TooLarge,
    #[error("HTTP status {0}")]
    Status(u16),
    /// The server certificate is invalid, or its CA is not trusted.
    #[error("the server certificate is not trusted: {0}")]
    UntrustedCertificate(String),
    #[error("invalid URL")]
    InvalidUrl,
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct HttpClient {
    http: reqwest::Client,
    resolver: HttpResolver,
    timeout: Duration,
    uses_proxies: bool,
}

impl HttpClient {
    /// A client that uses the proxies of the environment.
    pub fn new(tls: &ClientTlsOptions) -> Result<HttpClient, String> {
        let builder = reqwest::Client::builder().proxy(proxy::for_http_client());
        Ok(HttpClient { uses_proxies: true, ..HttpClient::build(tls, builder)? })
    }

    pub fn without_proxy(tls: &ClientTlsOptions) -> Result<HttpClient, String> {
        HttpClient::build(tls, reqwest::Client::builder().no_proxy())
    }

    fn build(
        tls: &ClientTlsOptions,
        builder: reqwest::ClientBuilder,
    ) -> Result<HttpClient, String> {
        let resolver = HttpResolver::default();
        let http = builder
            .tls_backend_preconfigured(tls.client_config()?)
            .redirect(Policy::none())
            .referer(false)
            .dns_resolver(resolver.clone())
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(POOL_IDLE_TIMEOUT)
            .user_agent(concat!("muster/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| error.to_string())?;
        Ok(HttpClient { http, resolver, timeout: REQUEST_TIMEOUT, uses_proxies: false })
    }

    /// Replaces the limit for a whole request with its response.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> HttpClient {
        HttpClient { timeout, ..self }
    }

    /// Sends a request and returns the response without its body, whatever its status is.
    pub fn send(
        &self,
        method: Method,
        url: Url,
        headers: HeaderMap,
        body: Vec<u8>,
    ) -> BoxFuture<'_, Result<Response, HttpError>> {
        // Boxed, so that only this crate compiles the request.
        Box::pin(self.send_checked(method, url, headers, body))
    }

    async fn send_checked(
        &self,
        method: Method,
        url: Url,
        headers: HeaderMap,
        body: Vec<u8>,
    ) -> Result<Response, HttpError> {
        check_address(&url)?;
        if let (Some(host), Some(port)) = (url.domain(), url.port_or_known_default()) {
            self.resolver.set_port(host, port);
        }
        let proxy = if self.uses_proxies { proxy::name_for_url(&url) } else { None };
        let request = self.http.request(method, url).headers(headers).body(body);
        let sent = request.timeout(self.timeout).send().await;

        let Some(proxy) = proxy else { return sent.map_err(request_error) };
        match sent {
            Ok(response) if response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                Err(HttpError::Proxy { proxy, reason: response.status().to_string() })
            }
            Ok(response) => Ok(response),
            Err(error) => Err(proxied_error(error, proxy)),
        }
    }
}

/// Rejects URLs with a blocked IP address. The resolver blocks host names that resolve to one.
pub fn check_address(url: &Url) -> Result<(), HttpError> {
    // The parser of URLs also recognizes addresses in other notations.
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    match host.parse::<IpAddr>() {
        Ok(address) if !is_allowed_address(address) => Err(HttpError::LinkLocal),
        _ => Ok(()),
    }
}

/// Reads the body of a response, up to `bytes_max`.
pub async fn read_body(response: &mut Response, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(request_error)? {
        if body.len() + chunk.len() > bytes_max {
            return Err(HttpError::TooLarge);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

fn proxied_error(error: reqwest::Error, proxy: String) -> HttpError {
    match certificate_error(&error) {
        Some(reason) => {
            HttpError::UntrustedCertificate(format!("{reason} (through the proxy {proxy})"))
        }
        None => HttpError::Proxy { proxy, reason: root_cause(&error.without_url()) },
    }
}

fn request_error(error: reqwest::Error) -> HttpError {
    if error.is_timeout() {
        HttpError::Timeout
    } else if let Some(reason) = certificate_error(&error) {
        HttpError::UntrustedCertificate(reason)
    } else {
        // The URL may contain secrets.
        HttpError::ConnectionFailed(Arc::new(error.without_url()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_local_addresses_are_blocked_in_any_notation() {
        let check = |host: &str| check_address(&format!("http://{host}/latest").parse().unwrap());
        for host in ["169.254.169.254", "0xa9fea9fe", "[fe80::1]", "[::ffff:169.254.169.254]"] {
            let result = check(host);
            assert!(matches!(result, Err(HttpError::LinkLocal)), "{host}: {result:?}");
        }
        for host in ["127.0.0.1", "[::1]", "id.example"] {
            assert!(check(host).is_ok(), "{host}");
        }
    }

    /// Answers each request after a pause, so that simultaneous ones need separate connections.
    async fn serve(listener: tokio::net::TcpListener) {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                while let Ok(1..) = stream.read(&mut [0; 1024]).await {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    drop(stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await);
                }
            });
        }
    }

    #[tokio::test]
    async fn a_pool_of_silent_connections_fails_only_one_request() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = muster_test_relay::Relay::start(listener.local_addr().unwrap()).unwrap();
        tokio::spawn(serve(listener));
        let roots = crate::net::client_tls::TrustedRoots::from_pem(b"").unwrap();
        let client = HttpClient::without_proxy(&ClientTlsOptions::with_roots(&roots)).unwrap();
        let url: Url = format!("http://{}/", relay.address()).parse().unwrap();
        let get = || client.send(Method::GET, url.clone(), HeaderMap::new(), Vec::new());

        futures::future::try_join_all([get(), get(), get()]).await.unwrap();
        assert_eq!(relay.accepted(), 3);
        // The connections return to the pool in tasks of their own.
        tokio::time::sleep(Duration::from_millis(100)).await;
        relay.silence();
        assert!(matches!(get().await, Err(HttpError::Timeout)));
        get().await.unwrap();
    }
}
