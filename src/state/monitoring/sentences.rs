//! Sentences about events and states, for people.

use muster_log::{Downtime, DowntimeCause, FleetEvent, FleetEventKind as Kind};
use muster_types::component::Component;

use super::Evaluator;
use crate::fleet::Cluster;
use crate::fleet::health::status::Status;
use crate::level::Feature;
use crate::texts::format_seconds;
use crate::time::LogTime;
pub use muster_types::component::LOCKED_OUT;

/// The reason of a quorum alert whose sender cannot tell whether the other voters are down.
pub const CUT_OFF: &str = "cut off";

/// Replaces the state of a cluster that was not heard for a long time, most of which is excused.
pub const UNOBSERVED: &str = "UNOBSERVED";

/// Describes an event, such as `cluster pach-1 is LOST: 3 heartbeats are missing`.
#[expect(clippy::too_many_lines, reason = "one sentence for each kind of event")]
pub fn event_sentence(event: &FleetEvent) -> String {
    let FleetEvent { subject, previous, current, reason, count, incident, principal, .. } = event;
    let clusters = match (count, event.region.as_str()) {
        (0, _) => format!("cluster {subject}"),
        (1, "") => "1 more cluster".to_owned(),
        (count, "") => format!("{count} more clusters"),
        (count, region) => format!("{count} more clusters in region {region}"),
    };
    let are = if *count > 1 { "are" } else { "is" };
    let duration = format_seconds(event.duration().as_secs());
    let because = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let silent = silent_sender_note(event);
    let hint = match event.unreachable.as_str() {
        "" => silent,
        names => {
            format!("{silent}; it may use only the address of an unreachable replica ({names})")
        }
    };

    match event.kind() {
        Kind::Unspecified => "unknown event".to_owned(),
        Kind::ClusterRegistered => format!("{clusters} registered"),
        Kind::ClusterSilent => format!("{clusters} sent no heartbeat since the registration"),
        Kind::ClusterFirstHeartbeat => format!("{clusters} sent the first heartbeat"),
        Kind::ClusterLate if !reason.is_empty() => {
            format!("{clusters} {are} {current}: {}", problem_sentence(reason))
        }
        Kind::ClusterMissing | Kind::ClusterLost if !reason.is_empty() => {
            format!("{clusters} {are} {}", outage_sentence(reason))
        }
        Kind::ClusterDown => format!("{clusters} {are} {}", outage_sentence(reason)),
        Kind::ClusterLate => {
            format!("{clusters} {are} LATE: {}{hint}", missing(event.missed.max(1)))
        }
        Kind::ClusterMissing => {
            format!("{clusters} {are} MISSING: {}{hint}", missing(event.missed.max(2)))
        }
        Kind::ClusterLost => {
            format!("{clusters} {are} LOST: {}{hint}", missing(event.missed.max(3)))
        }
        Kind::ClusterUnobserved => format!(
            "{clusters} is unobserved: no heartbeat for {duration}, in which it may not have \
             reached Muster"
        ),
        Kind::ClusterRestarting => {
            format!("{clusters} sends heartbeats as if it restarts again and again")
        }
        Kind::ClusterRecovered if !event.duration().is_zero() => {
            format!("{clusters} {are} back after {duration}: {current}, was {previous}")
        }
        Kind::ClusterRecovered if previous.is_empty() => {
            format!("{clusters} sent heartbeats again")
        }
        Kind::ClusterRecovered => {
            format!("{clusters} sent a heartbeat: {current}, was {previous}")
        }
        Kind::ClusterFlappingStarted => format!("{clusters} changes its state often"),
        Kind::ClusterFlappingEnded => {
            format!("{clusters} does not change its state often any more")
        }
        Kind::ClusterVersionChanged if previous.is_empty() => format!("{clusters} changed version"),
        Kind::ClusterVersionChanged => {
            format!("{clusters} changed from version {previous} to {current}")
        }
        Kind::ClusterAuthChanged => format!("{clusters} turned auth {current}"),
        Kind::ClusterSecretRejected => {
            format!("a heartbeat for {clusters} had a wrong secret")
        }
        Kind::ClusterUnprotected => format!("{clusters} is unprotected{because}"),
        Kind::ClusterProbeWarning => format!("{clusters} has a warning{because}"),
        Kind::ClusterUpdated => format!("{clusters} updated{because}"),
        Kind::ClusterDeleted => format!("{clusters} deleted"),
        Kind::UnknownClusterHeartbeat => {
            format!(
                "{clusters} sent a heartbeat with an ID or secret that the restored group lacks"
            )
        }
        Kind::MaintenanceOverrun => {
            format!("{clusters} had a problem at the end of the maintenance")
        }
        Kind::QuotaNear => "80 % of the allowed number of clusters are registered".to_owned(),
        Kind::MaintenanceStarted => {
            format!(
                "{} of {} started for {duration}{because}",
                maintenance(subject),
                all_if_empty(current)
            )
        }
        Kind::MaintenanceEnded => {
            format!("{} of {} ended", maintenance(subject), all_if_empty(previous))
        }
        Kind::RegionDisrupted => {
            let common = common_problem(reason);
            format!("most clusters {} have problems: {}{common}", in_region(subject), share(event))
        }
        Kind::RegionRecovered => format!(
            "the disruption of the clusters {} is over; still with problems: {count}",
            in_region(subject)
        ),
        Kind::FleetDisrupted if !reason.is_empty() => format!(
            "most clusters of the fleet have problems: {}{}",
            share(event),
            common_problem(reason)
        ),
        Kind::FleetDisrupted => format!(
            "most clusters of the fleet have problems: {}; check the network to Muster",
            share(event)
        ),
        Kind::FleetRecovered => {
            format!("the disruption of the fleet is over; clusters still with problems: {count}")
        }
        Kind::LeaderChanged => format!("new leader, heartbeats were delayed for up to {duration}"),
        Kind::ServerUnavailable if !reason.is_empty() => format!(
            "an outage of {duration} was declared for {}: heartbeats in this time are excused",
            if subject.is_empty() {
                "all clusters".to_owned()
            } else {
                format!("region {subject}")
            }
        ),
        Kind::ServerUnavailable => {
            format!("Muster was unavailable for {duration}: heartbeats in this time are excused")
        }
        Kind::LicenseExpiring => {
            let at = if reason.is_empty() { String::new() } else { format!(", at {reason}") };
            format!("the license ends in less than {current} days{at}: renew it")
        }
        Kind::LicenseExpired if reason.is_empty() => "the license has ended: renew it".to_owned(),
        Kind::LicenseExpired => format!("the license has ended, at {reason}: renew it"),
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
        Kind::RestoreQuarantined if !current.is_empty() => format!(
            "Muster's volumes have gone back in time, as {current} shows, so later locks and \
             changes are lost: follow the runbook \"Restored volumes\""
        ),
        Kind::RestoreQuarantined => {
            "the group was restored: muster restore status lists what is left to do".to_owned()
        }
        Kind::RestoreConfirmed => "restore confirmed".to_owned(),
        Kind::PolicyChanged => format!("policy {subject} changed"),
        Kind::PolicyRemoved => format!("policy {subject} removed"),
        Kind::UserLocked => format!("{subject} locked"),
        Kind::UserUnlocked => format!("{subject} unlocked"),
        Kind::BackupSucceeded => format!("replica {subject} wrote the backup {current}"),
        Kind::BackupFailed if current.is_empty() => {
            format!("replica {subject} cannot write a backup: see its log")
        }
        Kind::BackupFailed => format!("replica {subject} cannot write a backup: {current}"),
        Kind::CertificateExpiring | Kind::CertificateExpired => certificate_sentence(event),
        Kind::AuditSinkFailed => format!("replica {subject} cannot write its audit file"),
        Kind::ReceiverFailing => format!("receiver {subject} misses notifications{because}"),
        Kind::ReplicaProblem if subject.is_empty() => reason.clone(),
        Kind::ReplicaProblem => format!("replica {subject}{because}"),
        Kind::ConnectorFailing => format!("nobody can sign in through the connector {subject}"),
        Kind::QuorumLost if event.reason == CUT_OFF => format!(
            "replica {current} gets no response from the other voters, which may still be serving"
        ),
        Kind::QuorumLost => format!(
            "replica {current} finds no majority of the voters, so logins, heartbeats and alerts \
             have stopped"
        ),
        Kind::QuorumRestored => {
            format!("Muster has a majority of its voters again after {duration}")
        }
        Kind::IncidentAcknowledged => {
            let by = if principal.is_empty() { String::new() } else { format!(" by {principal}") };
            format!("incident {incident} ({}) was acknowledged{by}{because}", topic(event))
        }
        Kind::IncidentResolved => {
            let ends = if current.is_empty() { "is resolved" } else { "ends without a recovery" };
            format!("incident {incident} ({}) {ends} after {duration}{because}", topic(event))
        }
    }
}

