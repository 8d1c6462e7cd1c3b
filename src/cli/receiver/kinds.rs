//! The kinds of receivers, and the severities that they filter by.

use clap::ValueEnum;
use muster_proto::v1::NotificationReceiverKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ReceiverKind {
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
    pub(crate) fn to_message(self) -> NotificationReceiverKind {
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
pub(crate) enum Severity {
    Info,
    Warning,
    Critical,
}

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}
