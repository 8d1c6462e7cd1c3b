//! What one cluster reports does not use up the labels of metrics.

use muster_pachyderm::license_v2::HeartbeatRequest;
use muster_proto::v1::AgentReport;
use muster_types::heartbeat_metadata::insert_report;
use tonic::Request;

use crate::support::replicas::Replicas;
use crate::support::wait;

#[tokio::test(flavor = "multi_thread")]
async fn the_series_of_earlier_regions_are_dropped() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    client.wait_newest_level().await;
    let secret = client.add("pach-1", "grpc://member:1").await.unwrap();
    let healthy = |round: u32| {
        let series = format!("muster_clusters{{state=\"healthy\",region=\"r{round}\",tier=\"\"}}");
        replicas.metric(0, &series)
    };
    for round in 0..25 {
        let (id, secret) = ("pach-1".to_owned(), secret.clone());
        let mut request = Request::new(HeartbeatRequest { id, secret, ..Default::default() });
        let report = AgentReport { region: format!("r{round}"), ..AgentReport::default() };
        insert_report(request.metadata_mut(), &report);
        client.license.clone().heartbeat(request).await.unwrap();
        wait::until("the new region", || healthy(round).filter(|count| *count == 1));
    }
    assert_eq!([3, 4, 23, 24].map(healthy), [None, Some(0), Some(0), Some(1)]);
    let metrics = replicas.metrics(0);
    assert!(!metrics.contains("muster_region_disrupted{region=\"r3\"}"), "{metrics}");
    assert_eq!(metrics.matches("# HELP muster_clusters ").count(), 1, "{metrics}");
}
