//! The keys in the JSON output of commands, and in the requests to webhooks.

use std::fs;
use std::time::Duration;

use serde_json::{Deserializer, Value};

use super::command_line::commands;
use super::list::{List, is_new_release};
use crate::support::auth::{ROOT_TOKEN, activate_auth, root_cli};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::operator::join_command;
use crate::support::process::Process;
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::test_pachd::TestPachd;
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

/// Objects whose keys are data, such as the names of replicas.
const MAPS: [&str; 7] = [
    "labels",
    "round_trips_us",
    "errors_by_code",
    "errors_by_cause",
    "bindings",
    "role_bindings",
    "Config",
];

/// Commands that need other servers or a stuck group, each with a command whose format it shares.
const NOT_RUN: [(&str, &str); 5] = [
    ("bench agents", "bench heartbeat"),
    ("bench etcd", "bench heartbeat"),
    ("bench lock", "bench heartbeat"),
    ("migrate database", "migrate api"),
    ("replica abandon", "replica promote"),
];

/// Commands that need a held removal, a reused address, an enrolled user, a server with backups, or a project or repo
/// of a cluster.
const NOT_RECORDED: [&str; 7] = [
    "backup create",
    "directory approve",
    "directory discard",
    "user release",
    "user reset-totp",
    "auth check project",
    "auth check repo",
];

const SMALL_LOAD: &str = "--json --clients=1 --connections=1 --seconds=1 --warm-up=0 --clusters=1";

/// Runs commands, and lists the keys of their output.
struct Recorder {
    cli: Cli,
    list: List,
    /// Names the file with the group's data key.
    key_flag: String,
}

impl Recorder {
    fn add(&mut self, source: &str, path: &str, value: &Value) {
        match value {
            Value::Array(items) => {
                for item in items {
                    self.add(source, &format!("{path}[]"), item);
                }
            }
            Value::Object(fields) => {
                let place = if path.is_empty() { "." } else { path };
                self.list.add(&format!("{source} {place}"), fields.keys());
                for (key, field) in fields.iter().filter(|(key, _)| !MAPS.contains(&key.as_str())) {
                    self.add(source, &format!("{path}.{key}"), field);
                }
            }
            _ => (),
        }
    }

    /// The JSON values that a command prints. Some commands print them also when they fail.
    fn output(&self, command: &str, arguments: &str) -> Vec<Value> {
        let line = format!("{command} {arguments}");
        let ran = self.cli.run(&line.split_whitespace().collect::<Vec<_>>());
        let values: Result<Vec<Value>, _> = Deserializer::from_str(&ran.out).into_iter().collect();
        let values = values.ok().filter(|values| !values.is_empty());
        values.unwrap_or_else(|| panic!("muster {line} printed no JSON: {ran:?}"))
    }

    /// For commands without `-o json`.
    fn record_plain(&mut self, command: &str, arguments: &str) -> Value {
        let mut values = self.output(command, arguments);
        for value in &values {
            self.add(command, "", value);
        }
        values.remove(0)
    }

    fn record(&mut self, command: &str, arguments: &str) -> Value {
        self.record_plain(command, &format!("{arguments} -o json"))
    }

    /// Repeats a command until its output has a value at each of these JSON pointers.
    fn record_with(&mut self, command: &str, arguments: &str, pointers: &[&str]) {
        let value = wait::until(&format!("{pointers:?} in the output of {command}"), || {
            let value = self.output(command, &format!("{arguments} -o json")).remove(0);
            let has = |pointer: &&str| value.pointer(pointer).is_some_and(|it| !it.is_null());
            pointers.iter().all(has).then_some(value)
        });
        self.add(command, "", &value);
    }

