//! Scheduled backups and `muster backup`, with a folder and with S3.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use muster_backup::BackupName;
use serde_json::Value;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::s3_server::{S3_SECRET, S3Server, s3_environment};
use crate::support::{ports, wait};

const EVERY_TWO_SECONDS: &str = "*/2 * * * * *";
pub(super) const WRITTEN: &str = "backup written and verified";
pub(super) const FAILURES: &str = "muster_backup_failures_total{operation=\"backup\"}";

pub(super) fn setup(schedule: &str, to: &str, more: &[&str]) -> Setup {
    let flags = ["--backup-schedule", schedule, "--backup-to", to];
    Setup::with_flags(&[&flags, key_flags(to), more].concat())
}

/// A server writes to a bucket only if it has a key.
fn key_flags(destination: &str) -> &'static [&'static str] {
    const KEY: &str =
        concat!("--data-key-file=", env!("CARGO_MANIFEST_DIR"), "/tests/keys/data-key");
    if destination.contains("://") { &[KEY] } else { &[] }
}

pub(super) fn list(cli: &Cli, from: &str) -> Vec<String> {
    let listed: Value =
        serde_json::from_str(&cli.ok(&["backup", "list", "--from", from, "-o", "json"])).unwrap();
    let backups = listed["backups"].as_array().unwrap();
    backups.iter().map(|it| it["name"].as_str().unwrap().to_owned()).collect()
}

/// The names of the backups in the log lines with this message, of all replicas.
pub(super) fn logged(replicas: &Replicas, message: &str) -> Vec<String> {
    let logs: String = (0..replicas.len()).map(|at| replicas.log_text(at)).collect();
    let lines = logs.lines().filter(|line| line.contains(message));
    let names = lines.filter_map(|line| line.split(' ').find_map(|it| it.strip_prefix("name=")));
    names.map(str::to_owned).collect()
}

pub(super) fn wait_for_more_backups(replicas: &Replicas, count: usize) {
    let wanted = logged(replicas, WRITTEN).len() + count;
    wait::until("more backups", || (logged(replicas, WRITTEN).len() >= wanted).then_some(()));
}

/// Kills, stops and suspends leaders, and checks that backups continue, each with its own name.
async fn change_leaders(replicas: &mut Replicas, cli: &Cli, to: &str) {
    wait_for_more_backups(replicas, 1);
    for signal in ["-KILL", "-TERM", "-STOP"] {
        let leader = replicas.leader().await;
        replicas.process(leader).signal(signal);
        wait_for_more_backups(replicas, 2);
        if signal == "-STOP" {
            replicas.process(leader).signal("-CONT");
        } else {
            replicas.restart(leader);
        }
    }
    wait_for_more_backups(replicas, 1);

    let written = logged(replicas, WRITTEN);
    assert_eq!(written.iter().collect::<BTreeSet<_>>().len(), written.len(), "{written:?}");
    let names = list(cli, to);
    assert!(written.iter().all(|name| names.contains(name)), "{written:?} {names:?}");

    cli.ok(&["backup", "verify", "--all", "--from", to]);
}

/// Restores a backup to a new replica.
fn restore(cli: &Cli, from: &str, backup: &str) -> Replicas {
    let setup = Setup { env: cli.environment().to_vec(), ..Setup::with_flags(key_flags(from)) };
    let mut restored = Replicas::prepare(1, setup);
    restored.restore(0, &["--restore", backup, "--restore-from", from]);
    restored
}

/// The restored replica must accept the heartbeat of the cluster `a`.
pub(super) async fn restore_and_send_heartbeat(cli: &Cli, from: &str, backup: &str, secret: &str) {
    let restored = restore(cli, from, backup);
    restored.client(0).heartbeat("a", secret, "2.11.6").await.unwrap();
}

pub(super) async fn register_cluster(replicas: &Replicas) -> String {
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    client.add("a", "grpc://a:30650").await.unwrap()
}

pub(super) fn damage(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[tokio::test]
async fn leader_changes_cause_no_missing_or_duplicate_backups_in_a_folder() {
    let cli = Cli::new();
    let folder = cli.home().join("backups");
    let to = folder.to_str().unwrap();
    let mut replicas = Replicas::start_with(3, setup(EVERY_TWO_SECONDS, to, &["--backup-keep=0"]));
    let secret = register_cluster(&replicas).await;
    change_leaders(&mut replicas, &cli, to).await;
    restore_and_send_heartbeat(&cli, to, "latest", &secret).await;
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&folder.join(&logged(&replicas, WRITTEN)[0])), 0o600);
}

