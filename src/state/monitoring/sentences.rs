//! Sentences about events and states, for people. They call a cluster up, down or unknown. States
//! such as LOST appear only in fields for programs.

use muster_log::{Downtime, DowntimeCause, FleetEventKind as Kind, Severity};
use muster_text::format_seconds;
use muster_types::component::Component;
use std::time::Duration;

use super::Evaluator;
use crate::events::{Certificate, Details, Event, Outage, OutageStage, kind_words};
use crate::fleet::Cluster;
use crate::fleet::health::status::Status;
use crate::level::Feature;
use crate::time::{DurationExt as _, LogTime};
pub use muster_types::component::LOCKED_OUT;

pub fn quota_sentence(clusters: u64, limit: u64) -> String {
    format!("the number of clusters is {clusters}, and the limit is {limit}")
}

/// Describes an event, such as `cluster pach-1 is unknown: three heartbeats are missing`.
pub fn event_sentence(event: &Event) -> String {
    let subject = &event.subject;
    let cluster = format!("cluster {subject}");
    let duration = whole_seconds(event.duration);

    match &event.details {
        Details::Plain(Kind::RegionDisconnected) if event.severity == Severity::Warning => format!(
            "no replica in region {subject} responds to the leader; this pages if its clusters stay unheard"
        ),
        Details::Plain(Kind::LeaderChanged) if event.duration.as_secs() == 0 => {
            "new leader, heartbeats were delayed for less than a second".to_owned()
        }
        Details::Plain(kind) | Details::Member { kind, .. } => {
            plain_sentence(*kind, &cluster, subject, &duration)
        }
        Details::Other(record) => plain_sentence(record.kind(), &cluster, subject, &duration),
        Details::Counted { kind, clusters } => counted_sentence(*kind, *clusters, &event.region),
        Details::Outage(outage) => {
            let absence = whole_seconds(outage.absence_or(event.duration));
            outage_sentence(outage, &cluster, "is", &absence)
        }
        Details::Recovered { .. } if event.duration.is_zero() => format!("{cluster} is up again"),
        Details::Recovered { .. } => format!("{cluster} is back after {duration}: it is up again"),
        Details::VersionChanged { from, .. } if from.is_empty() => {
            format!("{cluster} changed version")
        }
        Details::VersionChanged { from, to } => {
            format!("{cluster} changed from version {from} to {to}")
        }
        Details::AuthChanged { is_on: true } => format!("{cluster} turned auth on"),
        Details::AuthChanged { is_on: false } => format!("{cluster} turned auth off"),
        Details::Updated { change } => format!("{cluster} updated{}", after(": ", change)),
        Details::Unprotected { reason, .. } => {
            format!("{cluster} is unprotected{}", after(": ", reason))
        }
        Details::ProbeWarning { warning } => {
            format!("{cluster} has a warning{}", after(": ", warning))
        }
        Details::SilenceStarted { target, reason } => {
            format!("{} started {}{}", silence(subject, target), length(event), after(": ", reason))
        }
        Details::SilenceEnded { target } => format!("{} ended", silence(subject, target)),
        Details::Disruption { kind, troubled, total, problem } => {
            disruption_sentence(*kind, subject, *troubled, *total, problem)
        }
        Details::Unavailable { is_declared: true } => declared_outage_sentence(subject, &duration),
        Details::Unavailable { is_declared: false } => {
            format!("Muster was unavailable for {duration}: heartbeats in this time are excused")
        }
        Details::LicenseEnding { days_left: 0, end } => {
            format!("the license has ended{}: renew it", after(", at ", end))
        }
        Details::LicenseEnding { days_left, end } => {
            format!(
                "the license ends in less than {days_left} days{}: renew it",
                after(", at ", end)
            )
        }
        Details::QuotaNear { clusters: Some(clusters), limit } => quota_sentence(*clusters, *limit),
        Details::QuotaNear { clusters: None, limit } => {
            format!("the number of clusters has reached at least 80 % of the limit of {limit}")
        }
        Details::Quarantined { witness: Some(witness) } => format!(
            "Muster's volumes have gone back in time, as {witness} shows, so later locks and \
             changes are lost: follow the runbook \"Restored volumes\""
        ),
        Details::Quarantined { witness: None } => {
            "the group was restored: muster restore status lists what is left to do".to_owned()
        }
        Details::BackupSucceeded { name } => format!("replica {subject} wrote the backup {name}"),
        Details::BackupFailed { cause } => {
            let cause = cause.as_deref().unwrap_or("see its log");
            format!("replica {subject} cannot write a backup: {cause}")
        }
        Details::CertificateExpiry { certificate, has_expired, date } => {
            certificate_sentence(certificate, *has_expired, date.as_deref())
        }
        Details::ReceiverFailing { error } => {
            format!("receiver {subject} misses notifications{}", after(": ", error))
        }
        Details::ReplicaProblem { text, .. } if subject.is_empty() => text.clone(),
        Details::ReplicaProblem { text, .. } => format!("replica {subject}: {text}"),
        Details::ConnectorFailing { .. } => {
            format!("nobody can sign in through the connector {subject}")
        }
        Details::QuorumLost { reporter, is_cut_off: true } => format!(
            "replica {reporter} gets no response from the other voters, which may still be serving"
        ),
        Details::QuorumLost { reporter, is_cut_off: false } => format!(
            "replica {reporter} finds no majority of the voters, so logins, heartbeats and alerts \
             have stopped"
        ),
        Details::Acknowledged { problem, .. } | Details::Resolved { problem, .. } => {
            if OutageStage::of_kind(*problem).is_some() {
                return update_sentence(event, &cluster);
            }
            update_sentence(event, format!("{} {subject}", kind_words(*problem)).trim_end())
        }
    }
}

