//! A rolling upgrade from the previous release, under load.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use muster_state::level;

use super::failover::Load;
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::process::EXIT_REJECTED;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{skip, wait};

/// An earlier release, from which groups are upgraded.
pub(crate) struct Release {
    commit: &'static str,
    pub(crate) feature_level: u32,
}

/// Version 0.13.0.
pub(crate) const PREVIOUS: Release = Release { commit: "be7ca9f5", feature_level: level::FLOOR };

impl Release {
    pub(crate) fn binary(&self) -> Option<PathBuf> {
        let target = Path::new(env!("CARGO_BIN_EXE_muster")).ancestors().nth(2).unwrap();
        let binary = target.join("released").join(self.commit).join("muster");
        if !binary.exists() {
            skip(&format!("run tests/released/build {} in a complete clone", self.commit));
            return None;
        }
        Some(binary)
    }

    /// Starts three replicas of this release with a license.
    pub(crate) async fn start(&self, binary: &Path, setup: Setup) -> Replicas {
        let mut replicas = Replicas::prepare(3, setup);
        for at in 0..3 {
            let mut command = with_binary(binary, &replicas.command(at));
            replicas.launch_command(at, &mut command);
        }
        replicas.wait_ready();
        replicas.client(0).activate(&code()).await.unwrap();
        wait_feature_level(&replicas, self.feature_level).await;
        replicas
    }
}

/// The same command with another binary.
pub(crate) fn with_binary(program: &Path, command: &Command) -> Command {
    let mut other = Command::new(program);
    other.env_clear().args(command.get_args());
    other.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    other
}

async fn feature_levels(replicas: &Replicas) -> Vec<u32> {
    let mut levels = Vec::new();
    for at in 0..replicas.len() {
        levels.push(replicas.client(at).status().await.unwrap().feature_level);
    }
    levels
}

pub(crate) async fn wait_feature_level(replicas: &Replicas, level: u32) {
    wait::until_ok(&format!("feature level {level}"), || async {
        let levels = feature_levels(replicas).await;
        if levels == [level; 3] { Ok(()) } else { Err(format!("{levels:?}")) }
    })
    .await;
}

