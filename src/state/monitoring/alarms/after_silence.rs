//! Holds back the alarm of a cluster that is still down at the end of its silence.
//!
//! Planned downtime has usually confirmed that alarm already. The last failed heartbeat is then no
//! reason to wake anybody, because the work may have ended since. So the alarm waits for a failed
//! heartbeat that arrives at least a grace period after the silence. An absent cluster cannot send
//! one, so its alarm does not wait.

use crate::LogTime;
use crate::fleet::Cluster;
use crate::fleet::health::alarm::Alarm;
use crate::fleet::health::record::MaintenanceAbsence;
use crate::level::Feature;
use crate::monitoring::Evaluator;

impl Evaluator<'_> {
    /// Whether the stored alarm is from a silence, and further heartbeats will show if it is still needed.
    pub(crate) fn awaits_fresh_evidence(self, cluster: &Cluster) -> bool {
        if !self.entry.has(Feature::FreshEvidence) {
            return false;
        }
        let health = &cluster.health;
        health.reports_failures() && health.alarm().is_some_and(|alarm| !alarm.is_watched)
    }

    /// The alarm of a cluster that no silence covers.
    pub(super) fn unsilenced_alarm(self, cluster: &Cluster, alarm: Alarm, now: LogTime) -> Alarm {
        let watched = Alarm { is_watched: true, silence_ended: None, ..alarm };
        if !self.awaits_fresh_evidence(cluster) {
            return watched;
        }

        let ended = match (alarm.silence_ended, cluster.health.maintenance_absence()) {
            // The stored time is in the future after the clock was set back.
            (Some(time), _) | (None, MaintenanceAbsence::Ended(time)) => time.min(now),
            (None, MaintenanceAbsence::None | MaintenanceAbsence::Running) => now,
        };
        if self.last_report(cluster) >= ended + self.grace() {
            return watched;
        }
        Alarm { is_watched: false, silence_ended: Some(ended), ..alarm }
    }
}
