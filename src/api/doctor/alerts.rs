//! Checks that problems reach somebody, and the problems that are open.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use muster_log::{FleetEventKind, ReceiverKind};
use muster_notifications::problem::ProblemDescription;
use muster_notifications::summary::Summary;
use muster_proto::v1::{DoctorFinding, HealthEffect, HealthFinding, HealthLevel};
use muster_replica::health::{ProblemKind, RecordedProblem};
use muster_state::State;
use muster_state::auth::bindings::Resource;
use muster_state::events::severity_name;
use muster_state::fleet::OWN_ID;
use muster_state::fleet::tiers::resembles_production;
use muster_state::incidents::Incident;
use muster_state::notifications::{Route, is_paused};
use muster_views::group_health::findings;
use muster_views::shell::quote;

use super::{FINDINGS_MAX, Facts, advice, clusters, warning, with_severity};
use crate::coverage;
use crate::principals::Judge;

const ADD_RECEIVER: &str = "muster receiver create slack NAME URL";

fn routes(state: &State) -> Vec<Route<'_>> {
    let enabled = state.receivers().iter().filter(|receiver| !receiver.disabled);
    enabled.filter_map(|receiver| Route::of(receiver)).collect()
}

pub(super) fn receivers(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    if routes(state).iter().any(Route::gets_own_warnings) {
        return Vec::new();
    }
    vec![warning(
        "No receiver gets the warnings about Muster itself, such as a lost replica or a failed backup.",
        "Add a receiver without a selector: slack, teams, email, pagerduty, alertmanager or \
         webhook.",
        ADD_RECEIVER,
    )]
}

pub(super) fn losses(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    let routes = routes(state);
    let watched = state.fleet().iter().filter(|(id, cluster)| *id != OWN_ID && !cluster.is_muted());
    let unheard =
        watched.filter(|(id, cluster)| !routes.iter().any(|route| route.gets_loss_of(id, cluster)));
    let ids: Vec<String> = unheard.map(|(id, _)| id.to_owned()).collect();
    if ids.is_empty() {
        return Vec::new();
    }
    vec![warning(
        &format!("Nobody would learn of the loss of {}.", clusters(&ids)),
        "Add a receiver for these clusters. A receiver that is limited to critical incidents is \
         notified only of lost clusters in the production tier.",
        ADD_RECEIVER,
    )]
}

pub(super) fn tiers(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    let mut by_tier = BTreeMap::<&str, Vec<String>>::new();
    for (id, cluster) in state.fleet().iter() {
        if resembles_production(cluster.tier()) {
            by_tier.entry(cluster.tier()).or_default().push(id.to_owned());
        }
    }

    let findings = by_tier.iter().map(|(tier, ids)| {
        warning(
            &format!("A loss is only a warning in the tier {tier}, which has {}.", clusters(ids)),
            "Move these clusters to the tier production, and update your selectors to match.",
            &format!("muster cluster update --selector tier={tier} --tier production"),
        )
    });
    findings.collect()
}

pub(super) fn matches(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    let finding = |gaps: Vec<String>, command: &str| {
        let text: Vec<String> = gaps.into_iter().map(sentence).collect();
        (!text.is_empty())
            .then(|| advice(&text.join(" "), "Correct its clusters, or delete it.", command))
    };
    let receivers = state.receivers().iter();
    let of_receivers = receivers
        .filter_map(|it| finding(coverage::receiver_gaps(state, it), "muster receiver list"));
    let of_policies =
        coverage::gaps_by_policy(state).filter_map(|gaps| finding(gaps, "muster policy list"));
    let judge = Judge::new(state);
    let name_finding = |gap: &str, command: &str| {
        advice(
            &format!("The name {gap}."),
            "Give the role to the right name, and remove this one.",
            command,
        )
    };
    let of_names = state.management().policies().iter().flat_map(|policy| {
        let command = format!("muster policy describe {}", quote(&policy.definition.name));
        let gaps = coverage::principal_gaps(&judge, policy);
        gaps.into_iter().map(move |gap| name_finding(&gap, &command))
    });
    let holders =
        state.auth().bindings().get(&Resource::Cluster).into_iter().flat_map(|it| it.keys());
    let of_roles = holders
        .filter_map(|holder| judge.problem(holder, "among the roles at Muster"))
        .map(|gap| name_finding(&gap, "muster auth get enterprise"));
    of_receivers.chain(of_policies).chain(of_names).chain(of_roles).take(FINDINGS_MAX).collect()
}

pub(super) fn sentence(mut text: String) -> String {
    if let Some(first_letter) = text.get_mut(..1) {
        first_letter.make_ascii_uppercase();
    }
    text + "."
}

