//! Sends messages to receivers of notifications, in the format of their kind.

use std::error::Error;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_base::net::client_tls::{ClientTlsOptions, TrustedRoots};
use muster_base::net::http_client::{HttpClient, HttpError, check_address, read_body};
use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_base::secrets::data_key::DataKey;
use muster_base::secrets::entropy;
use muster_log::{ReceiverKind, ReceiverRecord, ReceiverSettings};
use muster_replica::receiver_url;
use muster_state::incidents::ReceiverSet;
use muster_state::notifications::{name_of, urls_of};
use muster_state::{LogTime, State, limits};
use reqwest::header::{
    AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER,
};
use reqwest::{Method, Response, StatusCode, Url};
use serde_json::{Value, json};

use super::alerts::{self, ALERTS_PATH};
use super::cloud_event::CloudEvent;
use super::credentials::{self, Credentials, header_value};
use super::links::{ConsoleSettings, Links};
use super::message::{Message, SendError};
use super::origin::Origin;
use super::smtp::{self, Recipients, SmtpClient};
use super::text::{DETAILS_MAX, Text};
use super::{email, pagerduty, slack, teams, webhook_secret};

/// Statuses of a receiver that cannot process any request at the moment.
const UNAVAILABLE: [StatusCode; 5] = [
    StatusCode::REQUEST_TIMEOUT,
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::BAD_GATEWAY,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
];
/// The most bytes of a response that are read to find the reason of a failure.
const REASON_BYTES_MAX: usize = 4096;
/// For an HTTP request with its response. Standard Webhooks recommends 15 to 30 seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const TEST_MAIL_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends messages to receivers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NotificationSender {
    http: HttpClient,
    smtp: SmtpClient,
    data_key: Option<DataKey>,
    console: ConsoleSettings,
}

/// The result of a request to one URL of a receiver.
#[derive(Clone, Debug)]
pub struct TestResult {
    /// The URL, with its secret part masked.
    pub url: String,
    /// Empty if the request has succeeded.
    pub error: String,
}

/// One URL of a receiver, with its decrypted secrets.
struct Target<'a> {
    receiver: &'a ReceiverRecord,
    kind: ReceiverKind,
    url: Url,
    credentials: Credentials,
    origin: Origin,
}

impl NotificationSender {
    pub fn new(
        roots: &TrustedRoots,
        data_key: Option<DataKey>,
    ) -> Result<NotificationSender, String> {
        let tls = ClientTlsOptions::with_roots(roots);
        let http = HttpClient::new(&tls)?.with_timeout(REQUEST_TIMEOUT);
        let smtp = SmtpClient::new(&tls)?;
        let console = ConsoleSettings::default();
        Ok(NotificationSender { http, smtp, data_key, console })
    }

    /// Adds links to the console to all messages.
    #[must_use]
    pub fn with_console(self, console: ConsoleSettings) -> NotificationSender {
        NotificationSender { console, ..self }
    }

    /// Builds the same links that messages contain.
    pub fn links(&self, state: &State) -> Links {
        Links::new(&self.console, state)
    }

    fn data_key(&self) -> Option<&DataKey> {
        self.data_key.as_ref()
    }

    /// Sends a message to one `url` of a receiver. The URL is given as it is stored, so it may be
    /// encrypted. Only e-mail awaits `is_still_leader`, because an SMTP session can take minutes
    /// before the content is sent.
    pub async fn send(
        &self,
        state: &State,
        receiver: &ReceiverRecord,
        url: &str,
        message: &Message,
        is_still_leader: impl Future<Output = bool>,
    ) -> Result<(), SendError> {
        let target = self.target(state, receiver, url).map_err(clip_error)?;
        let message = message.clone().with_current_clusters(state);
        Box::pin(self.send_to(&target, &message, state, is_still_leader)).await.map_err(clip_error)
    }

