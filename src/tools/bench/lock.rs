//! Benchmark of the time until all agents have confirmed a lock.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use muster_base::secrets::entropy;
use muster_cli::output::Failure;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{LockUserRequest, UnlockUserRequest};
use muster_system::saturating_cast;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::load::{Load, Measurement};
use super::session::{read_token, request_failure, signed};
use super::simulated_agent::SimulatedAgent;

/// Confirmations that wait to be counted. Further agents wait for room.
const CONFIRMATIONS_MAX: usize = 64;
const CONFIRMATION_TIMEOUT: Duration = Duration::from_mins(1);

/// Measure the time from a lock until all agents have confirmed it. Each client is the agent of a
/// new cluster, which is not deleted, and confirms without asking a pachd. One user after the other
/// is locked, and then unlocked. The servers need auth.
#[derive(Debug, Args)]
pub(crate) struct Lock {
    #[command(flatten)]
    pub(super) load: Load,
    /// File with a token that has clusterAdmin.
    #[arg(long, env = "MUSTER_BENCH_TOKEN_FILE", value_name = "FILE")]
    token_file: PathBuf,
}

impl Lock {
    pub(super) async fn measure(&self) -> Result<Measurement, Failure> {
        let token = read_token(&self.token_file)?;
        let channels = self.load.connect().await?;
        let run = entropy::uuid();
        let count = self.load.clients;

        let (user, _) = watch::channel(String::new());
        let (confirmations, mut confirmed) = mpsc::channel(CONFIRMATIONS_MAX);
        let mut agents = JoinSet::new();
        let enrolled = SimulatedAgent::enroll(count, None, &channels, &token).await?;
        for (agent, channel) in enrolled.into_iter().zip(channels.iter().cloned().cycle()) {
            agents.spawn(run_agent(agent, channel, user.subscribe(), confirmations.clone()));
        }

        let channel = channels.first().ok_or_else(|| Failure::new("there is no connection"))?;
        let mut management = ManagementClient::new(channel.clone());
        let mut measured = Measurement::empty();
        // The first round also waits for the start of the agents, and does not count.
        for round in 0_u64.. {
            let name = format!("user:bench-{run}-{round}@bench.example");
            user.send_replace(name.clone());
            let started = Instant::now();
            let lock = LockUserRequest { user: name.clone(), reason: "benchmark".to_owned() };
            let locked = management.lock_user(signed(lock, &token)).await;
            locked.map_err(|status| request_failure("lock a user", &status))?;
            wait_for_agents(count, &mut confirmed, &mut measured).await?;
            let elapsed = started.elapsed();
            let unlocked =
                management.unlock_user(signed(UnlockUserRequest { user: name }, &token)).await;
            unlocked.map_err(|status| request_failure("unlock a user", &status))?;

            if round > 0 {
                measured.latencies.saturating_record(saturating_cast(elapsed.as_micros()));
                measured.window += started.elapsed();
            }
            if measured.window.as_secs() >= self.load.seconds.into() {
                break;
            }
        }
        Ok(measured)
    }
}

/// Also counts the failed requests of the agents.
async fn wait_for_agents(
    mut missing: u32,
    confirmed: &mut mpsc::Receiver<Result<(), Code>>,
    measured: &mut Measurement,
) -> Result<(), Failure> {
    let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
    while missing > 0 {
        match timeout_at(deadline, confirmed.recv()).await {
            Ok(Some(Ok(()))) => missing -= 1,
            Ok(Some(Err(code))) => *measured.errors.entry(format!("{code:?}")).or_default() += 1,
            Ok(None) | Err(_) => {
                let what = format!("{missing} agents have not confirmed a lock in time");
                return Err(Failure::new(what));
            }
        }
    }
    Ok(())
}

/// Sends a confirmation once the server has stored that the lock of `user` is applied.
async fn run_agent(
    mut agent: SimulatedAgent,
    channel: Channel,
    user: watch::Receiver<String>,
    confirmations: mpsc::Sender<Result<(), Code>>,
) {
    let mut has_lock = false;
    loop {
        let response = agent.sync(channel.clone()).await;
        let outcome = response.as_ref().map(|_| ()).map_err(Status::code);
        if (has_lock || outcome.is_err()) && confirmations.send(outcome).await.is_err() {
            return;
        }
        let Ok(response) = response else {
            agent.pause_after_failure().await;
            continue;
        };

        has_lock = response.locks.iter().any(|it| !it.unlocked && it.user == *user.borrow());
    }
}
