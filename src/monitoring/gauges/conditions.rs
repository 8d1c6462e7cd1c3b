//! Counts the clusters that are up, down or unknown, and the components that are failing.

use std::collections::BTreeMap;

use metrics::gauge;
use muster_base::runtime::telemetry::to_f64;
use muster_log::{FleetEventKind, IncidentKind};
use muster_state::incidents::IncidentExt as _;
use muster_state::monitoring::events::severity_name;
use muster_state::monitoring::timeline::Condition;
use muster_state::{LogTime, State};
use muster_types::component::Component;

use super::state_label;

/// The label names and values of one series, with its number of clusters.
type Counts<Value, const N: usize> = BTreeMap<[(&'static str, Value); N], u64>;

pub(super) fn publish_conditions(state: &State, now: LogTime) {
    publish("muster_cluster_conditions", conditions(state, now));
    publish("muster_clusters_down", outages(state));
}

fn publish<const N: usize>(metric: &'static str, counts: Counts<impl Into<String>, N>) {
    for (labels, clusters) in counts {
        let labels = labels.map(|(name, value)| (name, Into::<String>::into(value)));
        gauge!(metric, &labels).set(to_f64(clusters));
    }
}

fn conditions(state: &State, now: LogTime) -> Counts<&str, 3> {
    let monitoring = state.fleet().monitoring();
    let mut counts = Counts::new();
    for (_, cluster) in state.fleet().iter().filter(|(id, it)| !it.is_own_registration(id)) {
        let is_planned = || monitoring.maintenance_end(cluster, now).is_some();
        let (condition, component) = match cluster.health.timeline().condition() {
            Condition::Up => ("up", ""),
            Condition::Down(_) | Condition::Silent if is_planned() => ("planned", ""),
            Condition::Down(component) => ("down", component.name()),
            Condition::Silent | Condition::Excused => ("unknown", ""),
        };
        let labels =
            [("condition", condition), ("component", component), ("region", cluster.region())];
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
            ("state", state_label(cluster.health.status)),
            ("region", cluster.region().to_owned()),
            ("tier", cluster.tier().to_owned()),
            ("component", component.name().to_owned()),
            ("severity", severity_name(incident.severity()).to_owned()),
        ];
        *counts.entry(labels).or_default() += 1;
    }
    counts
}
