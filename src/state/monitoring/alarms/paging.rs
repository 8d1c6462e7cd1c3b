//! When the timeline of a cluster is bad enough for an incident, and when it is good again.
//!
//! An outage is *confirmed*, which pages for a production cluster, in three situations:
//!
//! 1. The cluster has been down for about 3 minutes in a row.
//! 2. It is down, and was down for about 6 of the last 15 minutes.
//! 3. It has an agent, and was down or absent for 10 of the last 15 minutes.
//!
//! That alarm lasts until the cluster is *stable*: it has been up for about 3 minutes. The next
//! outage is then a new incident, so an acknowledgement covers one outage.
//!
//! An unbroken absence and a deliberate pause follow the state of the cluster, which allows for
//! long intervals. They raise a warning at MISSING, which is urgent from LOST on, and ends with the
//! first good heartbeat.
//!
//! A minute is here a grace period, which lasts a minute by default.

use std::time::Duration;

use muster_types::component::Component;

use super::recent_trouble::{Spell, total};
use crate::fleet::Cluster;
use crate::fleet::health::alarm::{Alarm, Stage, Trouble};
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::Liveness;
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::monitoring::cluster_health::evaluation::{Earliest, Evaluation};
use crate::time::{DurationExt as _, LogTime};

/// Trouble within this time adds up.
const WINDOW: Duration = Duration::from_mins(15);

/// Rule 1. It is longer than a restart of two minutes, and the fourth failed heartbeat in a row
/// reaches it.
const DOWN_IN_A_ROW: Duration = Duration::from_secs(150);

/// Rule 2. Six failed heartbeats reach it, also if each comes a few seconds early.
const DOWN_IN_WINDOW: Duration = Duration::from_secs(330);

/// Rule 3. Like LOST, it also needs three intervals.
const NOT_UP_IN_WINDOW: Duration = Duration::from_mins(10);
const NOT_UP_INTERVALS: u64 = 3;

/// How long a cluster must be up to be stable. That needs a fourth good heartbeat, which may be a
/// little late.
const STABLE_AFTER: Duration = Duration::from_secs(195);

const PAUSE: Trouble = Trouble::Down(Component::Paused);

