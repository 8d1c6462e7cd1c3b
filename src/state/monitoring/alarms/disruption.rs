//! Regions, or the whole fleet, in which most clusters have trouble at the same time. They probably
//! have one cause, such as the network to this server or their common issuer. The clusters still
//! get their own incidents. Those with the *common trouble* share the page of the disruption. When
//! most of them confirm another trouble, they share a new page.
//!
//! A disruption needs about three minutes of trouble, so that restarting all clusters or all agents
//! notifies nobody. Reported failures start it when the outage of one cluster is confirmed.
//! Absences start it when most clusters have been absent for as long as a confirmation takes.

use crate::fleet::tiers::loss_severity;
use crate::incidents::{Incident, IncidentUpdate};
use muster_log::{AbsentMajority, FleetEventKind, IncidentKind, Severity};

use super::majority::{Scope, Share};
use crate::events::{Closure, Details, Event, non_empty};
use crate::fleet::Cluster;
use crate::fleet::health::alarm::Trouble;
use crate::incidents::changes::Start;
use crate::incidents::closure;
use crate::level::Feature;
use crate::monitoring::{Evaluator, Monitor, Monitoring};
use crate::time::LogTime;

const ONLY_OTHER_TIERS: &str = "production works again, but most clusters still have trouble, and their own incidents stay open";

