//! Full and read-only disks, and clocks that change. The tests need root and Debian's
//! libfaketime, and are skipped without them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_pachyderm::license_v2::ClusterStatus;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::{
    ClusterFilter, ClusterState, DescribeRequest, Disk, Role, SetAttributesRequest,
};
use tonic::{Code, Status};

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::process::EXIT_START_FAILED;
use crate::support::replicas::{Replicas, Setup};
use crate::support::tmpfs::Tmpfs;
use crate::support::wait;

/// Registers clusters with this prefix until one is rejected.
async fn add_until_rejected(client: &Client, prefix: &str) -> Status {
    let mut at = 0;
    wait::until_ok("a rejected registration", || {
        at += 1;
        let (client, id) = (client.clone(), format!("{prefix}-{at}"));
        async move { client.add(&id, "grpc://member:1").await.err().ok_or("still accepted") }
    })
    .await
}

#[tokio::test]
async fn full_disk_rejects_only_writes_that_need_space() {
    let mut replicas = Replicas::prepare(1, Setup::default());
    let Some(disk) = Tmpfs::mount(&replicas.data_folder(0), 300) else { return };
    replicas.launch(0);
    replicas.wait_ready();
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let secret = client.add("kept", "grpc://member:1").await.unwrap();
    client.add("deleted", "grpc://member:1").await.unwrap();

    let cli = Cli::connected(&replicas.pachd_address(0));
    let ok =
        |command: &str, input: &str| cli.ok_with(&command.split(' ').collect::<Vec<_>>(), input);
    let policy = "policies: {p: {all: true, principals: ['group:g', 'user:ann@example.com'], roles: [debugger]}}";
    ok("apply -f - --yes --force", policy);

    // Less than a quarter of the disk, but more than the 64 MiB that the log needs.
    let ballast = disk.fill(72);
    let refused = add_until_rejected(&client, "more").await;
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(refused.message().contains("the disk is almost full"), "{refused:?}");
    let before = client.clusters().await.unwrap().len();

    // Heartbeats and deletions are still accepted.
    for _ in 0..50 {
        client.heartbeat("kept", &secret, "2.11.6").await.unwrap();
    }
    client.delete("deleted").await.unwrap();
    assert_eq!(client.clusters().await.unwrap().len(), before - 1);
    cli.run(&["user", "release", "ann@example.com", "--yes"]);
    assert!(!ok("export policies", "").contains("ann@example.com"));
    ok("apply -f - --prune --yes", "policies: {}");
    assert!(replicas.process(0).exit_status().is_none());

    fs::remove_file(&ballast).unwrap();
    wait::until_ok("an accepted registration", || client.add("later", "grpc://member:1")).await;

    // Without any free space, heartbeats may be rejected, but not as invalid.
    let mut file = fs::File::create(&ballast).unwrap();
    while std::io::Write::write_all(&mut file, &[7; 4096]).is_ok() {}
    let refused = add_until_rejected(&client, "full").await;
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
    if let Err(status) = client.heartbeat("kept", &secret, "2.11.6").await {
        assert!(matches!(status.code(), Code::ResourceExhausted | Code::Unavailable), "{status:?}");
        assert!(!status.message().contains("cluster ID or secret is not valid"), "{status:?}");
    }
    drop(file);
    fs::remove_file(&ballast).unwrap();
    wait::until_ok("an accepted heartbeat", || client.heartbeat("kept", &secret, "2.11.7")).await;

    replicas.restart(0);
    let client = replicas.client(0);
    assert_eq!(client.cluster("kept").await.unwrap().unwrap().version, "2.11.7");
    assert!(client.cluster("later").await.unwrap().is_some());
    assert!(client.cluster("deleted").await.unwrap().is_none());
}

