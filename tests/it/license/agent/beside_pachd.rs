//! An agent beside a pachd that is registered and sends its own heartbeats.

use muster_pachyderm::admin_v2::ClusterInfo;
use muster_pachyderm::auth_v2::{AuthorizeRequest, ResourceType};
use muster_pachyderm::enterprise_v2::{GetStateResponse, State};
use muster_pachyderm::license_v2;
use muster_pachyderm::versionpb_v2::Version;
use muster_proto::v1::{ClusterState, IntervalSource};

use super::{Agent, fleet_cluster, wait_fleet_cluster};
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::mock_pachd::{CONNECTION_REFUSED, Database, MockPachd, responds};
use crate::support::replicas::Replicas;

/// A pachd 2.11.6 in this enterprise state; without one, a pachd 2.12.6.
async fn start_pachd(state: Option<State>) -> MockPachd {
    let minor = if state.is_some() { 11 } else { 12 };
    let version = Version { major: 2, minor, micro: 6, ..Version::default() };
    let info = ClusterInfo { deployment_id: "of-pachd".to_owned(), ..ClusterInfo::default() };
    let mut responses = vec![
        responds("versionpb_v2.API/GetVersion", &version),
        responds("admin_v2.API/InspectCluster", &info),
    ];
    responses.extend(state.map(|state| {
        let response = GetStateResponse { state: state.into(), ..GetStateResponse::default() };
        responds("enterprise_v2.API/GetState", &response)
    }));
    MockPachd::start(responses).await
}

/// A group in which pachd has registered `pach-7` with the secret `of-pachd`.
async fn start_with_registered_pachd() -> (Replicas, Client) {
    let (replicas, client) = Replicas::start_licensed(1).await;
    client.wait_newest_level().await;
    let request = license_v2::AddClusterRequest {
        id: "pach-7".to_owned(),
        address: "grpc://pach-7:30650".to_owned(),
        secret: "of-pachd".to_owned(),
        cluster_deployment_id: "of-pachd".to_owned(),
        ..license_v2::AddClusterRequest::default()
    };
    client.add_cluster(request).await.unwrap();
    pachd_heartbeat(&client, "of-pachd").await.unwrap();
    (replicas, client)
}

async fn pachd_heartbeat(client: &Client, secret: &str) -> Result<(), tonic::Status> {
    let request = license_v2::HeartbeatRequest {
        id: "pach-7".to_owned(),
        secret: secret.to_owned(),
        version: "2.11.6".to_owned(),
        client_id: "its-client".to_owned(),
        auth_enabled: false,
    };
    client.license.clone().heartbeat(request).await.map(drop)
}

