//! An incident as the command line and the console read it from a response.

use std::collections::BTreeMap;
use std::fmt;

use muster_log::FleetEventKind;
use muster_notifications::problem::ProblemDescription;
use muster_proto::v1::{FleetIncident, IncidentCount, ListIncidentsResponse};
use muster_state::selector::{CLUSTER_ID, REGION, TIER};
use prost_types::Timestamp;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::condition::describe;
use crate::json;
use crate::label::marked;

/// The fields mean the same as in [`FleetIncident`], and are serialized as in `muster incident list -o json`.
#[derive(Clone, Debug, Serialize)]
pub struct Incident {
    pub id: u64,
    #[serde(rename = "state")]
    pub phase: Phase,
    pub severity: Severity,
    pub alert: String,
    pub problem: String,
    /// An older server sends none.
    #[serde(with = "json")]
    pub title: Option<String>,
    pub subject: String,
    pub message: String,
    pub next_step: String,
    pub runbook: String,
    pub runbook_url: String,
    pub region: String,
    pub tier: String,
    pub address: String,
    pub labels: BTreeMap<String, String>,
    pub reported_labels: Vec<String>,
    #[serde(with = "json")]
    pub last_seen: Option<Timestamp>,
    #[serde(with = "json")]
    pub opened_at: Option<Timestamp>,
    pub acknowledgement: Option<Acknowledgement>,
    #[serde(with = "json")]
    pub resolved_at: Option<Timestamp>,
    pub merged: u64,

    #[serde(skip)]
    pub topic: Topic,
    #[serde(skip)]
    pub failed_component: Option<String>,
    #[serde(skip)]
    pub works_again: bool,
    #[serde(skip)]
    pub outage_seconds: Option<u64>,
    #[serde(skip)]
    pub page: String,
    #[serde(skip)]
    pub command: String,
    #[serde(skip)]
    pub finding_kind: String,
    #[serde(skip)]
    pub finding_name: String,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct IncidentList {
    pub incidents: Vec<Incident>,
    pub omitted: u64,
    /// Of all incidents that match, including the omitted ones.
    #[serde(skip)]
    pub counts: Vec<IncidentCount>,
    /// The server's time.
    #[serde(skip)]
    pub time: Option<Timestamp>,
}

impl From<ListIncidentsResponse> for IncidentList {
    fn from(response: ListIncidentsResponse) -> IncidentList {
        let ListIncidentsResponse { incidents, omitted, counts, time, .. } = response;
        let incidents = incidents.into_iter().map(Incident::from).collect();
        IncidentList { incidents, omitted, counts, time }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Acknowledgement {
    #[serde(with = "json")]
    pub time: Option<Timestamp>,
    /// None if auth was not active.
    #[serde(with = "json")]
    pub principal: Option<String>,
    pub note: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    Open,
    Acknowledged,
    Resolved,
}

/// Ordered from the least severe one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "String")]
pub enum Severity {
    /// None at all, or that of a newer server.
    Other(String),
    Info,
    Warning,
    Critical,
}

/// What an alert is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// The liveness of a cluster, about which [`describe`] says everything.
    Outage,
    /// Another problem of a cluster.
    Cluster,
    /// Many clusters of a region, or of the fleet.
    Disruption,
    License,
    /// Muster itself, and every alert of a newer server that fits nowhere else.
    Server,
}

#[derive(Clone, Copy, Debug)]
pub struct NextStep<'a> {
    pub advice: &'a str,
    /// The heading of the runbook.
    pub runbook: &'a str,
}

impl From<FleetIncident> for Incident {
    fn from(message: FleetIncident) -> Incident {
        let unless_empty = |text: String| (!text.is_empty()).then_some(text);
        Incident {
            phase: match (&message.resolved_at, &message.acknowledgement) {
                (Some(_), _) => Phase::Resolved,
                (None, Some(_)) => Phase::Acknowledged,
                (None, None) => Phase::Open,
            },
            severity: Severity::from(message.severity.as_str()),
            topic: Topic::of_alert(&message.alert),
            title: unless_empty(message.title),
            failed_component: unless_empty(message.failed_component),
            acknowledgement: message.acknowledgement.map(|given| Acknowledgement {
                time: given.time,
                principal: unless_empty(given.principal),
                note: given.note,
            }),

            id: message.id,
            alert: message.alert,
            problem: message.problem,
            subject: message.subject,
            message: message.message,
            next_step: message.next_step,
            runbook: message.runbook,
            runbook_url: message.runbook_url,
            region: message.region,
            tier: message.tier,
            address: message.address,
            labels: message.labels,
            reported_labels: message.reported_labels,
            last_seen: message.last_seen,
            opened_at: message.opened_at,
            resolved_at: message.resolved_at,
            merged: message.merged,
            works_again: message.works_again,
            outage_seconds: message.outage_seconds,
            page: message.page,
            command: message.command,
            finding_kind: message.finding_kind,
            finding_name: message.finding_name,
        }
    }
}

impl Incident {
    pub fn is_open(&self) -> bool {
        self.phase != Phase::Resolved
    }

