//! Regions in which no replica responds to the leader. Their clusters probably cannot send
//! heartbeats either, so that time is an outage of the region, with one event.

use std::collections::BTreeSet;

use muster_proto::muster::log::v1::{
    Disruption, FleetEvent, FleetEventKind, GroupMemberState, Severity,
};

use crate::state::monitoring::Monitoring;
use crate::state::monitoring::outages::Outage;
use crate::state::time::LogTime;

/// The longest time between the loss of a region and its report by the leader, in microseconds.
const DETECTION_TIME: u64 = 15_000_000;

/// The regions all of whose replicas are unreachable.
pub(super) fn disconnected(members: &[GroupMemberState]) -> BTreeSet<&str> {
    let is_connected = |region| members.iter().any(|it| it.region == region && !it.unreachable);
    let regions = members.iter().map(|member| member.region.as_str());
    regions.filter(|region| !region.is_empty() && !is_connected(*region)).collect()
}

impl Monitoring {
    /// With the time since when each is disconnected.
    pub fn disconnected_regions(&self) -> impl Iterator<Item = (&str, LogTime)> {
        self.disconnected_regions.iter().map(|it| (it.region.as_str(), LogTime(it.since_us)))
    }

    /// Extends the outages of the disconnected regions up to `now`.
    pub(super) fn excuse_disconnected_regions(&mut self, now: LogTime) {
        for it in &self.disconnected_regions {
            let start = LogTime(it.since_us.saturating_sub(DETECTION_TIME));
            self.outages.insert(&it.region, Outage { start, end: now });
        }
    }

    /// Records which regions are disconnected now, with an event for each change.
    pub(super) fn set_disconnected_regions(&mut self, regions: &BTreeSet<&str>, now: LogTime) {
        let before = std::mem::take(&mut self.disconnected_regions);
        for old in before.iter().filter(|old| !regions.contains(old.region.as_str())) {
            self.record_event(FleetEvent {
                duration_us: now.0.saturating_sub(old.since_us),
                ..region_event(FleetEventKind::RegionReconnected, Severity::Info, &old.region)
            });
        }
        for region in regions {
            let since = before.iter().find(|old| old.region == *region).map(|old| old.since_us);
            if since.is_none() {
                let kind = FleetEventKind::RegionDisconnected;
                self.record_event(region_event(kind, Severity::Critical, region));
            }
            self.disconnected_regions.push(Disruption {
                region: (*region).to_owned(),
                since_us: since.unwrap_or(now.0),
                ..Disruption::default()
            });
        }
        self.excuse_disconnected_regions(now);
    }
}

fn region_event(kind: FleetEventKind, severity: Severity, region: &str) -> FleetEvent {
    FleetEvent {
        kind: kind.into(),
        subject: region.to_owned(),
        region: region.to_owned(),
        severity: severity.into(),
        ..FleetEvent::default()
    }
}