fn declared_outage_sentence(region: &str, duration: &str) -> String {
    let scope = if region.is_empty() { "all clusters" } else { &format!("region {region}") };
    format!("an outage of {duration} was declared for {scope}: heartbeats in this time are excused")
}

/// Describes an acknowledgement or a general end. `topic` says what the incident is about.
pub fn update_sentence(event: &Event, topic: &str) -> String {
    let incident = format!("incident {} ({topic})", event.incident.unwrap_or(0));
    match &event.details {
        Details::Acknowledged { note, .. } => {
            format!(
                "{incident} was acknowledged{}{}",
                after(" by ", &event.principal),
                after(": ", note)
            )
        }
        Details::Resolved { closure, reason, .. } => {
            let ends = if closure.is_none() { "is resolved" } else { "ends without a recovery" };
            format!("{incident} {ends} after {}: {reason}", whole_seconds(event.duration))
        }
        _ => event_sentence(event),
    }
}

/// The kinds whose sentences need no details. `clusters` names one cluster, or counts several.
fn plain_sentence(kind: Kind, clusters: &str, subject: &str, duration: &str) -> String {
    match kind {
        Kind::ClusterRegistered => format!("{clusters} registered"),
        Kind::ClusterFirstHeartbeat => format!("{clusters} sent the first heartbeat"),
        Kind::ClusterRestarting => {
            format!("{clusters} sends heartbeats as if it restarts again and again")
        }
        Kind::ClusterRecovered => format!("{clusters} sent heartbeats again"),
        Kind::ClusterFlappingStarted => format!("{clusters} changes its state often"),
        Kind::ClusterFlappingEnded => {
            format!("{clusters} does not change its state often any more")
        }
        Kind::ClusterVersionChanged => format!("{clusters} changed version"),
        Kind::ClusterAuthChanged => format!("{clusters} turned auth on or off"),
        Kind::ClusterSecretRejected => format!("a heartbeat for {clusters} had a wrong secret"),
        Kind::ClusterUpdated => format!("{clusters} updated"),
        Kind::ClusterDeleted => format!("{clusters} deleted"),
        Kind::UnknownClusterHeartbeat => {
            format!(
                "{clusters} sent a heartbeat with an ID or secret that the restored group lacks"
            )
        }
        Kind::MaintenanceOverrun => {
            format!("{clusters} had a problem at the end of a silence")
        }
        Kind::LeaderChanged => format!("new leader, heartbeats were delayed for up to {duration}"),
        Kind::MemberJoined => format!("replica {subject} joined the group"),
        Kind::MemberPromoted => format!("replica {subject} votes"),
        Kind::MemberRemoved => format!("replica {subject} was removed from the group"),
        Kind::MemberUnreachable => format!("replica {subject} does not respond to the leader"),
        Kind::MemberReachable => format!("replica {subject} responds to the leader again"),
        Kind::RegionDisconnected => format!(
            "no replica in region {subject} responds to the leader: heartbeats of its clusters are \
             excused until one arrives"
        ),
        Kind::RegionReconnected => format!("region {subject} is connected again after {duration}"),
        Kind::ServerUnregistered => {
            "Muster lacks its own registration, so it refuses all users except administrators"
                .to_owned()
        }
        Kind::LicenseChanged => "license changed".to_owned(),
        Kind::RestoreConfirmed => "restore confirmed".to_owned(),
        Kind::PolicyChanged => format!("policy {subject} changed"),
        Kind::PolicyRemoved => format!("policy {subject} removed"),
        Kind::UserLocked => format!("{subject} locked"),
        Kind::UserUnlocked => format!("{subject} unlocked"),
        Kind::AuditSinkFailed => format!("replica {subject} cannot write its audit file"),
        Kind::QuorumRestored => {
            format!("Muster had no majority of its voters for {duration}, and has one again")
        }
        _ => "unknown event".to_owned(),
    }
}

