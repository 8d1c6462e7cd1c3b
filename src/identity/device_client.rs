//! The device's side of the device flow (RFC 8628), with which the command line gets an ID token.

use std::time::Duration;

use muster_base::net::client_tls::{ClientTlsOptions, TrustedRoots};
use muster_base::net::dial::TrustedCertificates;
use muster_base::net::http_client::{HttpClient, HttpError, read_body};
use reqwest::Method;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use serde::Deserialize;
use tokio::time::Instant;
use url::{Url, form_urlencoded};

pub const DEVICE_CODE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";

const RESPONSE_BYTES_MAX: usize = 1 << 20;
const DEFAULT_INTERVAL_SECONDS: u64 = 5;
/// Longer lifetimes of a code are not waited for.
const WAIT_SECONDS_MAX: u64 = 60 * 60;

#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error("the server does not use the built-in identity provider")]
    OtherProvider,
    #[error("cannot use TLS: {0}")]
    Tls(String),
    #[error("no valid response from the identity provider: {0}")]
    Http(#[from] HttpError),
    /// The client is missing, or lacks a setting or the server's trust.
    #[error("the identity provider rejected the client: {0}")]
    Client(String),
    #[error("the sign-in was cancelled or denied")]
    Denied,
    #[error("the device code expired before the sign-in was completed")]
    Expired,
    #[error("the identity provider rejected the request: {0}")]
    Rejected(String),
}

/// The fields of all responses.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    error: String,
    error_description: String,
    device_code: String,
    user_code: String,
    expires_in: u64,
    interval: u64,
    id_token: String,
}

pub struct DeviceClient {
    http: HttpClient,
    /// The issuer, as users reach it.
    base: String,
    client_id: String,
    scope: String,
    /// The client of the server at which the user logs in.
    pub audience: String,
}

pub struct PendingDevice {
    pub user_code: String,
    pub verification_uri: String,
    device_code: String,
    interval: Duration,
    deadline: Instant,
}

impl DeviceClient {
    /// `login_url` is from `GetOIDCLogin`: it names the provider, the audience and the scopes. The CAs
    /// in `trusted` count in addition to the system's CAs.
    pub fn new(
        login_url: &str,
        client_id: &str,
        trusted: &TrustedCertificates,
    ) -> Result<DeviceClient, DeviceError> {
        let url = Url::parse(login_url).map_err(|_| HttpError::InvalidUrl)?;
        let parameter = |name| {
            let found = url.query_pairs().find(|(key, _)| key == name);
            found.map_or_default(|(_, value)| value.into_owned())
        };
        let audience = parameter("client_id");
        let scope = parameter("scope");
        let base = login_url.split('?').next().and_then(|it| it.strip_suffix("/auth"));

        let roots = TrustedRoots::load(trusted.pem().as_bytes()).map_err(DeviceError::Tls)?;

        Ok(DeviceClient {
            http: HttpClient::new(&ClientTlsOptions::with_roots(&roots))
                .map_err(DeviceError::Tls)?,
            base: base.ok_or(DeviceError::OtherProvider)?.to_owned(),
            client_id: client_id.to_owned(),
            scope: format!("{scope} audience:server:client_id:{audience}"),
            audience,
        })
    }

    pub async fn start(&self) -> Result<PendingDevice, DeviceError> {
        let answer = match self.post("/device/code", &[("scope", &self.scope)]).await {
            Err(HttpError::Status(404 | 405)) => return Err(DeviceError::OtherProvider),
            answer => answer?,
        };
        match answer.error.as_str() {
            "" => (),
            "invalid_scope" => {
                return Err(DeviceError::Client(format!("{} does not trust it", self.audience)));
            }
            "invalid_client" | "unauthorized_client" => {
                return Err(DeviceError::Client(answer.error_description));
            }
            _ => return Err(DeviceError::Rejected(answer.error_description)),
        }

        let seconds = if answer.interval == 0 { DEFAULT_INTERVAL_SECONDS } else { answer.interval };
        Ok(PendingDevice {
            user_code: answer.user_code,
            verification_uri: format!("{}/device", self.base),
            device_code: answer.device_code,
            interval: Duration::from_secs(seconds.min(WAIT_SECONDS_MAX)),
            deadline: Instant::now() + Duration::from_secs(answer.expires_in.min(WAIT_SECONDS_MAX)),
        })
    }

    /// Waits for the user, also across failures of replicas, and returns the ID token.
    pub async fn id_token(&self, mut device: PendingDevice) -> Result<String, DeviceError> {
        let form = [("grant_type", DEVICE_CODE_GRANT), ("device_code", &device.device_code)];
        loop {
            tokio::time::sleep(device.interval).await;
            let is_last = Instant::now() >= device.deadline;
            let answer = match self.post("/token", &form).await {
                Ok(answer) => answer,
                Err(error) if is_last => return Err(error.into()),
                Err(_) => continue,
            };
            match answer.error.as_str() {
                "" => return Ok(answer.id_token),
                "access_denied" => return Err(DeviceError::Denied),
                "expired_token" => return Err(DeviceError::Expired),
                _ if is_last => return Err(DeviceError::Expired),
                "authorization_pending" | "temporarily_unavailable" => (),
                "slow_down" => device.interval += Duration::from_secs(DEFAULT_INTERVAL_SECONDS),
                _ => return Err(DeviceError::Rejected(answer.error_description)),
            }
        }
    }

    async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Result<Answer, HttpError> {
        let url = Url::parse(&format!("{}{path}", self.base)).map_err(|_| HttpError::InvalidUrl)?;
        let body = form_urlencoded::Serializer::new(String::new())
            .append_pair("client_id", &self.client_id)
            .extend_pairs(fields)
            .finish();
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, form)]);
        let mut response = self.http.send(Method::POST, url, headers, body.into_bytes()).await?;

        let status = response.status();
        let body = read_body(&mut response, RESPONSE_BYTES_MAX).await?;
        match serde_json::from_slice::<Answer>(&body) {
            Ok(answer) if status.is_success() == answer.error.is_empty() => Ok(answer),
            _ => Err(HttpError::Status(status.as_u16())),
        }
    }
}
