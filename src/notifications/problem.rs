//! The name of each problem, and what an operator should do about it.

use muster_log::{DowntimeCause, FleetEventKind as Kind};
use muster_replica::health::{ProblemKind, RecordedProblem};
use muster_state::events::Outage;
use muster_state::events::{Certificate, Details, Event, OutageStage};
use muster_state::fleet::count_licensed_clusters;
use muster_state::fleet::health::conditions;
use muster_state::incidents::Incident;
use muster_state::monitoring::sentences::{self, event_sentence, silent_sender_note};
use muster_state::{LogTime, State};
use muster_text::format_seconds;
use muster_types::component::Component;

use crate::runbook::Runbook;
use crate::summary::Summary;

#[derive(Clone, Copy, Debug)]
pub struct ProblemDescription {
    /// The name of its alert, and of its section in the runbooks.
    pub alert: &'static str,
    /// The short name in headings, such as `unknown`.
    pub title: &'static str,
    /// What to do. The text is fixed, so it contains no input of users.
    pub advice: &'static str,
    /// The procedure for the cause if that is known, and otherwise the section of the alert.
    pub runbook: Runbook,
}

const CHECK_CLUSTER: &str = "Check that pachd runs in the cluster and that it reaches Muster.";
const CHECK_PACHD: &str = "The agent reaches Muster, but the cluster is down. Check the component that the agent \
     reports as failing.";
const CHECK_AGENT: &str = "The cluster may be down. Check that its nodes, pachd and the agent are running, \
    and that the agent reaches Muster.";
const REGISTER_AGAIN: &str =
    "Run muster restore status, which prints how to register the cluster again.";
const REPAIR_CLIENT: &str = "Give the agent a new enrollment token, which repairs the OIDC client of \
     the cluster. If you have enrolled the cluster by hand, repeat that.";
const RESUME: &str = "Resume the cluster with pachctl enterprise unpause. If the pause is planned, \
    cover it with muster silence create.";
const FETCH_LICENSE: &str = "Check the license with muster license describe. If it is valid, make pachd \
    fetch it with pachctl enterprise heartbeat.";
const CHECK_COMMON_CAUSE: &str = "The clusters reach Muster, but report a failure. Repair what they have \
    in common, such as their issuer, its certificate or their storage.";
const REPLACE_CONNECTOR_CERTIFICATE: &str = "Renew the certificate of the identity provider or of \
    the connector, and set it with muster connector update.";
const RENEW_CERTIFICATE: &str = "Renew the certificate with muster tls renew, and install the new files. The replica reloads it.";
const RENEW_ALL: &str = "Renew the certificates with muster tls renew, and install the new files. muster status lists them.";
const RENEW_PUBLIC_CERTIFICATE: &str = "Install a new certificate where TLS is terminated, such as at the \
    proxy or the load balancer. If muster init has issued it, get it with muster tls renew.";
const REPLACE_CA: &str = "A CA cannot be renewed. Create a new one with muster tls init, and let all \
    replicas and clients trust it before you switch.";
const RENEW_LICENSE: &str = "Activate a new license with muster license activate.";
const CHECK_NETWORK: &str =
    "Check the network between these clusters and Muster, and its load balancer.";

const CLUSTER_IS_DOWN: Runbook = Runbook("A cluster is down");
const AGENT_IS_SILENT: Runbook = Runbook("An agent is silent");
const PACHD_IS_SILENT: Runbook = Runbook("A cluster without an agent is silent");
const CERTIFICATE_RENEWAL: Runbook = Runbook("Certificate renewal");
const CA_REPLACEMENT: Runbook = Runbook("Replace the CA");
const RESTORED_VOLUMES: Runbook = Runbook("Restored volumes");

