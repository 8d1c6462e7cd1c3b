//! Mistakes in the configuration that the group stores, and files that change while replicas run.

use std::fs;
use std::path::Path;

use muster_base::net::metadata::WARNINGS;
use muster_pachyderm::auth_v2::RotateRootTokenRequest;
use muster_pachyderm::license_v2::GetActivationCodeRequest;
use tempfile::TempDir;

use crate::support::auth::{
    ROOT_TOKEN, activate_auth, environment, root_cli, who_am_i, with_token,
};
use crate::support::authority::{Authority, PAST_EXPIRY};
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, wait};

const STAFF: &str = "[{id: staff, name: Staff, type: mockCallback, config: {a: b}}]";
const NEXT: &str = "[{id: next, name: Next, type: mockCallback, config: {a: b}}]";
const MISTYPED: &str = "[{id: next, name: Next, type: lpad, config: {a: b}}]";
const ISSUER: &str = "http://127.0.0.1:1/first";
const NEW_ISSUER: &str = "http://127.0.0.1:1/second";
const NEW_TOKEN: &str = "the-next-root-token-of-the-secret";

/// Each of three variables also has a file of its name, which does not exist at first.
struct Site {
    replicas: Replicas,
    files: TempDir,
}

impl Site {
    fn start(size: usize, connectors: &str) -> Site {
        let files = tempfile::tempdir().unwrap();
        let folder = files.path().display();
        for name in ["key", "other-key"] {
            fs::write(files.path().join(name), name.repeat(16)).unwrap();
        }
        let followed = ["LICENSE_KEY", "AUTH_ROOT_TOKEN", "IDP_CONNECTORS"]
            .map(|name| format!("{name}={folder}/{name}"));
        let env = environment(&[
            ("IDP_CONFIG", &format!("issuer: {ISSUER}")),
            ("IDP_CONNECTORS", connectors),
            ("MUSTER_DATA_KEY_FILE", &format!("{folder}/key")),
            ("MUSTER_VARIABLE_FILE", &followed.join(",")),
        ]);

        let replicas = Replicas::start_with(
            size,
            Setup { env, ..Setup::with_flags(&["--allow-mock-connectors"]) },
        );
        for at in 0..size {
            replicas.wait_log_line(at, &["applied the root token"]);
        }
        Site { replicas, files }
    }

    fn write(&self, variable: &str, value: &str) {
        fs::write(self.files.path().join(variable), value).unwrap();
    }

    fn restart_with(&mut self, at: usize, variables: &[(&str, &str)]) {
        self.replicas.terminate(at);
        let mut command = self.replicas.command(at);
        self.replicas.launch_command(at, command.envs(variables.iter().copied()));
    }

    fn wait_unready(&self, at: usize, reason: &str) {
        wait::until(reason, || {
            let probe = http::get(self.replicas.replica(at).ops, "/readyz?strict")?;
            (probe.status == 503 && probe.body.contains(reason)).then_some(())
        });
    }

