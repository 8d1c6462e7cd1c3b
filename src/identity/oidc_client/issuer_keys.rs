//! Verifies the tokens of an issuer that has no login, such as a CI platform. Its discovery document
//! lacks the endpoints that [`super::discovery`] requires.

use std::sync::{Arc, Weak};
use std::time::Duration;

use muster_base::net::client_tls::ClientTlsOptions;
use muster_base::net::client_tls::TrustedRoots;
use muster_base::net::http_client::{HttpClient, HttpError, read_body};
use muster_system::Timestamp;
use openidconnect::JsonWebKeySet;
use openidconnect::core::{CoreJsonWebKey, CoreJwsSigningAlgorithm as Algorithm};
use parking_lot::Mutex;
use reqwest::Method;
use reqwest::header::HeaderMap;
use serde_json::Value;
use tokio::time::{Instant, timeout};
use url::Url;

use super::claims::{Claims, normalized};
use super::error::OidcError;
use super::exchange::validate_times;
use super::jwt::{self, JwtError};

const ALGORITHMS: [Algorithm; 6] = [
    Algorithm::RsaSsaPkcs1V15Sha256,
    Algorithm::RsaSsaPkcs1V15Sha384,
    Algorithm::RsaSsaPkcs1V15Sha512,
    Algorithm::RsaSsaPssSha256,
    Algorithm::EcdsaP256Sha256,
    Algorithm::EcdsaP384Sha384,
];

/// After this time, a key that the issuer has withdrawn is no longer accepted.
const FRESH_FOR: Duration = Duration::from_mins(15);
/// While the issuer cannot be reached, its keys serve for this time.
const USABLE_FOR: Duration = Duration::from_hours(6);
/// Any caller can cause a request, by a token with an unknown key.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const BODY_BYTES_MAX: usize = 1 << 20;
const KEYS_MAX: usize = 256;

type KeySet = Arc<JsonWebKeySet<CoreJsonWebKey>>;

/// All connectors with one issuer share its keys, so a rule that is added or changed during an outage
/// of the issuer works at once.
static FETCHERS: Mutex<Vec<Weak<Fetcher>>> = Mutex::new(Vec::new());

pub(crate) struct IssuerKeys(Source);

enum Source {
    Given(KeySet),
    Fetched(Arc<Fetcher>),
}

struct Fetcher {
    http: HttpClient,
    issuer: String,
    roots: TrustedRoots,
    /// Replaces the discovery.
    keys_url: Option<Url>,
    /// The keys, and when they were fetched.
    cached: Mutex<Option<(KeySet, Instant)>>,
    /// The outcome of the last request, and its time. Locked during a request, which callers share.
    last_request: tokio::sync::Mutex<Option<(Result<KeySet, OidcError>, Instant)>>,
}

impl IssuerKeys {
    pub(crate) fn given(document: Value) -> Result<IssuerKeys, OidcError> {
        parse_keys(document).map(|keys| IssuerKeys(Source::Given(keys)))
    }

    pub(crate) fn fetched(
        issuer: &str,
        keys_url: Option<Url>,
        roots: TrustedRoots,
    ) -> Result<IssuerKeys, String> {
        let mut fetchers = FETCHERS.lock();
        fetchers.retain(|fetcher| fetcher.strong_count() > 0);
        let is_same =
            |it: &Arc<Fetcher>| it.issuer == issuer && it.keys_url == keys_url && it.roots == roots;
        if let Some(shared) = fetchers.iter().filter_map(Weak::upgrade).find(is_same) {
            return Ok(IssuerKeys(Source::Fetched(shared)));
        }

        let fetcher = Arc::new(Fetcher {
            http: HttpClient::new(&ClientTlsOptions::with_roots(&roots))?,
            issuer: issuer.to_owned(),
            roots,
            keys_url,
            cached: Mutex::default(),
            last_request: tokio::sync::Mutex::default(),
        });
        fetchers.push(Arc::downgrade(&fetcher));
        Ok(IssuerKeys(Source::Fetched(fetcher)))
    }

    /// Whether tokens can be verified without a request.
    pub(crate) fn are_usable(&self) -> bool {
        let Source::Fetched(fetcher) = &self.0 else { return true };
        fetcher.cached.lock().as_ref().is_some_and(|(_, fetched)| fetched.elapsed() < USABLE_FOR)
    }

    /// Fetches the keys, unless they are given.
    pub(crate) async fn check(&self) -> Result<(), OidcError> {
        match &self.0 {
            Source::Given(_) => Ok(()),
            Source::Fetched(fetcher) => fetcher.refresh().await.map(drop),
        }
    }

