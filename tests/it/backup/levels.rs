//! Backups and recoveries of groups whose feature level is not that of this release.

use std::fs;

use muster_state::level;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::process::EXIT_DAMAGED;
use crate::support::replicas::{Replicas, Setup, deferred_at};

async fn start_at(level: u32) -> (Replicas, Cli) {
    let replicas = Replicas::start_with(1, Setup { env: deferred_at(level), ..Setup::default() });
    replicas.client(0).activate(&code()).await.unwrap();
    let cli = Cli::connected(&replicas.pachd_address(0));
    (replicas, cli)
}

#[tokio::test]
async fn a_recovery_and_a_restore_keep_a_deferred_upgrade_pending() {
    let previous = level::NEWEST - 1;
    let (mut replicas, cli) = start_at(previous).await;
    cli.ok(&["snapshot", "save", "saved"]);
    let data = format!("--data={}", replicas.data_folder(0).display());
    let file = format!("--restore={}", cli.home().join("saved").display());

    for is_recovery in [true, false] {
        replicas.terminate(0);
        if is_recovery {
            cli.ok(&["recover", "force-new-group", "--survivor=r0", &data]);
            replicas.restart(0);
        } else {
            replicas.restore(0, &[&file]);
        }

        // The leader sets the formats before anything else, so they precede these writes.
        cli.ok(&["restore", "confirm"]);
        cli.ok(&["status", "--wait=1m"]);
        assert_eq!(replicas.client(0).status().await.unwrap().feature_level, previous);
    }

    cli.ok(&["upgrade", "finalize", "--yes"]);
    assert_eq!(replicas.client(0).status().await.unwrap().feature_level, level::NEWEST);
}

#[tokio::test]
async fn backups_of_a_later_release_are_kept_with_a_warning_unless_they_are_damaged() {
    let (_replicas, cli) = start_at(level::NEWEST + 1).await;
    for command in [
        "snapshot save saved",
        "snapshot verify saved",
        "backup run --to backups",
        "backup verify --from backups",
        "backup verify --all --from backups -o json",
    ] {
        let ran = cli.run(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(ran.code, 0, "{command}: {}", ran.err);
        assert!(ran.err.contains("warning: only the checksums of"), "{command}: {}", ran.err);
    }
    assert!(cli.fails(&["backup", "test", "--from", "backups"]).contains("upgrade it"));

    let file = cli.home().join("saved");
    let mut bytes = fs::read(&file).unwrap();
    let near_end = bytes.len() - 40;
    bytes[near_end] ^= 1;
    fs::write(&file, bytes).unwrap();
    assert_eq!(cli.run(&["snapshot", "verify", "saved"]).code, EXIT_DAMAGED);
}
