//! Data folders that cannot be used, and damaged files, are reported without losing data.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};

use crate::support::process::{EXIT_DAMAGED, EXIT_REJECTED, EXIT_START_FAILED, tail};
use crate::support::replicas::{Replicas, Setup, muster};

const MARKER: &str = "a-cluster-whose-bytes-are-easy-to-find";

/// Starts the first replica, which must exit with this code after a log message with these texts.
fn assert_start_fails(replicas: &mut Replicas, exit: i32, texts: &[&str]) {
    drop(fs::remove_file(replicas.log_path(0)));
    replicas.launch(0);
    let status = replicas.wait_exit(0);
    let printed = tail(&replicas.log_path(0), 20);
    assert_eq!(status.code(), Some(exit), "{printed}");
    for text in texts {
        assert!(printed.contains(text), "no `{text}` in:\n{printed}");
    }
}

/// Flips a bit at these offsets, which the next start must report as damage, and restores the file.
fn assert_damage_is_detected(replicas: &mut Replicas, file: &Path, offsets: &[usize]) {
    assert!(!offsets.is_empty(), "nothing to damage in {}", file.display());
    let intact = fs::read(file).unwrap();
    let mut damaged = intact.clone();
    for at in offsets {
        damaged[*at] ^= 0x04;
    }
    fs::write(file, damaged).unwrap();
    assert_start_fails(replicas, EXIT_DAMAGED, &["damaged"]);
    fs::write(file, intact).unwrap();
}

/// An offset within each copy of the marker.
fn marker_offsets(file: &Path) -> Vec<usize> {
    let bytes = fs::read(file).unwrap();
    let windows = bytes.windows(MARKER.len()).enumerate();
    windows.filter(|(_, window)| *window == MARKER.as_bytes()).map(|(at, _)| at + 9).collect()
}

#[test]
fn parent_of_the_data_folder_needs_no_read_permission() {
    const NOBODY: u32 = 65_534;
    let mut replicas = Replicas::prepare(1, Setup::default());
    if !rustix::process::geteuid().is_root() {
        crate::support::skip("run the tests as root, who can start a replica as another user");
        return;
    }
    fs::set_permissions(replicas.folder(), fs::Permissions::from_mode(0o711)).unwrap();
    fs::create_dir(replicas.data_folder(0)).unwrap();
    chown(replicas.data_folder(0), Some(NOBODY), Some(NOBODY)).unwrap();
    // That user may have no access to the folder of the build. A file that this process writes
    // could still be open in the child of another test, and then not be executable.
    let binary = replicas.folder().join("muster");
    let mut install = std::process::Command::new("install");
    assert!(install.arg(muster().get_program()).arg(&binary).status().unwrap().success());
    let mut command = super::upgrade::with_binary(&binary, &replicas.command(0));
    replicas.launch_command(0, command.uid(NOBODY).gid(NOBODY));
    replicas.wait_ready();
}

#[tokio::test]
async fn a_damaged_file_stops_the_replica() {
    let (mut replicas, client) = Replicas::start_licensed(1).await;
    client.add(MARKER, "grpc://member:1").await.unwrap();
    assert_eq!(replicas.terminate(0).code(), Some(0), "{}", replicas.log_text(0));
    let log = replicas.data_folder(0).join("log.wal");
    assert_damage_is_detected(&mut replicas, &log, &marker_offsets(&log));

    replicas.launch(0);
    replicas.wait_ready();
    let snapshot = PathBuf::from(replicas.client(0).save_snapshot().await.unwrap().path);
    assert_eq!(replicas.terminate(0).code(), Some(0), "{}", replicas.log_text(0));
    assert_damage_is_detected(&mut replicas, &snapshot, &marker_offsets(&snapshot));
    let identity = replicas.data_folder(0).join("identity");
    let middle = fs::read(&identity).unwrap().len() / 2;
    assert_damage_is_detected(&mut replicas, &identity, &[middle]);

    replicas.launch(0);
    replicas.wait_ready();
    assert_eq!(replicas.client(0).cluster_ids().await.unwrap(), [MARKER]);
}

#[tokio::test]
async fn torn_writes_are_dropped_at_the_next_start() {
    let (mut replicas, client) = Replicas::start_licensed(1).await;
    client.add("acknowledged", "grpc://member:1").await.unwrap();
    replicas.kill(0);
    let files = ["log.wal", "log.fence"].map(|name| replicas.data_folder(0).join(name));
    let [mut log, fence] = files.each_ref().map(|file| fs::read(file).unwrap());

    // Copy only the first bytes of the next write into the previous log.
    replicas.launch(0);
    replicas.wait_ready();
    replicas.client(0).add("half", "grpc://member:2").await.unwrap();
    replicas.kill(0);
    let later = fs::read(&files[0]).unwrap();
    let torn = log.iter().zip(&later).position(|(before, after)| before != after).unwrap();
    let cut = torn + 60;
    log[torn..cut].copy_from_slice(&later[torn..cut]);
    assert_ne!(log[cut..cut + 30], later[cut..cut + 30], "the write was longer than that");
    fs::write(&files[0], log).unwrap();
    fs::write(&files[1], fence).unwrap();

    replicas.launch(0);
    replicas.wait_ready();
    assert_eq!(replicas.client(0).cluster_ids().await.unwrap(), ["acknowledged"]);
    replicas.client(0).add("whole", "grpc://member:3").await.unwrap();
    replicas.restart(0);
    assert_eq!(replicas.client(0).cluster_ids().await.unwrap(), ["acknowledged", "whole"]);
}

#[tokio::test]
async fn data_folder_is_locked_and_private() {
    let (mut first, client) = Replicas::start_licensed(1).await;
    let mode = fs::metadata(first.data_folder(0)).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700, "only the owner has access");
    let mut second = Replicas::prepare(1, Setup::default());
    second.set_data_folder(0, first.data_folder(0));
    assert_start_fails(&mut second, EXIT_REJECTED, &["in use by another process"]);
    assert!(first.process(0).exit_status().is_none(), "{}", first.log_text(0));
    client.clusters().await.unwrap();
}

#[test]
fn folders_of_other_replicas_and_groups_are_rejected() {
    let mut replicas = Replicas::start(3);
    for at in 0..3 {
        replicas.terminate(at);
    }
    let (first, second) = (replicas.data_folder(0), replicas.data_folder(1));
    replicas.set_data_folder(0, second);
    assert_start_fails(&mut replicas, EXIT_REJECTED, &["belongs to"]);
    replicas.set_data_folder(0, first);
    fs::write(replicas.folder().join("token"), "the bootstrap token of another group").unwrap();
    assert_start_fails(&mut replicas, EXIT_REJECTED, &["the bootstrap token differs"]);
}

#[test]
fn unavailable_ports_and_folders_are_named() {
    let mut replicas = Replicas::prepare(1, Setup::default());
    let port = replicas.replica(0).grpc;
    let _listener = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
    assert_start_fails(&mut replicas, EXIT_START_FAILED, &[&port.to_string()]);
    let mut replicas = Replicas::prepare(1, Setup::default());
    replicas.set_data_folder(0, PathBuf::from("/proc/muster"));
    assert_start_fails(&mut replicas, EXIT_START_FAILED, &["/proc/muster"]);
}
