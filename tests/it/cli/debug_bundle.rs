//! `muster debug collect`. `secrets` also searches its archive for the secrets of all methods.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::support::auth::{
    ROOT_TOKEN, create_robot_token, environment, root_cli, set_roles, use_token, wait_audit_line,
    who_am_i,
};
use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{bundle, ports, wait};

const COLLECT: [&str; 4] = ["debug", "collect", "--interval=10ms", "-o"];

fn collect(cli: &Cli, file: &str, more: &[&str]) -> String {
    cli.ok(&[&COLLECT[..], &[file], more].concat())
}

#[tokio::test]
async fn the_archive_has_all_replicas_and_lists_what_is_missing() {
    let (mut replicas, _) = Replicas::start_licensed(3).await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    let printed = collect(&cli, "all", &[]);
    let path = cli.home().join("all");
    let files = bundle::read(&path);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(printed, format!("{}wrote all\n", files["contents.txt"]));
    let listed = files["contents.txt"].lines().skip(1).map(|line| line.split(' ').next().unwrap());
    let mut listed: Vec<&str> = listed.chain(["contents.txt"]).collect();
    listed.sort_unstable();
    assert_eq!(listed, files.keys().collect::<Vec<_>>(), "{printed}");
    for name in ["r0", "r1", "r2"] {
        let file = |file: &str| &files[&format!("replicas/{name}/{file}")];
        assert!(file("settings.toml").contains(&format!("name = \"{name}\"  # flag --name")));
        assert!(file("log.txt").contains("replica is ready"));
        assert!(file("process.txt").contains("tasks: "));
        assert!(file("metrics-1.txt").contains("muster_raft_term"));
        assert!(file("metrics-2.txt").contains("method=\"Diagnostics\""));
        assert!(files["members.txt"].contains(name));
    }
    assert!(files["status.txt"].contains("3 of 3 voters"), "{}", files["status.txt"]);
    serde_json::from_str::<serde_json::Value>(&files["status.json"]).unwrap();

    let before = fs::read(&path).unwrap();
    assert!(cli.fails(&[&COLLECT[..], &["all"]].concat()).contains("exists already"));
    assert_eq!(fs::read(&path).unwrap(), before);
    assert!(cli.fails(&[&COLLECT[..], &["no/folder"]].concat()).contains("cannot write no/folder"));

    // Without a quorum.
    replicas.kill(0);
    replicas.kill(1);
    let addresses = format!("{},{}", replicas.pachd_address(0), replicas.pachd_address(2));
    let printed = collect(&cli, "down", &["--address", &addresses]);
    assert!(printed.contains("missing: replicas/r0: it does not respond"), "{printed}");
    let files = bundle::read(&cli.home().join("down"));
    assert!(files["status.txt"].contains("DOWN"));
    assert!(files.contains_key("replicas/r2/log.txt"), "{printed}");
}

#[tokio::test]
async fn the_archive_needs_permission_and_has_no_configured_secrets() {
    let issuer = format!("127.0.0.1:{}", ports::free());
    let flags = vec![
        "--bootstrap-token=planted-bootstrap-token".to_owned(),
        format!("--localhost-issuer=http://ann:planted-password@{issuer}/?key=planted-key"),
    ];
    let env = environment(&[("MUSTER_JOIN_TOKEN", "planted-join-token")]);
    let replicas = Replicas::start_with(1, Setup { flags, env: env.clone(), ..Setup::default() });
    let client = replicas.client(0);
    wait::until_ok("the root token", || who_am_i(&client, ROOT_TOKEN)).await;
    let token = create_robot_token(&client, "support", 0).await;
    let cli = root_cli(&replicas, 0);
    use_token(&cli, &token);
    assert!(cli.fails(&[&COLLECT[..], &["denied"]].concat()).contains("not authorized"));
    assert!(!cli.home().join("denied").exists());

    set_roles(&client, ROOT_TOKEN, "robot:support", &["debugger"]).await.unwrap();
    let printed = collect(&cli, "allowed", &[]);
    assert!(printed.contains("missing: events.jsonl"), "the role has no access to the fleet");
    wait_audit_line(&replicas, &["robot:support", "Diagnostics", "diagnostics of r0"]);
    let files = bundle::read(&cli.home().join("allowed"));
    let settings = &files["replicas/r0/settings.toml"];
    assert!(settings.contains("bootstrap-token = \"(secret)\""), "{settings}");
    assert!(settings.contains(&format!("http://(secret)@{issuer}/?(secret)")), "{settings}");
    let variables = env.iter().filter(|(name, _)| name != "ACTIVATE_AUTH");
    for secret in variables.map(|(_, value)| value.as_str()).chain(["planted", &token]) {
        for (path, text) in &files {
            assert!(!text.contains(secret), "{path} contains {secret}");
        }
    }
}