fn start_agent_beside(replicas: &Replicas, pachd: &MockPachd) -> Agent {
    let mut agent = Agent::prepare();
    let server = replicas.pachd_address(0);
    let flags = [
        ["--enterprise-server", &server, "--id", "pach-7"],
        ["--address", "grpc://pach-7:30650", "--cluster", &pachd.address],
        ["--region", "eu", "--label", "team=data"],
    ];
    agent.launch(&flags.concat());
    agent
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_beside_a_registered_pachd_changes_neither_its_secret_nor_its_fields() {
    let (replicas, client) = start_with_registered_pachd().await;
    let pachd = start_pachd(Some(State::Active)).await;
    // Each one has another secret, as in a pod without a volume.
    for _ in 0..3 {
        let agent = start_agent_beside(&replicas, &pachd);
        agent.wait_state(State::Active).await;
        let after_agent = fleet_cluster(&replicas, "pach-7").await.unwrap();
        pachd_heartbeat(&client, "of-pachd").await.unwrap();
        for it in [after_agent, fleet_cluster(&replicas, "pach-7").await.unwrap()] {
            assert_eq!(
                [&it.region, &it.labels["team"], &it.client_id, &it.cluster_deployment_id],
                ["eu", "data", "its-client", "of-pachd"]
            );
            assert_eq!(it.interval_source(), IntervalSource::Reported);
            assert_eq!((it.state(), it.secret_rejected), (ClusterState::Healthy, false));
        }
        assert!(!agent.log_tail().contains("WARN"), "{}", agent.log_tail());
    }

    // After an upgrade, only the agent sends heartbeats.
    let agent = start_agent_beside(&replicas, &start_pachd(None).await);
    wait_fleet_cluster(&replicas, "the new version", |it| it.version == "2.12.6").await;
    agent.wait_state(State::Active).await;
    assert_eq!(replicas.metric(0, "muster_id_conflicts_total{kind=\"cluster\"}"), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_report_a_pachd_whose_heartbeat_was_rejected() {
    let (replicas, _) = start_with_registered_pachd().await;
    let _agent = start_agent_beside(&replicas, &start_pachd(Some(State::HeartbeatFailed)).await);
    let cluster =
        wait_fleet_cluster(&replicas, "a problem", |it| !it.agent_problem.is_empty()).await;
    assert!(cluster.reason.contains("its ID or secret was rejected"), "{cluster:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_report_a_paused_pachd() {
    // Before 2.8, a paused pachd lacks the version service too, but does not say that it is paused.
    for says_so in [true, false] {
        let (replicas, _) = start_with_registered_pachd().await;
        let info = ClusterInfo { paused: says_so, ..ClusterInfo::default() };
        let pachd = MockPachd::start(vec![responds("admin_v2.API/InspectCluster", &info)]).await;
        let _agent = start_agent_beside(&replicas, &pachd);
        let cluster =
            wait_fleet_cluster(&replicas, "a problem", |it| !it.agent_problem.is_empty()).await;
        assert_eq!(cluster.reason, "the agent runs, but reports: pachd is paused");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_report_a_pachd_without_its_database() {
    let (replicas, _) = start_with_registered_pachd().await;
    let no_token = tonic::Status::unauthenticated("no authentication token (try logging in)");
    let pachd = MockPachd::start(vec![
        responds("versionpb_v2.API/GetVersion", &Version { major: 2, ..Version::default() }),
        ("auth_v2.API/Authorize", Err(no_token)),
    ])
    .await;
    let _agent = start_agent_beside(&replicas, &pachd);
    let cluster = wait_fleet_cluster(&replicas, "the state of auth", |it| it.auth_enabled).await;
    assert_eq!(cluster.agent_problem, "");
    let request: AuthorizeRequest = pachd.last_message("auth_v2.API/Authorize");
    assert_eq!(request.resource.unwrap().r#type(), ResourceType::Cluster);

    let cli = Cli::connected(&replicas.pachd_address(0));
    for (database, cause) in [
        (Database::RefusesConnections, CONNECTION_REFUSED),
        (Database::Hangs, "no response within 5 s"),
    ] {
        pachd.set_database(database);
        wait_fleet_cluster(&replicas, cause, |it| it.agent_problem.ends_with(cause)).await;
        let shown = cli.ok(&["cluster", "describe", "pach-7"]);
        let reason = format!("the agent runs, but reports: pachd cannot use its database: {cause}");
        assert!(shown.contains(&reason), "{shown}");
    }

    pachd.set_database(Database::Working);
    wait_fleet_cluster(&replicas, "the recovery", |it| it.agent_problem.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_rejection_of_its_own_secret_makes_a_cluster_unhealthy() {
    let (replicas, client) = start_with_registered_pachd().await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    let outputs = || {
        let commands = [&["cluster", "list"][..], &["cluster", "describe", "pach-7"], &["status"]];
        commands.map(|command| cli.run(command).out)
    };
    let replace_secret = async |secret: &str| {
        let (id, secret) = ("pach-7".to_owned(), secret.to_owned());
        let request = license_v2::UpdateClusterRequest { id, secret, ..Default::default() };
        client.update(request).await.unwrap();
    };
    // As a released agent does it.
    replace_secret("of-agent").await;
    let mut agent = Agent::prepare();
    agent.launch(&[]);
    agent.wait_started().await;
    let request = muster_pachyderm::enterprise_v2::ActivateRequest {
        license_server: replicas.pachd_address(0),
        id: "pach-7".to_owned(),
        secret: "of-agent".to_owned(),
    };
    agent.client().enterprise.activate(request).await.unwrap();

    pachd_heartbeat(&client, "a guess").await.unwrap_err();
    assert_eq!(fleet_cluster(&replicas, "pach-7").await.unwrap().state(), ClusterState::Healthy);

    pachd_heartbeat(&client, "of-pachd").await.unwrap_err();
    agent.client().enterprise_heartbeat().await.unwrap();
    let [list, describe, status] = outputs();
    for text in [list, describe] {
        assert!(
            text.contains("down: registration") && text.contains("its secret was replaced"),
            "{text}"
        );
    }
    assert!(status.contains("pach-7 is down: registration"), "{status}");

    replace_secret("repaired").await;
    pachd_heartbeat(&client, "repaired").await.unwrap();
    wait_fleet_cluster(&replicas, "the recovery", |it| it.state() == ClusterState::Healthy).await;
}
