//! The history of a cluster: at each moment, it is up, down with a component, or unknown.
//!
//! Only the *periods* in which it was not up are stored, so a cluster that always works needs no
//! memory. A period has one liveness, and is either planned or not. Adjacent periods form one
//! *downtime*.

use std::time::Duration;

use muster_log::{self as log, DayTotals, Downtime, DowntimeCause};
use muster_types::component::Component;

use super::record::ClusterHealth;
use super::status::Status;
use crate::limits;
use crate::time::{DurationExt as _, LogTime};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Liveness {
    /// Heartbeats arrive, and report no problem.
    #[default]
    Up,
    /// The last heartbeat reports a problem of this component.
    Down(Component),
    /// Heartbeats are missing, so it is unknown whether the cluster works.
    Absent,
    /// That is unknown too, but no heartbeat could arrive: Muster had an outage, or the cluster had not
    /// started yet.
    Excused,
}

impl Liveness {
    pub fn of(period: &Downtime) -> Liveness {
        match period.cause() {
            DowntimeCause::Problem => {
                Liveness::Down(Component::of_problem(&period.problem).unwrap_or(Component::Pachd))
            }
            DowntimeCause::Excused | DowntimeCause::NotStarted => Liveness::Excused,
            // Without a recorded cause, nothing confirms that the cluster was down.
            DowntimeCause::Unspecified
            | DowntimeCause::PachdSilent
            | DowntimeCause::AgentSilent
            | DowntimeCause::ManagingAgentSilent => Liveness::Absent,
        }
    }

    pub fn is_unknown(self) -> bool {
        matches!(self, Liveness::Absent | Liveness::Excused)
    }

    /// The component that is down, unless an operator has caused that on purpose.
    pub(crate) fn failure(self) -> Option<Component> {
        match self {
            Liveness::Down(component) if component != Component::Paused => Some(component),
            Liveness::Up | Liveness::Down(_) | Liveness::Absent | Liveness::Excused => None,
        }
    }
}

/// Whether the timeline has a period without an end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CurrentDowntime {
    #[default]
    None,
    Unplanned,
    /// A silence counts it as maintenance.
    Planned,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// Oldest first, without overlaps. Only the last one may have no end.
    pub periods: Vec<Downtime>,
    /// The totals of earlier periods, oldest first.
    pub days: Vec<DayTotals>,
    /// Everything up to this time was deleted.
    pub known_since: LogTime,
}

static ALWAYS_UP: Timeline =
    Timeline { periods: Vec::new(), days: Vec::new(), known_since: LogTime::NEVER };

impl ClusterHealth {
    /// The health of a cluster that is no longer evaluated.
    pub(crate) fn with_timeline(status: Status, timeline: Timeline) -> ClusterHealth {
        let mut health = ClusterHealth::default();
        health.status = status;
        if timeline != ALWAYS_UP {
            *health.timeline_mut() = timeline;
        }
        health
    }

    pub fn timeline(&self) -> &Timeline {
        self.irregular.as_ref().map_or(&ALWAYS_UP, |it| &it.timeline)
    }

    /// Whether an agent keeps reporting that the cluster is down, so that its next heartbeat will
    /// tell whether that has ended.
    pub(crate) fn reports_failures(&self) -> bool {
        matches!(self.timeline().liveness(), Liveness::Down(_)) && !self.is_locked_out()
    }

    pub(crate) fn timeline_mut(&mut self) -> &mut Timeline {
        &mut self.irregular.get_or_insert_default().timeline
    }
}

impl Timeline {
    pub(crate) fn load(record: &log::ClusterHealth) -> Timeline {
        Timeline {
            periods: record.downtimes.clone(),
            days: record.days.clone(),
            known_since: record.downtimes_known_since(),
        }
    }

    /// The period that has not ended; `None` while the cluster is up.
    pub(crate) fn current(&self) -> Option<&Downtime> {
        self.periods.last().filter(|period| period.end().is_none())
    }

    /// The times in which the cluster did not work, oldest first. Each consists of adjacent periods.
    pub fn outages(&self) -> impl DoubleEndedIterator<Item = &[Downtime]> {
        let runs = self.periods.chunk_by(|earlier, later| {
            earlier.end() == Some(later.start()) && earlier.cause() != DowntimeCause::NotStarted
        });
        runs.filter(|run| run.iter().any(|period| period.cause() != DowntimeCause::NotStarted))
    }

    pub fn liveness(&self) -> Liveness {
        self.current().map_or(Liveness::Up, Liveness::of)
    }

