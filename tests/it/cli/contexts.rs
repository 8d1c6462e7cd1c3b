//! pachctl's config file: contexts and environment variables.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Output};

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::test_pachd::TestPachd;
use crate::support::tmpfs::Tmpfs;

/// Runs a command with additional environment variables.
fn run_with_variables(cli: &Cli, variables: &[(&str, &str)], arguments: &[&str]) -> Output {
    muster()
        .args(arguments)
        .env("HOME", cli.home())
        .envs(variables.iter().copied())
        .current_dir(cli.home())
        .output()
        .unwrap()
}

fn utf8(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn context_list_marks_the_active_contexts() {
    let cli = Cli::new();
    cli.context("a", "127.0.0.1:1");
    cli.context("b", "127.0.0.1:2");
    cli.ok(&["config", "set", "active-context", "a"]);
    cli.ok(&["config", "set", "active-enterprise-context", "a"]);
    let list = ["config", "list", "context"];
    let marked =
        |variables: &[(&str, &str)]| utf8(&run_with_variables(&cli, variables, &list).stdout);
    assert_eq!(marked(&[]), "ACTIVE\tNAME\nE*\ta\n\tb\n\tdefault\n");
    assert_eq!(marked(&[("PACH_CONTEXT", "b")]), "ACTIVE\tNAME\nE\ta\n*\tb\n\tdefault\n");
    let enterprise = [("PACH_ENTERPRISE_CONTEXT", "b")];
    assert_eq!(marked(&enterprise), "ACTIVE\tNAME\n*\ta\nE\tb\n\tdefault\n");
}

#[test]
fn concurrent_config_changes_are_not_lost() {
    let cli = Cli::new();
    let names: Vec<String> = (0..20).map(|number| format!("c{number}")).collect();
    std::thread::scope(|scope| {
        for name in &names {
            scope.spawn(|| cli.context(name, "h:1"));
        }
    });
    let config = cli.config();
    let contexts = config["v2"]["contexts"].as_object().unwrap();
    let lost: Vec<_> = names.iter().filter(|name| !contexts.contains_key(*name)).collect();
    assert!(lost.is_empty(), "{lost:?}");
}

#[test]
fn commands_succeed_with_a_read_only_config_file() {
    let replicas = Replicas::start(1);
    let address = replicas.pachd_address(0);
    let cli = Cli::connected(&address);
    cli.ok_with(&["license", "activate"], &format!("{}\n", code()));
    let folder = cli.home().join("mounted");
    let Some(disk) = Tmpfs::mount(&folder, 1) else { return };
    let file = folder.join("config.json");
    let config = format!(
        r#"{{"v2": {{"active_context": "es", "contexts": {{"es": {{"pachd_address": "{address}"}}}}}}}}"#
    );
    fs::write(&file, config).unwrap();
    disk.remount("ro");
    let variables = [("PACH_CONFIG", file.to_str().unwrap())];
    let state = run_with_variables(&cli, &variables, &["license", "get-state"]);
    assert!(state.status.success(), "{}", utf8(&state.stderr));
    assert!(utf8(&state.stderr).contains("cannot update the context es"), "{state:?}");
    let activated = run_with_variables(&cli, &variables, &["auth", "activate", "--only-activate"]);
    assert!(utf8(&activated.stdout).contains("Pachyderm root token:"), "{activated:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_token_is_sent_only_to_its_own_server() {
    let pachds = [TestPachd::start(11).await, TestPachd::start(11).await];
    let [own, other] = pachds.each_ref().map(|pachd| pachd.address.clone());
    let cli = Cli::new();
    let context = format!("{{\"pachd_address\": \"{own}\", \"session_token\": \"secret\"}}");
    cli.ok_with(&["config", "set", "context", "a"], &context);
    cli.ok(&["config", "set", "active-context", "a"]);
    let is_withheld = |address: &str| {
        let variables = [("PACHD_ADDRESS", address)];
        let ran = run_with_variables(&cli, &variables, &["auth", "whoami"]);
        assert!(!ran.status.success(), "{ran:?}");
        utf8(&ran.stderr).contains("token of the context a is not sent")
    };
    assert!(is_withheld(&other));
    assert!(!is_withheld(&own));
}

#[test]
fn commands_connect_to_the_address_of_the_environment_and_store_the_deployment_id() {
    let env = vec![("CLUSTER_DEPLOYMENT_ID".to_owned(), "dep-1".to_owned())];
    let replicas = Replicas::start_with(1, Setup { env, ..Setup::default() });
    let address = replicas.pachd_address(0);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let cli = Cli::connected(&format!("grpc://{}", silent.local_addr().unwrap()));
    let state = ["license", "get-state", "--rpc-timeout"];
    let listed = run_with_variables(
        &cli,
        &[("PACHD_ADDRESS", address.as_str())],
        &[&state[..], &["60s"]].concat(),
    );
    assert_eq!(utf8(&listed.stdout), "No Pachyderm Enterprise license is configured\n");
    assert!(cli.fails(&[&state[..], &["1ms"]].concat()).contains("could not connect"));

    let cli = Cli::connected(&address);
    cli.ok(&["license", "get-state"]);
    assert_eq!(cli.config()["v2"]["contexts"]["test"]["cluster_deployment_id"], "dep-1");
}

#[test]
fn invalid_arguments_of_musters_own_commands_exit_with_2() {
    let cli = Cli::new();
    for arguments in [&["fly"][..], &["cluster", "fly"], &["replica", "list", "--wings"]] {
        assert_eq!(cli.run(arguments).code, 2, "{arguments:?}");
    }
}

#[test]
fn bash_completes_the_commands() {
    let cli = Cli::new();
    let script = cli.ok(&["completion", "bash"]);
    let file = cli.home().join("completion");
    fs::write(&file, script).unwrap();
    let completed = Command::new("bash")
        .args(["--norc", "-c"])
        .arg(
            "source ./completion; COMP_WORDS=(muster license add); COMP_CWORD=2; \
             _muster muster add license; echo \"${COMPREPLY[@]}\"",
        )
        .current_dir(cli.home())
        .output()
        .unwrap();
    assert_eq!(utf8(&completed.stdout), "add-cluster\n", "{completed:?}");
}

#[test]
fn contexts_are_imported_from_kubernetes() {
    let cli = Cli::new();
    let missing = cli.fails(&["config", "import-kube", "k", "-k", "prod"]);
    assert!(missing.contains("kubernetes context does not exist: prod"), "{missing}");

    let folder = cli.home().join(".kube");
    fs::create_dir_all(&folder).unwrap();
    let kube = "current-context: dev\ncontexts:\n- name: dev\n  context: {cluster: c, user: u, namespace: n}\n";
    fs::write(folder.join("config"), kube).unwrap();
    assert_eq!(cli.ok(&["config", "import-kube", "k"]), "");
    assert_eq!(cli.ok(&["config", "get", "active-context"]), "k\n");
    let shown = cli.ok(&["config", "get", "context", "k"]);
    for line in [
        "\"source\": \"IMPORTED\"",
        "\"cluster_name\": \"c\"",
        "\"auth_info\": \"u\"",
        "\"namespace\": \"n\"",
    ] {
        assert!(shown.contains(line), "no {line} in {shown}");
    }
    cli.ok(&["config", "import-kube", "e", "-e", "-n", "other"]);
    assert_eq!(cli.ok(&["config", "get", "active-enterprise-context"]), "e\n");
    assert_eq!(cli.ok(&["config", "get", "active-context"]), "k\n");
    let shown = cli.ok(&["config", "get", "context", "e"]);
    assert!(shown.contains("\"enterprise_server\": true"), "{shown}");
    assert!(shown.contains("\"namespace\": \"other\""), "{shown}");
}
