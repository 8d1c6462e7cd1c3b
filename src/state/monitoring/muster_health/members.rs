//! Events and incidents about replicas that join, leave or do not respond.
//!
//! A *member* is a replica of the group. The leader reports the state of all members with
//! `EvaluateFleet`.

use std::collections::BTreeSet;

use muster_log::{FleetEventKind, GroupMemberState, IncidentKind, Severity};

use super::disconnection::disconnected;
use crate::events::{Closure, Details, Event};
use crate::incidents::{Incident, closure};
use crate::level::Feature;
use crate::monitoring::{Monitor, Monitoring};
use crate::time::LogTime;

impl Monitoring {
    /// The replicas as of the last report, ordered by ID.
    pub fn members(&self) -> &[GroupMemberState] {
        &self.members
    }

    /// Whether the incident of an unreachable replica or a disconnected region is only open because
    /// the link is not steady yet.
    pub fn responds_again(&self, incident: &Incident) -> bool {
        let mut responding = self.members.iter().filter(|member| !member.unreachable);
        if !incident.is_open() {
            false
        } else if incident.kind == IncidentKind::ReplicaUnreachable {
            responding.any(|member| member.name == incident.subject)
        } else if incident.kind == IncidentKind::RegionDisconnected {
            responding.any(|member| member.region == incident.subject)
        } else {
            false
        }
    }
}

impl Monitor<'_> {
    /// Stores the replicas of the group, and records what changed since the last report.
    pub(crate) fn report_members(&mut self, members: &[GroupMemberState], now: LogTime) {
        if !self.entry.has(Feature::Incidents) {
            return self.report_members_at_level_2(members, now);
        }

        let known = std::mem::replace(&mut self.monitoring.members, members.to_vec());

        self.monitoring.update_disconnected_regions(now);
        // The first report has nothing to be compared with.
        if known.is_empty() {
            return;
        }

        for member in members {
            self.record_member_changes(member, &known);
        }
        for member in known.iter().filter(|old| !members.iter().any(|it| it.id == old.id)) {
            self.record_event(member_event(FleetEventKind::MemberRemoved, member));
            self.resolve_removed_replica(&member.name);
        }
    }

    /// Records how a replica has changed since the `known` report.
    pub(crate) fn record_member_changes(
        &mut self,
        member: &GroupMemberState,
        known: &[GroupMemberState],
    ) {
        let old = known.iter().find(|old| old.id == member.id);
        let was_voter = old.is_some_and(|old| old.votes);

        if old.is_none() {
            self.record_event(member_event(FleetEventKind::MemberJoined, member));
        }
        if member.votes && !was_voter {
            self.record_event(member_event(FleetEventKind::MemberPromoted, member));
        }
    }

    /// Closes the incidents of a removed replica, which cannot report the end of its problems.
    fn resolve_removed_replica(&mut self, name: &str) {
        for kind in
            [IncidentKind::ReplicaUnreachable, IncidentKind::Certificate, IncidentKind::AuditFile]
        {
            let incidents = self.incidents.open_of(kind).filter(|it| it.problem().subject == name);
            for incident in incidents.cloned().collect::<Vec<_>>() {
                let event = closure(&incident, Closure::Deleted, "the replica was removed");
                self.incident_handler().resolve(kind, &incident.subject, event);
            }
        }
    }

    /// Closes the incidents of disconnected regions that have no replica any more.
    pub(super) fn close_removed_regions(&mut self) {
        if !self.entry.has(Feature::PlannedRestarts) {
            return;
        }

        let open: Vec<_> =
            self.incidents.open_of(IncidentKind::RegionDisconnected).cloned().collect();
        for incident in open {
            if self.monitoring.members.iter().all(|member| member.region != incident.subject) {
                let event =
                    closure(&incident, Closure::Deleted, "the region has no replica any more");
                self.incident_handler().resolve(
                    IncidentKind::RegionDisconnected,
                    &incident.subject,
                    event,
                );
            }
        }
    }

    /// Opens and resolves the incidents about disconnected regions and unreachable replicas.
    pub(super) fn update_member_incidents(&mut self) {
        // Both lists depend on the open incidents, so they are made before any of those changes.
        let regions = self.regions_needing_incident();
        let mut region_problems = Vec::new();
        for region in &regions {
            let event = Event::of_region(region, FleetEventKind::RegionDisconnected);
            region_problems.push(event.with_severity(self.disconnection_severity(region)));
        }
        let mut replica_problems = Vec::new();
        for member in &self.monitoring.members {
            if self.replica_needs_incident(member, &regions) {
                let event = member_event(FleetEventKind::MemberUnreachable, member);
                replica_problems.push(event.with_severity(Severity::Warning));
            }
        }

        self.incident_handler().update_all(
            IncidentKind::RegionDisconnected,
            region_problems,
            |incident| Event::of_region(&incident.subject, FleetEventKind::RegionReconnected),
        );
        self.incident_handler().update_all(
            IncidentKind::ReplicaUnreachable,
            replica_problems,
            reachable_again,
        );
    }

    fn replica_needs_incident(
        &self,
        member: &GroupMemberState,
        disconnected_regions: &BTreeSet<&str>,
    ) -> bool {
        // An open incident lasts until the replica responds steadily.
        if self.incidents.find_open(IncidentKind::ReplicaUnreachable, &member.name).is_some() {
            return member.unreachable || member.unsteady;
        }
        // The incident of a disconnected region covers its replicas.
        if disconnected_regions.contains(member.region.as_str()) {
            return false;
        }
        member.unreachable && !member.restarting
    }

    /// The regions that are disconnected, unless all their replicas are restarting.
    fn regions_needing_incident(&self) -> BTreeSet<&str> {
        let mut regions = disconnected(&self.monitoring.members);
        regions.retain(|region| {
            self.monitoring.members.iter().any(|it| it.region == *region && !it.restarting)
        });

        // An open incident lasts until its link is steady, so that a flapping link pages once.
        for region in self.monitoring.members.iter().map(|member| member.region.as_str()) {
            let mut members =
                self.monitoring.members.iter().filter(|member| member.region == region);
            let is_open =
                self.incidents.find_open(IncidentKind::RegionDisconnected, region).is_some();
            if is_open && members.all(|member| member.unreachable || member.unsteady) {
                regions.insert(region);
            }
        }
        regions
    }
}

pub(crate) fn member_event(kind: FleetEventKind, member: &GroupMemberState) -> Event {
    Event::about(&member.name, Details::Member { kind, replica_id: member.id.clone() })
}

fn reachable_again(incident: &Incident) -> Event {
    let mut event = incident.problem().clone();
    if let Details::Member { kind, .. } = &mut event.details {
        *kind = FleetEventKind::MemberReachable;
    }
    event
}