pub(super) fn watchdog(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    let enabled =
        state.receivers().iter().filter(|receiver| !receiver.disabled && !is_paused(receiver));
    let mut kinds = enabled.filter_map(|receiver| Some(receiver.settings.as_ref()?.kind()));
    if kinds.any(|kind| kind == ReceiverKind::Watchdog) {
        return Vec::new();
    }
    vec![advice(
        "Nobody would learn that all replicas have stopped.",
        "Add a watchdog: an external service that raises an alarm when it stops receiving \
         Muster's periodic pings.",
        "muster receiver create watchdog NAME URL",
    )]
}

pub(super) fn problems(Facts { state, group, now, .. }: &Facts) -> Vec<DoctorFinding> {
    let health = group.health.clone().unwrap_or_default();
    let mut incidents: Vec<_> = state.incidents().open().collect();
    incidents.sort_by_key(|incident| Reverse(incident.severity()));

    // The health of the group shows a problem sooner than its incident, and so replaces that. The
    // license has a check of its own.
    let mut current = health.findings.clone();
    current.retain(|it| it.effect() != HealthEffect::Notice && it.kind != findings::LICENSE_EXPIRY);
    let is_about = |incident: &Incident, finding: &HealthFinding| {
        finding_kind(incident) == Some(finding.kind.as_str())
            && (finding.kind != findings::REPLICA_ABSENT
                || findings::mentions_any(finding, &finding_names(state, incident)))
    };

    let default_severity = if health.level() == HealthLevel::Down { "critical" } else { "warning" };
    let of_group = current.iter().map(|finding| {
        let incident = incidents.iter().find(|incident| is_about(incident, finding));
        let severity = incident.map_or(default_severity, |it| severity_name(it.severity()));
        let remedy = match (incident, ProblemKind::with_label(&finding.kind)) {
            (Some(incident), _) => ProblemDescription::of_incident(incident).advice,
            (None, Some(kind)) => kind.wording().remedy,
            (None, None) if findings::is_cut_off(&health) => ProblemKind::CutOff.wording().remedy,
            (None, None) if finding.kind == findings::NO_QUORUM => {
                ProblemDescription::of(FleetEventKind::QuorumLost).advice
            }
            (None, None) => "This command shows the details.",
        };

        let command = if finding.command == "muster doctor" { "" } else { &finding.command };
        // Among several of one kind, a finding does not say which incident is its own.
        let is_single = incidents.iter().filter(|it| is_about(it, finding)).count() == 1
            && current.iter().filter(|other| other.kind == finding.kind).count() == 1;
        let text = match incident {
            Some(incident) if is_single => with_title(incident, &finding.text),
            Some(_) | None => finding.text.clone(),
        };
        with_severity(severity, &text, remedy, command)
    });

    let others = incidents.iter().filter(|it| !current.iter().any(|finding| is_about(it, finding)));
    let of_incidents = others.take(FINDINGS_MAX).map(|incident| DoctorFinding {
        severity: severity_name(incident.severity()).to_owned(),
        text: with_title(incident, &ProblemDescription::current_sentence(incident, state, *now)),
        remedy: ProblemDescription::of_incident(incident).advice.to_owned(),
        command: format!("muster incident describe {}", incident.id),
    });
    of_group.chain(of_incidents).collect()
}

/// The sentence about a cluster says all that its title does.
fn with_title(incident: &Incident, details: &str) -> String {
    if incident.is_about_cluster() {
        return details.to_owned();
    }
    format!("{}: {details}", Summary::of(incident).title)
}

/// The kind of the finding that describes the same problem as the incident.
pub(crate) fn finding_kind(incident: &Incident) -> Option<&'static str> {
    match incident.problem().kind() {
        FleetEventKind::MemberUnreachable | FleetEventKind::RegionDisconnected => {
            Some(findings::REPLICA_ABSENT)
        }
        FleetEventKind::RestoreQuarantined => Some(findings::QUARANTINE),
        FleetEventKind::BackupFailed => Some(ProblemKind::BackupsFailing.label()),
        FleetEventKind::ServerUnregistered => Some(ProblemKind::Unregistered.label()),
        _ => RecordedProblem::of(incident).map(|problem| problem.kind.label()),
    }
}

/// The names of which such a finding mentions one, separated by spaces. Empty if all findings of the
/// kind belong to the incident.
pub(crate) fn finding_names(state: &State, incident: &Incident) -> String {
    let kind = incident.problem().kind();
    match RecordedProblem::of(incident) {
        Some(problem) if problem.object.is_empty() => {
            problem.replica.unwrap_or_default().to_owned()
        }
        Some(problem) => problem.object.to_owned(),
        None if kind == FleetEventKind::MemberUnreachable => incident.subject.clone(),
        None if kind == FleetEventKind::RegionDisconnected => {
            let members = state.monitoring().members().iter();
            let in_region = members.filter(|member| member.region == incident.subject);
            in_region.map(|member| member.name.as_str()).collect::<Vec<_>>().join(" ")
        }
        None => String::new(),
    }
}
