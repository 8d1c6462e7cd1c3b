//! What heartbeats and their absence prove about a cluster, and how that enters its timeline.
//!
//! A reported problem proves that the cluster is down. Absence proves nothing, because the agent or
//! the network may have failed. If a cluster has an agent, only the agent's reports count, because
//! pachd sends its hourly heartbeat even while users cannot work.

use muster_log::{AgentReport, Downtime, DowntimeCause, ProbeResult};
use muster_types::component::Component;
use muster_types::probe_details::{NO_URL, TURNED_OFF};
use muster_types::v1::ProbeOutcome;

use super::absence::Absence;
use super::observe_heartbeat::REPORT_LIFETIME;
use crate::fleet::Cluster;
use crate::fleet::health::record::INTERVAL_DEFAULT_MS;
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::{Liveness, Outage, excused_period};
use crate::level::Feature;
use crate::monitoring::cluster_health::evaluation::Earliest;
use crate::monitoring::{Evaluator, Monitor};
use crate::time::{LogTime, TICK};

/// The detail of a probe whose failure is ignored.
const ISSUER_WAS_DOWN: &str = "it ran during an outage of Muster";

impl Evaluator<'_> {
    /// The last heartbeat that says whether the cluster works.
    pub fn last_report(self, cluster: &Cluster) -> LogTime {
        if self.is_pachd_ignored(cluster) {
            return cluster.health.agent_seen();
        }
        self.last_heartbeat(cluster)
    }

    /// Whether the last heartbeat came from pachd, although Muster expects those of an agent. An
    /// operator who removes the agent can end that by setting pachd's interval.
    fn is_pachd_ignored(self, cluster: &Cluster) -> bool {
        if !self.entry.has(Feature::Timelines) {
            return false;
        }

        cluster.health.agent_seen() != LogTime::NEVER
            && cluster.has_agent()
            && self.interval_ms(cluster).0 < INTERVAL_DEFAULT_MS
    }

    /// Whether the agent is silent, so that a heartbeat of pachd changes nothing. An agent that
    /// only monitors its cluster counts as removed after a day.
    pub(crate) fn waits_for_agent(self, cluster: &Cluster, now: LogTime) -> bool {
        if !self.is_pachd_ignored(cluster) || !cluster.health.timeline().liveness().is_unknown() {
            return false;
        }
        let is_managed = cluster.health.protection().is_some();
        is_managed || now <= cluster.health.agent_seen() + REPORT_LIFETIME
    }

    /// The time since the last report.
    pub(crate) fn report_absence(self, cluster: &Cluster) -> Absence {
        self.absence_since(cluster, self.last_report(cluster))
    }

    /// Whether a heartbeat has not arrived, even if an outage of Muster excuses that.
    pub(crate) fn has_gap(self, cluster: &Cluster, now: LogTime) -> bool {
        if !self.entry.has(Feature::Timelines) {
            return false;
        }
        let last = self.last_report(cluster).max(cluster.created_at);
        let interval = self.interval(cluster);
        // This check is quick, and enough for a punctual heartbeat.
        if now <= last + interval {
            return false;
        }
        Absence::new(last, interval, self.grace(), Vec::new()).status(now) >= Status::Late
    }

    /// Whether Muster itself was unavailable when the heartbeat was due. After a short restart, the
    /// first heartbeats arrive before the new leader has recorded that outage.
    fn was_due_in_restart(self, cluster: &Cluster) -> bool {
        if !self.entry.has(Feature::WholeOutages) {
            return false;
        }
        let was_absent_before = cluster.health.timeline().liveness() == Liveness::Absent;
        let due = self.last_report(cluster) + self.interval(cluster);
        !was_absent_before
            && self.monitoring.outages.unreported_gap().is_some_and(|gap| gap.start <= due)
    }

    /// The liveness of a cluster at `now`. An excused gap is noticed only when it ends, so that an
    /// outage of Muster does not cause a log entry for each cluster.
    pub fn liveness(self, cluster: &Cluster, now: LogTime) -> Liveness {
        self.evaluate_liveness(cluster, now, &mut Earliest::default())
    }

    pub(crate) fn evaluate_liveness(
        self,
        cluster: &Cluster,
        now: LogTime,
        next: &mut Earliest,
    ) -> Liveness {
        if cluster.health.is_locked_out() {
            return Liveness::Down(Component::Registration);
        }
        if !cluster.has_sent_heartbeat() {
            return cluster.health.timeline().liveness();
        }

        let absence = self.report_absence(cluster);
        let late = absence.next_status(Status::Healthy, LogTime::NEVER);
        if late.is_some_and(|(_, at)| next.is_due_or_schedule(at, now)) {
            return Liveness::Absent;
        }

        // Only a heartbeat ends the unknown time, not a later outage of Muster.
        if let Some(current) = cluster.health.timeline().current()
            && Liveness::of(current).is_unknown()
            && current.start() > self.last_report(cluster)
        {
            return Liveness::of(current);
        }
        if cluster.health.overdue && self.has_gap(cluster, now) {
            return Liveness::Excused;
        }
        Component::of_problem(cluster.problem()).map_or(Liveness::Up, Liveness::Down)
    }

    /// The periods that bring the timeline of a cluster to this liveness, oldest first.
    fn periods_until(self, cluster: &Cluster, liveness: Liveness, now: LogTime) -> Vec<Downtime> {
        let stored = cluster.health.timeline().liveness();
        let last_report = self.last_report(cluster).max(cluster.created_at);
        let due = (last_report + self.interval(cluster)).min(now);
        let cause = self.cause(cluster, now);
        let is_planned =
            self.maintenance_end(cluster, now).is_some() && !self.stays_downtime(cluster);
        let period = |start: LogTime, is_planned| {
            Downtime {
                is_planned,
                cause: cause.kind.into(),
                problem: cause.problem.clone(),
                ..Downtime::default()
            }
            .with_start(start)
        };

        match liveness {
            Liveness::Up => Vec::new(),
            Liveness::Excused if !cluster.has_sent_heartbeat() => {
                vec![excused_period(DowntimeCause::NotStarted, last_report)]
            }
            Liveness::Excused => vec![excused_period(DowntimeCause::Excused, due)],
            Liveness::Absent if stored != Liveness::Absent => {
                let start = self.report_absence(cluster).unexcused_at(1).min(now);
                // An excused period without any duration is dropped.
                let mut periods = vec![excused_period(DowntimeCause::Excused, due)];
                // An absence is noticed late, so it may have begun before the maintenance.
                let planned_since = self.monitoring.planned_silences.start_for(cluster, now);
                let began_before = is_planned && start < planned_since && planned_since <= now;
                if !began_before {
                    periods.push(period(start, is_planned));
                } else if self.entry.has(Feature::LastingOutages) {
                    periods.push(period(start, cluster.health.timeline().is_planned()));
                } else {
                    periods.extend([period(start, false), period(planned_since, true)]);
                }
                periods
            }
            Liveness::Down(_) | Liveness::Absent => vec![period(now, is_planned)],
        }
    }

    /// Corrects what an agent could not know. Returns `None` if the report stays as it is.
    pub(crate) fn correct_report(
        self,
        cluster: &mut Cluster,
        report: &AgentReport,
        now: LogTime,
    ) -> Option<AgentReport> {
        if !self.entry.has(Feature::Timelines) {
            return None;
        }

        let mut corrected = None;

        let blames_muster = self.blames_own_outage(cluster, report, now);
        if blames_muster {
            cluster.health.irregular.get_or_insert_default().has_ignored_report = true;
            corrected = Some(without_failure(report));
        } else {
            cluster.health.change_irregular(|it| it.has_ignored_report = false);
        }

        for (position, warning) in undecided_warnings(cluster, report) {
            let probes = &mut corrected.get_or_insert_with(|| report.clone()).probes;
            if let Some(probe) = probes.get_mut(position) {
                probe.clone_from(warning);
            }
        }
        corrected
    }

    /// Whether the only problem is the issuer, which is usually Muster, and Muster has had an
    /// outage since the previous report. The next report is believed in any case, so that frequent
    /// elections cannot hide a real failure.
    fn blames_own_outage(self, cluster: &Cluster, report: &AgentReport, now: LogTime) -> bool {
        let Some(component) = Component::of_problem(&report.problem) else { return false };
        let failed = report.probes.iter().filter(|it| has_outcome(it, ProbeOutcome::Failed));
        if !component.may_be(Component::Issuer) || failed.count() > 1 {
            return false;
        }

        let is_known = cluster.health.alarm().is_some_and(|it| it.trouble.may_be(component));
        let was_ignored = cluster.health.irregular.as_ref().is_some_and(|it| it.has_ignored_report);
        let since = self.last_report(cluster).max(cluster.created_at) + TICK;
        let had_outage = !self.monitoring.outages.is_available(cluster.region(), since, now)
            || self.monitoring.outages.has_unreported_gap(since);
        !is_known && !was_ignored && had_outage
    }
}

