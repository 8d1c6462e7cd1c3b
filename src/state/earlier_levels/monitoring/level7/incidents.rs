//! The incident of a cluster follows from its state alone.

use muster_log::{FleetEventKind, IncidentKind, Severity};

use crate::earlier_levels::monitoring::level11::loss_severity_at_level_11;
use crate::events::Event;
use crate::fleet::Cluster;
use crate::fleet::health::alarm::{Alarm, Stage, Trouble};
use crate::fleet::health::status::Status;
use crate::level::Feature;
use crate::monitoring::cluster_health::evaluation::Evaluation;
use crate::monitoring::{Evaluator, Monitor};
use crate::time::LogTime;

impl Evaluator<'_> {
    /// Whether the cluster needs an incident about its missing heartbeats.
    pub(crate) fn is_unheard(self, cluster: &Cluster, new: &Evaluation) -> bool {
        let is_covered = new.flapping && self.flapping_covers(cluster) && !cluster.health.alerted;
        let is_missing = new.status == Status::Missing && !is_covered;
        new.overdue || new.status == Status::Lost || is_missing
    }

    /// The type and severity of that incident, if the cluster needs one.
    pub(crate) fn unheard_problem(
        self,
        id: &str,
        cluster: &Cluster,
    ) -> Option<(FleetEventKind, Severity)> {
        let health = &cluster.health;
        let loss = loss_severity_at_level_11(cluster.tier());
        if health.status == Status::Lost {
            return Some((FleetEventKind::ClusterLost, loss));
        }
        if health.overdue && health.status == Status::Pending {
            return Some((FleetEventKind::ClusterSilent, loss));
        }
        if health.overdue {
            return Some((FleetEventKind::ClusterUnobserved, loss));
        }

        let is_covered = health.flapping
            && self.flapping_covers(cluster)
            && self.incidents.find_open(IncidentKind::ClusterUnheard, id).is_none();
        if health.status != Status::Missing || is_covered {
            return None;
        }
        Some((FleetEventKind::ClusterMissing, Severity::Warning))
    }

    /// Whether the incident about flapping stands for the times in which the cluster is MISSING.
    fn flapping_covers(self, cluster: &Cluster) -> bool {
        !self.entry.has(Feature::Probes) || cluster.problem().is_empty()
    }
}

impl Monitor<'_> {
    /// At the upgrade to feature level 8: keeps these incidents open, without notifying anybody again.
    pub(crate) fn add_alarms_to_open_incidents(&mut self, now: LogTime) {
        let open = self.incidents.open_of(IncidentKind::ClusterUnheard);
        for incident in open.cloned().collect::<Vec<_>>() {
            let Some(cluster) = self.fleet.get(&incident.subject) else { continue };
            let trouble = Trouble::of_problem(&self.evaluator().cause(cluster, now).problem);
            let is_warning = incident.problem().kind() == FleetEventKind::ClusterMissing;
            let stage = if is_warning { Stage::Warning } else { Stage::Urgent };
            let alarm = Alarm {
                trouble,
                stage,
                is_watched: true,
                has_recovered: false,
                silence_ended: None,
            };

            self.fleet.modify(&incident.subject, |cluster| cluster.health.set_alarm(Some(alarm)));
            self.incidents.add_troubles(incident.id, [trouble]);
        }
    }

    pub(crate) fn update_unheard_incident_at_level_7(
        &mut self,
        id: &str,
        cluster: &Cluster,
        is_silenced: bool,
        facts: &mut Vec<Event>,
    ) {
        let problem = self.evaluator().unheard_problem(id, cluster);
        self.update_incident(
            IncidentKind::ClusterUnheard,
            id,
            cluster,
            problem,
            is_silenced,
            facts,
        );
    }
}
