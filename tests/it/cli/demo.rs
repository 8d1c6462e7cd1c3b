//! `muster demo`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::support::cli::Cli;
use crate::support::process::Process;
use crate::support::replicas::muster;
use crate::support::webhook_server::WebhookServer;
use crate::support::{ports, wait};

/// The steps of the demo take most of a minute on an idle machine.
const STORY_TIMEOUT: Duration = Duration::from_mins(5);

/// A demo that leads its own process group, so that no replica outlives a failed test.
struct Demo(Process);

impl Demo {
    /// Signals the demo and its replicas, as a terminal does.
    fn signal(&self, signal: &str) {
        let group = format!("-{}", self.0.id());
        Command::new("kill").args([signal, "--", &group]).output().unwrap();
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if self.0.exit_status().is_none() {
            self.signal("-KILL");
        }
    }
}

#[test]
fn demo_loses_no_acknowledged_write_at_a_failover_and_sends_an_incident() {
    let receiver = WebhookServer::start(|_| Some(200));
    let shown = Cli::new().ok(&["demo", "--once", "--notify", &receiver.url]);
    for row in ["activation", "registration", "failover", "heartbeats", "clusters", "state"] {
        assert!(shown.lines().any(|line| line.starts_with(row)), "{row}:\n{shown}");
    }
    assert!(shown.contains("no acknowledged write was lost\n"), "{shown}");
    assert!(shown.contains("is unknown: one heartbeat is missing"), "{shown}");
    for state in ["LATE", "MISSING", "LOST", "RECOVERING"] {
        assert!(!shown.contains(state), "{state}:\n{shown}");
    }
    assert!(!shown.contains("ClusterRestarting"), "{shown}");
    let mut rest = shown.as_str();
    for text in [
        "gets: Muster: [critical] unknown: demo-0\n",
        "| Next step: ",
        "muster incident ack ",
        "gets: Muster: [acknowledged] unknown: demo-0\n",
        "gets: Muster: [resolved] unknown: demo-0\n",
        "the receiver of --notify has accepted all notifications\n",
        "with stand-ins for pachd",
        "muster cluster enrollment-token create --cluster lab-eu ",
        "lab-eu and lab-us have enrolled",
        "ada@example.com signs in to both clusters",
        "both clusters have revoked the user's tokens, and the user cannot sign in again\n",
        "muster user describe ada\n",
        "locked",
    ] {
        rest = rest.split_once(text).unwrap_or_else(|| panic!("{text}:\n{shown}")).1;
    }
    assert!(!shown.contains("error") && !shown.contains("matched nobody"), "{shown}");
    let requests = receiver.requests(Some(200));
    let changes = requests.iter().map(|it| it.json()["data"]["incident"]["change"].clone());
    assert_eq!(changes.collect::<Vec<_>>(), ["escalated", "acknowledged", "resolved"]);
}

#[test]
fn demo_continues_its_incident_after_a_kill_and_warns_if_it_is_interrupted() {
    // The demo waits for the response, so the incident stays open.
    let (user, receiver) = (Cli::new(), WebhookServer::start(|_| None));
    let (log, mut command) = (user.home().join("demo.log"), muster());
    command.args(["demo", "--verbose", "--notify", &receiver.url]).env("HOME", user.home());
    let mut demo = Demo(Process::spawn("demo", command.process_group(0), &log));
    let wait_for = |part: &str| {
        wait::within(STORY_TIMEOUT, part, || {
            fs::read_to_string(&log).ok().filter(|text| text.contains(part))
        })
    };
    wait_for("one heartbeat is missing");
    let listed = Command::new("ps").args(["-Aww", "-o", "ppid=,pid=,args="]).output().unwrap();
    let (listed, parent) = (String::from_utf8_lossy(&listed.stdout), format!("{} ", demo.0.id()));
    let mut children = listed.lines().filter_map(|line| line.trim().strip_prefix(&parent));
    let first = children.find(|line| line.contains("--name muster-0")).unwrap();
    Command::new("kill")
        .args(["-KILL", first.split_whitespace().next().unwrap()])
        .output()
        .unwrap();

    wait_for("muster-0 was killed");
    wait_for("[critical] unknown: demo-0");
    demo.signal("-INT");
    assert!(demo.0.wait().success());
    wait_for("warning: the demo's incident is not resolved");
}

#[test]
fn demo_refuses_an_invalid_receiver_before_it_starts() {
    let ran = Cli::new().run(&["demo", "--once", "--notify", "127.0.0.1:1/hush"]);
    assert_eq!(ran.code, 2, "{ran:?}");
    assert!(ran.err.starts_with("error: invalid URL in --notify: it must be like"), "{ran:?}");
}

