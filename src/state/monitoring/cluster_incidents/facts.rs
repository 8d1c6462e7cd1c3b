//! Records what changes about a cluster, and keeps its incidents equal to its problems.
//!
//! A *fact* is an event that describes a change of the cluster's health. Each fact is recorded
//! once: as the update of an incident if it opens, escalates or resolves one, and otherwise on its
//! own.

use crate::incidents::Incident;
use muster_log::{FleetEventKind, IncidentKind, Severity};

use crate::events::{Closure, Details, Event, Outage, OutageStage, Suppression, non_empty};
use crate::fleet::Cluster;
use crate::fleet::health::record::LastSilence;
use crate::fleet::health::status::Status;
use crate::incidents::{CLUSTER_KINDS, closure, resolution};
use crate::level::{AppliedEntry, Feature};
use crate::monitoring::cluster_health::evaluation::Evaluation;
use crate::monitoring::evidence::causes::Cause;
use crate::monitoring::{Evaluator, Monitor};
use crate::time::{DurationExt as _, LogTime};

impl Monitor<'_> {
    /// Records how the health of a cluster differs from the `old` one, and updates its incidents.
    pub(crate) fn record_facts(&mut self, id: &str, arrival: Option<Event>, old: Evaluation) {
        let Some(cluster) = self.fleet.get(id) else { return };
        let mut facts = Vec::from_iter(arrival);
        facts.extend(self.facts(id, cluster, old));
        self.update_incidents(id, facts);
    }

    /// Opens, escalates and resolves the incidents of a cluster, and records the `facts`. A fact
    /// that changes an incident is the event of that change.
    pub(crate) fn update_incidents(&mut self, id: &str, facts: Vec<Event>) {
        if !self.entry.has(Feature::Incidents) {
            return;
        }
        let Some((id, cluster)) = self.fleet.get_shared(id) else { return };

        self.update_each_incident(&id, &cluster, facts);
        let is_open = |kind| self.incidents.find_open(kind, &id).is_some();
        let has_incidents = CLUSTER_KINDS.into_iter().any(is_open);
        if has_incidents != cluster.health.has_incidents {
            self.fleet.modify(&id, |cluster| cluster.health.has_incidents = has_incidents);
        }
    }

    /// The events for all differences between the health of a cluster and the `old` one.
    fn facts(&self, id: &str, cluster: &Cluster, old: Evaluation) -> Vec<Event> {
        use FleetEventKind as Kind;
        let new = cluster.health.evaluation();
        let is_worse = new.status > old.status && new.status >= Status::Late;
        let overdue = if new.status == Status::Pending {
            Kind::ClusterSilent
        } else {
            Kind::ClusterUnobserved
        };
        let is_overrun = old.in_maintenance && !new.in_maintenance && new.status >= Status::Late;

        let facts = [
            (new.flapping && !old.flapping, Kind::ClusterFlappingStarted),
            (old.flapping && !new.flapping, Kind::ClusterFlappingEnded),
            (is_overrun, Kind::MaintenanceOverrun),
            (is_worse, OutageStage::of_status(new.status).unwrap_or_default().kind()),
            (new.overdue && !old.overdue, overdue),
            (new.restarting && !old.restarting, Kind::ClusterRestarting),
            (new.rejected && !old.rejected, Kind::ClusterSecretRejected),
            (new.has_probe_warning && !old.has_probe_warning, Kind::ClusterProbeWarning),
            (
                new.unprotected.is_some() && new.unprotected != old.unprotected,
                Kind::ClusterUnprotected,
            ),
        ];
        let facts = facts.into_iter().filter(|(has_happened, _)| *has_happened);
        facts.map(|(_, kind)| self.evaluator().fact(kind, id, cluster, old.status)).collect()
    }

    fn update_each_incident(&mut self, id: &str, cluster: &Cluster, mut facts: Vec<Event>) {
        let awaits_evidence = cluster.health.last_silence() != LastSilence::None;
        let silenced_by = self.evaluator().silenced_by(cluster, self.entry.time);
        let silenced_by = silenced_by.or(awaits_evidence.then_some(Suppression::Maintenance));
        if let Some(overrun) = take(&mut facts, &[FleetEventKind::MaintenanceOverrun]) {
            self.record_event(overrun);
        }

        self.close_replaced_incidents(id, cluster, &mut facts);

        let is_waiting = self.evaluator().is_alarm_waiting_at_level_10(cluster);
        let held_back_by = silenced_by.or(is_waiting.then_some(Suppression::Maintenance));
        for kind in CLUSTER_KINDS {
            if kind == IncidentKind::ClusterUnheard {
                self.update_alarm_incident(id, cluster, held_back_by.is_some(), &mut facts);
            } else {
                let problem = problem_of(kind, cluster, self.entry);
                self.update_incident(kind, id, cluster, problem, silenced_by.is_some(), &mut facts);
            }
        }

        for fact in facts {
            let suppressed = suppression_reason(fact.kind(), cluster, held_back_by);
            self.record_event(Event { suppressed, ..fact });
        }
    }

    /// Closes the incidents whose place another incident of the cluster takes.
    fn close_replaced_incidents(&mut self, id: &str, cluster: &Cluster, facts: &mut Vec<Event>) {
        // Another condition needs another remedy, and an acknowledgement must not hide it.
        if facts.iter().any(|fact| fact.kind() == FleetEventKind::ClusterUnprotected)
            && let Some(incident) = self.incidents.find_open(IncidentKind::ClusterUnprotected, id)
        {
            let end = closure(incident, Closure::Replaced, "another condition has failed");
            self.incident_handler().resolve(IncidentKind::ClusterUnprotected, id, end);
        }

        if cluster.health.has_confirmed_outage()
            && let Some(incident) = self.incidents.find_open(IncidentKind::ClusterFlapping, id)
        {
            let end = closure(incident, Closure::Replaced, "the cluster has a confirmed outage");
            take(facts, &[FleetEventKind::ClusterFlappingEnded]);
            self.incident_handler().resolve(IncidentKind::ClusterFlapping, id, end);
        }
    }

    /// Opens, escalates or resolves the incident of one kind. If one of the `facts` describes that
    /// change, it is removed and becomes the event of the update.
    pub(crate) fn update_incident(
        &mut self,
        kind: IncidentKind,
        id: &str,
        cluster: &Cluster,
        problem: Option<(FleetEventKind, Severity)>,
        is_silenced: bool,
        facts: &mut Vec<Event>,
    ) {
        if let Some((problem_kind, severity)) = problem
            && !is_silenced
        {
            if self.incidents.is_news(kind, id, problem_kind, severity) {
                let fact = take(facts, &[problem_kind]).unwrap_or_else(|| {
                    self.evaluator().fact(problem_kind, id, cluster, cluster.health.status)
                });
                self.incident_handler().raise(
                    kind,
                    id,
                    fact.with_severity(severity),
                    Some(cluster),
                );
            }
            return;
        }

        let Some(incident) = self.incidents.find_open(kind, id) else { return };
        let ending = ending_of(kind);
        let event = match take(facts, ending.facts) {
            Some(fact) => fact,
            None if problem.is_some() => self.silencing(incident, cluster),
            None => resolution(incident, ending.reason),
        };
        self.incident_handler().resolve(kind, id, event);
    }

    /// Records the deletion of a cluster, which resolves its incidents.
    pub(crate) fn record_deletion(&mut self, deletion: Event) {
        let id = deletion.subject.clone();
        let mut deletion = Some(deletion);
        for kind in CLUSTER_KINDS {
            if let Some(incident) = self.incidents.find_open(kind, &id) {
                let event = deletion.take();
                let event = event.unwrap_or_else(|| {
                    closure(incident, Closure::Deleted, "the cluster was deleted")
                });
                self.incident_handler().resolve(kind, &id, event);
            }
        }
        if let Some(deletion) = deletion {
            self.record_event(deletion);
        }
    }

    /// Resolves the incidents of all clusters, after all clusters were deleted.
    pub(crate) fn resolve_all_clusters(&mut self, principal: &str) {
        for kind in CLUSTER_KINDS {
            self.incident_handler().update_all(kind, Vec::new(), |incident| {
                closure(incident, Closure::Deleted, "the cluster was deleted").by(principal)
            });
        }
    }
}

