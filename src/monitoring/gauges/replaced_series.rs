//! Gauges whose label values come from clusters or connectors. The global recorder never drops a
//! series, so each update records them anew, and replaces all series of the previous one.

use std::collections::BTreeMap;

use metrics_exporter_prometheus::PrometheusBuilder;
use muster_base::runtime::telemetry::{METRICS, MetricKind};
use parking_lot::Mutex;

/// What updates the gauges. No metric has two sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Connectors,
    Directories,
    Scrape,
    Scan,
}

/// The rendered series of each source. Like the global recorder, they exist once in a process.
static TEXTS: Mutex<BTreeMap<Source, String>> = Mutex::new(BTreeMap::new());

/// Replaces the series of a source with those that `set_gauges` sets.
pub fn replace(source: Source, set_gauges: impl FnOnce()) {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        let metrics = METRICS.iter().flat_map(|(_, metrics)| *metrics);
        for metric in metrics.filter(|it| matches!(it.kind, MetricKind::Gauge)) {
            metrics::describe_gauge!(metric.name, metric.meaning);
        }
        set_gauges();
    });
    let text = recorder.handle().render();
    TEXTS.lock().insert(source, text);
}

/// The current series in the text format, to be appended to the output of the global recorder.
pub fn render() -> String {
    TEXTS.lock().values().map(String::as_str).collect()
}
