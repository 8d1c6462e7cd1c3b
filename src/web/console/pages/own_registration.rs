//! Muster registers itself for its license, but is no cluster to its users. Lists and counts leave it out.

use muster_base::license::SELF_ID;
use muster_proto::v1::{ClusterCount, DescribeRequest, FleetCluster};

use crate::console::visit::Visit;

pub(super) fn is_own(cluster: &FleetCluster) -> bool {
    cluster.id == SELF_ID && cluster.enterprise_server
}

/// Takes the registration out of the counts of the whole fleet.
pub(super) async fn subtract(visit: &Visit, total: &mut u64, counts: &mut Vec<ClusterCount>) {
    let described = visit.fleet().describe(DescribeRequest { id: SELF_ID.to_owned() }).await;
    let Some(own) = described.ok().and_then(|it| it.into_inner().cluster).filter(is_own) else {
        return;
    };

    *total = total.saturating_sub(1);
    for part in counts.iter_mut() {
        if part.state == own.state && part.region == own.region && part.tier == own.tier {
            part.clusters = part.clusters.saturating_sub(1);
        }
    }
    counts.retain(|part| part.clusters > 0);
}
