//! Membership changes of running groups, also under load.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::operator::{Operator, join_command, join_replica};
use crate::support::process::{EXIT_REJECTED, EXIT_REMOVED};
use crate::support::replicas::{Replicas, Setup};
use crate::support::tmpfs::Tmpfs;
use crate::support::wait;

/// Minimum of acknowledged writes of three clients during each membership change.
const ACKNOWLEDGED_MIN: usize = 10;

/// Shorter delays than the defaults.
fn setup() -> Setup {
    Setup::with_flags(&["--promote-after=1s", "--replace-after=3s"])
}

/// Clients that register clusters continuously, through any available replica.
struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    tasks: Vec<tokio::task::JoinHandle<Vec<String>>>,
}

impl Load {
    fn start(replicas: &Replicas) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let tasks = (0..3)
            .map(|writer| {
                let clients: Vec<Client> =
                    (0..replicas.len()).map(|at| replicas.client(at)).collect();
                tokio::spawn(register_clusters(
                    writer,
                    clients,
                    Arc::clone(&stop),
                    Arc::clone(&acknowledged),
                ))
            })
            .collect();
        Load { stop, acknowledged, tasks }
    }

    /// Runs a membership change, during which writes must be acknowledged.
    fn during(&self, what: &str, change: impl FnOnce()) {
        let before = self.acknowledged.load(Ordering::Relaxed);
        tokio::task::block_in_place(change);
        let served = self.acknowledged.load(Ordering::Relaxed) - before;
        assert!(served >= ACKNOWLEDGED_MIN, "only {served} writes were acknowledged during {what}");
    }

    /// Stops the clients and returns the acknowledged IDs.
    async fn stop(self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Vec::new();
        for task in self.tasks {
            all.extend(task.await.unwrap());
        }
        all
    }
}

