//! Tells applications that a session has ended (OpenID Connect Back-Channel Logout). The notices are
//! replicated, so a new leader continues; only the times of the next attempts are in memory.
//!
//! A *notice* is the stored duty to tell one application, or *client*, about one session.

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
const TOKEN_LIFETIME_SECONDS: u64 = 120;
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_mins(10);
/// Concurrent requests.
const REQUESTS_MAX: usize = 128;
/// Each application has a limit, so that one that is down does not delay the others.
const REQUESTS_PER_CLIENT_MAX: usize = 16;
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

#[derive(Debug, Default)]
pub(super) struct LogoutSender {
    http: Option<HttpClient>,
    /// The next attempt for each notice that has failed, by the ID of the notice.
    retries: BTreeMap<String, Retry>,
}

#[derive(Debug)]
struct Retry {
    at: Instant,
    /// The wait before this attempt, which doubles with each failure.
    delay: Duration,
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
        if due.is_empty() {
            return Vec::new();
        }

        let Some(key) = identity.keys(KeyUse::Applications).current() else { return Vec::new() };
        if self.http.is_none() {
            let http = HttpClient::new(&ClientTlsOptions::with_roots(&server.connectors.roots));
            self.http = http.ok().map(|http| http.with_timeout(REQUEST_TIMEOUT));
        }
        let signer =
            server.data_key().and_then(|data_key| TokenSigner::decrypt(key, data_key).ok());
        let Some(signer) = signer else { return Vec::new() };
        let Some(http) = &self.http else { return Vec::new() };

        let now_seconds = server.replica.time().0 / 1_000_000;
        let results =
            join_all(due.iter().map(|it| send(http, &signer, now_seconds, identity, it))).await;

        let mut done = Vec::new();
        for (notice, result) in due.into_iter().zip(results) {
            let outcome = if result.is_ok() { "delivered" } else { "failed" };
            metrics::counter!("muster_backchannel_logouts_total", "outcome" => outcome)
                .increment(1);
            match result {
                Ok(()) => done.push(notice.id.clone()),
                Err(error) => self.schedule_retry(notice, &error),
            }
        }
        done
    }

    /// Only the first failure of a notice is logged.
    fn schedule_retry(&mut self, notice: &LogoutNotice, error: &str) {
        let last = self.retries.get(&notice.id);
        if last.is_none() {
            tracing::warn!(client = notice.client_id, %error, "back-channel logout failed, will retry");
        }

        let delay = last.map_or(FIRST_RETRY, |retry| (retry.delay * 2).min(LONGEST_RETRY));
        self.retries.insert(notice.id.clone(), Retry { at: Instant::now() + delay, delay });
    }

    fn due<'a>(&self, notices: impl Iterator<Item = &'a LogoutNotice>) -> Vec<&'a LogoutNotice> {
        let now = Instant::now();
        let mut due = Vec::new();
        let mut due_per_client = BTreeMap::<&str, usize>::new();
        for notice in notices {
            if self.retries.get(&notice.id).is_some_and(|retry| retry.at > now) {
                continue;
            }

            let client_count = due_per_client.entry(&notice.client_id).or_default();
            *client_count += 1;
            if *client_count <= REQUESTS_PER_CLIENT_MAX {
                due.push(notice);
            }
            if due.len() == REQUESTS_MAX {
                break;
            }
        }
        due
    }
}

/// Posts a logout token. Succeeds without a request if the application no longer wants notices.
async fn send(
    http: &HttpClient,
    signer: &TokenSigner,
    now_seconds: u64,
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
        "iat": now_seconds,
        "exp": now_seconds.saturating_add(TOKEN_LIFETIME_SECONDS),
        "jti": entropy::uuid(),
        "sid": notice.session_id,
        "events": {LOGOUT_EVENT: {}},
    });
    let token = signer.sign(TokenKind::Logout, &claims).map_err(|error| error.to_string())?;

    let form = HeaderValue::from_static("application/x-www-form-urlencoded");
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, form)]);
    let body = format!("logout_token={token}").into_bytes();
    let response = http.send(Method::POST, url, headers, body).await;
    let status = response.map_err(|error| error.to_string())?.status();
    if !status.is_success() {
        return Err(HttpError::Status(status.as_u16()).to_string());
    }
    Ok(())
}
