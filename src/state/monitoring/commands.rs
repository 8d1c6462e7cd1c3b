use muster_proto::auth_v2::Permission;
use muster_proto::muster::log::v1::{
    ConfigureMonitoring, DeclareOutage, EvaluateFleet, FleetEvent, FleetEventKind, Rejection,
    RejectionKind, Severity, reply,
};

use crate::state::access::AccessRule;
use crate::state::auth::principal::Principal;
use crate::state::command::{DONE, ReplicatedCommand};
use crate::state::fleet::{Fleet, count_licensed_clusters};
use crate::state::level::Feature;
use crate::state::monitoring::attributes::invalid;
use crate::state::monitoring::cluster_event;
use crate::state::monitoring::evaluation::{event_kind, severity};
use crate::state::monitoring::maintenance::ended_event;
use crate::state::monitoring::outages::Outage;
use crate::state::monitoring::selector;
use crate::state::monitoring::sentences::format_seconds;
use crate::state::monitoring::status::Status;
use crate::state::time::LogTime;
use crate::state::{State, limits, rejection};

/// The longest time between two reports of one leader without an outage, in microseconds. The leader
/// reports every five seconds.
const REPORT_GAP_MAX: u64 = 15_000_000;

impl ReplicatedCommand for EvaluateFleet {
    const ACCESS: AccessRule = AccessRule::Internal;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        if !state.has(Feature::FleetMonitoring) {
            return Err(rejection::new(RejectionKind::CommandIncomplete));
        }
        if self.clusters.len() > limits::CLUSTERS_PER_COMMAND_MAX {
            let limit = u64::try_from(limits::CLUSTERS_PER_COMMAND_MAX).unwrap_or(u64::MAX);
            return Err(rejection::limit_exceeded(RejectionKind::CommandTooLarge, limit));
        }

        let now = state.time;
        state.fleet.report_available(self.term, now);
        state.fleet.monitoring.excuse_disconnected_regions(now);
        if !self.members.is_empty() {
            state.fleet.report_members(&self.members, now);
        }
        for id in &self.clusters {
            state.fleet.evaluate(id, now);
        }
        state.fleet.evaluate_regions(now);
        state.fleet.report_restore(state.quarantine.is_active());
        state.fleet.report_license(state.licensing.record().map(AsRef::as_ref), now);
        let clusters = count_licensed_clusters(&state.fleet, &state.enterprise);
        state.fleet.report_quota(state.licensing.record().map(AsRef::as_ref), clusters);
        Ok(DONE)
    }
}

impl Fleet {
    fn report_available(&mut self, term: u64, now: LogTime) {
        let grace = self.monitoring.grace();
        let is_first = self.monitoring.outages.available_until() == LogTime::NEVER;
        let outage = self.monitoring.outages.report_available(term, REPORT_GAP_MAX, now);
        let Some(Outage { start, end }) = outage else { return };
        if is_first {
            return self.all_changed();
        }
        // The leader does not report without clusters.
        let mut counts = self.counts.groups().flat_map(|(.., group)| group.by_status());
        if !counts.any(|(status, clusters)| status != Status::Pending && clusters > 0) {
            return;
        }
        let duration_us = end.0.saturating_sub(start.0);
        let (kind, severity) = if duration_us >= grace {
            (FleetEventKind::ServerUnavailable, Severity::Info)
        } else {
            (FleetEventKind::LeaderChanged, Severity::None)
        };
        self.monitoring.record_event(FleetEvent {
            kind: kind.into(),
            duration_us,
            severity: severity.into(),
            ..FleetEvent::default()
        });
    }

