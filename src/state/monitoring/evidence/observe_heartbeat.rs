//! The effect of heartbeats on the health of clusters.
//!
//! A cluster can have two senders: pachd, and an agent, whose heartbeats carry a *report*. A
//! heartbeat passes three steps here. `merge_senders` adds what only the other sender knows, and
//! `observe_heartbeat` updates the health. If more than the time has changed, `finish_heartbeat`
//! then updates the counts, the timeline and the incidents.
//!
//! Most heartbeats skip these steps, because `repetition.rs` sees that they would change
//! nothing. If a step changes the cluster in a new case, that module must exclude the case.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use muster_log::{AgentReport, Beat};

use crate::fleet::Cluster;
use crate::fleet::arrivals::Arrivals;
use crate::fleet::attributes::Report;
use crate::fleet::health::counts::CountedBy;
use crate::fleet::health::learned_interval::{GapKind, LearnedInterval};
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::Liveness;
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::time::{DurationExt as _, LogTime};

/// How long a cluster counts as locked out after a rejected heartbeat, if only its agent sends
/// valid ones: until the next hourly heartbeat of pachd is missing. After an upgrade, pachd may
/// send none any more.
const LOCKED_OUT_TIME: Duration = Duration::from_mins(75);

/// How long region and labels outlast their agent, while pachd sends heartbeats: longer than a
/// maintenance of the agent.
pub(crate) const REPORT_LIFETIME: Duration = Duration::from_hours(24);

/// What a heartbeat changed, except for the times of heartbeats.
#[derive(Clone, Debug)]
pub(crate) struct HeartbeatChange {
    /// How the cluster was counted before the heartbeat.
    pub(crate) counted_by: CountedBy,
    /// There was a notification about the cluster's problem.
    pub(crate) notified: bool,
    pub(crate) was_overdue: bool,
    /// The time since the cluster was last seen working.
    pub(crate) absence: Duration,
    /// The previous version, if it changed.
    pub(crate) version: Option<String>,
    pub(crate) auth_changed: bool,
}

/// What follows from the time between two heartbeats.
pub(super) struct GapEffect {
    pub(super) arrivals: Arrivals,
    pub(super) learned: LearnedInterval,
    /// Whether the cluster must be evaluated again.
    pub(super) needs_evaluation: bool,
}