#[tokio::test]
async fn follower_with_a_full_disk_forwards_writes() {
    let mut replicas = Replicas::prepare(3, Setup::default());
    let Some(disk) = Tmpfs::mount(&replicas.data_folder(0), 300) else { return };
    for at in 0..3 {
        replicas.launch(at);
    }
    replicas.wait_ready();
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let secret = client.add("kept", "grpc://member:1").await.unwrap();
    // Too little for any command of its own, if it were the leader.
    let _ballast = disk.fill(50);
    wait::until_ok("a follower with a full disk", || async {
        let status = client.status().await.map_err(|status| status.to_string())?;
        let is_meant = status.disk() == Disk::Full && status.role() == Role::Follower;
        if is_meant { Ok(()) } else { Err(format!("{status:?}")) }
    })
    .await;
    client.heartbeat("kept", &secret, "2.11.6").await.unwrap();
    client.add("more", "grpc://member:1").await.unwrap();
    client.delete("more").await.unwrap();
}

#[tokio::test]
async fn read_only_data_folder_is_rejected_and_unchanged() {
    let mut replicas = Replicas::prepare(1, Setup::default());
    let data = replicas.data_folder(0);
    let Some(disk) = Tmpfs::mount(&data, 90) else { return };
    replicas.launch(0);
    replicas.wait_ready();
    replicas.client(0).activate(&code()).await.unwrap();
    replicas.client(0).add("kept", "grpc://member:1").await.unwrap();
    replicas.terminate(0);

    disk.remount("ro");
    let before = files_of(&data);
    drop(fs::remove_file(replicas.log_path(0)));
    replicas.launch(0);
    let status = replicas.wait_exit(0);
    let printed = replicas.log_text(0);
    disk.remount("rw");
    assert_eq!(status.code(), Some(EXIT_START_FAILED), "{printed}");
    assert!(printed.contains(&*data.to_string_lossy()), "{printed}");
    assert_eq!(files_of(&data), before);

    replicas.launch(0);
    replicas.wait_ready();
    assert_eq!(replicas.client(0).cluster_ids().await.unwrap(), ["kept"]);
}

/// The files of a folder with their content.
fn files_of(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_file())
        .map(|path| (path.clone(), fs::read(&path).unwrap()))
        .collect();
    found.sort();
    found
}

/// Debian's libfaketime, which changes the wall clock of a process, but not its timers.
pub(super) fn faketime() -> Option<PathBuf> {
    let folders = ["x86_64-linux-gnu", "aarch64-linux-gnu"];
    let found = folders
        .iter()
        .map(|folder| PathBuf::from(format!("/usr/lib/{folder}/faketime/libfaketimeMT.so.1")))
        .find(|path| path.exists());
    if found.is_none() {
        crate::support::skip("install Debian's package libfaketime");
    }
    found
}

