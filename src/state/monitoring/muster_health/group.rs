//! Events and incidents that are not about clusters: replicas, the license, a restore, receivers.

use std::time::Duration;

use muster_log::{
    FleetEvent, FleetEventKind, GroupMemberState, Incident, IncidentKind, RecordServerEvent,
    Rejection, RejectionKind, Severity, reply,
};

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::fleet::count_licensed_clusters;
use crate::incidents::{IncidentExt as _, closure, resolution};
use crate::level::Feature;
use crate::license::effective_expiry;
use crate::monitoring::Monitoring;
use crate::monitoring::muster_health::disconnection::{disconnected, region_event};
use crate::time::LogTime;
use crate::{State, limits, rejection};

/// Days before the end of the license at which there is an event, and how urgent it is.
const LICENSE_NOTICES: [(u64, Severity); 4] = [
    (30, Severity::Info),
    (14, Severity::Warning),
    (3, Severity::Critical),
    (0, Severity::Critical),
];

/// The events of [`RecordServerEvent`].
const SERVER_EVENTS: [(FleetEventKind, Severity); 5] = [
    (FleetEventKind::BackupSucceeded, Severity::None),
    (FleetEventKind::BackupFailed, Severity::Warning),
    (FleetEventKind::CertificateExpiring, Severity::Warning),
    (FleetEventKind::CertificateExpired, Severity::Critical),
    (FleetEventKind::AuditSinkFailed, Severity::Critical),
];

impl ReplicatedCommand for RecordServerEvent {
    const ACCESS: AccessRule = AccessRule::Internal;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let known = SERVER_EVENTS.iter().find(|(kind, _)| *kind == self.kind());
        let unknown = || rejection::with_subject(RejectionKind::CommandIncomplete, "kind");
        let (_, severity) = known.ok_or_else(unknown)?;
        limits::check_text("replica", &self.replica, limits::TEXT_BYTES_MAX)?;
        limits::check_text("name", &self.name, limits::TEXT_BYTES_MAX)?;
        limits::check_text("expires_at", &self.expires_at, limits::TEXT_BYTES_MAX)?;

        let event = FleetEvent {
            subject: self.replica.clone(),
            current: self.name.clone(),
            reason: self.expires_at.clone(),
            ..plain_event(self.kind(), *severity)
        };
        state.fleet.monitoring.record_server_event(self, event);
        Ok(DONE)
    }
}

/// The kind and subject of the incident that a report of a replica is about.
pub fn server_incident(report: &RecordServerEvent) -> Option<(IncidentKind, String)> {
    let RecordServerEvent { replica, name, .. } = report;
    let certificate = if replica.is_empty() { name.clone() } else { format!("{replica}: {name}") };
    let incidents = [
        // Whichever replica leads writes the backups.
        (FleetEventKind::BackupFailed, IncidentKind::Backup, String::new()),
        (FleetEventKind::CertificateExpiring, IncidentKind::Certificate, certificate.clone()),
        (FleetEventKind::CertificateExpired, IncidentKind::Certificate, certificate),
        (FleetEventKind::AuditSinkFailed, IncidentKind::AuditFile, replica.clone()),
    ];
    incidents.into_iter().find(|it| it.0 == report.kind()).map(|(_, kind, subject)| (kind, subject))
}

impl State {
    /// Keeps the incidents that are not about one cluster equal to the problems.
    pub(crate) fn evaluate_group(&mut self) {
        use FleetEventKind::{RestoreConfirmed, RestoreQuarantined};
        if !self.has(Feature::Incidents) {
            return self.evaluate_group_at_level_2();
        }

        let was_quota_near = self.incidents().find_open(IncidentKind::Quota, "").is_some();
        let license = license_problem(self);
        let quota = quota_event(self, was_quota_near);
        let quarantine = self.quarantine.is_active().then(|| FleetEvent {
            current: self.quarantine.witness().to_owned(),
            ..plain_event(RestoreQuarantined, Severity::Critical)
        });
        let unregistered = registration_problem(self);

        self.fleet.monitoring.close_removed_regions();
        self.fleet.update_disruptions();
        self.fleet.record_address_outage();

        let monitoring = &mut self.fleet.monitoring;
        monitoring.update_member_incidents();
        monitoring.update_all(IncidentKind::Quarantine, Vec::from_iter(quarantine), |_| {
            plain_event(RestoreConfirmed, Severity::Info)
        });
        monitoring.update_all(
            IncidentKind::Registration,
            Vec::from_iter(unregistered),
            |incident| resolution(incident, "Muster is registered again"),
        );
        monitoring.update_license_incident(license);
        monitoring.update_all(IncidentKind::Quota, Vec::from_iter(quota), |incident| {
            resolution(incident, "less than 70 % are registered now")
        });

        self.evaluate_receivers();
        self.fleet.monitoring.incidents.remove_expired(self.time);
    }
}

