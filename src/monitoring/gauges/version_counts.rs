//! Counts clusters by version. Clusters choose this label, so the number of label values is
//! limited.

use std::collections::BTreeMap;

use metrics::gauge;
use muster_base::runtime::telemetry::to_f64;
use muster_state::State;
use muster_text::escape::escape;

use super::former_labels::FormerLabels;

/// Versions with their own label in one scrape; the least frequent ones are counted as `other`.
const VERSIONS_PER_SCRAPE_MAX: usize = 20;
const OTHER: &str = "other";

#[derive(Debug, Default)]
pub(crate) struct VersionLabels {
    former: FormerLabels<String>,
}

impl VersionLabels {
    pub(crate) fn refresh(&self, state: &State) {
        let versions = state.fleet().iter().map(|(_, cluster)| cluster.version());
        for (version, count) in self.count(versions) {
            gauge!("muster_cluster_versions", "version" => label_value(&version))
                .set(to_f64(count));
        }
    }

    fn count<'a>(&self, versions: impl Iterator<Item = &'a str>) -> BTreeMap<String, u64> {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for version in versions {
            *counts.entry(version).or_default() += 1;
        }
        let mut by_frequency: Vec<(&str, u64)> = counts.into_iter().collect();
        by_frequency.sort_by(|a, b| b.1.cmp(&a.1).then(a.0.cmp(b.0)));

        let mut labels = BTreeMap::from([(OTHER.to_owned(), 0)]);
        for (rank, (version, count)) in by_frequency.into_iter().enumerate() {
            let label = if rank < VERSIONS_PER_SCRAPE_MAX { version } else { OTHER };
            *labels.entry(label.to_owned()).or_default() += count;
        }
        self.former.add_to(&mut labels, 0);
        labels
    }
}

/// The label of a version, which can be any text. Different versions get different labels.
fn label_value(version: &str) -> String {
    // Otherwise a version could look like the escaped form of another one.
    let version = version.replace(r"\u{", r"\u{5c}u{");
    // The exporter takes two backslashes for an escaped one, and drops one before a quote.
    escape(&version).replace('\\', r"\\")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use metrics_exporter_prometheus::formatting::sanitize_label_value;

    use super::*;
    use crate::gauges::former_labels::FORMER_LABELS_MAX;

    #[test]
    fn unused_versions_are_reported_as_zero() {
        let versions = VersionLabels::default();
        let fleet = ["2.11.6", "2.10.0", "2.11.6"];
        let counts = versions.count(fleet.into_iter());
        assert_eq!(counts["2.11.6"], 2);
        assert_eq!((counts["2.10.0"], counts["other"]), (1, 0));
        let counts = versions.count(["2.11.6"].into_iter());
        assert_eq!((counts["2.11.6"], counts["2.10.0"]), (1, 0));
    }

    #[test]
    fn earlier_versions_do_not_use_up_the_labels() {
        let versions = VersionLabels::default();
        for round in 0..100 {
            let labels: Vec<String> = (0..50).map(|at| format!("{round}.{at}")).collect();
            let counts = versions.count(labels.iter().map(String::as_str));
            assert_eq!(counts.values().sum::<u64>(), 50);
            assert_eq!((counts[&labels[0]], counts["other"]), (1, 30));
            assert!(counts.len() <= VERSIONS_PER_SCRAPE_MAX + FORMER_LABELS_MAX + 1);
        }
    }

    #[test]
    fn different_versions_are_different_series() {
        let parts = ["", "\\", "\"", "\n", "n", "\r", "u{d}", "u{5c}"];
        let extend = |texts: BTreeSet<String>, _| -> BTreeSet<String> {
            texts.iter().flat_map(|text| parts.map(|part| format!("{text}{part}"))).collect()
        };
        let versions = (0..4).fold(BTreeSet::from([String::new()]), extend);
        let exposed = versions.iter().map(|version| sanitize_label_value(&label_value(version)));
        let exposed: BTreeSet<String> = exposed.collect();
        assert_eq!(exposed.len(), versions.len());
        for label in exposed {
            let plain = label.replace(r"\\", "").replace("\\\"", "").replace(r"\n", "");
            assert!(!plain.contains(['\\', '"', '\n', '\r']), "{label}");
        }
    }
}
