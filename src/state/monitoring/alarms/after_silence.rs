//! Gives a cluster time to report back after a silence.
//!
//! A deployment ends its silence in the second in which pachd works again. The last heartbeat still
//! reports a failure then, and is no reason to wake anybody. So no incident opens until the grace
//! period has passed, and there is *fresh evidence*: a further heartbeat has arrived, or is missing.

use muster_hooks::mutant;

use crate::events::Suppression;
use crate::fleet::Cluster;
use crate::fleet::health::record::LastSilence;
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::Liveness;
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::monitoring::cluster_health::evaluation::Earliest;
use crate::time::{DurationExt as _, LogTime};

impl Evaluator<'_> {
    pub(crate) fn evaluate_last_silence(
        self,
        cluster: &Cluster,
        is_muted: bool,
        now: LogTime,
        next: &mut Earliest,
    ) -> LastSilence {
        if !self.entry.has(Feature::GraceAfterSilences) || mutant!(MaintenanceEndAlerts) {
            return LastSilence::None;
        }

        let planned_end = self.planned_end(cluster, now);
        if is_muted || planned_end.is_some() {
            next.add(planned_end);
            return LastSilence::Running;
        }
        self.end_without_evidence(cluster, now, next).map_or(LastSilence::None, LastSilence::Ended)
    }

    /// When the last silence ended, unless there is fresh evidence since.
    fn end_without_evidence(
        self,
        cluster: &Cluster,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<LogTime> {
        let ended = match cluster.health.last_silence() {
            LastSilence::None => return None,
            LastSilence::Running => now,
            // The stored time is in the future after the clock was set back.
            LastSilence::Ended(time) => time.min(now),
        };

        let grace_end = ended + self.grace();
        let has_evidence = match self.liveness(cluster, now) {
            Liveness::Up => next.is_due_or_schedule(grace_end, now),
            // A pachd whose secret is rejected cannot report anything.
            Liveness::Down(_) if !cluster.health.is_locked_out() => {
                self.last_report(cluster) >= grace_end
            }
            _ => next.is_due_or_schedule(self.return_deadline(cluster, ended), now),
        };
        if has_evidence { None } else { Some(ended) }
    }

    /// When the first heartbeat after a silence that has `ended` counts as missing.
    pub(crate) fn return_deadline(self, cluster: &Cluster, ended: LogTime) -> LogTime {
        let last_due = ended - (ended - self.last_seen(cluster)).remainder(self.interval(cluster));
        let late =
            self.absence_since(cluster, last_due).next_status(Status::Healthy, LogTime::NEVER);
        let deadline = late.map_or(ended, |(_, at)| at).min(self.unobserved_at(cluster, last_due));

        // An agent that retries does not send at its regular times, so it gets a grace period.
        deadline.max(ended + self.grace())
    }

    /// The end of the maintenance of a cluster, if it is in maintenance at `now`. Downtime that
    /// began in the maintenance stays planned while the cluster has time to report back, because it
    /// may work already.
    pub fn maintenance_end(self, cluster: &Cluster, now: LogTime) -> Option<LogTime> {
        if let Some(end) = self.planned_end(cluster, now) {
            return Some(end);
        }
        if !self.entry.has(Feature::GraceAfterSilences) {
            return self.extended_maintenance_at_level_10(cluster, now);
        }
        if !cluster.health.timeline().is_planned_from_start() {
            return None;
        }

        let ended = self.end_without_evidence(cluster, now, &mut Earliest::default())?;
        Some(self.return_deadline(cluster, ended)).filter(|end| *end > now)
    }

    pub(crate) fn planned_end(self, cluster: &Cluster, now: LogTime) -> Option<LogTime> {
        self.monitoring.planned_silences.end_for(cluster).filter(|end| *end > now)
    }

    /// The kind of the silence that covers a cluster.
    pub fn silenced_by(self, cluster: &Cluster, now: LogTime) -> Option<Suppression> {
        if self.maintenance_end(cluster, now).is_some() {
            return Some(Suppression::Maintenance);
        }
        cluster.is_muted().then_some(Suppression::Muted)
    }
}