#[tokio::test]
async fn backups_in_s3_survive_a_missing_bucket_and_leader_changes() {
    let Some(s3) = S3Server::start() else { return };
    let (cli, to) = (Cli::with_environment(s3.environment()), "s3://backups/muster/prod");
    let setup =
        Setup { env: s3.environment(), ..setup(EVERY_TWO_SECONDS, to, &["--backup-keep=0"]) };
    let mut replicas = Replicas::start_with(3, setup);
    let secret = register_cluster(&replicas).await;
    wait::until("an error about the bucket", || {
        (0..3).find(|at| replicas.log_text(*at).contains("NoSuchBucket"))
    });
    assert!(cli.fails(&["backup", "list", "--from", to]).contains("NoSuchBucket"));
    s3.create_bucket("backups");
    change_leaders(&mut replicas, &cli, to).await;

    let address = replicas.pachd_address(replicas.leader().await);
    let manual = cli.ok(&["backup", "run", "--to", to, "--address", &address]);
    assert!(list(&cli, to).contains(&manual.trim().to_owned()), "{manual}");
    assert_eq!(list(&cli, "s3://backups/muster"), [""; 0]);
    restore_and_send_heartbeat(&cli, to, manual.trim(), &secret).await;
    assert!((0..3).all(|at| !replicas.log_text(at).contains(S3_SECRET)));
    drop(replicas);

    // Retention deletes objects.
    let to = "s3://backups/short";
    let setup =
        Setup { env: s3.environment(), ..self::setup("* * * * * *", to, &["--backup-keep=1"]) };
    let replicas = Replicas::start_with(1, setup);
    let deleted = wait::until("a deletion", || logged(&replicas, "expired backup deleted").pop());
    assert!(!list(&cli, to).contains(&deleted));
}

/// As with the chart, the license is stored in the moment in which the replica becomes ready.
#[tokio::test]
async fn an_empty_backup_gets_one_successor_as_soon_as_there_is_a_license() {
    let cli = Cli::new();
    let folder = cli.home().join("backups");
    let to = folder.to_str().unwrap();
    let mut replicas = Replicas::start_with(1, setup("0 0 29 2 *", to, &[]));
    replicas.wait_log_line(0, &[WRITTEN]);

    replicas.kill(0);
    let license = code();
    let mut command = replicas.command(0);
    command.env("LICENSE_KEY", &license).env("ENTERPRISE_SECRET", "a secret of the environment");
    replicas.launch_command(0, &mut command);
    wait::until("a second backup", || (logged(&replicas, WRITTEN).len() == 2).then_some(()));

    replicas.restart(0);
    wait::until("the verification", || replicas.metric(0, "muster_backup_size_bytes"));
    assert_eq!(list(&cli, to).len(), 2);
    let restored = restore(&cli, to, "latest");
    assert_eq!(restored.client(0).license().await.unwrap().activation_code, license);
}

/// Two processes with copies of one data folder are leaders of the same group at the same time.
#[test]
fn two_leaders_write_only_whole_backups() {
    let Some(s3) = S3Server::start() else { return };
    s3.create_bucket("backups");
    let setup = setup("* * * * * *", "s3://backups", &["--backup-keep=0"]);
    let setup = Setup { env: s3.environment(), ..setup };
    let mut first = Replicas::start_with(1, setup.clone());
    let mut second = Replicas::prepare(1, setup);
    first.kill(0);
    let mut copy = Command::new("cp");
    assert!(
        copy.arg("-a")
            .args([first.data_folder(0), second.data_folder(0)])
            .status()
            .unwrap()
            .success()
    );
    first.launch(0);
    second.launch(0);
    for replicas in [&first, &second] {
        wait::until("a verified backup", || replicas.metric(0, "muster_backup_size_bytes"));
    }
    let written = || [logged(&first, WRITTEN), logged(&second, WRITTEN)].concat();
    let wanted = written().len() + 6;
    wait::until("more backups", || (written().len() >= wanted).then_some(()));
    // Each of them reads every backup back, also one that the other has written under the same name.
    assert_eq!([&first, &second].map(|it| logged(it, "is damaged").len()), [0, 0]);
}

