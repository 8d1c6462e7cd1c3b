//! Metrics of the fleet from numbers that the state maintains: their cost does not depend on the
//! number of clusters.

mod conditions;
mod former_labels;
mod group_labels;
mod incidents;
mod outages;
pub mod replaced_series;
pub mod scan;
mod version_counts;

use metrics::{counter, gauge};
use muster_base::runtime::telemetry::to_f64;
use muster_log::IncidentKind;
use muster_state::State;
use muster_state::fleet::health::status::Status;
use muster_state::fleet::health::transitions::Transitions;
use parking_lot::Mutex;

use self::group_labels::GroupLabels;
use self::replaced_series::Source;
pub use replaced_series::render;
pub use scan::{FleetScanner, ScannedGauges};

#[derive(Debug, Default)]
pub struct FleetGauges {
    groups: GroupLabels,
    regions: GroupLabels,
    /// The changes that are counted already. None until the replica has the current state: it
    /// applies entries again after a restart.
    transitions: Mutex<Option<Transitions>>,
}

impl FleetGauges {
    pub fn update(&self, state: &State) {
        replaced_series::replace(Source::Scrape, || {
            self.update_clusters(state);
            self.update_disruptions(state);
            outages::publish_disruptions(state);
        });
        let events = state.events().last();
        gauge!("muster_fleet_events").set(to_f64(events));
    }

    fn update_clusters(&self, state: &State) {
        let groups = state.fleet().counts().groups().map(|(region, tier, counts)| {
            let clusters = Status::ALL.map(|status| counts.of(status));
            ((region.to_owned(), tier.to_owned()), clusters)
        });
        for ((region, tier), clusters) in self.groups.sum(groups) {
            for (status, number) in Status::ALL.into_iter().zip(clusters) {
                let labels = [
                    ("state", state_label(status)),
                    ("region", region.clone()),
                    ("tier", tier.clone()),
                ];
                gauge!("muster_clusters", &labels).set(to_f64(number));
            }
        }
    }

    fn update_disruptions(&self, state: &State) {
        let regions = state.fleet().counts().groups().map(|(region, ..)| (region, [0]));
        let disrupted = state
            .incidents()
            .open_of(IncidentKind::RegionDisrupted)
            .map(|it| (it.subject.as_str(), [1]));
        let regions = regions.chain(disrupted);
        let regions = regions.map(|(region, number)| (region.to_owned(), number));
        for (region, [disrupted]) in self.regions.sum_regions(regions) {
            let disrupted = f64::from(u8::from(disrupted > 0));
            gauge!("muster_region_disrupted", "region" => region).set(disrupted);
        }
        let disruption = state.incidents().find_open_of_group(IncidentKind::FleetDisrupted);
        let disrupted = f64::from(u8::from(disruption.is_some()));
        gauge!("muster_fleet_disrupted").set(disrupted);
    }

    /// `transitions` must come from a state with all entries from before the start of the replica.
    pub fn count_transitions(&self, transitions: &Transitions) {
        let mut counted = self.transitions.lock();
        let Some(earlier) = counted.replace(transitions.clone()) else {
            // Prometheus needs the zeros to see the first change.
            for from in Status::ALL {
                for to in Status::ALL.into_iter().filter(|to| *to != from) {
                    count_transition(from, to, 0);
                }
            }
            return;
        };
        for ((from, to), number) in transitions.since(&earlier) {
            count_transition(from, to, number);
        }
    }
}

fn count_transition(from: Status, to: Status, number: u64) {
    let labels = [("from", state_label(from)), ("to", state_label(to))];
    counter!("muster_cluster_transitions_total", &labels).increment(number);
}

/// A state as in other metrics: in lower case.
pub(crate) fn state_label(status: Status) -> String {
    status.name().to_ascii_lowercase()
}