impl Monitor<'_> {
    /// Starts the disruptions of absent clusters, and ends those that are over.
    pub(crate) fn update_disruptions(&mut self) {
        if !self.entry.has(Feature::ElapsedDowntime) {
            return self.update_disruptions_at_level_8(None);
        }

        let mut shares = self.fleet.shares();

        // A region may have lost all its clusters.
        for incident in self.incidents.open_of(IncidentKind::RegionDisrupted) {
            shares.entry(Scope::Region(incident.subject.clone())).or_default();
        }
        self.monitoring.absent_majorities.retain(|majority| {
            let scope = majority.region.clone().map_or(Scope::Fleet, Scope::Region);
            shares.get(&scope).is_some_and(|share| share.is_mostly_absent())
        });

        for (scope, share) in shares {
            if share.is_mostly_absent() {
                self.observe_absent_majority(&scope, share);
            }
            self.end_disruption_if_stable(&scope, share);
        }
    }

    /// Starts or escalates a disruption, if most clusters share the trouble that one has just
    /// confirmed. `known` is the trouble that this cluster had confirmed before.
    pub(crate) fn disrupt_by_outage(&mut self, id: &str, known: Option<Trouble>, trouble: Trouble) {
        if !self.entry.has(Feature::ChangingDisruptions) {
            return self.disrupt_by_outage_at_level_9(id, known, trouble);
        }
        if known == Some(trouble) {
            return;
        }
        let Some((_, cluster)) = self.fleet.get_shared(id) else { return };
        let severity = loss_severity(cluster.tier());
        let shares = self.fleet.shares();

        for scope in Scope::around(cluster.region()) {
            let share = shares.get(&scope).copied().unwrap_or_default();
            if let Some(problem) = self.shared_problem(&scope, share, &cluster, trouble) {
                self.raise_disruption(&scope, share, severity, &problem);
            }
        }
    }

    /// The problem that a disruption should quote, if the trouble of this cluster is a common one.
    /// The text is empty for an absence.
    fn shared_problem(
        &self,
        scope: &Scope,
        share: Share,
        cluster: &Cluster,
        trouble: Trouble,
    ) -> Option<String> {
        let open = self.disruption(scope);
        if let Some(open) = open
            && let Some(start) = starts_about(open, trouble).next()
        {
            if !self.is_part_of(open, cluster, trouble) {
                return None;
            }
            return Some(common_problem(&start.event).to_owned());
        }
        if !share.can_start_disruption() || self.is_covered_by_fleet(scope) {
            return None;
        }

        if trouble == Trouble::Absence {
            // Absences start a disruption only through `observe_absent_majority`.
            let escalates = open.is_some() && share.is_mostly_absent();
            return if escalates { Some(String::new()) } else { None };
        }
        if share.failing.clusters <= share.absent.clusters {
            return None;
        }
        let problem = self.fleet.most_common_problem(scope.region());
        Trouble::of_problem(&problem).resembles(trouble).then_some(problem)
    }

    pub(crate) fn disruption(&self, scope: &Scope) -> Option<&Incident> {
        self.incidents.find_open(scope.incident_kind(), scope.subject()).map(AsRef::as_ref)
    }

    /// A region gets no disruption while the fleet has one, or is about to get one.
    pub(crate) fn is_covered_by_fleet(&self, scope: &Scope) -> bool {
        let is_imminent =
            self.monitoring.absent_majority(&Scope::Fleet).is_some_and(|it| !it.is_announced);
        *scope != Scope::Fleet && (is_imminent || self.disruption(&Scope::Fleet).is_some())
    }

    /// Records since when most clusters of a scope are absent, and announces that once it has
    /// lasted for the confirmation time.
    fn observe_absent_majority(&mut self, scope: &Scope, share: Share) {
        let Some(majority) = self.monitoring.absent_majority(scope) else {
            let majority = AbsentMajority {
                region: scope.region().map(str::to_owned),
                ..AbsentMajority::default()
            };
            self.monitoring.absent_majorities.push(majority.with_since(self.entry.time));
            return;
        };
        if majority.is_announced || self.is_covered_by_fleet(scope) {
            return;
        }

        let observed = self.monitoring.outages.available_time(
            scope.subject(),
            majority.since(),
            self.entry.time,
        );
        if observed < self.evaluator().confirmation_time() {
            return;
        }

        self.announce_absence(scope, share);
    }

    fn announce_absence(&mut self, scope: &Scope, share: Share) {
        if !self.entry.has(Feature::ChangingDisruptions) {
            return self.announce_absence_at_level_9(scope, share);
        }
        // An agent in production may only be restarting. The next minutes decide the severity.
        let severity = share.absent.severity;
        if severity == Severity::Critical
            && !self.evaluator().has_critical_absence(self.fleet, scope)
        {
            return;
        }

        for majority in &mut self.monitoring.absent_majorities {
            majority.is_announced |= majority.region.as_deref() == scope.region();
        }
        let is_relapse = self.disruption(scope).is_some_and(|open| {
            open.severity() == severity && starts_about(open, Trouble::Absence).next().is_some()
        });
        if is_relapse {
            self.incidents.note_relapse(scope.incident_kind(), scope.subject());
        }
        self.raise_disruption(scope, share, severity, "");
    }

    /// Opens the incident, or escalates it for a higher severity or another trouble.
    /// `problem` is empty if the clusters are absent.
    fn raise_disruption(&mut self, scope: &Scope, share: Share, severity: Severity, problem: &str) {
        let mut has_new_trouble = false;
        if let Some(open) = self.disruption(scope) {
            has_new_trouble = starts_about(open, Trouble::of_problem(problem)).next().is_none();
            let is_news =
                severity > open.severity() || (severity == open.severity() && has_new_trouble);
            if !is_news {
                return;
            }
        }

        let kind = match scope {
            Scope::Fleet => FleetEventKind::FleetDisrupted,
            Scope::Region(_) => FleetEventKind::RegionDisrupted,
        };
        let event = disruption_event(kind, scope, share, problem).with_severity(severity);
        let start = Start { cluster: None, has_new_trouble, shared_page: None };
        self.incident_handler().raise_again(scope.incident_kind(), scope.subject(), event, start);
    }

    /// A critical disruption also ends if only clusters outside of production are left. No warning
    /// replaces it, because a recovery notifies no pager.
    fn end_disruption_if_stable(&mut self, scope: &Scope, share: Share) {
        let Some(open) = self.disruption(scope) else { return };
        let severity = share.absent.severity.max(share.failing.severity);
        if share.is_mostly_troubled() && severity >= open.severity() {
            self.incidents.end_calm(scope.incident_kind(), scope.subject());
            return;
        }

        let calm_time =
            self.incidents.mark_calm(scope.incident_kind(), scope.subject(), self.entry.time);
        if calm_time < self.evaluator().stable_time() {
            return;
        }

        let Some(open) = self.disruption(scope) else { return };
        let end = if share.is_mostly_troubled() {
            closure(open, Closure::Downgraded, ONLY_OTHER_TIERS)
        } else {
            let kind = match scope {
                Scope::Fleet => FleetEventKind::FleetRecovered,
                Scope::Region(_) => FleetEventKind::RegionRecovered,
            };
            disruption_event(kind, scope, share, "")
        };
        self.incident_handler().resolve(scope.incident_kind(), scope.subject(), end);
    }

    /// Whether a cluster has the common trouble of a disruption, and had it when that began. Any
    /// other cluster needs its own page, because that of the disruption may be acknowledged.
    fn is_part_of(&self, disruption: &Incident, cluster: &Cluster, trouble: Trouble) -> bool {
        let Some(start) = starts_about(disruption, trouble).next() else { return false };
        let began = start.event.time;

        // A cluster that stays in trouble while most others are back has a cause of its own.
        let lasts = disruption.calm_since.is_none();
        if trouble == Trouble::Absence {
            return lasts && self.evaluator().was_absent_at(cluster, began);
        }
        if start.has_new_trouble {
            // A further symptom reaches the clusters of one outage at different times.
            return lasts && self.evaluator().outage_start(cluster).is_some_and(|it| it <= began);
        }

        let spells = self.evaluator().recent_spells(cluster, self.entry.time);
        let mut own = spells.iter().filter(|it| !it.is_settled && it.trouble.resembles(trouble));
        own.any(|spell| spell.start <= began)
    }

    /// The page that the alarm of a cluster shares with a disruption. Each severity has its own
    /// page, so that a critical cluster never disappears in a warning.
    pub(crate) fn disruption_page(&self, cluster: &Cluster, severity: Severity) -> Option<String> {
        if !self.entry.has(Feature::ChangingDisruptions) {
            return self.disruption_page_at_level_9(cluster, severity);
        }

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
            if !self.is_part_of(disruption, cluster, trouble) {
                continue;
            }
            let mut starts = starts_about(disruption, trouble);
            if let Some(start) = starts.find(|start| start.event.severity == severity) {
                return Some(start.page.clone());
            }
            if severity == Severity::Warning {
                return Some(format!("{}-warning", starts_about(disruption, trouble).next()?.page));
            }
        }
        None
    }
}

