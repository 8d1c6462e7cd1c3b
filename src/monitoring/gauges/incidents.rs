//! Counts the open incidents.

use std::collections::BTreeMap;

use metrics::gauge;
use muster_base::runtime::telemetry::to_f64;
use muster_log::Severity;
use muster_notifications::problem::ProblemDescription;
use muster_state::State;
use muster_state::events::severity_name;

/// Sets all series that can exist, so that each one returns to zero.
pub(super) fn publish_incidents(state: &State) {
    let mut counts: BTreeMap<(&str, Severity, bool), u64> = BTreeMap::new();
    for problem in ProblemDescription::all() {
        for severity in [Severity::Info, Severity::Warning, Severity::Critical] {
            counts.extend(
                [false, true]
                    .map(|is_acknowledged| ((problem.alert, severity, is_acknowledged), 0)),
            );
        }
    }

    for incident in state.incidents().open() {
        let alert = ProblemDescription::of_event(incident.problem()).alert;
        let series = (alert, incident.severity(), incident.acknowledgement().is_some());
        counts.entry(series).and_modify(|count| *count += 1);
    }

    for ((alert, severity, is_acknowledged), count) in counts {
        let labels = [
            ("alert", alert),
            ("severity", severity_name(severity)),
            ("acknowledged", if is_acknowledged { "true" } else { "false" }),
        ];
        gauge!("muster_incidents", &labels).set(to_f64(count));
    }
}
