//! Folders below the floor, as after a skipped release. The previous release writes them at an older level.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use muster_state::level;

use super::upgrade::{PREVIOUS, finalize, wait_feature_level, with_binary};
use crate::support::authority::code;
use crate::support::process::EXIT_REJECTED;
use crate::support::replicas::{Replicas, Setup, deferred_at, starting_at};
use crate::support::wait;

const OLD_LEVEL: u32 = level::FLOOR - 1;
const CLUSTERS: [&str; 3] = ["a", "b", "c"];

struct OldGroup {
    replicas: Replicas,
    binary: PathBuf,
}

impl OldGroup {
    async fn start() -> Option<OldGroup> {
        let setup = Setup { env: vec![starting_at(OLD_LEVEL)], ..Setup::default() };
        let replicas = Replicas::prepare(3, setup);
        let mut group = OldGroup { replicas, binary: PREVIOUS.binary()? };
        (0..3).for_each(|at| group.launch_old(at));
        group.replicas.wait_ready();
        wait_feature_level(&group.replicas, OLD_LEVEL).await;
        group.replicas.client(0).activate(&code()).await.unwrap();
        Some(group)
    }

    fn launch_old(&mut self, at: usize) {
        let mut command = with_binary(&self.binary, &self.replicas.command(at));
        self.replicas.launch_command(at, command.envs(deferred_at(OLD_LEVEL)));
    }

    async fn add(&self, id: &str) {
        let (client, address) = (self.replicas.client(0), format!("grpc://{id}.example:30650"));
        wait::until_ok("a leader", || client.cluster_ids()).await;
        client.add(id, &address).await.unwrap();
    }

    /// Stops all replicas. Replica 2 lacks two clusters, and only replica 0 has a snapshot.
    async fn stop_with_different_tails(mut self) -> Replicas {
        self.add("a").await;
        self.replicas.terminate(2);
        self.add("b").await;
        self.replicas.client(0).save_snapshot().await.unwrap();
        self.add("c").await;
        self.replicas.kill(1);
        self.replicas.kill(0);
        self.replicas
    }
}

async fn assert_whole(replicas: &mut Replicas, at: usize) {
    replicas.wait_replica_ready(at);
    let client = replicas.client(at);
    assert_eq!(client.status().await.unwrap().feature_level, level::FLOOR);
    assert_eq!(client.cluster_ids().await.unwrap(), CLUSTERS);
}

async fn assert_all_whole(replicas: &mut Replicas) {
    for at in 0..3 {
        assert_whole(replicas, at).await;
    }
    finalize(replicas).await;
    wait::until_ok("equal states", || async {
        let digests = replicas.state_digests().await;
        if digests.iter().all(|digest| *digest == digests[0]) {
            Ok(())
        } else {
            Err(format!("{digests:?}"))
        }
    })
    .await;
}

#[tokio::test]
async fn old_folders_with_different_tails_are_upgraded_together() {
    let Some(group) = OldGroup::start().await else { return };
    let mut replicas = group.stop_with_different_tails().await;

    replicas.launch(2);
    replicas.wait_log_line(2, &["waiting for a leader to bring the data up to date"]);
    assert!(replicas.client(2).status().await.is_err(), "it serves below the floor");

    replicas.launch(0);
    replicas.launch(1);
    assert_all_whole(&mut replicas).await;
    wait::until("a snapshot after the rise", || {
        fs::read_dir(replicas.data_folder(2).join("snapshots")).ok()?.next()
    })
    .unwrap();
}

#[tokio::test]
async fn a_dead_voter_does_not_keep_the_others_below_the_floor() {
    let Some(group) = OldGroup::start().await else { return };
    let mut replicas = group.stop_with_different_tails().await;

    replicas.launch(1);
    replicas.launch(2);
    assert_whole(&mut replicas, 1).await;
    assert_whole(&mut replicas, 2).await;

    replicas.launch(0);
    assert_all_whole(&mut replicas).await;
}

#[tokio::test]
async fn a_crash_around_the_rise_loses_nothing() {
    let Some(group) = OldGroup::start().await else { return };
    let mut replicas = group.stop_with_different_tails().await;

    // A folder gets the new format as soon as its replica knows that the entry is committed.
    (0..3).for_each(|at| replicas.launch(at));
    let old_format = format!("\"format\":{OLD_LEVEL},");
    let has_risen = |at: usize| {
        let record = fs::read_to_string(replicas.data_folder(at).join("incarnation"));
        record.is_ok_and(|record| !record.contains(&old_format))
    };
    wait::within(Duration::from_mins(1), "the rise", || (0..3).any(has_risen).then_some(()));
    (0..3).for_each(|at| replicas.kill(at));

    (0..3).for_each(|at| replicas.launch(at));
    assert_all_whole(&mut replicas).await;
}

#[tokio::test]
async fn a_replica_that_is_upgraded_alone_exits_and_can_go_back() {
    let Some(mut group) = OldGroup::start().await else { return };
    group.replicas.terminate(2);
    group.replicas.launch(2);
    assert_eq!(group.replicas.wait_exit(2).code(), Some(EXIT_REJECTED));
    group.replicas.wait_log_line(2, &["stop all replicas, upgrade them, and start them together"]);

    group.launch_old(2);
    group.replicas.wait_replica_ready(2);
    group.add("a").await;
    wait_feature_level(&group.replicas, OLD_LEVEL).await;
}
