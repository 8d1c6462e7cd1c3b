//! Converts events from and to their records.
//!
//! A record has the same few fields for all families. For a certificate, for example, `current` is
//! its name and `reason` is its date. The API and webhooks publish these fields as they are stored.

use muster_log::{FleetEvent, FleetEventKind as Kind};

use super::kinds::{all_kinds, is_about_cluster, kind_name};
use super::{Certificate, Closure, Details, Event, Outage, OutageStage, Suppression, non_empty};
use crate::fleet::health::conditions;
use crate::fleet::health::status::Status;

/// The `reason` of an outage of Muster that an operator has declared.
const DECLARED: &str = "declared";
/// The `reason` of a lost quorum whose reporter is cut off.
const CUT_OFF: &str = "cut off";
const REPLICA_SEPARATOR: &str = ", ";

impl Event {
    pub fn load(record: FleetEvent) -> Event {
        let event = Event {
            sequence: record.sequence,
            index: record.index,
            time: record.time(),
            subject: record.subject.clone(),
            region: record.region.clone(),
            tier: record.tier.clone(),
            principal: non_empty(&record.principal),
            severity: record.severity(),
            suppressed: Suppression::ALL.into_iter().find(|it| it.name() == record.suppressed),
            incident: (record.incident != 0).then_some(record.incident),
            duration: record.duration(),
            details: load_details(&record).unwrap_or_default(),
        };
        // All replicas must store the same bytes, whether or not they have loaded a snapshot.
        if event.record() == record {
            return event;
        }
        Event { details: Details::Other(Box::new(record)), ..event }
    }

    pub fn record(&self) -> FleetEvent {
        let record = FleetEvent {
            sequence: self.sequence,
            index: self.index,
            kind: self.kind().into(),
            subject: self.subject.clone(),
            region: self.region.clone(),
            tier: self.tier.clone(),
            principal: self.principal.clone().unwrap_or_default(),
            severity: self.severity.into(),
            suppressed: self.suppressed.map_or("", Suppression::name).to_owned(),
            incident: self.incident.unwrap_or(0),
            ..details_record(&self.details)
        };
        record.with_time(self.time).with_duration(self.duration)
    }
}

fn load_details(record: &FleetEvent) -> Option<Details> {
    let FleetEvent { previous, current, reason, count, .. } = record;
    let kind = record.kind();
    if is_about_cluster(kind) && *count > 0 {
        return Some(Details::Counted { kind, clusters: *count });
    }
    if let Some(stage) = OutageStage::of_kind(kind) {
        return Some(Details::Outage(load_outage(stage, record)));
    }
    let problem = || all_kinds().find(|kind| kind_name(*kind) == *previous);

    let details = match kind {
        Kind::ClusterRecovered => Details::Recovered {
            from: OutageStage::ALL.into_iter().find(|stage| stage.name() == previous)?,
            to: status_named(current)?,
        },
        Kind::ClusterVersionChanged => {
            Details::VersionChanged { from: previous.clone(), to: current.clone() }
        }
        Kind::ClusterAuthChanged => Details::AuthChanged { is_on: current == on_or_off(true) },
        Kind::ClusterUpdated => Details::Updated { change: non_empty(reason) },
        Kind::ClusterUnprotected => Details::Unprotected {
            condition: conditions::named(current)?,
            reason: non_empty(reason),
        },
        Kind::ClusterProbeWarning => Details::ProbeWarning { warning: non_empty(reason) },
        Kind::MaintenanceStarted => {
            Details::SilenceStarted { target: non_empty(current), reason: non_empty(reason) }
        }
        Kind::MaintenanceEnded => Details::SilenceEnded { target: non_empty(previous) },
        Kind::RegionDisrupted
        | Kind::RegionRecovered
        | Kind::FleetDisrupted
        | Kind::FleetRecovered => {
            let total = current.parse().ok();
            Details::Disruption { kind, troubled: *count, total, problem: non_empty(reason) }
        }
        Kind::ServerUnavailable => Details::Unavailable { is_declared: reason == DECLARED },
        Kind::LicenseExpiring | Kind::LicenseExpired => {
            Details::LicenseEnding { days_left: current.parse().ok()?, end: non_empty(reason) }
        }
        Kind::QuotaNear => Details::QuotaNear {
            clusters: (*count > 0).then_some(*count),
            limit: current.parse().ok()?,
        },
        Kind::RestoreQuarantined => Details::Quarantined { witness: non_empty(current) },
        Kind::MemberJoined
        | Kind::MemberPromoted
        | Kind::MemberRemoved
        | Kind::MemberUnreachable
        | Kind::MemberReachable => Details::Member { kind, replica_id: current.clone() },
        Kind::BackupSucceeded => Details::BackupSucceeded { name: current.clone() },
        Kind::BackupFailed => Details::BackupFailed { cause: non_empty(current) },
        Kind::CertificateExpiring | Kind::CertificateExpired => Details::CertificateExpiry {
            certificate: Certificate::load(&record.subject, current)?,
            has_expired: kind == Kind::CertificateExpired,
            date: non_empty(reason),
        },
        Kind::ReceiverFailing => Details::ReceiverFailing { error: non_empty(reason) },
        Kind::ReplicaProblem => {
            Details::ReplicaProblem { label: current.clone(), text: reason.clone() }
        }
        Kind::ConnectorFailing => {
            Details::ConnectorFailing { label: current.clone(), text: reason.clone() }
        }
        Kind::IncidentAcknowledged => {
            Details::Acknowledged { problem: problem()?, note: non_empty(reason) }
        }
        Kind::IncidentResolved => Details::Resolved {
            problem: problem()?,
            closure: Closure::ALL.into_iter().find(|closure| closure.name() == current),
            reason: reason.clone(),
        },
        _ => Details::Plain(kind),
    };
    Some(details)
}