impl Monitoring {
    /// The replicas as of the last report, ordered by ID.
    pub fn members(&self) -> &[GroupMemberState] {
        &self.members
    }

    /// A report with a severity opens or updates its incident, and one without resolves it.
    fn record_server_event(&mut self, report: &RecordServerEvent, event: FleetEvent) {
        if !self.has(Feature::Incidents) {
            return self.record_event(event);
        }
        let Some((kind, subject)) = server_incident(report) else {
            return self.record_event(event);
        };

        if report.severity() != Severity::None {
            let problem = FleetEvent { severity: report.severity, ..event };
            self.raise(kind, &subject, problem.clone(), None);
            // Another date alone notifies nobody.
            if let Some(incident) = self.incidents.find_open(kind, &subject) {
                self.incidents.note_problem(incident.id, problem);
            }
        } else if let Some(incident) = self.incidents.find_open(kind, &subject) {
            let end = resolution(incident, "the problem has ended");
            self.resolve(kind, &subject, end);
        }
    }

    /// The reason of the `problem` is the end of the license, so another reason means another
    /// license, which gets a new incident.
    fn update_license_incident(&mut self, problem: Option<FleetEvent>) {
        let replaced = |incident: &Incident| resolution(incident, "the license was replaced");
        if let Some(incident) = self.incidents.find_open(IncidentKind::License, "")
            && let Some(problem) = &problem
            && incident.problem().reason != problem.reason
        {
            self.update_all(IncidentKind::License, Vec::new(), replaced);
        }

        self.update_all(IncidentKind::License, Vec::from_iter(problem), replaced);
    }

    /// Stores the replicas of the group, and records what changed since the last report.
    pub(crate) fn report_members(&mut self, members: &[GroupMemberState], now: LogTime) {
        if !self.has(Feature::Incidents) {
            return self.report_members_at_level_2(members, now);
        }

        let known = std::mem::replace(&mut self.members, members.to_vec());

        self.update_disconnected_regions(now);
        if known.is_empty() {
            return;
        }

        for member in members {
            self.record_member_changes(member, &known);
        }
        for member in known.iter().filter(|old| !members.iter().any(|it| it.id == old.id)) {
            self.record_event(member_event(FleetEventKind::MemberRemoved, Severity::None, member));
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
            self.record_event(member_event(FleetEventKind::MemberJoined, Severity::None, member));
        }
        if member.votes && !was_voter {
            self.record_event(member_event(FleetEventKind::MemberPromoted, Severity::None, member));
        }
    }

    /// A removed replica cannot report the end of its problems.
    fn resolve_removed_replica(&mut self, name: &str) {
        for kind in
            [IncidentKind::ReplicaUnreachable, IncidentKind::Certificate, IncidentKind::AuditFile]
        {
            let incidents = self.incidents.open_of(kind).filter(|it| it.problem().subject == name);
            for incident in incidents.cloned().collect::<Vec<_>>() {
                let event = closure(&incident, "deleted", "the replica was removed");
                self.resolve(kind, &incident.subject, event);
            }
        }
    }

    fn close_removed_regions(&mut self) {
        if !self.has(Feature::PlannedRestarts) {
            return;
        }

        let open: Vec<_> =
            self.incidents.open_of(IncidentKind::RegionDisconnected).cloned().collect();
        for incident in open {
            if self.members.iter().all(|member| member.region != incident.subject) {
                let event = closure(&incident, "deleted", "the region has no replica any more");
                self.resolve(IncidentKind::RegionDisconnected, &incident.subject, event);
            }
        }
    }

