//! The disruptions of feature level 9, which keep their first trouble.

use crate::fleet::tiers::loss_severity;
use crate::incidents::Incident;
use muster_log::{FleetEventKind, Severity};

use crate::fleet::Cluster;
use crate::fleet::health::alarm::Trouble;
use crate::monitoring::Monitor;
use crate::monitoring::alarms::disruption::{common_problem, disruption_event};
use crate::monitoring::alarms::majority::{Scope, Share};

impl Monitor<'_> {
    /// Starts or escalates a disruption, if most clusters share the outage that has just been confirmed.
    pub(crate) fn disrupt_by_outage_at_level_9(
        &mut self,
        id: &str,
        known: Option<Trouble>,
        trouble: Trouble,
    ) {
        if known.is_some() {
            return;
        }
        let Some((_, cluster)) = self.fleet.get_shared(id) else { return };
        let severity = loss_severity(cluster.tier());
        let shares = self.fleet.shares();

        for scope in Scope::around(cluster.region()) {
            let share = shares.get(&scope).copied().unwrap_or_default();
            if let Some(open) = self.disruption(&scope) {
                if self.is_part_of_at_level_9(open, &cluster, trouble) {
                    let problem = common_problem(open.problem()).to_owned();
                    self.raise_disruption_at_level_9(&scope, share, severity, &problem);
                }
            } else if share.can_start_disruption()
                && share.failing.clusters > share.absent.clusters
                && !self.is_covered_by_fleet(&scope)
            {
                let problem = self.fleet.most_common_problem(scope.region());
                if !problem.is_empty() && Trouble::of_problem(&problem).resembles(trouble) {
                    self.raise_disruption_at_level_9(&scope, share, severity, &problem);
                }
            }
        }
    }

    /// Opens the incident, or raises its severity. `problem` is empty if the clusters are absent.
    fn raise_disruption_at_level_9(
        &mut self,
        scope: &Scope,
        share: Share,
        severity: Severity,
        problem: &str,
    ) {
        if self.disruption(scope).is_some_and(|open| open.severity() >= severity) {
            return;
        }
        let kind = match scope {
            Scope::Fleet => FleetEventKind::FleetDisrupted,
            Scope::Region(_) => FleetEventKind::RegionDisrupted,
        };
        let event = disruption_event(kind, scope, share, problem).with_severity(severity);
        self.incident_handler().raise(scope.incident_kind(), scope.subject(), event, None);
    }

    /// Whether a cluster has the common trouble of a disruption, and had it when that began. Any other
    /// cluster needs its own page, because that of the disruption may be acknowledged.
    fn is_part_of_at_level_9(
        &self,
        disruption: &Incident,
        cluster: &Cluster,
        trouble: Trouble,
    ) -> bool {
        if !Trouble::of_problem(common_problem(disruption.problem())).resembles(trouble) {
            return false;
        }
        if trouble == Trouble::Absence {
            // A cluster that stays away while most others are back has a cause of its own.
            return disruption.calm_since.is_none()
                && self.evaluator().was_absent_at(cluster, disruption.opened());
        }

        let spells = self.evaluator().recent_spells(cluster, self.entry.time);
        let mut own = spells.iter().filter(|it| !it.is_settled && it.trouble.resembles(trouble));
        own.any(|spell| spell.start <= disruption.opened())
    }

    /// The page that the alarm of a cluster shares with a disruption. Each severity has its own page, so
    /// that a critical cluster never disappears in a warning.
    pub(crate) fn disruption_page_at_level_9(
        &self,
        cluster: &Cluster,
        severity: Severity,
    ) -> Option<String> {
        let trouble = cluster.health.alarm()?.trouble;
        for scope in Scope::around(cluster.region()) {
            // The warnings about absent clusters come a little earlier than their disruption.
            if trouble == Trouble::Absence
                && severity == Severity::Warning
                && let Some(majority) = self.monitoring.absent_majority(&scope)
                && self.evaluator().was_absent_at(cluster, majority.since())
            {
                return Some(format!(
                    "absent-{}-{}",
                    scope.subject(),
                    majority.since().as_micros()
                ));
            }

            let Some(disruption) = self.disruption(&scope) else { continue };
            if !self.is_part_of_at_level_9(disruption, cluster, trouble) {
                continue;
            }
            let mut starts = disruption.updates.iter().filter(|update| update.is_start());
            if let Some(start) = starts.find(|start| start.event.severity == severity) {
                return Some(start.page.clone());
            }
            if severity == Severity::Warning {
                return Some(format!("{}-warning", disruption.updates.first()?.page));
            }
        }
        None
    }

    /// Takes the severity from all clusters that are absent at this moment.
    pub(crate) fn announce_absence_at_level_9(&mut self, scope: &Scope, share: Share) {
        for majority in &mut self.monitoring.absent_majorities {
            majority.is_announced |= majority.region.as_deref() == scope.region();
        }
        if self.disruption(scope).is_some_and(|open| open.severity() == share.absent.severity) {
            self.incidents.note_relapse(scope.incident_kind(), scope.subject());
        }
        self.raise_disruption_at_level_9(scope, share, share.absent.severity, "");
    }
}