/// The columns are the event kind, and the alert, title and advice of its [`ProblemDescription`].
#[rustfmt::skip]
const PROBLEMS: [(Kind, &str, &str, &str); 27] = [
    (Kind::ClusterDown, "MusterClusterDown", "down", CHECK_PACHD),
    (Kind::ClusterMissing, "MusterClusterUnknown", "unknown", CHECK_CLUSTER),
    (Kind::ClusterLost, "MusterClusterUnknown", "unknown", CHECK_CLUSTER),
    (Kind::ClusterSilent, "MusterClusterUnknown", "unknown", "Finish the installation of the cluster, or delete its registration."),
    (Kind::ClusterUnobserved, "MusterClusterUnknown", "unknown", "Check the cluster directly, and repair the Muster replicas that it connects to."),
    (Kind::ClusterFlappingStarted, "MusterClusterFlapping", "flapping", "Read the causes in the events of the cluster. If it was only silent, check its network and its expected interval."),
    (Kind::ClusterRestarting, "MusterClusterRestarting", "restarting", "Read the log of pachd. If pachd is not restarting repeatedly, set the expected heartbeat \
         interval with muster cluster update --interval."),
    (Kind::ClusterSecretRejected, "MusterClusterRejected", "wrong secret", "Run muster restore status, which prints the repair. If it lists nothing, find the other sender that uses this ID."),
    (Kind::ClusterUnprotected, "MusterClusterUnprotected", "unprotected", "Run muster cluster describe, and fix the condition that it shows as failed."),
    (Kind::ClusterProbeWarning, "MusterClusterProbeWarning", "probe warning", "Read the warning. Renew the certificate of the cluster or repair its proxy, or give the agent a valid token."),
    (Kind::RegionDisrupted, "MusterRegionDisrupted", "region disrupted", CHECK_NETWORK),
    (Kind::FleetDisrupted, "MusterFleetDisrupted", "fleet disrupted", CHECK_NETWORK),
    (Kind::RegionDisconnected, "MusterRegionDisconnected", "region disconnected", "Check the replicas of the region, and the network between the regions."),
    (Kind::MemberUnreachable, "MusterReplicaUnreachable", "replica unreachable", "Start the replica, or repair the network to its peer address if it is running. If its host is lost, replace it before another one fails."),
    (Kind::QuorumLost, "MusterQuorumLost", "quorum lost", "Start the missing replicas, or repair the network between them. muster status shows which respond."),
    (Kind::ReplicaProblem, "MusterReplicaProblem", "replica problem", "Follow the advice in the problem description, then check muster replica list."),
    (Kind::ConnectorFailing, "MusterConnectorFailing", "connector failing", "Read the error in muster connector list, and repair the connector or its identity \
         provider. If it has followDirectory set, users removed from LDAP keep their access until \
         it is repaired."),
    (Kind::LicenseExpiring, "MusterLicenseExpiring", "license expiring", RENEW_LICENSE),
    (Kind::LicenseExpired, "MusterLicenseExpired", "license expired", RENEW_LICENSE),
    (Kind::ServerUnregistered, "MusterUnregistered", "not registered", "Activate the license again with muster license activate."),
    (Kind::QuotaNear, "MusterQuotaNear", "quota near", "Delete unused registrations, or activate a license for more clusters."),
    (Kind::CertificateExpiring, "MusterCertificateExpiring", "certificate expiring", RENEW_CERTIFICATE),
    (Kind::CertificateExpired, "MusterCertificateExpired", "certificate expired", RENEW_CERTIFICATE),
    (Kind::BackupFailed, "MusterBackupFailing", "backup failing", "Read the log of the leader, and check the destination of the backups."),
    (Kind::AuditSinkFailed, "MusterAuditLag", "audit file failing", "Read the log of the replica, and check the disk of its audit file."),
    (Kind::RestoreQuarantined, "MusterRestoreQuarantine", "restore not confirmed", "Run muster restore status, which lists the steps that are left."),
    (Kind::ReceiverFailing, "MusterNotificationsFailing", "receiver failing", "Run muster receiver list to see the error, fix its cause, then run muster \
         receiver retry."),
];

impl ProblemDescription {
    /// The problem of an opening or escalation of this kind.
    pub fn of(kind: Kind) -> ProblemDescription {
        let known = PROBLEMS.into_iter().find(|(known_kind, ..)| *known_kind == kind);
        let (_, alert, title, advice) = known.unwrap_or((kind, "MusterIncident", "problem", ""));
        let runbook = Runbook(if known.is_some() { alert } else { "Alerts" });
        ProblemDescription { alert, title, advice, runbook }
    }

    /// As [`ProblemDescription::of`], with the alert, the title and the advice for the component that has failed.
    pub fn of_event(event: &Event) -> ProblemDescription {
        match failed_component(event) {
            Some(component) => ProblemDescription::of_component(component),
            None => ProblemDescription::of(event.kind()),
        }
    }

    /// The problem of a cluster whose heartbeats are missing.
    pub fn of_absence(has_agent: bool) -> ProblemDescription {
        let (advice, runbook) = if has_agent {
            (CHECK_AGENT, AGENT_IS_SILENT)
        } else {
            (CHECK_CLUSTER, PACHD_IS_SILENT)
        };
        ProblemDescription { advice, runbook, ..ProblemDescription::of(Kind::ClusterMissing) }
    }

