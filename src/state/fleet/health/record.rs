//! The stored health of a cluster.

use std::time::Duration;

use muster_log as log;

use super::alarm::Alarm;
use super::learned_interval::LearnedInterval;
use super::status::Status;
use super::timeline::Timeline;
use crate::fleet::arrivals::Arrivals;
use crate::time::LogTime;

/// Number of stored changes of the state.
const CHANGES_MAX: usize = 20;

/// The expected interval of a cluster that was never learned or set: Pachyderm's.
pub(crate) const INTERVAL_DEFAULT_MS: u64 = 3_600_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags of a small record")]
pub struct ClusterHealth {
    pub status: Status,
    /// When the cluster got this state.
    pub since: LogTime,
    /// The absence of the cluster is a problem that receivers get.
    pub alerted: bool,
    /// There was a notification about the problem, so the recovery needs one too.
    pub(crate) notified: bool,
    /// Problems of the cluster start and end too often.
    pub flapping: bool,
    /// At the last evaluation, the cluster was in maintenance and LATE or worse.
    pub in_maintenance: bool,
    /// The cluster was not heard for too long, which its state does not show.
    pub overdue: bool,
    /// Heartbeats arrive as from a crash loop.
    pub restarting: bool,
    /// A heartbeat with a wrong secret has arrived recently.
    pub rejected: bool,
    /// A probe of the agent has a warning, such as for a certificate that expires soon.
    pub has_probe_warning: bool,
    /// The cluster has an open incident.
    pub has_incidents: bool,
    /// The fields of the [`LearnedInterval`], whose padding would make each cluster larger.
    regular_gaps: u8,
    learned_ms: u32,
    pub(crate) irregular: Option<Box<Irregularities>>,
}

/// What only clusters with problems or with an agent have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Irregularities {
    /// Times at which a problem started or ended, oldest first.
    pub(crate) changes: Vec<LogTime>,
    /// Time of the last heartbeat with a wrong secret.
    pub(crate) secret_rejected: LogTime,
    /// The last heartbeat before the cluster had a problem.
    pub(crate) available_until: LogTime,
    /// Time of the last rejected heartbeat with a secret that the cluster had, until it recovers.
    pub(crate) locked_out: LogTime,
    /// The last heartbeat of the agent, if pachd has sent a later one.
    pub(crate) agent_seen: LogTime,
    pub(crate) last_silence: LastSilence,
    /// Up to feature level 10: the maintenance during which the cluster fell silent.
    pub(crate) maintenance_at_level_10: LastSilence,
    pub(crate) timeline: Timeline,
    /// The start of a current outage whose first periods the timeline may have merged.
    pub(crate) long_outage_start: LogTime,
    pub(crate) alarm: Option<Alarm>,
    /// When the last urgent alarm ended.
    pub(crate) alarm_ended: LogTime,
    /// The failure in the last report was ignored, because it came from an outage of Muster.
    pub(crate) has_ignored_report: bool,
    pub(crate) protection: Option<Box<log::Protection>>,
}

/// The last silence of a cluster, for as long as it holds back incidents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LastSilence {
    #[default]
    None,
    /// The silence was still running at the last evaluation.
    Running,
    /// An evaluation noticed the end of the silence at this time.
    Ended(LogTime),
}

impl LastSilence {
    fn load(ended: Option<LogTime>) -> LastSilence {
        match ended {
            None => LastSilence::None,
            Some(LogTime::NEVER) => LastSilence::Running,
            Some(time) => LastSilence::Ended(time),
        }
    }

    fn to_proto(self) -> Option<u64> {
        match self {
            LastSilence::None => None,
            LastSilence::Running => Some(0),
            LastSilence::Ended(time) => Some(time.as_micros()),
        }
    }
}

/// Where the expected interval comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntervalSource {
    Default,
    Learned,
    Reported,
    Configured,
}

impl ClusterHealth {
    /// Without a configured or reported interval: the learned one, or Pachyderm's.
    pub(crate) fn learned_interval_ms(&self) -> (u64, IntervalSource) {
        match self.learned_ms {
            0 => (INTERVAL_DEFAULT_MS, IntervalSource::Default),
            learned => (learned.into(), IntervalSource::Learned),
        }
    }

    pub(crate) fn learned_interval(&self) -> LearnedInterval {
        LearnedInterval { milliseconds: self.learned_ms, regular_gaps: self.regular_gaps }
    }

    pub(crate) fn set_learned_interval(&mut self, learned: LearnedInterval) {
        self.learned_ms = learned.milliseconds;
        self.regular_gaps = learned.regular_gaps;
    }

