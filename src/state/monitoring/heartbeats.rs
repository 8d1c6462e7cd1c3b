//! The effect of heartbeats on the health of clusters.

use std::borrow::Cow;
use std::sync::Arc;

use muster_proto::muster::log::v1::{Beat, FleetEvent, FleetEventKind, Severity};

use crate::state::fleet::{Cluster, Fleet};
use crate::state::monitoring::attributes::Report;
use crate::state::monitoring::counts::CountedBy;
use crate::state::monitoring::evaluation::interval_ms;
use crate::state::monitoring::status::Status;
use crate::state::monitoring::{Monitoring, cluster_event};
use crate::state::secret;
use crate::state::time::LogTime;

/// How long a cluster counts as locked out after a rejected heartbeat, if only its agent sends
/// valid ones: until the next hourly heartbeat of pachd is missing. After an upgrade, pachd may
/// send none any more.
const LOCKED_OUT_SECONDS: u64 = 75 * 60;

/// How long region and labels outlast their agent, while pachd sends heartbeats: longer than a
/// maintenance of the agent.
const REPORT_SECONDS: u64 = 24 * 60 * 60;

/// What a heartbeat changed, except for the times of heartbeats.
#[derive(Clone, Debug)]
pub(in crate::state) struct HeartbeatChange {
    counted_by: CountedBy,
    /// There was a notification about its problem.
    notified: bool,
    /// The previous version, if it changed.
    version: Option<Arc<str>>,
    auth_changed: bool,
}

impl Monitoring {
    /// Completes a heartbeat of pachd with the report of the agent, and one of the agent with what
    /// only pachd knows.
    pub(in crate::state) fn merge_senders<'a>(
        &self,
        cluster: &mut Cluster,
        heartbeat: &'a Beat,
        now: LogTime,
    ) -> Cow<'a, Beat> {
        if let Some(report) = &heartbeat.report {
            cluster.health.end_incidents(|it| {
                it.agent_seen = LogTime::NEVER;
                if it.locked_out.plus_seconds(LOCKED_OUT_SECONDS) < now {
                    it.locked_out = LogTime::NEVER;
                }
            });
            let mut merged = Beat { client_id: cluster.client_id.to_string(), ..heartbeat.clone() };
            if !report.problem.is_empty() && cluster.last_heartbeat != LogTime::NEVER {
                merged.version = cluster.version.to_string();
                merged.auth_enabled = cluster.auth_enabled;
            }
            return Cow::Owned(merged);
        }
        cluster.health.end_incidents(|it| it.locked_out = LogTime::NEVER);
        let Some(mut report) = cluster.report.as_ref().map(|it| it.to_proto()) else {
            return Cow::Borrowed(heartbeat);
        };
        let incidents = cluster.health.incidents.get_or_insert_default();
        if incidents.agent_seen == LogTime::NEVER {
            incidents.agent_seen = cluster.last_heartbeat;
        }
        let agent_seen = incidents.agent_seen;
        if self.silence_since(cluster, agent_seen).status(now) < Status::Late {
            return Cow::Owned(Beat { report: Some(report), ..heartbeat.clone() });
        }
        // The agent has stopped: from now on, only the heartbeats of pachd are expected.
        cluster.health.reset_learned_interval();
        if agent_seen.plus_seconds(REPORT_SECONDS) < now {
            cluster.health.end_incidents(|it| it.agent_seen = LogTime::NEVER);
            return Cow::Borrowed(heartbeat);
        }
        (report.interval_ms, report.problem) = (0, String::new());
        Cow::Owned(Beat { report: Some(report), ..heartbeat.clone() })
    }

    /// Updates the health of a cluster before its heartbeat is stored. Returns what else than the
    /// time changes, which is rare.
    pub(in crate::state) fn observe_heartbeat(
        &self,
        cluster: &mut Cluster,
        heartbeat: &Beat,
        now: LogTime,
    ) -> Option<Box<HeartbeatChange>> {
        if !self.is_enabled {
            let before = cluster.counted_by();
            cluster.health.status = Status::Healthy;
            let has_changed = before.status != Status::Healthy;
            return has_changed.then(|| Box::new(HeartbeatChange::new(before, cluster)));
        }
        let is_first = cluster.last_heartbeat == LogTime::NEVER;
        let mut change = None;
        let has_report = heartbeat.report.is_some() || cluster.report.is_some();
        if cluster.health.status != Status::Healthy
            || has_report
            || *cluster.version != *heartbeat.version
            || cluster.auth_enabled != heartbeat.auth_enabled
        {
            let before = cluster.counted_by();
            change = observe_change(cluster, heartbeat, now, before);
        }
        if !is_first {
            let gap = now.0.saturating_sub(cluster.last_heartbeat.0);
            let is_regular = gap >= self.grace() / 2
                && self.outages.is_available(cluster.region(), cluster.last_heartbeat, now);
            if cluster.health.add_gap(gap, is_regular) && change.is_none() {
                change = Some(HeartbeatChange::new(cluster.counted_by(), cluster));
            }
        }
        change.map(Box::new)
    }
}

