//! Events about regions, replicas, a restore and the license.

use muster_log::{FleetEventKind, GroupMemberState, Severity};

use crate::State;
use crate::events::{Details, Event};
use crate::monitoring::Monitor;
use crate::monitoring::muster_health::disconnection::disconnected;
use crate::monitoring::muster_health::group::{due_license_notices, quota_event};
use crate::monitoring::muster_health::members::member_event;
use crate::time::LogTime;

impl State {
    pub(crate) fn evaluate_group_at_level_2(&mut self) {
        let entry = self.entry();
        let is_quarantined = self.quarantine.is_active();
        let has_disruption_ended = self.monitor().update_disruptions_at_level_2(entry.time);
        self.events.end_windows_at_level_2(entry);
        self.monitor().report_restore(is_quarantined);
        if has_disruption_ended {
            self.fleet.all_changed();
        }

        let notices = due_license_notices(self);
        let number = u32::try_from(notices.len()).unwrap_or(0);
        let last = std::mem::replace(&mut self.monitoring.level2.license_notices, number);
        let license = notices.last().filter(|_| number > last).map(|&(days_left, severity)| {
            Event::new(Details::LicenseEnding { days_left, end: None }).with_severity(severity)
        });
        let quota = quota_event(self, self.monitoring.level2.quota_near);
        let was_near = std::mem::replace(&mut self.monitoring.level2.quota_near, quota.is_some());
        let quota = if was_near { None } else { quota };

        for event in license.into_iter().chain(quota) {
            self.monitor().record_event(event);
        }
    }
}

impl Monitor<'_> {
    /// Records when a quarantine after a restore starts and ends.
    fn report_restore(&mut self, is_quarantined: bool) {
        if is_quarantined == self.monitoring.level2.quarantined {
            return;
        }
        self.monitoring.level2.quarantined = is_quarantined;
        self.record_event(if is_quarantined {
            Event::new(Details::Quarantined { witness: None }).with_severity(Severity::Critical)
        } else {
            Event::new(FleetEventKind::RestoreConfirmed).with_severity(Severity::Info)
        });
    }

    /// Records which regions have disconnected or reconnected, before they are stored.
    pub(crate) fn record_regions_at_level_2(&mut self) {
        let members = self.monitoring.members.clone();
        let before = self.monitoring.disconnected_regions.clone();
        let regions = disconnected(&members);
        for old in before.iter().filter(|old| !regions.contains(old.region.as_str())) {
            self.record_event(
                Event::of_region(&old.region, FleetEventKind::RegionReconnected)
                    .with_severity(Severity::Info)
                    .with_duration(self.entry.time - old.since()),
            );
        }
        for region in regions.iter().filter(|it| !before.iter().any(|old| old.region == **it)) {
            let kind = FleetEventKind::RegionDisconnected;
            self.record_event(Event::of_region(region, kind).with_severity(Severity::Critical));
        }
    }

    /// Records whether a replica has become unreachable or reachable since the `known` report.
    pub(crate) fn record_reachability_at_level_2(
        &mut self,
        member: &GroupMemberState,
        known: &[GroupMemberState],
    ) {
        // The event of a disconnected region replaces the events of its replicas.
        let region = member.region.as_str();
        let was_unreachable = known.iter().any(|old| old.id == member.id && old.unreachable)
            && !disconnected(known).contains(region);
        if member.unreachable
            && !was_unreachable
            && !disconnected(&self.monitoring.members).contains(region)
        {
            let kind = FleetEventKind::MemberUnreachable;
            self.record_event(member_event(kind, member).with_severity(Severity::Warning));
        } else if was_unreachable && !member.unreachable {
            let kind = FleetEventKind::MemberReachable;
            self.record_event(member_event(kind, member).with_severity(Severity::Info));
        }
    }

    pub(crate) fn report_members_at_level_2(&mut self, members: &[GroupMemberState], now: LogTime) {
        let known = std::mem::replace(&mut self.monitoring.members, members.to_vec());
        self.record_regions_at_level_2();
        self.monitoring.update_disconnected_regions(now);
        if known.is_empty() {
            return;
        }

        for member in members {
            self.record_member_changes(member, &known);
            self.record_reachability_at_level_2(member, &known);
        }
        for member in known.iter().filter(|old| !members.iter().any(|it| it.id == old.id)) {
            self.record_event(member_event(FleetEventKind::MemberRemoved, member));
        }
    }
}