    /// Whether the cluster was not heard for a long time, most of which is excused.
    pub fn is_unobserved(&self) -> bool {
        self.overdue && self.status != Status::Pending
    }

    pub(crate) fn set_status(&mut self, status: Status, now: LogTime) {
        if status == self.status {
            return;
        }

        let is_problem = |status: Status| status >= Status::Late;
        let has_changed = is_problem(self.status) != is_problem(status);
        self.status = status;
        self.since = now;

        if has_changed {
            let Irregularities { changes, maintenance_at_level_10, .. } =
                &mut **self.irregular.get_or_insert_default();
            *maintenance_at_level_10 = LastSilence::None;
            if changes.len() >= CHANGES_MAX {
                changes.remove(0);
            }
            changes.push(now);
        }
    }

    /// After a heartbeat without a problem.
    pub(crate) fn note_working(&mut self, now: LogTime) {
        self.change_irregular(|it| it.available_until = LogTime::NEVER);
        let status = match self.status {
            Status::Missing | Status::Lost | Status::Recovering => Status::Recovering,
            Status::Pending | Status::Healthy | Status::Late => Status::Healthy,
        };
        self.set_status(status, now);

        self.alerted = false;
        self.in_maintenance = false;
        self.notified = false;
        self.overdue = false;
    }

    /// Whether the cluster is healthy, and nothing of an earlier problem is left for a heartbeat to end.
    pub(crate) fn is_settled(&self) -> bool {
        let has_remains = self.alerted || self.in_maintenance || self.notified || self.overdue;
        self.status == Status::Healthy && !has_remains && self.available_until() == LogTime::NEVER
    }

    /// Whether problems start and end too often, and when that must be evaluated again. Flapping
    /// starts with six changes within `span`, and ends with two.
    pub(crate) fn evaluate_flapping(
        &self,
        span: Duration,
        now: LogTime,
    ) -> (bool, Option<LogTime>) {
        let changes = self.irregular.as_deref().map_or(&[][..], |it| it.changes.as_slice());
        let recent = changes.iter().rev().take_while(|at| **at + span > now);
        let recent: Vec<LogTime> = recent.copied().collect();

        let changes_min = if self.flapping { 3 } else { 6 };
        let is_flapping = recent.len() >= changes_min;
        let ends = if is_flapping { recent.get(2) } else { None };
        (is_flapping, ends.map(|third| *third + span))
    }

    /// The last heartbeat before the cluster had a problem; `NEVER` without a problem.
    pub(crate) fn available_until(&self) -> LogTime {
        self.irregular.as_ref().map_or(LogTime::NEVER, |it| it.available_until)
    }

    /// The last heartbeat of the agent, if pachd has sent a later one; otherwise `NEVER`.
    pub(crate) fn agent_seen(&self) -> LogTime {
        self.irregular.as_ref().map_or(LogTime::NEVER, |it| it.agent_seen)
    }

    /// Whether pachd sends a secret that is no longer valid, and has disabled its features.
    pub(crate) fn is_locked_out(&self) -> bool {
        self.irregular.as_ref().is_some_and(|it| it.locked_out != LogTime::NEVER)
    }

    /// Changes the irregularities, if there are any.
    pub(crate) fn change_irregular(&mut self, change: impl FnOnce(&mut Irregularities)) {
        if let Some(irregular) = &mut self.irregular {
            change(irregular);
        }
        self.irregular.take_if(|it| **it == Irregularities::default());
    }

    pub(crate) fn long_outage_start(&self) -> LogTime {
        self.irregular.as_ref().map_or(LogTime::NEVER, |it| it.long_outage_start)
    }

    pub(crate) fn last_silence(&self) -> LastSilence {
        self.irregular.as_ref().map_or(LastSilence::None, |it| it.last_silence)
    }

    pub(crate) fn forget_last_silence(&mut self) {
        self.change_irregular(|it| it.last_silence = LastSilence::None);
    }

    /// The gaps so far no longer count for the learned interval.
    pub(crate) fn forget_gaps(&mut self) {
        self.regular_gaps = 0;
    }

    /// A new secret corrects the wrong one.
    pub(crate) fn forget_rejected_secret(&mut self) {
        self.change_irregular(|it| it.secret_rejected = LogTime::NEVER);
    }

    pub fn secret_rejected(&self) -> LogTime {
        self.irregular.as_ref().map_or(LogTime::NEVER, |it| it.secret_rejected)
    }

