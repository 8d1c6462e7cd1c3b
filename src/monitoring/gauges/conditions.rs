//! Counts the clusters that are up, down or unknown, and the components that are failing.

use std::collections::BTreeMap;

use metrics::gauge;
use muster_base::runtime::telemetry::to_f64;
use muster_log::{FleetEventKind, IncidentKind};
use muster_state::incidents::IncidentExt as _;
use muster_state::monitoring::availability::timeline::Liveness;
use muster_state::monitoring::events::severity_name;
use muster_state::{LogTime, State};
use muster_types::component::Component;

use super::state_label;

/// The label values of one series, with its number of clusters.
type Counts<Value, const N: usize> = BTreeMap<[Value; N], u64>;

pub(super) fn publish_conditions(state: &State, now: LogTime) {
    for (labels, clusters) in conditions(state, now) {
        let [condition, component, region] = labels.map(str::to_owned);
        gauge!(
            "muster_cluster_conditions",
            "condition" => condition,
            "component" => component,
            "region" => region,
        )
        .set(to_f64(clusters));
    }

    for ([state, region, tier, component, severity], clusters) in outages(state) {
        gauge!(
            "muster_clusters_down",
            "state" => state,
            "region" => region,
            "tier" => tier,
            "component" => component,
            "severity" => severity,
        )
        .set(to_f64(clusters));
    }
}

fn conditions(state: &State, now: LogTime) -> Counts<&str, 3> {
    let monitoring = state.fleet().monitoring();
    let mut counts = Counts::new();
    for (_, cluster) in state.fleet().iter().filter(|(id, it)| !it.is_own_registration(id)) {
        let is_planned = || monitoring.maintenance_end(cluster, now).is_some();
        let (condition, component) = match cluster.health.timeline().liveness() {
            Liveness::Up => ("up", ""),
            Liveness::Down(_) | Liveness::Absent if is_planned() => ("planned", ""),
            Liveness::Down(component) => ("down", component.name()),
            Liveness::Absent | Liveness::Excused => ("unknown", ""),
        };
        let labels = [condition, component, cluster.region()];
        *counts.entry(labels).or_default() += 1;
    }
    counts
}

/// The clusters whose incident is about a failure that their agent has reported.
fn outages(state: &State) -> Counts<String, 5> {
    let mut counts = Counts::new();
    for incident in state.incidents().open_of(IncidentKind::ClusterUnheard) {
        let Some(cluster) = state.fleet().get(&incident.subject) else { continue };
        let problem = incident.current_problem();
        let component = match Component::of_problem(&problem.reason) {
            Some(component) => component,
            None if problem.kind() == FleetEventKind::ClusterDown => Component::Pachd,
            None => continue,
        };

        let labels = [
            state_label(cluster.health.status),
            cluster.region().to_owned(),
            cluster.tier().to_owned(),
            component.name().to_owned(),
            severity_name(incident.severity()).to_owned(),
        ];
        *counts.entry(labels).or_default() += 1;
    }
    counts
}
