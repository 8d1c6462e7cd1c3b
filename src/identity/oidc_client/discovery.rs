//! Discovery of an issuer (OpenID Connect Discovery): its metadata and keys, with a cache.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use muster_base::net::http_client::HttpError;
use muster_pachyderm::auth_v2::OidcConfig;
use openidconnect::core::CoreJsonWebKey;
use openidconnect::{
    AsyncHttpClient, DiscoveryError, HttpRequest, HttpResponse, IssuerUrl, JsonWebKeySet,
};
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::time::{Instant, timeout};
use url::Url;

use super::error::OidcError;
use super::http_client::{HttpClients, IssuerClient};
use super::overrides::DiscoveryOverrides;
use super::types::{Metadata, reduce_metadata};

const METADATA_TTL: Duration = Duration::from_mins(15);
/// How long a failure is cached, because each login would wait for the timeout.
const FAILURE_TTL: Duration = Duration::from_secs(5);
/// For metadata and keys together. Callers that wait for another request may wait longer.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two requests for the keys because of an unknown key ID, which any caller can cause.
const KEYS_REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const KEYS_MAX: usize = 256;

#[derive(Clone, Debug)]
pub(super) struct RemoteProvider {
    pub(super) metadata: Arc<Metadata>,
    pub(super) keys: Arc<JsonWebKeySet<CoreJsonWebKey>>,
    pub(super) http: IssuerClient,
    keys_requested_at: Instant,
}

impl RemoteProvider {
    /// Whether the discovery document has the scope. None if it lists no scopes.
    pub(super) fn lists_scope(&self, scope: &str) -> Option<bool> {
        Some(self.metadata.scopes_supported()?.iter().any(|it| it.as_str() == scope))
    }