impl Monitor<'_> {
    /// Brings the timeline of a cluster to this liveness.
    pub(crate) fn record_liveness(&mut self, id: &str, liveness: Liveness, now: LogTime) {
        let Some(cluster) = self.fleet.get(id) else { return };
        if liveness == Liveness::Up && cluster.health.timeline().current().is_none() {
            return;
        }

        let periods = self.evaluator().periods_until(cluster, liveness, now);
        let start = self.evaluator().start_to_keep(cluster, liveness);
        self.fleet.modify(id, |cluster| {
            cluster.health.irregular.get_or_insert_default().long_outage_start = start;
            let timeline = cluster.health.timeline_mut();
            if liveness == Liveness::Up {
                timeline.end(now);
            }
            for period in periods {
                timeline.begin(period);
            }
        });
    }

    /// Records the time since the previous heartbeat as unknown, before the next one is stored.
    pub(crate) fn record_gap(&mut self, id: &str, now: LogTime) {
        let Some(cluster) = self.fleet.get(id) else { return };
        let liveness = match self.evaluator().liveness(cluster, now) {
            // The rejected heartbeats have filled the gap.
            _ if cluster.health.is_locked_out() => return,
            Liveness::Absent if self.evaluator().was_due_in_restart(cluster) => Liveness::Excused,
            Liveness::Absent => Liveness::Absent,
            Liveness::Up | Liveness::Down(_) | Liveness::Excused => Liveness::Excused,
        };
        self.record_liveness(id, liveness, now);
    }

    /// An absence that began in a declared outage is excused afterwards.
    pub(crate) fn excuse_absences(&mut self, region: &str, outage: Outage) {
        if !self.entry.has(Feature::Timelines) {
            return self.excuse_absences_at_level_7(region, outage);
        }

        let affected = self.fleet.iter().filter(|(_, cluster)| {
            cluster.health.timeline().has_absence_in(outage)
                && (region.is_empty() || cluster.region() == region)
        });
        let affected: Vec<_> = affected
            .map(|(id, cluster)| (id.to_owned(), self.evaluator().interval(cluster)))
            .collect();

        let now = self.entry.time;
        for (id, interval) in affected {
            self.fleet
                .modify(&id, |cluster| cluster.health.timeline_mut().excuse(outage, interval, now));
        }
    }
}