    /// Checks the signature and the times of a token, and returns its claims.
    pub(crate) async fn verify(&self, token: &str, now: Timestamp) -> Result<Claims, OidcError> {
        if !jwt::is_well_formed(token) {
            return Err(OidcError::InvalidToken("not a JSON Web Token"));
        }
        let verified = match &self.0 {
            Source::Given(keys) => jwt::verify(token, keys, &ALGORITHMS),
            Source::Fetched(fetcher) => fetcher.verify(token).await?,
        };

        let claims = normalized(verified.map_err(|error| match error {
            JwtError::KeyUnknown => OidcError::InvalidToken("unknown signing key"),
            JwtError::Invalid(reason) => OidcError::InvalidToken(reason),
        })?);
        validate_times(&claims, now).map_err(OidcError::InvalidToken)?;
        Ok(claims)
    }
}

impl Fetcher {
    /// The outer error says that there are no keys.
    async fn verify(&self, token: &str) -> Result<Result<Claims, JwtError>, OidcError> {
        let verify_with_cached = |age_max: Duration| {
            let (keys, fetched) = self.cached.lock().clone()?;
            let outcome = jwt::verify(token, &keys, &ALGORITHMS);
            let has_key = outcome.as_ref().err() != Some(&JwtError::KeyUnknown);
            if has_key && fetched.elapsed() < age_max { Some(outcome) } else { None }
        };
        if let Some(outcome) = verify_with_cached(FRESH_FOR) {
            return Ok(outcome);
        }

        match self.refresh().await {
            Ok(keys) => Ok(jwt::verify(token, &keys, &ALGORITHMS)),
            Err(error) => verify_with_cached(USABLE_FOR).ok_or(error),
        }
    }

    async fn refresh(&self) -> Result<KeySet, OidcError> {
        let mut last_request = self.last_request.lock().await;
        if let Some((outcome, time)) = &*last_request
            && time.elapsed() < REQUEST_INTERVAL_MIN
        {
            return outcome.clone();
        }

        let outcome =
            timeout(REQUEST_TIMEOUT, self.fetch()).await.unwrap_or(Err(OidcError::Timeout));
        if let Ok(keys) = &outcome {
            *self.cached.lock() = Some((Arc::clone(keys), Instant::now()));
        }
        *last_request = Some((outcome.clone(), Instant::now()));
        outcome
    }

    async fn fetch(&self) -> Result<KeySet, OidcError> {
        let url = match &self.keys_url {
            Some(url) => url.clone(),
            None => self.discover().await?,
        };
        parse_keys(self.get(url).await?)
    }

    async fn discover(&self) -> Result<Url, OidcError> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let document =
            self.get(Url::parse(&url).map_err(|_| OidcError::InvalidUrl("issuer"))?).await?;
        let text = |name| document.get(name).and_then(Value::as_str).unwrap_or_default();
        if text("issuer") != self.issuer {
            return Err(OidcError::Discovery("the discovery document names another issuer"));
        }
        Url::parse(text("jwks_uri")).map_err(|_| OidcError::InvalidUrl("jwks_uri"))
    }

    async fn get(&self, url: Url) -> Result<Value, OidcError> {
        let sent = self.http.send(Method::GET, url, HeaderMap::new(), Vec::new()).await;
        let mut response = sent.map_err(OidcError::RequestFailed)?;
        let status = response.status();
        if status.is_client_error() {
            return Err(OidcError::Discovery(
                "the issuer does not publish its keys: give them in jwks",
            ));
        }
        if !status.is_success() {
            return Err(OidcError::RequestFailed(HttpError::Status(status.as_u16())));
        }

        let body =
            read_body(&mut response, BODY_BYTES_MAX).await.map_err(OidcError::RequestFailed)?;
        serde_json::from_slice(&body)
            .map_err(|_| OidcError::Discovery("invalid discovery document or keys"))
    }
}

fn parse_keys(document: Value) -> Result<KeySet, OidcError> {
    match serde_json::from_value::<JsonWebKeySet<CoreJsonWebKey>>(document) {
        Ok(keys) if (1..=KEYS_MAX).contains(&keys.keys().len()) => Ok(Arc::new(keys)),
        Ok(_) | Err(_) => {
            Err(OidcError::Discovery("the keys must be a JSON Web Key Set with 1 to 256 keys"))
        }
    }
}