#[test]
fn demo_suggests_working_commands_and_continues_after_a_failed_delivery() {
    let user = Cli::connected(&format!("grpc://127.0.0.1:{}", ports::free()));
    let own_config = fs::read(user.config_file()).unwrap();
    // A relative path that needs quotes.
    let (data, log) = ("the demo's data", user.home().join("demo.log"));
    let mut command = muster();
    let receiver = WebhookServer::start(|_| Some(403));
    command.args(["demo", "--data", data, "--notify", &receiver.url, "--notify-kind", "teams"]);
    command.env("HOME", user.home()).current_dir(user.home());
    let mut demo = Demo(Process::spawn("demo", command.process_group(0), &log));
    let shown = wait::within(STORY_TIMEOUT, "the instructions", || {
        fs::read_to_string(&log).ok().filter(|text| text.contains("muster user describe"))
    });
    // One line reports the receiver of this test.
    assert!(shown.lines().count() <= 30 + 1, "{shown}");

    let lines = || shown.lines().map(str::trim);
    let export = lines().find(|line| line.starts_with("export PACH_CONFIG=")).unwrap();
    let run = |line: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!("{export}\n{line}")]).env_clear().current_dir("/");
        shell.env("PATH", Path::new(env!("CARGO_BIN_EXE_muster")).parent().unwrap());
        let ran = shell.env("HOME", user.home()).output().unwrap();
        assert!(ran.status.success(), "{line}: {ran:?}");
        String::from_utf8(ran.stdout).unwrap()
    };
    assert!(run("muster status --wait").contains("HEALTHY, 3 of 3 voters"));
    let suggested: Vec<&str> = lines().filter(|line| line.starts_with("muster ")).collect();
    assert_eq!(suggested.len(), 3, "{shown}");
    for line in suggested {
        assert_ne!(run(line), "", "{line}");
    }
    assert!(run("muster auth whoami --enterprise").contains("pach:root"));

    let link = lines().find(|line| line.starts_with("http://127.0.0.1:")).unwrap();
    assert!(link.contains("/console/sign-in/link?code="), "{link}");
    assert_eq!(run("muster cluster list --managed -o name").lines().count(), 12);
    wait::until("a lost cluster of the example fleet", || {
        run("muster cluster list --state lost -l region=eu,team=finance")
            .contains("payroll-eu")
            .then_some(())
    });

    assert!(run("muster cluster describe payroll-eu").contains("object store"));
    run(
        "muster policy create guest -l tier=staging --user bo@example.com --role repoReader --for 1h -y",
    );
    wait::until("the role in the review", || {
        run("muster access list --refresh || true").contains("bo@example.com").then_some(())
    });
    run("muster policy update guest --role repoWriter -y");
    let policy = run("muster policy describe guest");
    assert!(["repoWriter", "tier=staging", "bo@"].iter().all(|it| policy.contains(it)), "{policy}");
    assert!(!policy.contains("never"), "{policy}");

    assert!(run("muster incident list -l team=finance").contains("payroll-eu"));
    assert!(!run("muster incident list -l team=lab").contains("payroll-eu"));
    assert!(run("muster silence describe upgrade").contains("warehouse-eu"));
    assert!(run("muster audit list --hide-reads -o csv").contains("policy:guest"));
    assert!(run("muster user lock --dry-run joan@exmaple.com 2>&1").contains("joan@example.com"));
    assert!(!run("muster user list-locks").contains("joan"));
    // On an overloaded machine, a cluster may be late and confirm after the command has returned.
    assert!(run("muster user lock joan@example.com || true").contains("0 unmanaged"));
    wait::until("the confirmations", || {
        run("muster user describe-lock joan@example.com || true")
            .contains("12 confirmed")
            .then_some(())
    });

    let failure = "the receiver of --notify did not accept a notification: HTTP status 403";
    assert!(shown.contains(failure), "{shown}");
    assert!(shown.contains("[resolved] unknown: demo-0"), "{shown}");
    assert!(receiver.requests(Some(403))[0].text.contains("AdaptiveCard"));
    assert!(!receiver.requests(Some(403)).iter().any(|it| it.text.contains("payroll")));
    assert!(!run("muster receiver list").contains("demo"));
    assert!(shown.contains("the user cannot sign in again"), "{shown}");
    assert!(run("muster user list").contains("grace@example.com"));
    assert!(run("muster backup list").contains("muster-"));
    assert!(run("muster cluster list --managed").contains("lab-eu"));

    let config = fs::metadata(user.home().join(data).join("demo-config.json")).unwrap();
    assert_eq!(config.permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read(user.config_file()).unwrap(), own_config);
    demo.signal("-INT");
    assert!(demo.0.wait().success());
    assert!(!fs::read_to_string(&log).unwrap().contains("is not resolved"));
}
