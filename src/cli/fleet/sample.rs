//! Sets of clusters, of which a response names only the first ones.

use muster_proto::v1::ClusterSample;
use serde_json::{Value, json};

use super::change::Plan;

pub(crate) fn total(sample: Option<&ClusterSample>) -> u64 {
    sample.map_or(0, |it| it.total)
}

pub(super) fn plan(sample: Option<&ClusterSample>) -> Plan {
    let ids = sample.iter().flat_map(|it| &it.clusters).map(|it| it.id.clone()).collect();
    Plan { clusters: total(sample), ids }
}

/// Such as `3 clusters: a, b, c (1 not managed)`.
pub(crate) fn text(sample: Option<&ClusterSample>) -> String {
    let text = plan(sample).text();
    match sample.map_or(0, |it| it.unmanaged) {
        0 => text,
        unmanaged => format!("{text} ({unmanaged} not managed)"),
    }
}

pub(crate) fn json(sample: Option<&ClusterSample>) -> Value {
    let Plan { clusters, ids } = plan(sample);
    json!({ "total": clusters, "unmanaged": sample.map_or(0, |it| it.unmanaged), "ids": ids })
}