fn counted_sentence(kind: Kind, count: u64, region: &str) -> String {
    let clusters = match (count, region) {
        (1, "") => "1 more cluster".to_owned(),
        (_, "") => format!("{count} more clusters"),
        _ => format!("{count} more clusters in region {region}"),
    };
    let verb = if count > 1 { "are" } else { "is" };
    match OutageStage::of_kind(kind) {
        Some(stage) => outage_sentence(&Outage::at(stage), &clusters, verb, ""),
        None => plain_sentence(kind, &clusters, "", ""),
    }
}

fn outage_sentence(outage: &Outage, clusters: &str, is: &str, duration: &str) -> String {
    let is = if outage.is_intermittent { &format!("{is} intermittently") } else { is };
    let least_missed = match (outage.stage, &outage.problem) {
        (OutageStage::NeverHeard, _) => {
            return format!("{clusters} sent no heartbeat since the registration");
        }
        (OutageStage::Unobserved, _) => {
            return format!(
                "{clusters} {is} unknown: no heartbeat for {duration}, in which it may not have \
                 reached Muster"
            );
        }
        (_, Some(problem)) => {
            let title = Component::of_problem(problem).map_or("down", Component::title);
            return format!("{clusters} {is} {title}; {}", problem_sentence(problem));
        }
        (OutageStage::Down, None) => return format!("{clusters} {is} down"),
        (OutageStage::Late, None) => 1,
        (OutageStage::Missing, None) => 2,
        (OutageStage::Lost, None) => 3,
    };

    let reason = if outage.is_intermittent {
        "it keeps falling silent, and these times have added up".to_owned()
    } else {
        missing(outage.missed.max(least_missed))
    };
    let sentence = format!("{clusters} {is} unknown: {reason}{}", silent_sender_note(outage));
    if outage.unreachable_replicas.is_empty() {
        return sentence;
    }
    let names = outage.unreachable_replicas.join(", ");
    format!("{sentence}; it may use only the address of an unreachable replica ({names})")
}

#[expect(clippy::ref_option, reason = "the field is passed on as it is")]
fn disruption_sentence(
    kind: Kind,
    region: &str,
    troubled: u64,
    total: Option<u64>,
    problem: &Option<String>,
) -> String {
    let share = match total {
        Some(total) => format!("{troubled} of {total} at first"),
        None => troubled.to_string(),
    };
    let report = after("; the most common report is: ", problem);
    let in_region =
        if region.is_empty() { "without a region" } else { &format!("in region {region}") };

    match kind {
        Kind::RegionDisrupted => {
            format!("most clusters {in_region} have problems: {share}{report}")
        }
        Kind::RegionRecovered => format!(
            "the disruption of the clusters {in_region} is over; still with problems: {troubled}"
        ),
        Kind::FleetDisrupted if problem.is_none() => {
            format!(
                "most clusters of the fleet have problems: {share}; check the network to Muster"
            )
        }
        Kind::FleetDisrupted => {
            format!("most clusters of the fleet have problems: {share}{report}")
        }
        _ => {
            format!("the disruption of the fleet is over; clusters still with problems: {troubled}")
        }
    }
}

fn certificate_sentence(
    certificate: &Certificate,
    has_expired: bool,
    date: Option<&str>,
) -> String {
    let certificate = match certificate {
        Certificate::OfReplica { replica, name } => format!("{name} of replica {replica}"),
        other => format!("the certificate of {}", other.name()),
    };
    match date {
        None => format!("{certificate} expires soon or has expired: renew it"),
        Some(date) if has_expired => format!("{certificate} has expired, at {date}: renew it now"),
        Some(date) => format!("{certificate} expires soon, at {date}: renew it"),
    }
}

