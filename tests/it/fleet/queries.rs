//! `muster.v1.Fleet`: queries, changes and streams.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::{
    ClusterFilter, ClusterState, DeclareOutageRequest, DescribeRequest, DescribeResponse,
    EventsRequest, ListOrder, ListRequest, MaintenanceWindow, SetAttributesRequest,
    StartMaintenanceRequest, SummaryRequest, WatchRequest, WatchResponse,
};
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::support::authority::code;
use crate::support::client::{Client, timestamp};
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

/// Clusters become MISSING after three seconds, and LOST after ten.
const GRACE: &str = "--heartbeat-grace=1s";

fn fleet(client: &Client) -> FleetClient<Channel> {
    FleetClient::new(client.channel.clone())
}

/// Three clusters with a secret like their ID, which have sent a heartbeat.
async fn start(size: usize) -> (Replicas, Client) {
    let replicas = Replicas::start_with(size, Setup::with_flags(&[GRACE]));
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    client.wait_newest_level().await;
    for id in ["a-1", "a-2", "b-1"] {
        client.add_with_request_id(id, id, id).await.unwrap();
        client.heartbeat(id, id, "2.11.6").await.unwrap();
    }
    // A new group supports fleet monitoring once all voters have reported their release.
    wait::until_ok("fleet monitoring", || {
        let mut fleet = fleet(&client);
        async move {
            let described = fleet.describe(DescribeRequest { id: "b-1".to_owned() }).await?;
            let next = described.into_inner().cluster.and_then(|cluster| cluster.next_state_at);
            next.ok_or_else(|| Status::unavailable("not evaluated"))
        }
    })
    .await;
    (replicas, client)
}

fn ids(ids: &[&str]) -> ClusterFilter {
    ClusterFilter { ids: ids.iter().map(|id| (*id).to_owned()).collect(), ..Default::default() }
}

async fn list(client: &Client, filter: ClusterFilter) -> Vec<String> {
    let request = ListRequest { filter: Some(filter), ..ListRequest::default() };
    let response = fleet(client).list(request).await.unwrap().into_inner();
    response.clusters.into_iter().map(|cluster| cluster.id).collect()
}

async fn next(stream: &mut Streaming<WatchResponse>) -> WatchResponse {
    let message = tokio::time::timeout(wait::TIMEOUT, stream.message()).await;
    message.unwrap().unwrap().unwrap()
}

/// The next change in which `b-1` has one of these states.
async fn next_with(
    stream: &mut Streaming<WatchResponse>,
    states: impl RangeBounds<ClusterState>,
) -> WatchResponse {
    loop {
        let change = next(stream).await;
        if change.clusters.iter().any(|it| it.id == "b-1" && states.contains(&it.state())) {
            return change;
        }
    }
}

/// Of `b-1`. With a long interval, it keeps its state until its next heartbeat.
async fn set_interval(client: &Client, seconds: i64) {
    let request = SetAttributesRequest {
        filter: Some(ids(&["b-1"])),
        interval: Some(prost_types::Duration { seconds, nanos: 0 }),
        ..SetAttributesRequest::default()
    };
    wait::until_ok("a leader", || async { fleet(client).set_attributes(request.clone()).await })
        .await;
}

async fn describe(client: &Client) -> DescribeResponse {
    let request = DescribeRequest { id: "b-1".to_owned() };
    fleet(client).describe(request).await.unwrap().into_inner()
}