impl Evaluator<'_> {
    /// The event of this kind, with the details that the kind has. `old` is the previous state.
    pub(crate) fn fact(
        self,
        kind: FleetEventKind,
        id: &str,
        cluster: &Cluster,
        old: Status,
    ) -> Event {
        if let Some(stage) = OutageStage::of_kind(kind) {
            return self.outage_event(stage, id, cluster, old);
        }
        let details = match kind {
            FleetEventKind::ClusterUnprotected => Details::Unprotected {
                condition: cluster.health.unprotected_cause().unwrap_or_default(),
                reason: non_empty(cluster.health.unprotected_reason()),
            },
            FleetEventKind::ClusterProbeWarning => Details::ProbeWarning {
                warning: non_empty(cluster.probe_warning().unwrap_or(cluster.problem())),
            },
            _ => Details::Plain(kind),
        };
        Event::of_cluster(id, cluster, details)
    }

    /// The event about a stage of an outage, with its cause and the missing heartbeats.
    pub(crate) fn outage_event(
        self,
        stage: OutageStage,
        id: &str,
        cluster: &Cluster,
        old: Status,
    ) -> Event {
        let now = self.entry.time;
        let cause = self.cause(cluster, now);
        let (problem, last_problem) = self.reported_problems(cluster, &cause);

        // The heartbeats that have reported that problem are not missing.
        let last_seen = if last_problem.is_some() {
            self.last_report(cluster)
        } else {
            self.last_seen(cluster)
        };
        let last_seen = last_seen.max(cluster.created_at);

        let unreachable = self.monitoring.members.iter().filter(|it| it.unreachable);
        let mut outage = Outage {
            previous: Some(old),
            problem: non_empty(problem),
            last_problem: last_problem.and_then(non_empty),
            cause: cause.kind,
            missed: self.absence_since(cluster, last_seen).missed(now),
            unreachable_replicas: unreachable.map(|it| it.name.clone()).collect(),
            ..Outage::at(stage)
        };
        let mut duration = now - last_seen;
        if let Some(start) = self.recorded_outage_start(cluster) {
            outage.absence = duration;
            duration = now - start;
        }
        Event::of_cluster(id, cluster, outage).with_duration(duration)
    }

    /// The current problem of a cluster. Without one, also what its agent has reported last.
    fn reported_problems<'c>(
        self,
        cluster: &'c Cluster,
        cause: &'c Cause,
    ) -> (&'c str, Option<&'c str>) {
        if !self.entry.has(Feature::ElapsedDowntime) {
            return (self.reported_problem_at_level_8(cluster, cause), None);
        }
        if cause.problem.is_empty() {
            ("", self.last_problem(cluster))
        } else {
            (&cause.problem, None)
        }
    }
}