    /// Changes the health of a cluster to what it should be now, and records an event about it.
    pub(super) fn evaluate(&mut self, id: &str, now: LogTime) {
        let Some(cluster) = self.get(id) else { return };
        let (evaluation, _) = self.monitoring.evaluate(cluster, now);
        if evaluation == cluster.health.evaluation() {
            return;
        }
        let old = cluster.health.evaluation();
        let suppression = self.monitoring.suppression(cluster, evaluation.flapping, now);
        let is_disrupted = self.monitoring.disruptions.is_disrupted(cluster.region());
        self.modify(id, |cluster| cluster.health.apply(evaluation, now));
        let Some((id, cluster)) = self.get_shared(id) else { return };

        if evaluation.flapping != old.flapping {
            let other = self.monitoring.suppression(&cluster, false, now);
            let (kind, severity) = if evaluation.flapping {
                (FleetEventKind::ClusterFlappingStarted, Severity::Warning)
            } else {
                (FleetEventKind::ClusterFlappingEnded, Severity::Info)
            };
            let severity = if other.is_none() { severity } else { Severity::None };
            self.monitoring.record_event(FleetEvent {
                severity: severity.into(),
                suppressed: other.map_or("", |it| it.name()).to_owned(),
                ..cluster_event(kind, &id, &cluster)
            });
        }
        if old.in_maintenance && !evaluation.in_maintenance && evaluation.status >= Status::Late {
            // The notification is that of its state.
            let overrun = cluster_event(FleetEventKind::MaintenanceOverrun, &id, &cluster);
            self.monitoring.record_event(overrun);
        }
        let is_newly_alerted = evaluation.alerted && !old.alerted;
        let is_new_state =
            evaluation.status != old.status && evaluation.status != Status::Recovering;
        let ends_recovery =
            old.status == Status::Recovering && evaluation.status == Status::Healthy;
        let is_hidden = is_disrupted && !evaluation.alerted;
        if (!is_new_state && !is_newly_alerted) || ends_recovery || is_hidden {
            return;
        }
        let is_problem = evaluation.status >= Status::Missing;
        let severity = if evaluation.alerted {
            severity(evaluation.status, cluster.tier())
        } else {
            Severity::None
        };
        let suppressed = suppression.filter(|_| is_problem && !evaluation.alerted);
        self.monitoring.record_event(FleetEvent {
            previous: old.status.name().to_owned(),
            current: evaluation.status.name().to_owned(),
            reason: cluster.problem().to_owned(),
            severity: severity.into(),
            suppressed: suppressed.map_or("", |it| it.name()).to_owned(),
            ..cluster_event(event_kind(evaluation.status), &id, &cluster)
        });
    }

    fn evaluate_regions(&mut self, now: LogTime) {
        let ended = self.monitoring.maintenance.remove_ended(now);
        for window in &ended {
            self.monitoring.record_event(ended_event(window, ""));
        }
        if self.monitoring.update_disruptions(&self.counts, now) || !ended.is_empty() {
            self.all_changed();
        }
        let (index, _) = self.monitoring.entry;
        self.monitoring.events.end_windows(now, index);
    }

    /// Records when a quarantine after a restore starts and ends.
    fn report_restore(&mut self, is_quarantined: bool) {
        if is_quarantined == self.monitoring.quarantined {
            return;
        }
        self.monitoring.quarantined = is_quarantined;
        let (kind, severity) = if is_quarantined {
            (FleetEventKind::RestoreQuarantined, Severity::Critical)
        } else {
            (FleetEventKind::RestoreConfirmed, Severity::Info)
        };
        self.monitoring.record_event(FleetEvent {
            kind: kind.into(),
            severity: severity.into(),
            ..FleetEvent::default()
        });
    }
}

impl ReplicatedCommand for ConfigureMonitoring {
    const ACCESS: AccessRule = AccessRule::Internal;
    const GROWS_STATE: bool = false;
    const IS_PERIODIC: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("monitoring".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let grace = self.grace_ms.saturating_mul(1000);
        if state.fleet.monitoring.grace != grace {
            state.fleet.monitoring.grace = grace;
            state.fleet.all_changed();
        }
        Ok(DONE)
    }
}

impl ReplicatedCommand for DeclareOutage {
    const ACCESS: AccessRule =
        AccessRule::PermissionIfAuthOn(Permission::ClusterLicenseUpdateCluster);

    fn audited_resource(&self, _: &State) -> Option<String> {
        let region = self.outage.as_ref().map(|it| it.region.as_str()).unwrap_or_default();
        Some(if region.is_empty() { "outage".to_owned() } else { format!("outage:{region}") })
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let outage = self.outage.as_ref()?;
        let ago = |time: u64| format_seconds(state.time.0.saturating_sub(time) / 1_000_000);
        Some(format!("from {} ago until {} ago", ago(outage.start_us), ago(outage.end_us)))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        let missing = || rejection::with_subject(RejectionKind::CommandIncomplete, "outage");
        let declared = self.outage.as_ref().ok_or_else(missing)?;
        let (start, end) = (LogTime(declared.start_us), LogTime(declared.end_us));
        if !selector::is_label_value(&declared.region) {
            return Err(invalid("region", "it must be like a label value in Kubernetes"));
        }
        if start >= end || end > state.time {
            return Err(invalid("outage", "it must end after its start and before now"));
        }
        let outages = &state.fleet.monitoring.outages;
        if outages.regions() >= limits::OUTAGE_REGIONS_MAX && !outages.has_region(&declared.region)
        {
            return Err(rejection::too_many("regions with outages", limits::OUTAGE_REGIONS_MAX));
        }

        state.fleet.monitoring.outages.insert(&declared.region, Outage { start, end });
        state.fleet.monitoring.record_event(FleetEvent {
            kind: FleetEventKind::ServerUnavailable.into(),
            subject: declared.region.clone(),
            region: declared.region.clone(),
            duration_us: end.0 - start.0,
            reason: "declared".to_owned(),
            principal: caller.name().to_owned(),
            ..FleetEvent::default()
        });
        state.fleet.all_changed();
        Ok(DONE)
    }
}
