//! `muster serve --restore`, the first start beside backups, and the checks of `muster backup`.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::scheduled::list;
use crate::support::backups::activate_and_wait_for_backups;
use crate::support::cli::Cli;
use crate::support::operator::Operator;
use crate::support::process::{EXIT_DAMAGED, EXIT_REJECTED};
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, wait};

const RESTORED: &str = "backup restored";

/// Replicas with a data key whose backups are in the folder `backups` of the command line.
struct Site {
    cli: Cli,
    replicas: Replicas,
    has_auto_join: bool,
    /// Of `--auto-join`.
    join_host: &'static str,
}

impl Site {
    fn new(size: usize, has_auto_join: bool) -> Site {
        Site::with_peer_tls(size, has_auto_join, false)
    }

    fn with_peer_tls(size: usize, has_auto_join: bool, peer_tls: bool) -> Site {
        let cli = Cli::new();
        for name in ["key", "other", "join"] {
            fs::write(cli.home().join(name), name.repeat(20)).unwrap();
        }
        let flags = ["--backup-schedule=0 0 29 2 *", "--promote-after=100ms", "--replace-after=3s"];
        let env = [("MUSTER_DATA_KEY_FILE", "key"), ("MUSTER_BACKUP_TO", "backups")];
        let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        let setup = Setup { peer_tls, env, ..Setup::with_flags(&flags) };
        let replicas = Replicas::prepare(size, setup);
        Site { cli, replicas, has_auto_join, join_host: "127.0.0.1" }
    }

    fn launch(&mut self, at: usize, flags: &[&str]) {
        let mut command = self.replicas.command_without_peers(at);
        if self.has_auto_join {
            command.args(["--initial-cluster", &self.replicas.initial_cluster()]);
            command.args(["--bootstrap-token-file=join", "--auto-join-token-file=join"]);
            // Instead of a load balancer: this also works if the next replica joins first.
            let next = (at + 1) % self.replicas.len();
            let port = self.replicas.replica(next).grpc;
            command.arg(format!("--auto-join={}:{port}", self.join_host));
        }
        self.replicas.launch_command(at, command.args(flags).current_dir(self.cli.home()));
    }

    fn start(&mut self, flags: &[&str]) {
        (0..self.replicas.len()).for_each(|at| self.launch(at, flags));
        self.replicas.wait_ready();
    }

    fn lose(&mut self, at: usize) {
        self.replicas.kill(at);
        fs::remove_dir_all(self.replicas.data_folder(at)).unwrap();
    }

    fn lose_all(&mut self) {
        (0..self.replicas.len()).for_each(|at| self.replicas.kill(at));
        (0..self.replicas.len()).for_each(|at| self.lose(at));
    }

    /// Registers a cluster, and returns the name of a backup that has it.
    async fn back_up_with(&self, cluster: &str, flags: &[&str]) -> String {
        let leader = self.replicas.leader().await;
        activate_and_wait_for_backups(&self.replicas, leader).await;
        self.replicas.client(leader).add(cluster, "grpc://a:30650").await.unwrap();

        let address = self.replicas.pachd_address(leader);
        let run = ["backup", "run", "--to=backups", "--address", &address];
        self.cli.ok(&[&run, flags].concat()).trim().to_owned()
    }

    async fn clusters(&self, at: usize) -> Vec<String> {
        let client = self.replicas.client(at);
        wait::until_ok("the clusters", || client.cluster_ids()).await
    }

    fn restores(&self) -> usize {
        let count = |at| self.replicas.log_text(at).matches(RESTORED).count();
        (0..self.replicas.len()).map(count).sum()
    }

    fn wait_unready(&self, at: usize, reason: &str) {
        let ops = self.replicas.replica(at).ops;
        wait::until(reason, || {
            http::get(ops, "/readyz").filter(|it| it.status == 503 && it.body.contains(reason))
        });
        for probe in ["/livez", "/startupz"] {
            assert_eq!(http::get(ops, probe).unwrap().status, 200, "{probe}");
        }
    }

    fn status(&self) -> (i32, String) {
        let ran = self.cli.run(&["status", "--address", &self.replicas.pachd_address(0)]);
        (ran.code, ran.out)
    }

    fn backup(&self, name: &str) -> PathBuf {
        self.cli.home().join("backups").join(name)
    }
}