    fn update_member_incidents(&mut self) {
        use FleetEventKind as Event;
        let is_open = |kind, subject: &str| self.incidents.find_open(kind, subject).is_some();

        let mut regions = disconnected(&self.members);
        regions
            .retain(|region| self.members.iter().any(|it| it.region == *region && !it.restarting));

        // An open incident lasts until its link is steady, so that a flapping link pages once.
        for region in self.members.iter().map(|member| member.region.as_str()) {
            let mut members = self.members.iter().filter(|member| member.region == region);
            if is_open(IncidentKind::RegionDisconnected, region)
                && members.all(|member| member.unreachable || member.unsteady)
            {
                regions.insert(region);
            }
        }

        let replicas = self.members.iter().filter(|it| {
            if is_open(IncidentKind::ReplicaUnreachable, &it.name) {
                return it.unreachable || it.unsteady;
            }
            // The incident of a disconnected region covers its replicas.
            it.unreachable && !it.restarting && !regions.contains(it.region.as_str())
        });
        let replicas =
            replicas.map(|it| member_event(Event::MemberUnreachable, Severity::Warning, it));
        let replicas = replicas.collect();
        let regions = regions
            .iter()
            .map(|it| region_event(Event::RegionDisconnected, Severity::Critical, it));

        self.update_all(IncidentKind::RegionDisconnected, regions.collect(), |incident| {
            region_event(Event::RegionReconnected, Severity::Info, &incident.subject)
        });
        self.update_all(IncidentKind::ReplicaUnreachable, replicas, |incident| FleetEvent {
            kind: Event::MemberReachable.into(),
            ..incident.problem().clone()
        });
    }
}

fn plain_event(kind: FleetEventKind, severity: Severity) -> FleetEvent {
    FleetEvent { kind: kind.into(), severity: severity.into(), ..FleetEvent::default() }
}

pub(crate) fn member_event(
    kind: FleetEventKind,
    severity: Severity,
    member: &GroupMemberState,
) -> FleetEvent {
    FleetEvent {
        subject: member.name.clone(),
        current: member.id.clone(),
        ..plain_event(kind, severity)
    }
}

/// The event if 80 % of the allowed clusters are registered. Once the limit `was_near`, the problem
/// lasts until less than 70 % are registered.
pub(crate) fn quota_event(state: &State, was_near: bool) -> Option<FleetEvent> {
    let clusters = count_licensed_clusters(&state.fleet, &state.enterprise);
    let supported = u64::try_from(limits::CLUSTERS_MAX).unwrap_or(u64::MAX);
    let licensed = state.licensing.record().and_then(|it| it.max_clusters);
    let limit = licensed.map_or(supported, |max| max.min(supported));

    let percent = if was_near { 70 } else { 80 };
    (clusters > 0 && clusters * 100 >= limit * percent).then(|| FleetEvent {
        current: limit.to_string(),
        ..plain_event(FleetEventKind::QuotaNear, Severity::Warning)
    })
}

fn registration_problem(state: &State) -> Option<FleetEvent> {
    if !state.has(Feature::Conditions) || !state.is_unregistered() {
        return None;
    }
    Some(plain_event(FleetEventKind::ServerUnregistered, Severity::Critical))
}

/// The most urgent one of [`license_notices`], with the time of the end as its reason.
fn license_problem(state: &State) -> Option<FleetEvent> {
    let end = effective_expiry(state.licensing.record()?)?;
    let reason = prost_types::Timestamp { nanos: 0, ..end }.to_string();
    Some(FleetEvent { reason, ..license_notices(state).pop()? })
}

/// The events about the end of the license whose time has come, the most urgent one last.
pub(crate) fn license_notices(state: &State) -> Vec<FleetEvent> {
    let end = state.licensing.record().and_then(|it| effective_expiry(it));
    let is_due = |days: u64| {
        end.as_ref().is_some_and(|end| (state.time + Duration::from_hours(days * 24)).is_after(end))
    };
    let due = LICENSE_NOTICES.into_iter().filter(|(days, _)| is_due(*days));

    let event = |(days, severity): (u64, Severity)| {
        let kind = if days == 0 {
            FleetEventKind::LicenseExpired
        } else {
            FleetEventKind::LicenseExpiring
        };
        FleetEvent { current: days.to_string(), ..plain_event(kind, severity) }
    };
    due.map(event).collect()
}
