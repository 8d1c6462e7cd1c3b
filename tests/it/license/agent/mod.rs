//! `muster agent`: registration, heartbeats, and the license while the server is unavailable.

mod beside_pachd;
mod silent_relay;

use std::fs;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use muster_pachyderm::auth_v2::RevokeAuthTokenRequest;
use muster_pachyderm::enterprise_v2::{PauseRequest, PauseStatusRequest, State};
use muster_pachyderm::license_v2;
use muster_pachyderm::license_v2::ClusterStatus;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::{
    ClusterFilter, ClusterState, FleetCluster, IntervalSource, ListRequest, SetAttributesRequest,
};
use tempfile::TempDir;
use tonic::Request;
use tonic::metadata::MetadataValue;

use crate::support::auth::{
    ROOT_TOKEN, create_robot_token, set_roles, start_with_auth, with_token,
};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::process::{EXIT_DAMAGED, Process, tail};
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::{ports, wait};

/// An agent on the loopback with a short heartbeat interval.
struct Agent {
    // Dropped before the folder: stops the process, and prints its log after a failure.
    process: Option<Process>,
    folder: TempDir,
    port: u16,
}

impl Agent {
    fn prepare() -> Agent {
        Agent { folder: tempfile::tempdir().unwrap(), port: ports::free(), process: None }
    }

    fn launch(&mut self, arguments: &[&str]) {
        self.launch_with(arguments, &[]);
    }

    fn launch_with(&mut self, arguments: &[&str], environment: &[(&str, &str)]) {
        self.launch_without_interval(&[&["--interval", "200ms"], arguments].concat(), environment);
    }

    /// Starts an agent that uses the recommended interval.
    fn launch_without_interval(&mut self, arguments: &[&str], environment: &[(&str, &str)]) {
        let mut command = muster();
        command
            .arg("agent")
            .args(["--listen", &format!("127.0.0.1:{}", self.port)])
            .arg("--record")
            .arg(self.record())
            .args(arguments)
            .env("HOME", self.folder.path())
            .envs(environment.iter().copied());
        self.process = Some(Process::spawn("agent", &mut command, &self.log()));
    }

    fn record(&self) -> PathBuf {
        self.folder.path().join("record")
    }

