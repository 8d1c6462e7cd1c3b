//! `muster demo --once`: kills the leader under load and checks that no acknowledged write was
//! lost.

use std::fs;
use std::path::Path;
use std::time::Duration;

use muster_cli::output;
use muster_cli::output::Failure;
use muster_proto::v1::SaveSnapshotRequest;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

use super::replicas::Replicas;
use super::simulated_clusters::SimulatedClusters;

const INTERVAL: Duration = Duration::from_millis(20);
/// Heartbeats of all clusters together, before the kill and again after it.
const HEARTBEATS: u64 = 300;
/// Each heartbeat waits for the disks of the replicas, which is slow on an overloaded machine.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_mins(2);
const POLL: Duration = Duration::from_millis(10);
/// The comparison is repeated if another entry is applied between two snapshots.
const COMPARISON_TIMEOUT: Duration = Duration::from_mins(1);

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
    let (index, hash) = compare_states(replicas).await?;
    print_row("state", &format!("identical on all replicas at index {index}: sha256 {hash}"))?;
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

/// The index at which all replicas have the same state, and the hash of their snapshots.
async fn compare_states(replicas: &mut Replicas) -> Result<(u64, String), Failure> {
    let end = Instant::now() + COMPARISON_TIMEOUT;
    loop {
        replicas.wait_for_equal_index().await?;
        // All at the same time: each request is audited, which appends a log entry.
        let states = replicas.clients().into_iter().map(async |mut client| {
            let saved = client.save_snapshot(SaveSnapshotRequest {}).await.map_err(|status| {
                Failure::new("a replica cannot save a snapshot").cause(status.message())
            })?;
            let saved = saved.into_inner();
            Ok::<_, Failure>((saved.index, hash(Path::new(&saved.path))?))
        });
        let states = futures::future::try_join_all(states).await?;
        let failure = |what: &str| Failure::new(what).cause(format!("{states:?}"));
        if let [first, rest @ ..] = states.as_slice()
            && rest.iter().all(|(index, _)| *index == first.0)
        {
            return if rest.iter().all(|other| other == first) {
                Ok(first.clone())
            } else {
                Err(failure("the replicas' states differ"))
            };
        }
        if Instant::now() >= end {
            return Err(failure("the replicas did not reach the same index"));
        }
    }
}

fn hash(snapshot: &Path) -> Result<String, Failure> {
    let unreadable = |error: &dyn std::error::Error| {
        Failure::new(format!("cannot read the snapshot {}", snapshot.display()))
            .cause(error.to_string())
    };
    muster_cluster::snapshot::inspect(snapshot).map_err(|error| unreadable(&error))?;
    let bytes = fs::read(snapshot).map_err(|error| unreadable(&error))?;
    Ok(hex::encode(Sha256::digest(bytes)))
}

fn print_row(what: &str, text: &str) -> Result<(), Failure> {
    output::data(&format!("{what:<13} {text}\n"))
}
