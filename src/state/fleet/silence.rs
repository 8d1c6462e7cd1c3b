//! A silence keeps clusters from opening incidents.

use std::time::Duration;

use muster_log::SilenceRecord;

use crate::LogTime;
use crate::time::DurationExt as _;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Silence {
    /// Empty if the silence was started through an attribute of its cluster.
    pub name: String,
    pub author: String,
    pub reason: String,
    /// Whether downtime counts as maintenance, which does not lower the availability.
    pub is_maintenance: bool,
    /// Whether a file of `muster apply` has declared it.
    pub is_declared: bool,
    pub target: Target,
    pub times: Times,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// The list is empty in the copy of an immediate silence that its cluster stores.
    Clusters(Vec<String>),
    /// An empty selector matches all clusters.
    Selector(String),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Times {
    /// It has started at once, and each of its clusters stores it.
    Immediate { start: LogTime, end: Option<LogTime> },
    /// The leader starts and ends it. An empty time zone is UTC.
    Planned { occurrence: Occurrence, schedule: Option<Schedule>, time_zone: String },
}

/// The running or next time of a planned silence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Occurrence {
    pub start: LogTime,
    pub end: LogTime,
    /// Whether the silence is before its start, or between two occurrences.
    pub is_waiting: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Schedule {
    pub cron: String,
    pub duration: Duration,
}

impl Silence {
    /// The IDs of the clusters, unless it has a selector.
    pub fn ids(&self) -> &[String] {
        if let Target::Clusters(ids) = &self.target { ids } else { &[] }
    }

    pub fn selector(&self) -> Option<&str> {
        if let Target::Selector(selector) = &self.target { Some(selector) } else { None }
    }

    pub fn is_immediate(&self) -> bool {
        matches!(self.times, Times::Immediate { .. })
    }

    pub fn schedule(&self) -> Option<&Schedule> {
        if let Times::Planned { schedule, .. } = &self.times { schedule.as_ref() } else { None }
    }

    pub fn time_zone(&self) -> &str {
        if let Times::Planned { time_zone, .. } = &self.times { time_zone } else { "" }
    }

    pub fn recurs(&self) -> bool {
        self.schedule().is_some()
    }

    pub fn is_waiting(&self) -> bool {
        matches!(self.times, Times::Planned { occurrence, .. } if occurrence.is_waiting)
    }

    pub fn start(&self) -> LogTime {
        match self.times {
            Times::Immediate { start, .. } => start,
            Times::Planned { occurrence, .. } => occurrence.start,
        }
    }

    pub fn end(&self) -> Option<LogTime> {
        match self.times {
            Times::Immediate { end, .. } => end,
            Times::Planned { occurrence, .. } => Some(occurrence.end),
        }
    }

    /// The end for comparisons, in which a silence without an end is the longest.
    pub fn lasts_until(&self) -> LogTime {
        self.end().unwrap_or(LogTime::MAX)
    }

    pub fn is_running(&self, now: LogTime) -> bool {
        !self.is_waiting() && self.lasts_until() > now
    }

    /// Whether it is the silence that the attribute `muted` of a cluster starts and ends.
    pub fn is_muted_attribute(&self) -> bool {
        self.name.is_empty() && !self.is_maintenance
    }

    /// Silences from before an upgrade can lack their author.
    pub fn may_belong_to(&self, principal: &str) -> bool {
        self.author == principal || self.author.is_empty()
    }

    pub fn has_name_of(&self, other: &Silence) -> bool {
        self.name == other.name && self.is_muted_attribute() == other.is_muted_attribute()
    }

    /// The name for people. A silence without one goes by the ID of its cluster.
    pub fn shown_name(&self) -> &str {
        if self.name.is_empty()
            && let Some(id) = self.ids().first()
        {
            return id;
        }
        &self.name
    }

    /// The selector or the IDs; empty for all clusters.
    pub(crate) fn target_text(&self) -> String {
        self.selector().map_or_else(|| self.ids().join(", "), str::to_owned)
    }

    #[must_use]
    pub fn for_clusters(&self, ids: Vec<String>) -> Silence {
        Silence { target: Target::Clusters(ids), ..self.clone() }
    }

    /// The same silence from `start` to `end`. A planned one waits unless `now` is in between.
    #[must_use]
    pub fn between(&self, start: LogTime, end: LogTime, now: LogTime) -> Silence {
        let mut moved = self.clone();
        if let Times::Planned { occurrence, .. } = &mut moved.times {
            *occurrence = Occurrence { start, end, is_waiting: !(start..end).contains(&now) };
        } else {
            moved.times = Times::Immediate { start, end: (end != LogTime::MAX).then_some(end) };
        }
        moved
    }

    pub fn load(record: &SilenceRecord) -> Silence {
        let SilenceRecord { name, author, reason, selector, clusters, .. } = record.clone();
        let has_ids = record.is_immediate || !clusters.is_empty();
        let target = if has_ids { Target::Clusters(clusters) } else { Target::Selector(selector) };

        let start = record.start();
        let times = if record.is_immediate {
            Times::Immediate { start, end: record.end().known() }
        } else {
            let schedule = Schedule { cron: record.schedule.clone(), duration: record.duration() };
            Times::Planned {
                occurrence: Occurrence { start, end: record.end(), is_waiting: record.is_waiting },
                schedule: (!schedule.cron.is_empty()).then_some(schedule),
                time_zone: record.time_zone.clone(),
            }
        };
        let is_maintenance = !record.is_without_maintenance;
        let is_declared = record.is_declared;
        Silence { name, author, reason, is_maintenance, is_declared, target, times }
    }

    pub fn record(&self) -> SilenceRecord {
        SilenceRecord {
            name: self.name.clone(),
            author: self.author.clone(),
            reason: self.reason.clone(),
            is_without_maintenance: !self.is_maintenance,
            is_declared: self.is_declared,
            selector: self.selector().unwrap_or_default().to_owned(),
            clusters: self.ids().to_vec(),
            is_immediate: self.is_immediate(),
            is_waiting: self.is_waiting(),
            start_us: self.start().as_micros(),
            end_us: self.end().map_or(0, LogTime::as_micros),
            schedule: self.schedule().map_or_default(|it| it.cron.clone()),
            duration_us: self.schedule().map_or(0, |it| it.duration.to_micros()),
            time_zone: self.time_zone().to_owned(),
        }
    }
}