impl Evaluator<'_> {
    /// The alarm that a cluster should have, given the rest of its `new` evaluation.
    pub(crate) fn evaluate_alarm(
        self,
        cluster: &Cluster,
        new: &Evaluation,
        is_watched: bool,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<Alarm> {
        if !self.entry.has(Feature::ElapsedDowntime) {
            return self.evaluate_alarm_at_level_8(cluster, new, is_watched, now, next);
        }

        if new.liveness == Liveness::Up && !new.overdue {
            // A silence has ended the incident, so there is nothing to keep open.
            return if is_watched { self.alarm_after_recovery(cluster, now, next) } else { None };
        }

        let alarm = self.alarm_in_trouble(cluster, new, now, next)?;
        if is_watched && !self.entry.has(Feature::GraceAfterSilences) {
            return Some(self.unsilenced_alarm_at_level_10(cluster, alarm, now));
        }
        Some(Alarm { is_watched, silence_ended: None, ..alarm })
    }

    /// Only the alarm of a confirmed outage outlasts the recovery, until the cluster is stable.
    fn alarm_after_recovery(
        self,
        cluster: &Cluster,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<Alarm> {
        let alarm = cluster.health.alarm().filter(|alarm| alarm.is_paging())?;
        if self.is_stable(cluster, now, next) {
            return None;
        }
        Some(Alarm { has_recovered: true, ..alarm })
    }

    /// Raises the stored alarm: first for the state of the cluster, and then for the three rules.
    fn alarm_in_trouble(
        self,
        cluster: &Cluster,
        new: &Evaluation,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<Alarm> {
        let mut alarm = cluster.health.alarm();

        let lasting = self.lasting_trouble(cluster, new, now, next);
        if let Some(trouble) = lasting {
            let has_recovered = alarm.is_some_and(|alarm| alarm.has_recovered);
            if new.status == Status::Lost || new.overdue {
                alarm = Some(Alarm::raise(alarm, trouble, Stage::Urgent));
            } else if !has_recovered {
                // After a recovery, the reason for a mere warning would count as a relapse.
                alarm = Some(Alarm::raise(alarm, trouble, Stage::Warning));
            }
        }

        let Some(mut trouble) = self.confirmed_trouble(cluster, new, now, next) else {
            return alarm;
        };
        if let Some(known) = alarm.filter(|known| known.is_confirmed()) {
            // A further trouble needs its own confirmation, because a repair often restarts pachd.
            let stands_alone =
                lasting == Some(trouble) || self.is_confirmed_alone(cluster, trouble);
            if !stands_alone {
                trouble = known.trouble;
            }
        }
        Some(Alarm::raise(alarm, trouble, Stage::Confirmed))
    }

    /// The trouble for which the state of the cluster raises the alarm.
    pub(crate) fn lasting_trouble(
        self,
        cluster: &Cluster,
        new: &Evaluation,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<Trouble> {
        if self.is_lost_after_pause(cluster, new) {
            let is_silent = new.liveness.is_unknown();
            return Some(if is_silent { Trouble::Absence } else { PAUSE });
        }

        if let Liveness::Down(component) = new.liveness {
            // A cluster without an agent cannot confirm that its secret is rejected.
            let needs_no_confirmation =
                component == Component::Paused || cluster.health.is_locked_out();
            let has_lasted = needs_no_confirmation && new.status >= Status::Missing;
            return if has_lasted { Some(Trouble::Down(component)) } else { None };
        }

        if new.overdue {
            return Some(Trouble::Absence);
        }
        if new.status < Status::Missing {
            return None;
        }
        let stored = cluster.health.alarm();
        if stored.is_some_and(|alarm| alarm.trouble == Trouble::Absence) {
            return Some(Trouble::Absence);
        }

        // The incident about flapping stands for the short absences of a pachd without an agent.
        if new.flapping && !cluster.has_agent() && new.status == Status::Missing {
            return None;
        }
        // After reported failures, the state is worse than the absence alone. One late heartbeat is
        // no news.
        let follows_failures = !cluster.problem().is_empty();
        let missing = self.report_absence(cluster).next_status(Status::Late, LogTime::NEVER);
        let has_lasted =
            !follows_failures || missing.is_some_and(|(_, at)| next.is_due_or_schedule(at, now));
        if has_lasted { Some(Trouble::Absence) } else { None }
    }

    /// Whether a pause has raised a warning, and the cluster has not worked again before it became
    /// LOST. That is urgent, also if pachd or the agent has just replaced the pause with another trouble.
    fn is_lost_after_pause(self, cluster: &Cluster, new: &Evaluation) -> bool {
        let is_warning_of_pause = |it: Alarm| it.trouble == PAUSE && it.stage == Stage::Warning;
        self.entry.has(Feature::FreshEvidence)
            && new.status == Status::Lost
            && cluster.health.alarm().is_some_and(is_warning_of_pause)
    }

    /// The current trouble of a cluster, if one of the three rules holds.
    fn confirmed_trouble(
        self,
        cluster: &Cluster,
        new: &Evaluation,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<Trouble> {
        if new.liveness == Liveness::Absent {
            let spells = self.recent_spells(cluster, now);
            // Without a recovery in between, LOST says the same.
            if spells.iter().all(|spell| spell.is_current) {
                return None;
            }
            let time_left = self.time_left_until_rule_3(cluster, &spells)?;
            let is_due = next.is_due_or_schedule(now + time_left, now);
            return if is_due { Some(Trouble::Absence) } else { None };
        }

        let trouble = Trouble::Down(new.liveness.failure()?);
        // Nobody knows yet whether the failure has lasted beyond its last report.
        let mut spells = self.recent_spells(cluster, self.last_report(cluster));
        if spells.first().is_none_or(|newest| !newest.is_current) {
            return None;
        }
        if self.time_left_until_rule_3(cluster, &spells) == Some(Duration::ZERO) {
            return Some(trouble);
        }

        // An unbroken outage waits for MISSING, which is due about now, so that receivers get that
        // event.
        spells.retain(|spell| spell.trouble != Trouble::Absence);
        let is_due = new.status >= Status::Missing || spells.iter().any(|spell| !spell.is_current);
        if is_due && self.is_down_too_long(&spells) { Some(trouble) } else { None }
    }

    /// Whether rule 1 or 2 holds for this trouble, without the failures of other components.
    fn is_confirmed_alone(self, cluster: &Cluster, trouble: Trouble) -> bool {
        let Trouble::Down(component) = trouble else { return false };
        let mut spells = self.recent_spells(cluster, self.last_report(cluster));
        spells.retain(|spell| spell.trouble.may_be(component));
        self.is_down_too_long(&spells)
    }

    /// Whether the current trouble alone is too short to confirm an outage.
    pub(crate) fn is_intermittent(self, cluster: &Cluster) -> bool {
        let spells = self.recent_spells(cluster, self.entry.time);
        let is_down_in_a_row = total(&spells, |it| it.is_current && it.trouble != Trouble::Absence)
            >= self.confirmation_time();
        let is_lost = cluster.health.status == Status::Lost;
        !is_down_in_a_row && !is_lost && spells.iter().any(|spell| !spell.is_current)
    }

    /// Rules 1 and 2.
    fn is_down_too_long(self, failures: &[Spell]) -> bool {
        total(failures, |spell| spell.is_current) >= self.confirmation_time()
            || self.time_left(failures, self.scaled(DOWN_IN_WINDOW)).is_zero()
    }

    /// How much more trouble rule 3 needs, if it applies to this cluster.
    fn time_left_until_rule_3(self, cluster: &Cluster, spells: &[Spell]) -> Option<Duration> {
        // A loss has paged already, and the start of pachd at its end is no new outage.
        let has_paged = cluster.health.alarm().is_some_and(|alarm| alarm.stage == Stage::Urgent);
        if !cluster.has_agent() || has_paged {
            return None;
        }

        let needed = self.absence_page_time(cluster);
        let unplanned: Vec<Spell> = spells.iter().filter(|it| !it.is_planned).copied().collect();
        Some(self.time_left(&unplanned, needed))
    }

    /// How much the spells lack of the `needed` time. An outage that has paged and ended still
    /// counts, but a single restart after it is not enough for another page.
    fn time_left(self, spells: &[Spell], needed: Duration) -> Duration {
        let in_total = needed.saturating_sub(total(spells, |_| true));
        let of_unsettled =
            self.confirmation_time().saturating_sub(total(spells, |it| !it.is_settled));
        in_total.max(of_unsettled)
    }

    fn is_stable(self, cluster: &Cluster, now: LogTime, next: &mut Earliest) -> bool {
        let recovered = self.recovery_time(cluster).unwrap_or(LogTime::NEVER);
        // After an outage of Muster, the next heartbeat decides.
        next.is_due_or_schedule(recovered + self.stable_time(), now) && !self.has_gap(cluster, now)
    }

    fn recovery_time(self, cluster: &Cluster) -> Option<LogTime> {
        if !self.entry.has(Feature::WholeOutages) {
            return cluster.health.timeline().recovered_at_level_9();
        }

        cluster.health.timeline().recovered()
    }

    pub(super) fn window(self) -> Duration {
        self.scaled(WINDOW)
    }

    /// Trouble that has been observed for this long is more than a restart.
    pub(crate) fn confirmation_time(self) -> Duration {
        self.scaled(DOWN_IN_A_ROW)
    }

    /// How long a cluster must be unheard before that pages, by rule 3.
    pub(crate) fn absence_page_time(self, cluster: &Cluster) -> Duration {
        self.scaled(NOT_UP_IN_WINDOW).max(self.interval(cluster).times(NOT_UP_INTERVALS))
    }

    pub(super) fn stable_time(self) -> Duration {
        self.scaled(STABLE_AFTER)
    }

    /// Converts a time for the default grace period to the configured one.
    fn scaled(self, time: Duration) -> Duration {
        self.grace().times(time.as_secs()).divided_by(60)
    }
}
