//! Groups in several regions. `muster-chaos real --regions` tests them with network delays.

use std::time::Duration;

use muster_pachyderm::license_v2::ListClustersRequest;
use muster_proto::v1::DescribeRequest;
use muster_proto::v1::fleet_client::FleetClient;
use tonic::{Code, Request};

use crate::support::auth::{ROOT_TOKEN, activate_auth, with_token};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::operator::{Operator, join_command};
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::wait;

const FLAGS: [&str; 3] = ["--promote-after=1s", "--replace-after=3s", "--heartbeat-grace=20s"];

fn launch(replicas: &mut Replicas, at: usize, region: &str) {
    let mut command = replicas.command(at);
    replicas.launch_command(at, command.args(["--region", region, "--zone", &format!("z{at}")]));
}

fn start(regions: &[&str]) -> (Replicas, Operator) {
    let mut replicas = Replicas::prepare(regions.len(), Setup::with_flags(&FLAGS));
    for (at, region) in regions.iter().enumerate() {
        launch(&mut replicas, at, region);
    }
    replicas.wait_ready();
    let operator = Operator::new(&replicas);
    wait_regions(&operator, regions);
    (replicas, operator)
}

fn wait_regions(operator: &Operator, regions: &[&str]) {
    wait::until("the regions", || {
        let list = operator.list();
        let is_listed = |(at, region): (usize, &&str)| list["replicas"][at]["region"] == *region;
        (list["health"] == "healthy" && regions.iter().enumerate().all(is_listed)).then_some(())
    });
}

fn wait_output(operator: &Operator, words: &[&str], text: &str) -> String {
    wait::until(text, || Some(operator.run(words).out).filter(|out| out.contains(text)))
}

#[test]
fn the_layout_is_shown_and_follows_the_settings() {
    let (mut replicas, operator) = start(&["eu", "us", "us"]);
    let survives = "any one replica; region eu: yes; region us: no, it has 2 of 3 voters";
    let list = wait_output(&operator, &["list"], survives);
    assert!(list.contains("the voters are in two regions"), "{list}");
    let status = Cli::connected(&replicas.pachd_address(0)).run(&["status"]).out;
    assert!(status.contains(survives) && status.contains("in two regions"), "{status}");
    assert_eq!(operator.list()["replicas"][1]["zone"], "z1");

    replicas.kill(2);
    let survives =
        "survives: no further failure of a voter; region eu: no, it has 1 of 2 available";
    assert!(wait_output(&operator, &["list"], survives).contains("can lose 0"));
    let status = Cli::connected(&replicas.pachd_address(0)).run(&["status"]).out;
    assert!(status.contains(survives), "{status}");
    assert_eq!(operator.list()["survives"]["replicas"], 0);
    launch(&mut replicas, 2, "ap");
    let list = wait_output(&operator, &["list"], "region ap: yes; region eu: yes; region us: yes");
    assert!(!list.contains("two regions"), "{list}");
    wait_output(&operator, &["timeouts"], "round trips from r2: r0 ");
    let traffic = r#"muster_peer_traffic_bytes_total{peer="r2",peer_region="ap"}"#;
    wait::until("traffic by region", || replicas.metric(0, traffic).filter(|bytes| *bytes > 0));
}

#[test]
fn leadership_and_timeouts_are_configured_without_a_restart() {
    let (mut replicas, operator) = start(&["eu", "us", "ap"]);
    let wait_leader = |name: &str| wait::until(name, || operator.leader().filter(|it| it == name));
    operator.ok(&["prefer", "ap, us", "--interval", "1s"]);
    wait_leader("r2");
    replicas.kill(2);
    wait_leader("r1");
    launch(&mut replicas, 2, "ap");
    wait_leader("r2");
    wait_output(&operator, &["describe"], "ap, us; leadership moves at most once in 1s");
    let misspelt = operator.run(&["prefer", "EU"]);
    assert!(misspelt.code == 1 && misspelt.err.contains("one of: ap, eu, us"), "{misspelt:?}");
    assert_eq!(operator.ok(&["prefer", "--none"]), "preferred regions: none\n");

    operator.ok(&["timeouts", "--election", "3s", "--heartbeat", "300ms"]);
    wait_output(&operator, &["timeouts"], "election 3000ms, heartbeat 300ms (fixed)");
    for at in 0..3 {
        let timeout = || replicas.metric(at, "muster_raft_election_timeout_seconds");
        wait::until("the timeout on each replica", || timeout().filter(|it| *it == 3));
    }
    let invalid = operator.run(&["timeouts", "--election", "1s", "--heartbeat", "900ms"]);
    assert!(invalid.code != 0 && invalid.err.contains("at most a third"), "{invalid:?}");
    operator.ok(&["timeouts", "--auto"]);
    wait_output(&operator, &["timeouts"], "(automatic)");
}

