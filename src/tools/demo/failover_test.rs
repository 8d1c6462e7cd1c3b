//! `muster demo --once`: kills the leader under load and checks that no acknowledged write was
//! lost.

use std::time::Duration;

use muster_cli::output;
use muster_cli::output::Failure;
use muster_proto::v1::{ReplicaStatus, StateDigest, StatusRequest};
use tokio::time::{Instant, sleep};

use super::replicas::Replicas;
use super::simulated_clusters::SimulatedClusters;

const INTERVAL: Duration = Duration::from_millis(20);
/// Heartbeats of all clusters together, before the kill and again after it.
const HEARTBEATS: u64 = 300;
/// Each heartbeat waits for the disks of the replicas, which is slow on an overloaded machine.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_mins(2);
const POLL: Duration = Duration::from_millis(10);
/// The replicas of the demo compare their states every few seconds.
const COMPARISON_TIMEOUT: Duration = Duration::from_mins(1);
const COMPARISON_POLL: Duration = Duration::from_millis(200);

/// Runs the test; `until` is the expiration date of the license.
pub(super) async fn run(
    replicas: &mut Replicas,
    fleet: &mut SimulatedClusters,
    until: &str,
) -> Result<(), Failure> {
    print_row("activation", &format!("a self-issued license, valid until {until}"))?;
    print_row("registration", &format!("{} clusters, through all replicas in turn", fleet.len()))?;
    fleet.start_heartbeats(INTERVAL);
    wait_for_heartbeats(replicas, fleet, HEARTBEATS).await?;

    let leader = replicas.wait_for_leader().await?;
    let name = replicas.names().nth(leader).unwrap_or_default();
    let before = fleet.acknowledged();
    replicas.kill(leader).await?;
    let killed = Instant::now();
    fleet.mark(killed);
    // Registrations must work during the failover, too.
    fleet.register(1).await?;
    fleet.start_heartbeats(INTERVAL);
    let (first, all) = loop {
        if let Some(times) = fleet.recovery_times() {
            break times;
        }
        if killed.elapsed() > HEARTBEAT_TIMEOUT {
            return Err(Failure::new(
                "no failover: heartbeats are not acknowledged after the kill",
            ));
        }
        sleep(POLL).await;
    };
    print_row(
        "failover",
        &format!(
            "leader {name} killed (kill -9): next heartbeat acknowledged after {} ms, one of each \
             cluster after {} ms",
            (first - killed).as_millis(),
            (all - killed).as_millis()
        ),
    )?;
    wait_for_heartbeats(replicas, fleet, fleet.acknowledged() + HEARTBEATS).await?;

    replicas.restart(leader)?;
    replicas.wait_for_leader().await?;
    print_row("return", &format!("{name} restarted and caught up"))?;
    fleet.stop().await;
    replicas.wait_for_equal_index().await?;
    let acknowledged = fleet.acknowledged();
    let mut lost_beats = 0;
    let mut lost_registrations = 0;
    for replica in 0..replicas.names().count() {
        let lost = fleet.count_lost(replica).await?;
        lost_beats = lost_beats.max(lost.heartbeats);
        lost_registrations = lost_registrations.max(lost.registrations);
    }
    print_row(
        "heartbeats",
        &format!("{acknowledged} acknowledged ({before} before the kill), {lost_beats} lost"),
    )?;
    print_row("clusters", &format!("{} registered, {lost_registrations} lost", fleet.len()))?;
    let StateDigest { index, sha256 } = next_comparison(replicas).await?;
    print_row("state", &format!("identical on all replicas at index {index}: sha256 {sha256}"))?;
    if lost_beats + lost_registrations > 0 {
        return Err(Failure::new("acknowledged writes were lost"));
    }
    print_row("proved", "no acknowledged write was lost")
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

fn print_row(what: &str, text: &str) -> Result<(), Failure> {
    output::data(&format!("{what:<13} {text}\n"))
}
