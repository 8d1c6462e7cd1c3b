//! Kills the leader under load, and checks that no acknowledged write was lost.

use std::time::Duration;

use muster_cli::output;
use muster_cli::output::Failure;
use muster_proto::v1::StateDigest;
use tokio::time::{Instant, sleep};

use super::replicas::Replicas;
use super::simulated_clusters::{LostWrites, SimulatedClusters};
use super::story::{Chapter, Verbosity};
use super::waiting::wait_for;

const INTERVAL: Duration = Duration::from_millis(20);
/// Heartbeats of all clusters together, before the kill and again after it.
const HEARTBEATS: u64 = 300;
const POLL: Duration = Duration::from_millis(10);
/// The replicas of the demo compare their states every few seconds.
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
    replicas: &Replicas,
    fleet: &mut SimulatedClusters,
    verbosity: Verbosity,
) -> Result<Failover, Failure> {
    fleet.start_heartbeats(INTERVAL);
    wait_for_heartbeats(fleet, HEARTBEATS).await;
    let leader = replicas.wait_for_leader().await;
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
    let (first, all) = wait_for("heartbeats after the kill", recovery_times(fleet)).await;
    chapter.step("the other two replicas answer the heartbeats");
    wait_for_heartbeats(fleet, fleet.acknowledged() + HEARTBEATS).await;

    replicas.launch(leader)?;
    replicas.wait_for_leader().await;
    fleet.stop().await;
    replicas.wait_for_equal_index().await;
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
        let compared = wait_for("the replicas to compare their states", next_comparison(replicas));
        let StateDigest { index, sha256 } = compared.await?;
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

async fn recovery_times(fleet: &SimulatedClusters) -> (Instant, Instant) {
    loop {
        if let Some(times) = fleet.recovery_times() {
            return times;
        }
        sleep(POLL).await;
    }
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

async fn wait_for_heartbeats(fleet: &SimulatedClusters, wanted: u64) {
    wait_for("the replicas to acknowledge heartbeats", async {
        while fleet.acknowledged() < wanted {
            sleep(POLL).await;
        }
    })
    .await;
}

/// Waits until the replicas have compared states that contain all writes so far.
async fn next_comparison(replicas: &Replicas) -> Result<StateDigest, Failure> {
    let statuses = replicas.statuses().await;
    let written = statuses.iter().flatten().map(|status| status.applied_index).max();
    loop {
        let statuses = replicas.statuses().await;
        let digests: Option<Vec<StateDigest>> =
            statuses.into_iter().map(|status| status?.state_digest).collect();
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
}
