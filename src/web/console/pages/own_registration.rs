//! Muster registers itself for its license, but is no cluster to its users. Lists and counts leave it out.

use muster_base::license::SELF_ID;
use muster_proto::v1::FleetCluster;

pub(in crate::console) fn is_own(cluster: &FleetCluster) -> bool {
    cluster.id == SELF_ID && cluster.enterprise_server
}
