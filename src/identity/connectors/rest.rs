//! JSON over HTTP, for the connectors whose identity provider has a REST API.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use muster_base::net::client_tls::ClientTlsOptions;
use muster_base::net::http_client::{HttpClient, HttpError, read_body};
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Url};
use serde::de::DeserializeOwned;
use serde_json::Value;
use url::form_urlencoded;

use super::ConnectorOptions;
use super::config_object::{ConfigObject, decode_pem};
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};

/// Size of a response: a page of 1,000 groups with all their properties has about 2 MiB.
const BODY_BYTES_MAX: usize = 4 << 20;
/// Characters of an error response in the log.
const LOGGED_CHARS_MAX: usize = 300;

pub(super) const RATE_LIMITED: ConnectorError =
    ConnectorError::Unavailable("its rate limit is exceeded");

/// Follows no redirects, so that credentials reach only the configured host.
#[derive(Clone)]
pub(super) struct RestClient(HttpClient);

impl RestClient {
    /// Reads the TLS settings, under all names that Dex's types have for them: `rootCAs`, `rootCA`
    /// and `rootCAData` add CA certificates, `insecureSkipVerify` and `insecureCA` accept any.
    pub(super) fn new(
        config: &mut ConfigObject<'_>,
        options: &ConnectorOptions,
    ) -> Result<RestClient, ConnectorConfigError> {
        let mut trust = ClientTlsOptions::with_roots(&options.roots);
        for key in ["rootCAs", "rootCA", "rootCAData"] {
            for text in config.strings(key)? {
                let pem = decode_pem(&text).ok_or_else(|| {
                    invalid_setting(format!("{key} must be PEM or base64 of PEM, not a file path"))
                })?;
                let roots = trust.roots.with_pem(&pem);
                trust.roots = roots.map_err(|why| invalid_setting(format!("{key}: {why}")))?;
            }
        }
        for key in ["insecureSkipVerify", "insecureCA"] {
            trust.skip_verify |= config.boolean(key)?.unwrap_or_default();
        }
        HttpClient::new(&trust).map(RestClient).map_err(invalid_setting)
    }

    /// Fails for transport errors, rate limits and server errors. The caller interprets all other
    /// statuses.
    pub(super) async fn send(&self, request: RestRequest) -> Result<RestResponse, ConnectorError> {
        let RestRequest { method, url, headers, body } = request;
        let header_map = request_headers(headers)?;

        let endpoint = format!("{}{}", url.origin().ascii_serialization(), url.path());
        let failed = |error| transport_error(&endpoint, &error);
        let mut received = self.0.send(method, url, header_map, body).await.map_err(failed)?;
        let body = read_body(&mut received, BODY_BYTES_MAX).await.map_err(failed)?;
        let headers = std::mem::take(received.headers_mut());
        let response = RestResponse { status: received.status().as_u16(), headers, body, endpoint };

        let error = match response.status {
            429 => RATE_LIMITED,
            403 if response.has_rate_limit_headers() => RATE_LIMITED,
            408 | 500.. => ConnectorError::Unavailable("it reports a server error"),
            _ => return Ok(response),
        };
        response.log_error();
        Err(error)
    }
}

fn request_headers(headers: Vec<(HeaderName, String)>) -> Result<HeaderMap, ConnectorError> {
    let mut header_map = HeaderMap::new();
    header_map.insert(ACCEPT, HeaderValue::from_static("application/json"));
    for (name, value) in headers {
        let mut value = HeaderValue::try_from(value)
            .map_err(|_| ConnectorError::InvalidResponse("a token has invalid characters"))?;
        value.set_sensitive(true);
        header_map.insert(name, value);
    }
    Ok(header_map)
}

pub(super) struct RestRequest {
    method: Method,
    url: Url,
    headers: Vec<(HeaderName, String)>,
    body: Vec<u8>,
}

impl RestRequest {
    pub(super) fn get(url: Url) -> RestRequest {
        RestRequest { method: Method::GET, url, headers: Vec::new(), body: Vec::new() }
    }

    pub(super) fn post_json(url: Url, body: &Value) -> RestRequest {
        RestRequest::post(url, "application/json", body.to_string())
    }

    pub(super) fn post_form(url: Url, fields: &[(&str, &str)]) -> RestRequest {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        RestRequest::post(url, "application/x-www-form-urlencoded", body)
    }

    fn post(url: Url, content_type: &str, body: String) -> RestRequest {
        let headers = vec![(CONTENT_TYPE, content_type.to_owned())];
        RestRequest { method: Method::POST, url, headers, body: body.into_bytes() }
    }

