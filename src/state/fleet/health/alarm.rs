//! The stored alarm of a cluster. An alarm means that a trouble has lasted long enough for an
//! incident, which is open unless a silence holds it back.

use muster_log::{self as log, Severity};
use muster_types::component::Component;

use super::record::ClusterHealth;
use crate::time::LogTime;

/// The name of [`Trouble::Absence`] in stored alarms and incidents.
const ABSENCE: &str = "silence";

/// What an alarm is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    Absence,
    Down(Component),
}

impl Trouble {
    /// Without a reported problem, the trouble is the absence.
    pub(crate) fn of_problem(problem: &str) -> Trouble {
        Component::of_problem(problem).map_or(Trouble::Absence, Trouble::Down)
    }

    pub(crate) fn named(name: &str) -> Trouble {
        Component::named(name).map_or(Trouble::Absence, Trouble::Down)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Trouble::Absence => ABSENCE,
            Trouble::Down(component) => component.name(),
        }
    }

    /// Whether both can stand for the same failure.
    pub(crate) fn resembles(self, other: Trouble) -> bool {
        match other {
            Trouble::Absence => self == Trouble::Absence,
            Trouble::Down(component) => self.may_be(component),
        }
    }

    /// Whether this is a failure of the component, of a part of it, or of something that includes it.
    pub(crate) fn may_be(self, component: Component) -> bool {
        matches!(self, Trouble::Down(own) if own.may_be(component))
    }
}

/// How far an alarm has come. It never returns to an earlier stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Warning,
    /// The incident has the severity of the cluster's tier.
    Urgent,
    /// A rule of `paging` has confirmed an outage, so the alarm lasts until the cluster is stable.
    Confirmed,
    /// The cluster has also recovered and failed again. Only feature level 8 tells that apart.
    Intermittent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Alarm {
    /// The last trouble that has lasted long enough.
    pub(crate) trouble: Trouble,
    pub(crate) stage: Stage,
    /// No silence holds the alarm back, so it has an incident.
    pub(crate) is_watched: bool,
    /// The cluster has been up since its outage was last confirmed.
    pub(crate) has_recovered: bool,
    /// Only at feature level 10: the end of a silence, while the alarm waits for a failed heartbeat.
    pub(crate) silence_ended: Option<LogTime>,
}

impl Alarm {
    /// An alarm about this trouble, which has at least this stage.
    pub(crate) fn raise(known: Option<Alarm>, trouble: Trouble, stage: Stage) -> Alarm {
        match known {
            Some(known) => {
                Alarm { trouble, stage: known.stage.max(stage), has_recovered: false, ..known }
            }
            None => Alarm {
                trouble,
                stage,
                is_watched: false,
                has_recovered: false,
                silence_ended: None,
            },
        }
    }

    pub(crate) fn is_confirmed(self) -> bool {
        self.stage >= Stage::Confirmed
    }

    /// Whether a confirmed outage has an open incident.
    pub(crate) fn is_paging(self) -> bool {
        self.is_confirmed() && self.is_watched
    }

    pub(crate) fn severity(self, of_loss: Severity) -> Severity {
        if self.stage >= Stage::Urgent { of_loss } else { Severity::Warning }
    }

    pub(crate) fn load(record: &log::Alarm) -> Alarm {
        let stage = match record {
            log::Alarm { is_intermittent: true, .. } => Stage::Intermittent,
            log::Alarm { is_confirmed: true, .. } => Stage::Confirmed,
            log::Alarm { is_urgent: true, .. } => Stage::Urgent,
            log::Alarm { .. } => Stage::Warning,
        };
        Alarm {
            trouble: Trouble::named(&record.trouble),
            stage,
            is_watched: record.is_watched,
            has_recovered: record.has_recovered,
            silence_ended: record.silence_ended(),
        }
    }

    pub(crate) fn to_proto(self) -> log::Alarm {
        log::Alarm {
            trouble: self.trouble.name().to_owned(),
            is_urgent: self.stage >= Stage::Urgent,
            is_confirmed: self.stage >= Stage::Confirmed,
            is_intermittent: self.stage >= Stage::Intermittent,
            is_watched: self.is_watched,
            has_recovered: self.has_recovered,
            ..log::Alarm::default()
        }
        .with_silence_ended(self.silence_ended)
    }
}

impl ClusterHealth {
    pub(crate) fn alarm(&self) -> Option<Alarm> {
        self.irregular.as_ref()?.alarm
    }

    pub(crate) fn set_alarm(&mut self, alarm: Option<Alarm>) {
        if alarm.is_some() {
            self.irregular.get_or_insert_default().alarm = alarm;
        } else {
            self.change_irregular(|it| it.alarm = None);
        }
    }

    /// When the last urgent alarm ended. Downtime before that has been notified already.
    pub(crate) fn alarm_ended(&self) -> LogTime {
        self.irregular.as_ref().map_or(LogTime::NEVER, |it| it.alarm_ended)
    }

    /// Whether an outage is confirmed, and the cluster is not stable yet.
    pub fn has_confirmed_outage(&self) -> bool {
        self.alarm().is_some_and(Alarm::is_confirmed)
    }
}
