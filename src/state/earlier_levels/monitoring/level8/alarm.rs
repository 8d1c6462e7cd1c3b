//! When the timeline of a cluster is bad enough for an incident, and when it is good again.
//!
//! 1. Reported failures raise an alarm once they are *confirmed*: they add up to about three minutes
//!    within a quarter of an hour, and cannot be one restart. That alarm is urgent at once, and lasts
//!    until the cluster is *stable*.
//! 2. Absence and a deliberate pause are less alarming. They raise a warning when the cluster becomes
//!    MISSING, which is urgent from LOST on, and ends with the first good heartbeat.
//!
//! All times here are in grace periods, which last a minute by default.

use std::time::Duration;

use muster_log as log;
use muster_types::component::Component;

use crate::fleet::Cluster;
use crate::fleet::health::alarm::{Alarm, Stage, Trouble};
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::Liveness;
use crate::monitoring::Evaluator;
use crate::monitoring::cluster_health::evaluation::{Earliest, Evaluation};
use crate::time::{DurationExt as _, LogTime};

/// Failures in this time add up.
const WINDOW_PERIODS: u64 = 15;

/// Failures are confirmed after this many half periods. That is longer than a restart of two minutes.
/// With a heartbeat every minute, the one that arrives after three minutes confirms them.
const CONFIRMATION_HALF_PERIODS: u64 = 5;

/// A cluster is stable after this time without a failure. A pod in a crash loop may run for a few minutes.
const STABLE_PERIODS: u64 = 5;

/// A period in which a component had failed, cut to the window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failure {
    pub(crate) component: Component,
    start: LogTime,
    end: LogTime,
    /// The cluster has been up since then.
    has_recovered: bool,
}

impl Evaluator<'_> {
    /// The alarm that a cluster should have, given the rest of its `new` evaluation.
    pub(crate) fn evaluate_alarm_at_level_8(
        self,
        cluster: &Cluster,
        new: &Evaluation,
        is_watched: bool,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<Alarm> {
        let stored = cluster.health.alarm();
        if new.liveness == Liveness::Up && !new.overdue {
            // Without an open incident, there is nothing to keep open.
            let alarm = stored.filter(|it| it.is_confirmed() && it.is_watched && is_watched)?;
            return if self.is_stable_at_level_8(cluster, alarm, now, next) {
                None
            } else {
                Some(alarm)
            };
        }

        let mut alarm = stored;
        if let Some(trouble) = self.lasting_trouble(cluster, new, now, next) {
            let is_urgent = new.status == Status::Lost || new.overdue;
            let stage = if is_urgent { Stage::Urgent } else { Stage::Warning };
            alarm = Some(Alarm::raise(alarm, trouble, stage));
        }
        if let Some(component) = new.liveness.failure() {
            alarm = self.with_failure(cluster, alarm, component, new.status);
        }
        Some(Alarm { is_watched, ..alarm? })
    }

    /// Rule 1: the alarm of a cluster whose last report blames this component.
    fn with_failure(
        self,
        cluster: &Cluster,
        alarm: Option<Alarm>,
        component: Component,
        status: Status,
    ) -> Option<Alarm> {
        let mut failures = self.recent_failures_at_level_8(cluster);
        let has_relapsed = failures.iter().any(|failure| failure.has_recovered);

        let mut alarm = alarm;
        let was_confirmed = alarm.is_some_and(Alarm::is_confirmed);
        if was_confirmed {
            // A further component needs its own confirmation, because a repair often restarts pachd.
            failures.retain(|failure| failure.component.may_be(component));
        }
        // An unbroken outage waits for MISSING, which is due about now, so that receivers get that event.
        let is_due = status >= Status::Missing || has_relapsed || was_confirmed;
        if is_due && self.are_confirmed(&failures, self.last_report(cluster)) {
            alarm = Some(Alarm::raise(alarm, Trouble::Down(component), Stage::Confirmed));
        }

        let mut alarm = alarm?;
        if alarm.is_confirmed() && has_relapsed {
            alarm.stage = Stage::Intermittent;
        }
        Some(alarm)
    }

    /// The failures must add up to the time for a confirmation, and must also have been reported over
    /// that time, so that a single restart is never enough.
    fn are_confirmed(self, failures: &[Failure], last_report: LogTime) -> bool {
        let needed = self.grace().times(CONFIRMATION_HALF_PERIODS).divided_by(2);
        let total: Duration = failures.iter().map(|it| it.end - it.start).sum();
        let first = failures.last().map_or(last_report, |oldest| oldest.start);
        total >= needed && last_report - first >= needed
    }

    /// The failures that count towards a confirmation, newest first. The last report counts until the
    /// next one is due.
    pub(crate) fn recent_failures_at_level_8(self, cluster: &Cluster) -> Vec<Failure> {
        let last_report = self.last_report(cluster);
        let window_start = last_report - self.window_at_level_8();
        let next_report = last_report + self.interval(cluster);

        let mut failures = Vec::new();
        let mut has_recovered = false;
        let mut later_start = None;
        for period in cluster.health.timeline().periods.iter().rev() {
            let liveness = Liveness::of(period);
            let end = period.end().unwrap_or(next_report);
            // Pausing and resuming each restart pachd, and those two restarts must not add up.
            if end <= window_start || liveness == Liveness::Down(Component::Paused) {
                break;
            }
            has_recovered |= later_start.is_some_and(|start| Some(start) != period.end());
            later_start = Some(period.start());

            let Some(component) = liveness.failure() else { continue };
            // Planned downtime counts only if the cluster has not come back from it.
            if period.is_planned && has_recovered {
                continue;
            }
            let mut start = period.start().max(window_start);
            if component == Component::License {
                start = start.max(self.license_expired_until());
            }
            if start < end {
                failures.push(Failure { component, start, end, has_recovered });
            }
        }
        failures
    }

    /// A cluster that has failed again after a recovery must work for the whole window.
    fn is_stable_at_level_8(
        self,
        cluster: &Cluster,
        alarm: Alarm,
        now: LogTime,
        next: &mut Earliest,
    ) -> bool {
        let recovered = cluster.health.timeline().last_failure().and_then(log::Downtime::end);
        let needed = if alarm.stage == Stage::Intermittent {
            self.window_at_level_8()
        } else {
            self.grace().times(STABLE_PERIODS)
        };
        // After an outage of Muster, the next heartbeat decides.
        next.is_due_or_schedule(recovered.unwrap_or(LogTime::NEVER) + needed, now)
            && !self.has_gap(cluster, now)
    }

    fn window_at_level_8(self) -> Duration {
        self.grace().times(WINDOW_PERIODS)
    }

    pub(crate) fn contributing_troubles_at_level_8(self, cluster: &Cluster) -> Vec<Trouble> {
        let failures = self.recent_failures_at_level_8(cluster);
        failures.iter().map(|failure| Trouble::Down(failure.component)).collect()
    }
}