    pub(crate) fn current_downtime(&self) -> CurrentDowntime {
        match self.current() {
            None => CurrentDowntime::None,
            Some(period) if period.is_planned => CurrentDowntime::Planned,
            Some(_) => CurrentDowntime::Unplanned,
        }
    }

    pub fn is_planned(&self) -> bool {
        self.current().is_some_and(|period| period.is_planned)
    }

    /// Whether the current downtime is planned, and its outage did not begin before the maintenance.
    pub(crate) fn is_planned_from_start(&self) -> bool {
        let outage = self.outages().next_back().unwrap_or_default();
        let first = outage.iter().find(|period| Liveness::of(period) != Liveness::Excused);
        self.is_planned() && first.is_some_and(|period| period.is_planned)
    }

    /// Whether the cluster is not up, and a part of this outage has lowered its availability.
    pub(crate) fn has_unplanned_outage(&self) -> bool {
        let outage = self.outages().next_back().unwrap_or_default();
        let is_unplanned =
            |period: &Downtime| !period.is_planned && Liveness::of(period) != Liveness::Excused;
        outage.last().is_some_and(|last| last.end().is_none()) && outage.iter().any(is_unplanned)
    }

    /// Planned downtime counts as up.
    pub(crate) fn unplanned_liveness(&self) -> Liveness {
        if self.is_planned() { Liveness::Up } else { self.liveness() }
    }

    /// When the cluster was first seen working after its last trouble. An outage of Muster that
    /// follows the trouble delays that, but one that the cluster has entered in good health does not.
    pub fn recovered(&self) -> Option<LogTime> {
        let is_trouble = |period| Liveness::of(period) != Liveness::Excused;
        let outage = self.outages().rfind(|periods| periods.iter().any(is_trouble))?;
        outage.last()?.end()
    }

    /// The newest period in which a component had failed.
    pub(crate) fn last_failure(&self) -> Option<&Downtime> {
        self.periods.iter().rfind(|period| Liveness::of(period).failure().is_some())
    }

    /// Ends the current period. A period without any duration is removed.
    pub(crate) fn end(&mut self, at: LogTime) {
        let Some(mut period) = self.periods.pop_if(|period| period.end().is_none()) else { return };
        if period.start() < at {
            period.set_end(at);
            self.periods.push(period);
        }
    }

    /// Replaces the current period with a new one, unless both are alike. The new one starts no
    /// earlier than the stored periods allow.
    pub(crate) fn begin(&mut self, mut period: Downtime) {
        if let Some(current) = self.current() {
            let is_alike = Liveness::of(current) == Liveness::of(&period)
                && current.is_planned == period.is_planned;
            if is_alike {
                return;
            }
        }

        if let Some(last) = self.periods.last() {
            period.set_start(period.start().max(last.end().unwrap_or(last.start())));
        }
        self.end(period.start());
        self.periods.push(period);
        self.enforce_limit();
    }

    /// Whether [`Timeline::excuse`] would change anything.
    pub(crate) fn has_absence_in(&self, outage: Outage) -> bool {
        self.periods.iter().any(|period| is_absence_in(period, outage))
    }

    /// Excuses each absence that began in a declared outage, up to the first heartbeat that was due
    /// after the outage.
    pub(crate) fn excuse(&mut self, outage: Outage, interval: Duration, now: LogTime) {
        for period in std::mem::take(&mut self.periods) {
            if !is_absence_in(&period, outage) {
                self.periods.push(period);
                continue;
            }

            let start = period.start();
            let due = start + interval.times((outage.end - start).started(interval));
            let excused = excused_period(DowntimeCause::Excused, start);
            // The heartbeat that ended the absence may be that first one, which has arrived a bit later.
            let has_returned = period.end().is_some_and(|end| end <= due + interval);
            if has_returned {
                self.periods.push(excused.with_end(period.end()));
            } else {
                let end = due.min(now);
                self.periods.push(excused.with_end(end));
                self.periods.push(period.with_start(end));
            }
        }
        self.enforce_limit();
    }

    fn enforce_limit(&mut self) {
        while self.periods.len() > limits::DOWNTIMES_MAX {
            self.merge_oldest_downtime();
        }
    }
}

fn is_absence_in(period: &Downtime, outage: Outage) -> bool {
    Liveness::of(period) == Liveness::Absent && (outage.start..outage.end).contains(&period.start())
}

pub(crate) fn excused_period(cause: DowntimeCause, start: LogTime) -> Downtime {
    let downtime = Downtime { cause: cause.into(), ..Downtime::default() };
    downtime.with_start(start)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    pub start: LogTime,
    pub end: LogTime,
}

impl Outage {
    pub fn duration(self) -> Duration {
        self.end - self.start
    }
}
