//! Output about receivers of notifications.

use std::time::Duration;

use muster_proto::v1::{
    DeliveryAttempt, FailedNotification, ListReceiversResponse, NotificationReceiver,
    NotificationReceiverKind, ReceiverStatus,
};
use muster_state::selector::named_clusters::ClusterChoice;
use muster_text::format_duration;
use prost_types::Timestamp;
use serde::Serialize;

use crate::arguments::listing::table_rows;
use crate::format::changes::Settings;
use crate::format::go_format;
use crate::format::relative_time::{ago, in_future};
use crate::format::table::{or_dash, table};

const HEADER: [&str; 9] =
    ["NAME", "KIND", "SEVERITY", "REGIONS", "QUEUE", "FAILED", "LAST RESULT", "URL", "CLUSTERS"];

/// One row for each receiver, with its first URL.
pub(super) fn receiver_rows(response: &ListReceiversResponse) -> String {
    let first_row = |status: &ReceiverStatus| {
        url_rows(status.receiver.as_ref()?, status, response.time.as_ref()).into_iter().next()
    };
    let rows: Vec<_> = response.receivers.iter().filter_map(first_row).collect();
    table_rows(&table(HEADER, &rows), rows.len())
}

/// A setting that has its default is empty, so that going back to the default counts as dropping it.
pub(super) fn settings(receiver: &NotificationReceiver) -> Settings {
    let ClusterChoice { ids, labels } = ClusterChoice::of(&receiver.selector);
    let severity = Some(receiver.min_severity.clone()).filter(|severity| severity != "info");
    let repeat = repeat(receiver).and_then(|it| u64::try_from(it.as_millis()).ok());
    let is_watchdog = receiver.kind() == NotificationReceiverKind::Watchdog;
    vec![
        ("URLs", receiver.urls.join(", ")),
        ("minimum severity", severity.unwrap_or_default()),
        ("regions", receiver.regions.join(",")),
        ("clusters", ids.join(",")),
        ("selector", labels),
        (
            if is_watchdog { "ping every" } else { "remind every" },
            repeat.map(format_duration).unwrap_or_default(),
        ),
        ("sender", receiver.email_from.clone()),
        ("recipients", receiver.email_to.join(",")),
    ]
}

pub(super) fn receivers_text(response: &ListReceiversResponse) -> String {
    if response.receivers.is_empty() {
        return "no receivers: add one with muster receiver create\n".to_owned();
    }

    let now = response.time.as_ref();
    let mut rows = Vec::new();
    let mut failed_rows = Vec::new();
    for status in &response.receivers {
        let receiver = status.receiver.clone().unwrap_or_default();
        rows.extend(url_rows(&receiver, status, now));
        for failed in &status.failed {
            failed_rows.push(failed_row(&receiver.name, failed, now));
        }
    }

    let mut text = table(HEADER, &rows);
    for warning in response.receivers.iter().flat_map(|it| &it.warnings) {
        text.extend(["warning: ", &muster_text::escape::escape_line(warning), "\n"]);
    }
    let settings: Vec<_> = response.receivers.iter().filter_map(settings_row).collect();
    if !settings.is_empty() {
        text.push_str("\nFurther settings:\n");
        text.push_str(&table(["NAME", "SELECTOR", "REPEAT", "CREDENTIALS", "E-MAIL"], &settings));
    }
    if !failed_rows.is_empty() {
        text.push_str("\nFailed deliveries:\n");
        let header = ["NAME", "EVENT", "ATTEMPTS", "NEXT", "ERROR", "MESSAGE"];
        text.push_str(&table(header, &failed_rows));
    }
    text
}

/// One row for each URL. Only the first row has the columns of the receiver itself.
fn url_rows(
    receiver: &NotificationReceiver,
    status: &ReceiverStatus,
    now: Option<&Timestamp>,
) -> Vec<[String; 9]> {
    let mut rows = Vec::new();
    for (number, url) in receiver.urls.iter().enumerate() {
        let first = |text: String| if number == 0 { text } else { String::new() };
        rows.push([
            first(receiver.name.clone()),
            first(kind_name(receiver.kind()).to_owned()),
            first(receiver.min_severity.clone()),
            first(or_dash(&receiver.regions.join(","))),
            first(status.queue.to_string()),
            first(status.failed.len().to_string()),
            last_result(status, url, now),
            url.clone(),
            first(status.clusters.map_or_else(|| "-".to_owned(), |it| it.to_string())),
        ]);
    }
    rows
}

/// None if the receiver has none of these settings.
fn settings_row(status: &ReceiverStatus) -> Option<[String; 5]> {
    let receiver = status.receiver.as_ref()?;
    let repeat = repeat(receiver).and_then(|it| u64::try_from(it.as_millis()).ok());
    let email = (!receiver.email_to.is_empty())
        .then(|| format!("from {} to {}", receiver.email_from, receiver.email_to.join(",")));
    let settings = [
        receiver.selector.clone(),
        repeat.map(format_duration).unwrap_or_default(),
        status.credentials.join(","),
        email.unwrap_or_default(),
    ];
    if settings.iter().all(String::is_empty) {
        return None;
    }
    let [selector, repeat, credentials, email] = settings.map(|it| or_dash(&it));
    Some([receiver.name.clone(), selector, repeat, credentials, email])
}