    /// The problem of a cluster that is down.
    pub fn of_component(component: Component) -> ProblemDescription {
        let problem = ProblemDescription::of(Kind::ClusterDown);

        let advice = match component {
            Component::Registration => REGISTER_AGAIN,
            Component::Paused => RESUME,
            Component::License => FETCH_LICENSE,
            Component::OidcClient => REPAIR_CLIENT,
            Component::Pachd => "Check that pachd is running, and read its log.",
            Component::Database => "Check the cluster's database, and that pachd reaches it.",
            Component::ObjectStore => {
                "Check the cluster's object store, and pachd's credentials for it."
            }
            Component::ObjectStoreOrDatabase => {
                "Check the cluster's object store and its database."
            }
            Component::Etcd => "Check the cluster's etcd, and that pachd reaches it.",
            Component::Issuer => "Check that pachd reaches its issuer, and trusts its certificate.",
            Component::EtcdOrIssuer => {
                "Check the cluster's etcd, and that pachd reaches its issuer."
            }
            Component::Certificate => "Renew the certificate at the cluster's URL.",
        };
        let runbook = if component == Component::Registration {
            ProblemDescription::of(Kind::ClusterSecretRejected).runbook
        } else {
            CLUSTER_IS_DOWN
        };
        ProblemDescription { title: component.title(), advice, runbook, ..problem }
    }

    pub fn all() -> impl Iterator<Item = ProblemDescription> {
        PROBLEMS.into_iter().map(|(kind, ..)| ProblemDescription::of(kind))
    }

    /// The current problem of an incident, with the advice for its cause if that is known.
    pub fn of_incident(incident: &Incident) -> ProblemDescription {
        let event = incident.current_problem();
        // The alert changes only when receivers are notified.
        let alert = ProblemDescription::of_event(incident.problem()).alert;
        let problem = ProblemDescription { alert, ..ProblemDescription::of_event(event) };
        let with = |advice, runbook| ProblemDescription { advice, runbook, ..problem };

        match &event.details {
            Details::ReplicaProblem { .. } => match RecordedProblem::of(incident) {
                Some(it) => with(it.kind.wording().remedy, Runbook(it.kind.wording().runbook)),
                None => problem,
            },
            Details::QuorumLost { is_cut_off: true, .. } => {
                with(ProblemKind::CutOff.wording().remedy, problem.runbook)
            }
            Details::CertificateExpiry { certificate, .. } => match certificate {
                _ if certificate.is_ca() => with(REPLACE_CA, CA_REPLACEMENT),
                Certificate::OfReplica { .. } => with(RENEW_CERTIFICATE, CERTIFICATE_RENEWAL),
                Certificate::Installation => with(RENEW_ALL, CERTIFICATE_RENEWAL),
                Certificate::PublicAddress => with(RENEW_PUBLIC_CERTIFICATE, problem.runbook),
                Certificate::Connector(_) => with(REPLACE_CONNECTOR_CERTIFICATE, problem.runbook),
            },
            Details::Unprotected { condition, .. } => {
                with(conditions::remedy(*condition).unwrap_or(problem.advice), problem.runbook)
            }
            Details::Outage(outage) if outage.is_absence() => match outage.cause {
                DowntimeCause::AgentSilent | DowntimeCause::ManagingAgentSilent => {
                    with(CHECK_AGENT, AGENT_IS_SILENT)
                }
                DowntimeCause::PachdSilent => with(CHECK_CLUSTER, PACHD_IS_SILENT),
                _ => problem,
            },
            Details::Disruption { problem: Some(report), .. } => {
                match Component::of_problem(report) {
                    Some(Component::Pachd) | None => with(CHECK_COMMON_CAUSE, CLUSTER_IS_DOWN),
                    Some(other) => {
                        with(ProblemDescription::of_component(other).advice, CLUSTER_IS_DOWN)
                    }
                }
            }
            Details::Quarantined { witness: Some(_) } => with(problem.advice, RESTORED_VOLUMES),
            _ => problem,
        }
    }

    /// The advice and the name of the runbook, for a reader who may get no link.
    pub fn advice_with_runbook(&self) -> String {
        format!("{} Runbook: \"{}\".", self.advice, self.runbook.title())
    }

    /// Whether the incident is only open because its cluster, replica or region is not stable yet.
    pub fn works_again(incident: &Incident, state: &State) -> bool {
        cluster_works_again(incident) || state.monitoring().responds_again(incident)
    }

