//! Sends requests to receivers of notifications.

use std::error::Error;

use muster_proto::muster::log::v1::{ReceiverKind, ReceiverRecord};
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Response, StatusCode, Url};

use super::alerts::{self, ALERTS_PATH};
use super::cloud_event::CloudEvent;
use super::message::{Message, SendError};
use super::{receiver_url, webhook_secret};
use crate::net::client_tls::{ClientTlsOptions, TrustedRoots};
use crate::net::http_client::{HttpClient, HttpError, check_address, read_body};
use crate::runtime::clock::{Clock as _, SystemClock};
use crate::secrets::data_key::DataKey;
use crate::secrets::entropy;
use crate::state::notifications::{bit_of, name_of};
use crate::state::{LogTime, State, limits};

/// Statuses of a receiver that cannot process any request at the moment.
const UNAVAILABLE: [StatusCode; 5] = [
    StatusCode::REQUEST_TIMEOUT,
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::BAD_GATEWAY,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
];
/// Bytes of the reason of Alertmanager that are logged.
const REASON_BYTES_MAX: usize = 4096;

/// Sends requests to receivers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NotificationSender {
    http: HttpClient,
    data_key: Option<DataKey>,
}

/// The result of a request to one URL of a receiver.
#[derive(Clone, Debug)]
pub struct TestResult {
    /// Masked.
    pub url: String,
    /// Empty = success.
    pub error: String,
}

impl NotificationSender {
    pub fn new(
        roots: &TrustedRoots,
        data_key: Option<DataKey>,
    ) -> Result<NotificationSender, String> {
        let http = HttpClient::new(&ClientTlsOptions::with_roots(roots))?;
        Ok(NotificationSender { http, data_key })
    }

    fn data_key(&self) -> Option<&DataKey> {
        self.data_key.as_ref()
    }

    fn decrypt_url(&self, receiver: &ReceiverRecord, stored: &str) -> Result<Url, SendError> {
        let url = receiver_url::decrypt(name_of(receiver), stored, self.data_key())
            .map_err(SendError::unavailable)?;
        Url::parse(&url).map_err(SendError::unavailable)
    }

    /// Sends a message to one URL of a receiver, which is in its stored form.
    pub async fn send(
        &self,
        (state, receiver): (&State, &ReceiverRecord),
        url: &str,
        message: &Message,
    ) -> Result<(), SendError> {
        let (kind, now) = (receiver.settings.as_ref().map(|it| it.kind()), wall_clock());
        let event = match message {
            Message::Alerts(incidents) => {
                let alerts =
                    incidents.iter().flat_map(|it| alerts::of(it, bit_of(receiver), state, now));
                return self.send_alerts(receiver, url, &alerts.collect::<Vec<_>>()).await;
            }
            Message::Test(_) if kind == Some(ReceiverKind::Alertmanager) => {
                return self.send_alerts(receiver, url, &[alerts::sample(state, now)]).await;
            }
            Message::Test(id) => Some(CloudEvent::sample(id.clone(), now.0, state)),
            Message::Events(notices) => CloudEvent::of(notices, state),
            Message::Reminder { notices, omitted } => Some(CloudEvent::reminder(
                notices,
                *omitted,
                (LogTime(receiver.repeated_us), now),
                state,
            )),
            Message::Digest(_) | Message::Page { .. } | Message::SignOfLife => None,
        };
        let event = event.ok_or_else(|| {
            SendError::Rejected("the receiver has no format for the message".to_owned())
        })?;
        self.send_event(receiver, url, event, state.time()).await
    }

