//! When the timeline of a cluster is bad enough for an incident, and when it is good again.
//!
//! 1. Reported failures raise an alarm once they are *confirmed*: they add up to about three minutes
//!    within a quarter of an hour, and cannot be one restart. That alarm is urgent at once, and lasts
//!    until the cluster is *stable*.
//! 2. Silence and a deliberate pause are less alarming. They raise a warning when the cluster becomes
//!    MISSING, which is urgent from LOST on, and ends with the first good heartbeat.
//!
//! All times here are in grace periods, which last a minute by default.

use muster_log as log;
use muster_log::{FleetEventKind, IncidentKind, Severity};
use muster_types::component::Component;

use crate::fleet::Cluster;
use crate::incidents::IncidentExt as _;
use crate::monitoring::Monitoring;
use crate::monitoring::evaluation::{Earliest, Evaluation, loss_severity};
use crate::monitoring::health::ClusterHealth;
use crate::monitoring::status::Status;
use crate::monitoring::timeline::Condition;
use crate::time::LogTime;

/// Failures in this time add up.
const WINDOW_PERIODS: u64 = 15;

/// Failures are confirmed after this many half periods. That is longer than a restart of two minutes.
/// With a heartbeat every minute, the one that arrives after three minutes confirms them.
const CONFIRMATION_HALF_PERIODS: u64 = 5;

/// A cluster is stable after this time without a failure. A pod in a crash loop may run for a few minutes.
const STABLE_PERIODS: u64 = 5;

const SILENCE: &str = "silence";

/// What an alarm is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    Silence,
    Down(Component),
}

impl Trouble {
    /// Without a reported problem, the trouble is the silence.
    pub(super) fn of_problem(problem: &str) -> Trouble {
        Component::of_problem(problem).map_or(Trouble::Silence, Trouble::Down)
    }

    pub(super) fn named(name: &str) -> Trouble {
        Component::named(name).map_or(Trouble::Silence, Trouble::Down)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Trouble::Silence => SILENCE,
            Trouble::Down(component) => component.name(),
        }
    }

    pub(super) fn may_be(self, component: Component) -> bool {
        matches!(self, Trouble::Down(own) if own.may_be(component))
    }
}

/// `muster_log::Alarm` explains the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(super) struct Alarm {
    /// The last trouble that has lasted long enough.
    pub(super) trouble: Trouble,
    pub(super) is_urgent: bool,
    pub(super) is_confirmed: bool,
    pub(super) is_intermittent: bool,
    pub(super) is_watched: bool,
}

impl Alarm {
    pub(super) fn new(trouble: Trouble) -> Alarm {
        Alarm {
            trouble,
            is_urgent: false,
            is_confirmed: false,
            is_intermittent: false,
            is_watched: false,
        }
    }

    pub(super) fn severity(self, tier: &str) -> Severity {
        if self.is_urgent { loss_severity(tier) } else { Severity::Warning }
    }

    pub(super) fn load(record: &log::Alarm) -> Alarm {
        Alarm {
            trouble: Trouble::named(&record.trouble),
            is_urgent: record.is_urgent,
            is_confirmed: record.is_confirmed,
            is_intermittent: record.is_intermittent,
            is_watched: record.is_watched,
        }
    }

    pub(super) fn to_proto(self) -> log::Alarm {
        log::Alarm {
            trouble: self.trouble.name().to_owned(),
            is_urgent: self.is_urgent,
            is_confirmed: self.is_confirmed,
            is_intermittent: self.is_intermittent,
            is_watched: self.is_watched,
        }
    }
}

impl ClusterHealth {
    pub(super) fn alarm(&self) -> Option<Alarm> {
        self.irregular.as_ref()?.alarm
    }

    pub(super) fn set_alarm(&mut self, alarm: Option<Alarm>) {
        if alarm.is_some() {
            self.irregular.get_or_insert_default().alarm = alarm;
        } else {
            self.change_irregular(|it| it.alarm = None);
        }
    }

    /// Whether the agent has confirmed an outage, and the cluster is not stable yet.
    pub fn has_confirmed_outage(&self) -> bool {
        self.alarm().is_some_and(|alarm| alarm.is_confirmed)
    }
}

/// A period in which a component had failed, cut to the window.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    pub(super) component: Component,
    start: LogTime,
    end: LogTime,
    /// The cluster has been up since then.
    has_recovered: bool,
}

