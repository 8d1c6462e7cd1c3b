//! `muster user lock` and its related commands, with clusters in each state.

use expect_test::expect;
use muster_agent::ROBOT;
use serde_json::json;

use super::administrator::Administrator;
use crate::support::auth::use_token;
use crate::support::provider::{MOCK_EMAIL, authorization_query, sign_in};
use crate::support::wait;

/// Without the lines that are about a time, and with zeros in the times of confirmations.
fn without_times(text: &str) -> String {
    let lines = text.split_inclusive('\n');
    let lines = lines.filter(|line| !line.starts_with("state:") && !line.starts_with("ID tokens"));
    let masked = lines.map(|line| {
        let is_row = line.contains("  confirmed  ");
        if is_row { line.replace(|c: char| c.is_ascii_digit(), "0") } else { line.to_owned() }
    });
    masked.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_report_each_cluster_until_all_have_confirmed() {
    let mut admin = Administrator::start().await;
    let (up, _agent) = admin.manage("up", 12, "").await;
    let (stopped, mut stopped_agent) = admin.manage("stopped", 11, "").await;
    let (broken, _agent) = admin.manage("broken", 0, "").await;
    admin.ok("license add-cluster --id plain --address grpc://plain.example:30650");
    let query = authorization_query("app", "openid email", &[]);
    assert!(sign_in(&admin.replicas, &query).await.location.contains("code="));
    let tokens = [&up, &stopped, &broken].map(|it| (it, it.sign_in("Kilgore@kilgore.trout", &[])));
    let valid = || tokens.each_ref().map(|(pachd, token)| pachd.is_valid(token));
    let of_bob = up.sign_in("bob@x.example", &[]);
    // A LATE cluster would count as unreachable instead of pending.
    admin.ok("cluster update stopped --interval 1h");
    stopped_agent.kill();
    broken.set_roles("", ROBOT, &[]);
    wait::until("the problem of an agent", || {
        admin.ok("cluster describe broken").contains("failed: token").then_some(())
    });

    admin.fails("user lock pach:root", 2, "it must be an e-mail address");
    admin.fails(&format!("user describe-lock {MOCK_EMAIL}"), 1, "this user has no lock");
    admin.with_roles("licenseAdmin", || {
        admin.fails(&format!("user lock {MOCK_EMAIL}"), 1, "not authorized");
    });
    let lock = "user lock KILGORE@kilgore.trout --reason left --wait 0s";
    admin.fails(lock, 7, "user:kilgore@kilgore.trout is locked");
    let describe = format!("user describe-lock {MOCK_EMAIL}");
    admin.wait_json(&format!("{describe} --wait 0s"), "/confirmed", 1);
    assert_eq!((valid(), up.is_valid(&of_bob)), ([false, true, true], true));
    assert_eq!(sign_in(&admin.replicas, &query).await.status, 403);
    assert!(admin.run("status").out.contains("locks are not confirmed"));
    let counts = "1 confirmed, 1 pending, 1 unreachable, 1 unmanaged  left";
    assert!(admin.ok("user list-locks").contains(counts));
    assert_eq!(admin.json(&format!("access list {MOCK_EMAIL}"))["lock"]["reason"], "left");
    let mut transcript = admin.transcript();
    transcript.run(&format!("{describe} --wait 0s"));

    broken.set_roles("", ROBOT, &["clusterAdmin"]);
    stopped_agent.launch();
    admin.wait_json(&describe, "/confirmed", 3);
    assert_eq!(valid(), [false; 3]);
    transcript.run(&describe);
    expect![[r#"
        $ user describe-lock kilgore@kilgore.trout --wait 0s
        user:                  user:kilgore@kilgore.trout
        locked by:             pach:root
        reason:                left
        IDs of accounts:       test:0-385-28089-0
        Also revoked:          user:KILGORE@kilgore.trout
        clusters:              1 confirmed, 1 pending, 1 unreachable, 1 unmanaged

        CLUSTER  STATE        REASON
        stopped  pending      -
        broken   unreachable  pachd does not accept the agent as its administrator
        plain    unmanaged    -

        Muster knows of no remaining role or robot token.
        Clusters do not record who has created a robot token or a pipeline. Check those with muster access list.
        This list is incomplete: muster access list --all --refresh names the clusters without a current report.
        2| error: the lock is stored, but 3 cluster(s) have not confirmed it
        2|   cause: pending clusters will apply the change soon, and unreachable ones once the listed problem is fixed
        2|   cause: the user's tokens stay valid in unmanaged clusters
        2|   try:   muster user describe-lock user:kilgore@kilgore.trout
        2|   try:   run pachctl auth revoke --user user:kilgore@kilgore.trout in each unmanaged cluster
        exit 7
        $ user describe-lock kilgore@kilgore.trout
        user:                  user:kilgore@kilgore.trout
        locked by:             pach:root
        reason:                left
        IDs of accounts:       test:0-385-28089-0
        Also revoked:          user:KILGORE@kilgore.trout
        clusters:              3 confirmed, 0 pending, 0 unreachable, 1 unmanaged

        CLUSTER  STATE      REASON
        plain    unmanaged  -

        Muster knows of no remaining role or robot token.
        Clusters do not record who has created a robot token or a pipeline. Check those with muster access list.
        This list is incomplete: muster access list --all --refresh names the clusters without a current report.
        2| error: the lock is stored, but 1 cluster(s) have not confirmed it
        2|   cause: the user's tokens stay valid in unmanaged clusters
        2|   try:   run pachctl auth revoke --user user:kilgore@kilgore.trout in each unmanaged cluster
        exit 7
    "#]]
    .assert_eq(&without_times(&transcript.text));
    admin.ok(&format!("{describe} --ignore-unmanaged"));

    // With an ID token from before the lock.
    let late = up.sign_in(MOCK_EMAIL, &[]);
    wait::until("the repeated revocation", || (!up.is_valid(&late)).then_some(()));

    admin.ok(&format!("user unlock {MOCK_EMAIL}"));
    assert!(sign_in(&admin.replicas, &query).await.location.contains("code="));
    let unlocked = up.sign_in(MOCK_EMAIL, &[]);
    assert_eq!(admin.json("user list-locks")["locks"], json!([]));
    assert!(admin.ok("user list-locks --all").contains("unlocked"));
    assert!(admin.ok(&format!("user unlock {MOCK_EMAIL}")).ends_with("is not locked\n"));

    admin.ok("snapshot save saved.snap");
    // The command returns only after the revocation.
    admin.run("access list --all --refresh");
    // Only a cluster knows Bob, but that is sufficient.
    admin.fails("user lock bob@x.example --ignore-unmanaged", 0, "check the spelling");
    assert_eq!((up.is_valid(&of_bob), up.is_valid(&unlocked)), (false, true));
    restore_loses_a_lock(&mut admin);
}

/// The snapshot is from before the lock of Bob.
fn restore_loses_a_lock(admin: &mut Administrator) {
    admin.restore("saved.snap");
    admin.wait_json("user list-locks", "/lost", json!(["user:bob@x.example"]));
    assert!(admin.run("restore status").out.contains("muster user lock"));
    admin.run("user lock bob@x.example --wait 0s");
    admin.wait_json("user list-locks", "/lost", json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_disk_brings_back_no_removed_role_and_no_locked_user() {
    let mut admin = Administrator::start().await;
    let (pachd, _agent) = admin.manage("a", 11, "").await;
    let wait_roles = |roles: &[&str]| {
        wait::until("the roles", || (pachd.roles("", "user:ann@x.example") == roles).then_some(()));
    };
    let set_policy = "policy create p --all --principal user:ann@x.example --yes --role";
    admin.ok(&format!("{set_policy} clusterAdmin"));
    wait_roles(&["clusterAdmin"]);

    let old_disk = admin.replicas.copy_data_folder(0, "old");
    admin.ok(&format!("{set_policy} repoReader"));
    wait_roles(&["repoReader"]);
    admin.lock("bob@x.example");

    admin.replicas.kill(0);
    admin.replicas.set_data_folder(0, old_disk);
    admin.replicas.restart(0);
    wait::until("the incident", || admin.ok("incident list -o json").find("that Muster lacks"));
    let status = admin.json("restore status");
    assert_eq!(status["quarantined"], false, "{status}");
    assert_eq!([&status["newer_locks"], &status["newer_policies"]], [&json!(["a"]); 2]);
    assert_eq!(admin.json("user list-locks")["locks"], json!([]));

    let of_bob = pachd.sign_in("bob@x.example", &[]);
    wait::until("the revocation", || (!pachd.is_valid(&of_bob)).then_some(()));
    assert_eq!(pachd.roles("", "user:ann@x.example"), ["repoReader"]);

    admin.run("user unlock bob@x.example");
    admin.ok("restore confirm --yes");
    wait_roles(&["clusterAdmin"]);
    admin.wait_json("restore status", "/newer_locks", json!([]));
    admin.wait_json("restore status", "/newer_policies", json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmation_and_its_time_outlast_the_agent() {
    let admin = Administrator::with_flags(&["--heartbeat-grace=4s"]).await;
    let (_pachd, mut agent) = admin.manage("a", 11, "").await;
    let confirmed = admin.json("user lock ann@x.example --wait 60s")["clusters"].take();
    assert!(confirmed[0]["confirmed_at"].is_string(), "{confirmed}");
    admin.run("user lock bob@x.example --wait 60s");

    agent.kill();
    admin.run("user lock carl@x.example --wait 0s");
    admin.wait_json("user describe-lock carl@x.example --wait 0s", "/unreachable", 1);
    assert_eq!(admin.json("user describe-lock ann@x.example --wait 0s")["clusters"], confirmed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_takes_locks_and_revocations_from_the_newest_backup() {
    let store = tempfile::tempdir().unwrap();
    let mut admin =
        Administrator::with_flags(&[&format!("--backup-to={}", store.path().display())]).await;
    admin.ok("auth set enterprise clusterAdmin robot:leaked");
    let leaked = admin.ok("auth get-robot-token leaked --enterprise --quiet");
    admin.ok("snapshot save old.snap");
    admin.run("user lock ann@x.example");
    admin.ok("auth revoke --user robot:leaked --enterprise");
    admin.ok("backup create");

    admin.restore("old.snap");
    let carried = &admin.json("restore status")["newer_backup"];
    assert_eq!(carried["locked_users"], json!(["user:ann@x.example"]), "{carried}");
    assert_eq!(carried["robots"], json!(["robot:leaked"]));
    admin.ok("restore confirm --yes");
    assert!(admin.ok("user list-locks").contains("ann@x.example"));
    admin.ok("user unlock ann@x.example");
    use_token(&admin.cli, leaked.trim());
    assert_ne!(admin.run("cluster list").code, 0);
}