    fn wait_output(&self, command: &[&str], text: &str) {
        let cli = root_cli(&self.replicas, 0);
        wait::until(text, || cli.run(command).out.contains(text).then_some(()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_with_a_mistake_writes_nothing_and_stays_unready() {
    let mut site = Site::start(3, STAFF);
    let client =
        "{id: a, name: a, redirect_uris: ['http://a.example/authorization-code/callback']}";
    root_cli(&site.replicas, 0).ok_with(&["idp", "create-client"], client);

    let other_key = site.files.path().join("other-key");
    let expired = Authority::trusted().issue(PAST_EXPIRY);
    let moved = format!("issuer: {NEW_ISSUER}");
    for (variable, value, reason) in [
        ("IDP_CONNECTORS", MISTYPED, "the connector \"next\" is invalid"),
        ("IDP_CONNECTORS", &STAFF.replace("a: b", "alowedGroups: [b]"), "\"staff\" is invalid"),
        ("IDP_CONNECTORS", "[{id", "a variable is invalid"),
        ("AUTH_CLUSTER_RBAC", "{'group:a': [clusterAdmn]}", "the role binding of \"group:a\""),
        ("LICENSE_KEY", "truncated", "LICENSE_KEY is invalid"),
        ("LICENSE_KEY", &expired, "LICENSE_KEY has expired"),
        ("MUSTER_DATA_KEY_FILE", other_key.to_str().unwrap(), "cannot be decrypted"),
        ("IDP_CONFIG", &moved, "--new-issuer"),
    ] {
        site.restart_with(2, &[(variable, value), ("AUTH_ROOT_TOKEN", NEW_TOKEN)]);
        site.wait_unready(2, reason);
        site.wait_output(&["status"], "from the environment are not applied");
        site.wait_output(&["idp", "list-connector"], "staff");
        site.wait_output(&["idp", "get-config"], ISSUER);
    }
    who_am_i(&site.replicas.client(0), NEW_TOKEN).await.unwrap_err();

    for at in [2, 1] {
        site.restart_with(at, &[("IDP_CONFIG", &moved), ("MUSTER_NEW_ISSUER", NEW_ISSUER)]);
        site.replicas.wait_ready();
    }
    site.wait_output(&["idp", "get-config"], NEW_ISSUER);
}

#[test]
fn a_value_takes_effect_while_most_voters_have_it() {
    let mut site = Site::start(3, STAFF);
    let connectors = |site: &Site| root_cli(&site.replicas, 0).ok(&["idp", "list-connector"]);
    site.restart_with(2, &[("IDP_CONNECTORS", NEXT)]);
    site.wait_output(&["status"], "have no effect");
    assert!(connectors(&site).contains("staff"));

    site.restart_with(1, &[("IDP_CONNECTORS", NEXT)]);
    site.wait_output(&["idp", "list-connector"], "next");

    // The voter that is down might have either value.
    site.replicas.terminate(2);
    site.restart_with(0, &[]);
    site.wait_output(&["status"], "have no effect");
    assert!(connectors(&site).contains("next"));

    // A rollback is a change.
    site.replicas.launch(2);
    site.wait_output(&["idp", "list-connector"], "staff");
}

#[test]
fn replicas_that_all_have_a_mistake_serve_with_the_stored_configuration() {
    let mut site = Site::start(3, STAFF);
    site.write("IDP_CONNECTORS", MISTYPED);
    site.wait_output(&["status"], "the connector \"next\" is invalid");
    site.replicas.wait_ready();

    for at in 0..3 {
        site.restart_with(at, &[]);
    }
    site.replicas.wait_ready();
    site.wait_output(&["idp", "list-connector"], "staff");

    site.write("IDP_CONNECTORS", NEXT);
    site.wait_output(&["idp", "list-connector"], "next");
    site.wait_output(&["status"], "HEALTHY");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_with_a_mistake_is_not_left_open() {
    let site = Site::start(1, MISTYPED);
    who_am_i(&site.replicas.client(0), ROOT_TOKEN).await.unwrap();
    site.wait_output(&["status"], "the connector \"next\" is invalid");
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_files_apply_without_a_restart() {
    let site = Site::start(1, STAFF);
    let client = site.replicas.client(0);
    site.write("IDP_CONNECTORS", MISTYPED);
    site.write("AUTH_ROOT_TOKEN", &format!("\u{feff}{NEW_TOKEN}\r\n"));
    wait::until_ok("the new root token", || who_am_i(&client, NEW_TOKEN)).await;
    site.write("IDP_CONNECTORS", STAFF);

    // An emptied file must not bring back the token of the start.
    site.write("AUTH_ROOT_TOKEN", "\n");
    let renewed = Authority::trusted().issue("2100-01-01T00:00:00Z");
    site.write("LICENSE_KEY", &renewed);
    wait::until_ok("the renewed license", || async {
        let request = with_token(GetActivationCodeRequest {}, NEW_TOKEN);
        let stored =
            client.license.clone().get_activation_code(request).await.unwrap().into_inner();
        if stored.activation_code == renewed { Ok(()) } else { Err("the first license") }
    })
    .await;
    who_am_i(&client, ROOT_TOKEN).await.unwrap_err();
}

/// A server with a root token file, which does not activate auth itself.
async fn activated_by_hand(file: &Path) -> Replicas {
    let flag = format!("--variable-file=AUTH_ROOT_TOKEN={}", file.display());
    let env = vec![("ACTIVATE_AUTH".to_owned(), "false".to_owned())];
    let replicas = Replicas::start_with(1, Setup { env, ..Setup::with_flags(&[&flag]) });
    activate_auth(&replicas.client(0)).await;
    replicas
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_replaces_the_root_token_of_a_group_that_was_activated_by_hand() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, ROOT_TOKEN).unwrap();
    let mut replicas = activated_by_hand(file.path()).await;
    let client = replicas.client(0);

    fs::write(&file, NEW_TOKEN).unwrap();
    wait::until_ok("the new root token", || who_am_i(&client, NEW_TOKEN)).await;
    who_am_i(&client, ROOT_TOKEN).await.unwrap_err();

    let while_stopped = "a-token-that-was-stored-while-the-server-was-stopped";
    replicas.terminate(0);
    fs::write(&file, while_stopped).unwrap();
    replicas.launch(0);
    replicas.wait_replica_ready(0);
    let client = replicas.client(0);
    wait::until_ok("the third root token", || who_am_i(&client, while_stopped)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_does_not_undo_a_rotation_of_the_root_token() {
    for in_file in [ROOT_TOKEN, "a-token-that-the-group-has-never-accepted"] {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, in_file).unwrap();
        let mut replicas = activated_by_hand(file.path()).await;
        let mut auth = replicas.client(0).auth.clone();

        let request = RotateRootTokenRequest { root_token: NEW_TOKEN.to_owned() };
        let rotated = auth.rotate_root_token(with_token(request, ROOT_TOKEN)).await.unwrap();
        let warning = rotated.metadata().get_bin(WARNINGS).unwrap().to_bytes().unwrap();
        assert!(String::from_utf8_lossy(&warning).contains("write the new token to that file"));

        replicas.restart(0);
        wait::until("the warning", || {
            replicas.log_text(0).contains("ignoring the root token in the file").then_some(())
        });
        let client = replicas.client(0);
        who_am_i(&client, NEW_TOKEN).await.unwrap();
        who_am_i(&client, in_file).await.unwrap_err();

        // A sidecar may fill the file only after the start.
        fs::write(&file, "").unwrap();
        replicas.restart(0);
        fs::write(&file, in_file).unwrap();
        wait::until("the second warning", || {
            replicas.log_text(0).matches("ignoring the root token in the file").nth(1).map(drop)
        });
        who_am_i(&replicas.client(0), NEW_TOKEN).await.unwrap();
    }
}