#[tokio::test]
async fn clusters_are_found_by_their_attributes() {
    let (_replicas, client) = start(1).await;
    let request = SetAttributesRequest {
        filter: Some(ids(&["a-1", "b-1"])),
        region: Some("eu".to_owned()),
        set_labels: BTreeMap::from([("team".to_owned(), "data".to_owned())]),
        dry_run: true,
        ..SetAttributesRequest::default()
    };
    let planned = fleet(&client).set_attributes(request.clone()).await.unwrap().into_inner();
    assert_eq!((planned.changed, planned.ids.len()), (2, 2));
    let by = |change: fn(&mut ClusterFilter)| {
        let mut filter = ClusterFilter::default();
        change(&mut filter);
        filter
    };
    assert!(list(&client, by(|it| it.regions = vec!["eu".to_owned()])).await.is_empty());
    let request = SetAttributesRequest { dry_run: false, ..request };
    fleet(&client).set_attributes(request).await.unwrap();

    assert_eq!(list(&client, by(|it| it.regions = vec!["eu".to_owned()])).await, ["a-1", "b-1"]);
    assert_eq!(list(&client, by(|it| it.selector = "team,region!=us".into())).await.len(), 2);
    assert_eq!(list(&client, by(|it| it.text = "A-".to_owned())).await, ["a-1", "a-2"]);
    assert_eq!(list(&client, by(|it| it.version = "2.11".to_owned())).await.len(), 3);
    assert!(list(&client, by(|it| it.version = "2.1".to_owned())).await.is_empty());
    let silent = prost_types::Duration { seconds: 3600, nanos: 0 };
    let filter = ClusterFilter { silent_for: Some(silent), ..ClusterFilter::default() };
    assert!(list(&client, filter).await.is_empty());

    let everything = SetAttributesRequest { muted: Some(true), ..SetAttributesRequest::default() };
    let rejected = fleet(&client).set_attributes(everything).await.unwrap_err();
    assert_eq!(rejected.code(), Code::InvalidArgument, "{rejected:?}");
    let invalid = ListRequest {
        filter: Some(by(|it| it.selector = "a in b".to_owned())),
        ..ListRequest::default()
    };
    assert_eq!(fleet(&client).list(invalid).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_silent_cluster_is_listed_first_and_watched_across_replicas() {
    let (mut replicas, client) = start(3).await;
    // A cluster is LATE for two seconds, so a busy machine may need several attempts to keep it so.
    let late = wait::until_ok("a cluster that stays LATE", || async {
        client.heartbeat("b-1", "b-1", "2.11.6").await.unwrap();
        let mut stream = fleet(&client).watch(WatchRequest::default()).await.unwrap().into_inner();
        let first = next(&mut stream).await;
        assert!(first.reset && first.clusters.len() == 3, "{first:?}");
        set_interval(&client, 1).await;
        let change = next_with(&mut stream, ClusterState::Late..).await;
        set_interval(&client, 3600).await;
        let state = describe(&client).await.cluster.unwrap().state();
        if state == ClusterState::Late { Ok(change) } else { Err(format!("{state:?}")) }
    })
    .await;

    // Another replica continues after the same change.
    replicas.kill(0);
    let other = replicas.client(1);
    let resumed = WatchRequest { resume_token: late.resume_token, ..WatchRequest::default() };
    let mut stream = wait::until_ok("another leader", || {
        let (mut fleet, request) = (fleet(&other), resumed.clone());
        async move { fleet.watch(request).await }
    })
    .await
    .into_inner();
    set_interval(&other, 1).await;
    loop {
        let change = next(&mut stream).await;
        assert!(!change.reset, "{change:?}");
        if change.clusters.iter().any(|it| it.id == "b-1" && it.state() >= ClusterState::Missing) {
            break;
        }
    }
    let by_severity =
        ListRequest { order: ListOrder::Severity.into(), page_size: 2, ..ListRequest::default() };
    let page = fleet(&other).list(by_severity.clone()).await.unwrap().into_inner();
    assert_eq!(page.clusters[0].id, "b-1");
    let by_severity = ListRequest { page_token: page.next_page_token, ..by_severity };
    let page = fleet(&other).list(by_severity).await.unwrap().into_inner();
    assert_eq!((page.clusters.len(), page.next_page_token.as_str()), (1, ""));

    // The count starts again after an election.
    let described = wait::until_ok("two missing heartbeats", || async {
        let described = describe(&other).await;
        let missed = described.cluster.as_ref().unwrap().missed;
        if missed >= 2 { Ok(described) } else { Err(missed) }
    })
    .await;
    assert!(described.events.iter().any(|event| event.r#type == "ClusterUnknown"));
    let summary = fleet(&other).summary(SummaryRequest {}).await.unwrap().into_inner();
    assert_eq!((summary.total, summary.problems.len()), (3, 1));

    set_interval(&other, 3600).await;
    other.heartbeat("b-1", "b-1", "2.11.6").await.unwrap();
    next_with(&mut stream, ..=ClusterState::Recovering).await;
}

#[tokio::test]
async fn events_can_be_followed_and_continued() {
    let (_replicas, client) = start(1).await;
    client.delete("b-1").await.unwrap();
    let request = EventsRequest { follow: true, last: 1, ..EventsRequest::default() };
    let mut stream = fleet(&client).events(request).await.unwrap().into_inner();
    let first = stream.message().await.unwrap().unwrap();
    assert_eq!(first.events.len(), 1, "{first:?}");
    client.delete("a-1").await.unwrap();
    let next = tokio::time::timeout(wait::TIMEOUT, stream.message()).await.unwrap();
    let next = next.unwrap().unwrap();
    assert_eq!(next.events[0].r#type, "ClusterDeleted");
    assert!(next.events[0].id > first.events[0].id);

    let after = EventsRequest { after_id: first.last_id, ..EventsRequest::default() };
    let mut stream = fleet(&client).events(after).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().events, next.events);
    assert_eq!(stream.message().await.unwrap(), None);
    let unknown = EventsRequest { after_id: "x".to_owned(), ..EventsRequest::default() };
    assert_eq!(fleet(&client).events(unknown).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn maintenance_and_outages_are_checked() {
    let (_replicas, client) = start(1).await;
    let now = fleet(&client).summary(SummaryRequest {}).await.unwrap().into_inner().time.unwrap();
    let window = |seconds: i64| StartMaintenanceRequest {
        window: Some(MaintenanceWindow {
            name: "upgrade".to_owned(),
            end: Some(timestamp(now.seconds + seconds)),
            ..MaintenanceWindow::default()
        }),
        ..StartMaintenanceRequest::default()
    };
    let started = fleet(&client).start_maintenance(window(600)).await.unwrap().into_inner();
    assert_eq!(started.clusters, 3);
    assert_eq!(
        fleet(&client).start_maintenance(window(-600)).await.unwrap_err().code(),
        Code::InvalidArgument
    );
    let summary = fleet(&client).summary(SummaryRequest {}).await.unwrap().into_inner();
    assert_eq!((summary.in_maintenance, summary.maintenance.len()), (3, 1));
    let outage = muster_proto::v1::Outage {
        start: Some(timestamp(now.seconds)),
        end: Some(timestamp(now.seconds + 600)),
        region: String::new(),
    };
    let declared = DeclareOutageRequest { outage: Some(outage) };
    let rejected = fleet(&client).declare_outage(declared).await.unwrap_err();
    assert!(rejected.message().contains("before now"), "{rejected:?}");
}