impl Monitoring {
    pub(crate) fn absent_majority(&self, scope: &Scope) -> Option<&AbsentMajority> {
        self.absent_majorities.iter().find(|it| it.region.as_deref() == scope.region())
    }
}

impl Evaluator<'_> {
    /// Whether the last good heartbeat of an absent cluster precedes this time.
    pub(crate) fn was_absent_at(self, cluster: &Cluster, time: LogTime) -> bool {
        self.last_seen(cluster).known().is_some_and(|seen| seen <= time)
    }
}

pub(crate) fn disruption_event(
    kind: FleetEventKind,
    scope: &Scope,
    share: Share,
    problem: &str,
) -> Event {
    let details = Details::Disruption {
        kind,
        troubled: share.troubled(),
        total: Some(share.clusters),
        problem: non_empty(problem),
    };
    Event::of_region(scope.subject(), details)
}

/// What the clusters of a disruption report. Like the problem of one cluster, it is empty for an absence.
pub(crate) fn common_problem(start: &Event) -> &str {
    start.details.reported_problem().unwrap_or_default()
}

/// The opening and the escalations of a disruption that are about this trouble, oldest first.
fn starts_about(disruption: &Incident, trouble: Trouble) -> impl Iterator<Item = &IncidentUpdate> {
    let starts = disruption.updates.iter().filter(|update| update.is_start());
    starts.filter(move |start| Trouble::of_problem(common_problem(&start.event)).resembles(trouble))
}
