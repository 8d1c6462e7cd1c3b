//! Up to feature level 10, two rules follow a silence. A maintenance is extended for a cluster that
//! fell silent during it, and the alarm of a cluster that reports failures waits for another one.

use crate::fleet::Cluster;
use crate::fleet::health::alarm::Alarm;
use crate::fleet::health::record::{ClusterHealth, LastSilence};
use crate::fleet::health::status::Status;
use crate::level::Feature;
use crate::monitoring::{Evaluator, Monitor};
use crate::time::LogTime;

impl ClusterHealth {
    pub(crate) fn maintenance_at_level_10(&self) -> LastSilence {
        self.irregular.as_ref().map_or(LastSilence::None, |it| it.maintenance_at_level_10)
    }
}

impl Evaluator<'_> {
    /// Evaluates a cluster that is in maintenance and is LATE or worse at `now`.
    pub(crate) fn evaluate_maintenance_at_level_10(
        self,
        cluster: &Cluster,
        now: LogTime,
    ) -> LastSilence {
        if !self.entry.has(Feature::ExactDowntimes) || self.entry.has(Feature::GraceAfterSilences) {
            return LastSilence::None;
        }
        let was_healthy = cluster.health.status < Status::Late;
        if was_healthy {
            return LastSilence::Running;
        }

        let stored = cluster.health.maintenance_at_level_10();
        let has_just_ended =
            stored == LastSilence::Running && self.planned_end(cluster, now).is_none();
        if has_just_ended { LastSilence::Ended(now) } else { stored }
    }

    pub(crate) fn extended_maintenance_at_level_10(
        self,
        cluster: &Cluster,
        now: LogTime,
    ) -> Option<LogTime> {
        let ended = match cluster.health.maintenance_at_level_10() {
            LastSilence::None => return None,
            // No evaluation has stored the end yet.
            LastSilence::Running => now,
            LastSilence::Ended(time) => time,
        };
        Some(self.return_deadline(cluster, ended)).filter(|end| *end > now)
    }

    /// Whether the stored alarm is from a silence, and further heartbeats will show if it is still needed.
    pub(crate) fn is_alarm_waiting_at_level_10(self, cluster: &Cluster) -> bool {
        if !self.entry.has(Feature::FreshEvidence) || self.entry.has(Feature::GraceAfterSilences) {
            return false;
        }
        let health = &cluster.health;
        health.reports_failures() && health.alarm().is_some_and(|alarm| !alarm.is_watched)
    }

    /// The alarm of a cluster that no silence covers.
    pub(crate) fn unsilenced_alarm_at_level_10(
        self,
        cluster: &Cluster,
        alarm: Alarm,
        now: LogTime,
    ) -> Alarm {
        let watched = Alarm { is_watched: true, silence_ended: None, ..alarm };
        if !self.is_alarm_waiting_at_level_10(cluster) {
            return watched;
        }

        let ended = match (alarm.silence_ended, cluster.health.maintenance_at_level_10()) {
            // The stored time is in the future after the clock was set back.
            (Some(time), _) | (None, LastSilence::Ended(time)) => time.min(now),
            (None, LastSilence::None | LastSilence::Running) => now,
        };
        if self.last_report(cluster) >= ended + self.grace() {
            return watched;
        }
        Alarm { is_watched: false, silence_ended: Some(ended), ..alarm }
    }
}

impl Monitor<'_> {
    /// At the upgrade to feature level 11: a cluster that has time to report back keeps it.
    pub(crate) fn continue_grace_of_level_10(&mut self) {
        let waiting = self.fleet.iter().filter(|(_, cluster)| {
            let health = &cluster.health;
            health.in_maintenance || health.alarm().is_some_and(|alarm| !alarm.is_watched)
        });
        for id in waiting.map(|(id, _)| id.to_owned()).collect::<Vec<_>>() {
            self.fleet.modify(&id, |cluster| {
                cluster.health.irregular.get_or_insert_default().last_silence =
                    LastSilence::Running;
            });
        }
        self.fleet.all_changed();
    }
}
