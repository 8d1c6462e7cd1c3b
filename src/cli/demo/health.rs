//! Shows how the state of a cluster changes when it stops sending heartbeats and starts again.

use std::time::Duration;

use muster_proto::muster::v1::fleet_client::FleetClient;
use muster_proto::muster::v1::{ClusterFilter, EventsRequest, SetAttributesRequest};
use tokio::time::Instant;
use tonic::Status;

use super::replicas::{Replicas, RootChannel};
use super::simulated_clusters::SimulatedClusters;
use crate::output::{self, Failure};

/// LOST takes ten times the grace period of the replicas.
const TIMEOUT: Duration = Duration::from_secs(45);
/// The text of the IDs of simulated clusters.
const IDS: &str = "demo-";

/// Stops the first cluster until it is LOST, and prints its events. `interval` is the time between
/// two heartbeats of each cluster.
pub(super) async fn run(
    replicas: &Replicas,
    fleet: &SimulatedClusters,
    interval: Duration,
) -> Result<(), Failure> {
    let shown = tokio::time::timeout(TIMEOUT, show(replicas, fleet, interval)).await;
    shown.unwrap_or_else(|_| Err(Status::deadline_exceeded("the events did not arrive"))).map_err(
        |status| Failure::new("cannot show the health of a cluster").cause(status.message()),
    )
}

async fn show(
    replicas: &Replicas,
    fleet: &SimulatedClusters,
    interval: Duration,
) -> Result<(), Status> {
    let mut client = replicas
        .fleets()
        .into_iter()
        .next()
        .ok_or_else(|| Status::unavailable("there is no replica"))?;
    let filter = ClusterFilter { text: IDS.to_owned(), ..ClusterFilter::default() };
    let request = SetAttributesRequest {
        filter: Some(filter),
        interval: interval.try_into().ok(),
        ..SetAttributesRequest::default()
    };
    client.set_attributes(request).await?;
    let id = fleet.first_id().unwrap_or_default();
    // Without `follow`, to start after the events so far.
    let request = EventsRequest { cluster: id.clone(), ..EventsRequest::default() };
    let after_id = last_event(&mut client, request.clone()).await?;
    let started = Instant::now();
    print(started, &format!("{id} stops sending heartbeats"));
    fleet.pause_first(true);
    let request = EventsRequest { after_id, follow: true, ..request };
    let mut events = client.events(request).await?.into_inner();
    while let Some(response) = events.message().await? {
        for event in response.events {
            print(started, &event.message);
            match event.r#type.as_str() {
                "ClusterLost" => {
                    fleet.pause_first(false);
                    print(started, &format!("{id} sends heartbeats again"));
                }
                "ClusterRecovered" => return Ok(()),
                _ => {}
            }
        }
    }
    Err(Status::unavailable("the replica ended the stream of events"))
}

async fn last_event(
    client: &mut FleetClient<RootChannel>,
    request: EventsRequest,
) -> Result<String, Status> {
    let mut events = client.events(request).await?.into_inner();
    let mut last = String::new();
    while let Some(response) = events.message().await? {
        last = response.last_id;
    }
    Ok(last)
}

fn print(started: Instant, text: &str) {
    // The demo continues without a reader.
    drop(output::data(&format!("{:>5.1} s  {text}\n", started.elapsed().as_secs_f64())));
}
