//! Copies of data folders beside a running group, and disks that have gone back in time.
//! `muster-chaos volumes` tests the rules under more timings.

use std::path::PathBuf;

use crate::support::authority::code;
use crate::support::backups::activate_and_wait_for_backups;
use crate::support::cli::Cli;
use crate::support::process::EXIT_DAMAGED;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, wait};

const IS_COPY: &str =
    "the data directory is a copy, and the original replica responded at 127.0.0.1";
const IS_OLD: &str = "the data directory is outdated";
const LIST_INCIDENTS: [&str; 3] = ["incident", "list", "--output=json"];

/// Incidents open and end within seconds.
async fn start_with_short_delays() -> Replicas {
    let replicas = Replicas::start_with(3, Setup::with_flags(&["--heartbeat-grace", "5s"]));
    replicas.client(0).activate(&code()).await.unwrap();
    replicas
}

/// A second set of replicas, with other ports and with copies of the data folders.
fn prepare_copies(originals: &mut Replicas) -> Replicas {
    let mut copies = Replicas::prepare(originals.len(), Setup::default());
    for at in 0..originals.len() {
        copies.set_data_folder(at, originals.copy_data_folder(at, "copy"));
    }
    copies
}

fn wait_out_of_service(replicas: &Replicas, at: usize, reason: &str) {
    wait::until(&format!("replica {at} to stay out, because {reason}"), || {
        let response = http::get(replicas.replica(at).ops, "/readyz")?;
        assert_eq!(response.status, 503, "{}", response.body);
        response.body.contains(reason).then_some(())
    });
}

fn wait_incident(cli: &Cli, text: &str) {
    wait::until(&format!("an incident with {text}"), || {
        cli.run(&LIST_INCIDENTS).out.contains(text).then_some(())
    });
}

async fn register(replicas: &Replicas, at: usize, id: &str) {
    wait::until_ok("a write", || async {
        match replicas.client(at).add(id, "grpc://cluster:30650").await {
            Err(status) if !status.message().contains("not unique") => Err(status),
            _ => Ok(()),
        }
    })
    .await;
}

fn set_disk_back(replicas: &mut Replicas, at: usize, disk: PathBuf) {
    replicas.kill(at);
    replicas.set_data_folder(at, disk);
}

#[tokio::test]
async fn copies_stay_out_and_are_reported_whichever_addresses_they_have() {
    let mut replicas = start_with_short_delays().await;
    replicas.wait_same_index().await;
    let mut copies = prepare_copies(&mut replicas);

    // Two would be a majority of their own, and the third has only the addresses in its log.
    copies.launch(0);
    copies.launch(1);
    let mut command = copies.command_without_peers(2);
    copies.launch_command(2, &mut command);
    for at in 0..3 {
        wait_out_of_service(&copies, at, IS_COPY);
    }
    register(&replicas, 0, "beside").await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    wait_incident(&cli, "a copy of a replica is running");
    let address = format!("127.0.0.1:{} with the data of r2", copies.replica(2).peer);
    wait::until("the address", || cli.run(&["status"]).out.contains(&address).then_some(()));

    // A copy does not use the absence of its original.
    replicas.kill(2);
    copies.kill(2);
    copies.launch_command(2, &mut command);
    wait_out_of_service(&copies, 2, IS_COPY);
    replicas.restart(2);
    register(&replicas, 2, "after-restart").await;

    drop(copies);
    cli.ok(&["status", "--wait", "90s"]);
    wait::until("the end of the incident", || {
        (!cli.ok(&LIST_INCIDENTS).contains("a copy of a replica")).then_some(())
    });
    assert!(cli.ok(&["license", "list-clusters"]).contains("beside"));
}