pub(crate) async fn finalize(replicas: &Replicas) {
    let cli = Cli::connected(&replicas.pachd_address(0));
    wait::until("the finalization", || {
        (cli.run(&["upgrade", "finalize", "--yes"]).code == 0).then_some(())
    });
    wait_feature_level(replicas, level::NEWEST).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_upgrade_from_the_previous_release_loses_no_acknowledged_write() {
    let release = &PREVIOUS;
    let Some(released) = release.binary() else { return };
    let flags = vec!["--snapshot-entries=400".to_owned()];
    let mut replicas =
        release.start(&released, Setup { peer_tls: true, flags, ..Setup::default() }).await;
    let load = Load::start(&replicas);
    for at in 0..3 {
        load.wait_acknowledged(100).await;
        assert!(
            feature_levels(&replicas).await.iter().all(|level| *level <= release.feature_level),
            "the feature level was raised before all replicas support it"
        );
        assert_eq!(replicas.terminate(at).code(), Some(0));
        load.wait_acknowledged(20).await;
        replicas.launch(at);
        replicas.wait_replica_ready(at);
        load.assert_no_wrong_response(&format!("replica {at} was upgraded"));
    }
    load.wait_acknowledged(100).await;
    assert_eq!(feature_levels(&replicas).await, [release.feature_level; 3]);
    finalize(&replicas).await;
    load.wait_acknowledged(100).await;
    load.stop_and_check(&replicas).await;

    check_downgrade(&mut replicas, 2, release);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deferred_upgrade_and_its_rollback_lose_no_acknowledged_write() {
    let Some(released) = PREVIOUS.binary() else { return };
    let mut replicas = PREVIOUS.start(&released, Setup::default()).await;
    let load = Load::start(&replicas);
    for program in [Path::new(env!("CARGO_BIN_EXE_muster")), &released] {
        for at in 0..3 {
            load.wait_acknowledged(50).await;
            assert_eq!(replicas.terminate(at).code(), Some(0));
            let mut command = with_binary(program, &replicas.command(at));
            replicas.launch_command(at, &mut command);
            replicas.wait_replica_ready(at);
            load.assert_no_wrong_response(&format!("replica {at} runs {}", program.display()));
        }
        load.wait_acknowledged(50).await;
        assert_eq!(feature_levels(&replicas).await, [PREVIOUS.feature_level; 3]);
    }
    load.stop_and_check(&replicas).await;
}

#[tokio::test]
async fn a_replica_can_return_to_the_last_release_until_all_are_upgraded() {
    let Some(released) = PREVIOUS.binary() else { return };
    let mut replicas = PREVIOUS.start(&released, Setup::default()).await;
    replicas.restart(0);
    replicas.client(0).add("new", "grpc://new.example:30650").await.unwrap();
    assert_eq!(replicas.terminate(0).code(), Some(0));
    let mut command = with_binary(&released, &replicas.command(0));
    replicas.launch_command(0, &mut command);
    replicas.wait_replica_ready(0);
    assert_eq!(replicas.client(0).cluster_ids().await.unwrap(), ["new"]);
}

/// The content of all files in a folder and its subfolders.
fn stored_data(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files.extend(stored_data(&path));
        } else {
            files.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    files
}

/// The earlier release stops at data that it does not support, and the current one continues with it.
fn check_downgrade(replicas: &mut Replicas, at: usize, release: &Release) {
    replicas.terminate(at);
    let before = stored_data(&replicas.data_folder(at));
    let mut command = with_binary(&release.binary().unwrap(), &replicas.command(at));
    replicas.launch_command(at, &mut command);
    let code = replicas.wait_exit(at).code();
    let printed = replicas.log_text(at);
    let last = printed.lines().rfind(|line| !line.starts_with("  try:")).unwrap_or_default();
    assert_eq!(code, Some(EXIT_REJECTED), "{last}");
    let refusal = format!(
        "has format {}, but this release supports only up to {}",
        level::NEWEST,
        release.feature_level
    );
    assert!(last.contains(&refusal), "{last}");
    assert!(stored_data(&replicas.data_folder(at)) == before, "the data was changed");
    replicas.launch(at);
    replicas.wait_replica_ready(at);
}

/// The test is the service manager: the command creates a file, and waits until it is deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgrade_run_restarts_one_replica_of_the_previous_release_at_a_time() {
    let release = &PREVIOUS;
    let Some(released) = release.binary() else { return };
    let mut replicas = release.start(&released, Setup::default()).await;
    let load = Load::start(&replicas);
    let folder = replicas.folder().to_owned();
    let address = format!("--address={}", replicas.pachd_address(0));
    let running = std::thread::spawn(move || {
        let script = "touch \"$0\"; while [ -e \"$0\" ]; do sleep 0.1; done";
        let file = format!("{}/restart-{{name}}", folder.display());
        Cli::new().ok(&[
            "upgrade",
            "run",
            "--min-ready=1s",
            &address,
            "--",
            "sh",
            "-c",
            script,
            &file,
        ])
    });
    let mut restarted = Vec::new();
    for _ in 0..3 {
        let file = |at: usize| replicas.folder().join(format!("restart-r{at}"));
        let (at, file) = wait::until("the next restart", || {
            (0..3).map(|at| (at, file(at))).find(|(_, file)| file.exists())
        });
        for other in &restarted {
            replicas.client(*other).status().await.unwrap();
        }
        assert_eq!(replicas.terminate(at).code(), Some(0));
        // Like `systemctl restart`, the command may return before the replica is ready.
        fs::remove_file(file).unwrap();
        load.wait_acknowledged(20).await;
        replicas.launch(at);
        restarted.push(at);
    }
    assert!(running.join().unwrap().ends_with("all replicas were restarted\n"));
    restarted.sort_unstable();
    assert_eq!(restarted, [0, 1, 2]);
    finalize(&replicas).await;
    load.wait_acknowledged(20).await;
    check_downgrade(&mut replicas, 1, release);
    load.stop_and_check(&replicas).await;
}

#[test]
fn upgrade_run_stops_at_a_failed_command_and_needs_a_healthy_group() {
    let mut replicas = Replicas::start(3);
    let (cli, address) = (Cli::new(), format!("--address={}", replicas.pachd_address(0)));
    let ran = cli.run(&["upgrade", "run", &address, "--", "sh", "-c", "echo {host}; exit 3"]);
    assert_eq!((ran.code, ran.out.matches("127.0.0.1\n").count()), (1, 1), "{ran:?}");
    assert!(ran.err.contains("exit status: 3"), "{ran:?}");

    replicas.kill(2);
    let ran = cli.run(&["upgrade", "run", "--timeout=1s", &address, "--", "echo", "{name}"]);
    assert_eq!((ran.code, ran.out.as_str()), (7, ""), "{ran:?}");
    assert!(ran.err.contains("should be stopped"), "{ran:?}");
}
