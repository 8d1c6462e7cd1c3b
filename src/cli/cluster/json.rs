//! Texts and JSON about one cluster.

use std::collections::BTreeMap;

use muster_proto::v1::FleetCluster;
use muster_views::fleet::{interval_ms, is_managed, liveness_name, source_name, state_name};
use prost_types::Timestamp;
use serde::Serialize;

use super::management::{ManagementJson, management_json};
use crate::format::go_format;

pub(crate) fn time_json(time: Option<&Timestamp>) -> Option<String> {
    time.map(|time| go_format::rfc3339_or_nil(Some(time)))
}

#[derive(Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "the fields of the output")]
pub(crate) struct ClusterJson<'a> {
    id: &'a str,
    address: &'a str,
    user_address: &'a str,
    cluster_deployment_id: &'a str,
    enterprise_server: bool,
    version: &'a str,
    auth_enabled: bool,
    client_id: &'a str,
    created_at: Option<String>,
    last_heartbeat: Option<String>,
    state: Option<&'static str>,
    liveness: &'static str,
    liveness_since: Option<String>,
    component: &'a str,
    state_since: Option<String>,
    missed: u64,
    next_state: Option<&'static str>,
    next_state_at: Option<String>,
    reason: &'a str,
    region: &'a str,
    tier: &'a str,
    labels: &'a BTreeMap<String, String>,
    reported_labels: &'a [String],
    region_reported: bool,
    interval_ms: Option<u64>,
    interval_source: &'static str,
    maintenance_until: Option<String>,
    maintenance_name: &'a str,
    maintenance_reason: &'a str,
    muted: bool,
    muted_until: Option<String>,
    mute_reason: &'a str,
    flapping: bool,
    unobserved: bool,
    restarting: bool,
    secret_rejected: bool,
    suppressed: bool,
    agent_problem: &'a str,
    managed: bool,
    management: Option<ManagementJson<'a>>,
    license_pending: bool,
}

pub(crate) fn cluster_json(cluster: &FleetCluster) -> ClusterJson<'_> {
    let state = |state| match state_name(state) {
        "" => None,
        name => Some(name),
    };
    ClusterJson {
        id: &cluster.id,
        address: &cluster.address,
        user_address: &cluster.user_address,
        cluster_deployment_id: &cluster.cluster_deployment_id,
        enterprise_server: cluster.enterprise_server,
        version: &cluster.version,
        auth_enabled: cluster.auth_enabled,
        client_id: &cluster.client_id,
        created_at: time_json(cluster.created_at.as_ref()),
        last_heartbeat: time_json(cluster.last_heartbeat.as_ref()),
        state: state(cluster.state()),
        liveness: liveness_name(cluster.liveness()),
        liveness_since: time_json(cluster.liveness_since.as_ref()),
        component: &cluster.component,
        state_since: time_json(cluster.state_since.as_ref()),
        missed: cluster.missed,
        next_state: state(cluster.next_state()),
        next_state_at: time_json(cluster.next_state_at.as_ref()),
        reason: &cluster.reason,
        region: &cluster.region,
        tier: &cluster.tier,
        labels: &cluster.labels,
        reported_labels: &cluster.reported_labels,
        region_reported: cluster.region_reported,
        interval_ms: interval_ms(cluster),
        interval_source: source_name(cluster.interval_source()),
        maintenance_until: time_json(cluster.maintenance_until.as_ref()),
        maintenance_name: &cluster.maintenance_name,
        maintenance_reason: &cluster.maintenance_reason,
        muted: cluster.muted,
        muted_until: time_json(cluster.muted_until.as_ref()),
        mute_reason: &cluster.mute_reason,
        flapping: cluster.flapping,
        unobserved: cluster.unobserved,
        restarting: cluster.restarting,
        secret_rejected: cluster.secret_rejected,
        suppressed: cluster.suppressed,
        agent_problem: &cluster.agent_problem,
        managed: is_managed(cluster),
        management: cluster.management.as_ref().map(management_json),
        license_pending: cluster.license_pending,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use muster_proto::v1::{ClusterState, IntervalSource};

    use muster_views::fleet::remarks;

    use super::*;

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

    #[test]
    fn remarks_are_empty_for_healthy_clusters() {
        assert_eq!(remarks(&healthy("a")), "");
        assert_eq!(remarks(&FleetCluster { muted: true, ..healthy("a") }), "muted");
        assert_eq!(remarks(&late("a")), "1 heartbeat is missing, in maintenance");
        let problem = "the agent runs, but reports: pachd is down";
        let reported = FleetCluster {
            reason: problem.to_owned(),
            agent_problem: "pachd is down".to_owned(),
            ..healthy("a")
        };
        assert_eq!(remarks(&reported), problem);
    }

    #[test]
    fn remarks_name_problems_that_the_state_does_not_show() {
        assert_eq!(remarks(&FleetCluster { restarting: true, ..healthy("a") }), "restarting");
        assert_eq!(remarks(&FleetCluster { unobserved: true, ..healthy("a") }), "unobserved");
        let muted = FleetCluster { muted: true, suppressed: true, ..lost("a") };
        assert_eq!(remarks(&muted), "5 heartbeats are missing, muted, no incident");
    }
}