#[tokio::test]
async fn retention_deletes_only_old_scheduled_backups_of_the_group() {
    for limit in ["--backup-keep=1", "--backup-max-age=1s"] {
        let cli = Cli::new();
        let folder = cli.home();
        let to = folder.to_str().unwrap();
        let others = ["muster-20010101T000000Z-00000000000000ab.snap", "notes.txt"];
        for name in others {
            fs::write(folder.join(name), "other").unwrap();
        }
        let replicas =
            Replicas::start_with(1, setup("* * * * * *", to, &[limit, "--restore=none"]));
        let manual =
            cli.ok(&["backup", "run", "--to", to, "--address", &replicas.pachd_address(0)]);
        wait_for_more_backups(&replicas, 3);
        for old in &logged(&replicas, WRITTEN)[..2] {
            wait::until("an old backup to be deleted", || {
                (!folder.join(old).exists()).then_some(())
            });
        }
        assert!(others.iter().chain([&manual.trim()]).all(|name| folder.join(name).exists()));
        let ambiguous = cli.fails(&["backup", "test", "--from", to]);
        assert!(ambiguous.contains("has backups of several groups"), "{ambiguous}");
    }
}

#[test]
fn daily_and_weekly_backups_outlast_the_other_limits() {
    let cli = Cli::new();
    let folder = cli.home();
    let flags = ["--backup-keep=1", "--backup-max-age=1h", "--backup-keep-daily=3"];
    let flags = [&flags[..], &["--backup-keep-weekly=3"]].concat();
    // One backup, whatever the time of the test is.
    let setup = setup("CRON_TZ=Asia/Tokyo 0 0 29 2 *", folder.to_str().unwrap(), &flags);
    let mut replicas = Replicas::start_with(1, setup);
    replicas.wait_log_line(0, &[WRITTEN]);
    let newest = logged(&replicas, WRITTEN).remove(0);
    let (_, group) = newest.rsplit_once('-').unwrap();
    // In Tokyo, Monday, January 8, starts at 15:00 UTC on the 7th.
    let [a, b, sunday, c, monday, tuesday] =
        ["1231T14", "0107T10", "0107T14", "0107T15", "0108T14", "0108T15"].map(|time| {
            let year = if time.starts_with("12") { 2000 } else { 2001 };
            format!("muster-{year}{time}0000Z-{group}")
        });
    for name in [&a, &b, &sunday, &c, &monday, &tuesday] {
        fs::copy(folder.join(&newest), folder.join(name)).unwrap();
    }
    replicas.restart(0);
    replicas.wait_log_line(0, &["expired backup deleted", &c]);
    assert_eq!(list(&cli, "~"), [sunday, monday, tuesday, newest]);
}

#[tokio::test]
async fn failed_and_damaged_backups_are_written_again() {
    let cli = Cli::new();
    let folder = cli.home().join("backups");
    let to = folder.to_str().unwrap();
    fs::write(&folder, "not a folder").unwrap();
    let mut replicas = Replicas::start_with(1, setup("0 0 29 2 *", to, &[]));
    replicas.wait_log_line(0, &["backup failed", "cannot read the directory"]);
    assert!(replicas.metric(0, FAILURES).unwrap() > 0);
    let missed = replicas.metric(0, "muster_backup_due_timestamp_seconds").unwrap();

    fs::remove_file(&folder).unwrap();
    fs::create_dir(&folder).unwrap();
    replicas.wait_log_line(0, &[WRITTEN]);
    let [name] = &list(&cli, to)[..] else { panic!("one backup expected") };
    assert!(u64::try_from(BackupName::parse(name).unwrap().seconds).unwrap() > missed);
    assert!(replicas.metric(0, "muster_backup_due_timestamp_seconds").unwrap() > missed);
    let bytes = fs::metadata(folder.join(name)).unwrap().len();
    assert_eq!(replicas.metric(0, "muster_backup_size_bytes"), Some(bytes));

    // A restart finds the backup, and does not write it again.
    replicas.restart(0);
    wait::until("the verification", || replicas.metric(0, "muster_backup_size_bytes"));
    assert_eq!(replicas.metric(0, "muster_backups_total"), Some(0));

    replicas.kill(0);
    damage(&folder.join(name));
    let verified = cli.run(&["backup", "verify", "--from", to]);
    assert!(verified.code == 71 && verified.out.contains("is damaged"), "{verified:?}");
    replicas.launch(0);
    wait::until("a second backup", || (logged(&replicas, WRITTEN).len() == 2).then_some(()));
    let listed = cli.ok(&["backup", "list", "--from", to]);
    assert!(listed.lines().any(|line| line.contains(name) && line.contains("DAMAGED")), "{listed}");
    cli.ok(&["backup", "verify", "--from", to]);
}

