//! Regions in which no replica responds to the leader. Their clusters probably cannot send
//! heartbeats either, so that time is an outage of the region, until a heartbeat from there arrives.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_log::{Disruption, GroupMemberState};

use crate::fleet::health::timeline::Outage;
use crate::monitoring::Monitoring;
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
