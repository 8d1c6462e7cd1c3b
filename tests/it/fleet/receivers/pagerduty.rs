//! The Events API v2 of `PagerDuty`: <https://developer.pagerduty.com/docs/events-api-v2-overview>

use serde_json::{Value, json};

use super::service::{Api, has_only, is_text, json_object};
use crate::support::webhook_server::{ReceivedRequest, Response};

pub(super) const API: Api = Api { kind: "pagerduty", check, rates: &[(60, 120)], throttled };

/// That of the only integration.
pub(super) const ROUTING_KEY: &str = "hush0123456789abcdef0123456789ab";

const BYTES_MAX: usize = 512_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Triggered,
    Acknowledged,
    Resolved,
}

#[derive(Debug)]
pub(super) struct Alert {
    key: Value,
    pub(super) status: Status,
    /// The payloads of its triggers.
    pub(super) log: Vec<Value>,
}

impl Alert {
    pub(super) fn names(&self, text: &str) -> bool {
        self.log.iter().any(|it| it.to_string().contains(text))
    }
}

pub(super) fn invalid(error: &str) -> Response {
    let message = "Event object is invalid";
    let body = json!({"status": "invalid event", "message": message, "errors": [error]});
    Response::new(400, &body.to_string())
}

fn throttled() -> Response {
    Response::new(429, "")
}

fn check(request: &ReceivedRequest) -> Result<Response, Response> {
    let require = |holds: bool, field: &str| {
        if holds { Ok(()) } else { Err(invalid(&format!("'{field}' is invalid"))) }
    };
    let event =
        json_object(request).filter(|_| request.text.len() <= BYTES_MAX).unwrap_or_default();
    let keys =
        ["routing_key", "event_action", "dedup_key", "payload", "client", "client_url", "links"];
    require(has_only(&event, &keys), "event")?;
    require(event["routing_key"] == ROUTING_KEY, "routing_key")?;
    let (action, key) = (&event["event_action"], &event["dedup_key"]);
    require(["trigger", "acknowledge", "resolve"].iter().any(|it| action == it), "event_action")?;
    require(is_text(key, 255) || action == "trigger" && key.is_null(), "dedup_key")?;
    if action == "trigger" {
        let payload = &event["payload"];
        let optional = |key: &str, is_valid: fn(&Value) -> bool| {
            require(payload.get(key).is_none_or(is_valid), key)
        };
        require(is_text(&payload["summary"], 1024), "summary")?;
        require(is_text(&payload["source"], BYTES_MAX), "source")?;
        let severities = ["critical", "error", "warning", "info"];
        require(severities.iter().any(|it| payload["severity"] == *it), "severity")?;
        optional("timestamp", is_timestamp)?;
        optional("custom_details", Value::is_object)?;
        for key in ["component", "group", "class"] {
            optional(key, Value::is_string)?;
        }
    }
    let body = json!({"status": "success", "message": "Event processed", "dedup_key": key});
    Ok(Response::new(202, &body.to_string()))
}

fn is_timestamp(value: &Value) -> bool {
    value.as_str().is_some_and(|it| it.parse::<prost_types::Timestamp>().is_ok())
}

/// The alerts after these events. An acknowledgement or an end without an open alert is dropped.
pub(super) fn alerts(events: &[Value]) -> Vec<Alert> {
    let mut alerts: Vec<Alert> = Vec::new();
    for event in events {
        let (key, payload) = (event["dedup_key"].clone(), event["payload"].clone());
        let is_open = |it: &Alert| !key.is_null() && it.key == key && it.status != Status::Resolved;
        match (event["event_action"].as_str().unwrap(), alerts.iter().position(is_open)) {
            ("trigger", None) => {
                alerts.push(Alert { key, status: Status::Triggered, log: vec![payload] });
            }
            ("trigger", Some(at)) => alerts[at].log.push(payload),
            ("acknowledge", Some(at)) => alerts[at].status = Status::Acknowledged,
            ("resolve", Some(at)) => alerts[at].status = Status::Resolved,
            _ => {}
        }
    }
    alerts
}