#[test]
fn invalid_settings_and_names_are_reported() {
    let check = |cli: &Cli, flags: &[&str]| {
        let serve = ["serve", "--check-config", "--data=data", "--grpc-listen=127.0.0.1:1"];
        let ran = cli.run(&[&serve, flags].concat());
        assert_eq!(ran.code, 78, "{ran:?}");
        ran.err
    };
    let mut environment = s3_environment(ports::free());
    let cli = Cli::with_environment(environment.clone());
    for (flags, expected) in [
        (&["--backup-schedule=@daily"][..], "backup-to is required with --backup-schedule"),
        (&["--backup-schedule=daily", "--backup-to=b"], "is not a cron expression"),
        (&["--backup-schedule=0 0 30 2 *", "--backup-to=b"], "names a day that does not exist"),
        (&["--backup-to=s3://key:planted@b"], "has an invalid bucket name"),
        (&["--backup-schedule=CRON_TZ=Berlin @daily", "--backup-to=b"], "unknown time zone"),
        (&["--backup-key-file=missing"], "cannot be read"),
        (&["--backup-keep-daily=-1"], "backup-keep-daily = \"-1\""),
        (&["--restore=yesterday", "--backup-to=b"], "must be latest, none, or a name"),
        (&["--restore=latest"], "needs --restore-from or --backup-to"),
        (&["--restore-from=gcs://key:planted@b"], "gs://BUCKET/PREFIX"),
        (&["--backup-keep=many"], "backup-keep = \"many\""),
        (&["--backup-max-age=30"], "is not a duration"),
    ] {
        let error = check(&cli, flags);
        assert!(error.contains(expected) && !error.contains("planted"), "{error}");
    }
    assert!(cli.fails(&["backup", "list", "--from=s3://b"]).contains("Connection refused"));
    assert!(cli.fails(&["backup", "list", "--from=missing"]).contains("cannot read the directory"));
    assert!(cli.fails(&["backup", "verify", "--from=."]).contains("there is no backup in ."));

    environment[0].1 = environment[0].1.replace("http://", "");
    let error = check(&Cli::with_environment(environment), &["--backup-to=s3://b"]);
    assert!(error.contains("AWS_ENDPOINT_URL must be a URL"), "{error}");
}

#[tokio::test]
async fn a_backup_follows_a_change_and_is_the_latest() {
    let cli = Cli::new();
    let folder = cli.home().join("backups");
    let to = folder.to_str().unwrap();
    let replicas = Replicas::start_with(1, setup("0 0 29 2 *", to, &[]));
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    wait::until("a backup with the license", || {
        let verified = cli.run(&["backup", "verify", "--from", to]);
        (verified.code == 0 && !verified.err.contains("neither a license")).then_some(())
    });
    let scheduled = list(&cli, to);

    let secret = client.add("a", "grpc://a:30650").await.unwrap();
    let name = wait::until("the backup", || logged(&replicas, "changes backed up").pop());
    assert_eq!(list(&cli, to), [scheduled, vec![name]].concat());
    restore_and_send_heartbeat(&cli, to, "latest", &secret).await;
}

#[test]
fn a_first_start_waits_for_its_directory_and_then_needs_no_schedule() {
    let cli = Cli::new();
    let folder = cli.home().join("share/backups");
    let mut replicas =
        Replicas::prepare(1, Setup::with_flags(&["--backup-to", folder.to_str().unwrap()]));
    replicas.launch(0);
    replicas.wait_log_line(0, &["the directory does not exist"]);
    assert!(!folder.exists());

    fs::create_dir_all(&folder).unwrap();
    replicas.wait_log_line(0, &[WRITTEN]);
}

#[test]
fn without_a_data_key_no_secret_of_a_receiver_is_stored() {
    let replicas = Replicas::start(1);
    let cli = Cli::connected(&replicas.pachd_address(0));
    let url = format!("http://127.0.0.1:{}/services/secret", ports::free());
    let refused = cli.fails(&["receiver", "create", "slack", "chat", &url]);
    assert!(refused.contains("--data-key-file"), "{refused}");
}
