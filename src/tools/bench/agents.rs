//! The everyday load of a managed fleet, for measuring what its replicas need.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use muster_base::net::address::Address;
use muster_base::net::dial::{self, DIAL_TIMEOUT, TrustedCertificates};
use muster_base::net::failover::{ServerChannel, Servers};
use muster_cli::output;
use muster_cli::output::Failure;
use muster_pachyderm::license_v2::HeartbeatRequest;
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_system::saturating_cast;
use muster_types::heartbeat_metadata;
use muster_types::v1::{AgentReport, ProbeOutcome, ProbeResult};
use tokio::sync::{OnceCell, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::load::{Load, Measurement};
use super::organization::Organization;
use super::session::read_token;
use super::simulated_agent::SimulatedAgent;

/// The time between heartbeats until the server has recommended one.
const FIRST_INTERVAL: Duration = Duration::from_mins(1);

/// Results that wait to be counted. Further agents wait for room.
const RESULTS_MAX: usize = 1024;

/// Takes the latency of each heartbeat, and the code of each failed request.
type Results = mpsc::Sender<Result<Duration, Code>>;

/// Generate the everyday load of a managed fleet, and measure its heartbeats. Each client is the agent
/// of a new cluster, which is not deleted. It polls for changes, and sends a heartbeat over a new
/// connection at the interval that the server recommends. The agents start one after the other during
/// the warm-up, or during a minute if that is longer. The servers need auth.
#[derive(Debug, Args)]
pub(crate) struct Agents {
    #[command(flatten)]
    pub(super) load: Load,
    /// File with a token that has clusterAdmin.
    #[arg(long, env = "MUSTER_BENCH_TOKEN_FILE", value_name = "FILE")]
    token_file: PathBuf,
    /// Also create this many users in teams, a policy for each team, and an access report with 200 role bindings
    /// for each cluster. They are not deleted.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    users: Option<u64>,
}

impl Agents {
    pub(super) async fn measure(&self) -> Result<Measurement, Failure> {
        let token = read_token(&self.token_file)?;
        let count = self.load.clients;
        let channels = self.load.targets.channels(self.load.targets.addresses.len()).await?;
        let organization = self.users.map(Organization::new);
        let agents =
            SimulatedAgent::enroll(count, organization.as_ref(), &channels, &token).await?;
        if let Some(organization) = organization {
            organization.create(&agents, &channels, &token).await?;
        }
        output::write_stderr_line(&format!("enrolled {count} clusters"));

        let links = self.links().await?;
        let warm_up = Duration::from_secs(self.load.warm_up.into());
        let start_period = warm_up.max(FIRST_INTERVAL);
        let (sender, mut results) = mpsc::channel(RESULTS_MAX);
        let mut running = JoinSet::new();
        for ((number, agent), link) in (0..count).zip(agents).zip(links.iter().cycle()) {
            // Agents in step would share log entries, which real ones rarely do.
            let delay = (start_period * number / count).mul_f64(rand::random_range(0.99..1.0));
            running.spawn(run_agent(agent, Arc::clone(link), delay, sender.clone()));
        }

        let mut measured = Measurement::empty();
        measured.window = Duration::from_secs(self.load.seconds.into());
        let start = Instant::now() + warm_up;
        while let Ok(Some(result)) = timeout_at(start + measured.window, results.recv()).await {
            match result {
                _ if Instant::now() < start => (),
                Ok(latency) => {
                    let micros = saturating_cast(latency.as_micros());
                    measured.latencies.saturating_record(micros);
                }
                Err(code) => *measured.errors.entry(format!("{code:?}")).or_default() += 1,
            }
        }
        Ok(measured)
    }

    /// One for each of `--connections`, to the targets in turn.
    async fn links(&self) -> Result<Vec<Arc<Link>>, Failure> {
        let addresses = self.load.targets.resolve().await;
        let roots = self.load.targets.roots()?;

        let mut links = Vec::new();
        for address in addresses.into_iter().cycle().take(self.load.connection_count()) {
            links.push(Arc::new(Link { address, roots: roots.clone(), channel: OnceCell::new() }));
        }
        Ok(links)
    }
}

/// A server, and a connection to it for polls. The first poll opens the connection, because the
/// server would end connections together that were opened together.
struct Link {
    address: Address,
    roots: TrustedCertificates,
    channel: OnceCell<Channel>,
}

impl Link {
    async fn poll(&self, agent: &mut SimulatedAgent) -> Result<(), Status> {
        let connect = || Box::pin(dial::connect(&self.address, &self.roots, DIAL_TIMEOUT, |_| ()));
        let connected = self.channel.get_or_try_init(connect).await;
        let channel = connected.map_err(|error| Status::unavailable(error.to_string()))?;
        agent.sync(channel.clone()).await?;
        Ok(())
    }
}

async fn run_agent(agent: SimulatedAgent, link: Arc<Link>, delay: Duration, results: Results) {
    let heartbeat = HeartbeatRequest {
        id: agent.cluster_id().to_owned(),
        secret: agent.secret().to_owned(),
        version: "2.11.6".to_owned(),
        auth_enabled: true,
        client_id: String::new(),
    };
    let servers = Servers {
        given: vec![link.address.clone()],
        roots: link.roots.clone(),
        ..Servers::default()
    };

    sleep(delay).await;
    tokio::join!(
        poll_changes(agent, &link, &results),
        send_heartbeats(heartbeat, servers, &results)
    );
}

async fn poll_changes(mut agent: SimulatedAgent, link: &Link, results: &Results) {
    loop {
        let Err(status) = link.poll(&mut agent).await else { continue };
        if results.send(Err(status.code())).await.is_err() {
            return;
        }
        agent.pause_after_failure().await;
    }
}

async fn send_heartbeats(heartbeat: HeartbeatRequest, servers: Servers, results: &Results) {
    loop {
        let started = Instant::now();
        let sent = Box::pin(send_heartbeat(heartbeat.clone(), servers.clone())).await;
        let result = sent.as_ref().map(|_| started.elapsed()).map_err(Status::code);
        if results.send(result).await.is_err() {
            return;
        }
        sleep(sent.unwrap_or(FIRST_INTERVAL)).await;
    }
}

/// Returns the recommended interval.
async fn send_heartbeat(heartbeat: HeartbeatRequest, servers: Servers) -> Result<Duration, Status> {
    let passed = |name: &str| ProbeResult {
        name: name.to_owned(),
        outcome: ProbeOutcome::Passed.into(),
        detail: String::new(),
    };
    let probes = ["login", "storage", "url"].map(passed).to_vec();
    let report = AgentReport { probes, ..AgentReport::default() };
    let mut request = Request::new(heartbeat);
    heartbeat_metadata::insert_report(request.metadata_mut(), &report);

    let (channel, _) = ServerChannel::connect(servers, |_| false, DIAL_TIMEOUT, |_| ())
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let response = ApiClient::new(channel).heartbeat(request).await?;
    Ok(heartbeat_metadata::interval(response.metadata()).unwrap_or(FIRST_INTERVAL))
}
