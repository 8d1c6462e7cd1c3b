//! Counts the incidents about outages by region, tier and component. Each such incident of a cluster is in one
//! series until it ends.

use metrics::gauge;
use muster_log::{FleetEventKind, IncidentKind};
use muster_state::State;
use muster_state::events::severity_name;
use muster_state::incidents::Incident;
use muster_types::component::Component;

use super::state_label;

/// The recorder must be new, because the gauges count from zero.
pub(super) fn publish_outages(state: &State) {
    for incident in state.incidents().open_of(IncidentKind::ClusterUnheard) {
        let Some(cluster) = state.fleet().get(&incident.subject) else { continue };
        let region = cluster.region().to_owned();
        let tier = cluster.tier().to_owned();
        let severity = severity_name(incident.severity());

        if let Some(component) = blamed_component(incident) {
            gauge!(
                "muster_clusters_down",
                "state" => state_label(cluster.health.status),
                "region" => region,
                "tier" => tier,
                "component" => component.name(),
                "severity" => severity,
            )
            .increment(1);
        } else if incident.problem().kind() != FleetEventKind::ClusterUnobserved {
            gauge!("muster_clusters_absent", "region" => region, "tier" => tier, "severity" => severity)
                .increment(1);
        }
    }
}

pub(super) fn publish_disruptions(state: &State) {
    for (kind, scope) in
        [(IncidentKind::FleetDisrupted, "fleet"), (IncidentKind::RegionDisrupted, "region")]
    {
        for incident in state.incidents().open_of(kind) {
            gauge!(
                "muster_disruptions",
                "scope" => scope,
                "region" => incident.subject.clone(),
                "severity" => severity_name(incident.severity()),
            )
            .set(1);
        }
    }
}

/// The last component that receivers were told about as news. Another label is another alert, so it must
/// not change with each heartbeat, or disappear with the agent.
fn blamed_component(incident: &Incident) -> Option<Component> {
    let news = incident.updates.iter().rev().filter(|update| update.has_new_trouble);
    let starts = incident.updates.iter().filter(|update| update.is_start());
    let events = news.chain(starts).map(|update| &update.event);
    events
        .chain([incident.current_problem()])
        .find_map(|event| Component::of_problem(event.details.reported_problem()?))
}