impl Monitoring {
    /// The alarm that a cluster should have, given the rest of its `new` evaluation.
    pub(super) fn evaluate_alarm(
        &self,
        cluster: &Cluster,
        new: &Evaluation,
        is_watched: bool,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<Alarm> {
        let stored = cluster.health.alarm();
        if new.condition == Condition::Up && !new.overdue {
            // Without an open incident, there is nothing to keep open.
            let alarm = stored.filter(|it| it.is_confirmed && it.is_watched && is_watched)?;
            return if self.is_stable(cluster, alarm, now, next) { None } else { Some(alarm) };
        }

        let mut alarm = stored;
        if let Some(trouble) = self.lasting_trouble(cluster, new, now, next) {
            let known = alarm.unwrap_or(Alarm::new(trouble));
            let is_urgent = known.is_urgent || new.status == Status::Lost || new.overdue;
            alarm = Some(Alarm { trouble, is_urgent, ..known });
        }
        if let Some(component) = new.condition.failure() {
            alarm = self.with_failure(cluster, alarm, component, new.status);
        }
        Some(Alarm { is_watched, ..alarm? })
    }

    /// Rule 2: the trouble for which the state of the cluster raises the alarm.
    fn lasting_trouble(
        &self,
        cluster: &Cluster,
        new: &Evaluation,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<Trouble> {
        if let Condition::Down(component) = new.condition {
            // A cluster without an agent cannot confirm that its secret is rejected.
            let needs_no_confirmation =
                component == Component::Paused || cluster.health.is_locked_out();
            let has_lasted = needs_no_confirmation && new.status >= Status::Missing;
            return has_lasted.then_some(Trouble::Down(component));
        }

        if new.overdue {
            return Some(Trouble::Silence);
        }
        if new.status < Status::Missing {
            return None;
        }
        let stored = cluster.health.alarm();
        if stored.is_some_and(|alarm| alarm.trouble == Trouble::Silence) {
            return Some(Trouble::Silence);
        }

        // The incident about flapping stands for the short absences of a pachd without an agent.
        if new.flapping && !cluster.has_agent() && new.status == Status::Missing {
            return None;
        }
        // After reported failures, the state is worse than the silence alone. One late heartbeat is no news.
        let follows_failures = !cluster.problem().is_empty();
        let missing = self.report_silence(cluster).next_status(Status::Late, LogTime::NEVER);
        let has_lasted = !follows_failures || missing.is_some_and(|(_, at)| next.has_come(at, now));
        has_lasted.then_some(Trouble::Silence)
    }

    /// Rule 1: the alarm of a cluster whose last report blames this component.
    fn with_failure(
        &self,
        cluster: &Cluster,
        alarm: Option<Alarm>,
        component: Component,
        status: Status,
    ) -> Option<Alarm> {
        let mut failures = self.recent_failures(cluster);
        let has_relapsed = failures.iter().any(|failure| failure.has_recovered);

        let mut alarm = alarm;
        let was_confirmed = alarm.is_some_and(|alarm| alarm.is_confirmed);
        if was_confirmed {
            // A further component needs its own confirmation, because a repair often restarts pachd.
            failures.retain(|failure| failure.component.may_be(component));
        }
        // An unbroken outage waits for MISSING, which is due about now, so that receivers get that event.
        let is_due = status >= Status::Missing || has_relapsed || was_confirmed;
        if is_due && self.are_confirmed(&failures, self.last_report(cluster)) {
            let trouble = Trouble::Down(component);
            let known = alarm.unwrap_or(Alarm::new(trouble));
            alarm = Some(Alarm { trouble, is_urgent: true, is_confirmed: true, ..known });
        }

        let mut alarm = alarm?;
        alarm.is_intermittent |= alarm.is_confirmed && has_relapsed;
        Some(alarm)
    }

    /// The failures must add up to the time for a confirmation, and must also have been reported over
    /// that time, so that a single restart is never enough.
    fn are_confirmed(&self, failures: &[Failure], last_report: LogTime) -> bool {
        let needed = self.grace().saturating_mul(CONFIRMATION_HALF_PERIODS) / 2;
        let total: u64 = failures.iter().map(|it| it.end.0.saturating_sub(it.start.0)).sum();
        let first = failures.last().map_or(last_report, |oldest| oldest.start);
        total >= needed && last_report.0.saturating_sub(first.0) >= needed
    }

    /// The failures that count towards a confirmation, newest first. The last report counts until the
    /// next one is due.
    pub(super) fn recent_failures(&self, cluster: &Cluster) -> Vec<Failure> {
        let last_report = self.last_report(cluster);
        let window_start = LogTime(last_report.0.saturating_sub(self.window()));
        let next_report = LogTime(last_report.0.saturating_add(self.interval(cluster)));

        let mut failures = Vec::new();
        let mut has_recovered = false;
        let mut later_start = None;
        for period in cluster.health.timeline().periods.iter().rev() {
            let condition = Condition::of(period);
            let end = if period.end_us == 0 { next_report } else { LogTime(period.end_us) };
            // Pausing and resuming each restart pachd, and those two restarts must not add up.
            if end <= window_start || condition == Condition::Down(Component::Paused) {
                break;
            }
            has_recovered |= later_start.is_some_and(|start| start != period.end_us);
            later_start = Some(period.start_us);

            let Some(component) = condition.failure() else { continue };
            // Planned downtime counts only if the cluster has not come back from it.
            if period.is_planned && has_recovered {
                continue;
            }
            let mut start = LogTime(period.start_us).max(window_start);
            if component == Component::License {
                start = start.max(self.license_expired_until());
            }
            if start < end {
                failures.push(Failure { component, start, end, has_recovered });
            }
        }
        failures
    }

    /// The expiry of Muster's own license has one incident for the whole fleet. Returns when that ended.
    fn license_expired_until(&self) -> LogTime {
        let mut incidents = self.incidents.of_subject(IncidentKind::License, "");
        let expired = incidents.rfind(|it| it.problem().kind() == FleetEventKind::LicenseExpired);
        let Some(incident) = expired else { return LogTime::NEVER };
        LogTime(incident.resolution().map_or(u64::MAX, |end| end.time_us))
    }

    /// A cluster that has failed again after a recovery must work for the whole window.
    fn is_stable(
        &self,
        cluster: &Cluster,
        alarm: Alarm,
        now: LogTime,
        next: &mut Earliest,
    ) -> bool {
        let recovered = cluster.health.timeline().last_failure().map_or(0, |it| it.end_us);
        let needed = if alarm.is_intermittent {
            self.window()
        } else {
            self.grace().saturating_mul(STABLE_PERIODS)
        };
        // After an outage of Muster, the next heartbeat decides.
        next.has_come(LogTime(recovered.saturating_add(needed)), now) && !self.has_gap(cluster, now)
    }

    fn window(&self) -> u64 {
        self.grace().saturating_mul(WINDOW_PERIODS)
    }
}
