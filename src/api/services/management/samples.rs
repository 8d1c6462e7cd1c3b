//! Counts the clusters that something concerns, and names the first of them.

use muster_log::{self as log};
use muster_proto::v1::{ClusterSample, SampledCluster};
use muster_state::fleet::Cluster;

use super::View;

/// IDs in a sample.
const SAMPLE_MAX: usize = 100;

impl<'a> View<'a> {
    /// All clusters except enterprise servers, ordered by ID.
    pub(super) fn members(&self) -> impl Iterator<Item = (&'a str, &'a Cluster)> {
        self.search.scan(self.state.fleet().iter()).filter(|(_, it)| !it.enterprise_server)
    }

    pub(super) fn report(&self, id: &str) -> Option<&'a log::SyncReport> {
        self.state.management().clusters().report(id)
    }

    pub(super) fn add_to(&self, sample: &mut ClusterSample, id: &str) {
        let managed = self.report(id).is_some();
        sample.total += 1;
        sample.unmanaged += u64::from(!managed);
        if sample.clusters.len() < SAMPLE_MAX {
            sample.clusters.push(SampledCluster { id: id.to_owned(), managed });
        }
    }

    pub(super) fn sample(&self, includes: impl Fn(&str, &Cluster) -> bool) -> ClusterSample {
        let mut sample = ClusterSample::default();
        for (id, _) in self.members().filter(|(id, cluster)| includes(id, cluster)) {
            self.add_to(&mut sample, id);
        }
        sample
    }
}
