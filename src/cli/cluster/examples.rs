//! Clusters for the tests of the output.

use muster_proto::v1::{ClusterState, FleetCluster, IntervalSource};
use prost_types::Timestamp;

pub(crate) const NOW: Timestamp = Timestamp { seconds: 1_621_626_000, nanos: 0 };

/// A time in seconds before [`NOW`].
#[expect(clippy::unnecessary_wraps, reason = "the type of the fields")]
pub(crate) fn ago(seconds: i64) -> Option<Timestamp> {
    Some(Timestamp { seconds: NOW.seconds - seconds, nanos: 0 })
}

pub(crate) fn healthy(id: &str) -> FleetCluster {
    FleetCluster {
        id: id.to_owned(),
        address: format!("grpc://{id}:30650"),
        version: "2.11.6".to_owned(),
        created_at: ago(90_000),
        last_heartbeat: ago(600),
        state: ClusterState::Healthy.into(),
        state_since: ago(90_000),
        next_state: ClusterState::Late.into(),
        next_state_at: ago(-3_900),
        reason: "heartbeats arrive in time".to_owned(),
        interval: Some(prost_types::Duration { seconds: 3600, nanos: 0 }),
        ..FleetCluster::default()
    }
}

pub(crate) fn late(id: &str) -> FleetCluster {
    FleetCluster {
        last_heartbeat: ago(4_860),
        state: ClusterState::Late.into(),
        state_since: ago(360),
        missed: 1,
        next_state: ClusterState::Missing.into(),
        next_state_at: ago(-3_240),
        reason: "1 heartbeat is missing".to_owned(),
        region: "eu".to_owned(),
        tier: "production".to_owned(),
        labels: [("env".to_owned(), "prod".to_owned()), ("team".to_owned(), "data".to_owned())]
            .into(),
        interval_source: IntervalSource::Learned.into(),
        maintenance_until: ago(-7_200),
        ..healthy(id)
    }
}

pub(crate) fn lost(id: &str) -> FleetCluster {
    FleetCluster {
        last_heartbeat: ago(21_840),
        state: ClusterState::Lost.into(),
        state_since: ago(10_140),
        missed: 5,
        next_state: ClusterState::Unspecified.into(),
        next_state_at: None,
        reason: "5 heartbeats are missing".to_owned(),
        ..healthy(id)
    }
}