/// The time between two reminders or signs of life, if there are any.
fn repeat(receiver: &NotificationReceiver) -> Option<Duration> {
    Duration::try_from(receiver.repeat?).ok().filter(|it| !it.is_zero())
}

fn failed_row(name: &str, failed: &FailedNotification, now: Option<&Timestamp>) -> [String; 6] {
    let event = failed.event.clone().unwrap_or_default();
    [
        name.to_owned(),
        or_dash(&event.id),
        failed.attempts.to_string(),
        in_future(failed.next_attempt.as_ref(), now),
        failed.error.clone(),
        event.message,
    ]
}

fn last_result(status: &ReceiverStatus, url: &str, now: Option<&Timestamp>) -> String {
    if status.disabled {
        return "disabled: HTTP status 410".to_owned();
    }
    let attempt = status.attempts.iter().find(|attempt| attempt.url == url);
    let Some(attempt) = attempt else { return "-".to_owned() };
    let result = if attempt.error.is_empty() { "ok" } else { &attempt.error };
    let result = match (&attempt.time, now) {
        (Some(time), Some(now)) => format!("{result}, {}", ago(Some(time), Some(now))),
        _ => result.to_owned(),
    };
    match &status.next_attempt {
        Some(next) => format!("{result}, next attempt {}", in_future(Some(next), now)),
        None => result,
    }
}

fn kind_name(kind: NotificationReceiverKind) -> &'static str {
    match kind {
        NotificationReceiverKind::Unspecified => "unknown",
        NotificationReceiverKind::Alertmanager => "alertmanager",
        NotificationReceiverKind::Webhook => "webhook",
        NotificationReceiverKind::Slack => "slack",
        NotificationReceiverKind::Teams => "teams",
        NotificationReceiverKind::Pagerduty => "pagerduty",
        NotificationReceiverKind::Email => "email",
        NotificationReceiverKind::Watchdog => "watchdog",
    }
}

#[derive(Serialize)]
pub(super) struct ReceiversJson<'a> {
    receivers: Vec<ReceiverJson<'a>>,
}

#[derive(Serialize)]
struct ReceiverJson<'a> {
    kind: &'static str,
    repeat_seconds: u64,
    credentials: &'a [String],
    next_attempt: Option<String>,
    matched_clusters: Option<u64>,
    warnings: &'a [String],
    disabled: bool,
    queue: u64,
    failed: Vec<FailedJson<'a>>,
    attempts: Vec<AttemptJson<'a>>,
    name: String,
    urls: Vec<String>,
    min_severity: String,
    regions: Vec<String>,
    selector: String,
    email_from: String,
    email_to: Vec<String>,
}

pub(super) fn receivers_json(response: &ListReceiversResponse) -> ReceiversJson<'_> {
    let receivers = response.receivers.iter().map(|status| {
        let receiver = status.receiver.clone().unwrap_or_default();
        ReceiverJson {
            kind: kind_name(receiver.kind()),
            repeat_seconds: repeat(&receiver).unwrap_or_default().as_secs(),
            credentials: &status.credentials,
            next_attempt: time_json(status.next_attempt.as_ref()),
            matched_clusters: status.clusters,
            warnings: &status.warnings,
            disabled: status.disabled,
            queue: status.queue,
            failed: status.failed.iter().map(failed_json).collect(),
            attempts: attempts_json(&status.attempts),
            name: receiver.name,
            urls: receiver.urls,
            min_severity: receiver.min_severity,
            regions: receiver.regions,
            selector: receiver.selector,
            email_from: receiver.email_from,
            email_to: receiver.email_to,
        }
    });
    ReceiversJson { receivers: receivers.collect() }
}

#[derive(Serialize)]
struct FailedJson<'a> {
    attempts: u32,
    next_attempt: Option<String>,
    error: &'a str,
    event: String,
    r#type: String,
    subject: String,
    message: String,
}

fn failed_json(failed: &FailedNotification) -> FailedJson<'_> {
    let event = failed.event.clone().unwrap_or_default();
    FailedJson {
        attempts: failed.attempts,
        next_attempt: time_json(failed.next_attempt.as_ref()),
        error: &failed.error,
        event: event.id,
        r#type: event.r#type,
        subject: event.subject,
        message: event.message,
    }
}

#[derive(Serialize)]
pub(super) struct AttemptJson<'a> {
    url: &'a str,
    time: Option<String>,
    ok: bool,
    error: &'a str,
}