fn load_outage(stage: OutageStage, record: &FleetEvent) -> Outage {
    let replicas = record.unreachable.split_terminator(REPLICA_SEPARATOR);
    Outage {
        stage,
        previous: status_named(&record.previous),
        problem: non_empty(&record.reason),
        last_problem: non_empty(&record.last_problem),
        is_intermittent: record.is_intermittent,
        cause: record.cause(),
        missed: record.missed,
        absence: record.absence(),
        unreachable_replicas: replicas.map(str::to_owned).collect(),
    }
}

/// A record with only the fields that depend on the family.
fn details_record(details: &Details) -> FleetEvent {
    match details {
        Details::Plain(_) => FleetEvent::default(),
        Details::Counted { clusters, .. } => {
            FleetEvent { count: *clusters, ..FleetEvent::default() }
        }
        Details::Outage(outage) => outage_record(outage),
        Details::Recovered { from, to } => texts(from.name(), to.name(), ""),
        Details::VersionChanged { from, to } => texts(from, to, ""),
        Details::AuthChanged { is_on } => texts(on_or_off(!is_on), on_or_off(*is_on), ""),
        Details::Updated { change: reason }
        | Details::ProbeWarning { warning: reason }
        | Details::ReceiverFailing { error: reason } => texts("", "", or_empty(reason)),
        Details::Unprotected { condition, reason } => {
            texts("", conditions::name(*condition), or_empty(reason))
        }
        Details::SilenceStarted { target, reason } => texts("", or_empty(target), or_empty(reason)),
        Details::SilenceEnded { target } => texts(or_empty(target), "", ""),
        Details::Disruption { troubled, total, problem, .. } => {
            let total = total.map(|total| total.to_string());
            FleetEvent { count: *troubled, ..texts("", or_empty(&total), or_empty(problem)) }
        }
        Details::Unavailable { is_declared } => {
            texts("", "", if *is_declared { DECLARED } else { "" })
        }
        Details::LicenseEnding { days_left, end } => {
            texts("", &days_left.to_string(), or_empty(end))
        }
        Details::QuotaNear { clusters, limit } => {
            FleetEvent { count: clusters.unwrap_or(0), ..texts("", &limit.to_string(), "") }
        }
        Details::Quarantined { witness: current } | Details::BackupFailed { cause: current } => {
            texts("", or_empty(current), "")
        }
        Details::Member { replica_id: current, .. }
        | Details::BackupSucceeded { name: current } => texts("", current, ""),
        Details::CertificateExpiry { certificate, date, .. } => {
            texts("", &certificate.name(), or_empty(date))
        }
        Details::ReplicaProblem { label, text } | Details::ConnectorFailing { label, text } => {
            texts("", label, text)
        }
        Details::QuorumLost { reporter, is_cut_off } => {
            texts("", reporter, if *is_cut_off { CUT_OFF } else { "" })
        }
        Details::Acknowledged { problem, note } => texts(&kind_name(*problem), "", or_empty(note)),
        Details::Resolved { problem, closure, reason } => {
            texts(&kind_name(*problem), closure.map_or("", Closure::name), reason)
        }
        Details::Other(record) => record.as_ref().clone(),
    }
}

fn outage_record(outage: &Outage) -> FleetEvent {
    let previous = outage.previous.map_or("", Status::name);
    let record = FleetEvent {
        last_problem: or_empty(&outage.last_problem).to_owned(),
        is_intermittent: outage.is_intermittent,
        cause: outage.cause.into(),
        missed: outage.missed,
        unreachable: outage.unreachable_replicas.join(REPLICA_SEPARATOR),
        ..texts(previous, outage.stage.name(), or_empty(&outage.problem))
    };
    record.with_absence(outage.absence)
}

fn texts(previous: &str, current: &str, reason: &str) -> FleetEvent {
    FleetEvent {
        previous: previous.to_owned(),
        current: current.to_owned(),
        reason: reason.to_owned(),
        ..FleetEvent::default()
    }
}

#[expect(clippy::ref_option, reason = "spares each caller a conversion")]
fn or_empty(text: &Option<String>) -> &str {
    text.as_deref().unwrap_or_default()
}

fn on_or_off(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

fn status_named(name: &str) -> Option<Status> {
    Status::ALL.into_iter().find(|status| status.name() == name)
}
