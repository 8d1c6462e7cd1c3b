//! Regions in which no replica responds to the leader. Their clusters probably cannot send
//! heartbeats either, so that time is an outage of the region, until a heartbeat from there arrives.
//!
//! With one replica in each region, the crash of a single replica disconnects its region. Muster
//! tolerates that, so it is a warning. It pages only if the clusters of the region stay unheard.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_log::{Disruption, GroupMemberState, IncidentKind, Severity};

use crate::fleet::Cluster;
use crate::fleet::health::timeline::{Liveness, Outage};
use crate::fleet::tiers::is_production;
use crate::level::Feature;
use crate::monitoring::{Monitor, Monitoring};
use crate::time::LogTime;

/// The longest time between the failure of a region and its report by the leader.
const DETECTION_TIME: Duration = Duration::from_secs(15);

/// The regions all of whose replicas are unreachable.
pub(crate) fn disconnected(members: &[GroupMemberState]) -> BTreeSet<&str> {
    let is_connected = |region| members.iter().any(|it| it.region == region && !it.unreachable);
    let regions = members.iter().map(|member| member.region.as_str());
    regions.filter(|region| !region.is_empty() && !is_connected(*region)).collect()
}

impl Monitoring {
    /// The disconnected regions, each with the time of its disconnection.
    pub fn disconnected_regions(&self) -> impl Iterator<Item = (&str, LogTime)> {
        self.disconnected_regions.iter().map(|it| (it.region.as_str(), it.since()))
    }

    /// Extends the outages of the disconnected regions up to `now`.
    pub(crate) fn excuse_disconnected_regions(&mut self, now: LogTime) {
        for it in self.disconnected_regions.iter().filter(|it| !it.is_heard) {
            let start = it.since() - DETECTION_TIME;
            self.outages.insert(&it.region, Outage { start, end: now });
        }
    }

    /// A heartbeat from a disconnected region shows that its clusters reach other replicas.
    pub(crate) fn report_heard(&mut self, region: &str) {
        if let Some(it) = self.disconnected_regions.iter_mut().find(|it| it.region == region) {
            it.is_heard = true;
        }
    }

    /// Stores which regions are disconnected, after the replicas have changed.
    pub(crate) fn update_disconnected_regions(&mut self, now: LogTime) {
        let regions = disconnected(&self.members).into_iter().map(|region| {
            let known = self.disconnected_regions.iter().find(|old| old.region == region);
            known.cloned().unwrap_or_else(|| {
                Disruption { region: region.to_owned(), ..Disruption::default() }.with_since(now)
            })
        });
        self.disconnected_regions = regions.collect();
        self.excuse_disconnected_regions(now);
    }
}

impl Monitor<'_> {
    pub(super) fn disconnection_severity(&self, region: &str) -> Severity {
        // A page lasts until the region is connected steadily, so that a flapping link pages once.
        let open = self.incidents.find_open(IncidentKind::RegionDisconnected, region);
        let has_paged = open.is_some_and(|incident| incident.severity() == Severity::Critical);
        if !self.entry.has(Feature::ToleratedDisconnections)
            || has_paged
            || self.stays_unheard(region)
        {
            return Severity::Critical;
        }
        Severity::Warning
    }

    /// Whether no cluster of a disconnected region has been heard for about three minutes, although
    /// a heartbeat from production was due.
    fn stays_unheard(&self, region: &str) -> bool {
        let now = self.entry.time;
        let evaluator = self.evaluator();
        let mut disconnections = self.monitoring.disconnected_regions.iter();
        let Some(disconnection) = disconnections.find(|it| it.region == region) else {
            return false;
        };
        if disconnection.is_heard || now - disconnection.since() < evaluator.confirmation_time() {
            return false;
        }

        // A region often fails in stages, so a cluster that fell silent shortly before its replicas counts.
        // One that was silent for longer has paged by itself, if it ever does.
        let is_expected = |cluster: &Cluster| {
            let silent_before = disconnection.since() - evaluator.last_report(cluster);
            let was_long_gone = cluster.health.timeline().liveness() == Liveness::Absent
                && silent_before > evaluator.absence_page_time(cluster);
            let may_page = is_production(cluster.tier()) || !self.entry.has(Feature::DefaultTier);
            may_page
                && cluster.has_sent_heartbeat()
                && !was_long_gone
                && evaluator.silenced_by(cluster, now).is_none()
        };
        let mut clusters = self.fleet.iter().map(|(_, cluster)| cluster);
        clusters.any(|it| it.region() == region && is_expected(it) && evaluator.has_gap(it, now))
    }
}
