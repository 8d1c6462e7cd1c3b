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

use crate::format::changes::Settings;
use crate::format::go_format;
use crate::format::relative_time::{ago, in_future};
use crate::format::table::{BLANK, Table, yes_or_no};

/// One row for each receiver, with its first URL.
pub(super) fn receiver_rows(response: &ListReceiversResponse) -> String {
    url_table(response, 1).rows()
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
            repeat.map_or_default(format_duration),
        ),
        ("sender", receiver.email_from.clone()),
        ("recipients", receiver.email_to.join(",")),
        ("state", if receiver.paused { "paused" } else { "" }.to_owned()),
    ]
}

pub(super) fn receivers_text(response: &ListReceiversResponse) -> String {
    let mut text = url_table(response, usize::MAX)
        .text_or("no receivers: add one with muster receiver create");
    for warning in response.receivers.iter().flat_map(|it| &it.warnings) {
        text.extend(["warning: ", &muster_text::escape::escape_line(warning), "\n"]);
    }

    let with_settings = receivers(response).filter(|(receiver, status)| {
        !receiver.selector.is_empty()
            || repeat(receiver).is_some()
            || !status.credentials.is_empty()
            || !receiver.email_to.is_empty()
    });
    let settings = Table::of(with_settings)
        .column("NAME", |(it, _)| &it.name)
        .column("SELECTOR", |(it, _)| &it.selector)
        .optional("REPEAT", |(it, _)| {
            u64::try_from(repeat(it)?.as_millis()).ok().map(format_duration)
        })
        .column("CREDENTIALS", |(_, status)| status.credentials.join(","))
        .optional("E-MAIL", |(it, _)| {
            let recipients = it.email_to.join(",");
            (!recipients.is_empty()).then(|| format!("from {} to {recipients}", it.email_from))
        });

    let failed = receivers(response)
        .flat_map(|(receiver, status)| status.failed.iter().map(|failed| (&receiver.name, failed)));
    let failed = Table::of(failed)
        .column("NAME", |(name, _)| name)
        .optional("EVENT", |(_, it)| Some(&it.event.as_ref()?.id))
        .column("ATTEMPTS", |(_, it)| it.attempts)
        .column("NEXT", |(_, it)| in_future(it.next_attempt.as_ref(), response.time.as_ref()))
        .column("ERROR", |(_, it)| &it.error)
        .optional("MESSAGE", |(_, it)| Some(&it.event.as_ref()?.message));
    text + &settings.section("\nFurther settings:") + &failed.section("\nFailed deliveries:")
}

fn receivers(
    response: &ListReceiversResponse,
) -> impl Iterator<Item = (&NotificationReceiver, &ReceiverStatus)> {
    response.receivers.iter().filter_map(|status| Some((status.receiver.as_ref()?, status)))
}

#[derive(Clone, Copy)]
struct UrlRow<'a> {
    receiver: &'a NotificationReceiver,
    status: &'a ReceiverStatus,
    url: &'a String,
    is_first: bool,
}

/// One row for each URL. Only the first row of a receiver has the columns of the receiver itself.
fn url_table(response: &ListReceiversResponse, urls_max: usize) -> Table<UrlRow<'_>> {
    let rows = receivers(response).flat_map(|(receiver, status)| {
        let urls = receiver.urls.iter().take(urls_max).enumerate();
        urls.map(move |(position, url)| UrlRow { receiver, status, url, is_first: position == 0 })
    });
    let once = |row: UrlRow<'_>, text: &str| if row.is_first { text } else { BLANK }.to_owned();
    Table::of(rows)
        .column("NAME", |it| once(it, &it.receiver.name))
        .column("KIND", |it| once(it, kind_name(it.receiver.kind())))
        .column("SEVERITY", |it| once(it, &it.receiver.min_severity))
        .column("REGIONS", |it| once(it, &it.receiver.regions.join(",")))
        .column("QUEUE", |it| once(it, &it.status.queue.to_string()))
        .column("FAILED", |it| once(it, &it.status.failed.len().to_string()))
        .column("LAST RESULT", |it| last_result(it.status, it.url, response.time.as_ref()))
        .column("URL", |it| it.url)
        .column("CLUSTERS", |it| once(it, &it.status.clusters.map_or_default(|it| it.to_string())))
        .column("IN FILES", |it| once(it, yes_or_no(it.status.declared)))
}

/// The time between two reminders or signs of life, if there are any.
fn repeat(receiver: &NotificationReceiver) -> Option<Duration> {
    Duration::try_from(receiver.repeat?).ok().filter(|it| !it.is_zero())
}

fn last_result(status: &ReceiverStatus, url: &str, now: Option<&Timestamp>) -> String {
    if status.receiver.as_ref().is_some_and(|receiver| receiver.paused) {
        return "paused".to_owned();
    }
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
    paused: bool,
    declared: bool,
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
            paused: receiver.paused,
            declared: status.declared,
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
    Table::of(attempts)
        .column("URL", |it| &it.url)
        .column("RESULT", |it| if it.error.is_empty() { "ok" } else { &it.error })
        .text()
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
            NAME    KIND          SEVERITY  REGIONS  QUEUE  FAILED  LAST RESULT        URL            CLUSTERS  IN FILES
            alerts  alertmanager  info      -        0      0       -                  http://a:9093  -         no
                                                                    timed out, 1m ago  http://b:9093
            ops     webhook       info      -        2      1       ok, 5s ago         https://c/d    -         no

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
                paused: false,
            }),
            attempts: vec![DeliveryAttempt { url, time: time(95), error: "timed out".to_owned() }],
            credentials: vec!["password".to_owned()],
            next_attempt: time(125),
            ..ReceiverStatus::default()
        };
        let response = ListReceiversResponse { receivers: vec![status], time: time(100) };
        expect![[r#"
            NAME  KIND   SEVERITY  REGIONS  QUEUE  FAILED  LAST RESULT                             URL              CLUSTERS  IN FILES
            mail  email  info      -        0      0       timed out, 5s ago, next attempt in 25s  smtp://mail:587  -         no

            Further settings:
            NAME  SELECTOR   REPEAT  CREDENTIALS  E-MAIL
            mail  team=data  30s     password     from m@x to a@x,b@x
        "#]].assert_eq(&receivers_text(&response));
    }
}