    fn log(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    fn log_tail(&self) -> String {
        tail(&self.log(), 40)
    }

    fn address(&self) -> String {
        format!("grpc://127.0.0.1:{}", self.port)
    }

    fn client(&self) -> Client {
        Client::new(&format!("http://127.0.0.1:{}", self.port))
    }

    async fn wait_started(&self) {
        wait::until_ok("the agent", || async { self.client().version().await }).await;
    }

    async fn wait_state(&self, state: State) {
        wait::until_ok(&format!("the state {state:?} of the agent"), || async {
            let now = self.client().enterprise_state().await.map_err(|e| e.to_string())?;
            if now == state { Ok(()) } else { Err(format!("{now:?}\n{}", self.log_tail())) }
        })
        .await;
    }

    fn wait_log(&self, text: &str) {
        wait::until(&format!("the log message `{text}`"), || {
            self.log_tail().contains(text).then_some(())
        });
    }

    fn kill(&mut self) {
        self.process.take().unwrap().kill();
    }

    fn terminate(&mut self) -> ExitStatus {
        self.process.take().unwrap().terminate()
    }
}

/// Starts an agent, and a command line for it and the enterprise server.
async fn start_agent(replicas: &Replicas, arguments: &[&str]) -> (Agent, Cli) {
    let mut agent = Agent::prepare();
    agent.launch(arguments);
    agent.wait_started().await;
    let cli = Cli::new();
    cli.context("es", &replicas.pachd_address(0));
    cli.context("member", &agent.address());
    cli.ok(&["config", "set", "active-context", "member"]);
    cli.ok(&["config", "set", "active-enterprise-context", "es"]);
    (agent, cli)
}

fn register(cli: &Cli, replicas: &Replicas, agent: &Agent) {
    let (server, address) = (replicas.pachd_address(0), agent.address());
    let mut register =
        vec!["enterprise", "register", "--id", "pach-1", "--pachd-address", &address];
    register.extend(["--enterprise-server-address", server.trim_start_matches("grpc://")]);
    assert_eq!(cli.ok(&register), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn d98_a_registered_agent_follows_the_license_server() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    let (agent, cli) = start_agent(&replicas, &["--deployment-id", "its-deployment"]).await;

    // A failed registration is rolled back.
    let unreachable =
        ["enterprise", "register", "--id", "pach-1", "--enterprise-server-address", "127.0.0.1:1"];
    let error = cli.fails(&unreachable);
    assert!(error.contains("could not register with the license server"), "{error}");
    assert!(client.cluster("pach-1").await.unwrap().is_none());

    // The defaults are the agent's own address and deployment ID.
    assert_eq!(cli.ok(&["enterprise", "register", "--id", "pach-1"]), "");
    assert_eq!(agent.client().enterprise_state().await.unwrap(), State::Active);
    let row = client.cluster("pach-1").await.unwrap().unwrap();
    assert_eq!((row.address, row.version), (agent.address(), "2.11.6".to_owned()));
    let first = row.last_heartbeat.unwrap();
    let user = client.user_clusters().await.unwrap().remove(0);
    assert_eq!(user.address, agent.address());
    assert_eq!(user.cluster_deployment_id, "its-deployment");
    assert_eq!(agent.client().inspect().await.unwrap().deployment_id, "its-deployment");
    wait::until_ok("the next heartbeat", || async {
        let row = client.cluster("pach-1").await.map_err(|e| e.to_string())?.unwrap();
        if row.last_heartbeat == Some(first) { Err("none yet".to_owned()) } else { Ok(()) }
    })
    .await;

    client.activate_until(&code(), Some(1_600_000_000)).await.unwrap();
    agent.wait_state(State::Expired).await;
    client.activate(&code()).await.unwrap();
    agent.wait_state(State::Active).await;

    cli.ok(&["license", "delete-cluster", "--id", "pach-1"]);
    agent.wait_state(State::HeartbeatFailed).await;
    cli.ok(&["enterprise", "deactivate"]);
    agent.wait_state(State::None).await;
    register(&cli, &replicas, &agent);
    agent.wait_state(State::Active).await;

    let mut enterprise = agent.client().enterprise;
    enterprise.pause(PauseRequest {}).await.unwrap_err();
    let status = enterprise.pause_status(PauseStatusRequest {}).await.unwrap();
    assert_eq!(status.into_inner().status, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_can_be_registered_while_auth_is_on() {
    let replicas = start_with_auth(1).await;
    let (agent, cli) = start_agent(&replicas, &[]).await;
    cli.ok_with(&["auth", "use-auth-token", "--enterprise"], &format!("{ROOT_TOKEN}\n"));
    assert_eq!(cli.ok(&["auth", "whoami", "--enterprise"]), "You are \"pach:root\"\n");
    register(&cli, &replicas, &agent);
    assert!(cli.ok(&["enterprise", "get-state"]).contains("state: ACTIVE\n"));
    let row = cluster_with_auth(&replicas.client(0), "pach-1").await.unwrap();
    assert!(row.last_heartbeat.is_some(), "{row:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_stay_licensed_without_the_server() {
    let (mut replicas, _) = Replicas::start_licensed(1).await;
    let (mut agent, cli) = start_agent(&replicas, &[]).await;
    register(&cli, &replicas, &agent);
    agent.wait_state(State::Active).await;
    replicas.kill(0);
    drop(agent.client().enterprise_heartbeat().await);
    assert_eq!(agent.client().enterprise_state().await.unwrap(), State::Active);

    agent.kill();
    agent.launch(&[]);
    agent.wait_started().await;
    assert_eq!(agent.client().enterprise_state().await.unwrap(), State::Active);
    assert_eq!(agent.client().enterprise_code().await.unwrap().activation_code, code());

    replicas.launch(0);
    replicas.wait_ready();
    wait::until_ok("a heartbeat after the restart of the server", || async {
        agent.client().enterprise_heartbeat().await
    })
    .await;

    // A damaged record is not used.
    agent.terminate();
    let mut bytes = fs::read(agent.record()).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    fs::write(agent.record(), bytes).unwrap();
    agent.launch(&[]);
    let status = agent.process.take().unwrap().wait();
    assert_eq!(status.code(), Some(EXIT_DAMAGED), "{}", agent.log_tail());
}

/// A cluster as operators see it.
async fn fleet_cluster(replicas: &Replicas, id: &str) -> Option<FleetCluster> {
    let mut fleet = FleetClient::new(replicas.client(0).channel);
    let filter = ClusterFilter { ids: vec![id.to_owned()], ..ClusterFilter::default() };
    let request = ListRequest { filter: Some(filter), ..ListRequest::default() };
    let request = with_token(request, ROOT_TOKEN);
    fleet.list(request).await.unwrap().into_inner().clusters.pop()
}

/// Waits until operators see the cluster `pach-7` like this.
async fn wait_fleet_cluster(
    replicas: &Replicas,
    what: &str,
    is_right: impl Fn(&FleetCluster) -> bool,
) -> FleetCluster {
    wait::until_ok(what, || async {
        match fleet_cluster(replicas, "pach-7").await {
            Some(cluster) if is_right(&cluster) => Ok(cluster),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_report_region_labels_and_the_status_of_their_cluster() {
    let setup = Setup::with_flags(&["--heartbeat-grace", "1s"]);
    let replicas = Replicas::start_with(1, setup);
    replicas.client(0).activate(&code()).await.unwrap();
    // A new group ignores reports until its feature level is raised.
    replicas.client(0).wait_newest_level().await;
    let (server, started) = (replicas.pachd_address(0), Instant::now());

    // Another agent takes the role of the pachd.
    let mut pachd = Agent::prepare();
    pachd.launch(&["--report-version", "2.12.3"]);
    pachd.wait_started().await;
    let mut agent = Agent::prepare();
    let address = pachd.address();
    let registration = ["--enterprise-server", &server, "--id", "pach-7", "--address", &address];
    let attributes = ["--region", "eu", "--label", "team=data", "--cluster", &address];
    let labels = ("MUSTER_AGENT_LABEL", "ignored=because-of-the-flag");
    agent.launch_with(&[registration, attributes].concat(), &[labels]);

    let is_available =
        |cluster: &FleetCluster| cluster.agent_problem.is_empty() && cluster.version == "2.12.3";
    let cluster = wait_fleet_cluster(&replicas, "the first heartbeat", is_available).await;
    assert_eq!((cluster.region.as_str(), cluster.labels.len()), ("eu", 1));
    assert_eq!(cluster.labels["team"], "data");
    assert_eq!(cluster.interval_source(), IntervalSource::Reported);
    assert_eq!(cluster.interval.unwrap().nanos, 200_000_000);

    // The agent still sends heartbeats, but the cluster is missing.
    pachd.kill();
    let cluster = wait_fleet_cluster(&replicas, "the state MISSING", |cluster| {
        cluster.state() >= ClusterState::Missing
            && cluster.agent_problem == "pachd does not respond: connection refused"
    })
    .await;
    let may_be_lost = started.elapsed() >= Duration::from_secs(10);
    assert!(cluster.state() == ClusterState::Missing || may_be_lost, "{cluster:?}");
    assert_eq!(cluster.version, "2.12.3");
    let last = cluster.last_heartbeat;
    wait_fleet_cluster(&replicas, "another heartbeat", |it| it.last_heartbeat != last).await;
    assert_eq!(agent.client().enterprise_state().await.unwrap(), State::Active);

    pachd.launch(&["--report-version", "2.12.4"]);
    wait_fleet_cluster(&replicas, "the recovery", |cluster| {
        cluster.state() == ClusterState::Healthy
            && cluster.agent_problem.is_empty()
            && cluster.version == "2.12.4"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_report_whether_auth_is_active() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let server = replicas.pachd_address(0);
    let mut agent = Agent::prepare();
    let token = agent.folder.path().join("token");
    fs::write(&token, ROOT_TOKEN).unwrap();
    let token_file = format!("--enterprise-server-token-file={}", token.display());
    let cluster_token_file = format!("--cluster-token-file={}", token.display());
    // The server is also the pachd of the cluster.
    let arguments = [
        ["--enterprise-server", &server, "--id", "pach-7"],
        ["--address", &server, "--cluster", &server],
    ]
    .concat();
    for cluster_token in [None, Some(cluster_token_file.as_str())] {
        agent.launch(
            &[&arguments[..], &[&token_file], &cluster_token.into_iter().collect::<Vec<_>>()]
                .concat(),
        );
        wait_fleet_cluster(&replicas, "active auth", |cluster| cluster.auth_enabled).await;
        agent.terminate();
        let request = license_v2::DeleteClusterRequest { id: "pach-7".to_owned() };
        client.license.clone().delete_cluster(with_token(request, ROOT_TOKEN)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_use_the_recommended_interval() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    let server = replicas.pachd_address(0);
    let mut agent = Agent::prepare();
    let registration =
        ["--enterprise-server", &server, "--id", "pach-7", "--address", "grpc://pach-7:30650"];
    agent.launch_without_interval(&registration, &[]);
    // A new group ignores reports until its feature level is raised.
    let interval = wait::until_ok("the reported interval", || async {
        agent.client().enterprise_heartbeat().await.map_err(|error| error.to_string())?;
        let cluster = fleet_cluster(&replicas, "pach-7").await.ok_or("not registered")?;
        let is_reported = cluster.interval_source() == IntervalSource::Reported;
        is_reported.then_some(cluster.interval).ok_or_else(|| "not reported".to_owned())
    })
    .await;
    assert_eq!(interval.unwrap().seconds, 60);
    agent.terminate();

    // What operators configure takes precedence.
    let filter = ClusterFilter { ids: vec!["pach-7".to_owned()], ..ClusterFilter::default() };
    let request = SetAttributesRequest {
        filter: Some(filter),
        interval: Some(prost_types::Duration { seconds: 0, nanos: 300_000_000 }),
        ..SetAttributesRequest::default()
    };
    FleetClient::new(client.channel).set_attributes(request).await.unwrap();
    agent.launch_without_interval(&[], &[]);
    let mut last = None;
    for _ in 0..4 {
        let cluster = wait_fleet_cluster(&replicas, "the next heartbeat", |cluster| {
            cluster.last_heartbeat != last
        })
        .await;
        last = cluster.last_heartbeat;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_with_invalid_reports_are_accepted() {
    let (_replicas, client) = Replicas::start_licensed(1).await;
    let secret = client.add("pach-7", "grpc://pach-7:30650").await.unwrap();
    let heartbeat = license_v2::HeartbeatRequest {
        id: "pach-7".to_owned(),
        secret,
        version: "2.11.6".to_owned(),
        ..license_v2::HeartbeatRequest::default()
    };
    let recommended = async |report: Option<&[u8]>| {
        let mut request = Request::new(heartbeat.clone());
        if let Some(report) = report {
            let report = MetadataValue::from_bytes(report);
            request.metadata_mut().insert_bin("muster-agent-report-bin", report);
        }
        let response = client.license.clone().heartbeat(request).await.unwrap();
        response.metadata().get("muster-heartbeat-interval").cloned()
    };
    assert_eq!(recommended(None).await, None, "Pachyderm clusters send no report");
    for report in [b"".as_slice(), b"\xff\xff", &[b'x'; 8000]] {
        assert_eq!(recommended(Some(report)).await.unwrap(), "60000");
    }
}

/// The row of a cluster while auth is on.
async fn cluster_with_auth(client: &Client, id: &str) -> Option<ClusterStatus> {
    let request = with_token(license_v2::ListClustersRequest {}, ROOT_TOKEN);
    let rows = client.license.clone().list_clusters(request).await.unwrap().into_inner().clusters;
    rows.into_iter().find(|row| row.id == id)
}

async fn wait_address(client: &Client, address: &str) {
    wait::until_ok(&format!("the registration of {address}"), || async {
        match cluster_with_auth(client, "pach-7").await {
            Some(row) if row.address == address && row.last_heartbeat.is_some() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_update_their_registration_at_each_start() {
    let replicas = start_with_auth(3).await;
    let client = replicas.client(0);
    set_roles(&client, ROOT_TOKEN, "robot:members", &["licenseAdmin"]).await.unwrap();
    let token = create_robot_token(&client, "members", 0).await;
    let mut agent = Agent::prepare();
    let file = agent.folder.path().join("token");
    let token_file = format!("--enterprise-server-token-file={}", file.display());
    let start = |agent: &mut Agent, at: usize, address: &str| {
        let server = replicas.pachd_address(at);
        let registration = ["--enterprise-server", &server, "--id", "pach-7", "--address", address];
        agent.launch(&[&registration[..], &[token_file.as_str()]].concat());
    };

    // The token file is created later, with a line break at the end.
    start(&mut agent, 0, "grpc://first:30650");
    agent.wait_started().await;
    agent.wait_log("cannot read the token");
    assert_eq!(agent.client().enterprise_state().await.unwrap(), State::None);
    fs::write(&file, format!("{token}\n")).unwrap();
    wait_address(&client, "grpc://first:30650").await;
    agent.wait_state(State::Active).await;

    // The next start updates the registration, at any replica.
    assert_eq!(agent.terminate().code(), Some(0));
    start(&mut agent, 1, "grpc://second:30650");
    wait_address(&replicas.client(1), "grpc://second:30650").await;
    agent.wait_state(State::Active).await;

    // With a revoked token, the agent starts and stays licensed.
    let request = RevokeAuthTokenRequest { token: token.clone() };
    client.auth.clone().revoke_auth_token(with_token(request, ROOT_TOKEN)).await.unwrap();
    assert_eq!(agent.terminate().code(), Some(0));
    start(&mut agent, 2, "grpc://third:30650");
    agent.wait_started().await;
    agent.wait_log("provided auth token is corrupted or has expired");
    assert_eq!(agent.client().enterprise_state().await.unwrap(), State::Active);
    assert_eq!(cluster_with_auth(&client, "pach-7").await.unwrap().address, "grpc://second:30650");

    // A new token is read without a restart.
    fs::write(&file, create_robot_token(&client, "members", 0).await).unwrap();
    wait_address(&client, "grpc://third:30650").await;
    let printed = fs::read_to_string(agent.log()).unwrap();
    assert!(!printed.contains(&token), "the token is in the log");
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_need_permission_to_register() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let token = create_robot_token(&client, "plain", 0).await;
    let server = replicas.pachd_address(0);
    let mut agent = Agent::prepare();
    let arguments =
        ["--enterprise-server", &server, "--id", "pach-7", "--address", "grpc://pach-7:30650"];
    agent.launch_with(&arguments, &[("ENTERPRISE_SERVER_TOKEN", &token)]);
    agent.wait_started().await;
    agent.wait_log("needs permissions [CLUSTER_LICENSE_ADD_CLUSTER]");
    assert_eq!(cluster_with_auth(&client, "pach-7").await, None);
    set_roles(&client, ROOT_TOKEN, "robot:plain", &["licenseAdmin"]).await.unwrap();
    agent.wait_state(State::Active).await;
}