fn certificate_sentence(event: &FleetEvent) -> String {
    let FleetEvent { subject, current, reason: date, .. } = event;
    let certificate = if subject.is_empty() {
        format!("the certificate of {current}")
    } else {
        format!("{current} of replica {subject}")
    };

    if date.is_empty() {
        format!("{certificate} expires soon or has expired: renew it")
    } else if event.kind() == Kind::CertificateExpired {
        format!("{certificate} has expired, at {date}: renew it now")
    } else {
        format!("{certificate} expires soon, at {date}: renew it")
    }
}

/// Follows the statement that heartbeats are missing.
pub fn silent_sender_note(event: &FleetEvent) -> String {
    let note = match event.cause() {
        DowntimeCause::ManagingAgentSilent => {
            "; its agent is silent, so the cluster may be down, and locks and policies do not arrive"
        }
        DowntimeCause::AgentSilent => "; its agent is silent, so the cluster may be down",
        DowntimeCause::Unspecified
        | DowntimeCause::Problem
        | DowntimeCause::PachdSilent
        | DowntimeCause::Excused
        | DowntimeCause::NotStarted => "",
    };
    if event.last_problem.is_empty() {
        return note.to_owned();
    }
    format!("{note}; its last reported problem was: {}", event.last_problem)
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

/// The type of the problem and its subject, in an event that any incident can have.
fn topic(event: &FleetEvent) -> String {
    format!("{} {}", event.previous, event.subject).trim_end().to_owned()
}

/// The clusters with problems when a disruption began. `current` may be the number of all.
fn share(FleetEvent { count, current, .. }: &FleetEvent) -> String {
    if current.is_empty() { count.to_string() } else { format!("{count} of {current} at first") }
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
    let unheard = format_seconds(unheard.as_secs());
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

/// Such as `down: database; the agent runs, but reports: ERROR`.
fn outage_sentence(problem: &str) -> String {
    let title = Component::of_problem(problem).map_or("down", Component::title);
    format!("{title}; {}", problem_sentence(problem))
}

/// Follows the number of clusters in a disruption.
fn common_problem(problem: &str) -> String {
    if problem.is_empty() {
        return String::new();
    }
    format!("; the most common report is: {problem}")
}

fn problem_sentence(problem: &str) -> String {
    if problem == LOCKED_OUT {
        return problem.to_owned();
    }
    format!("the agent runs, but reports: {problem}")
}

fn in_region(region: &str) -> String {
    if region.is_empty() { "without a region".to_owned() } else { format!("in region {region}") }
}

/// A maintenance by ID may have no name.
fn maintenance(name: &str) -> String {
    if name.is_empty() { "maintenance".to_owned() } else { format!("maintenance {name}") }
}

fn all_if_empty(selector: &str) -> &str {
    if selector.is_empty() { "all clusters" } else { selector }
}