    pub fn is_about_cluster(&self) -> bool {
        matches!(self.topic, Topic::Outage | Topic::Cluster)
    }

    /// The title, or the current liveness if this is an open outage.
    pub fn heading(&self) -> String {
        let Incident { subject, problem, .. } = self;
        if self.topic != Topic::Outage {
            self.title.as_ref().unwrap_or(&self.message).clone()
        } else if !self.is_open() {
            format!("{subject}: {problem}")
        } else if self.works_again {
            format!("{subject} is up again")
        } else if self.failed_component.is_some() {
            format!("{subject} is {problem}")
        } else {
            format!("{subject} is unknown: no heartbeat")
        }
    }

    /// What the reader should do. A silence ends an incident, but not the outage of its `cluster`.
    pub fn step(&self, cluster: Option<&Cluster>) -> Option<NextStep<'_>> {
        if let Some(cluster) = cluster
            && (!self.is_open() || self.topic == Topic::Outage)
        {
            let step = describe(cluster, None).next_step?;
            return Some(NextStep { advice: step.advice, runbook: step.runbook.title() });
        }
        self.is_open().then_some(NextStep { advice: &self.next_step, runbook: &self.runbook })
    }

    /// The value that a selector sees for this key.
    pub fn label(&self, key: &str) -> Option<&str> {
        let attribute = match key {
            REGION => &self.region,
            TIER => &self.tier,
            CLUSTER_ID if self.is_about_cluster() => &self.subject,
            _ => return self.labels.get(key).map(String::as_str),
        };
        if attribute.is_empty() { None } else { Some(attribute) }
    }

    pub fn marked_region(&self) -> String {
        marked(&self.region, self.reported_labels.iter().any(|key| key == REGION))
    }
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Phase::Open => "open",
            Phase::Acknowledged => "acknowledged",
            Phase::Resolved => "resolved",
        }
    }
}

impl From<&str> for Severity {
    fn from(name: &str) -> Severity {
        match name {
            "info" => Severity::Info,
            "warning" => Severity::Warning,
            "critical" => Severity::Critical,
            other => Severity::Other(other.to_owned()),
        }
    }
}

impl From<Severity> for String {
    fn from(severity: Severity) -> String {
        severity.to_string()
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Severity::Other(name) => name,
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        })
    }
}

impl Topic {
    pub fn of_alert(alert: &str) -> Topic {
        let outages = [FleetEventKind::ClusterDown, FleetEventKind::ClusterLost];
        let name = alert.trim_start_matches("Muster");
        if outages.into_iter().any(|kind| ProblemDescription::of(kind).alert == alert) {
            Topic::Outage
        } else if name.starts_with("Cluster") {
            Topic::Cluster
        } else if name.ends_with("Disrupted") {
            Topic::Disruption
        } else if name.starts_with("License") || ["QuotaNear", "Unregistered"].contains(&name) {
            Topic::License
        } else {
            Topic::Server
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_other_releases_reach_the_json_unchanged() {
        let message = FleetIncident { severity: "dire".to_owned(), ..FleetIncident::default() };
        let json = serde_json::to_value(Incident::from(message)).unwrap();
        assert_eq!(json["severity"], "dire");
        assert_eq!(json["title"], "");
        assert_eq!(json["state"], "open");
        assert!(json["resolved_at"].is_null());
    }
}
