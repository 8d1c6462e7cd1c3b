//! What the heartbeats say about the cause of a cluster's state.

use muster_log::DowntimeCause;
use muster_types::v1::ProbeOutcome;

use crate::fleet::Cluster;
use crate::level::Feature;
use crate::monitoring::Monitoring;
use crate::monitoring::cluster_health::status::Status;
use crate::time::LogTime;

/// Why a cluster is LATE or worse.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cause {
    pub(crate) kind: DowntimeCause,
    /// Empty unless the kind is [`DowntimeCause::Problem`].
    pub(crate) problem: String,
}

impl Monitoring {
    /// Whether heartbeats have stopped, so that the last report of the agent is outdated.
    pub fn is_absent(&self, cluster: &Cluster, now: LogTime) -> bool {
        if !self.has(Feature::Timelines) {
            return self.is_absent_at_level_7(cluster, now);
        }

        // Such a cluster counts as down even without heartbeats.
        if cluster.health.is_locked_out() {
            return self.report_absence(cluster).status(now) >= Status::Late;
        }
        self.liveness(cluster, now).is_unknown()
    }

    /// The last problem of an agent that has fallen silent may be over.
    pub(crate) fn has_current_problem(&self, cluster: &Cluster, now: LogTime) -> bool {
        let is_reported = !cluster.problem().is_empty() && !self.is_absent(cluster, now);
        is_reported || cluster.health.is_locked_out()
    }

    pub(crate) fn cause(&self, cluster: &Cluster, now: LogTime) -> Cause {
        if !self.has(Feature::Probes) {
            return Cause::default();
        }

        if self.has_current_problem(cluster, now) {
            return Cause { kind: DowntimeCause::Problem, problem: cluster.problem().to_owned() };
        }

        let kind = if !cluster.has_agent() {
            DowntimeCause::PachdSilent
        } else if cluster.health.protection().is_some() {
            DowntimeCause::ManagingAgentSilent
        } else {
            DowntimeCause::AgentSilent
        };
        Cause { kind, problem: String::new() }
    }
}

impl Cluster {
    /// A report without an interval is left over from an agent that stopped while pachd continued.
    pub fn has_agent(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.interval_ms != 0)
    }

    /// The detail of the first probe with a warning.
    pub(crate) fn probe_warning(&self) -> Option<&str> {
        let mut probes = self.report.as_ref()?.probes.iter();
        let warning = probes.find(|probe| probe.outcome == i32::from(ProbeOutcome::Warning))?;
        Some(&warning.detail)
    }

    /// Whether the incident for a probe's warning should be open. An outage neither opens nor resolves
    /// it, so that a certificate that finally expires does not look repaired.
    pub(crate) fn needs_probe_warning(&self) -> bool {
        if self.problem().is_empty() {
            self.probe_warning().is_some()
        } else {
            self.health.has_probe_warning
        }
    }
}
