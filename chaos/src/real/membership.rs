//! Membership changes through the command line, combined with another fault.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use muster_proto::v1::replica_client::ReplicaClient;
use muster_proto::v1::{GroupStatus, GroupStatusRequest};
use tokio::time::{Instant, sleep, timeout};

use super::auth;
use super::environment::{MAX_JOINING, path_text};
use super::faults::{RECOVERY_TIMEOUT, add_packet_filter, remove_packet_filter};
use super::replicas::Replicas;
use super::subprocess::run_program;
use crate::random::SeededRng;

/// Exit code of a removed replica.
const REMOVED_EXIT_CODE: i32 = 79;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit of the other fault, if the change does not complete before.
const OTHER_FAULT_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of missing entries before a new replica can become the leader.
const MAX_LAG: u64 = 1000;

enum OtherFault {
    None,
    Killed(usize),
    Stopped(usize),
    PacketLoss,
}

impl OtherFault {
    /// Starts a random fault that does not affect the replica `spared`.
    fn start(
        rng: &mut SeededRng,
        replicas: &mut Replicas,
        spared: usize,
    ) -> Result<OtherFault, String> {
        let others: Vec<usize> = (0..replicas.len()).filter(|at| *at != spared).collect();
        let at = rng.pick(&others).ok_or("the fault requires more than one replica")?;
        match rng.below(3) {
            0 => {
                replicas.kill(at);
                Ok(OtherFault::Killed(at))
            }
            1 => replicas.signal(at, "STOP").map(|()| OtherFault::Stopped(at)),
            _ => Ok(OtherFault::start_packet_loss(rng, replicas)),
        }
    }

    /// Drops packets between peers if the machine supports it.
    fn start_packet_loss(rng: &mut SeededRng, replicas: &Replicas) -> OtherFault {
        let rule = format!("numgen random mod 100 < {} drop", rng.between(5, 15));
        let all = (0..replicas.len())
            .all(|at| add_packet_filter(replicas, at, &["input"], &rule).is_ok());
        if all { OtherFault::PacketLoss } else { OtherFault::None }
    }

    fn end(&mut self, replicas: &mut Replicas) -> Result<(), String> {
        match std::mem::replace(self, OtherFault::None) {
            OtherFault::None => Ok(()),
            OtherFault::Killed(at) => replicas.start(at),
            OtherFault::Stopped(at) => replicas.signal(at, "CONT"),
            OtherFault::PacketLoss => {
                // The group may have shrunk since the fault started.
                (0..replicas.capacity()).for_each(|at| remove_packet_filter(replicas, at));
                Ok(())
            }
        }
    }
}

/// Adds two voters, transfers the leadership to one of them, and removes both.
pub(super) async fn add_and_remove_voters(
    rng: &mut SeededRng,
    replicas: &mut Replicas,
) -> Result<(), String> {
    let first = replicas.len();
    let spares: Vec<usize> = (first..first + MAX_JOINING).collect();
    let mut trouble = OtherFault::start(rng, replicas, usize::MAX)?;
    for at in &spares {
        join(replicas, *at, &mut trouble).await?;
    }

    let names: Vec<String> = spares.iter().map(|at| replica_name(*at)).collect();
    let [one, two] = names.as_slice() else {
        return Err("requires two additional replicas".into());
    };
    let wanted = replica_names(0..first + MAX_JOINING);
    change_membership(replicas, &mut trouble, &["promote", one, two], &wanted).await?;
    trouble.end(replicas)?;
    replicas.resize(first + MAX_JOINING);
    replicas.await_catch_up(MAX_LAG, RECOVERY_TIMEOUT).await?;

    let until = Instant::now() + RECOVERY_TIMEOUT;
    while replicas.leader().await != Some(first) {
        let output = run_replica_command(replicas, &["transfer-leader", "--to", one]);
        if let Err(why) = check_time_limit(output, until) {
            return Err(format!("{one} did not become the leader: {why}"));
        }
        sleep(RETRY_INTERVAL).await;
    }
    sleep(Duration::from_millis(rng.between(300, 1500))).await;

    let mut trouble = OtherFault::start(rng, replicas, first)?;
    replicas.resize(first);
    change_membership(replicas, &mut trouble, &["remove", one, two], &replica_names(0..first))
        .await?;
    // A killed replica must be informed of its removal as well.
    trouble.end(replicas)?;
    for at in spares {
        await_removal(replicas, at).await?;
    }
    Ok(())
}