/// The process reads the offset of its clock from the file, in seconds.
pub(super) fn clock_environment(library: &Path, offset: &Path) -> Vec<(String, String)> {
    let env = [
        ("LD_PRELOAD", library.display().to_string()),
        ("FAKETIME_TIMESTAMP_FILE", offset.display().to_string()),
        ("FAKETIME_NO_CACHE", "1".to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ];
    env.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

#[tokio::test]
async fn clock_changes_of_an_hour_make_no_cluster_late() {
    let Some(library) = faketime() else { return };
    let mut replicas = Replicas::prepare(3, Setup::default());
    let files = [0, 1, 2].map(|at| replicas.folder().join(format!("offset-{at}")));
    let set_clock = |at: usize, offset: &str| {
        // The process must never read an empty file.
        fs::write(files[at].with_extension("new"), offset).unwrap();
        fs::rename(files[at].with_extension("new"), &files[at]).unwrap();
    };
    let start_all = |replicas: &mut Replicas, offset: &str| {
        for (at, file) in files.iter().enumerate() {
            set_clock(at, offset);
            let mut command = replicas.command(at);
            replicas.launch_command(at, command.envs(clock_environment(&library, file)));
        }
        (0..3).for_each(|at| replicas.wait_replica_started(at));
    };
    start_all(&mut replicas, "+0");
    replicas.wait_ready();
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let secret = client.add("member", "grpc://member:1").await.unwrap();
    // An hour is enough to be LOST.
    let request = SetAttributesRequest {
        filter: Some(ClusterFilter { ids: vec!["member".to_owned()], ..ClusterFilter::default() }),
        interval: Some(prost_types::Duration { seconds: 600, nanos: 0 }),
        ..SetAttributesRequest::default()
    };
    wait::until_ok("fleet monitoring", || async {
        FleetClient::new(client.channel.clone()).set_attributes(request.clone()).await
    })
    .await;
    client.heartbeat("member", &secret, "2.11.6").await.unwrap();

    for offset in ["+3600", "-3600"] {
        for at in 0..3 {
            set_clock(at, offset);
            assert_healthy_after_evaluations(&replicas).await;
            set_clock(at, "+0");
        }
    }
    // After a restart of all replicas, log time follows their clocks at once.
    let before = applied_time(&client).await.0;
    for offset in ["+3600", "+0"] {
        (0..3).for_each(|at| replicas.kill(at));
        start_all(&mut replicas, offset);
        assert_healthy_after_evaluations(&replicas).await;
        assert!(applied_time(&replicas.client(0)).await.0 >= before + 3600);
    }
}

async fn assert_healthy_after_evaluations(replicas: &Replicas) {
    let describe = || async {
        let mut fleet = FleetClient::new(replicas.client(0).channel);
        fleet.describe(DescribeRequest { id: "member".to_owned() }).await
    };
    wait::until_ok("a leader", describe).await;
    // The leader evaluates the fleet twice per second.
    tokio::time::sleep(Duration::from_millis(1600)).await;
    let described = wait::until_ok("a leader", describe).await.into_inner();
    assert_eq!(described.cluster.unwrap().state(), ClusterState::Healthy, "{:?}", described.events);
}

#[tokio::test]
async fn clock_set_back_does_not_set_log_time_back() {
    let Some(library) = faketime() else { return };
    let offset = tempfile::NamedTempFile::new().unwrap();
    fs::write(offset.path(), "+0").unwrap();
    let env = clock_environment(&library, offset.path());
    let mut replicas = Replicas::start_with(3, Setup { env, ..Setup::default() });
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let secret = client.add("member", "grpc://member:1").await.unwrap();
    client.heartbeat("member", &secret, "2.11.5").await.unwrap();
    let heartbeat_time = |found: Option<ClusterStatus>| {
        let time = found.unwrap().last_heartbeat.unwrap();
        (time.seconds, time.nanos)
    };
    let before = heartbeat_time(client.cluster("member").await.unwrap());
    let time_before = applied_time(&client).await;

    // The clocks of all replicas, including the leader's.
    fs::write(offset.path(), "-3600").unwrap();
    for at in 0..3 {
        replicas.wait_log_line(at, &["clock differs from the group's time"]);
    }

    client.heartbeat("member", &secret, "2.11.6").await.unwrap();
    let after = heartbeat_time(client.cluster("member").await.unwrap());
    assert!(after >= before, "{after:?} is before {before:?}");
    assert!(after.0 < before.0 + 600, "{after:?} is far after {before:?}");
    assert!(applied_time(&client).await >= time_before);
    client.add("new", "grpc://member:2").await.unwrap();

    // A new leader, and a replica that starts with the wrong clock, continue from the log time.
    let leader = replicas.leader().await;
    replicas.kill(leader);
    let client = replicas.client(replicas.follower().await);
    client.heartbeat("member", &secret, "2.11.7").await.unwrap();
    replicas.launch(leader);
    replicas.wait_replica_ready(leader);
    replicas.wait_same_index().await;
    let last = replicas.client(leader).cluster("member").await.unwrap();
    assert_eq!(last.as_ref().unwrap().version, "2.11.7");
    assert!(heartbeat_time(last) >= after);
    assert_eq!(replicas.client(leader).clusters().await.unwrap().len(), 2);
}

/// Seconds and nanoseconds.
async fn applied_time(client: &Client) -> (i64, i32) {
    let time = client.status().await.unwrap().applied_time.unwrap();
    (time.seconds, time.nanos)
}
