//! One rule chooses the server of every command: flag, then variable, then context.

use std::fs;

use clap::Command;
use muster_cli::client::connection::SERVER_ADDRESS;

use crate::interface::command_line::commands;
use crate::support::auth::{root_cli, start_with_auth};
use crate::support::cli::Cli;
use crate::support::test_pachd::TestPachd;

/// Commands that connect to no API, or only to what their own arguments name.
const WITHOUT_CHOICE: &[&str] = &[
    "agent",
    "auth logout",
    "auth use-auth-token",
    "backup test",
    "backup verify",
    "bench",
    "bundle",
    "completion",
    "config",
    "connect",
    "demo",
    "health",
    "install-secrets",
    "license inspect",
    "init",
    "install",
    "license issue",
    "license keygen",
    "login",
    "logout",
    "man",
    "migrate values",
    "pachctl",
    "recover",
    "runbook",
    "serve",
    "snapshot inspect",
    "snapshot verify",
    "tls",
];

/// These need another server first, and have their own tests for the rest.
const WITH_TWO_SERVERS: [&str; 3] = ["enterprise register", "migrate api", "migrate database"];

/// What a command needs to get as far as its connection.
fn arguments(name: &str, command: &Command) -> String {
    match name {
        "apply" | "diff" => "-f fleet.yaml",
        "auth revoke" => "--user user:a",
        "user session revoke" => "--user a",
        "backup run" => "--to backups",
        "access list" | "access describe" => "--all",
        "cluster ca announce" => "--public",
        "cluster label" => "a k=v",
        "silence create" | "silence update" => "m a --for 1h",
        "cluster outage" => "--from 2h --until 1h",
        "upgrade run" => "-- true",
        "policy create" | "policy update" => "p --all --principal user:a --role repoReader",
        "silence end"
        | "silence delete"
        | "cluster close"
        | "cluster rotate-secrets"
        | "connector check"
        | "replica add"
        | "replica prefer" => "a",
        "cluster enroll" => "a --url https://a.example",
        "cluster update" => "a --tier t",
        "incident ack" => "1",
        "receiver create" => "webhook w http://127.0.0.1:9",
        "replica configure" => "--voters 3",
        _ => {
            let required = command.get_arguments().filter(|argument| argument.is_required_set());
            let words = required
                .map(|it| it.get_long().map_or("1".to_owned(), |long| format!("--{long}=1")));
            return words.collect::<Vec<_>>().join(" ");
        }
    }
    .to_owned()
}

/// Nothing listens at these ports, so the error names the one that a command has chosen.
#[test]
fn each_command_prefers_flag_to_variable_and_variable_to_context() {
    let only_context = Cli::connected("grpc://127.0.0.1:1");
    let mut with_variable = Cli::connected("grpc://127.0.0.1:1");
    with_variable.set_variable("MUSTER_ADDRESS", "grpc://127.0.0.1:2");
    with_variable.context("named", "grpc://127.0.0.1:3");

    let mut wrong = Vec::new();
    for (name, command) in commands().iter().filter(|(_, command)| !command.has_subcommands()) {
        let name = name.trim_start_matches("muster ");
        if WITHOUT_CHOICE.iter().any(|other| format!("{name} ").starts_with(&format!("{other} "))) {
            continue;
        }
        let flag = |id: &str| command.get_arguments().find(|it| it.get_id() == id)?.get_long();
        assert_eq!(
            (flag("context"), flag("ca_cert")),
            (Some("context"), Some("ca-cert")),
            "{name}"
        );
        let address = format!("--{} 127.0.0.1:4", flag(SERVER_ADDRESS).unwrap());
        if WITH_TWO_SERVERS.contains(&name) {
            continue;
        }

        let cases = [
            (&only_context, ""),
            (&with_variable, ""),
            (&with_variable, "--context named"),
            (&with_variable, &address),
        ];
        for (port, (cli, flag)) in (1..).zip(cases) {
            fs::write(cli.home().join("fleet.yaml"), "clusters: {}").unwrap();
            let line = format!("{name} {flag} --rpc-timeout 1ms {}", arguments(name, command));
            let ran = cli.run_with(&line.split_whitespace().collect::<Vec<_>>(), "input");
            if !format!("{ran:?}").contains(&format!("127.0.0.1:{port}")) {
                wrong.push(format!("{line}: {ran:?}"));
                break;
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_of_a_context_goes_only_to_its_own_group() {
    // Both accept the same root token, so the second one would show that it got it.
    let production = start_with_auth(1).await;
    let test = start_with_auth(1).await;
    let mut cli = root_cli(&production, 0);
    let commands: [&[&str]; 3] = [&["whoami"], &["auth", "whoami"], &["license", "list-clusters"]];

    cli.set_variable("MUSTER_ADDRESS", &test.pachd_address(0));
    for command in commands {
        assert!(cli.fails(command).contains("no authentication token"), "{command:?}");
    }
    cli.set_variable(
        "MUSTER_ADDRESS",
        &production.pachd_address(0).replace("127.0.0.1", "localhost"),
    );
    for command in commands {
        cli.ok(command);
    }
    cli.set_variable("MUSTER_TOKEN_FILE", "not-yet-created");
    cli.ok(&["auth", "whoami"]);

    let mut cli = root_cli(&production, 0);
    cli.ok(&["whoami"]);
    cli.set_variable("PACHD_ADDRESS", &test.pachd_address(0));
    assert!(cli.fails(&["auth", "whoami"]).contains("no authentication token"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_variable_does_not_redirect_a_command_for_a_pachd() {
    let muster = start_with_auth(1).await;
    let pachd = TestPachd::start(11).await;
    let mut cli = root_cli(&muster, 0);
    cli.ok(&["connect", &pachd.address]);
    cli.set_variable("MUSTER_ADDRESS", &muster.pachd_address(0));

    assert!(cli.ok(&["enterprise", "get-state"]).contains("No Pachyderm Enterprise token"));
    cli.ok(&["enterprise", "register", "--id", "payroll"]);
    assert!(cli.ok(&["enterprise", "get-state"]).contains("ACTIVE"));
    assert!(cli.ok(&["cluster", "list"]).contains("payroll"));
}
