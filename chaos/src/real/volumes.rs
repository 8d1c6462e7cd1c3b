//! What backups of volumes do to a group: copies start beside their originals, or all disks go back.

use std::fs;
use std::path::Path;
use std::time::Duration;

use muster_proto::v1::restore_client::RestoreClient;
use muster_proto::v1::{RestoreOrigin, RestoreStatusRequest};
use tokio::time::{Instant, sleep, timeout};

use super::auth;
use super::environment::path_text;
use super::faults::RECOVERY_TIMEOUT;
use super::membership::delete_data;
use super::replicas::Replicas;
use super::subprocess::run_program;
use crate::report::print_line;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// In the log of an idle group, beyond the state of its first replica.
const UNAPPLIED_ENTRIES_MAX: u64 = 3;
/// What a copy logs when it has found its original.
const STAYS_OUT: &str = "the data directory is a copy";
/// Once a year, as only the backup from the lost time is needed.
const RARE_SCHEDULE: &str = "0 0 1 1 *";

/// Starts copies of the leader and of its neighbour in the spare slots, with the settings of their
/// originals. Then kills the leader, whose copy must not take its place.
pub(super) async fn start_copies(replicas: &mut Replicas, leader: usize) -> Result<(), String> {
    let originals = [leader, (leader + 1) % replicas.len()];
    let mut logs = Vec::new();
    for (slot, original) in (replicas.len()..replicas.capacity()).zip(originals) {
        copy_disks(replicas, &[(original, &replicas.environment.data(slot))])?;
        let log = replicas.log_file(slot);
        logs.push((count_exclusions(&log), log));
        replicas.set_original(slot, Some(original));
        replicas.start(slot)?;
    }

    let until = Instant::now() + RECOVERY_TIMEOUT;
    while logs.iter().any(|(before, log)| count_exclusions(log) == *before) {
        if Instant::now() > until {
            return Err("a copy does not say that it stays out".into());
        }
        sleep(POLL_INTERVAL).await;
    }
    replicas.kill(leader);
    Ok(())
}

pub(super) fn remove_copies(replicas: &mut Replicas) -> Result<(), String> {
    for slot in replicas.len()..replicas.capacity() {
        replicas.kill(slot);
        replicas.set_original(slot, None);
        delete_data(replicas, slot)?;
    }
    Ok(())
}

/// At the end of a run, because it loses acknowledged writes: sets all disks back to before the newest
/// backup. The group must report that as a restore.
pub(super) async fn check_disks_set_back(replicas: &mut Replicas) -> Result<(), String> {
    let folder = replicas.environment.folder.clone();
    let old_disks: Vec<_> = (0..replicas.len()).map(|at| folder.join(format!("old{at}"))).collect();
    let copies: Vec<(usize, &Path)> = old_disks.iter().map(AsRef::as_ref).enumerate().collect();
    copy_disks(replicas, &copies)?;

    write_entries(replicas).await?;
    let backups = path_text(&folder.join("backups"));
    write_backup(replicas, &backups)?;

    (0..replicas.len()).for_each(|at| replicas.kill(at));
    for (at, old_disk) in old_disks.iter().enumerate() {
        copy_folder(old_disk, &replicas.environment.data(at))?;
        let variables = vec![
            ("MUSTER_BACKUP_TO", backups.clone()),
            ("MUSTER_BACKUP_SCHEDULE", RARE_SCHEDULE.to_owned()),
        ];
        replicas.configure(at, None, variables);
    }
    for at in 0..replicas.len() {
        replicas.start(at)?;
    }

    let witness = await_quarantine(replicas).await?;
    print_line(format_args!("all disks set back: reported as a restore, shown by {witness}"));
    replicas.await_catch_up(0, RECOVERY_TIMEOUT).await
}

/// Lets the log grow beyond that of the copies. The requests are audited, but with a delay.
async fn write_entries(replicas: &Replicas) -> Result<(), String> {
    let (_, (first, _)) = replicas.save_snapshot(0).await?;
    let until = Instant::now() + RECOVERY_TIMEOUT;
    while Instant::now() < until {
        sleep(POLL_INTERVAL).await;
        let (_, (index, _)) = replicas.save_snapshot(0).await?;
        if index > first + UNAPPLIED_ENTRIES_MAX {
            return Ok(());
        }
    }
    Err("the log does not grow".into())
}

fn write_backup(replicas: &Replicas, to: &str) -> Result<(), String> {
    let muster = path_text(replicas.binary());
    let address = replicas.environment.address(0, 0);
    let token = path_text(&auth::write_token_file(&replicas.environment)?);
    let line =
        [&muster, "backup", "run", "--to", to, "--address", &address, "--token-file", &token];
    run_program(&line).map(drop).map_err(|error| error.to_string())
}

/// Returns the witness of the rollback.
async fn await_quarantine(replicas: &Replicas) -> Result<String, String> {
    let mut client = RestoreClient::new(replicas.connection(0).ok_or("no replica")?);
    let until = Instant::now() + RECOVERY_TIMEOUT;
    while Instant::now() < until {
        if let Ok(Ok(status)) =
            timeout(RECOVERY_TIMEOUT, client.status(RestoreStatusRequest {})).await
            && status.get_ref().origin() == RestoreOrigin::Rollback
        {
            return Ok(status.into_inner().witness);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err("the old disks pass for the present".into())
}

/// Copies data folders while their replicas are suspended, like a snapshot of their disks.
fn copy_disks(replicas: &Replicas, copies: &[(usize, &Path)]) -> Result<(), String> {
    copies.iter().try_for_each(|&(at, _)| replicas.signal(at, "STOP"))?;
    let copied =
        copies.iter().try_for_each(|&(at, to)| copy_folder(&replicas.environment.data(at), to));
    copies.iter().try_for_each(|&(at, _)| replicas.signal(at, "CONT"))?;
    copied
}

/// Replaces `to`.
fn copy_folder(from: &Path, to: &Path) -> Result<(), String> {
    let _absent = fs::remove_dir_all(to);
    let copied = run_program(&["cp", "-a", &path_text(from), &path_text(to)]);
    copied.map(drop).map_err(|error| error.to_string())
}

fn count_exclusions(log: &Path) -> usize {
    fs::read_to_string(log).unwrap_or_default().matches(STAYS_OUT).count()
}
