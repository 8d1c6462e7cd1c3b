//! An upgrade with deferred finalization, and the way back to the previous release.

use std::path::Path;

use muster_state::level;
use serde_json::{Value, json};

use super::administrator::Administrator;
use crate::group::upgrade::{PREVIOUS, wait_feature_level, with_binary};
use crate::support::cli::Cli;
use crate::support::process::Process;
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::test_pachd::TestPachd;
use crate::support::wait;

fn deferring() -> Setup {
    let variable = ("MUSTER_DEFER_FINALIZATION".to_owned(), "true".to_owned());
    Setup { env: vec![variable], ..Setup::with_flags(&["--snapshot-entries=10"]) }
}

fn restart(admin: &mut Administrator, binary: &Path, positions: &[usize]) {
    for &at in positions {
        assert_eq!(admin.replicas.terminate(at).code(), Some(0));
        let mut command = with_binary(binary, &admin.replicas.command(at));
        // One replica with the setting is enough, whichever is the leader.
        if at != 0 {
            command.env_remove("MUSTER_DEFER_FINALIZATION");
        }
        admin.replicas.launch_command(at, &mut command);
        admin.replicas.wait_replica_ready(at);
    }
}

fn start_agent(admin: &Administrator, binary: &Path, pachd: &TestPachd) -> Process {
    let folder = admin.cli.home().join("muster-a");
    let mut command = with_binary(binary, &muster());
    command.current_dir(&folder).args(["agent", "--listen=127.0.0.1:0", "--interval=500ms"]);
    command.args(["--credentials=credentials.json", "--cluster", &pachd.address]);
    Process::spawn("agent", &mut command, &folder.join("log"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_upgrade_is_rolled_back_without_loss_and_later_finalized() {
    let Some(previous) = PREVIOUS.binary() else { return };
    let current = Path::new(env!("CARGO_BIN_EXE_muster"));
    let replicas = PREVIOUS.start(&previous, deferring()).await;
    let mut admin = Administrator { cli: Cli::connected(&replicas.pachd_address(0)), replicas };
    let pachd = TestPachd::start(12).await;
    admin.ok(&format!("cluster create a --cluster {} --no-login --yes", pachd.address));
    let agent = start_agent(&admin, &previous, &pachd);
    admin.wait_json("cluster describe a", "/management/locks_applied", true);

    restart(&mut admin, current, &[0, 1]);
    admin.fails("upgrade finalize --yes", 1, "r2 runs version");
    restart(&mut admin, current, &[2]);
    drop(agent);
    let agent = start_agent(&admin, current, &pachd);
    admin.lock("ann@x.example");
    admin.ok("license add-cluster --id new --address grpc://new.example:30650");
    admin.ok("policy create guest --all --principal user:guest@x --role repoReader --for 1h --yes");
    let has_role = || !pachd.roles("", "user:guest@x").is_empty();
    wait::until("the role", || has_role().then_some(()));
    admin.wait_json("status", "/pending_upgrade/obstacles", json!([]));
    assert!(admin.ok("status --wait").contains("until you run muster upgrade finalize"));

    drop(agent);
    restart(&mut admin, &previous, &[0, 1, 2]);
    let _agent = start_agent(&admin, &previous, &pachd);
    wait_feature_level(&admin.replicas, PREVIOUS.feature_level).await;
    assert_eq!(admin.listed(""), ["a", "new"]);
    assert!(admin.ok("user list-locks").contains("ann@x.example"));
    admin.ok("policy delete guest --yes");
    wait::until("the previous agent to remove the role", || (!has_role()).then_some(()));

    restart(&mut admin, current, &[2, 1, 0]);
    admin.wait_json("status", "/pending_upgrade/obstacles", json!([]));
    admin.ok("upgrade finalize --yes");
    wait_feature_level(&admin.replicas, level::NEWEST).await;
    assert_eq!(admin.json("status")["pending_upgrade"], Value::Null);
    assert!(admin.ok("upgrade finalize").contains("nothing to finalize"));
    assert_eq!(admin.listed(""), ["a", "new"]);
}

#[tokio::test]
async fn a_new_group_has_nothing_to_defer() {
    let replicas = Replicas::start_with(3, deferring());
    wait_feature_level(&replicas, level::NEWEST).await;
}
