//! What a process does after one of its tasks has panicked. Debug builds let a test cause that.

use std::collections::BTreeSet;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::operator::Operator;
use crate::support::process::{Process, tail};
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::{http, ports, wait};

/// Selects the tasks that panic at SIGUSR1.
const PANIC: &str = "MUSTER_TEST_PANIC";
const EXIT_INTERNAL: i32 = 70;

/// The names of the tasks with this policy in the manual.
fn documented(policy: &str) -> BTreeSet<&'static str> {
    let rows = include_str!("../../../docs/internals/actors.md").lines();
    let cells = rows.map(|row| row.split(" | ").collect::<Vec<_>>());
    let names = cells.filter(|cells| cells.get(1) == Some(&policy)).map(|cells| cells[0]);
    names.flat_map(|names| names.split('`').skip(1).step_by(2)).collect()
}

#[test]
fn the_manual_lists_each_task_with_its_policy() {
    let sources = [
        include_str!("../../../src/serve/mod.rs"),
        include_str!("../../../src/serve/listeners.rs"),
        include_str!("../../../src/actors/notifier/mod.rs"),
    ];
    let started = |calls: &[&str]| -> BTreeSet<&str> {
        let arguments = calls.iter().flat_map(|call| sources.map(|it| it.split(*call).skip(1)));
        let names = arguments.flatten().filter_map(|it| it.trim_start().strip_prefix('"'));
        names.filter_map(|it| it.split('"').next()).collect()
    };
    let actors = |policy: &str| {
        let starts = sources[0].split(".start(supervisor, ").skip(1);
        let starts = starts.filter(|it| it.starts_with(policy));
        let names = starts.filter_map(|it| it.split("|| ").nth(1)?.split("Actor::new").next());
        names.map(str::to_lowercase).collect::<Vec<_>>()
    };
    for (policy, calls, actors) in [
        (
            "essential",
            &[".essential(", ".guard(", "start_server(supervisor,", "Server::start(server,"][..],
            actors("Essential"),
        ),
        ("restartable", &[".restartable(", ".supervise("], actors("Restartable")),
    ] {
        let mut names = started(calls);
        names.extend(actors.iter().map(String::as_str));
        assert_eq!(names, documented(policy));
    }
    assert_eq!(started(&[".once("]), documented("once"));
}

#[tokio::test]
#[cfg_attr(not(debug_assertions), ignore = "release builds cannot inject a panic")]
async fn restartable_tasks_are_reported_and_work_again_after_a_panic() {
    let (mut tasks, backups) = (documented("restartable"), tempfile::tempdir().unwrap());
    // It has its own test, because a panic of the notifier stops it.
    tasks.remove("delivery");
    // It runs only with --auto-join.
    tasks.remove("learner-cleanup");
    let to = backups.path().to_str().unwrap();
    let mut setup = Setup::with_flags(&["--backup-schedule", "* * * * * *", "--backup-to", to]);
    setup.env.push((PANIC.to_owned(), Vec::from_iter(tasks.clone()).join(",")));
    let mut replicas = Replicas::start_with(1, setup);
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let restarts = |replicas: &Replicas, task: &str| {
        replicas.metric(0, &format!("muster_task_restarts_total{{task=\"{task}\"}}"))
    };
    for task in &tasks {
        assert_eq!(wait::until(task, || restarts(&replicas, task)), 0, "{task}");
    }
    let problem = "muster_replica_problem{problem=\"task_restarted\"}";
    assert_eq!(replicas.metric(0, problem), Some(0));

    replicas.process(0).signal("-USR1");
    for task in &tasks {
        wait::until(task, || restarts(&replicas, task).filter(|count| *count == 1));
        replicas.wait_log_line(0, &["ERROR", "task panicked", &format!("task=\"{task}\"")]);
    }
    assert_eq!(replicas.metric(0, problem), Some(1));
    let list = Operator::new(&replicas).list();
    assert_eq!(list["health"], "degraded", "{list}");
    assert!(list["problems"].to_string().contains("panicked and was restarted"), "{list}");

    let written = replicas.metric(0, "muster_backups_total");
    wait::until("a backup", || {
        (replicas.metric(0, "muster_backups_total") > written).then_some(())
    });
    let secret = client.add("pach-1", "grpc://member:1").await.unwrap();
    client.heartbeat("pach-1", &secret, "2.11.6").await.unwrap();
    wait::until("a scan", || replicas.metric(0, "muster_cluster_versions{version=\"2.11.6\"}"));
    assert_eq!(http::get(replicas.replica(0).ops, "/readyz").unwrap().status, 200);
    assert!(replicas.terminate(0).success());
    assert!(!replicas.log_text(0).contains("stopped unexpectedly"));
}