    pub(crate) fn load(record: &log::ClusterHealth, last_heartbeat: LogTime) -> ClusterHealth {
        let irregular = Irregularities {
            changes: record.changes_us.iter().copied().map(LogTime::from_micros).collect(),
            secret_rejected: record.secret_rejected(),
            available_until: record.available_until(),
            locked_out: record.locked_out(),
            agent_seen: record.agent_seen(),
            timeline: Timeline::load(record),
            long_outage_start: record.long_outage_start(),
            alarm: record.alarm.as_ref().map(Alarm::load),
            alarm_ended: record.alarm_ended(),
            has_ignored_report: record.has_ignored_report,
            last_silence: LastSilence::load(record.last_silence_end()),
            maintenance_at_level_10: LastSilence::load(record.maintenance_ended()),
            protection: record.protection.clone().map(Box::new),
        };
        ClusterHealth {
            status: Status::from_proto(record.status()).unwrap_or(derived_status(last_heartbeat)),
            since: record.since(),
            alerted: record.alerted,
            notified: record.notified,
            flapping: record.flapping,
            in_maintenance: record.in_maintenance,
            overdue: record.overdue,
            restarting: record.restarting,
            rejected: record.rejected,
            has_probe_warning: record.has_probe_warning,
            has_incidents: record.has_incidents,
            regular_gaps: u8::try_from(record.regular_gaps).unwrap_or(0).min(8),
            learned_ms: record.learned_ms,
            irregular: (irregular != Irregularities::default()).then(|| Box::new(irregular)),
        }
    }

    /// None if the cluster has only the state that follows from the last heartbeat.
    pub(crate) fn to_proto(&self, arrivals: Arrivals) -> Option<log::ClusterHealth> {
        let derived = derived_status(arrivals.last);
        let irregular = self.irregular.as_deref().cloned().unwrap_or_default();
        let record = log::ClusterHealth {
            status: if self.status == derived { 0 } else { self.status.to_proto().into() },
            since_us: self.since.as_micros(),
            alerted: self.alerted,
            notified: self.notified,
            flapping: self.flapping,
            gaps_ms: arrivals.gaps_ms().collect(),
            learned_ms: self.learned_ms,
            changes_us: irregular.changes.iter().map(|at| at.as_micros()).collect(),
            secret_rejected_us: irregular.secret_rejected.as_micros(),
            available_until_us: irregular.available_until.as_micros(),
            locked_out_us: irregular.locked_out.as_micros(),
            agent_seen_us: irregular.agent_seen.as_micros(),
            in_maintenance: self.in_maintenance,
            regular_gaps: self.regular_gaps.into(),
            overdue: self.overdue,
            restarting: self.restarting,
            rejected: self.rejected,
            has_probe_warning: self.has_probe_warning,
            has_incidents: self.has_incidents,
            downtimes: irregular.timeline.periods,
            days: irregular.timeline.days,
            long_outage_start_us: irregular.long_outage_start.as_micros(),
            alarm: irregular.alarm.map(Alarm::to_proto),
            alarm_ended_us: irregular.alarm_ended.as_micros(),
            has_ignored_report: irregular.has_ignored_report,
            last_silence_end_us: irregular.last_silence.to_proto(),
            maintenance_ended_us: irregular.maintenance_at_level_10.to_proto(),
            downtimes_known_since_us: irregular.timeline.known_since.as_micros(),
            protection: irregular.protection.map(|protection| *protection),
        };
        (record != log::ClusterHealth::default()).then_some(record)
    }
}

/// The state without further information.
fn derived_status(last_heartbeat: LogTime) -> Status {
    if last_heartbeat == LogTime::NEVER { Status::Pending } else { Status::Healthy }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flapping_starts_with_six_changes_and_ends_with_two() {
        let mut health = ClusterHealth { status: Status::Healthy, ..ClusterHealth::default() };
        for second in 1..=5 {
            let status = if second % 2 == 1 { Status::Late } else { Status::Healthy };
            health.set_status(status, LogTime::from_micros(second));
        }
        assert_eq!(
            health.evaluate_flapping(Duration::from_micros(100), LogTime::from_micros(6)),
            (false, None)
        );
        health.set_status(Status::Healthy, LogTime::from_micros(6));
        assert_eq!(
            health.evaluate_flapping(Duration::from_micros(100), LogTime::from_micros(6)),
            (true, Some(LogTime::from_micros(104)))
        );
        health.flapping = true;
        assert!(health.evaluate_flapping(Duration::from_micros(100), LogTime::from_micros(103)).0);
        assert!(!health.evaluate_flapping(Duration::from_micros(100), LogTime::from_micros(104)).0);
    }
}