impl Evaluator<'_> {
    /// Completes a heartbeat of pachd with the report of the agent, and one of the agent with what
    /// only pachd knows.
    pub(crate) fn merge_senders<'c>(
        self,
        cluster: &mut Cluster,
        heartbeat: &'c Beat,
        now: LogTime,
    ) -> Cow<'c, Beat> {
        let Some(report) = &heartbeat.report else {
            return self.complete_pachd_heartbeat(cluster, heartbeat, now);
        };

        if let Some(report) = self.correct_report(cluster, report, now) {
            let corrected = Beat { report: Some(Box::new(report.clone())), ..heartbeat.clone() };
            let merged = complete_agent_heartbeat(cluster, &corrected, &report, now);
            return Cow::Owned(merged.into_owned());
        }
        complete_agent_heartbeat(cluster, heartbeat, report, now)
    }

    /// Adds the stored report of the agent, so that a heartbeat of pachd does not remove it.
    fn complete_pachd_heartbeat<'c>(
        self,
        cluster: &mut Cluster,
        heartbeat: &'c Beat,
        now: LogTime,
    ) -> Cow<'c, Beat> {
        cluster.health.change_irregular(|it| it.locked_out = LogTime::NEVER);
        let Some(mut report) = cluster.report.as_ref().map(|it| it.to_proto()) else {
            return Cow::Borrowed(heartbeat);
        };

        let last_heartbeat = self.last_heartbeat(cluster);
        let irregular = cluster.health.irregular.get_or_insert_default();
        if irregular.agent_seen == LogTime::NEVER {
            irregular.agent_seen = last_heartbeat;
        }
        let agent_seen = irregular.agent_seen;
        let is_agent_running = self.absence_since(cluster, agent_seen).status(now) < Status::Late;
        if is_agent_running || self.waits_for_agent(cluster, now) {
            return Cow::Owned(Beat { report: Some(Box::new(report)), ..heartbeat.clone() });
        }

        // The agent has stopped: from now on, only the heartbeats of pachd are expected.
        cluster.health.set_learned_interval(LearnedInterval::default());
        if agent_seen + REPORT_LIFETIME < now {
            cluster.health.change_irregular(|it| it.agent_seen = LogTime::NEVER);
            return Cow::Borrowed(heartbeat);
        }
        report.interval_ms = 0;
        report.problem = String::new();
        report.probes.clear();
        Cow::Owned(Beat { report: Some(Box::new(report)), ..heartbeat.clone() })
    }

    /// Updates the health of a cluster before its heartbeat is stored. Returns the arrivals with this
    /// heartbeat, and the change if the cluster must be evaluated again.
    pub(crate) fn observe_heartbeat(
        self,
        cluster: &mut Cluster,
        heartbeat: &Beat,
        now: LogTime,
    ) -> (Arrivals, Option<HeartbeatChange>) {
        let mut change = None;
        let mut is_faster = false;
        let may_change = cluster.health.status != Status::Healthy
            || cluster.health.overdue
            || self.is_unsettled(cluster)
            || heartbeat.report.is_some()
            || cluster.report.is_some()
            || cluster.version() != heartbeat.version
            || cluster.auth_enabled != heartbeat.auth_enabled;
        if may_change {
            let before = cluster.counted_by();
            let interval = self.interval(cluster);
            change = self.observe_change(cluster, heartbeat, now, before);
            is_faster = self.entry.has(Feature::Incidents) && self.interval(cluster) < interval;
        }

        if is_faster {
            // At the interval of a new agent, the earlier gaps would show as missed heartbeats.
            cluster.health.forget_gaps();
        }
        if is_faster || !cluster.has_sent_heartbeat() {
            return (Arrivals::only(now), change);
        }

        let gap = self.gap_effect(cluster, now);
        cluster.health.set_learned_interval(gap.learned);
        if gap.needs_evaluation && change.is_none() {
            change = Some(HeartbeatChange::new(cluster.counted_by(), cluster));
        }
        (gap.arrivals, change)
    }

    /// Whether any heartbeat can change the timeline or the alarm, even if it is like the previous one.
    pub(super) fn is_unsettled(self, cluster: &Cluster) -> bool {
        if !self.entry.has(Feature::Timelines) {
            return false;
        }

        cluster.health.timeline().liveness() != Liveness::Up || cluster.health.alarm().is_some()
    }

    /// Judges the time from the previous heartbeat until `now`.
    pub(super) fn gap_effect(self, cluster: &Cluster, now: LogTime) -> GapEffect {
        let previous = self.arrivals.of(cluster);
        let gap = now - previous.last;
        let was_available =
            self.monitoring.outages.is_available(cluster.region(), previous.last, now);
        let is_regular = gap >= self.grace().divided_by(2) && was_available;
        let kind = if is_regular { GapKind::Regular } else { GapKind::Irregular };

        let arrivals = previous.followed_by(now);
        let known = cluster.health.learned_interval();
        let learned = known.after(gap, kind, arrivals);

        // An outage stops being an excuse when the agent reports a problem.
        let ends_excuse = !was_available && !cluster.problem().is_empty();
        let needs_evaluation = learned.milliseconds != known.milliseconds
            || self.restarts_until(cluster, arrivals).is_some() != cluster.health.restarting
            || ends_excuse;
        GapEffect { arrivals, learned, needs_evaluation }
    }

    /// Stores the report of a heartbeat, and updates the state. Returns what has changed.
    fn observe_change(
        self,
        cluster: &mut Cluster,
        heartbeat: &Beat,
        now: LogTime,
        before: CountedBy,
    ) -> Option<HeartbeatChange> {
        let notified = cluster.health.notified;
        let was_overdue = cluster.health.overdue;
        let absence = match self.recorded_outage_start(cluster) {
            Some(start) => self.outage_length(cluster, start, now),
            None => now - self.last_seen(cluster),
        };
        let is_first = !cluster.has_sent_heartbeat();
        let old_interval = self.interval(cluster);
        let was_available = cluster.health.available_until() == LogTime::NEVER;

        let report = heartbeat.report.as_deref().map(Report::load);
        if cluster.report.as_deref() != report.as_ref() {
            cluster.report = report.map(Arc::new);
        }
        let has_problem = !cluster.problem().is_empty();
        if self.waits_for_agent(cluster, now) {
            // The state continues to count from the last good heartbeat of the agent.
            let last_seen = self.last_seen(cluster);
            cluster.health.irregular.get_or_insert_default().available_until = last_seen;
        } else if has_problem {
            self.observe_problem(cluster, now);
        } else {
            self.observe_working(cluster, now);
        }

        let version_changed = cluster.version() != heartbeat.version;
        let auth_changed = cluster.auth_enabled != heartbeat.auth_enabled;
        let availability_changed = was_available == has_problem;
        let has_changed = before != cluster.counted_by()
            || was_overdue != cluster.health.overdue
            || availability_changed
            || self.is_unsettled(cluster)
            || cluster.needs_probe_warning() != cluster.health.has_probe_warning
            || old_interval != self.interval(cluster)
            || version_changed
            || auth_changed;
        if !has_changed {
            return None;
        }

        Some(HeartbeatChange {
            counted_by: before,
            notified,
            was_overdue,
            absence,
            version: (!is_first && version_changed).then(|| cluster.version().to_owned()),
            auth_changed: !is_first && auth_changed,
        })
    }

    /// The state of a cluster with a problem counts from its last good heartbeat.
    fn observe_problem(self, cluster: &mut Cluster, now: LogTime) {
        let is_new_problem = cluster.health.available_until() == LogTime::NEVER;
        if is_new_problem {
            // The agent may be new, and then the last heartbeat was sent at another interval.
            let interval = self.interval(cluster);
            let last_seen = self.last_heartbeat(cluster).max(now - interval);
            cluster.health.irregular.get_or_insert_default().available_until = last_seen;
        }

        if !cluster.has_sent_heartbeat() {
            cluster.health.set_status(Status::Healthy, now);
            cluster.health.overdue = false;
            if self.entry.has(Feature::Incidents) {
                cluster.health.alerted = false;
            }
        }
    }

    /// A heartbeat without a problem ends the absence of a cluster.
    fn observe_working(self, cluster: &mut Cluster, now: LogTime) {
        if !self.entry.has(Feature::Timelines) {
            return self.observe_working_at_level_7(cluster, now);
        }

        cluster.health.note_working(now);
    }
}

