//! Counts whether most clusters of a region or of the fleet have trouble at this moment.
//!
//! A cluster has *trouble* if it is *absent*, which means that its heartbeats are missing, or
//! *failing*, which means that it reports a failure. The server's own registration is not counted.
//! `disruption` turns the counts into incidents.

use std::collections::BTreeMap;

use muster_log::{IncidentKind, Severity};
use muster_types::component::Component;

use crate::LogTime;
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::Liveness;
use crate::fleet::tiers::{is_production, loss_severity};
use crate::fleet::{Cluster, Fleet, OWN_ID};
use crate::level::Feature;
use crate::monitoring::Evaluator;

/// Smaller regions are never disrupted.
const CLUSTERS_MIN: u64 = 10;
/// The most unhealthy clusters that are searched for the common problem, which limits the time for
/// one entry.
const SEARCHED_MAX: usize = 10_000;

/// What can be disrupted. The fleet sorts first, because its disruption stands for those of its
/// regions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Fleet,
    Region(String),
}

impl Scope {
    /// The scopes to which a cluster in this region belongs.
    pub(crate) fn around(region: &str) -> [Scope; 2] {
        [Scope::Fleet, Scope::Region(region.to_owned())]
    }

    pub(crate) fn region(&self) -> Option<&str> {
        match self {
            Scope::Fleet => None,
            Scope::Region(region) => Some(region),
        }
    }

    pub(crate) fn incident_kind(&self) -> IncidentKind {
        match self {
            Scope::Fleet => IncidentKind::FleetDisrupted,
            Scope::Region(_) => IncidentKind::RegionDisrupted,
        }
    }

    pub(crate) fn subject(&self) -> &str {
        self.region().unwrap_or_default()
    }
}

/// The watched clusters of a scope.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Share {
    pub(crate) clusters: u64,
    pub(crate) absent: Affected,
    pub(crate) failing: Affected,
    /// Whether the trouble is that of one large region, while the others work. Only the share of
    /// the fleet sets this.
    is_regional: bool,
}

/// The clusters of a scope that have one kind of trouble.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Affected {
    pub(crate) clusters: u64,
    /// The highest [`loss_severity`] among them.
    pub(crate) severity: Severity,
}

impl Affected {
    fn add(&mut self, clusters: u64, tier: &str) {
        if clusters > 0 {
            self.clusters += clusters;
            self.severity = self.severity.max(loss_severity(tier));
        }
    }
}

impl Share {
    pub(crate) fn troubled(self) -> u64 {
        self.absent.clusters + self.failing.clusters
    }

    pub(crate) fn is_mostly_troubled(self) -> bool {
        self.troubled() > self.clusters / 2 && !self.is_regional
    }

    /// Only the start needs a minimum size, so the maintenance of a few clusters ends no
    /// disruption.
    pub(crate) fn can_start_disruption(self) -> bool {
        self.clusters >= CLUSTERS_MIN && self.is_mostly_troubled()
    }

    pub(crate) fn is_mostly_absent(self) -> bool {
        self.can_start_disruption() && self.absent.clusters > self.clusters / 2
    }
}

/// Whether there are clusters outside the worst region, and at most half of them have trouble.
fn is_trouble_regional(fleet: Share, regions: &BTreeMap<Scope, Share>) -> bool {
    let worst = regions.values().max_by_key(|share| share.troubled()).copied().unwrap_or_default();
    let other_clusters = fleet.clusters - worst.clusters;
    other_clusters > 0 && fleet.troubled() - worst.troubled() <= other_clusters / 2
}

impl Fleet {
    /// The share of each region, and that of the whole fleet.
    pub(crate) fn shares(&self) -> BTreeMap<Scope, Share> {
        let own = self.get(OWN_ID).filter(|cluster| cluster.is_own_registration(OWN_ID));
        let own = own.map(Cluster::counted_by);

        let mut shares = BTreeMap::<Scope, Share>::new();
        for (region, tier, group) in self.counts.groups() {
            let mut group = *group;
            if let Some(own) = &own
                && own.is_watched()
                && *own.region == *region
                && *own.tier == *tier
            {
                group.watched -= 1;
                group.watched_absent -= u64::from(own.liveness == Liveness::Absent);
                group.watched_failing -= u64::from(own.liveness.failure().is_some());
            }

            for scope in Scope::around(region) {
                let share = shares.entry(scope).or_default();
                share.clusters += group.watched;
                share.absent.add(group.watched_absent, tier);
                share.failing.add(group.watched_failing, tier);
            }
        }

        let mut fleet = shares.remove(&Scope::Fleet).unwrap_or_default();
        fleet.is_regional = is_trouble_regional(fleet, &shares);
        shares.insert(Scope::Fleet, fleet);
        shares
    }

    /// A problem of the component that most clusters blame, in a region or else in the whole fleet.
    pub(crate) fn most_common_problem(&self, region: Option<&str>) -> String {
        let mut by_component = BTreeMap::<Component, (u64, &str)>::new();
        for (_, id) in self.counts.unhealthy_after(None).take(SEARCHED_MAX) {
            let Some(cluster) = self.get(id) else { continue };
            if cluster.is_muted() || region.is_some_and(|region| region != cluster.region()) {
                continue;
            }
            if let Some(component) = cluster.health.timeline().unplanned_liveness().failure() {
                let (count, _) = by_component.entry(component).or_insert((0, cluster.problem()));
                *count += 1;
            }
        }
        by_component.into_values().max().map_or_default(|(_, problem)| problem.to_owned())
    }
}

impl Evaluator<'_> {
    /// Whether a cluster that makes a disruption critical has been absent for longer than a restart
    /// takes.
    pub(super) fn has_critical_absence(self, fleet: &Fleet, scope: &Scope) -> bool {
        let mut unhealthy = fleet.counts.unhealthy_after(None);
        for (_, id) in unhealthy.by_ref().take(SEARCHED_MAX) {
            let Some(cluster) = fleet.get(id) else { continue };
            let is_in_maintenance =
                cluster.health.in_maintenance && self.entry.has(Feature::LastingOutages);
            let is_relevant = is_production(cluster.tier())
                && !is_in_maintenance
                && !cluster.is_muted()
                && !cluster.is_own_registration(id)
                && scope.region().is_none_or(|region| region == cluster.region());
            if !is_relevant || cluster.health.timeline().unplanned_liveness() != Liveness::Absent {
                continue;
            }

            let late = self.report_absence(cluster).next_status(Status::Healthy, LogTime::NEVER);
            if late.is_some_and(|(_, since)| self.entry.time - since >= self.confirmation_time()) {
                return true;
            }
        }
        // A disruption of more clusters than can be searched must not wait.
        unhealthy.next().is_some()
    }
}
