//! What all events have in common.

use std::time::Duration;

use muster_log::{FleetEventKind, Severity};

use super::{Details, kinds};
use crate::fleet::Cluster;
use crate::time::LogTime;

/// Something that has happened to a cluster, the fleet or Muster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Event {
    /// The event log sets this field and the next two.
    pub sequence: u64,
    /// The index of the log entry that has caused the event.
    pub index: u64,
    pub time: LogTime,
    /// The name of what the event is about, such as a cluster, a region or a silence.
    pub subject: String,
    pub region: String,
    pub tier: String,
    /// `None` if Muster itself has caused the event.
    pub principal: Option<String>,
    pub severity: Severity,
    pub suppressed: Option<Suppression>,
    /// The ID of the incident that the event opens, changes or resolves.
    pub incident: Option<u64>,
    /// For how long the problem has lasted, or for how long a silence will last. A permanent one has zero.
    pub duration: Duration,
    pub details: Details,
}

/// Why an event has notified nobody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suppression {
    Maintenance,
    Muted,
    Flapping,
    Disruption,
}

impl Suppression {
    pub(super) const ALL: [Self; 4] =
        [Self::Maintenance, Self::Muted, Self::Flapping, Self::Disruption];

    pub fn name(self) -> &'static str {
        match self {
            Suppression::Maintenance => "maintenance",
            Suppression::Muted => "muted",
            Suppression::Flapping => "flapping",
            Suppression::Disruption => "disruption",
        }
    }
}

impl Event {
    /// An event about the whole group or fleet.
    pub fn new(details: impl Into<Details>) -> Event {
        Event { details: details.into(), ..Event::default() }
    }

    pub fn about(subject: &str, details: impl Into<Details>) -> Event {
        Event { subject: subject.to_owned(), ..Event::new(details) }
    }

    pub(crate) fn of_region(region: &str, details: impl Into<Details>) -> Event {
        Event { region: region.to_owned(), ..Event::about(region, details) }
    }

    pub(crate) fn of_cluster(id: &str, cluster: &Cluster, details: impl Into<Details>) -> Event {
        Event {
            region: cluster.region().to_owned(),
            tier: cluster.tier().to_owned(),
            ..Event::about(id, details)
        }
    }

    /// Names who has caused the event. Muster itself has an empty name.
    pub(crate) fn by(self, principal: &str) -> Event {
        Event { principal: super::non_empty(principal), ..self }
    }

    #[must_use]
    pub fn with_severity(self, severity: Severity) -> Event {
        Event { severity, ..self }
    }

    #[must_use]
    pub fn with_duration(self, duration: Duration) -> Event {
        Event { duration, ..self }
    }

    pub fn kind(&self) -> FleetEventKind {
        self.details.kind()
    }

    /// The ID of the cluster that the event is about.
    pub fn cluster(&self) -> Option<&str> {
        let kind = match self.details {
            Details::Acknowledged { problem, .. } | Details::Resolved { problem, .. } => problem,
            _ => self.kind(),
        };
        kinds::is_about_cluster(kind).then_some(self.subject.as_str())
    }

    /// Since when a cluster has sent no heartbeats, if the event is about that.
    pub fn silent_since(&self) -> Option<LogTime> {
        let outage = self.details.outage()?;
        if !outage.is_absence() || self.duration.is_zero() {
            return None;
        }
        (self.time - outage.absence_or(self.duration)).known()
    }
}
