//! The HTTP client of all clouds, with Muster's TLS settings. It limits the time without progress
//! instead of the time of a request, so a large backup may be slow and a silent server fails soon.

use std::error::Error as _;
use std::iter;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use muster_base::net::client_tls::{ClientTlsOptions, TrustedRoots};
use muster_base::net::outbound::certificate_error;
use muster_system::saturating_cast;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::redirect::Policy;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::variables::Variables;
use super::{Cloud, listing};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Outside of a cloud, nothing answers at the address of the metadata service.
const METADATA_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// An upload seems silent while the buffers of the connection drain: at most 8 MB, at 100 kB/s.
const BUFFERED_BYTES_MAX: u64 = 8_000_000;
const BYTES_PER_SECOND_MIN: u64 = 100_000;
const NO_LISTING: &str = "the response is not a list of objects: check the endpoint";

#[derive(Debug)]
pub(super) struct Connector {
    tls: rustls::ClientConfig,
    cloud: Cloud,
}

impl Connector {
    pub(super) fn new(cloud: Cloud, variables: &Variables) -> Result<Connector, String> {
        let name = cloud.ca_variable();
        let bundle = variables.get(name).map(|path| muster_text::pem::read(Path::new(path)));
        let bundle = bundle
            .transpose()
            .map_err(|error| format!("cannot read the file of {name}: {error}"))?;
        let roots = TrustedRoots::load(bundle.unwrap_or_default().as_bytes())
            .map_err(|error| format!("{name} is invalid: {error}"))?;
        let tls = ClientTlsOptions::with_roots(&roots).client_config()?;
        Ok(Connector { tls, cloud })
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // `object_store` sets this option for the clients that get the credentials of an instance
        // or a pod. A proxy would see them, or answer with its own.
        let is_metadata =
            options.get_config_value(&ClientConfigKey::AllowHttp).is_some_and(|it| it == "true");
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(self.tls.clone())
            .redirect(Policy::none())
            .pool_idle_timeout(muster_base::net::http_client::POOL_IDLE_TIMEOUT)
            .user_agent(concat!("muster/", env!("CARGO_PKG_VERSION")));
        let builder = if is_metadata {
            builder.no_proxy().connect_timeout(METADATA_CONNECT_TIMEOUT)
        } else {
            builder
                .proxy(muster_base::net::proxy::for_http_client())
                .connect_timeout(CONNECT_TIMEOUT)
        };
        let http = builder.build().map_err(|error| object_store::Error::Generic {
            store: "HTTP",
            source: error.into(),
        })?;
        Ok(HttpClient::new(Transport { http, is_metadata, cloud: self.cloud }))
    }
}

#[derive(Debug)]
struct Transport {
    http: reqwest::Client,
    is_metadata: bool,
    cloud: Cloud,
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = request.uri().query().is_some_and(listing::is_listing);
        let mut received = self.send(request).await?;
        let status = received.status();
        let headers = std::mem::take(received.headers_mut());
        let mut body = response_body(received);
        if is_listing && status.is_success() {
            let backups = listing::only_backups(&String::from_utf8_lossy(&body.bytes().await?));
            let unknown = || HttpError::new_boxed(HttpErrorKind::Decode, NO_LISTING.into());
            body = backups.ok_or_else(unknown)?.into();
        }

        let mut response = HttpResponse::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}

impl Transport {
    async fn send(&self, request: HttpRequest) -> Result<reqwest::Response, HttpError> {
        let (parts, body) = request.into_parts();
        let total = saturating_cast::<u64>(body.content_length());
        let activity = Arc::new(Notify::new());
        let body = if let Some(bytes) = body.as_bytes() {
            reqwest::Body::from(bytes.clone())
        } else {
            let activity = Arc::clone(&activity);
            reqwest::Body::wrap(body.map_frame(move |frame| {
                activity.notify_one();
                frame
            }))
        };

        let request = self.http.request(parts.method, parts.uri.to_string());
        let limit = SILENCE_TIMEOUT
            + Duration::from_secs(total.min(BUFFERED_BYTES_MAX) / BYTES_PER_SECOND_MIN);
        tokio::select! {
            response = request.headers(parts.headers).body(body).send() => {
                response.map_err(|error| self.failure(error))
            }
            () = async { while timeout(limit, activity.notified()).await.is_ok() {} } => {
                Err(silence(limit))
            }
        }
    }

    /// Every request may be repeated, because an upload consists of numbered parts.
    fn failure(&self, error: reqwest::Error) -> HttpError {
        let prefix = self.cloud.variable_prefix();
        let ca = self.cloud.ca_variable();
        let proxy = if self.is_metadata {
            None
        } else {
            error.url().and_then(muster_base::net::proxy::name_for_url)
        };
        let mut text = if let Some(reason) = certificate_error(&error) {
            format!("the certificate is not trusted: {reason}; add its CA with {ca}")
        } else if self.is_metadata {
            format!(
                "the {prefix}* variables have no credentials, and those of the instance or pod \
                 are not available: {}",
                root_cause(error)
            )
        } else {
            root_cause(error)
        };
        if let Some(proxy) = proxy {
            text = format!("{text} (through the proxy {proxy})");
        }
        HttpError::new_boxed(HttpErrorKind::Request, text.into())
    }
}

fn response_body(response: reqwest::Response) -> HttpResponseBody {
    let frames = futures::stream::try_unfold(response, |mut response| async move {
        let chunk = timeout(SILENCE_TIMEOUT, response.chunk()).await;
        let chunk = chunk.map_err(|_| silence(SILENCE_TIMEOUT))?.map_err(|error| {
            HttpError::new_boxed(HttpErrorKind::Interrupted, root_cause(error).into())
        })?;
        Ok::<_, HttpError>(chunk.map(|chunk| (Frame::data(chunk), response)))
    });
    HttpResponseBody::new(StreamBody::new(frames))
}

fn silence(limit: Duration) -> HttpError {
    let text = format!("timed out: the server did not respond for {} seconds", limit.as_secs());
    HttpError::new_boxed(HttpErrorKind::Timeout, text.into())
}

/// Without the URL, which may contain a token.
fn root_cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let root = iter::successors(error.source(), |cause| (*cause).source()).last();
    root.map_or_else(|| error.to_string(), ToString::to_string)
}