    /// `name` must be in lower case.
    pub(super) fn header(mut self, name: &'static str, value: &str) -> RestRequest {
        self.headers.push((HeaderName::from_static(name), value.to_owned()));
        self
    }

    pub(super) fn bearer(mut self, token: &str) -> RestRequest {
        self.headers.push((AUTHORIZATION, format!("Bearer {token}")));
        self
    }

    pub(super) fn basic(mut self, user: &str, password: &str) -> RestRequest {
        let credentials = BASE64_STANDARD.encode(format!("{user}:{password}"));
        self.headers.push((AUTHORIZATION, format!("Basic {credentials}")));
        self
    }
}

pub(super) struct RestResponse {
    pub(super) status: u16,
    headers: HeaderMap,
    body: Vec<u8>,
    /// The URL without credentials and query, for messages.
    endpoint: String,
}

impl RestResponse {
    pub(super) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The body of a successful response. Any other status is [`RestResponse::unexpected`].
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, ConnectorError> {
        if !self.is_success() {
            return Err(self.unexpected());
        }
        serde_json::from_slice(&self.body).map_err(|error| {
            // The text of the error may quote a token.
            let endpoint = &self.endpoint;
            let column = error.column();
            tracing::warn!(endpoint, column, "unexpected JSON from the identity provider");
            ConnectorError::InvalidResponse("not the expected JSON: check the connector's URLs")
        })
    }

    /// The body with any status, for the details of errors. Null if it is not JSON.
    pub(super) fn value(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// The error for a status that the caller has no meaning for. Logs the start of the body.
    pub(super) fn unexpected(&self) -> ConnectorError {
        self.log_error();
        let remedy = match self.status {
            301..=308 => "redirects are not followed, so configure the final URL",
            401 => "check the connector's credentials",
            403 => "check the permissions at the identity provider",
            _ => "check the connector's URLs",
        };
        let endpoint = &self.endpoint;
        let status = self.status;
        ConnectorError::InvalidConfig(format!("{endpoint} returned HTTP status {status}: {remedy}"))
    }

    /// GitHub reports its rate limits with status 403 and one of these headers.
    fn has_rate_limit_headers(&self) -> bool {
        self.header("x-ratelimit-remaining") == Some("0") || self.header("retry-after").is_some()
    }

    fn log_error(&self) {
        let body = if self.is_success() { &[] } else { self.body.as_slice() };
        let body: String = String::from_utf8_lossy(body).chars().take(LOGGED_CHARS_MAX).collect();
        let endpoint = &self.endpoint;
        let status = self.status;
        tracing::warn!(endpoint, status, body, "identity provider returned an error");
    }
}

/// An HTTP or HTTPS URL. `default` is used if the setting is absent; if it is empty, the setting is
/// required.
pub(super) fn url_setting(
    config: &mut ConfigObject<'_>,
    key: &str,
    default: &str,
) -> Result<Url, ConnectorConfigError> {
    parse_url(&config.string_or(key, default)?)
        .ok_or_else(|| invalid_setting(format!("{key} must be an http or https URL")))
}

/// None unless the scheme is HTTP or HTTPS.
pub(super) fn parse_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

/// Appends path segments and query parameters to `base`. Both are escaped, so they may be a user's
/// text. The segments `.` and `..` are left out.
pub(super) fn endpoint(base: &Url, segments: &[&str], query: &[(&str, &str)]) -> Url {
    let mut url = base.clone();
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    if !query.is_empty() {
        url.query_pairs_mut().extend_pairs(query);
    }
    url
}

fn transport_error(endpoint: &str, error: &HttpError) -> ConnectorError {
    tracing::warn!(endpoint, ?error, "request to the identity provider failed");
    match error {
        HttpError::UntrustedCertificate(_) => {
            ConnectorError::InvalidConfig(format!("{error}: set rootCAs"))
        }
        HttpError::LinkLocal | HttpError::InvalidUrl => {
            ConnectorError::InvalidConfig(error.to_string())
        }
        HttpError::TooLarge => ConnectorError::InvalidResponse("the response is too large"),
        HttpError::Proxy { .. } => ConnectorError::PROXY_FAILED,
        HttpError::Timeout => ConnectorError::Unavailable("timed out"),
        HttpError::ConnectionFailed(_) | HttpError::Status(_) => {
            ConnectorError::Unavailable("connection failed")
        }
    }
}
