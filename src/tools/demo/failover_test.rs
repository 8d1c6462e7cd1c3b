//! Kills the leader under load, and checks that no acknowledged write was lost.

use std::time::Duration;

use muster_cli::output;
use muster_cli::output::Failure;
use muster_proto::v1::{ReplicaStatus, StateDigest, StatusRequest};
use tokio::time::{Instant, sleep};

use super::replicas::Replicas;
use super::simulated_clusters::{LostWrites, SimulatedClusters};
use super::story::{Chapter, Verbosity};

const INTERVAL: Duration = Duration::from_millis(20);
/// Heartbeats of all clusters together, before the kill and again after it.
const HEARTBEATS: u64 = 300;
/// Each heartbeat waits for the disks of the replicas, which is slow on an overloaded machine.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_mins(2);
const POLL: Duration = Duration::from_millis(10);
/// The replicas of the demo compare their states every few seconds.
const COMPARISON_TIMEOUT: Duration = Duration::from_mins(1);
const COMPARISON_POLL: Duration = Duration::from_millis(200);

/// What a successful test has measured.
pub(super) struct Failover {
    leader: &'static str,
    heartbeats_before: u64,
    /// From the kill to the next acknowledged heartbeat.
    first_heartbeat: Duration,
    /// From the kill until each cluster had one.
    all_heartbeats: Duration,
}

/// Leaves the clusters without heartbeats.
pub(super) async fn run(
    replicas: &mut Replicas,
    fleet: &mut SimulatedClusters,
    verbosity: Verbosity,
) -> Result<Failover, Failure> {
    fleet.start_heartbeats(INTERVAL);
    wait_for_heartbeats(replicas, fleet, HEARTBEATS).await?;
    let leader = replicas.wait_for_leader().await?;
    let name = replicas.names().nth(leader).unwrap_or_default();
    let heartbeats_before = fleet.acknowledged();

    let chapter = Chapter::begin(verbosity, "A replica dies");
    replicas.kill(leader).await?;
    let killed = Instant::now();
    fleet.mark(killed);
    chapter.step(&format!("the leader {name} is killed while clusters send heartbeats"));

    // Registrations must work during the failover, too.
    fleet.register(1).await?;
    fleet.start_heartbeats(INTERVAL);
    let (first, all) = wait_for_recovery(fleet, killed).await?;
    chapter.step("the other two replicas answer the heartbeats");
    wait_for_heartbeats(replicas, fleet, fleet.acknowledged() + HEARTBEATS).await?;

    replicas.restart(leader)?;
    replicas.wait_for_leader().await?;
    fleet.stop().await;
    replicas.wait_for_equal_index().await?;
    check_nothing_is_lost(replicas, fleet).await?;
    let heartbeats = fleet.acknowledged();
    chapter.step(&format!("{name} is back, and has all {heartbeats} acknowledged heartbeats"));

    Ok(Failover {
        leader: name,
        heartbeats_before,
        first_heartbeat: first - killed,
        all_heartbeats: all - killed,
    })
}

impl Failover {
    /// Also waits until the replicas have compared their states. The license expires on `until`.
    pub(super) async fn print_summary(
        &self,
        replicas: &Replicas,
        fleet: &SimulatedClusters,
        until: &str,
    ) -> Result<(), Failure> {
        let StateDigest { index, sha256 } = next_comparison(replicas).await?;
        let Failover { leader, heartbeats_before, .. } = self;
        let failover = format!(
            "leader {leader} killed (kill -9): next heartbeat acknowledged after {} ms, one of each \
             cluster after {} ms",
            self.first_heartbeat.as_millis(),
            self.all_heartbeats.as_millis()
        );
        let heartbeats = fleet.acknowledged();

        let rows = [
            ("activation", format!("a self-issued license, valid until {until}")),
            ("registration", format!("{} clusters, through all replicas in turn", fleet.len() - 1)),
            ("failover", failover),
            ("return", format!("{leader} restarted and caught up")),
            (
                "heartbeats",
                format!("{heartbeats} acknowledged ({heartbeats_before} before the kill), 0 lost"),
            ),
            ("clusters", format!("{} registered, 0 lost", fleet.len())),
            ("state", format!("identical on all replicas at index {index}: sha256 {sha256}")),
            ("proved", "no acknowledged write was lost".to_owned()),
        ];
        let lines = output::lines(rows.map(|(what, text)| format!("{what:<13} {text}")));
        output::data(&format!("\n{lines}"))
    }
}

async fn wait_for_recovery(
    fleet: &SimulatedClusters,
    killed: Instant,
) -> Result<(Instant, Instant), Failure> {
    while killed.elapsed() < HEARTBEAT_TIMEOUT {
        if let Some(times) = fleet.recovery_times() {
            return Ok(times);
        }
        sleep(POLL).await;
    }
    Err(Failure::new("no failover: heartbeats are not acknowledged after the kill"))
}

async fn check_nothing_is_lost(
    replicas: &Replicas,
    fleet: &SimulatedClusters,
) -> Result<(), Failure> {
    for (position, name) in replicas.names().enumerate() {
        let LostWrites { registrations, heartbeats } = fleet.count_lost(position).await?;
        if registrations + heartbeats > 0 {
            return Err(Failure::new("acknowledged writes were lost").cause(format!(
                "{name} lacks {heartbeats} heartbeats and {registrations} registrations"
            )));
        }
    }
    Ok(())
}

async fn wait_for_heartbeats(
    replicas: &mut Replicas,
    fleet: &SimulatedClusters,
    wanted: u64,
) -> Result<(), Failure> {
    let end = Instant::now() + HEARTBEAT_TIMEOUT;
    while fleet.acknowledged() < wanted {
        replicas.check_running()?;
        if Instant::now() >= end {
            return Err(Failure::new("heartbeats are not acknowledged"));
        }
        sleep(POLL).await;
    }
    Ok(())
}

/// Waits until the replicas have compared states that contain all writes so far.
async fn next_comparison(replicas: &Replicas) -> Result<StateDigest, Failure> {
    let written = statuses(replicas).await?.iter().map(|status| status.applied_index).max();
    let end = Instant::now() + COMPARISON_TIMEOUT;
    while Instant::now() < end {
        let digests: Option<Vec<StateDigest>> =
            statuses(replicas).await?.into_iter().map(|status| status.state_digest).collect();
        if let Some([first, others @ ..]) = digests.as_deref()
            && Some(first.index) >= written
            && others.iter().all(|other| other.index == first.index)
        {
            if others.iter().any(|other| other != first) {
                return Err(
                    Failure::new("the replicas' states differ").cause(format!("{digests:?}"))
                );
            }
            return Ok(first.clone());
        }
        sleep(COMPARISON_POLL).await;
    }
    Err(Failure::new("the replicas did not compare their states"))
}

async fn statuses(replicas: &Replicas) -> Result<Vec<ReplicaStatus>, Failure> {
    let mut statuses = Vec::new();
    for mut client in replicas.clients() {
        let response = client.status(StatusRequest {}).await.map_err(|status| {
            Failure::new("a replica does not report its status").cause(status.message())
        })?;
        statuses.push(response.into_inner());
    }
    Ok(statuses)
}
