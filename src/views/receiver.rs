//! The kinds of receivers, the severities that they filter by, and their credentials.

use clap::ValueEnum;
use muster_proto::v1::{NotificationReceiverKind, ReceiverCredentials};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const REMOVAL_NOTE: &str =
    "it receives no more notifications, not even when open incidents are resolved";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReceiverKind {
    /// Gets each event as a signed HTTP request.
    Webhook,
    /// Gets all active alerts every minute.
    Alertmanager,
    /// An incoming webhook of Slack.
    Slack,
    /// A webhook of a workflow in Microsoft Teams.
    Teams,
    /// Triggers, acknowledges and resolves alerts with the Events API v2.
    Pagerduty,
    /// Sends email through a mail server.
    Email,
    /// Gets only a periodic ping, so that another system notices when Muster is down.
    Watchdog,
}

impl ReceiverKind {
    pub fn to_message(self) -> NotificationReceiverKind {
        match self {
            ReceiverKind::Webhook => NotificationReceiverKind::Webhook,
            ReceiverKind::Alertmanager => NotificationReceiverKind::Alertmanager,
            ReceiverKind::Slack => NotificationReceiverKind::Slack,
            ReceiverKind::Teams => NotificationReceiverKind::Teams,
            ReceiverKind::Pagerduty => NotificationReceiverKind::Pagerduty,
            ReceiverKind::Email => NotificationReceiverKind::Email,
            ReceiverKind::Watchdog => NotificationReceiverKind::Watchdog,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Info,
    Warning,
    Critical,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

/// The credentials in the contents of files: without the space around them, one header for each line.
pub fn trimmed(texts: ReceiverCredentials) -> ReceiverCredentials {
    let lines = texts.headers.iter().flat_map(|text| text.lines()).map(str::trim);
    let headers = lines.filter(|line| !line.is_empty()).map(str::to_owned).collect();
    let routing_key = texts.routing_key.trim().to_owned();
    ReceiverCredentials {
        username: texts.username,
        // Spaces may be part of a password.
        password: texts.password.trim_end_matches(['\r', '\n']).to_owned(),
        token: texts.token.trim().to_owned(),
        routing_key,
        headers,
    }
}
