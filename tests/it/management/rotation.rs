//! `muster cluster rotate-secrets`, and the delivery of a renewed license.

use expect_test::expect;
use muster_pachyderm::enterprise_v2::State;

use super::RunningAgent;
use super::administrator::{Administrator, enroll};
use crate::support::authority::Authority;
use crate::support::test_pachd::TestPachd;
use crate::support::wait;

/// Of the cluster, which is empty from 2.12 on, and of its client.
fn secrets(pachd: &TestPachd) -> [String; 2] {
    let state = pachd.state().clone();
    [state.registration.unwrap_or_default().secret, state.config.client_secret]
}

async fn assert_rotated(admin: &Administrator, id: &str, pachd: &TestPachd, old: &[String; 2]) {
    let [cluster, client] = secrets(pachd);
    assert_ne!(client, old[1]);
    assert_eq!(admin.identity().client(id).await.unwrap().secret, client);
    if !old[0].is_empty() {
        assert_ne!(cluster, old[0]);
        pachd.heartbeat().await.unwrap();
        assert_eq!(pachd.state().enterprise_state(), State::Active);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_and_licenses_are_replaced_without_visiting_clusters() {
    let admin = Administrator::start().await;
    let (a, mut agent) = admin.manage("a", 11, "").await;
    let (b, _agent) = admin.manage("b", 12, "").await;
    let plain = TestPachd::start(11).await;
    admin.ok(&enroll("plain", &plain));
    let before = [&a, &b, &plain].map(secrets);

    let mut transcript = admin.transcript();
    for flags in ["", "unknown", "plain", "--all --dry-run", "--all"] {
        transcript.run(format!("cluster rotate-secrets {flags}").trim());
    }
    assert_eq!([&a, &b, &plain].map(secrets), before);
    transcript.run("cluster rotate-secrets --all --yes");
    assert_rotated(&admin, "a", &a, &before[0]).await;
    assert_rotated(&admin, "b", &b, &before[1]).await;
    assert_eq!(secrets(&plain), before[2]);

    // A repeated enrollment does not bring back the first secrets.
    let rotated = secrets(&a);
    let text = admin.ok(&enroll("a", &a));
    assert!(text.contains("nothing to change") && !text.contains("Install its agent"), "{text}");
    let text = "agent stops working";
    admin.fails(
        &(enroll("a", &a) + " --out new --cluster-token-file muster-a/root-token --dry-run"),
        0,
        text,
    );
    assert_eq!(secrets(&a), rotated);

    agent.kill();
    transcript.run("cluster rotate-secrets a --wait 0s");
    assert!(admin.ok("cluster describe a").contains("unfinished, requested"));
    agent.launch();
    admin.wait_json("cluster describe a", "/management/rotation_requested_at", ());
    assert_rotated(&admin, "a", &a, &rotated).await;
    expect![[r#"
        $ cluster rotate-secrets
        2| error: no clusters are selected
        2|   try:   give IDs of clusters, or a filter such as --selector team=data
        exit 2
        $ cluster rotate-secrets unknown
        2| server: SERVER (context test)
        2| error: no cluster is registered as "unknown"
        2|   cause: nothing was changed
        2|   try:   muster cluster list
        exit 1
        $ cluster rotate-secrets plain
        2| server: SERVER (context test)
        2| error: no agent manages 1 cluster: plain
        2|   cause: only an agent can give a cluster its new secrets, so enroll the cluster first
        2|   try:   muster cluster enrollment-token create --cluster plain
        exit 1
        $ cluster rotate-secrets --all --dry-run
        plan: rotate the secrets of 2 clusters: a, b
        skipped, as not managed: 1 cluster: plain
        2| server: SERVER (context test)
        $ cluster rotate-secrets --all
        plan: rotate the secrets of 2 clusters: a, b
        skipped, as not managed: 1 cluster: plain
        2| server: SERVER (context test)
        2| error: confirmation required, but standard input is not a terminal
        2|   cause: This will rotate the secrets of 2 clusters: a, b
        2|   try:   --yes
        exit 2
        $ cluster rotate-secrets --all --yes
        plan: rotate the secrets of 2 clusters: a, b
        skipped, as not managed: 1 cluster: plain
        rotated the secrets of 2 clusters: a, b
        2| server: SERVER (context test)
        $ cluster rotate-secrets a --wait 0s
        plan: rotate the secrets of 1 cluster: a
        2| server: SERVER (context test)
        2| error: the rotation is not finished in 1 cluster: a
        2|   cause: their agents continue the rotation, and the previous secrets stay valid meanwhile
        2|   try:   muster cluster describe a
        exit 7
    "#]]
    .assert_eq(&transcript.text);

    assert!(admin.listed("--license-pending").is_empty());
    let code = Authority::trusted().issue("2098-01-01T00:00:00Z");
    let refused = admin.cli.run_with(&["license", "activate", "--no-register"], &code);
    assert!(refused.code == 2 && refused.err.contains("is shorter"), "{refused:?}");
    let ran = admin.cli.run_with(&["license", "activate", "--no-register", "--yes"], &code);
    assert!(
        ran.code == 0 && ran.err.contains("1 unmanaged cluster(s) get this license"),
        "{ran:?}"
    );
    wait::until("the license at the managed clusters", || {
        (admin.listed("--license-pending") == ["plain"]).then_some(())
    });
    assert_eq!(a.state().license.clone().unwrap().activation_code.trim(), code);
    assert!(admin.run("status").out.contains("the current license has not reached 1 cluster"));
    plain.heartbeat().await.unwrap();
    admin.wait_json("status", "/management/license_pending/total", 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_agents_with_one_identity_get_no_new_secrets() {
    let admin = Administrator::start().await;
    let (original, _agent) = admin.manage("a", 11, "").await;
    let clone = TestPachd::start(11).await;
    *clone.state() = original.state().clone();
    let _copy = RunningAgent::start(&admin.cli.home().join("muster-a/credentials.json"), &clone);
    let before = secrets(&original);

    wait::until("the refusal", || {
        admin.run("cluster rotate-secrets a --dry-run").err.find("gets no new secrets")
    });
    admin.fails("cluster rotate-secrets a --yes", 1, "gets no new secrets");
    assert_eq!([secrets(&original), secrets(&clone)], [before.clone(), before]);
}
