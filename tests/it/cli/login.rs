//! The first commands of a new user, and JSON from the commands that Muster shares with pachctl.

use std::fs;

use expect_test::expect;
use serde_json::{Value, json};

use crate::support::auth::{ROOT_TOKEN, create_robot_token, root_cli, start_with_auth};
use crate::support::cli::Cli;
use crate::support::provider::start_provider_with_flags;
use crate::support::transcript::Transcript;

#[tokio::test(flavor = "multi_thread")]
async fn each_error_of_a_new_user_names_the_next_step() {
    let replicas = start_with_auth(1).await;
    let cli = Cli::new();
    fs::write(cli.home().join("root"), ROOT_TOKEN).unwrap();
    fs::write(cli.home().join("robot"), create_robot_token(&replicas.client(0), "r", 0).await)
        .unwrap();

    assert_eq!(cli.run(&["login", "127.0.0.1:9", "--rpc-timeout=200ms"]).code, 1);
    let mut transcript = Transcript::new(&cli, &replicas);
    transcript
        .run("status")
        .run(&format!("login {} --context test", replicas.pachd_address(0)))
        .run("status")
        .run(&format!("login {} --context test --token-file root", replicas.pachd_address(0)))
        .run("license add-cluster --id payroll --address grpc://127.0.0.1:9")
        .run("cluster delete payrol -y")
        .run("cluster delete localhost -y")
        .run("cluster delete payroll")
        .run("cluster delete payroll -y")
        .run("login --token-file robot")
        .run("whoami --context test-root")
        .run("logout")
        .run("whoami")
        .run("connect grpc://127.0.0.1:9 --alias other");
    expect![[r#"
        $ status
        2| no server is chosen: context "default" has no pachd_address
        2|   try:   muster login HOST:PORT, adding --ca-cert FILE for a private CA
        exit 1
        $ login SERVER --context test
        Connected to SERVER (context test).
        2| no authentication providers are configured
        2|   try:   add --token-file FILE, to sign in with the root token
        exit 1
        $ status
        2| no server is chosen: context "default" has no pachd_address
        2|   try:   muster login HOST:PORT, adding --ca-cert FILE for a private CA
        exit 1
        $ login SERVER --context test --token-file root
        Connected to SERVER (context test).
        Signed in as pach:root.
        2| Stored the token in the context test.
        E$ license add-cluster --id payroll --address grpc://127.0.0.1:9
        Shared secret: SECRET
        $ cluster delete payrol -y
        2| server: SERVER (context test)
        2| error: there is no cluster "payrol"
        2|   try:   muster cluster list
        exit 1
        $ cluster delete localhost -y
        2| server: SERVER (context test)
        2| error: localhost is Muster's own registration, without which Muster rejects most users
        exit 1
        $ cluster delete payroll
        plan:
          delete the cluster payroll at grpc://127.0.0.1:9, and stop monitoring it
          if it still gets its license from Muster, it loses it at its next heartbeat (up to Pachyderm 2.11)
        2| server: SERVER (context test)
        2| error: confirmation required, but standard input is not a terminal
        2|   cause: This will delete the cluster payroll
        2|   try:   --yes
        exit 2
        $ cluster delete payroll -y
        plan:
          delete the cluster payroll at grpc://127.0.0.1:9, and stop monitoring it
          if it still gets its license from Muster, it loses it at its next heartbeat (up to Pachyderm 2.11)
        cluster payroll is deleted
        2| server: SERVER (context test)
        $ login --token-file robot
        Connected to SERVER (context test).
        Signed in as robot:r.
        2| note: the root token is now in the context test-root
        2| Stored the token in the context test.
        $ whoami --context test-root
        You are "pach:root"
        2| server: SERVER (context test-root)
        $ logout
        2| Deleted the token of the context test.
        $ whoami
        2| server: SERVER (context test)
        2| error: you are not signed in at SERVER
        2|   cause: rpc error: code = Unauthenticated desc = no authentication token (try logging in)
        2|   try:   run muster login SERVER, or use --token-file
        exit 1
        $ connect grpc://127.0.0.1:9 --alias other
        New context 'other' created, will connect to Pachyderm at grpc://127.0.0.1:9
        Context 'other' set as active
        2| note: commands for Muster still use the context test (SERVER); to change that, run: muster config set active-enterprise-context other
    "#]].assert_eq(&transcript.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn choosing_the_context_of_a_login_switches_every_command() {
    let servers = [start_with_auth(1).await, start_with_auth(1).await];
    let [staging, production] = servers.each_ref().map(|server| server.pachd_address(0));
    let cli = Cli::new();
    fs::write(cli.home().join("root"), ROOT_TOKEN).unwrap();
    fs::write(cli.home().join("wrong"), "a-token-that-no-server-knows").unwrap();
    let choose = |kind: &str, name: &str| cli.run(&["config", "set", kind, name]).err;
    let is_used = |address: &str| {
        let of_pachctl = cli.run(&["license", "list-clusters"]).err;
        let context = if address == staging { "staging" } else { "production" };
        of_pachctl.contains(context) && cli.run(&["status"]).err.contains(address)
    };

    cli.ok(&["login", &staging, "--context=staging", "--token-file=root"]);
    let before = cli.config();
    cli.fails(&["login", &production, "--context=production", "--token-file=wrong"]);
    assert_eq!(cli.config(), before);
    cli.ok(&["login", &production, "--context=production", "--token-file=root"]);
    assert!(is_used(&production));

    assert_eq!(choose("active-context", "staging"), "The active context is staging.\n");
    assert!(is_used(&staging));

    cli.context("cluster", "grpc://127.0.0.1:9");
    assert!(choose("active-context", "cluster").contains("still use the context staging"));
    assert!(is_used(&staging));
    choose("active-context", "production");
    assert!(is_used(&production));

    choose("active-enterprise-context", "production");
    assert!(choose("active-context", "staging").contains("still use the context production"));
    assert!(is_used(&production));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_that_show_data_print_json() {
    let replicas = start_provider_with_flags(1, &[]).await;
    replicas.client(0).wait_newest_level().await;
    let cli = root_cli(&replicas, 0);
    cli.ok_with(&["idp", "create-client"], "{id: wiki, name: Wiki}");

    for (line, pointer, expected) in [
        ("version", "/pachd", json!("2.11.6")),
        ("inspect cluster", "/warnings_ok", json!(true)),
        ("license get-state", "/state", json!("ACTIVE")),
        ("license list-clusters", "/clusters/0/id", json!("localhost")),
        ("enterprise get-state", "/state", json!("ACTIVE")),
        ("auth get enterprise", "/bindings/pach:root", json!(["clusterAdmin"])),
        ("auth get-groups", "/groups", json!([])),
        ("auth roles-for-permission repo_read", "/roles/0", json!("clusterAdmin")),
        ("idp get-client wiki", "/name", json!("Wiki")),
        ("config list context", "/contexts/1/enterprise", json!(true)),
        ("export", "/clients/wiki/name", json!("Wiki")),
    ] {
        let words: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
        let printed: Value = serde_json::from_str(&cli.ok(&words)).unwrap();
        assert_eq!(printed.pointer(pointer), Some(&expected), "{line}: {printed}");
    }
    cli.ok_with(&["diff", "-f", "-"], &cli.ok(&["export", "-o", "json"]));
}