#[tokio::test]
async fn each_actor_has_a_queue_length_and_a_handling_time() {
    let backups = tempfile::tempdir().unwrap();
    let flags = ["--backup-schedule", "0 0 * * *", "--backup-to", backups.path().to_str().unwrap()];
    let replicas = Replicas::start_with(1, Setup::with_flags(&flags));
    let client = replicas.client(0);
    let metric = |name: &str, actor: &str| {
        replicas.metric(0, &format!("muster_actor_{name}{{actor=\"{actor}\"}}"))
    };
    client.activate(&code()).await.unwrap();
    let secret = client.add("pach-1", "grpc://member:1").await.unwrap();
    for _ in 0..3 {
        client.heartbeat("pach-1", &secret, "2.11.6").await.unwrap();
    }
    assert_eq!(metric("handling_seconds_count", "heartbeat"), Some(3));
    // The read of a secret waits for its audit record.
    let cli = Cli::connected(&replicas.pachd_address(0));
    assert_eq!(cli.run(&["license", "get-state"]).code, 0);
    let actors = "license session heartbeat identity audit monitor management notifier backup";
    for actor in actors.split(' ') {
        wait::until(actor, || metric("handling_seconds_count", actor).filter(|count| *count > 0));
        wait::until(actor, || metric("queue_length", actor).filter(|length| *length == 0));
    }
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "release builds cannot inject a panic")]
fn a_panic_of_a_delivery_does_not_restart_the_notifier() {
    let env = vec![(PANIC.to_owned(), "delivery".to_owned())];
    let mut replicas = Replicas::start_with(1, Setup { env, ..Setup::default() });
    let receiver = format!("http://127.0.0.1:{}/", replicas.replica(0).ops);
    let cli = Cli::connected(&replicas.pachd_address(0));
    // Fails until the group has raised its feature level.
    let add = ["receiver", "create", "alertmanager", "alerts", &receiver];
    wait::until("the receiver", || (cli.run(&add).code == 0).then_some(()));
    let restarts = "muster_task_restarts_total{task=\"delivery\"}";
    wait::until("the delivery task", || replicas.metric(0, restarts));
    replicas.process(0).signal("-USR1");
    wait::until("its restart", || replicas.metric(0, restarts).filter(|count| *count == 1));
    assert_eq!(replicas.metric(0, "muster_task_restarts_total{task=\"notifier\"}"), Some(0));
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "release builds cannot inject a panic")]
fn a_replica_exits_after_a_panic_of_an_essential_task() {
    let mut replicas = Replicas::prepare(1, Setup::default());
    for task in ["api", "ops", "identity-provider", "audit", "config-reload"] {
        let mut command = replicas.command(0);
        replicas.launch_command(0, command.env(PANIC, task));
        replicas.wait_ready();
        replicas.process(0).signal("-USR1");
        assert_eq!(replicas.wait_exit(0).code(), Some(EXIT_INTERNAL), "{task}");
        let log = replicas.log_text(0);
        assert!(log.contains(&format!("the task {task} stopped unexpectedly")), "{log}");
    }
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "release builds cannot inject a panic")]
fn a_replica_that_waits_for_its_peers_exits_too() {
    let env = vec![(PANIC.to_owned(), "ops".to_owned())];
    let mut replicas = Replicas::prepare(3, Setup { env, ..Setup::default() });
    replicas.launch(0);
    wait::until("the probes", || http::get(replicas.replica(0).ops, "/livez"));
    replicas.process(0).signal("-USR1");
    assert_eq!(replicas.wait_exit(0).code(), Some(EXIT_INTERNAL));
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "release builds cannot inject a panic")]
fn the_agent_exits_after_a_panic() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let mut command = muster();
    command.args(["agent", "--listen", &format!("127.0.0.1:{}", ports::free())]);
    command.arg("--record").arg(folder.path().join("record"));
    command.env("HOME", folder.path()).env(PANIC, "agent");
    let mut agent = Process::spawn("agent", &mut command, &log);
    wait::until("the agent", || tail(&log, 20).contains("agent is ready").then_some(()));
    agent.signal("-USR1");
    assert_eq!(agent.wait().code(), Some(EXIT_INTERNAL));
    assert!(tail(&log, 20).contains("the task agent stopped unexpectedly"));
}
