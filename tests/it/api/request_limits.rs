//! Requests that change or search many clusters: their limits, dry runs and failures.

use futures::{StreamExt as _, TryStreamExt as _};
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::{ClusterFilter, EventsRequest, ListRequest, SetAttributesRequest};
use tonic::Code;
use tonic::codec::CompressionEncoding;

use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::replicas::Replicas;

async fn start(ids: impl Iterator<Item = String>) -> (Replicas, Client, Cli) {
    let (replicas, client) = Replicas::start_licensed(1).await;
    client.wait_newest_level().await;
    let added = ids.map(|id| {
        let client = &client;
        async move { client.add(&id, "grpc://member:1").await }
    });
    futures::stream::iter(added).buffered(64).try_collect::<Vec<_>>().await.unwrap();
    let cli = Cli::connected(&replicas.pachd_address(0));
    (replicas, client, cli)
}

#[tokio::test]
async fn long_lists_are_refused_with_their_limit() {
    let (_replicas, client, _) = start(std::iter::empty()).await;
    let plain = FleetClient::new(client.channel.clone());
    for mut fleet in [plain.clone(), plain.send_compressed(CompressionEncoding::Gzip)] {
        let many = || vec!["a".to_owned(); 16_000];
        let filter = Some(ClusterFilter { regions: many(), ..ClusterFilter::default() });
        let refusals = [
            fleet.events(EventsRequest { types: many(), ..<_>::default() }).await.unwrap_err(),
            fleet.list(ListRequest { filter, ..<_>::default() }).await.unwrap_err(),
            fleet
                .set_attributes(SetAttributesRequest { remove_labels: many(), ..<_>::default() })
                .await
                .unwrap_err(),
        ];
        let lists = ["event types in a filter", "regions in a filter", "labels to remove"];
        for (refused, list) in refusals.iter().zip(lists) {
            let expected = format!("the maximum of 1024 {list} is reached");
            assert_eq!((refused.code(), refused.message()), (Code::ResourceExhausted, &*expected));
        }
    }
}

#[tokio::test]
async fn a_change_that_one_cluster_rejects_changes_none() {
    let (_replicas, _, cli) = start((0..1100).map(|number| format!("c{number:04}"))).await;
    let labels: Vec<String> = (0..32).map(|number| format!("l{number}=x")).collect();
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    cli.ok(&[&["cluster", "label", "c1050"], labels.as_slice()].concat());
    let refused = cli.fails(&["cluster", "label", "-l", "!none", "new=1", "--yes"]);
    assert!(refused.contains("32 labels") && refused.contains("\"c1050\""), "{refused}");
    assert_eq!(cli.ok(&["cluster", "list", "-l", "new", "-o", "name"]), "");

    let changed = cli.ok(&["cluster", "label", "-l", "!none", "new=1", "l0-", "--yes"]);
    assert!(changed.starts_with("changed 1100 clusters"), "{changed}");
}

#[tokio::test]
async fn dry_runs_reject_what_the_change_would_reject() {
    let (_replicas, _, cli) = start(["a".to_owned()].into_iter()).await;
    let long = "x".repeat(1025);
    let maintenance = ["silence", "create", "m", "-l", "team"];
    for (command, problem) in [
        (vec!["cluster", "update", "a", "--region", "not valid!"], "invalid region"),
        (vec!["cluster", "update", "a", "--tier", "a/b"], "invalid tier"),
        (vec!["cluster", "update", "a", "--interval", "1000h"], "30 days"),
        (vec!["cluster", "update", "a", "--interval", "900us"], "100 ms"),
        ([&maintenance[..], &["--until", "2001-01-01"]].concat(), "in the past"),
        ([&maintenance[..], &["--for", "1h", "--reason", &long]].concat(), "longer than 1024"),
    ] {
        let refused = cli.run(&[&command[..], &["--dry-run"]].concat());
        assert!(refused.code == 2 && refused.err.contains(problem), "{command:?}: {refused:?}");
    }
}

#[tokio::test]
async fn a_maintenance_covers_all_its_regions() {
    let regions = ["eu", "us", "ap"];
    let (_replicas, _, cli) = start(regions.map(str::to_owned).into_iter()).await;
    for region in regions {
        cli.ok(&["cluster", "update", region, "--region", region]);
    }
    cli.ok(&["silence", "create", "up", "--region", "eu,us", "--for", "1h", "--yes"]);
    let listed = cli.ok(&["silence", "list"]);
    assert!(listed.contains("2 of 3 clusters are silenced"), "{listed}");
}