/// Why a fact that would normally open an incident has not opened one.
fn suppression_reason(
    fact: FleetEventKind,
    cluster: &Cluster,
    silenced_by: Option<Suppression>,
) -> Option<Suppression> {
    let is_end = CLUSTER_KINDS.into_iter().any(|kind| ending_of(kind).facts.contains(&fact));
    if fact == FleetEventKind::ClusterLate || is_end {
        return None;
    }

    let is_covered = fact == FleetEventKind::ClusterMissing && cluster.health.flapping;
    silenced_by.or(is_covered.then_some(Suppression::Flapping))
}

/// How an incident of a cluster ends.
struct Ending {
    /// The kinds of facts that describe the end.
    facts: &'static [FleetEventKind],
    /// The reason of an end without such a fact.
    reason: &'static str,
}

fn ending_of(kind: IncidentKind) -> Ending {
    use FleetEventKind::{ClusterFirstHeartbeat, ClusterFlappingEnded, ClusterRecovered};
    match kind {
        IncidentKind::ClusterFlapping => Ending {
            facts: &[ClusterFlappingEnded],
            reason: "the cluster does not change its state often any more",
        },
        IncidentKind::ClusterRestarting => {
            Ending { facts: &[], reason: "the cluster does not restart any more" }
        }
        IncidentKind::ClusterRejected => {
            Ending { facts: &[], reason: "no wrong secret arrives any more" }
        }
        IncidentKind::ClusterProbeWarning => {
            Ending { facts: &[], reason: "the agent no longer reports a warning" }
        }
        IncidentKind::ClusterUnprotected => {
            Ending { facts: &[], reason: "the cluster enforces all locks and policies again" }
        }
        _ => Ending {
            facts: &[ClusterRecovered, ClusterFirstHeartbeat],
            reason: "no heartbeat is missing",
        },
    }
}

/// Removes and returns the first fact that has one of these kinds.
pub(crate) fn take(facts: &mut Vec<Event>, kinds: &[FleetEventKind]) -> Option<Event> {
    facts.iter().position(|fact| kinds.contains(&fact.kind())).map(|at| facts.remove(at))
}

/// The type and severity of the cluster's problem for a kind of incident that needs no alarm.
fn problem_of(
    kind: IncidentKind,
    cluster: &Cluster,
    entry: AppliedEntry,
) -> Option<(FleetEventKind, Severity)> {
    use FleetEventKind as Kind;
    let health = &cluster.health;
    let warning = |has_problem: bool, event| has_problem.then_some((event, Severity::Warning));
    match kind {
        IncidentKind::ClusterFlapping => warning(health.flapping, Kind::ClusterFlappingStarted),
        IncidentKind::ClusterRestarting => warning(health.restarting, Kind::ClusterRestarting),
        IncidentKind::ClusterRejected => warning(health.rejected, Kind::ClusterSecretRejected),
        IncidentKind::ClusterProbeWarning => {
            warning(health.has_probe_warning, Kind::ClusterProbeWarning)
        }
        _ => health
            .unprotected_cause()
            .map(|_| (Kind::ClusterUnprotected, entry.loss_severity(cluster.tier()))),
    }
}

impl Monitor<'_> {
    /// The end of an incident whose cluster is muted or in maintenance, while the problem persists.
    pub(crate) fn silencing(&self, incident: &Incident, cluster: &Cluster) -> Event {
        let now = self.entry.time;
        let time_left = |end: LogTime| match (end - now).started_seconds() {
            0 => String::new(),
            seconds => format!(" for {}", self.entry.seconds_text(seconds)),
        };

        if let Some(end) = self.evaluator().maintenance_end(cluster, now) {
            let silenced = self.entry.words("is silenced", "is in maintenance");
            let why = format!("the cluster {silenced}{}", time_left(end));
            return closure(incident, Closure::Maintenance, &why);
        }

        let attributes = cluster.attributes.as_deref();
        let duration = attributes.map_or_default(|it| time_left(it.muted_until));
        let reason = attributes.map(|it| &it.mute_reason).filter(|it| !it.is_empty());
        let reason = reason.map_or_default(|it| format!(": {it}"));
        let silenced = self.entry.words("is silenced", "was muted");
        closure(incident, Closure::Muted, &format!("the cluster {silenced}{duration}{reason}"))
    }
}
