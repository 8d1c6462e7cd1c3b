//! Events about the replicas and the license of the group.

use muster_proto::muster::log::v1::{
    FleetEvent, FleetEventKind, GroupMemberState, License, RecordServerEvent, Rejection,
    RejectionKind, Severity, reply,
};

use crate::state::access::AccessRule;
use crate::state::auth::principal::Principal;
use crate::state::command::{DONE, ReplicatedCommand};
use crate::state::fleet::Fleet;
use crate::state::license::effective_expiry;
use crate::state::monitoring::{Monitoring, disconnection};
use crate::state::time::LogTime;
use crate::state::{State, limits, rejection};

const DAY: u64 = 24 * 60 * 60;
/// Days before the end of the license at which there is an event, and how urgent it is.
const LICENSE_NOTICES: [(u64, Severity); 4] = [
    (30, Severity::Info),
    (14, Severity::Warning),
    (3, Severity::Critical),
    (0, Severity::Critical),
];

/// The events of [`RecordServerEvent`].
const SERVER_EVENTS: [(FleetEventKind, Severity); 4] = [
    (FleetEventKind::BackupSucceeded, Severity::None),
    (FleetEventKind::BackupFailed, Severity::Warning),
    (FleetEventKind::CertificateExpiring, Severity::Warning),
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
        state.fleet.monitoring.record_event(FleetEvent {
            kind: self.kind,
            subject: self.replica.clone(),
            current: self.name.clone(),
            severity: (*severity).into(),
            ..FleetEvent::default()
        });
        Ok(DONE)
    }
}

impl Monitoring {
    /// The replicas as of the last report, ordered by ID.
    pub fn members(&self) -> &[GroupMemberState] {
        &self.members
    }
}

impl Fleet {
    /// Stores the replicas of the group, and records what changed since the last report.
    pub(super) fn report_members(&mut self, members: &[GroupMemberState], now: LogTime) {
        let known = std::mem::replace(&mut self.monitoring.members, members.to_vec());
        let regions = disconnection::disconnected(members);
        let regions_before = disconnection::disconnected(&known);
        self.monitoring.set_disconnected_regions(&regions, now);
        if known.is_empty() {
            return;
        }
        let before = |id: &str| known.iter().find(|member| member.id == id);
        for member in members {
            let old = before(&member.id);
            let is_new = old.is_none();
            let was_voter = old.is_some_and(|old| old.votes);
            // The event of a disconnected region replaces those of its replicas.
            let region = member.region.as_str();
            let was_unreachable =
                old.is_some_and(|old| old.unreachable) && !regions_before.contains(region);
            let changes = [
                (is_new, FleetEventKind::MemberJoined, Severity::None),
                (member.votes && !was_voter, FleetEventKind::MemberPromoted, Severity::None),
                (
                    member.unreachable && !was_unreachable && !regions.contains(region),
                    FleetEventKind::MemberUnreachable,
                    Severity::Warning,
                ),
                (
                    was_unreachable && !member.unreachable,
                    FleetEventKind::MemberReachable,
                    Severity::Info,
                ),
            ];
            for (_, kind, severity) in changes.into_iter().filter(|(has_changed, ..)| *has_changed)
            {
                self.record_member_event(kind, severity, member);
            }
        }
        for member in known.iter().filter(|old| !members.iter().any(|it| it.id == old.id)) {
            self.record_member_event(FleetEventKind::MemberRemoved, Severity::None, member);
        }
    }

    fn record_member_event(
        &mut self,
        kind: FleetEventKind,
        severity: Severity,
        member: &GroupMemberState,
    ) {
        self.monitoring.record_event(FleetEvent {
            kind: kind.into(),
            subject: member.name.clone(),
            current: member.id.clone(),
            severity: severity.into(),
            ..FleetEvent::default()
        });
    }

    /// Records when 80 % of the allowed clusters are registered; again only after less than 70 %.
    pub(super) fn report_quota(&mut self, license: Option<&License>, clusters: u64) {
        let most = u64::try_from(limits::CLUSTERS_MAX).unwrap_or(u64::MAX);
        let limit = license.and_then(|it| it.max_clusters).map_or(most, |max| max.min(most));
        let percent = if self.monitoring.quota_near { 70 } else { 80 };
        let is_near = clusters > 0 && clusters * 100 >= limit * percent;
        if !std::mem::replace(&mut self.monitoring.quota_near, is_near) && is_near {
            self.monitoring.record_event(FleetEvent {
                kind: FleetEventKind::QuotaNear.into(),
                current: limit.to_string(),
                severity: Severity::Warning.into(),
                ..FleetEvent::default()
            });
        }
    }

    /// Records once for each license that it expires soon, and that it has expired.
    pub(super) fn report_license(&mut self, license: Option<&License>, now: LogTime) {
        let end = license.and_then(effective_expiry);
        let is_due =
            |days: u64| end.as_ref().is_some_and(|end| now.plus_seconds(days * DAY).is_after(end));
        let mut due = LICENSE_NOTICES.iter().filter(|(days, _)| is_due(*days));
        let number = u32::try_from(due.clone().count()).unwrap_or(0);
        let last = std::mem::replace(&mut self.monitoring.license_notices, number);
        let Some((days, severity)) = due.next_back().filter(|_| number > last) else { return };
        let kind = if *days == 0 {
            FleetEventKind::LicenseExpired
        } else {
            FleetEventKind::LicenseExpiring
        };
        self.monitoring.record_event(FleetEvent {
            kind: kind.into(),
            current: days.to_string(),
            severity: (*severity).into(),
            ..FleetEvent::default()
        });
    }
}
