//! Each thing has one owner, so a change that Muster has accepted outlasts whatever a replica does.

use std::fs;

use muster_pachyderm::enterprise_v2::ActivateRequest;
use muster_pachyderm::identity_v2::{CreateOidcClientRequest, OidcClient};
use tempfile::TempDir;

use crate::support::auth::{ROOT_TOKEN, environment, root_cli, use_token, with_token};
use crate::support::authority::Authority;
use crate::support::cli::{Cli, CommandOutput};
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

const LOGIN: &str = "{issuer: 'http://127.0.0.1:1/first', client_id: own, client_secret: first}";
const CONNECTORS: &str = "[{id: staff, name: Staff, type: mockCallback, config: {a: b}}]";
const NEW_TOKEN: &str = "the-root-token-of-a-command";

/// A change by one writer.
struct Change {
    /// The variable that owns the thing, and its Helm value.
    owner: [&'static str; 2],
    command: String,
    input: String,
    /// A command, and what it prints after the change.
    result: [&'static str; 2],
}

fn changes(issuer: &str) -> Vec<Change> {
    const ROLES: [&str; 2] = ["AUTH_CLUSTER_RBAC", "auth.roleBindings"];
    const CLIENTS: [&str; 2] = ["IDP_CLIENTS", "identity.clients"];
    const CONNECTOR: [&str; 2] = ["IDP_CONNECTORS", "identity.connectors"];
    const APPLY: &str = "apply -f - --yes";
    let change = |owner, command: &str, input: &str, result| Change {
        owner,
        command: command.to_owned(),
        input: input.to_owned(),
        result,
    };
    let mock = "name: Added, type: mockCallback, config: {a: b}";
    vec![
        change(ROLES, "auth set enterprise onCall robot:a", "", ["auth get enterprise", "robot:a"]),
        change(
            ROLES,
            "auth set enterprise debugger robot:boss",
            "",
            ["auth get enterprise", "robot:boss: [debugger]"],
        ),
        change(
            ROLES,
            APPLY,
            "role_bindings: {'robot:b': [onCall]}",
            ["auth get enterprise", "robot:b: [onCall]"],
        ),
        change(
            CLIENTS,
            "idp update-client",
            "{id: wiki, name: Renamed}",
            ["idp get-client wiki", "Renamed"],
        ),
        change(
            CLIENTS,
            APPLY,
            "clients: {chat: {name: Talk, secret: stored}}",
            ["idp get-client chat", "Talk"],
        ),
        change(
            CONNECTOR,
            "idp create-connector",
            &format!("{{id: added, {mock}}}"),
            ["idp list-connector", "added"],
        ),
        change(
            CONNECTOR,
            APPLY,
            &format!("connectors: {{applied: {{{mock}}}}}"),
            ["idp list-connector", "applied"],
        ),
        change(
            ["IDP_CONFIG", "identity.idTokenExpiry"],
            "idp set-config",
            &format!("{{issuer: '{issuer}', id_token_expiry: 7h}}"),
            ["idp get-config", "7h"],
        ),
        change(
            ["AUTH_CONFIG", "below auth"],
            "auth set-config --enterprise",
            &format!("{{issuer: '{issuer}', client_id: own, client_secret: second}}"),
            ["auth get-config --enterprise", "second"],
        ),
        change(
            ["LICENSE_KEY", "license.key"],
            "license activate --no-register",
            &Authority::trusted().issue("2101-01-01T00:00:00Z"),
            ["license get-state", "2101"],
        ),
    ]
}

fn run(cli: &Cli, command: &str, input: &str) -> CommandOutput {
    cli.run_with(&command.split(' ').collect::<Vec<_>>(), input)
}

struct Site {
    replicas: Replicas,
    variables: Vec<(String, String)>,
    issuer: String,
    files: TempDir,
}

impl Site {
    /// Three replicas that all have the variables.
    fn start() -> Site {
        let files = tempfile::tempdir().unwrap();
        let key = files.path().join("key");
        fs::write(&key, "k".repeat(32)).unwrap();
        let key = key.display();
        let flags = [&format!("--data-key-file={key}"), &format!("--auto-join-token-file={key}")];
        let setup = Setup::with_flags(&[
            flags[0],
            flags[1],
            "--allow-mock-connectors",
            "--replace-after=3s",
        ]);
        let replicas = Replicas::prepare(3, setup);

        let issuer = format!("http://127.0.0.1:{}/dex", replicas.replica(0).identity);
        let variables = environment(&[
            ("AUTH_CLUSTER_RBAC", "robot:boss: [clusterAdmin]"),
            ("AUTH_CONFIG", LOGIN),
            ("IDP_CONFIG", &format!("issuer: {issuer}")),
            ("IDP_CONNECTORS", CONNECTORS),
            (
                "IDP_CLIENTS",
                "[{id: wiki, name: Wiki, secret: s}, {id: chat, name: Chat, secret: s}]",
            ),
        ]);
        let mut site = Site { replicas, variables, issuer, files };
        for at in 0..3 {
            site.launch_with_variables(at, &[]);
        }
        site.replicas.wait_ready();
        site.wait_output("auth get-config --enterprise", "first");
        site
    }

    fn launch_with_variables(&mut self, at: usize, flags: &[&str]) {
        let mut command = self.replicas.command(at);
        self.replicas.launch_command(at, command.envs(self.variables.clone()).args(flags));
    }

    fn wait_output(&self, command: &str, text: &str) {
        let cli = root_cli(&self.replicas, 0);
        wait::until(text, || run(&cli, command, "").out.contains(text).then_some(()));
    }
}

fn assert_kept(cli: &Cli, changes: &[Change], event: &str) {
    for Change { result: [command, text], .. } in changes {
        let ran = run(cli, command, "");
        assert!(ran.out.contains(text), "after {event}, {command} lacks {text}: {ran:?}");
    }
    let records = cli.ok(&["audit", "list", "--limit=0", "-o", "json"]);
    assert!(records.contains("robot:a"), "after {event}, the audit log lacks records");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_refuses_every_other_writer_of_what_it_owns() {
    let mut site = Site::start();
    // The minority that lacks the variables refuses, too.
    site.replicas.restart(1);
    let outsider = root_cli(&site.replicas, 1);
    wait::until("the peers' settings", || {
        run(&outsider, "idp delete-client unknown", "");
        run(&outsider, "status", "").out.contains("HEALTHY").then_some(())
    });

    let elsewhere = ActivateRequest {
        license_server: format!(
            "grpc://{}",
            site.replicas.pachd_address(0).trim_start_matches("grpc://")
        ),
        id: "localhost".to_owned(),
        secret: "a secret of the environment".to_owned(),
    };
    let activated = site
        .replicas
        .client(0)
        .enterprise
        .clone()
        .activate(with_token(elsewhere, ROOT_TOKEN))
        .await;
    assert!(activated.unwrap_err().message().contains("LICENSE_KEY"));

    for cli in [root_cli(&site.replicas, 0), outsider] {
        for Change { owner, command, input, .. } in changes(&site.issuer) {
            let ran = run(&cli, &command, &input);
            let names_owner = owner.iter().all(|name| ran.err.contains(name));
            assert!(
                ran.code != 0 && names_owner && ran.err.contains("hand over"),
                "{command}: {ran:?}"
            );
        }
        for (command, owner) in [
            ("idp delete-client wiki", "IDP_CLIENTS"),
            ("idp rotate-client-secret wiki", "IDP_CLIENTS"),
            ("auth rotate-root-token", "AUTH_ROOT_TOKEN"),
            ("license delete-cluster --id localhost", "LICENSE_KEY"),
        ] {
            let ran = run(&cli, command, "");
            assert!(ran.code != 0 && ran.err.contains(owner), "{command}: {ran:?}");
        }

        for (command, input) in [
            ("auth set enterprise clusterAdmin robot:boss", ""),
            ("idp update-client", "{id: wiki, name: Wiki}"),
            ("auth revoke --user robot:boss --enterprise", ""),
        ] {
            let ran = run(&cli, command, input);
            assert_eq!(ran.code, 0, "{command}: {ran:?}");
        }
    }

    let mut identity = site.replicas.client(0).identity.clone();
    for (program, id, secret, succeeds) in [
        ("pachctl idp create-client", "wiki", "s", true),
        ("pachctl idp create-client", "wiki", "other", false),
        ("/pachd --mode full", "wiki", "other", true),
        ("/pachd --mode full", "payroll", "other", true),
    ] {
        let client = OidcClient {
            id: id.to_owned(),
            name: "Wiki".to_owned(),
            secret: secret.to_owned(),
            ..OidcClient::default()
        };
        let mut request = with_token(CreateOidcClientRequest { client: Some(client) }, ROOT_TOKEN);
        request.metadata_mut().insert("command", program.parse().unwrap());
        assert_eq!(identity.create_oidc_client(request).await.is_ok(), succeeds, "{program} {id}");
    }
    site.wait_output("idp get-client wiki", "secret: s\n");
    site.replicas.wait_log_line(0, &["a cluster's logins will fail"]);
}

#[test]
fn an_accepted_change_outlasts_a_restart_an_outdated_minority_a_new_volume_and_a_restore() {
    let mut site = Site::start();
    for at in 0..3 {
        site.replicas.restart(at);
    }
    let cli = root_cli(&site.replicas, 0);
    let changes = changes(&site.issuer);
    for Change { command, input, .. } in &changes {
        wait::until(command, || (run(&cli, command, input).code == 0).then_some(()));
    }
    cli.ok(&["auth", "rotate-root-token", "--supply-token", NEW_TOKEN]);
    use_token(&cli, NEW_TOKEN);

    site.replicas.restart(2);
    assert_kept(&cli, &changes, "a restart");

    // The check would stop a rollout of the variables.
    let mut checker = Cli::with_environment(site.variables.clone());
    checker.set_variable("MUSTER_AUDIT_RECORDS", "1");
    checker.context("test", &site.replicas.pachd_address(0));
    checker.ok(&["config", "set", "active-context", "test"]);
    use_token(&checker, NEW_TOKEN);
    let ran = checker.run(&["upgrade", "check"]);
    for loss in ["robot:a would lose onCall", "Connector added and", "audit record(s) would be"] {
        assert!(ran.code == 78 && ran.err.contains(loss), "{loss}: {ran:?}");
    }

    let wait_for_notice = |is_expected: bool| {
        wait::until("the notice about the variables", || {
            (cli.run(&["status"]).out.contains("have no effect") == is_expected).then_some(())
        });
    };
    site.replicas.terminate(2);
    site.launch_with_variables(2, &["--audit-records=1"]);
    wait_for_notice(true);
    assert_kept(&cli, &changes, "the start of an outdated replica");

    site.replicas.kill(2);
    wait_for_notice(false);
    site.replicas.set_data_folder(2, site.files.path().join("new-volume"));
    let mut command = site.replicas.command_without_peers(2);
    command.arg(format!("--auto-join={}", site.replicas.pachd_address(0)));
    command.arg(format!("--peer-address=127.0.0.1:{}", site.replicas.replica(2).peer));
    site.replicas.launch_command(2, command.envs(site.variables.clone()).arg("--audit-records=1"));
    site.replicas.wait_replica_ready(2);
    wait_for_notice(true);
    assert_kept(&cli, &changes, "a new volume");

    let snapshot = site.files.path().join("snapshot");
    cli.ok(&["snapshot", "save", snapshot.to_str().unwrap()]);
    site.replicas.kill(1);
    site.replicas.kill(2);
    let seeds = "--setup-roles={'robot:first': [clusterAdmin]}";
    site.replicas.restore(0, &[&format!("--restore={}", snapshot.display()), seeds]);
    assert_kept(&cli, &changes, "a restore");
}

#[test]
fn a_new_group_waits_for_valid_connectors_and_is_set_up_once() {
    let files = tempfile::tempdir().unwrap();
    let (key, connectors) = (files.path().join("key"), files.path().join("connectors"));
    fs::write(&key, "k".repeat(32)).unwrap();
    fs::write(&connectors, CONNECTORS.replace("mockCallback", "lpad")).unwrap();
    let flags = [
        "--allow-mock-connectors",
        "--setup-roles={'group:a, b': [clusterAdmin]}",
        &format!("--data-key-file={}", key.display()),
        &format!("--setup-connectors-file={}", connectors.display()),
    ];
    let env = environment(&[("AUTH_CONFIG", LOGIN)]);
    let mut replicas = Replicas::prepare(1, Setup { env, ..Setup::with_flags(&flags) });
    replicas.launch(0);
    replicas.wait_log_line(0, &["the connector \"staff\" is invalid"]);

    let config = "issuer: 'https://id.example', clientID: a, clientSecrt: b, redirectURI: 'https://a.example/callback'";
    fs::write(&connectors, format!("[{{id: sso, name: SSO, type: oidc, config: {{{config}}}}}]"))
        .unwrap();
    replicas.wait_log_line(0, &["write clientSecret"]);

    fs::write(&connectors, CONNECTORS).unwrap();
    replicas.wait_ready();
    let cli = root_cli(&replicas, 0);
    assert!(cli.ok(&["auth", "get", "enterprise"]).contains("group:a, b: [clusterAdmin]"));
    cli.ok(&["auth", "set", "enterprise", "none", "group:a, b", "--force"]);
    cli.ok(&["idp", "delete-connector", "staff"]);

    replicas.restart(0);
    assert!(!cli.ok(&["auth", "get", "enterprise"]).contains("group:a"));
    assert!(!cli.ok(&["idp", "list-connector"]).contains("staff"));
}

#[test]
fn a_replaced_root_token_returns_once_every_voter_has_it_again() {
    let mut site = Site::start();
    let cli = root_cli(&site.replicas, 0);
    let file = site.files.path().join("root-token");
    let flag = format!("--variable-file=AUTH_ROOT_TOKEN={}", file.display());
    for (token, first_works) in [(NEW_TOKEN, false), (ROOT_TOKEN, true)] {
        site.replicas.terminate(2);
        fs::write(&file, token).unwrap();
        site.launch_with_variables(2, &[&flag]);
        wait::until(token, || {
            let ran = run(&cli, "auth whoami --enterprise", "");
            (ran.out.contains("pach:root") == first_works).then_some(())
        });
    }
}