    /// Sends a sample to all URLs of a receiver.
    pub async fn send_test(&self, receiver: &ReceiverRecord, state: &State) -> Vec<TestResult> {
        let Some(settings) = &receiver.settings else { return Vec::new() };
        let id = format!("test-{}", entropy::uuid());
        let masked = receiver_url::masked(receiver, self.data_key());
        let results = settings.urls.iter().map(async |url| {
            let sent =
                self.send(state, receiver, url, &Message::Test(id.clone()), async { true }).await;
            sent.err().map_or_default(|error| error.text().to_owned())
        });
        let errors = futures::future::join_all(results).await;
        masked.into_iter().zip(errors).map(|(url, error)| TestResult { url, error }).collect()
    }

    /// Whether this replica reaches any server of the receiver. It sends no message and no credential.
    pub async fn reaches(&self, receiver: &ReceiverRecord) -> bool {
        let probes = urls_of(receiver).iter().map(async |stored| {
            let Ok(url) = receiver_url::decrypt(name_of(receiver), stored, self.data_key()) else {
                // A wrong data key is a problem of its own, and says nothing about the network.
                return true;
            };
            let Ok(url) = Url::parse(&url) else { return false };
            tokio::time::timeout(PROBE_TIMEOUT, self.reaches_server(&url)).await.unwrap_or(false)
        });
        futures::future::join_all(probes).await.contains(&true)
    }

    async fn reaches_server(&self, url: &Url) -> bool {
        if smtp::is_server_url(url) {
            return self.smtp.reaches(url).await;
        }

        // The probe is a whole request, because a connection may reach only a proxy. Any status counts.
        let Ok(origin) = Url::parse(&url.origin().ascii_serialization()) else { return false };
        self.http.send(Method::OPTIONS, origin, HeaderMap::new(), Vec::new()).await.is_ok()
    }