    /// The requested scopes that the discovery document lacks. Its list need not be complete
    /// (OpenID Connect Discovery, section 3), and never has Dex's scopes for other audiences.
    pub(super) fn unlisted_scopes(&self, configuration: &OidcConfig) -> Vec<String> {
        let scopes = configuration.scopes.iter().filter(|it| !it.starts_with("audience:"));
        scopes.filter(|scope| self.lists_scope(scope) == Some(false)).cloned().collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct CacheKey {
    issuer: String,
    localhost: bool,
}

#[derive(Debug)]
struct CacheEntry {
    key: CacheKey,
    result: Result<RemoteProvider, OidcError>,
    expires_at: Instant,
}

#[derive(Debug)]
pub(super) struct ProviderCache {
    clients: HttpClients,
    own_url: Option<Url>,
    overrides: DiscoveryOverrides,
    /// Never locked during a request.
    entry: Mutex<Option<CacheEntry>>,
    /// Held during a request, so that concurrent callers share its result.
    request_lock: tokio::sync::Mutex<()>,
}

impl ProviderCache {
    /// With `localhost_issuer`, requests to the issuer go to `own_url`.
    pub(super) fn new(
        clients: HttpClients,
        own_url: Option<Url>,
        overrides: DiscoveryOverrides,
    ) -> ProviderCache {
        ProviderCache {
            clients,
            own_url,
            overrides,
            entry: Mutex::default(),
            request_lock: tokio::sync::Mutex::default(),
        }
    }

    /// The issuer of a configuration, from the cache if possible.
    pub(super) async fn get(
        &self,
        configuration: &OidcConfig,
    ) -> Result<RemoteProvider, OidcError> {
        let key = cache_key(configuration);
        if let Some(result) = self.cached(&key) {
            return result;
        }
        let _guard = self.request_lock.lock().await;
        // The previous holder of the lock may have filled the cache.
        if let Some(result) = self.cached(&key) {
            return result;
        }

        let result = self.discover(&key).await;
        let expires_at = Instant::now() + if result.is_ok() { METADATA_TTL } else { FAILURE_TTL };
        *self.lock_entry() = Some(CacheEntry { key, result: result.clone(), expires_at });
        result
    }

    /// The issuer of a configuration, bypassing the cache.
    pub(super) async fn discover_uncached(
        &self,
        configuration: &OidcConfig,
    ) -> Result<RemoteProvider, OidcError> {
        self.discover(&cache_key(configuration)).await
    }

    /// The issuer with its current keys. None if `is_limited` and they were requested shortly before.
    pub(super) async fn refresh_keys(
        &self,
        configuration: &OidcConfig,
        old: &RemoteProvider,
        is_limited: bool,
    ) -> Result<Option<RemoteProvider>, OidcError> {
        let key = cache_key(configuration);
        let _guard = self.request_lock.lock().await;

        let mut provider = {
            let mut entry = self.lock_entry();
            let Some(provider) = cached_provider(&mut entry, &key) else { return Ok(None) };
            if provider.keys_requested_at > old.keys_requested_at {
                return Ok(Some(provider.clone()));
            }
            if is_limited && provider.keys_requested_at.elapsed() < KEYS_REFRESH_INTERVAL {
                return Ok(None);
            }
            provider.keys_requested_at = Instant::now();
            provider.clone()
        };

        let keys = JsonWebKeySet::fetch_async(provider.metadata.jwks_uri(), &provider.http);
        let keys = timeout(DISCOVERY_TIMEOUT, keys).await.map_err(|_| OidcError::Timeout)?;
        provider.keys = check_key_count(keys.map_err(discovery_error)?)?;

        if let Some(cached) = cached_provider(&mut self.lock_entry(), &key) {
            cached.clone_from(&provider);
        }
        Ok(Some(provider))
    }

    fn lock_entry(&self) -> MutexGuard<'_, Option<CacheEntry>> {
        self.entry.lock()
    }

    fn cached(&self, key: &CacheKey) -> Option<Result<RemoteProvider, OidcError>> {
        let entry = self.lock_entry();
        let is_valid = |entry: &&CacheEntry| entry.key == *key && Instant::now() < entry.expires_at;
        entry.as_ref().filter(is_valid).map(|entry| entry.result.clone())
    }

    async fn discover(&self, key: &CacheKey) -> Result<RemoteProvider, OidcError> {
        let issuer =
            IssuerUrl::new(key.issuer.clone()).map_err(|_| OidcError::InvalidUrl("issuer"))?;
        let own_url = if key.localhost { self.own_url.as_ref() } else { None };
        let http = self.clients.for_issuer(issuer.url(), own_url);
        let discovery = DiscoveryClient {
            http: http.clone(),
            issuer: key.issuer.clone(),
            overrides: self.overrides.clone(),
        };

        let metadata =
            timeout(DISCOVERY_TIMEOUT, Metadata::discover_async(issuer, &discovery)).await;
        let mut metadata = metadata.map_err(|_| OidcError::Timeout)?.map_err(discovery_error)?;
        if let Some(alias) = &self.overrides.issuer_alias {
            metadata = metadata.set_issuer(alias.clone());
        }
        let keys = check_key_count(metadata.jwks().clone())?;
        Ok(RemoteProvider {
            metadata: Arc::new(metadata),
            keys,
            http,
            keys_requested_at: Instant::now(),
        })
    }
}

/// Corrects discovery documents and reduces them to the needed fields. Key sets pass unchanged.
struct DiscoveryClient {
    http: IssuerClient,
    issuer: String,
    overrides: DiscoveryOverrides,
}

impl<'c> AsyncHttpClient<'c> for DiscoveryClient {
    type Error = HttpError;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'c>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let mut response = self.http.call(request).await?;
            if let Ok(Value::Object(mut document)) = serde_json::from_slice(response.body())
                && !document.contains_key("keys")
            {
                self.overrides.apply(&self.issuer, &mut document);
                *response.body_mut() = reduce_metadata(&document).to_string().into_bytes();
            }
            Ok(response)
        })
    }
}

fn cached_provider<'a>(
    entry: &'a mut Option<CacheEntry>,
    key: &CacheKey,
) -> Option<&'a mut RemoteProvider> {
    entry.as_mut().filter(|entry| entry.key == *key)?.result.as_mut().ok()
}

fn cache_key(configuration: &OidcConfig) -> CacheKey {
    CacheKey { issuer: configuration.issuer.clone(), localhost: configuration.localhost_issuer }
}

fn check_key_count(
    keys: JsonWebKeySet<CoreJsonWebKey>,
) -> Result<Arc<JsonWebKeySet<CoreJsonWebKey>>, OidcError> {
    if keys.keys().len() > KEYS_MAX {
        return Err(OidcError::Discovery("the issuer has too many keys"));
    }
    Ok(Arc::new(keys))
}

fn discovery_error(error: DiscoveryError<HttpError>) -> OidcError {
    let reason = match error {
        DiscoveryError::Request(error) => return OidcError::RequestFailed(error),
        DiscoveryError::Response(status, _, _) if !status.is_success() => {
            tracing::warn!(%status, "issuer has no discovery document or no keys");
            "the issuer has no discovery document or no keys"
        }
        DiscoveryError::Validation(reason) => {
            tracing::warn!(reason, "issuer mismatch in the discovery document");
            "the discovery document names another issuer"
        }
        // Only the position of the error is logged, not the content.
        DiscoveryError::Parse(error) => {
            tracing::warn!(at = %error.path(), "invalid discovery document or keys");
            "invalid discovery document or keys"
        }
        _ => {
            tracing::warn!("invalid discovery document or keys");
            "invalid discovery document or keys"
        }
    };
    OidcError::Discovery(reason)
}