    async fn send_event(
        &self,
        receiver: &ReceiverRecord,
        url: &str,
        event: CloudEvent,
        now: LogTime,
    ) -> Result<(), SendError> {
        let unavailable = |error: &dyn Error| SendError::unavailable(error);
        let secrets = webhook_secret::decrypt(receiver, self.data_key.as_ref(), now)
            .map_err(|error| unavailable(&error))?;
        let timestamp = wall_clock().0 / 1_000_000;
        let signature = webhook_secret::sign(&secrets, &event.id, timestamp, &event.body);
        let mut headers = HeaderMap::new();
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/cloudevents+json; charset=utf-8"),
        );
        for (name, value) in [
            ("webhook-id", event.id),
            ("webhook-timestamp", timestamp.to_string()),
            ("webhook-signature", signature),
        ] {
            let value = HeaderValue::from_str(&value).map_err(|error| unavailable(&error))?;
            headers.insert(HeaderName::from_static(name), value);
        }
        let response = self.post(self.decrypt_url(receiver, url)?, headers, event.body).await?;
        check_status(response.status())
    }

    async fn send_alerts(
        &self,
        receiver: &ReceiverRecord,
        url: &str,
        alerts: &[serde_json::Value],
    ) -> Result<(), SendError> {
        let mut url = self.decrypt_url(receiver, url)?;
        // Error pages often repeat the path of the request, in any encoding.
        let may_log_body = !receiver_url::has_secret_part(&url);
        url.set_path(&format!("{}{ALERTS_PATH}", url.path().trim_end_matches('/')));
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let body = serde_json::Value::from(alerts).to_string();
        let mut response = self.post(url, headers, body).await?;
        let sent = check_status(response.status());
        if matches!(sent, Err(SendError::Rejected(_))) {
            let reason = read_body(&mut response, REASON_BYTES_MAX).await.unwrap_or_default();
            let reason = String::from_utf8_lossy(&reason);
            tracing::warn!(
                receiver = name_of(receiver),
                status = %response.status(),
                reason = may_log_body.then_some(reason.trim()),
                "alerts rejected by Alertmanager"
            );
        }
        sent
    }

    /// Sends a sample to all URLs of a receiver.
    pub async fn send_test(&self, receiver: &ReceiverRecord, state: &State) -> Vec<TestResult> {
        let Some(settings) = &receiver.settings else { return Vec::new() };
        let id = format!("test-{}", entropy::uuid());
        let masked = receiver_url::masked(receiver, self.data_key());
        let results = settings.urls.iter().map(async |url| {
            let sent = self.send((state, receiver), url, &Message::Test(id.clone())).await;
            sent.err().map(|error| error.text().to_owned()).unwrap_or_default()
        });
        let errors = futures::future::join_all(results).await;
        masked.into_iter().zip(errors).map(|(url, error)| TestResult { url, error }).collect()
    }

    async fn post(
        &self,
        url: Url,
        headers: HeaderMap,
        body: String,
    ) -> Result<Response, SendError> {
        let sent = self.http.send(Method::POST, url, headers, body.into_bytes()).await;
        sent.map_err(|error| SendError::unavailable(describe(&error)))
    }
}

/// The time that receivers compare with their own.
pub(crate) fn wall_clock() -> LogTime {
    LogTime(SystemClock.now().0)
}

fn check_status(status: StatusCode) -> Result<(), SendError> {
    let text = format!("HTTP status {}", status.as_u16());
    if status.is_success() {
        Ok(())
    } else if status == StatusCode::GONE {
        Err(SendError::Gone)
    } else if UNAVAILABLE.contains(&status) {
        Err(SendError::unavailable(text))
    } else if status.is_redirection() {
        Err(SendError::Rejected(format!("{text}: redirects are not followed")))
    } else {
        Err(SendError::Rejected(text))
    }
}

/// The error with its first cause.
fn describe(error: &HttpError) -> String {
    let mut cause: &dyn Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    let (text, cause) = (error.to_string(), cause.to_string());
    let text = if text.contains(&cause) { text } else { format!("{text}: {cause}") };
    let text = text.replace(char::is_control, " ");
    let end = text.floor_char_boundary(limits::DELIVERY_ERROR_BYTES_MAX);
    text.get(..end).unwrap_or_default().to_owned()
}

/// Checks a URL of a receiver; returns what is wrong with it.
pub fn check_receiver_url(kind: ReceiverKind, url: &str) -> Result<(), &'static str> {
    if url.contains(&format!("/{}", receiver_url::MASK)) {
        return Err("it is masked: give the complete URL");
    }
    let url = Url::parse(url).map_err(|_| "it must be like https://host.example/path")?;
    if !["http", "https"].contains(&url.scheme()) {
        return Err("it must start with https:// or http://");
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("it must not have a user name or password");
    }
    if kind == ReceiverKind::Alertmanager && (url.query().is_some() || url.fragment().is_some()) {
        return Err("the URL of an Alertmanager has no query");
    }
    if kind == ReceiverKind::Alertmanager && url.path().ends_with(ALERTS_PATH) {
        return Err("it must not include /api/v2/alerts");
    }
    check_address(&url).map_err(|_| "link-local addresses are blocked")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_usable_urls_are_accepted() {
        use ReceiverKind::{Alertmanager, Webhook};
        for (kind, url) in [
            (Webhook, "https://hooks.example/a?b=c"),
            (Alertmanager, "http://alerts.example:9093/prefix/"),
        ] {
            assert_eq!(check_receiver_url(kind, url), Ok(()), "{url}");
        }
        for (kind, url) in [
            (Webhook, "hooks.example"),
            (Webhook, "ftp://hooks.example"),
            (Webhook, "https://hooks.example/(secret)"),
            (Webhook, "https://user:password@hooks.example"),
            (Alertmanager, "http://alerts.example/?a=b"),
            (Alertmanager, "http://alerts.example/api/v2/alerts"),
        ] {
            assert!(check_receiver_url(kind, url).is_err(), "{url}");
        }
    }

    #[test]
    fn statuses_have_different_consequences() {
        let check = |status| check_status(StatusCode::from_u16(status).unwrap());
        assert_eq!(check(204), Ok(()));
        assert_eq!(check(410), Err(SendError::Gone));
        for status in [408, 429, 502, 503, 504] {
            assert!(matches!(check(status), Err(SendError::Unavailable(..))), "{status}");
        }
        for status in [302, 400, 404, 500] {
            assert!(matches!(check(status), Err(SendError::Rejected(_))), "{status}");
        }
    }
}