fn observe_change(
    cluster: &mut Cluster,
    heartbeat: &Beat,
    now: LogTime,
    before: CountedBy,
) -> Option<HeartbeatChange> {
    let notified = cluster.health.notified;
    let is_first = cluster.last_heartbeat == LogTime::NEVER;
    let old_interval = interval_ms(cluster).0;
    let was_available = cluster.health.available_until() == LogTime::NEVER;
    let report = heartbeat.report.as_ref().map(Report::load);
    if cluster.report.as_deref() != report.as_ref() {
        cluster.report = report.map(Arc::new);
    }
    let has_problem = !cluster.problem().is_empty();
    if has_problem {
        if was_available {
            // The agent may be new, and then the last heartbeat was sent at another interval.
            let interval = interval_ms(cluster).0.saturating_mul(1000);
            let last_seen = cluster.last_heartbeat.max(LogTime(now.0.saturating_sub(interval)));
            cluster.health.incidents.get_or_insert_default().available_until = last_seen;
        }
        if is_first {
            cluster.health.set_status(Status::Healthy, now);
        }
    } else {
        cluster.health.end_incidents(|it| it.available_until = LogTime::NEVER);
        let status = match cluster.health.status {
            Status::Missing | Status::Lost | Status::Recovering => Status::Recovering,
            Status::Pending | Status::Healthy | Status::Late => Status::Healthy,
        };
        cluster.health.set_status(status, now);
        (cluster.health.alerted, cluster.health.in_maintenance) = (false, false);
        cluster.health.notified = false;
    }
    let has_changed = before != cluster.counted_by()
        || was_available == has_problem
        || old_interval != interval_ms(cluster).0
        || *cluster.version != *heartbeat.version
        || cluster.auth_enabled != heartbeat.auth_enabled;
    has_changed.then(|| HeartbeatChange {
        counted_by: before,
        notified,
        version: (!is_first && *cluster.version != *heartbeat.version)
            .then(|| Arc::clone(&cluster.version)),
        auth_changed: !is_first && cluster.auth_enabled != heartbeat.auth_enabled,
    })
}

impl HeartbeatChange {
    fn new(counted_by: CountedBy, cluster: &Cluster) -> HeartbeatChange {
        let notified = cluster.health.notified;
        HeartbeatChange { counted_by, notified, version: None, auth_changed: false }
    }
}

impl Fleet {
    /// Updates counts and records events after a heartbeat changed more than its time.
    pub(in crate::state) fn finish_heartbeat(&mut self, id: &str, change: HeartbeatChange) {
        let Some((id, cluster)) = self.get_shared(id) else { return };
        self.recount(&id, Some(change.counted_by.clone()), Some(cluster.counted_by()));
        let event = |kind| cluster_event(kind, &id, &cluster);
        let old = change.counted_by.status;
        let new = cluster.health.status;
        if old == Status::Pending {
            self.monitoring.record_event(event(FleetEventKind::ClusterFirstHeartbeat));
        } else if old >= Status::Late && new < Status::Late {
            let severity = if change.notified { Severity::Info } else { Severity::None };
            let is_silent =
                !change.notified && self.monitoring.disruptions().is_disrupted(cluster.region());
            if !is_silent {
                self.monitoring.record_event(FleetEvent {
                    previous: old.name().to_owned(),
                    current: new.name().to_owned(),
                    severity: severity.into(),
                    ..event(FleetEventKind::ClusterRecovered)
                });
            }
        }
        if let Some(previous) = change.version {
            self.monitoring.record_event(FleetEvent {
                previous: previous.as_ref().to_owned(),
                current: cluster.version.as_ref().to_owned(),
                ..event(FleetEventKind::ClusterVersionChanged)
            });
        }
        if change.auth_changed {
            let name = |is_on: bool| if is_on { "on" } else { "off" }.to_owned();
            self.monitoring.record_event(FleetEvent {
                previous: name(!cluster.auth_enabled),
                current: name(cluster.auth_enabled),
                ..event(FleetEventKind::ClusterAuthChanged)
            });
        }
    }

    /// Records that a heartbeat with a wrong secret arrived for a registered cluster. Anybody can
    /// send such heartbeats, so the state changes only for a secret that the cluster had.
    pub(in crate::state) fn record_rejected_secret(&mut self, heartbeat: &Beat, now: LogTime) {
        let id = heartbeat.id.as_str();
        self.record_rejection_event(id, now);
        // A rejected agent was replaced by another one, or its cluster becomes LATE anyway.
        let is_own = self.has_agent_secrets
            && heartbeat.report.is_none()
            && secret::read("secret_digest", &heartbeat.secret_digest)
                .is_ok_and(|secret| self.get(id).is_some_and(|it| it.had_secret(&secret)));
        if is_own {
            self.modify(id, |cluster| {
                let last_seen = cluster.last_seen();
                let incidents = cluster.health.incidents.get_or_insert_default();
                (incidents.locked_out, incidents.available_until) = (now, last_seen);
            });
            self.evaluate(id, now);
        }
    }

    /// At most one event per hour.
    fn record_rejection_event(&mut self, id: &str, now: LogTime) {
        let last = self.get(id).map(|cluster| cluster.health.secret_rejected());
        let is_due = |last: LogTime| last == LogTime::NEVER || last.plus_seconds(3600) <= now;
        if !self.monitoring.is_enabled || !last.is_some_and(is_due) {
            return;
        }
        self.modify(id, |cluster| {
            cluster.health.incidents.get_or_insert_default().secret_rejected = now;
        });
        let Some(cluster) = self.get(id) else { return };
        let suppression = self.monitoring.suppression(cluster, cluster.health.flapping, now);
        let severity = if suppression.is_none() { Severity::Warning } else { Severity::None };
        let event = FleetEvent {
            severity: severity.into(),
            suppressed: suppression.map_or("", |it| it.name()).to_owned(),
            ..cluster_event(FleetEventKind::ClusterSecretRejected, id, cluster)
        };
        self.monitoring.record_event(event);
    }
}
