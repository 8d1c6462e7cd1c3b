//! An application with a browser, for `muster bench login`.

use muster_base::net::client_tls::{ClientTlsOptions, TrustedRoots};
use muster_base::net::http_client::{HttpClient, HttpError, read_body};
use reqwest::Method;
use reqwest::header::{CONTENT_TYPE, COOKIE, HeaderMap, HeaderValue, LOCATION, SET_COOKIE};
use serde::Deserialize;
use url::{Url, form_urlencoded};

/// Never contacted: the code is read from the redirect.
pub const REDIRECT_URI: &str = "http://bench.invalid/callback";
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Clones share their connections.
#[derive(Clone)]
pub struct BenchClient {
    http: HttpClient,
    /// The issuer URL at one replica.
    base: String,
    id: String,
    secret: String,
}

#[derive(Deserialize)]
struct Tokens {
    #[serde(default)]
    refresh_token: String,
}

impl BenchClient {
    /// `ca` has further trusted certificates, as PEM.
    pub fn new(secret: &str, ca: &[u8]) -> Result<BenchClient, String> {
        let http = HttpClient::new(&ClientTlsOptions::with_roots(&TrustedRoots::load(ca)?))?;
        Ok(BenchClient { http, base: String::new(), id: String::new(), secret: secret.to_owned() })
    }

    /// The client `id` of the provider at `base`.
    #[must_use]
    pub fn at(&self, base: &str, id: &str) -> BenchClient {
        let base = base.trim_end_matches('/').to_owned();
        BenchClient { base, id: id.to_owned(), ..self.clone() }
    }

    /// Signs in with a new browser at a connector that asks nothing, and returns the refresh token.
    pub async fn sign_in(&self, connector: &str) -> Result<String, HttpError> {
        let query = encode(&[
            ("client_id", &self.id),
            ("redirect_uri", REDIRECT_URI),
            ("response_type", "code"),
            ("scope", "openid email profile groups offline_access"),
        ]);
        let connector: String = form_urlencoded::byte_serialize(connector.as_bytes()).collect();
        let (callback, cookies) = self.follow(&format!("/auth/{connector}?{query}"), "").await?;
        let callback = format!("/callback?{}", callback.query().unwrap_or_default());
        let (application, _) = self.follow(&callback, &cookies).await?;
        let code = application.query_pairs().find(|(name, _)| name == "code");
        let (_, code) = code.ok_or(HttpError::InvalidUrl)?;
        self.tokens("authorization_code", &[("code", &code), ("redirect_uri", REDIRECT_URI)]).await
    }

    /// Returns the next refresh token.
    pub async fn refresh(&self, token: &str) -> Result<String, HttpError> {
        self.tokens("refresh_token", &[("refresh_token", token)]).await
    }

    /// The target of the redirect from `path`, and the cookies that it sets.
    async fn follow(&self, path: &str, cookies: &str) -> Result<(Url, String), HttpError> {
        let cookies = HeaderValue::from_str(cookies).ok().map(|cookies| (COOKIE, cookies));
        let request =
            self.http.send(Method::GET, self.url(path)?, cookies.into_iter().collect(), Vec::new());
        let response = request.await?;
        let location = response.headers().get(LOCATION).and_then(|it| it.to_str().ok());
        let location = location.and_then(|it| response.url().join(it).ok());
        let cookies = response.headers().get_all(SET_COOKIE).iter();
        let cookies: Vec<&str> =
            cookies.filter_map(|it| it.to_str().ok()?.split(';').next()).collect();
        Ok((location.ok_or(HttpError::Status(response.status().as_u16()))?, cookies.join("; ")))
    }

    async fn tokens(&self, grant: &str, fields: &[(&str, &str)]) -> Result<String, HttpError> {
        let own = [("grant_type", grant), ("client_id", &self.id), ("client_secret", &self.secret)];
        let body = encode(&[&own, fields].concat()).into_bytes();
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, form)]);
        let mut response = self.http.send(Method::POST, self.url("/token")?, headers, body).await?;
        let body = read_body(&mut response, RESPONSE_BYTES_MAX).await?;
        let token = serde_json::from_slice(&body).ok().map(|it: Tokens| it.refresh_token);
        token.filter(|it| !it.is_empty()).ok_or(HttpError::Status(response.status().as_u16()))
    }

    fn url(&self, path: &str) -> Result<Url, HttpError> {
        Url::parse(&format!("{}{path}", self.base)).map_err(|_| HttpError::InvalidUrl)
    }
}

fn encode(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}
