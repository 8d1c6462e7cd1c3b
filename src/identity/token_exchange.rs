//! A job's side of the token exchange (RFC 8693): it gives the token of its platform, and gets an ID
//! token of Muster.

use std::time::Duration;

use muster_base::net::client_tls::{ClientTlsOptions, TrustedRoots};
use muster_base::net::dial::TrustedCertificates;
use muster_base::net::http_client::{HttpClient, HttpError, read_body};
use reqwest::Method;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use serde::Deserialize;
use tokio::time::{Instant, sleep};
use url::{Url, form_urlencoded};

pub const TOKEN_EXCHANGE_GRANT: &str = "urn:ietf:params:oauth:grant-type:token-exchange";
pub const ID_TOKEN_TYPE: &str = "urn:ietf:params:oauth:token-type:id_token";
pub const JWT_TYPE: &str = "urn:ietf:params:oauth:token-type:jwt";

const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Nobody watches a job, so it waits for the end of a failover.
const RETRY_TIME: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    #[error("the server does not use the built-in identity provider")]
    OtherProvider,
    #[error("cannot use TLS: {0}")]
    Tls(String),
    #[error("no valid response from the identity provider: {0}")]
    Http(#[from] HttpError),
    #[error("no token from GitHub Actions: {0}")]
    Github(HttpError),
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Refused(String),
}

impl ExchangeError {
    fn may_pass(&self) -> bool {
        match self {
            Self::Http(error) | Self::Github(error) => !matches!(
                error,
                HttpError::UntrustedCertificate(_)
                    | HttpError::InvalidUrl
                    | HttpError::Status(401 | 403)
            ),
            Self::Unavailable(_) => true,
            Self::OtherProvider | Self::Tls(_) | Self::Refused(_) => false,
        }
    }
}

async fn with_retries(
    request: impl AsyncFn() -> Result<String, ExchangeError>,
) -> Result<String, ExchangeError> {
    let give_up_at = Instant::now() + RETRY_TIME;
    loop {
        match request().await {
            Err(error) if error.may_pass() && Instant::now() < give_up_at => {
                sleep(RETRY_PAUSE).await;
            }
            outcome => return outcome,
        }
    }
}

/// The fields of all responses.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    error: String,
    error_description: String,
    access_token: String,
    /// GitHub's token.
    value: String,
    #[serde(skip)]
    status: u16,
}

pub struct ExchangeClient {
    http: HttpClient,
    /// Muster's issuer, as users reach it.
    pub issuer: String,
}

impl ExchangeClient {
    /// The CAs in `trusted` count in addition to the system's CAs.
    pub fn new(
        issuer: String,
        trusted: &TrustedCertificates,
    ) -> Result<ExchangeClient, ExchangeError> {
        let roots = TrustedRoots::load(trusted.pem().as_bytes()).map_err(ExchangeError::Tls)?;
        Ok(ExchangeClient {
            http: HttpClient::new(&ClientTlsOptions::with_roots(&roots))
                .map_err(ExchangeError::Tls)?,
            issuer,
        })
    }

    /// Asks the runner of GitHub Actions for a token. `url` and `bearer` are from its variables.
    pub async fn github_token(
        &self,
        url: &str,
        bearer: &str,
        audience: &str,
    ) -> Result<String, ExchangeError> {
        let request = async || {
            let mut url = Url::parse(url).map_err(|_| HttpError::InvalidUrl)?;
            url.query_pairs_mut().append_pair("audience", audience);
            let authorization = HeaderValue::try_from(format!("Bearer {bearer}"));
            let authorization = authorization.map_err(|_| HttpError::InvalidUrl)?;
            let headers = HeaderMap::from_iter([(AUTHORIZATION, authorization)]);
            let answer = self.send(Method::GET, url, headers, "").await?;
            // A proxy's error can be JSON, too.
            if answer.value.is_empty() { Err(HttpError::Status(answer.status)) } else { Ok(answer) }
        };
        with_retries(async || {
            request().await.map(|answer| answer.value).map_err(ExchangeError::Github)
        })
        .await
    }

    /// An ID token for the cluster with this ID, or for Muster if `cluster` is empty.
    pub async fn id_token(
        &self,
        connector: &str,
        token: &str,
        cluster: &str,
    ) -> Result<String, ExchangeError> {
        let url =
            Url::parse(&format!("{}/token", self.issuer)).map_err(|_| HttpError::InvalidUrl)?;
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, form)]);
        let fields = [
            ("grant_type", TOKEN_EXCHANGE_GRANT),
            ("connector_id", connector),
            ("subject_token", token),
            ("subject_token_type", JWT_TYPE),
            ("audience", cluster),
        ];
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();

        with_retries(async || {
            let answer = self.send(Method::POST, url.clone(), headers.clone(), &body).await?;
            match answer.error.as_str() {
                "" => Ok(answer.access_token),
                "temporarily_unavailable" => {
                    Err(ExchangeError::Unavailable(answer.error_description))
                }
                _ => Err(ExchangeError::Refused(answer.error_description)),
            }
        })
        .await
    }

    async fn send(
        &self,
        method: Method,
        url: Url,
        headers: HeaderMap,
        body: &str,
    ) -> Result<Answer, HttpError> {
        let mut response = self.http.send(method, url, headers, body.as_bytes().to_vec()).await?;
        let status = response.status();
        let body = read_body(&mut response, RESPONSE_BYTES_MAX).await?;
        match serde_json::from_slice::<Answer>(&body) {
            Ok(answer) if status.is_success() == answer.error.is_empty() => {
                Ok(Answer { status: status.as_u16(), ..answer })
            }
            Ok(_) | Err(_) => Err(HttpError::Status(status.as_u16())),
        }
    }
}
