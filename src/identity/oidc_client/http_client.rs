//! HTTP clients for requests to an issuer.

use std::future::Future;
use std::pin::Pin;

use muster_base::net::client_tls::ClientTlsOptions;
use muster_base::net::http_client::{HttpClient, HttpError, read_body};
use openidconnect::http::StatusCode;
use openidconnect::http::header::CONTENT_TYPE;
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse};
use url::Url;

/// Size of a response: discovery documents and key sets have a few KiB.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Statuses other than 5xx for which a retry may succeed.
const RETRYABLE_STATUSES: [StatusCode; 2] =
    [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];

/// HTTP client for one issuer.
#[derive(Clone, Debug)]
pub(super) struct IssuerClient {
    http: HttpClient,
    /// Requests to the host of the first URL go to the second one.
    rewrite: Option<(Url, Url)>,
}

/// HTTP clients with the same TLS settings.
#[derive(Clone, Debug)]
pub(super) struct HttpClients {
    external: HttpClient,
    /// Uses no proxy.
    direct: HttpClient,
}

impl HttpClients {
    pub(super) fn new(trust: &ClientTlsOptions) -> Result<HttpClients, String> {
        Ok(HttpClients {
            external: HttpClient::new(trust)?,
            direct: HttpClient::without_proxy(trust)?,
        })
    }

    /// The client for an issuer. With `own`, its requests go to that URL instead.
    pub(super) fn for_issuer(&self, issuer: &Url, own: Option<&Url>) -> IssuerClient {
        match own {
            None => IssuerClient { http: self.external.clone(), rewrite: None },
            Some(own) => {
                let detour = Some((issuer.clone(), own.clone()));
                IssuerClient { http: self.direct.clone(), rewrite: detour }
            }
        }
    }
}

impl IssuerClient {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let url = Url::parse(&parts.uri.to_string()).map_err(|_| HttpError::InvalidUrl)?;
        let url = self.rewrite_url(url);
        let mut response = self.http.send(parts.method, url, parts.headers, body).await?;
        if response.status().is_server_error() || RETRYABLE_STATUSES.contains(&response.status()) {
            return Err(HttpError::Status(response.status().as_u16()));
        }
        let mut result = HttpResponse::new(read_body(&mut response, BODY_BYTES_MAX).await?);
        *result.status_mut() = response.status();
        std::mem::swap(result.headers_mut(), response.headers_mut());
        // Some providers send a wrong content type, and the library would check it.
        result.headers_mut().remove(CONTENT_TYPE);
        Ok(result)
    }

    fn rewrite_url(&self, mut url: Url) -> Url {
        if let Some((issuer, own)) = &self.rewrite
            && url.host_str() == issuer.host_str()
        {
            let result = url
                .set_scheme(own.scheme())
                .and_then(|()| url.set_host(own.host_str()).map_err(drop))
                .and_then(|()| url.set_port(own.port()));
            if result.is_err() {
                tracing::warn!("cannot redirect issuer requests to this server");
            }
        }
        url
    }
}

impl<'c> AsyncHttpClient<'c> for IssuerClient {
    type Error = HttpError;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'c>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(self.send(request))
    }
}

#[cfg(test)]
mod tests {
    use muster_base::net::client_tls::TrustedRoots;

    use super::*;

    fn url(text: &str) -> Url {
        Url::parse(text).unwrap()
    }

    #[test]
    fn only_requests_to_the_issuer_host_are_rewritten() {
        let clients =
            HttpClients::new(&ClientTlsOptions::with_roots(&TrustedRoots::load(&[]).unwrap()))
                .unwrap();
        let own = url("http://localhost:1658");
        let fetch = clients.for_issuer(&url("https://muster.example:8443/dex"), Some(&own));
        let taken = fetch.rewrite_url(url("https://muster.example:8443/dex/keys?a=b"));
        assert_eq!(taken.as_str(), "http://localhost:1658/dex/keys?a=b");
        assert_eq!(fetch.rewrite_url(url("https://else/keys")).as_str(), "https://else/keys");
        let plain = clients.for_issuer(&url("https://muster.example"), None);
        assert_eq!(plain.rewrite_url(url("https://muster.example/x")).path(), "/x");
    }
}
