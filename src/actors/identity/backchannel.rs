//! Tells applications that a session has ended (OpenID Connect Back-Channel Logout). The notices are
//! replicated, so a new leader continues; only the times of the next attempts are in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use muster_base::net::client_tls::ClientTlsOptions;
use muster_base::net::http_client::{HttpClient, HttpError};
use muster_base::secrets::entropy;
use muster_identity::keys::{TokenKind, TokenSigner};
use muster_log::LogoutNotice;
use muster_state::identity::IdentityState;
use muster_state::identity::keys::KeyUse;
use reqwest::Method;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use serde_json::json;
use tokio::time::Instant;
use url::Url;

use crate::context::ServerContext;
use muster_identity::subject::subject;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const TOKEN_SECONDS: u64 = 120;
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_mins(10);
/// Concurrent requests.
const REQUESTS_MAX: usize = 128;
/// So that an application that is down does not delay the others.
const REQUESTS_PER_CLIENT_MAX: usize = 16;
const EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

#[derive(Debug, Default)]
pub(super) struct LogoutSender {
    http: Option<HttpClient>,
    /// For each notice that has failed: its next attempt, and the delay before it.
    retries: BTreeMap<String, (Instant, Duration)>,
}

impl LogoutSender {
    /// Sends the notices that are due. Returns the IDs of those that need no further attempt.
    pub(super) async fn send_due(&mut self, server: &ServerContext) -> Vec<String> {
        if server.config.drill {
            return Vec::new();
        }

        let state = server.reader.local();
        let identity = state.identity();
        let notices = &identity.sign_ins().logout_notices;
        self.retries.retain(|id, _| notices.get(id, server.now()).is_some());
        let due = self.due(notices.iter());
        let Some(key) = identity.keys(KeyUse::Applications).current().filter(|_| !due.is_empty())
        else {
            return Vec::new();
        };
        if self.http.is_none() {
            let http = HttpClient::new(&ClientTlsOptions::with_roots(&server.connectors.roots));
            self.http = http.ok().map(|http| http.with_timeout(REQUEST_TIMEOUT));
        }
        let signer =
            server.data_key().and_then(|data_key| TokenSigner::decrypt(key, data_key).ok());
        let (Some(http), Some(signer)) = (&self.http, signer) else { return Vec::new() };
        let now = server.replica.time().0 / 1_000_000;
        let results = join_all(due.iter().map(|it| send(http, (&signer, now), identity, it))).await;
        let mut done = Vec::new();
        for (notice, result) in due.into_iter().zip(results) {
            let outcome = if result.is_ok() { "delivered" } else { "failed" };
            metrics::counter!("muster_backchannel_logouts_total", "outcome" => outcome)
                .increment(1);
            let Err(error) = result else {
                done.push(notice.id.clone());
                continue;
            };
            let last = self.retries.get(&notice.id);
            if last.is_none() {
                tracing::warn!(client = notice.client_id, %error, "back-channel logout failed, will retry");
            }
            let delay = last.map_or(FIRST_RETRY, |(_, delay)| (*delay * 2).min(LONGEST_RETRY));
            self.retries.insert(notice.id.clone(), (Instant::now() + delay, delay));
        }
        done
    }

    fn due<'a>(&self, notices: impl Iterator<Item = &'a LogoutNotice>) -> Vec<&'a LogoutNotice> {
        let (now, mut counts) = (Instant::now(), BTreeMap::<&str, usize>::new());
        let due = notices.filter(|it| self.retries.get(&it.id).is_none_or(|(at, _)| *at <= now));
        let fair = due.filter(|it| {
            let count = counts.entry(&it.client_id).or_default();
            *count += 1;
            *count <= REQUESTS_PER_CLIENT_MAX
        });
        fair.take(REQUESTS_MAX).collect()
    }
}

/// Succeeds if the application no longer wants notices.
async fn send(
    http: &HttpClient,
    (signer, now): (&TokenSigner, u64),
    identity: &IdentityState,
    notice: &LogoutNotice,
) -> Result<(), String> {
    let settings = identity.clients().get(&notice.client_id).and_then(|it| it.settings.as_ref());
    let Some(url) = settings.and_then(|it| Url::parse(&it.backchannel_logout_uri).ok()) else {
        return Ok(());
    };
    let claims = json!({
        "iss": identity.config().map(|config| &config.issuer),
        "sub": subject(&notice.user_id, &notice.connector_id),
        "aud": notice.client_id,
        "iat": now,
        "exp": now.saturating_add(TOKEN_SECONDS),
        "jti": entropy::uuid(),
        "sid": notice.session_id,
        "events": {EVENT: {}},
    });
    let token = signer.sign(TokenKind::Logout, &claims).map_err(|error| error.to_string())?;
    let form = HeaderValue::from_static("application/x-www-form-urlencoded");
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, form)]);
    let body = format!("logout_token={token}").into_bytes();
    let response = http.send(Method::POST, url, headers, body).await;
    let status = response.map_err(|error| error.to_string())?.status();
    status.is_success().then_some(()).ok_or_else(|| HttpError::Status(status.as_u16()).to_string())
}
