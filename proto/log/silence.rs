//! What the fields of a silence mean together.

use crate::Silence;
use crate::time::LogTime;

impl Silence {
    pub fn recurs(&self) -> bool {
        !self.schedule.is_empty()
    }

    pub fn is_maintenance(&self) -> bool {
        !self.is_without_maintenance
    }

    pub fn is_endless(&self) -> bool {
        self.is_immediate && self.end() == LogTime::NEVER
    }

    /// The end for comparisons, in which a silence without an end is the longest.
    pub fn lasts_until(&self) -> LogTime {
        if self.is_endless() { LogTime::MAX } else { self.end() }
    }

    pub fn is_running(&self, now: LogTime) -> bool {
        !self.is_waiting && self.lasts_until() > now
    }

    /// Whether it is the silence that the attribute `muted` of a cluster starts and ends.
    pub fn is_mute(&self) -> bool {
        self.name.is_empty() && self.is_without_maintenance
    }

    /// Whether a cluster can have only one of the two. A mute and a maintenance without a name differ.
    pub fn has_name_of(&self, other: &Silence) -> bool {
        self.name == other.name && self.is_mute() == other.is_mute()
    }

    /// The name for people. A silence without one goes by the ID of its cluster.
    pub fn shown_name(&self) -> &str {
        match self.clusters.first() {
            Some(id) if self.name.is_empty() => id,
            Some(_) | None => &self.name,
        }
    }

    #[must_use]
    pub fn for_clusters(&self, clusters: Vec<String>) -> Silence {
        Silence { clusters, ..self.clone() }
    }
}
