//! `docs/reference/metrics.md`.

use expect_test::expect_file;
use muster_base::runtime::telemetry::{METRICS, Metric};

use super::{code_list, table};

const INTRODUCTION: &str = "\
# Metrics

All metrics that a replica serves at `/metrics`. This page is generated from `src/base/runtime/telemetry/metric_table.rs`.

Most metrics appear when they are first recorded. Gauges of the license, the clusters and the audit log describe the
replicated state, so every replica reports them: use the values of the leader, and never add up replicas.

The [monitoring guide](../guides/monitoring.md#metrics) shows how to scrape and query the metrics. It also explains the
labels [`problem`](../guides/monitoring.md#problems), [`overlay`](../guides/monitoring.md#the-label-overlay) and
[`bracket`](../guides/monitoring.md#heartbeat-ages).
";

fn row(Metric { name, kind, labels, meaning }: &Metric) -> [String; 4] {
    let kind = format!("{kind:?}").to_lowercase();
    [format!("`{name}`"), kind, code_list(*labels), (*meaning).to_owned()]
}

#[test]
fn the_reference_of_the_metrics_is_up_to_date() {
    let mut page = INTRODUCTION.to_owned();
    for &(subject, metrics) in METRICS {
        let rows = table(["metric", "type", "labels", "meaning"], metrics.iter().map(row));
        page.extend(["\n## ", subject, "\n", &rows]);
    }
    expect_file!["../../../../docs/reference/metrics.md"].assert_eq(&page);
}