/// Adds the stored client ID. An agent that reports a problem cannot use its cluster, so the stored
/// version and state of auth are then kept too.
fn complete_agent_heartbeat<'a>(
    cluster: &mut Cluster,
    heartbeat: &'a Beat,
    report: &AgentReport,
    now: LogTime,
) -> Cow<'a, Beat> {
    cluster.health.change_irregular(|it| {
        it.agent_seen = LogTime::NEVER;
        if it.locked_out + LOCKED_OUT_TIME < now {
            it.locked_out = LogTime::NEVER;
        }
    });
    if report.problem.is_empty() && heartbeat.client_id == cluster.client_id() {
        return Cow::Borrowed(heartbeat);
    }

    let mut merged = Beat { client_id: cluster.client_id().to_owned(), ..heartbeat.clone() };
    if !report.problem.is_empty() && cluster.has_sent_heartbeat() {
        cluster.version().clone_into(&mut merged.version);
        merged.auth_enabled = cluster.auth_enabled;
    }
    Cow::Owned(merged)
}

impl HeartbeatChange {
    pub(crate) fn new(counted_by: CountedBy, cluster: &Cluster) -> HeartbeatChange {
        let notified = cluster.health.notified;
        HeartbeatChange {
            counted_by,
            notified,
            was_overdue: false,
            absence: Duration::ZERO,
            version: None,
            auth_changed: false,
        }
    }
}