fn damage(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[tokio::test]
async fn a_group_that_loses_all_volumes_is_restored_once_each_time() {
    let mut site = Site::new(3, true);
    site.start(&[]);
    let first = site.back_up_with("a", &[]).await;

    site.lose_all();
    (0..3).for_each(|at| site.launch(at, &[]));
    (0..3).for_each(|at| site.wait_unready(at, "backups has backups, so no empty group"));
    // As a StatefulSet does, which replaces only one pod while the others are not ready.
    site.replicas.kill(2);
    site.launch(2, &["--restore", &first]);
    site.replicas.wait_ready();
    assert_eq!((site.clusters(0).await, site.restores()), (vec!["a".to_owned()], 1));
    site.back_up_with("b", &[]).await;

    site.lose_all();
    (0..3).for_each(|at| site.launch(at, &["--restore", &first]));
    site.wait_unready(0, "was restored before");
    (0..3).for_each(|at| site.replicas.kill(at));
    site.start(&["--restore=latest"]);
    assert_eq!(site.clusters(0).await, ["a", "b"]);
    wait::until("three voters", || site.status().1.contains("3 of 3 voters").then_some(()));
    // Until all have left the joint configuration, a quorum needs the replica that has restored.
    let operator = Operator::new(&site.replicas);
    wait::until("the end of the promotion", || (operator.list()["change"] == "").then_some(()));
    site.replicas.wait_same_index().await;

    site.replicas.client(0).add("c", "grpc://c:30650").await.unwrap();
    site.lose(1);
    site.launch(1, &["--restore=latest"]);
    site.replicas.wait_ready();
    assert_eq!(site.clusters(1).await, ["a", "b", "c"]);
    assert_eq!(site.restores(), 2);
}

#[tokio::test]
async fn an_unreadable_destination_prevents_an_empty_group_unless_it_is_requested() {
    let mut site = Site::with_peer_tls(2, true, true);
    symlink("backups", site.cli.home().join("backups")).unwrap();
    (0..2).for_each(|at| site.launch(at, &[]));
    site.wait_unready(0, "cannot list the backups in backups");
    (0..2).for_each(|at| site.replicas.kill(at));
    // The address of the group leads to a replica that waits, so the host of the peer is used.
    site.join_host = "127.0.0.2";
    let _waiting = TcpListener::bind((site.join_host, site.replicas.replica(1).grpc)).unwrap();
    site.launch(0, &[]);
    site.launch(1, &["--restore=none"]);
    site.replicas.wait_ready();

    let failing = "the scheduled backup was not written";
    wait::until("the problem", || site.status().1.contains(failing).then_some(()));
    let (exit, status) = site.status();
    assert_eq!((exit, status.matches(failing).count()), (7, 1), "{status}");
    let health = || http::get(site.replicas.replica(0).ops, "/healthz").unwrap().body;
    let health = wait::until("the details", || Some(health()).filter(|it| it.contains(failing)));
    assert!(health.contains("ready: yes"), "{health}");
    fs::remove_file(site.cli.home().join("backups")).unwrap();
    fs::create_dir(site.cli.home().join("backups")).unwrap();
    wait::until("a healthy group", || (site.status().0 == 0).then_some(()));
}

#[tokio::test]
async fn initial_members_without_auto_join_are_restored_and_replaced_with_their_settings() {
    let mut site = Site::with_peer_tls(3, false, true);
    let list = site.replicas.initial_cluster();
    let installed = ["--initial-cluster", &list, "--bootstrap-token-file=join"];
    site.start(&installed);
    site.back_up_with("a", &[]).await;

    site.lose(2);
    let address = site.replicas.pachd_address(0);
    let token = site.cli.ok(&["replica", "token", "--address", &address]);
    site.launch(2, &[&installed[..], &["--join", &address, "--join-token", token.trim()]].concat());
    site.replicas.wait_ready();

    site.lose_all();
    site.start(&[&installed[..], &["--restore=latest"]].concat());
    assert_eq!(site.restores(), 1);
    for at in 0..3 {
        assert_eq!(site.clusters(at).await, ["a"]);
    }
}

#[tokio::test]
async fn a_failed_restore_names_the_cause_and_can_be_corrected() {
    let mut site = Site::new(1, false);
    site.start(&[]);
    let name = site.back_up_with("a", &["--backup-key-file=join"]).await;
    site.lose_all();
    let file = site.backup(&name);
    let file = file.to_str().unwrap();
    assert!(site.cli.fails(&["snapshot", "verify", file]).contains("--backup-key-file"));
    for command in ["inspect", "verify"] {
        site.cli.ok(&["snapshot", command, file, "--backup-key-file=join"]);
    }
    let home = site.cli.home();
    for copy in ["damaged", "empty", "several"] {
        let copied = Command::new("cp").args(["-a", "backups", copy]).current_dir(&home).status();
        assert!(copied.unwrap().success());
    }
    damage(&home.join("damaged").join(&name));
    for later in &list(&site.cli, "empty")[1..] {
        fs::remove_file(home.join("empty").join(later)).unwrap();
    }
    fs::write(home.join("several/muster-20010101T000000Z-00000000000000ab.snap"), "").unwrap();

    let key = "--backup-key-file=join";
    let cases = [
        (&["--restore-from=missing"][..], EXIT_REJECTED, "there is no backup in missing"),
        (&["--backup-to=damaged", key], EXIT_DAMAGED, "is damaged"),
        (&["--backup-to=empty"], EXIT_REJECTED, "has neither a license nor clusters"),
        (&["--backup-to=several", key], EXIT_REJECTED, "has backups of several groups"),
        (&[], EXIT_REJECTED, "give that key with --backup-key-file"),
        (&["--data-key-file=other", key], EXIT_REJECTED, "encrypted with another data key"),
        (&["--data-key-file=", key], EXIT_REJECTED, "give the data key of its group"),
    ];
    // All at once, as each start first listens for a running group.
    let mut failing = Site { replicas: Site::new(cases.len(), false).replicas, ..site };
    for (at, (flags, ..)) in cases.iter().enumerate() {
        failing.launch(at, &[&["--restore=latest"], *flags].concat());
    }
    for (at, (_, exit, message)) in cases.iter().enumerate() {
        assert_eq!(failing.replicas.wait_exit(at).code(), Some(*exit), "{message}");
        assert!(failing.replicas.log_text(at).contains(message), "{message}");
    }

    // What a restore leaves that is killed while it writes.
    let mut site = failing;
    fs::write(site.replicas.data_folder(0).join("restoring"), "").unwrap();
    fs::create_dir(site.replicas.data_folder(0).join("snapshots")).unwrap();
    for added in ["b", "c"] {
        site.launch(0, &["--restore=latest", key]);
        site.replicas.wait_ready();
        site.replicas.client(0).add(added, "grpc://b:30650").await.unwrap();
        site.replicas.kill(0);
    }
    assert_eq!(site.restores(), 1);
    assert_eq!(site.replicas.log_text(0).matches("ignoring --restore").count(), 1);
    site.launch(1, &["--restore", file, key]);
    site.replicas.wait_ready();
}

#[tokio::test]
async fn a_replica_whose_group_still_runs_does_not_restore() {
    let mut site = Site::new(2, false);
    site.launch(0, &[]);
    site.replicas.wait_ready();
    site.back_up_with("a", &[]).await;
    site.lose(0);
    let flags = ["--restore=latest", "--restore-from=backups", "--backup-to=elsewhere"];
    site.launch(0, &flags);
    site.replicas.wait_ready();
    let address = site.replicas.pachd_address(0);
    let token = site.cli.ok(&["replica", "token", "--address", &address]);
    fs::write(site.cli.home().join("token"), token).unwrap();
    site.launch(1, &[&flags[..], &["--join", &address, "--join-token-file=token"]].concat());
    site.replicas.wait_ready();
    site.replicas.client(1).add("b", "grpc://b:30650").await.unwrap();
    site.cli.ok(&["backup", "run", "--to=elsewhere", "--address", &address]);

    site.lose(0);
    site.launch(0, &flags);
    assert_eq!(site.replicas.wait_exit(0).code(), Some(EXIT_REJECTED));
    assert!(site.replicas.log_text(0).contains("belongs to a running group"));
    assert_eq!(site.restores(), 1);

    site.replicas.kill(1);
    site.launch(0, &flags);
    site.replicas.wait_ready();
    assert_eq!(site.clusters(0).await, ["a", "b"]);
}

#[tokio::test]
async fn an_empty_group_beside_backups_must_be_requested_and_hides_no_damage() {
    let mut site = Site::new(1, false);
    site.start(&[]);
    let name = site.back_up_with("a", &[]).await;
    assert_eq!(site.status().0, 0);
    site.lose_all();

    site.launch(0, &[]);
    site.wait_unready(0, "has backups, so no empty group is created");
    std::net::TcpStream::connect(("127.0.0.1", site.replicas.replica(0).grpc)).unwrap_err();
    site.replicas.kill(0);
    site.start(&["--restore=none"]);
    let other = site.back_up_with("b", &[]).await;

    let verify =
        |flags: &[&str]| site.cli.run(&[&["backup", "verify", "--from=backups"], flags].concat());
    let both: Value = serde_json::from_str(&verify(&["-o=json"]).out).unwrap();
    // Backups of the same second have no fixed order.
    let group = |at: usize| {
        let mut backups = both["backups"].as_array().unwrap().iter();
        let backup = backups.find(|backup| backup["name"] == *[&name, &other][at]).unwrap();
        format!("--group={}", backup["group"].as_str().unwrap())
    };
    assert!(verify(&[&name, &group(1)]).err.contains("there is no backup"));
    damage(&site.backup(&name));
    let exits = [verify(&[]), verify(&[&group(0)]), verify(&[&group(1)])].map(|it| it.code);
    assert_eq!(exits, [EXIT_DAMAGED, EXIT_DAMAGED, 0]);
    fs::copy(site.backup(&other), site.backup(&name)).unwrap();
    let renamed = verify(&[&name]);
    assert!(renamed.code == 1 && renamed.out.contains("was renamed"), "{renamed:?}");

    site.lose_all();
    site.start(&["--restore=none"]);
    assert_eq!(site.status().0, 0);
}

#[tokio::test]
async fn the_commands_check_keys_and_dates_and_show_progress_only_on_a_terminal() {
    let mut site = Site::new(1, false);
    site.start(&[]);
    let older = site.back_up_with("a", &[]).await;
    let ahead = format!("muster-2098{}", older.split_at("muster-2098".len()).1);
    fs::rename(site.backup(&older), site.backup(&ahead)).unwrap();
    let newer = site.back_up_with("b", &[]).await;

    for command in
        [&["backup", "verify", "--from=backups"][..], &["backup", "test", "--from=backups"]]
    {
        let wrong = site.cli.run(&[command, &["--data-key-file=other"]].concat());
        let text = format!("{}{}", wrong.out, wrong.err);
        assert!(wrong.code == 1 && text.contains("another data key"), "{wrong:?}");
        let keys = ["--data-key-file=other", "--previous-data-key-file=key"];
        let right = site.cli.run(&[command, &keys].concat());
        let text = format!("{}{}", right.out, right.err);
        assert!(right.code == 0 && text.contains(&newer) && !text.contains('\r'), "{right:?}");
        assert!(right.err.contains(&format!("{ahead} is dated in the future")), "{right:?}");
        assert!(!right.err.contains("was not checked"), "{right:?}");
    }
    let empty = Replicas::start(1);
    site.cli.ok(&["backup", "run", "--to=empty", "--address", &empty.pachd_address(0)]);
    let keys = ["--data-key-file=other", "--backup-key-file="];
    let ran = site.cli.run(&[&["backup", "verify", "Latest", "--from=empty"][..], &keys].concat());
    assert!(ran.code == 0 && ran.err.contains("the data key was not checked"), "{ran:?}");

    let (muster, address) = (env!("CARGO_BIN_EXE_muster"), site.replicas.pachd_address(0));
    let line = format!(
        "export TMPDIR=/nonexistent; {muster} backup run --to=backups --address={address} && \
         {muster} backup verify --from=backups"
    );
    let mut script = Command::new("script");
    script.args(["-qec", &line, "/dev/null"]).env("HOME", site.cli.home());
    let ran = script.current_dir(site.cli.home()).output().unwrap();
    let shown = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success(), "{shown}");
    for step in ["writing the backup", "verifying backup 1 of 1: 100% of"] {
        assert!(shown.contains(step), "{step}: {shown:?}");
    }
    assert!(shown.contains("\x1b[K\rNAME"), "the line is erased: {shown:?}");
}
