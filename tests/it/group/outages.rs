//! Failures that no leader, or no failing request, would report.

use serde_json::Value;

use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::tmpfs::Tmpfs;
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

fn start(size: usize, flags: &[&str]) -> Replicas {
    let flags = [&["--heartbeat-grace=1s", "--data-key-file=key"], flags].concat();
    let mut replicas = Replicas::prepare(size, Setup::with_flags(&flags));
    std::fs::write(replicas.folder().join("key"), "k".repeat(32)).unwrap();
    launch_all(&mut replicas);
    replicas.wait_ready();
    replicas
}

fn launch_all(replicas: &mut Replicas) {
    for at in 0..replicas.len() {
        let mut command = replicas.command(at);
        command.current_dir(replicas.folder());
        replicas.launch_command(at, &mut command);
    }
}

async fn add_receiver(replicas: &Replicas) -> WebhookServer {
    let receiver = WebhookServer::start(|_| Some(200));
    replicas.client(0).wait_newest_level().await;
    Cli::connected(&replicas.address(0)).ok(&[
        "receiver",
        "create",
        "webhook",
        "ops",
        &receiver.url,
    ]);
    replicas.wait_same_index().await;
    receiver
}

fn events_with(receiver: &WebhookServer, text: &str) -> Vec<Value> {
    let requests = receiver.requests(Some(200)).into_iter();
    requests.filter(|request| request.text.contains(text)).map(|request| request.json()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_remaining_replica_reports_a_lost_quorum_and_its_end_also_after_a_restart() {
    let mut replicas = start(4, &[]);
    let receiver = add_receiver(&replicas).await;

    // The leader records twice a second that the group is available. An outage before its second
    // record cannot be distinguished from the time before the group existed.
    let first = replicas.wait_same_index().await;
    wait::until_ok("several records of availability", || async {
        let index = replicas.wait_same_index().await;
        if index >= first + 8 { Ok(()) } else { Err(format!("the index is {index}")) }
    })
    .await;

    replicas.kill(2);
    replicas.kill(3);
    let alarm = wait::until("the alarm", || events_with(&receiver, "QuorumLost").pop());
    assert!(alarm.to_string().contains("critical"), "{alarm}");

    let sender = wait::until("the replica to note what it has sent", || {
        (0..2)
            .find(|at| replicas.log_text(*at).contains("sent a notification about the lost quorum"))
    });
    // If the sender stopped before its peer has learned of the alarm, that would rightly send it too.
    replicas.terminate(1 - sender);
    replicas.terminate(sender);
    launch_all(&mut replicas);

    wait::until("the resolution", || events_with(&receiver, "QuorumRestored").pop());
    // Only the type counts, because the resolution names the same runbook.
    let alarms = events_with(&receiver, "muster.QuorumLost");
    assert_eq!(alarms.len(), 1, "{alarms:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_share_that_is_missing_after_a_restart_is_reported_and_not_replaced() {
    let backups = tempfile::tempdir().unwrap();
    let Some(share) = Tmpfs::mount(backups.path(), 16) else { return };
    let destination = format!("--backup-to={}", backups.path().display());
    let mut replicas = start(1, &[&destination, "--backup-schedule=@every 2s"]);
    let receiver = add_receiver(&replicas).await;
    let files = || std::fs::read_dir(backups.path()).unwrap().count();
    wait::until("a backup", || (files() > 0).then_some(()));

    replicas.terminate(0);
    drop(share);
    launch_all(&mut replicas);

    wait::until("the incident", || events_with(&receiver, "is not mounted").pop());
    assert_eq!(files(), 0, "a backup on the local disk would be lost with the host");
}