/// Follows the statement that heartbeats are missing.
pub fn silent_sender_note(outage: &Outage) -> String {
    let note = match outage.cause {
        DowntimeCause::ManagingAgentSilent => {
            "; its agent is silent, so the cluster may be down, and locks and policies do not arrive"
        }
        DowntimeCause::AgentSilent => "; its agent is silent, so the cluster may be down",
        _ => "",
    };
    format!("{note}{}", after("; its last reported problem was: ", &outage.last_problem))
}

/// Empty if the cause was not recorded.
pub fn downtime_cause(downtime: &Downtime) -> &str {
    match downtime.cause() {
        DowntimeCause::Unspecified | DowntimeCause::Problem => &downtime.problem,
        DowntimeCause::PachdSilent => "pachd sent no heartbeats",
        DowntimeCause::AgentSilent | DowntimeCause::ManagingAgentSilent => {
            "the agent sent no heartbeats, so it is unknown whether pachd worked"
        }
        DowntimeCause::Excused => "Muster could not receive heartbeats",
        DowntimeCause::NotStarted => "the cluster had not sent its first heartbeat",
    }
}

/// The length of a silence that starts.
fn length(event: &Event) -> String {
    if event.duration.is_zero() {
        return "without an end".to_owned();
    }
    // Its end was computed a moment before it started.
    format!("for {}", format_seconds(event.duration.started_seconds()))
}

fn whole_seconds(duration: Duration) -> String {
    format_seconds(duration.as_secs())
}

fn missing(heartbeats: u64) -> String {
    match heartbeats {
        1 => "one heartbeat is missing".to_owned(),
        2 => "two heartbeats are missing".to_owned(),
        3 => "three heartbeats are missing".to_owned(),
        _ => format!("{heartbeats} heartbeats are missing"),
    }
}

/// Why a cluster has its state.
pub fn state_sentence(
    evaluator: Evaluator<'_>,
    cluster: &Cluster,
    missed: u64,
    now: LogTime,
) -> String {
    let absence = evaluator.absence(cluster);
    let unheard = now - evaluator.last_heartbeat(cluster);
    let is_overdue = unheard > absence.interval.saturating_add(absence.slack());
    let unheard = whole_seconds(unheard);
    if evaluator.has_current_problem(cluster, now) {
        return problem_sentence(cluster.problem());
    }

    match cluster.health.status {
        Status::Pending => "no heartbeat since the registration".to_owned(),
        _ if cluster.health.is_unobserved() => {
            format!(
                "unobserved: no heartbeat for {unheard}, in which it may not have reached Muster"
            )
        }
        Status::Healthy if is_overdue && evaluator.entry.has(Feature::FleetMonitoring) => {
            let excuse = if missed == 0 { ", which an outage of Muster excuses" } else { "" };
            format!("no heartbeat for {unheard}{excuse}")
        }
        Status::Healthy if cluster.health.restarting => {
            "sends heartbeats as if it restarts again and again".to_owned()
        }
        Status::Healthy | Status::Recovering if cluster.health.has_confirmed_outage() => {
            "works again; its incident stays open until it is stable".to_owned()
        }
        Status::Healthy => "heartbeats arrive in time".to_owned(),
        Status::Recovering => "sends heartbeats again".to_owned(),
        Status::Late | Status::Missing | Status::Lost if missed == 1 => {
            "1 heartbeat is missing".to_owned()
        }
        Status::Late | Status::Missing | Status::Lost => {
            format!("{missed} heartbeats are missing")
        }
    }
}

fn problem_sentence(problem: &str) -> String {
    if problem == LOCKED_OUT {
        return problem.to_owned();
    }
    format!("the agent runs, but reports: {problem}")
}

/// A silence by ID may have no name.
#[expect(clippy::ref_option, reason = "the field is passed on as it is")]
fn silence(name: &str, target: &Option<String>) -> String {
    let target = target.as_deref().unwrap_or("all clusters");
    let name = if name.is_empty() { String::new() } else { format!(" {name}") };
    format!("silence{name} of {target}")
}

/// An optional part of a sentence, after its `separator`.
#[expect(clippy::ref_option, reason = "spares each caller a conversion")]
fn after(separator: &str, part: &Option<String>) -> String {
    part.as_ref().map_or(String::new(), |part| format!("{separator}{part}"))
}