#[test]
fn the_copy_of_a_single_server_stays_out() {
    let mut server = Replicas::start_with(1, Setup { peer_tls: true, ..Setup::default() });
    let mut copy = prepare_copies(&mut server);
    let mut command = copy.command(0);
    for (flag, file) in [("ca", "peer-ca.crt"), ("cert", "peer.crt"), ("key", "peer.key")] {
        command.arg(format!("--peer-{flag}")).arg(server.folder().join("tls/r0").join(file));
    }
    copy.launch_command(0, &mut command);
    wait_out_of_service(&copy, 0, IS_COPY);
}

#[tokio::test]
async fn one_old_disk_stays_out_and_its_replica_may_return() {
    let mut replicas = start_with_short_delays().await;
    let at = replicas.follower().await;
    let other = (at + 1) % 3;
    let current = replicas.data_folder(at);
    let old = replicas.copy_data_folder(at, "old");
    // The second write stores that the first one is committed, which a start reports to the peers.
    register(&replicas, at, "later").await;
    register(&replicas, at, "even-later").await;
    replicas.restart(at);

    set_disk_back(&mut replicas, at, old);
    replicas.launch(at);
    wait_out_of_service(&replicas, at, IS_OLD);
    wait_incident(&Cli::connected(&replicas.pachd_address(other)), "with outdated data");

    set_disk_back(&mut replicas, at, current);
    replicas.restart(at);
    register(&replicas, at, "returned").await;
}

#[tokio::test]
async fn an_old_disk_that_no_peer_remembers_catches_up_and_takes_writes() {
    let (mut replicas, _) = Replicas::start_licensed(3).await;
    let old = replicas.copy_data_folder(0, "old");
    for id in ["second-start", "third-start"] {
        replicas.restart(0);
        register(&replicas, 0, id).await;
    }

    (0..3).for_each(|at| replicas.kill(at));
    replicas.set_data_folder(0, old);
    (1..3).for_each(|at| replicas.launch(at));
    replicas.wait_ready();
    replicas.restart(0);

    register(&replicas, 0, "old-disk").await;
    let clusters = Cli::connected(&replicas.pachd_address(1)).ok(&["license", "list-clusters"]);
    assert!(clusters.contains("third-start") && clusters.contains("old-disk"), "{clusters}");
}

#[tokio::test]
async fn the_newest_disk_stops_if_a_majority_continues_from_older_ones() {
    let (mut replicas, _) = Replicas::start_licensed(3).await;
    replicas.wait_same_index().await;
    let old = [0, 1].map(|at| replicas.copy_data_folder(at, "old"));
    // The second write stores that the first one is committed.
    register(&replicas, 2, "lost").await;
    register(&replicas, 2, "also-lost").await;

    replicas.kill(2);
    for (at, disk) in old.into_iter().enumerate() {
        set_disk_back(&mut replicas, at, disk);
    }
    (0..2).for_each(|at| replicas.launch(at));
    replicas.wait_ready();

    replicas.launch(2);
    assert_eq!(replicas.wait_exit(2).code(), Some(EXIT_DAMAGED));
    assert!(replicas.log_text(2).contains("this data folder is newer"));
}

#[tokio::test]
async fn a_newer_backup_shows_that_the_disk_has_gone_back() {
    let backups = tempfile::tempdir().unwrap();
    let to = backups.path().to_str().unwrap();
    let setup = Setup::with_flags(&["--backup-schedule", "0 0 1 1 *", "--backup-to", to]);
    let mut replicas = Replicas::start_with(1, setup);
    activate_and_wait_for_backups(&replicas, 0).await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    let old = replicas.copy_data_folder(0, "old");
    register(&replicas, 0, "lost").await;
    let backup = cli.ok(&["backup", "run", "--to", to]);

    set_disk_back(&mut replicas, 0, old);
    replicas.restart(0);
    wait_incident(&cli, "volumes have gone back in time");
    let status = cli.run(&["restore", "status"]).out;
    assert!(status.contains(backup.trim()), "{status}");
    assert_ne!(cli.run(&["status"]).code, 0);

    cli.ok(&["restore", "confirm", "--yes"]);
    cli.ok(&["status", "--wait", "90s"]);
}
