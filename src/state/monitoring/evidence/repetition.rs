//! Recognizes a heartbeat that only repeats what is stored, as nearly all do. For such a heartbeat,
//! the rules in `observe_heartbeat` would change nothing but the times of arrival.

use std::time::Duration;

use muster_log::{AgentReport, Beat};

use super::liveness::undecided_warnings;
use crate::fleet::Cluster;
use crate::fleet::arrivals::Arrivals;
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::time::LogTime;

/// A heartbeat that follows the previous one sooner is never routine. Its agent has a reason to hurry, or
/// an interval against which a delay would count.
const ROUTINE_GAP_MIN: Duration = Duration::from_secs(30);

impl Evaluator<'_> {
    /// Whether the agent of a working cluster repeats its report, so that the heartbeat may wait for
    /// others. A replica may decide that from an old state, because only the speed of the write depends on it.
    pub fn is_routine(self, cluster: &Cluster, heartbeat: &Beat, now: LogTime) -> bool {
        heartbeat.report.is_some()
            && now - self.last_heartbeat(cluster) >= ROUTINE_GAP_MIN
            && self.is_repetition(cluster, heartbeat)
    }

    /// The arrivals with this heartbeat, if it leaves its cluster as it is.
    pub(crate) fn only_arrival(
        self,
        cluster: &Cluster,
        heartbeat: &Beat,
        now: LogTime,
    ) -> Option<Arrivals> {
        if !self.is_repetition(cluster, heartbeat) {
            return None;
        }

        let gap = self.gap_effect(cluster, now);
        if gap.needs_evaluation || gap.learned != cluster.health.learned_interval() {
            return None;
        }
        Some(gap.arrivals)
    }

    /// Whether a cluster that is known to work says the same as in its last heartbeat.
    fn is_repetition(self, cluster: &Cluster, heartbeat: &Beat) -> bool {
        if !self.entry.has(Feature::Timelines) {
            return false;
        }

        let is_working = cluster.health.is_settled()
            && cluster.problem().is_empty()
            && !self.is_unsettled(cluster);
        if !is_working || cluster.auth_enabled != heartbeat.auth_enabled {
            return false;
        }

        match &heartbeat.report {
            // An agent does not know the client ID.
            Some(report) => {
                cluster.version() == heartbeat.version && is_repeated_report(cluster, report)
            }
            // Beside an agent, a heartbeat of pachd is noted as such.
            None => {
                cluster.report.is_none()
                    && cluster.has_version_and_client(&heartbeat.version, &heartbeat.client_id)
            }
        }
    }
}

/// Whether the last heartbeat came from the agent, too, and was stored with exactly this report.
fn is_repeated_report(cluster: &Cluster, report: &AgentReport) -> bool {
    let Some(stored) = &cluster.report else { return false };
    let was_from_agent = cluster.health.agent_seen() == LogTime::NEVER;
    let was_ignored = cluster.health.irregular.as_ref().is_some_and(|it| it.has_ignored_report);
    let is_warning_current = cluster.needs_probe_warning() == cluster.health.has_probe_warning;

    was_from_agent
        && !was_ignored
        && is_warning_current
        && stored.is_repeated_by(report)
        && undecided_warnings(cluster, report).next().is_none()
}