/// The stored warnings whose probes have no result in `report`, each with its position there. A probe
/// that cannot run, as after a restart of the agent, does not show that its warning is over.
pub(super) fn undecided_warnings<'a>(
    cluster: &'a Cluster,
    report: &'a AgentReport,
) -> impl Iterator<Item = (usize, &'a ProbeResult)> {
    let earlier = cluster.report.iter().flat_map(|earlier| &earlier.probes);
    let warnings = earlier.filter(|probe| has_outcome(probe, ProbeOutcome::Warning));
    warnings.filter_map(|warning| {
        let is_open = |probe: &ProbeResult| probe.name == warning.name && is_undecided(probe);
        Some((report.probes.iter().position(is_open)?, warning))
    })
}

fn has_outcome(probe: &ProbeResult, outcome: ProbeOutcome) -> bool {
    probe.outcome == i32::from(outcome)
}

/// Whether the probe has not run, although the operator wants it to.
fn is_undecided(probe: &ProbeResult) -> bool {
    has_outcome(probe, ProbeOutcome::NotChecked)
        && ![TURNED_OFF, NO_URL].contains(&probe.detail.as_str())
}

/// The report without its problem, and with each failed probe marked as not checked.
fn without_failure(report: &AgentReport) -> AgentReport {
    let mut report = AgentReport { problem: String::new(), ..report.clone() };
    for probe in &mut report.probes {
        if has_outcome(probe, ProbeOutcome::Failed) {
            probe.outcome = ProbeOutcome::NotChecked.into();
            ISSUER_WAS_DOWN.clone_into(&mut probe.detail);
        }
    }
    report
}