    fn run(&self, line: &str) -> String {
        self.cli.ok(&line.split_whitespace().collect::<Vec<_>>())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_json_output_stay() {
    let folder = tempfile::tempdir().unwrap();
    let key_file = folder.path().join("data-key");
    fs::write(&key_file, "a data key of more than thirty-two bytes").unwrap();
    let key = format!("--data-key-file={}", key_file.display());
    let flags =
        [&key, "--region=eu", "--zone=a", "--heartbeat-grace=1s", "--allow-mock-connectors"];
    let mut replicas = Replicas::start_first(3, Setup::with_flags(&flags));
    activate_auth(&replicas.client(0)).await;
    let cli = root_cli(&replicas, 0);
    let mut recorder = Recorder { cli, list: List::default(), key_flag: key.clone() };
    fs::write(recorder.cli.home().join("root"), ROOT_TOKEN).unwrap();

    record_fleet(&mut recorder, &mut replicas).await;
    record_administration(&mut recorder, &replicas);
    record_lists(&mut recorder);
    record_users(&mut recorder);
    record_management(&mut recorder).await;
    record_membership(&mut recorder, &mut replicas);
    record_recovery(&mut recorder, &mut replicas).await;
    // With another key, the output also lists secrets that cannot be decrypted.
    fs::write(&key_file, "another data key of more than thirty-two bytes").unwrap();
    restart_alone(&mut replicas);
    recorder.record_with("data-key reencrypt", "", &["/left/0"]);

    if is_new_release() {
        assert_all_commands_are_recorded(&recorder.list);
    }
    let legend = "A command and the path of an object in its JSON output, with the keys.";
    recorder.list.assert_keeps("json", legend);
}

/// A cluster stops its heartbeats, and a webhook fails to accept the event.
async fn record_fleet(recorder: &mut Recorder, replicas: &mut Replicas) {
    let webhook = WebhookServer::start(|_| Some(500));
    let url = webhook.url.clone();
    recorder.run(&format!("receiver create webhook first {url}"));
    recorder.record("receiver delete", "first");
    recorder.record("receiver create", &format!("webhook ops {url} --min-severity=warning"));
    recorder.record("receiver test", "ops");
    for id in ["edge", "spare"] {
        let address = format!("--address=grpc://{id}.example:30650");
        recorder.run(&format!("license add-cluster --id={id} --secret=secret-of-{id} {address}"));
    }
    recorder.record("cluster update", "edge --region=eu --tier=production --interval=1s");
    recorder.record("cluster label", "edge team=data");
    replicas.client(0).heartbeat("edge", "secret-of-edge", "2.11.6").await.unwrap();
    recorder.record("cluster outage", "--region=us --from=3h --until=2h");
    recorder.record("silence create", "upgrade --region=us --for=1h");
    recorder.record("silence create", "reboot spare --for=1h");
    recorder.record_with("silence list", "", &["/silences/0"]);
    recorder.record("silence describe", "upgrade");
    recorder.record("silence end", "upgrade");
    recorder.record("silence end", "reboot --cluster=spare");
    recorder.record_with("status", "", &["/clusters/problems/0"]);
    recorder.record_with("cluster describe", "edge", &["/heartbeats/0", "/events/0"]);
    recorder.record_with("incident list", "--cluster=edge", &["/incidents/0"]);
    let listed = recorder.record("incident list", "--cluster=edge");
    let id = listed["incidents"][0]["id"].to_string();
    recorder.record("incident ack", &id);
    recorder.record_with("incident describe", &id, &["/timeline/0", "/deliveries/0"]);
    recorder.record_with("status", "", &["/open_incidents/incidents/0"]);
    recorder.record("cluster list", "");
    record_report(recorder, replicas).await;
    recorder.record("cluster events", "");
    let receiver = ["/receivers/0/failed/0", "/receivers/0/attempts/0"];
    recorder.record_with("receiver list", "", &receiver);
    recorder.record("receiver describe", "ops");
    recorder.record("receiver retry", "ops");
    recorder.record("receiver pause", "ops");
    recorder.record("receiver resume", "ops");
    for request in webhook.requests(Some(500)) {
        recorder.add("webhook", "", &request.json());
    }

    let mut watch = Stream::start(recorder, "cluster list --watch");
    let mut events = Stream::start(recorder, "cluster events --follow");
    watch.record_until(recorder, "spare");
    recorder.run("license delete-cluster --id=spare");
    watch.record_until(recorder, "\"removed\"");
    events.record_until(recorder, "spare");
}

/// The report has an excused time only after heartbeats were missed while Muster did not run.
async fn record_report(recorder: &mut Recorder, replicas: &mut Replicas) {
    recorder.run("cluster update spare --interval=1s");
    replicas.client(0).heartbeat("spare", "secret-of-spare", "2.11.6").await.unwrap();
    replicas.terminate(0);
    tokio::time::sleep(Duration::from_secs(4)).await;
    restart_alone(replicas);
    recorder.record_with("cluster report", "", &["/clusters/0/history/0", "/clusters/1/excused/0"]);
}

/// A command that prints a line of JSON for each change.
struct Stream {
    command: &'static str,
    process: Process,
    output: tempfile::NamedTempFile,
}

impl Stream {
    fn start(recorder: &Recorder, command: &'static str) -> Stream {
        let output = tempfile::NamedTempFile::new().unwrap();
        let mut program = muster();
        program.env("HOME", recorder.cli.home()).args(command.split(' ')).arg("-o=json");
        Stream { command, process: Process::spawn(command, &mut program, output.path()), output }
    }

    /// Waits for a line with this text, and records it.
    fn record_until(&mut self, recorder: &mut Recorder, text: &str) {
        let value = wait::until(&format!("{text} in the output of {}", self.command), || {
            assert_eq!(self.process.exit_status(), None);
            let output = fs::read_to_string(self.output.path()).unwrap();
            serde_json::from_str(output.lines().find(|line| line.contains(text))?).ok()
        });
        recorder.add(self.command, "", &value);
    }
}

fn record_administration(recorder: &mut Recorder, replicas: &Replicas) {
    recorder.record("auth whoami", "");
    recorder.record("version", "--raw");
    recorder.record("inspect cluster", "--raw");
    recorder.record_plain("config get context", "test");
    let issuer = format!("http://127.0.0.1:{}/", replicas.replica(0).identity);
    recorder.cli.ok_with(&["idp", "set-config"], &format!("issuer: {issuer}"));
    let login = format!(
        "{{issuer: '{issuer}', client_id: a, client_secret: b, redirect_uri: '{issuer}', \
         scopes: [openid], localhost_issuer: true, require_email_verified: true, \
         user_accessible_issuer_host: localhost}}"
    );
    recorder.cli.ok_with(&["auth", "set-config"], &login);
    recorder.record("auth get-config", "");
    recorder.record("audit list", "");
    recorder.record("audit verify", "");
    recorder.record("audit export", "");
    let address = replicas.pachd_address(0);
    recorder.record("migrate api", &format!("--from={address} --from-token-file=root"));
    let sessions = "--token-file=root --tokens=1 --bindings=1 --rounds=1";
    recorder.record_plain("bench session", &format!("{SMALL_LOAD} {sessions} --target={address}"));
    let storm = "--json --clusters=1 --seconds=0 --hold=0 --token-file=root";
    recorder.record_plain("bench reconnect", &format!("{storm} --target={address}"));
    recorder.cli.ok_with(
        &["idp", "create-connector"],
        "{id: m, name: m, type: mockCallback, config: {unused: 1}}",
    );
    let load = SMALL_LOAD.replace("--clusters=1", "--token-file=root --connector=m");
    recorder.record_plain("bench login", &format!("{load} --target={address}"));
    recorder.record("user session list", "");
    recorder.record("user session revoke", "--user=kilgore@kilgore.trout");
}

fn record_lists(recorder: &mut Recorder) {
    for command in [
        "auth get cluster",
        "auth get enterprise",
        "auth get-groups",
        "config get active-context",
        "config get active-enterprise-context",
        "config get metrics",
        "config list context",
        "doctor",
        "enterprise get-state",
        "enterprise pause-status",
        "export",
        "idp get-config",
        "idp list-connector",
        "license get-state",
        "license list-clusters",
        "whoami",
    ] {
        recorder.record(command, "");
    }
    recorder.record("auth get project", "default");
    recorder.record("auth get repo", "images");
    recorder.record("auth get-robot-token", "ci");
    recorder.record("auth roles-for-permission", "REPO_READ");
    fs::write(recorder.cli.home().join("license"), code()).unwrap();
    recorder.record("license inspect", "license");

    let client = "{id: app, name: App, redirect_uris: ['http://app.example/callback']}";
    recorder.cli.ok_with(&["idp", "create-client"], client);
    recorder.record("idp list-client", "");
    recorder.record("idp get-client", "app");
    recorder.record("idp get-connector", "m");
    recorder.record("connector check", "m");
}

/// The benchmark of logins has left an account of the connector `m`.
fn record_users(recorder: &mut Recorder) {
    recorder.record_with("user list", "", &["/accounts/0"]);
    recorder.record("user describe", "kilgore@kilgore.trout");
    recorder.record("connector delete", "m --yes");
    recorder.run("auth get-robot-token listed");
    let listed = recorder.record("access token list", "--owner=robot:listed");
    recorder.record("access token revoke", listed["tokens"][0]["id"].as_str().unwrap());

    let token = "a-token-for-scim-of-more-than-32-characters";
    let connector =
        format!("{{id: s, name: s, type: mockCallback, config: {{scimToken: {token}}}}}");
    recorder.cli.ok_with(&["idp", "create-connector"], &connector);
    recorder.record_with("directory list", "", &["/directories/0"]);
    recorder.record("directory describe", "s");
}

/// A managed cluster has a policy for a project that it lacks.
async fn record_management(recorder: &mut Recorder) {
    recorder.record("cluster enrollment-token create", "");
    recorder.record("cluster enrollment-token list", "");
    recorder.record("cluster enroll", "new --url=https://new.example");
    let pachd = TestPachd::start(12).await;
    recorder.record("cluster create", &format!("lab --cluster={} --yes", pachd.address));
    let (mut command, home) = (muster(), recorder.cli.home());
    command.current_dir(home.join("muster-lab")).args(["agent", "--listen=127.0.0.1:0"]);
    command.args(["--credentials=credentials.json", "--cluster", &pachd.address]);
    let _agent = Process::spawn("agent", &mut command, &home.join("agent.log"));
    let policy = "p --all --principal=user:ann@x.example --role=repoReader --project=lab --yes";
    recorder.record("policy create", policy);
    recorder.record("policy create", &format!("{policy} --description=changed"));
    recorder.record_with("cluster describe", "lab", &["/management/drift/0"]);
    recorder.record("policy update", "p --description=updated --yes");
    recorder.record("policy list", "");
    recorder.record("policy describe", "p");
    recorder.record("cluster rotate-secrets", "lab --wait=0s");
    recorder.record("cluster ca announce", "--public --wait=0s");
    recorder.record("cluster ca cancel", "--wait=0s");
    recorder.record("cluster ca announce", "--public --wait=0s");
    recorder.record("cluster ca status", "");
    recorder.record("cluster ca finish", "--wait=0s");
    recorder.record("user lock", "ann@x.example --wait=0s");
    recorder.record("user describe-lock", "ann@x.example --wait=0s");
    recorder.record("user list-locks", "");
    recorder.record("access list", "ann@x.example");
    recorder.record("access list", "--all");
    recorder.record("user unlock", "ann@x.example --wait=0s");
    recorder.record("policy delete", "p --yes");
    let file =
        "clusters: {lab: {tier: test}}\nmaintenance: {over: {selector: a=b, end: 2020-01-01}}";
    fs::write(home.join("f.yaml"), file).unwrap();
    recorder.record("diff", "-f f.yaml");
    recorder.record("apply", "-f f.yaml");
    recorder.record("cluster delete", "edge --yes");
}

fn record_membership(recorder: &mut Recorder, replicas: &mut Replicas) {
    recorder.record("replica configure", "--voters=1");
    for (at, command, arguments) in [(1, "replica token", ""), (2, "replica add", "r2")] {
        let token = recorder.record(command, arguments);
        let file = recorder.cli.home().join(format!("token-{at}"));
        fs::write(&file, token["token"].as_str().unwrap()).unwrap();
        let mut join = join_command(replicas, at, 0, &file);
        replicas.launch_command(at, &mut join);
    }
    replicas.wait_ready();
    recorder.record("replica timeouts", "--election=2s --heartbeat=200ms");
    recorder.record("replica timeouts", "");
    recorder.record("replica prefer", "eu");
    recorder.record("replica promote", "r1 --force --yes");
    recorder.record("replica list", "");
    recorder.record("replica describe", "");
    recorder.record("replica replace", "r1 r2 --force --yes");
    recorder.record("replica transfer-leader", "--to=r2");
    recorder.record("replica transfer-leader", "--to=r0");
    recorder.record("replica remove", "r2 --force --yes");
}

async fn record_recovery(recorder: &mut Recorder, replicas: &mut Replicas) {
    recorder.record("snapshot save", "");
    recorder.record("snapshot save", "saved.snap");
    recorder.record("snapshot inspect", "saved.snap");
    recorder.record("snapshot verify", "saved.snap");
    recorder.record("backup run", "--to=backups");
    recorder.record("backup list", "--from=backups");
    recorder.record("backup verify", "--from=backups");
    let key = recorder.key_flag.clone();
    recorder.record("backup test", &format!("--from=backups {key}"));
    let backup = fs::read_dir(recorder.cli.home().join("backups")).unwrap().next().unwrap();
    fs::write(backup.unwrap().path(), "damaged").unwrap();
    recorder.record("backup verify", "--from=backups --all");

    replicas.terminate(0);
    let data = format!("--data={}", replicas.data_folder(0).display());
    let folders = recorder.record("recover force-new-group", &data);
    let survivor = folders["most_advanced_first"][0]["replica"].as_str().unwrap();
    recorder.record("recover force-new-group", &format!("{data} --survivor={survivor}"));
    restart_alone(replicas);
    replicas.client(0).heartbeat("unknown", "secret", "2.11.6").await.unwrap_err();
    recorder.record_with("restore status", "", &["/strays/0"]);
    recorder.record("restore confirm", "--yes");

    // This benchmark needs a server without auth.
    recorder.cli.ok_with(&["auth", "deactivate"], "y\n");
    let target = replicas.pachd_address(0);
    recorder.record_plain("bench heartbeat", &format!("{SMALL_LOAD} --target={target}"));
}

fn restart_alone(replicas: &mut Replicas) {
    replicas.kill(0);
    let mut command = replicas.command_without_peers(0);
    replicas.launch_command(0, &mut command);
    replicas.wait_replica_started(0);
}

/// Commands that print the format of another command.
const SAME_FORMAT: [(&str, &str); 9] = [
    ("access describe", "access list"),
    ("silence update", "silence create"),
    ("silence delete", "silence end"),
    ("receiver update", "receiver create"),
    ("connector list", "idp list-connector"),
    ("connector describe", "idp get-connector"),
    ("connector create", "idp create-connector"),
    ("connector update", "idp update-connector"),
    ("license describe", "license get-state"),
];

fn assert_all_commands_are_recorded(list: &List) {
    let is_json_flag = |flag: &clap::Arg| {
        matches!(flag.get_long(), Some("output-format" | "json"))
            || flag.get_possible_values().iter().any(|value| value.matches("json", false))
    };
    let mut missing = Vec::new();
    for (name, _) in commands().iter().filter(|(_, it)| it.get_arguments().any(is_json_flag)) {
        let name = name.trim_start_matches("muster ");
        let shared = NOT_RUN.iter().chain(&SAME_FORMAT).find(|(it, _)| *it == name);
        let name = shared.map_or(name, |(_, other)| other);
        let is_recorded = list.items().any(|item| item.starts_with(&format!("{name} ")));
        if !is_recorded && !NOT_RECORDED.contains(&name) {
            missing.push(name.to_owned());
        }
    }
    assert!(missing.is_empty(), "add these commands to this test: {missing:?}");
}