    fn target<'a>(
        &self,
        state: &State,
        receiver: &'a ReceiverRecord,
        url: &str,
    ) -> Result<Target<'a>, SendError> {
        let url = receiver_url::decrypt(name_of(receiver), url, self.data_key())
            .map_err(SendError::unavailable)?;
        Ok(Target {
            receiver,
            kind: receiver.settings.as_ref().map_or_default(ReceiverSettings::kind),
            url: Url::parse(&url).map_err(SendError::unavailable)?,
            credentials: credentials::decrypt(receiver, self.data_key())
                .map_err(SendError::unavailable)?,
            origin: Origin::new(&self.console, state),
        })
    }

    async fn send_to(
        &self,
        target: &Target<'_>,
        message: &Message,
        state: &State,
        is_still_leader: impl Future<Output = bool>,
    ) -> Result<(), SendError> {
        let origin = &target.origin;
        let bodies = match target.kind {
            ReceiverKind::Webhook => return self.send_event(target, message, state).await,
            ReceiverKind::Alertmanager => return self.send_alerts(target, message, state).await,
            ReceiverKind::Email => return self.send_email(target, message, is_still_leader).await,
            ReceiverKind::Slack => Vec::from_iter(slack::body(message, origin)),
            ReceiverKind::Teams => Vec::from_iter(teams::body(message, origin)),
            ReceiverKind::Pagerduty => {
                pagerduty::events(message, &target.credentials.routing_key, origin)
            }
            ReceiverKind::Watchdog => Vec::from_iter(sign_of_life(message, &origin.id)),
            ReceiverKind::Unspecified => Vec::new(),
        };
        if bodies.is_empty() {
            return Err(no_format());
        }

        for body in bodies {
            let headers = headers(&target.credentials)?;
            let mut response = self.post(target.url.clone(), headers, body.to_string()).await?;
            check_response(target.kind, &mut response).await?;
        }
        Ok(())
    }

    async fn send_event(
        &self,
        target: &Target<'_>,
        message: &Message,
        state: &State,
    ) -> Result<(), SendError> {
        let now = wall_clock();
        let origin = &target.origin;
        let event = match message {
            Message::Test(id) => Some(CloudEvent::sample(id.clone(), now.as_micros(), origin)),
            Message::Events(notices) => CloudEvent::of(notices, origin),
            Message::Reminder { notices, omitted, .. } => {
                let previous = target.receiver.repeated();
                Some(CloudEvent::reminder(notices, *omitted, previous, now, origin))
            }
            Message::Digest(_)
            | Message::Page { .. }
            | Message::Alerts(_)
            | Message::SignOfLife => None,
        };
        let event = event.ok_or_else(no_format)?;

        let secrets = webhook_secret::decrypt(target.receiver, self.data_key(), state.time())
            .map_err(SendError::unavailable)?;
        let timestamp = now.as_seconds();
        let signature = webhook_secret::sign(&secrets, &event.id, timestamp, &event.body);

        let mut headers = headers(&target.credentials)?;
        for (name, value) in [
            ("content-type", "application/cloudevents+json; charset=utf-8".to_owned()),
            ("webhook-id", event.id),
            ("webhook-timestamp", timestamp.to_string()),
            ("webhook-signature", signature),
        ] {
            let value = HeaderValue::from_str(&value).map_err(SendError::unavailable)?;
            headers.insert(HeaderName::from_static(name), value);
        }
        let mut response = self.post(target.url.clone(), headers, event.body).await?;
        check_response(target.kind, &mut response).await
    }

    async fn send_alerts(
        &self,
        target: &Target<'_>,
        message: &Message,
        state: &State,
    ) -> Result<(), SendError> {
        let receiver = ReceiverSet::of(target.receiver);
        let now = wall_clock();
        let alerts: Value = match message {
            Message::Alerts(incidents) => incidents
                .iter()
                .flat_map(|it| alerts::of(it, receiver, state, &target.origin, now))
                .collect(),
            Message::Test(_) => {
                json!([alerts::sample(&target.origin, now)])
            }
            _ => {
                return Err(no_format());
            }
        };

        let mut url = target.url.clone();
        let headers = headers(&target.credentials)?;
        // Error pages often repeat the path and the headers of the request, in any encoding.
        let may_log_body = !receiver_url::has_secret_part(&url)
            && !headers.values().any(HeaderValue::is_sensitive);
        url.set_path(&format!("{}{ALERTS_PATH}", url.path().trim_end_matches('/')));

        let mut response = self.post(url, headers, alerts.to_string()).await?;
        let sent = check_response(target.kind, &mut response).await;
        if sent.as_ref().is_err_and(SendError::is_rejection) {
            let reason = read_body(&mut response, REASON_BYTES_MAX).await.unwrap_or_default();
            let reason = String::from_utf8_lossy(&reason);
            tracing::warn!(
                receiver = name_of(target.receiver),
                status = %response.status(),
                reason = may_log_body.then_some(reason.trim()),
                "alerts rejected by Alertmanager"
            );
        }
        sent
    }

    async fn send_email(
        &self,
        target: &Target<'_>,
        message: &Message,
        is_still_leader: impl Future<Output = bool>,
    ) -> Result<(), SendError> {
        let text = Text::of(message, DETAILS_MAX, &target.origin).ok_or_else(no_format)?;
        let settings = target.receiver.settings.as_ref().ok_or_else(no_format)?;
        let recipients = email::Addresses::parse(&settings.email_to);
        let email = email::compose(&text, &settings.email_from, &recipients)?;
        let send = |required| {
            self.smtp.send(&target.url, &target.credentials, &email, required, is_still_leader)
        };
        if !matches!(message, Message::Test(_)) {
            return send(Recipients::Any).await;
        }
        // A person waits for the result, which must show each refused recipient.
        let sent = tokio::time::timeout(TEST_MAIL_TIMEOUT, send(Recipients::All)).await;
        sent.map_err(|_| SendError::unavailable(HttpError::Timeout))??;
        recipients.check_all_valid()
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

/// This machine's time. Receivers compare timestamps with their clocks, so log time would not do.
pub(crate) fn wall_clock() -> LogTime {
    LogTime::from_micros(SystemClock.now().0)
}

fn no_format() -> SendError {
    SendError::Rejected("this kind of receiver does not support this message".to_owned())
}

fn sign_of_life(message: &Message, group: &str) -> Option<Value> {
    if !matches!(message, Message::SignOfLife | Message::Test(_)) {
        return None;
    }

    let kind =
        if matches!(message, Message::Test(_)) { "muster.Test" } else { "muster.SignOfLife" };
    Some(json!({
        "type": kind,
        "source": format!("/muster/{group}"),
        "time": clock::rfc3339(wall_clock().as_micros()),
    }))
}

/// The headers of a request with JSON. Those from `credentials` are marked as sensitive.
fn headers(credentials: &Credentials) -> Result<HeaderMap, SendError> {
    let Credentials { username, password, token, .. } = credentials;
    let invalid = || SendError::Rejected("a header or token is invalid: set it again".to_owned());
    let secret = |text: &str| {
        let mut value = header_value(text).ok_or_else(invalid)?;
        value.set_sensitive(true);
        Ok::<_, SendError>(value)
    };

    let mut headers = HeaderMap::new();
    for (name, value) in &credentials.headers {
        headers.append(name.parse::<HeaderName>().map_err(|_| invalid())?, secret(value)?);
    }
    if !token.is_empty() {
        headers.insert(AUTHORIZATION, secret(&format!("Bearer {token}"))?);
    } else if !username.is_empty() {
        let encoded = STANDARD.encode(format!("{username}:{password}"));
        headers.insert(AUTHORIZATION, secret(&format!("Basic {encoded}"))?);
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(headers)
}

/// Whether the service has accepted the message. A failure's body stays unread, except from Slack and
/// `PagerDuty`, which explain it there.
async fn check_response(kind: ReceiverKind, response: &mut Response) -> Result<(), SendError> {
    let wait = requested_wait(response);
    if response.status().is_success() {
        return check_success(kind, response, wait).await;
    }

    let result = check_status(kind, response.status(), wait);
    let reason_in = match kind {
        ReceiverKind::Pagerduty => pagerduty::reason,
        ReceiverKind::Slack => slack::reason,
        _ => return result,
    };
    let body = read_body(response, REASON_BYTES_MAX).await.unwrap_or_default();
    match (result, reason_in(&String::from_utf8_lossy(&body))) {
        (Err(SendError::Rejected(text)), Some(reason)) => {
            Err(SendError::Rejected(format!("{text}: {reason}")))
        }
        (Err(SendError::Refused(text)), Some(reason)) => {
            Err(SendError::Refused(format!("{text}: {reason}")))
        }
        (result, _) => result,
    }
}

/// A status of success proves little: Slack and Teams may report a failure only in the body, and a
/// gateway answers with its sign-in page.
async fn check_success(
    kind: ReceiverKind,
    response: &mut Response,
    wait: Option<Duration>,
) -> Result<(), SendError> {
    let content_type = response.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
    let claims_html = content_type.is_some_and(|it| it.to_ascii_lowercase().contains("html"));
    if !claims_html && ![ReceiverKind::Slack, ReceiverKind::Teams].contains(&kind) {
        return Ok(());
    }

    let web_page = || SendError::unavailable("the answer is a web page: check the URL");
    let body = match read_body(response, REASON_BYTES_MAX).await {
        Ok(body) => body,
        Err(HttpError::TooLarge) if claims_html => return Err(web_page()),
        // Slack repeats a message that it has accepted, and failures are short.
        Err(HttpError::TooLarge) => return Ok(()),
        Err(error) => return Err(SendError::unavailable(describe(&error))),
    };
    let body = String::from_utf8_lossy(&body);
    // Many services accept with a line of HTML, but a sign-in page is a whole document.
    let lower_case = body.to_ascii_lowercase();
    if lower_case.contains("<!doctype") || lower_case.contains("<html") {
        return Err(web_page());
    }

    match kind {
        ReceiverKind::Slack => {
            slack::failure(&body).map_or(Ok(()), |it| Err(SendError::Rejected(it)))
        }
        ReceiverKind::Teams => {
            teams::failure_status(&body).map_or(Ok(()), |status| check_status(kind, status, wait))
        }
        _ => Ok(()),
    }
}

fn requested_wait(response: &Response) -> Option<Duration> {
    retry_after(response.headers().get(RETRY_AFTER)?.to_str().ok()?, wall_clock())
}

fn check_status(
    kind: ReceiverKind,
    status: StatusCode,
    wait: Option<Duration>,
) -> Result<(), SendError> {
    let text = format!("HTTP status {}", status.as_u16());
    // Without requests, Alertmanager resolves its alerts and a watchdog raises an alarm. So
    // neither is disabled by HTTP 410.
    let may_be_disabled = ![ReceiverKind::Alertmanager, ReceiverKind::Watchdog].contains(&kind);
    if status.is_success() {
        Ok(())
    } else if status == StatusCode::GONE && may_be_disabled {
        Err(SendError::Gone)
    } else if UNAVAILABLE.contains(&status) {
        Err(SendError::Unavailable(text, wait))
    } else if status.is_client_error() {
        Err(SendError::Refused(text))
    } else if status.is_redirection() {
        Err(SendError::Rejected(format!("{text}: redirects are not followed")))
    } else {
        Err(SendError::Rejected(text))
    }
}

/// The value of `Retry-After`: seconds, or a date.
fn retry_after(value: &str, now: LogTime) -> Option<Duration> {
    if let Ok(seconds) = value.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let end = httpdate::parse_http_date(value).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(end.saturating_sub(now - LogTime::NEVER))
}

/// The text of an error, followed by its innermost cause.
fn describe(error: &HttpError) -> String {
    let mut cause: &dyn Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    let text = error.to_string();
    let cause = cause.to_string();
    if text.contains(&cause) { text } else { format!("{text}: {cause}") }
}

/// Makes the text of an error one line that is short enough for the replicated state.
fn clip_error(error: SendError) -> SendError {
    let clip = |text: &str| crate::sizes::clip(text, limits::DELIVERY_ERROR_BYTES_MAX);
    match error {
        SendError::Gone => SendError::Gone,
        SendError::Unavailable(text, wait) => SendError::Unavailable(clip(&text), wait),
        SendError::Rejected(text) => SendError::Rejected(clip(&text)),
        SendError::Refused(text) => SendError::Refused(clip(&text)),
        SendError::Undeliverable(text) => SendError::Undeliverable(clip(&text)),
    }
}

/// Checks a URL of a receiver; returns what is wrong with it.
pub fn check_receiver_url(kind: ReceiverKind, url: &str) -> Result<(), &'static str> {
    if url.contains(&format!("/{}", receiver_url::MASK)) {
        return Err("it is a masked URL from Muster's output: give the complete URL");
    }

    let url = if kind == ReceiverKind::Email {
        let url = Url::parse(url).ok().filter(smtp::is_server_url);
        url.ok_or("it must be like smtp://host.example:587, smtps://host.example:465 or smtp+insecure://host.example:25")?
    } else {
        let url = Url::parse(url).map_err(|_| "it must be like https://host.example/path")?;
        if !["http", "https"].contains(&url.scheme()) {
            return Err("it must start with https:// or http://");
        }
        url
    };

    if !url.username().is_empty() || url.password().is_some() {
        return Err("it must not have a user name or password");
    }
    if kind == ReceiverKind::Alertmanager && (url.query().is_some() || url.fragment().is_some()) {
        return Err("the URL of an Alertmanager must not have a query string");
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
        use ReceiverKind::{Alertmanager, Email, Slack, Webhook};
        for (kind, url) in [
            (Webhook, "https://hooks.example/a?b=c"),
            (Alertmanager, "http://alerts.example:9093/prefix/"),
            (Email, "smtp://mail.example"),
            (Email, "smtps://[::1]:465/"),
            (Email, "smtp+insecure://relay.example"),
        ] {
            assert_eq!(check_receiver_url(kind, url), Ok(()), "{url}");
        }
        for (kind, url) in [
            (Email, "https://mail.example"),
            (Email, "smtp:mail.example"),
            (Email, "smtp://mail.example?tls=no"),
            (Email, "smtp://user:password@mail.example"),
            (Slack, "smtp://mail.example"),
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
        let wait = Some(Duration::from_secs(20));
        let check = |status| {
            check_status(ReceiverKind::Webhook, StatusCode::from_u16(status).unwrap(), wait)
        };
        assert_eq!(check(204), Ok(()));
        assert_eq!(check(410), Err(SendError::Gone));
        for status in [408, 429, 502, 503, 504] {
            let expected = SendError::Unavailable(format!("HTTP status {status}"), wait);
            assert_eq!(check(status), Err(expected));
        }
        for status in [400, 404] {
            assert!(matches!(check(status), Err(SendError::Refused(_))), "{status}");
        }
        for status in [302, 500] {
            assert!(matches!(check(status), Err(SendError::Rejected(_))), "{status}");
        }
        for kind in [ReceiverKind::Alertmanager, ReceiverKind::Watchdog] {
            let result = check_status(kind, StatusCode::GONE, None);
            assert!(matches!(result, Err(SendError::Refused(_))), "{kind:?}");
        }
    }

    #[tokio::test]
    async fn a_success_counts_only_if_the_service_has_accepted_the_message() {
        use ReceiverKind::{Alertmanager, Pagerduty, Slack, Teams, Watchdog, Webhook};
        let check = async |kind, content_type: &'static str, body: &str| {
            let mut response = hyper::Response::new(body.to_owned());
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
            let result = check_response(kind, &mut Response::from(response)).await;
            result.map_err(|error| error.text().to_owned())
        };

        let long_page = "<p>hush</p>".repeat(REASON_BYTES_MAX);
        for kind in [Alertmanager, Pagerduty, Slack, Teams, Watchdog, Webhook] {
            assert_eq!(check(kind, "text/html", "ok").await, Ok(()), "{kind:?}");
            for page in ["<!DOCTYPE html><title>hush</title>", long_page.as_str()] {
                let error = check(kind, "text/html; charset=utf-8", page).await.unwrap_err();
                assert_eq!(error, "the answer is a web page: check the URL");
            }
        }

        assert!(check(Slack, "text/plain", "<html>").await.is_err());

        let json = "application/json";
        assert_eq!(check(Slack, json, r#"{"ok": true}"#).await, Ok(()));
        let known = check(Slack, json, r#"{"ok": false, "error": "channel_not_found"}"#).await;
        assert_eq!(known.unwrap_err(), "Slack has not accepted the message: channel_not_found");
        let other = check(Slack, json, r#"{"ok": false, "error": "hush"}"#).await;
        assert_eq!(other.unwrap_err(), "Slack has not accepted the message");
    }

    #[test]
    fn retry_after_is_a_number_or_a_date() {
        for (value, seconds) in [
            ("20", Some(20)),
            ("Thu, 01 Jan 1970 00:01:30 GMT", Some(30)),
            ("Thu, 01 Jan 1970 00:00:30 GMT", Some(0)),
            ("-1", None),
            ("soon", None),
        ] {
            let wait = retry_after(value, LogTime::from_micros(60_000_000));
            assert_eq!(wait, seconds.map(Duration::from_secs), "{value}");
        }
    }

    #[test]
    fn credentials_become_headers() {
        let mut credentials = Credentials {
            username: "user".to_owned(),
            password: "hush".to_owned(),
            headers: vec![("X-Scope".to_owned(), "a".to_owned())],
            ..Credentials::default()
        };
        let sent = headers(&credentials).unwrap();
        assert_eq!(sent["authorization"], "Basic dXNlcjpodXNo");
        assert_eq!(sent["x-scope"], "a");
        credentials.token = "hush".to_owned();
        assert_eq!(headers(&credentials).unwrap()["authorization"], "Bearer hush");
        credentials.token = "hush\n".to_owned();
        assert!(!headers(&credentials).unwrap_err().text().contains("hush"));
    }

    #[test]
    fn errors_can_be_stored() {
        let error = clip_error(SendError::Rejected("ä\r\n".repeat(200)));
        limits::check_text("error", error.text(), limits::DELIVERY_ERROR_BYTES_MAX).unwrap();
    }
}