    /// Describes the current problem of an incident.
    pub fn current_sentence(incident: &Incident, state: &State, now: LogTime) -> String {
        if state.monitoring().responds_again(incident) {
            return "the leader gets responses again, and the incident stays open until the link is \
                    stable"
                .to_owned();
        }
        // The figures of the event are those at the opening.
        if incident.is_open() && incident.current_problem().kind() == Kind::QuotaNear {
            let clusters = count_licensed_clusters(state.fleet(), state.enterprise());
            return sentences::quota_sentence(clusters, state.cluster_limit());
        }
        ProblemDescription::sentence(incident, incident.current_problem(), now)
    }

    /// Describes a `problem` of this incident. If a cluster is still silent, the sentence counts
    /// the silence until `now`, not until the event.
    pub fn sentence(incident: &Incident, problem: &Event, now: LogTime) -> String {
        let cluster = &problem.subject;
        if cluster_works_again(incident) {
            let last = problem.details.reported_problem().unwrap_or("no heartbeats");
            return format!(
                "cluster {cluster} works again, and the incident stays open until it is stable; the \
                 last problem was: {last}"
            );
        }

        // Heartbeats may have arrived since the incident opened.
        let absence = now - incident.last_seen.max(problem.silent_since()).unwrap_or(now);
        let is_silent = incident.is_open() && incident.last_seen.is_some();
        match problem.details.outage() {
            Some(outage) if is_silent && outage.is_absence() => {
                let duration = format_seconds(absence.as_secs());
                let note = silent_sender_note(outage);
                let is = if outage.is_intermittent { "is intermittently" } else { "is" };
                format!("cluster {cluster} {is} unknown: no heartbeat for {duration}{note}")
            }
            Some(outage) if is_silent && outage.stage == OutageStage::Unobserved => {
                let outage = Outage { absence, ..outage.clone() };
                event_sentence(&Event { details: outage.into(), ..problem.clone() })
            }
            _ => ProblemDescription::update_sentence(incident, problem),
        }
    }

    /// Describes an update of the incident as of its own time. An acknowledgement or an end names the
    /// incident's title.
    pub fn update_sentence(incident: &Incident, event: &Event) -> String {
        sentences::update_sentence(event, &Summary::of(incident).title)
    }

    /// What to do about an incident, with the command that shows more.
    pub fn next_step(incident: &Incident) -> String {
        let advice = ProblemDescription::of_incident(incident).advice_with_runbook();
        match incident.id {
            // An incident without an ID is not stored, so the command could not show it.
            0 => advice,
            id => format!("{advice} Details: muster incident describe {id}"),
        }
    }
}

fn cluster_works_again(incident: &Incident) -> bool {
    incident.is_open() && incident.is_about_cluster() && incident.calm_since.is_some()
}

/// The component that an event about an outage blames.
pub fn failed_component(event: &Event) -> Option<Component> {
    event.details.outage()?.failed_component()
}

#[cfg(test)]
mod tests {
    use muster_types::component::LOCKED_OUT;

    use super::*;
    use crate::samples::incident;

    #[test]
    fn every_runbook_for_a_cause_exists() {
        muster_manual::load(muster_manual_files::FILES);
        for runbook in [
            CLUSTER_IS_DOWN,
            AGENT_IS_SILENT,
            PACHD_IS_SILENT,
            CERTIFICATE_RENEWAL,
            CA_REPLACEMENT,
            RESTORED_VOLUMES,
        ] {
            assert_eq!(muster_manual::find(&runbook.name()).unwrap().heading, runbook.title());
        }
    }

    #[test]
    fn the_advice_fits_the_cause() {
        for (kind, subject, reason, advice) in [
            (Kind::ClusterLost, "a", "", "that it reaches Muster"),
            (Kind::ClusterLost, "a", "connection refused", "that pachd is running"),
            (Kind::ClusterMissing, "a", LOCKED_OUT, "register the cluster again"),
            (Kind::CertificateExpiring, "a", "", "The replica reloads it"),
            (Kind::CertificateExpiring, "", "", "muster connector update"),
            (Kind::ReceiverFailing, "a", "HTTP status 500", "muster receiver list"),
        ] {
            let mut incident = incident(1, subject);
            let current = match kind {
                Kind::ClusterLost => "LOST",
                Kind::ClusterMissing => "MISSING",
                Kind::CertificateExpiring => "connector okta",
                _ => "",
            };
            incident.updates[0].event = crate::samples::event(kind, subject, current, reason);
            assert!(ProblemDescription::next_step(&incident).contains(advice), "{advice}");
        }
    }
}
