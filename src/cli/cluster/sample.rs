//! Sets of clusters, of which a response names only the first ones.

use muster_proto::v1::ClusterSample;
use muster_views::effects::clusters_text;
use serde::Serialize;

use super::change::Plan;

pub(crate) fn total(sample: Option<&ClusterSample>) -> u64 {
    sample.map_or(0, |it| it.total)
}

pub(super) fn plan(sample: Option<&ClusterSample>) -> Plan {
    let ids = sample.iter().flat_map(|it| &it.clusters).map(|it| it.id.clone()).collect();
    Plan { clusters: total(sample), ids, ..Plan::default() }
}

/// Such as `3 clusters: a, b, c (1 not managed)`.
pub(crate) fn text(sample: Option<&ClusterSample>) -> String {
    clusters_text(total(sample), &plan(sample).ids, sample.map_or(0, |sample| sample.unmanaged))
}

#[derive(Serialize)]
pub(crate) struct SampleJson {
    total: u64,
    unmanaged: u64,
    ids: Vec<String>,
}

pub(crate) fn json(sample: Option<&ClusterSample>) -> SampleJson {
    let Plan { clusters, ids, .. } = plan(sample);
    SampleJson { total: clusters, unmanaged: sample.map_or(0, |it| it.unmanaged), ids }
}