/// Replaces a voter by a new replica, then the new one by another replica with the old name.
pub(super) async fn replace_voter(
    rng: &mut SeededRng,
    replicas: &mut Replicas,
) -> Result<(), String> {
    let first = replicas.len();
    let at = rng.index(first);
    let old = replica_name(at);
    let new = replica_name(first);
    let mut trouble = OtherFault::start(rng, replicas, at)?;
    join(replicas, first, &mut trouble).await?;
    let wanted = replica_names((0..=first).filter(|other| *other != at));
    change_membership(replicas, &mut trouble, &["replace", &old, &new], &wanted).await?;
    trouble.end(replicas)?;
    await_removal(replicas, at).await?;
    let mut trouble = OtherFault::start(rng, replicas, at)?;
    join(replicas, at, &mut trouble).await?;
    change_membership(replicas, &mut trouble, &["replace", &new, &old], &replica_names(0..first))
        .await?;
    trouble.end(replicas)?;
    await_removal(replicas, first).await
}

/// Wipes the disk of a replica. A new replica with the same name must replace it automatically.
pub(super) async fn wipe_and_replace(
    rng: &mut SeededRng,
    replicas: &mut Replicas,
    at: usize,
) -> Result<(), String> {
    let before = member_ids(&group_status(replicas).await?).get(&replica_name(at)).cloned();
    replicas.kill(at);
    delete_data(replicas, at)?;

    let mut trouble = OtherFault::start_packet_loss(rng, replicas);
    join(replicas, at, &mut trouble).await?;

    let until = Instant::now() + RECOVERY_TIMEOUT;
    let started = Instant::now();
    loop {
        let now = group_status(replicas).await;
        let there = now.as_ref().is_ok_and(|now| {
            let id = member_ids(now).get(&replica_name(at)).cloned();
            id.is_some() && id != before && is_stable_with(now, &replica_names(0..replicas.len()))
        });
        if there {
            return trouble.end(replicas);
        }
        if started.elapsed() > OTHER_FAULT_TIMEOUT {
            trouble.end(replicas)?;
        }
        if Instant::now() > until {
            return Err(format!("{} did not replace the wiped replica: {now:?}", replica_name(at)));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

fn replica_name(at: usize) -> String {
    format!("r{at}")
}

fn replica_names(all: impl IntoIterator<Item = usize>) -> BTreeSet<String> {
    all.into_iter().map(replica_name).collect()
}

/// Member ids by name.
fn member_ids(group: &GroupStatus) -> BTreeMap<String, String> {
    group.replicas.iter().map(|it| (it.name.clone(), it.id.clone())).collect()
}

/// Whether the members are exactly `wanted`, all of them are voters, and no change is in progress.
fn is_stable_with(group: &GroupStatus, wanted: &BTreeSet<String>) -> bool {
    let voting: BTreeSet<String> =
        group.replicas.iter().filter(|it| it.voter).map(|it| it.name.clone()).collect();
    group.change.is_empty() && voting == *wanted && group.replicas.len() == wanted.len()
}

/// The membership according to the leader, or else to the first replica that responds.
async fn group_status(replicas: &Replicas) -> Result<GroupStatus, String> {
    let mut last = "no replica is running".to_owned();
    let leader = replicas.leader().await;
    for at in leader.into_iter().chain(0..replicas.capacity()) {
        let Some(line) = replicas.connection(at) else { continue };
        if !replicas.is_running(at) {
            continue;
        }

        let call = async move { ReplicaClient::new(line).group(GroupStatusRequest {}).await };
        match timeout(Duration::from_secs(4), call).await {
            Ok(Ok(answer)) => return Ok(answer.into_inner()),
            Ok(Err(status)) => last = status.to_string(),
            Err(_) => last = format!("r{at} did not respond"),
        }
    }
    Err(last)
}

/// Runs `muster replica …` with the addresses of all running replicas.
fn run_replica_command(replicas: &Replicas, words: &[&str]) -> Result<String, String> {
    let running = (0..replicas.capacity()).filter(|at| replicas.is_running(*at));
    let addresses: Vec<String> = running.map(|at| replicas.environment.address(at, 0)).collect();
    let muster = path_text(replicas.binary());
    let addresses = addresses.join(",");
    let token = path_text(&auth::write_token_file(&replicas.environment)?);
    let mut line = vec![muster.as_str(), "replica"];
    line.extend(words);
    line.extend(["--address", &addresses, "--token-file", &token, "--rpc-timeout", "5s"]);
    run_program(&line).map_err(|error| error.to_string())
}

/// Ignores failures until the time limit.
fn check_time_limit(told: Result<String, String>, until: Instant) -> Result<(), String> {
    if Instant::now() < until {
        return Ok(());
    }
    Err(told.err().unwrap_or_else(|| "the command succeeded without effect".to_owned()))
}

/// Repeats a change until the voters are `wanted`.
async fn change_membership(
    replicas: &mut Replicas,
    trouble: &mut OtherFault,
    words: &[&str],
    wanted: &BTreeSet<String>,
) -> Result<(), String> {
    let started = Instant::now();
    let until = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        if started.elapsed() > OTHER_FAULT_TIMEOUT {
            trouble.end(replicas)?;
        }
        if group_status(replicas).await.is_ok_and(|group| is_stable_with(&group, wanted)) {
            return Ok(());
        }

        let output = run_replica_command(replicas, words);
        if group_status(replicas).await.is_ok_and(|group| is_stable_with(&group, wanted)) {
            return Ok(());
        }

        if let Err(why) = check_time_limit(output, until) {
            let now = group_status(replicas).await.map(|group| member_ids(&group));
            return Err(format!("{words:?}: {why}; the group: {now:?}"));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Starts a replica with an empty data folder and a new join token, and waits until it is a member.
async fn join(replicas: &mut Replicas, at: usize, trouble: &mut OtherFault) -> Result<(), String> {
    let before = group_status(replicas)
        .await
        .ok()
        .and_then(|it| member_ids(&it).get(&replica_name(at)).cloned());
    let started = Instant::now();
    let until = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        if started.elapsed() > OTHER_FAULT_TIMEOUT {
            trouble.end(replicas)?;
        }

        let now = group_status(replicas).await;
        let id = now.as_ref().ok().and_then(|now| member_ids(now).get(&replica_name(at)).cloned());
        if id.is_some() && id != before && replicas.status(at).await.is_some() {
            return Ok(());
        }

        // The replica exits if it cannot join, possibly after it has used its token.
        let ended = replicas.take_exit_status(at);
        if Instant::now() > until {
            return Err(format!(
                "{} did not join: {ended:?}, the group: {now:?}",
                replica_name(at)
            ));
        }

        if !replicas.is_running(at) {
            let file = replicas.environment.folder.join(format!("{}.token", replica_name(at)));
            if let Ok(token) = run_replica_command(replicas, &["token"]) {
                fs::write(&file, token).map_err(|error| error.to_string())?;
                replicas.start_joining(at, file)?;
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Checks that a removed replica exits with the code for it, also after a restart. Then deletes its
/// data.
async fn await_removal(replicas: &mut Replicas, at: usize) -> Result<(), String> {
    for again in [false, true] {
        if again {
            replicas.start(at)?;
        }
        let until = Instant::now() + RECOVERY_TIMEOUT;
        let status = loop {
            if let Some(status) = replicas.take_exit_status(at) {
                break status;
            }
            if Instant::now() > until {
                return Err(format!("{} was removed but did not exit", replica_name(at)));
            }
            sleep(Duration::from_millis(20)).await;
        };
        if status.code() != Some(REMOVED_EXIT_CODE) {
            return Err(format!("{} was removed but exited with {status}", replica_name(at)));
        }
    }
    delete_data(replicas, at)
}

pub(super) fn delete_data(replicas: &Replicas, at: usize) -> Result<(), String> {
    let data = replicas.environment.data(at);
    fs::remove_dir_all(&data).map_err(|error| format!("{}: {error}", data.display()))?;
    fs::create_dir_all(&data).map_err(|error| format!("{}: {error}", data.display()))
}
