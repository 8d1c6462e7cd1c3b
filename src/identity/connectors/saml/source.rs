//! Gets the metadata of the identity provider, and keeps the last good version. Each replica has
//! its own copy.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use muster_base::net::http_client::{HttpClient, HttpError, read_body};
use reqwest::header::HeaderMap;
use reqwest::{Method, Url};
use tokio::io::AsyncReadExt as _;
use tokio::sync::Mutex;

use super::super::ConnectorError;
use super::metadata::{MetadataReader, Provider};

/// The metadata of ADFS, the largest of a single provider, has about 100 KiB.
const METADATA_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Seconds for which a withdrawn key is still accepted.
const REFRESH_SECONDS: u64 = 10 * 60;
/// Seconds after a failure for which logins use the last good version without waiting.
const RETRY_SECONDS: u64 = 60;
/// Seconds between attempts while no login is possible.
const FIRST_RETRY_SECONDS: u64 = 2;
/// Seconds between refreshes after an invalid signature, which anybody can send.
const EARLY_REFRESH_SECONDS: u64 = 10;
/// Two of them fit into the time of a login.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);
/// For an attempt without an earlier version to fall back to, and for a check.
const LOAD_TIMEOUT: Duration = Duration::from_secs(7);

pub(super) enum Location {
    Url(Url, HttpClient),
    File(PathBuf),
}

pub(super) enum ProviderSource {
    /// The configuration has everything.
    Fixed(Arc<Provider>),
    Refreshed(Box<MetadataCache>),
}

pub(super) struct MetadataCache {
    location: Location,
    reader: MetadataReader,
    /// Locked during an attempt, so that concurrent logins share it.
    state: Mutex<State>,
}

/// Times are in seconds since the Unix epoch.
#[derive(Default)]
struct State {
    provider: Option<Arc<Provider>>,
    /// Of the last attempt.
    error: Option<ConnectorError>,
    attempted_at: u64,
    refreshed_early_at: u64,
}

impl ProviderSource {
    pub(super) fn refreshed(location: Location, reader: MetadataReader) -> ProviderSource {
        let cache = MetadataCache { location, reader, state: Mutex::default() };
        ProviderSource::Refreshed(Box::new(cache))
    }

    /// The last good version, after a refresh if one is due.
    pub(super) async fn current(&self, now: u64) -> Result<Arc<Provider>, ConnectorError> {
        let cache = match self {
            ProviderSource::Fixed(provider) => return Ok(Arc::clone(provider)),
            ProviderSource::Refreshed(cache) => cache,
        };
        let mut state = cache.state.lock().await;
        let (interval, timeout) = match (&state.provider, &state.error) {
            (None, _) => (FIRST_RETRY_SECONDS, LOAD_TIMEOUT),
            (Some(_), Some(_)) => (RETRY_SECONDS, REFRESH_TIMEOUT),
            (Some(_), None) => (REFRESH_SECONDS, REFRESH_TIMEOUT),
        };
        if now.abs_diff(state.attempted_at) >= interval {
            cache.refresh(&mut state, now, timeout).await;
        }
        let error = || state.error.clone().unwrap_or(ConnectorError::Unavailable("timed out"));
        state.provider.clone().ok_or_else(error)
    }

    /// A later version than `known`, which has rejected a signature.
    pub(super) async fn newer(&self, known: &Arc<Provider>, now: u64) -> Option<Arc<Provider>> {
        let ProviderSource::Refreshed(cache) = self else { return None };
        let mut state = cache.state.lock().await;
        let is_known = |it: &Arc<Provider>| Arc::ptr_eq(it, known);
        if state.provider.as_ref().is_some_and(is_known)
            && now.abs_diff(state.refreshed_early_at) >= EARLY_REFRESH_SECONDS
        {
            state.refreshed_early_at = now;
            cache.refresh(&mut state, now, REFRESH_TIMEOUT).await;
        }
        state.provider.clone().filter(|it| !is_known(it))
    }

    pub(super) async fn last_good(&self) -> Option<Arc<Provider>> {
        match self {
            ProviderSource::Fixed(provider) => Some(Arc::clone(provider)),
            ProviderSource::Refreshed(cache) => cache.state.lock().await.provider.clone(),
        }
    }