#[tokio::test]
async fn an_observer_reads_locally_and_never_rejects_a_heartbeat_by_itself() {
    let mut replicas = Replicas::start_first(2, Setup::with_flags(&FLAGS));
    let (leader, observer) = (replicas.client(0), replicas.client(1));
    let operator = Operator::new(&replicas);
    let token = replicas.folder().join("join-token");
    std::fs::write(&token, operator.ok(&["token"])).unwrap();
    let mut command = join_command(&replicas, 1, 0, &token);
    replicas.launch_command(1, command.args(["--region", "ap", "--role", "observer"]));
    wait_regions(&operator, &["", "ap"]);
    let promoted = operator.run(&["promote", "r1", "--force", "--yes"]);
    assert!(promoted.err.contains("runs with --role observer"), "{promoted:?}");

    leader.activate(&code()).await.unwrap();
    observer.add_with_request_id("a", "a", "s").await.unwrap();
    observer.heartbeat("a", "s", "2.11.6").await.unwrap();
    activate_auth(&leader).await;
    let list = async |staleness: Option<&str>| {
        let mut request = with_token(ListClustersRequest {}, ROOT_TOKEN);
        if let Some(staleness) = staleness {
            request.metadata_mut().insert("staleness", staleness.parse().unwrap());
        }
        let response = observer.license.clone().list_clusters(request).await?;
        assert!(response.get_ref().clusters.iter().any(|cluster| cluster.id == "a"));
        Ok::<_, tonic::Status>(response.metadata().contains_key("staleness"))
    };
    wait::until_ok("a local read", || async {
        list(None).await.ok().filter(|has_age| *has_age).ok_or("the leader was asked")
    })
    .await;
    assert!(!list(Some("0s")).await.unwrap(), "a linearizable read has no age");

    replicas.kill(0);
    // Without a leader, the observer holds the heartbeat instead of rejecting it.
    let unknown = observer.heartbeat("unknown", "s", "2.11.6");
    if let Ok(response) = tokio::time::timeout(Duration::from_secs(3), unknown).await {
        assert_eq!(response.unwrap_err().code(), Code::Unavailable);
    }
    wait::until_ok("a state that is too old", || async { list(None).await.err().ok_or("recent") })
        .await;
    assert!(list(Some("10m")).await.unwrap());
}

#[tokio::test]
async fn a_disconnected_region_causes_one_event() {
    let (mut replicas, operator) = start(&["eu", "us", "ap"]);
    operator.ok(&["prefer", "eu"]);
    wait::until("a leader in eu", || operator.leader().filter(|name| name == "r0"));
    let (client, cli) = (replicas.client(0), Cli::connected(&replicas.pachd_address(0)));
    client.activate(&code()).await.unwrap();
    for region in ["ap", "us"] {
        client.add_with_request_id(region, region, "s").await.unwrap();
        cli.ok(&["cluster", "update", region, "--region", region, "--interval", "1h"]);
        client.heartbeat(region, "s", "2.11.6").await.unwrap();
    }
    replicas.kill(2);
    let events = || cli.run(&["cluster", "events"]).out;
    let wait_event =
        |text: &str| wait::until(text, || Some(events()).filter(|it| it.contains(text)));
    wait_event("RegionDisconnected");
    // Only now, so that no cluster is late before a slow group has noticed the loss.
    for region in ["ap", "us"] {
        cli.ok(&["cluster", "update", region, "--interval", "5s"]);
    }
    // The cluster in the connected region is silent for as long as the other one.
    wait_event("ClusterUnknown");
    let state = async |id: &str| {
        let request = Request::new(DescribeRequest { id: id.to_owned() });
        let described = FleetClient::new(client.channel.clone()).describe(request).await.unwrap();
        described.into_inner().cluster.unwrap().state().as_str_name()
    };
    assert_eq!(state("us").await, "CLUSTER_STATE_LATE");
    assert_eq!(state("ap").await, "CLUSTER_STATE_HEALTHY");
    launch(&mut replicas, 2, "ap");
    let events = wait_event("RegionReconnected");
    assert_eq!(events.matches("RegionDisconnected").count(), 1, "{events}");
    assert!(!events.contains("MemberUnreachable"), "{events}");
}

#[test]
fn invalid_regions_and_roles_are_reported() {
    let flags = ["serve", "--check-config", "--data=d", "--region=eu west", "--role=leader"];
    let output = muster().args(flags).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(78), "{errors}");
    assert!(errors.contains("63 letters") && errors.contains("voter or observer"), "{errors}");
}