/// Registers clusters until stopped. Retries each request, with its request ID, for up to a minute.
async fn register_clusters(
    writer: usize,
    clients: Vec<Client>,
    stop: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
) -> Vec<String> {
    let mut acknowledged = Vec::new();
    let mut at = 0;
    while !stop.load(Ordering::Relaxed) {
        let id = format!("w{writer}-{}", acknowledged.len());
        let deadline = std::time::Instant::now() + Duration::from_mins(1);
        loop {
            match clients[at % clients.len()].add_with_request_id(&id, &id, "s").await {
                Ok(_) => break,
                Err(status) => {
                    assert!(std::time::Instant::now() < deadline, "{id}: {status:?}");
                    at += 1;
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
        acknowledged.push(id);
        count.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn groups_grow_and_shrink_under_load() {
    let mut replicas = Replicas::start_first(5, setup());
    replicas.client(0).activate(&code()).await.unwrap();
    let operator = Operator::new(&replicas);
    let load = Load::start(&replicas);

    load.during("one to three", || {
        join_replica(&mut replicas, &operator, 1);
        join_replica(&mut replicas, &operator, 2);
        operator.wait_voters(&["r0", "r1", "r2"]);
    });
    load.during("three to five", || {
        join_replica(&mut replicas, &operator, 3);
        join_replica(&mut replicas, &operator, 4);
        operator.wait_voters(&["r0", "r1", "r2", "r3", "r4"]);
    });
    // The removed replicas include the leader.
    load.during("five to three", || {
        operator.ok(&["transfer-leader", "--to", "r0"]);
        assert_eq!(operator.leader().as_deref(), Some("r0"));
        operator.ok(&["remove", "r0", "r1"]);
        operator.wait_voters(&["r2", "r3", "r4"]);
    });
    for at in [0, 1] {
        let status = tokio::task::block_in_place(|| replicas.wait_exit(at));
        assert_eq!(status.code(), Some(EXIT_REMOVED), "{}", replicas.log_text(at));
        assert!(replicas.log_text(at).contains("removed"), "{}", replicas.log_text(at));
    }
    load.during("three to one", || {
        operator.ok(&["remove", "r2", "r3"]);
        operator.wait_voters(&["r4"]);
    });

    let acknowledged = load.stop().await;
    assert!(acknowledged.len() > 50, "only {} writes", acknowledged.len());
    let known = replicas.client(4).cluster_ids().await.unwrap();
    let known: BTreeSet<String> = known.into_iter().collect();
    let lost: Vec<_> = acknowledged.iter().filter(|id| !known.contains(*id)).collect();
    assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_with_a_lost_disk_rejoins_under_a_new_id() {
    let mut replicas = Replicas::start_with(3, setup());
    replicas.client(0).activate(&code()).await.unwrap();
    let operator = Operator::new(&replicas);
    let ids = |list: &serde_json::Value| {
        let replicas = list["replicas"].as_array().unwrap().iter();
        let found = replicas.filter(|it| it["name"] == "r2").map(|it| it["id"].to_string());
        found.collect::<Vec<_>>()
    };
    let before = ids(&operator.list());
    replicas.kill(2);
    fs::remove_dir_all(replicas.data_folder(2)).unwrap();
    // It must not vote again under its previous ID.
    replicas.launch(2);
    let status = tokio::task::block_in_place(|| replicas.wait_exit(2));
    let printed = replicas.log_text(2);
    assert_eq!(status.code(), Some(EXIT_REJECTED), "{printed}");
    assert!(printed.contains("lost") && printed.contains("new id"), "{printed}");
    drop(fs::remove_dir_all(replicas.data_folder(2)));
    // If it was the leader, the group is down until the next election.
    let degraded = tokio::task::block_in_place(|| {
        wait::until("a degraded group", || {
            let ran = operator.run(&["list"]);
            (ran.code == 7).then_some(ran)
        })
    });
    assert!(degraded.out.contains("SILENT"), "{degraded:?}");
    tokio::task::block_in_place(|| join_replica(&mut replicas, &operator, 2));
    tokio::task::block_in_place(|| operator.wait_voters(&["r0", "r1", "r2"]));
    let after = ids(&operator.list());
    assert_eq!(after.len(), 1);
    assert_ne!(after, before);
    assert_eq!(replicas.client(2).license().await.unwrap().activation_code, code());

    // A restart with the used token.
    replicas.kill(2);
    let token = replicas.folder().join("join-token-2");
    let mut command = join_command(&replicas, 2, 0, &token);
    replicas.launch_command(2, &mut command);
    replicas.wait_replica_ready(2);
    tokio::task::block_in_place(|| operator.wait_voters(&["r0", "r1", "r2"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_membership_changes_are_rejected() {
    let mut replicas = Replicas::start_with(3, setup());
    let operator = Operator::new(&replicas);
    let even = operator.run(&["remove", "r2"]);
    assert!(even.code == 1 && even.err.contains("2 voters"), "{even:?}");
    let unknown = operator.run(&["remove", "r9"]);
    assert!(unknown.code == 1 && unknown.err.contains("r0, r1, r2"), "{unknown:?}");
    let unconfirmed = operator.run(&["remove", "r2", "--force"]);
    assert!(unconfirmed.code == 2 && unconfirmed.err.contains("--yes"), "{unconfirmed:?}");
    operator.ok(&["configure", "--dead-after", "24h", "--voters", "3"]);
    let list = operator.list();
    assert_eq!((&list["dead_after_seconds"], &list["target_voters"]), (&86_400.into(), &3.into()));
    operator.ok(&["configure", "--dead-after", "off"]);
    assert_eq!(operator.list()["dead_after_seconds"], 0);

    let file = replicas.folder().join("bad-token");
    fs::write(&file, "no-token-of-this-group").unwrap();
    replicas.kill(2);
    fs::remove_dir_all(replicas.data_folder(2)).unwrap();
    let mut command = join_command(&replicas, 2, 0, &file);
    replicas.launch_command(2, &mut command);
    let status = replicas.wait_exit(2);
    assert_eq!(status.code(), Some(EXIT_REJECTED), "{}", replicas.log_text(2));
    assert!(replicas.log_text(2).contains("token"), "{}", replicas.log_text(2));
    assert!(!replicas.log_text(2).contains("no-token-of-this-group"));

    replicas.kill(1);
    let down = wait::until("the group to be down", || {
        let ran = operator.run(&["describe"]);
        (ran.code == 8).then_some(ran)
    });
    assert!(down.out.contains("SILENT"), "{down:?}");
    replicas.kill(0);
    assert_eq!(operator.run(&["describe"]).code, 8);
}

#[test]
fn replica_with_a_low_disk_is_not_promoted() {
    let mut replicas = Replicas::start_first(3, setup());
    let operator = Operator::new(&replicas);
    let Some(disk) = Tmpfs::mount(&replicas.data_folder(2), 300) else { return };
    // Less than a quarter of the disk, but more than the 64 MiB that the log needs.
    let ballast = disk.fill(72);
    join_replica(&mut replicas, &operator, 1);
    join_replica(&mut replicas, &operator, 2);
    let waits = |name: &str| operator.promotion_blocker(name);
    wait::until("the report of the disk", || waits("r2").filter(|it| it.contains("disk is low")));
    wait::until("r1 to be ready for promotion", || waits("r1").filter(|it| it.contains("even")));
    let status = operator.run(&["describe"]);
    assert!(status.out.contains("not promoted:  its disk is low"), "{status:?}");
    assert!(status.code == 7 && status.err.contains("r2: little free disk space"), "{status:?}");
    let refused = operator.run(&["promote", "r1", "r2"]);
    assert!(refused.code == 1 && refused.err.contains("is low on free space"), "{refused:?}");

    fs::remove_file(&ballast).unwrap();
    operator.wait_voters(&["r0", "r1", "r2"]);
    assert_eq!(waits("r2"), None);
}

#[test]
fn blocked_membership_change_can_be_aborted() {
    // Neither an automatic promotion nor the timeout of its request ends the blocked change.
    let flags = ["--promote-after=1h", "--request-timeout=2m"];
    let mut replicas = Replicas::start_first(3, Setup::with_flags(&flags));
    let operator = Operator::new(&replicas);
    join_replica(&mut replicas, &operator, 1);
    join_replica(&mut replicas, &operator, 2);
    let nothing = operator.run(&["abandon"]);
    assert!(nothing.code == 1 && nothing.err.contains("no membership change"), "{nothing:?}");

    // A replica without any contact yet would be reported like a silent one.
    wait::until("r2 to catch up", || {
        operator.promotion_blocker("r2").filter(|it| it.contains("long enough"))
    });
    replicas.kill(2);
    wait::until("r2 to be silent", || {
        operator.promotion_blocker("r2").filter(|it| it.contains("no messages"))
    });
    std::thread::scope(|scope| {
        let promoting = scope.spawn(|| operator.run(&["promote", "r1", "r2"]));
        wait::until("the change", || (operator.list()["change_id"].as_u64()? > 0).then_some(()));
        let busy = operator.run(&["remove", "r2"]);
        assert!(busy.code == 1 && busy.err.contains("is in progress"), "{busy:?}");
        let cancelled = operator.ok(&["abandon"]);
        assert!(cancelled.contains("promote r1 and r2"), "{cancelled}");
        let promoted = promoting.join().unwrap();
        assert!(promoted.code == 1 && promoted.err.contains("was cancelled"), "{promoted:?}");
    });
    operator.ok(&["remove", "r2"]);
    let list = operator.list();
    assert_eq!((&list["change_id"], &list["health"]), (&0.into(), &"healthy".into()), "{list}");
}

#[test]
fn voter_can_execute_its_own_replacement() {
    let mut replicas = Replicas::start_first(4, setup());
    let operator = Operator::new(&replicas);
    join_replica(&mut replicas, &operator, 1);
    join_replica(&mut replicas, &operator, 2);
    operator.wait_voters(&["r0", "r1", "r2"]);
    join_replica(&mut replicas, &operator, 3);
    wait::until("r3 to catch up", || {
        operator.promotion_blocker("r3").filter(|it| it.contains("even"))
    });
    let replaced = operator.ok(&["replace", "r0", "r3"]);
    assert!(replaced.contains("replaced r0 with r3"), "{replaced}");
    assert_eq!(replicas.wait_exit(0).code(), Some(EXIT_REMOVED));
    operator.wait_voters(&["r1", "r2", "r3"]);
    // r0 stopped before it could audit the result, but has audited the request.
    let cli = Cli::connected(&replicas.pachd_address(1));
    let replaced = cli.ok(&["audit", "list", "--rpc", "Replace"]);
    assert!(replaced.contains("replica r0"), "{replaced}");
    let removed = operator.ok(&["remove", "r1", "r2"]);
    assert!(removed.contains("removed permanently"), "{removed}");
    let cli = Cli::connected(&replicas.pachd_address(3));
    let removed = cli.ok(&["audit", "list", "--rpc", "Membership/Remove"]);
    assert!(removed.contains("replica r1"), "{removed}");
}