    /// Reads the metadata now. Logins do not wait for this.
    pub(super) async fn reload(&self, now: u64) -> Result<Arc<Provider>, ConnectorError> {
        let cache = match self {
            ProviderSource::Fixed(provider) => return Ok(Arc::clone(provider)),
            ProviderSource::Refreshed(cache) => cache,
        };
        let result = cache.load(now, LOAD_TIMEOUT).await;
        cache.state.lock().await.record(&result, now);
        result
    }
}

impl State {
    fn record(&mut self, result: &Result<Arc<Provider>, ConnectorError>, now: u64) {
        self.attempted_at = now;
        self.error = result.as_ref().err().cloned();
        if let Ok(provider) = result {
            self.provider = Some(Arc::clone(provider));
        }
    }
}

impl MetadataCache {
    async fn refresh(&self, state: &mut State, now: u64, timeout: Duration) {
        let result = self.load(now, timeout).await;
        if let Err(error) = &result {
            let has_earlier_version = state.provider.is_some();
            tracing::warn!(%error, has_earlier_version, "cannot read the SAML provider's metadata");
        }
        state.record(&result, now);
    }

    async fn load(&self, now: u64, timeout: Duration) -> Result<Arc<Provider>, ConnectorError> {
        let provider = async {
            match &self.location {
                Location::Url(url, client) => {
                    let bytes = download(url, client).await.map_err(|it| download_error(&it))?;
                    self.reader.read(&bytes, now).map_err(|reason| {
                        ConnectorError::InvalidConfig(format!("metadataURL: {reason}"))
                    })
                }
                Location::File(path) => self.read_file(path, now).await.map_err(|reason| {
                    // One error: users who may create connectors must not learn about other files.
                    tracing::warn!(?path, reason, "invalid metadataFile of a SAML connector");
                    let reason = "metadataFile cannot be read or is not valid metadata; the log \
                                  of the replica has the reason";
                    ConnectorError::InvalidConfig(reason.to_owned())
                }),
            }
        };
        let timed_out = Err(ConnectorError::Unavailable("reading the metadata timed out"));
        tokio::time::timeout(timeout, provider).await.unwrap_or(timed_out).map(Arc::new)
    }

    async fn read_file(&self, path: &Path, now: u64) -> Result<Provider, String> {
        let read = async {
            let file = tokio::fs::metadata(path).await?;
            let is_small = usize::try_from(file.len()).is_ok_and(|it| it <= METADATA_BYTES_MAX);
            if !file.is_file() || !is_small {
                return Err(std::io::Error::other("not a regular file of at most 2 MiB"));
            }
            let mut bytes = Vec::new();
            tokio::fs::File::open(path).await?.take(file.len()).read_to_end(&mut bytes).await?;
            Ok(bytes)
        };
        let bytes = read.await.map_err(|error| error.to_string())?;
        Ok(self.reader.read(&bytes, now)?)
    }
}

async fn download(url: &Url, client: &HttpClient) -> Result<Vec<u8>, HttpError> {
    let mut response = client.send(Method::GET, url.clone(), HeaderMap::new(), Vec::new()).await?;
    if !response.status().is_success() {
        return Err(HttpError::Status(response.status().as_u16()));
    }
    read_body(&mut response, METADATA_BYTES_MAX).await
}

fn download_error(error: &HttpError) -> ConnectorError {
    let advice = match error {
        HttpError::ConnectionFailed(_) | HttpError::Timeout | HttpError::Status(429 | 500..) => {
            tracing::info!(?error, "request for SAML metadata failed");
            return ConnectorError::Unavailable("the request for metadataURL failed");
        }
        HttpError::Proxy { .. } => {
            tracing::info!(%error, "request for SAML metadata failed");
            return ConnectorError::PROXY_FAILED;
        }
        HttpError::UntrustedCertificate(_) => ": set rootCAs",
        HttpError::Status(300..400) => ": use the URL that it redirects to",
        HttpError::TooLarge => ": the limit is 2 MiB, so use the metadata of a single provider",
        HttpError::Status(_) | HttpError::LinkLocal | HttpError::InvalidUrl => "",
    };
    ConnectorError::InvalidConfig(format!("metadataURL: {error}{advice}"))
}