pub(super) fn attempts_json(attempts: &[DeliveryAttempt]) -> Vec<AttemptJson<'_>> {
    let attempts = attempts.iter().map(|attempt| AttemptJson {
        url: &attempt.url,
        time: time_json(attempt.time.as_ref()),
        ok: attempt.error.is_empty(),
        error: &attempt.error,
    });
    attempts.collect()
}

fn time_json(time: Option<&Timestamp>) -> Option<String> {
    time.map(|time| go_format::rfc3339_or_nil(Some(time)))
}

pub(super) fn attempts_text(attempts: &[DeliveryAttempt]) -> String {
    let rows: Vec<_> = attempts
        .iter()
        .map(|attempt| {
            let result = if attempt.error.is_empty() { "ok" } else { &attempt.error };
            [attempt.url.clone(), result.to_owned()]
        })
        .collect();
    table(["URL", "RESULT"], &rows)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use muster_proto::v1::FleetEvent;

    use super::*;
    use crate::output;

    #[test]
    fn failed_deliveries_follow_the_receivers() {
        let time = |seconds| Some(Timestamp { seconds, nanos: 0 });
        let receiver = |name: &str, kind: NotificationReceiverKind, urls: &[&str]| {
            Some(NotificationReceiver {
                name: name.to_owned(),
                kind: kind.into(),
                urls: urls.iter().map(|url| (*url).to_owned()).collect(),
                min_severity: "info".to_owned(),
                ..NotificationReceiver::default()
            })
        };
        let event = FleetEvent {
            id: "01ARYZ6S410000000000000001".to_owned(),
            message: "cluster a LOST: three heartbeats are missing".to_owned(),
            ..FleetEvent::default()
        };
        let response = ListReceiversResponse {
            receivers: vec![
                ReceiverStatus {
                    receiver: receiver(
                        "alerts",
                        NotificationReceiverKind::Alertmanager,
                        &["http://a:9093", "http://b:9093"],
                    ),
                    attempts: vec![DeliveryAttempt {
                        url: "http://b:9093".to_owned(),
                        time: time(40),
                        error: "timed out".to_owned(),
                    }],
                    ..ReceiverStatus::default()
                },
                ReceiverStatus {
                    receiver: receiver("ops", NotificationReceiverKind::Webhook, &["https://c/d"]),
                    queue: 2,
                    failed: vec![FailedNotification {
                        event: Some(event),
                        attempts: 2,
                        next_attempt: time(130),
                        error: "HTTP status 500".to_owned(),
                    }],
                    attempts: vec![DeliveryAttempt {
                        url: "https://c/d".to_owned(),
                        time: time(95),
                        error: String::new(),
                    }],
                    ..ReceiverStatus::default()
                },
            ],
            time: time(100),
        };
        expect![[r#"
            NAME    KIND          SEVERITY  REGIONS  QUEUE  FAILED  LAST RESULT           URL            CLUSTERS
            alerts  alertmanager  info      -        0      0       -                     http://a:9093  -
                                                                    timed out, 1m00s ago  http://b:9093
            ops     webhook       info      -        2      1       ok, 5s ago            https://c/d    -

            Failed deliveries:
            NAME  EVENT                       ATTEMPTS  NEXT    ERROR            MESSAGE
            ops   01ARYZ6S410000000000000001  2         in 30s  HTTP status 500  cluster a LOST: three heartbeats are missing
        "#]].assert_eq(&receivers_text(&response));
        assert_eq!(
            output::to_json(receivers_json(&response))["receivers"][1]["failed"][0]["attempts"],
            2
        );
    }

    #[test]
    fn further_settings_and_the_next_attempt_are_shown() {
        let time = |seconds| Some(Timestamp { seconds, nanos: 0 });
        let url = "smtp://mail:587".to_owned();
        let status = ReceiverStatus {
            receiver: Some(NotificationReceiver {
                name: "mail".to_owned(),
                kind: NotificationReceiverKind::Email.into(),
                urls: vec![url.clone()],
                min_severity: "info".to_owned(),
                regions: Vec::new(),
                selector: "team=data".to_owned(),
                repeat: Some(prost_types::Duration { seconds: 30, nanos: 0 }),
                email_from: "m@x".to_owned(),
                email_to: vec!["a@x".to_owned(), "b@x".to_owned()],
            }),
            attempts: vec![DeliveryAttempt { url, time: time(95), error: "timed out".to_owned() }],
            credentials: vec!["password".to_owned()],
            next_attempt: time(125),
            ..ReceiverStatus::default()
        };
        let response = ListReceiversResponse { receivers: vec![status], time: time(100) };
        expect![[r#"
            NAME  KIND   SEVERITY  REGIONS  QUEUE  FAILED  LAST RESULT                             URL              CLUSTERS
            mail  email  info      -        0      0       timed out, 5s ago, next attempt in 25s  smtp://mail:587  -

            Further settings:
            NAME  SELECTOR   REPEAT  CREDENTIALS  E-MAIL
            mail  team=data  30s     password     from m@x to a@x,b@x
        "#]].assert_eq(&receivers_text(&response));
    }
}
