//! Checks that problems reach somebody, and the problems that are open.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use muster_log::FleetEventKind;
use muster_notifications::problem::Problem;
use muster_proto::v1::{DoctorFinding, HealthLevel};
use muster_state::State;
use muster_state::fleet::OWN_ID;
use muster_state::incidents::IncidentExt as _;
use muster_state::monitoring::evaluation::resembles_production;
use muster_state::monitoring::events::severity_name;
use muster_state::notifications::Route;
use muster_views::group_health::expired_license_problem;

use super::{FINDINGS_MAX, Facts, advice, clusters};

const ADD_RECEIVER: &str = "muster notification add slack NAME URL";

fn routes(state: &State) -> Vec<Route<'_>> {
    let enabled = state.receivers().iter().filter(|receiver| !receiver.disabled);
    enabled.filter_map(|receiver| Route::of(receiver)).collect()
}

pub(super) fn receivers(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    if routes(state).iter().any(Route::gets_own_warnings) {
        return Vec::new();
    }
    vec![advice(
        "No receiver gets the warnings about Muster itself, such as a lost replica or a failed backup.",
        "Add one without a selector: slack, teams, email, pagerduty, alertmanager or webhook.",
        ADD_RECEIVER,
    )]
}

pub(super) fn losses(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    let routes = routes(state);
    let watched = state.fleet().iter().filter(|(id, cluster)| *id != OWN_ID && !cluster.is_muted());
    let unheard =
        watched.filter(|(_, cluster)| !routes.iter().any(|route| route.gets_loss_of(cluster)));
    let ids: Vec<String> = unheard.map(|(id, _)| id.to_owned()).collect();
    if ids.is_empty() {
        return Vec::new();
    }
    vec![advice(
        &format!("Nobody would learn of the loss of {}.", clusters(&ids)),
        "Add a receiver for them. One for critical incidents gets only the tier production.",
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
        advice(
            &format!("A loss is only a warning in the tier {tier}, which has {}.", clusters(ids)),
            "Use the tier production, also in your selectors.",
            &format!("muster fleet set --selector tier={tier} --tier production"),
        )
    });
    findings.collect()
}

pub(super) fn problems(Facts { state, group, now, .. }: &Facts) -> Vec<DoctorFinding> {
    let mut health = group.health.clone().unwrap_or_default();
    // The incident of an expired license has the right severity and remedy.
    health.problems.retain(|problem| *problem != expired_license_problem());
    let severity = if health.level() == HealthLevel::Down { "critical" } else { "warning" };
    let of_group = health.problems.iter().map(|problem| DoctorFinding {
        severity: severity.to_owned(),
        ..advice(problem, "This command shows the details.", "muster replica status")
    });

    // The health of the group has these already, and sooner.
    let repeated = [
        FleetEventKind::ReplicaProblem,
        FleetEventKind::MemberUnreachable,
        FleetEventKind::RestoreQuarantined,
    ];
    let mut incidents: Vec<_> =
        state.open_incidents().filter(|open| !repeated.contains(&open.problem().kind())).collect();
    incidents.sort_by_key(|incident| Reverse(incident.severity()));
    let of_incidents = incidents.into_iter().take(FINDINGS_MAX).map(|incident| DoctorFinding {
        severity: severity_name(incident.severity()).to_owned(),
        text: Problem::sentence(&incident, incident.problem(), *now),
        remedy: Problem::of_incident(&incident).advice.to_owned(),
        command: format!("muster incident describe {}", incident.id),
    });
    of_group.chain(of_incidents).collect()
}
