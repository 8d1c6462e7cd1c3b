//! Output about receivers of notifications.

use muster_proto::muster::v1::{
    DeliveryAttempt, FailedNotification, ListReceiversResponse, NotificationReceiverKind,
    ReceiverStatus,
};
use prost_types::Timestamp;
use serde_json::{Value, json};

use crate::format::go_format;
use crate::format::relative_time::{ago, in_future};
use crate::format::table::{or_dash, table};

pub(super) fn receivers_text(response: &ListReceiversResponse) -> String {
    if response.receivers.is_empty() {
        return "no receivers: add one with muster notification add\n".to_owned();
    }
    let now = response.time.as_ref();
    let mut rows = Vec::new();
    let mut failed_rows = Vec::new();
    for status in &response.receivers {
        let receiver = status.receiver.clone().unwrap_or_default();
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
            ]);
        }
        for failed in &status.failed {
            failed_rows.push(failed_row(&receiver.name, failed, now));
        }
    }
    let header = ["NAME", "KIND", "SEVERITY", "REGIONS", "QUEUE", "FAILED", "LAST RESULT", "URL"];
    let mut text = table(header, &rows);
    if !failed_rows.is_empty() {
        text.push_str("\nFailed deliveries:\n");
        let header = ["NAME", "EVENT", "ATTEMPTS", "NEXT", "ERROR", "MESSAGE"];
        text.push_str(&table(header, &failed_rows));
    }
    text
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
    match (&attempt.time, now) {
        (Some(time), Some(now)) => format!("{result}, {}", ago(Some(time), Some(now))),
        _ => result.to_owned(),
    }
}

fn kind_name(kind: NotificationReceiverKind) -> &'static str {
    match kind {
        NotificationReceiverKind::Unspecified => "unknown",
        NotificationReceiverKind::Alertmanager => "alertmanager",
        NotificationReceiverKind::Webhook => "webhook",
    }
}

pub(super) fn receivers_json(response: &ListReceiversResponse) -> Value {
    let receivers = response.receivers.iter().map(|status| {
        let receiver = status.receiver.clone().unwrap_or_default();
        json!({
            "name": receiver.name,
            "kind": kind_name(receiver.kind()),
            "urls": receiver.urls,
            "min_severity": receiver.min_severity,
            "regions": receiver.regions,
            "disabled": status.disabled,
            "queue": status.queue,
            "failed": status.failed.iter().map(failed_json).collect::<Vec<_>>(),
            "attempts": attempts_json(&status.attempts),
        })
    });
    json!({ "receivers": receivers.collect::<Vec<_>>() })
}

fn failed_json(failed: &FailedNotification) -> Value {
    let event = failed.event.clone().unwrap_or_default();
    json!({
        "event": event.id,
        "type": event.r#type,
        "subject": event.subject,
        "message": event.message,
        "attempts": failed.attempts,
        "next_attempt": time_json(failed.next_attempt.as_ref()),
        "error": failed.error,
    })
}

pub(super) fn attempts_json(attempts: &[DeliveryAttempt]) -> Value {
    let attempts = attempts.iter().map(|attempt| {
        json!({
            "url": attempt.url,
            "time": time_json(attempt.time.as_ref()),
            "ok": attempt.error.is_empty(),
            "error": attempt.error,
        })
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
    use muster_proto::muster::v1::{FleetEvent, NotificationReceiver};

    use super::*;

    #[test]
    fn failed_deliveries_follow_the_receivers() {
        let time = |seconds| Some(Timestamp { seconds, nanos: 0 });
        let receiver = |name: &str, kind: NotificationReceiverKind, urls: &[&str]| {
            Some(NotificationReceiver {
                name: name.to_owned(),
                kind: kind.into(),
                urls: urls.iter().map(|url| (*url).to_owned()).collect(),
                min_severity: "info".to_owned(),
                regions: Vec::new(),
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
                    disabled: false,
                },
            ],
            time: time(100),
        };
        expect![[r#"
            NAME    KIND          SEVERITY  REGIONS  QUEUE  FAILED  LAST RESULT           URL
            alerts  alertmanager  info      -        0      0       -                     http://a:9093
                                                                    timed out, 1m00s ago  http://b:9093
            ops     webhook       info      -        2      1       ok, 5s ago            https://c/d

            Failed deliveries:
            NAME  EVENT                       ATTEMPTS  NEXT    ERROR            MESSAGE
            ops   01ARYZ6S410000000000000001  2         in 30s  HTTP status 500  cluster a LOST: three heartbeats are missing
        "#]].assert_eq(&receivers_text(&response));
        assert_eq!(receivers_json(&response)["receivers"][1]["failed"][0]["attempts"], 2);
    }
}
