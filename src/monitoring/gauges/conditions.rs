//! Counts the clusters that are up, down or unknown, and the components that are failing.

use std::collections::BTreeMap;

use metrics::gauge;
use muster_base::runtime::telemetry::to_f64;
use muster_state::State;
use muster_state::fleet::health::timeline::Liveness;

/// The label values of one series, with its number of clusters.
type Counts<Value, const N: usize> = BTreeMap<[Value; N], u64>;

pub(super) fn publish_conditions(state: &State) {
    for (labels, clusters) in conditions(state) {
        let [condition, component, region] = labels.map(str::to_owned);
        gauge!(
            "muster_cluster_conditions",
            "condition" => condition,
            "component" => component,
            "region" => region,
        )
        .set(to_f64(clusters));
    }
}

fn conditions(state: &State) -> Counts<&str, 3> {
    let mut counts = Counts::new();
    for (_, cluster) in state.fleet().iter().filter(|(id, it)| !it.is_own_registration(id)) {
        let timeline = cluster.health.timeline();
        let (condition, component) = match timeline.liveness() {
            Liveness::Up => ("up", ""),
            Liveness::Down(_) | Liveness::Absent if timeline.is_planned() => ("planned", ""),
            Liveness::Down(component) => ("down", component.name()),
            Liveness::Absent | Liveness::Excused => ("unknown", ""),
        };
        let labels = [condition, component, cluster.region()];
        *counts.entry(labels).or_default() += 1;
    }
    counts
}
