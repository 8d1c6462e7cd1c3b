//! What the heartbeats say about the cause of a cluster's state.

use muster_log::DowntimeCause;

use crate::fleet::Cluster;
use crate::fleet::health::status::Status;
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::time::LogTime;

/// Why a cluster is LATE or worse.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cause {
    pub(crate) kind: DowntimeCause,
    /// Empty unless the kind is [`DowntimeCause::Problem`].
    pub(crate) problem: String,
}

impl Evaluator<'_> {
    /// Whether heartbeats have stopped, so that the last report of the agent is outdated.
    pub fn is_absent(self, cluster: &Cluster, now: LogTime) -> bool {
        if !self.entry.has(Feature::Timelines) {
            return self.is_absent_at_level_7(cluster, now);
        }

        // While pachd's secret is rejected, the liveness is down with or without heartbeats, so it
        // cannot show their absence.
        if cluster.health.is_locked_out() {
            return self.report_absence(cluster).status(now) >= Status::Late;
        }
        self.liveness(cluster, now).is_unknown()
    }

    /// Whether the cluster is known to have a problem now. The last report of a silent agent does not
    /// count, because its problem may be over.
    pub(crate) fn has_current_problem(self, cluster: &Cluster, now: LogTime) -> bool {
        let is_reported = !cluster.problem().is_empty() && !self.is_absent(cluster, now);
        is_reported || cluster.health.is_locked_out()
    }

    pub(crate) fn cause(self, cluster: &Cluster, now: LogTime) -> Cause {
        if !self.entry.has(Feature::Probes) {
            return Cause::default();
        }

        if self.has_current_problem(cluster, now) {
            return Cause { kind: DowntimeCause::Problem, problem: cluster.problem().to_owned() };
        }

        let is_managed = cluster.health.protection().is_some();
        let kind = if !cluster.has_agent() {
            DowntimeCause::PachdSilent
        } else if is_managed {
            DowntimeCause::ManagingAgentSilent
        } else {
            DowntimeCause::AgentSilent
        };
        Cause { kind, problem: String::new() }
    }
}
