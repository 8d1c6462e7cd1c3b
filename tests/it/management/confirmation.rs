//! An answer at a terminal holds for the plan that was shown, however long it takes.

use prost_types::Timestamp;
use serde_json::{Value, json};

use super::administrator::Administrator;
use super::plans::with_clusters;
use crate::support::terminal::{OUTDATED, at_terminal};
use crate::support::test_pachd::TestPachd;
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

#[tokio::test(flavor = "multi_thread")]
async fn a_person_confirms_only_the_effects_that_were_shown() {
    let admin = with_clusters(&[]).await;
    admin.ok("fleet policy set hr -l team=hr --principal group:hr --role repoReader");
    admin.write("all.csv", "id,label:team\na,hr\n");
    at_terminal(&admin.cli, "apply -f all.csv", || "n");
    let shown = at_terminal(&admin.cli, "apply -f all.csv", || {
        admin.ok("fleet policy set hr -l team=hr --principal group:hr --role clusterAdmin");
        "y"
    });
    assert!(shown.contains(OUTDATED), "{shown}");
    assert!(admin.listed("-l team").is_empty());
    at_terminal(&admin.cli, "apply -f all.csv", || "y");
    assert_eq!(admin.listed("-l team"), ["a"]);

    // It gets the incidents of no cluster.
    let hook = WebhookServer::start(|_| Some(200));
    admin.ok(&format!("notification add watchdog dog {}", hook.url));
    at_terminal(&admin.cli, "notification remove dog", || "n");
    assert_eq!(admin.json("notification list")["receivers"][0]["name"], "dog");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_command_stops_if_its_effects_change_before_the_answer() {
    let admin = with_clusters(&[]).await;
    let hook = WebhookServer::start(|_| Some(200));
    let policy = "fleet policy set hr -l team=hr --principal group:hr --role";
    admin.ok(&format!("{policy} repoReader"));
    let (join, leave) = ("fleet label b team=hr", "fleet label b team=other");
    for (command, meanwhile) in [
        ("fleet label a team=hr", format!("{policy} clusterAdmin").as_str()),
        (&format!("{policy} repoOwner"), join),
        (&format!("notification add webhook hr {} --selector team=hr", hook.url), leave),
        ("notification remove hr", join),
        ("fleet maintenance start hr -l team=hr --for 1h", leave),
        ("fleet maintenance end hr", join),
        ("fleet policy remove hr", leave),
    ] {
        assert_stops(&admin, command, &[meanwhile]);
        // It would not ask again if the first attempt had made the change.
        let shown = at_terminal(&admin.cli, command, || "y");
        assert!(!shown.contains("error"), "{command}: {shown}");
    }
}

fn seconds(time: &Value) -> i64 {
    time.as_str().unwrap().parse::<Timestamp>().unwrap().seconds
}

fn server_seconds(admin: &Administrator) -> i64 {
    seconds(&admin.json("fleet list")["time"])
}

#[track_caller]
fn assert_stops(admin: &Administrator, command: &str, meanwhile: &[&str]) {
    let shown = at_terminal(&admin.cli, command, || {
        for line in meanwhile {
            admin.ok(line);
        }
        "y"
    });
    assert!(shown.contains(OUTDATED), "{command}: {shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_count_also_if_the_plan_does_not_name_them() {
    let admin = Administrator::start().await;
    let ids: Vec<_> = (100..203).map(|number| format!("c{number}")).collect();
    for id in &ids {
        admin.ok(&format!("license add-cluster --id {id} --address grpc://{id}.example:30650"));
    }
    admin.ok(&format!("fleet label {} team=hr --yes", ids[..102].join(" ")));
    let swaps = [
        ["fleet label c201 team-", "fleet label c202 team=hr"],
        ["fleet label c202 team-", "fleet label c201 team=hr"],
    ];
    admin.write(
        "p.yaml",
        "policies: {hr: {selector: team=hr, principals: ['group:hr'], roles: [repoReader]}}",
    );
    let commands = [
        "fleet set -l team=hr --mute",
        "fleet maintenance start hr -l team=hr --for 1h",
        "fleet policy set hr -l team=hr --principal group:hr --role repoReader",
        "apply -f p.yaml",
    ];
    for (command, swap) in commands.into_iter().zip(swaps.iter().cycle()) {
        assert_stops(&admin, command, swap);
    }
    assert_stops(&admin, "fleet set -l team=hr --region eu", &["fleet label c202 team=hr"]);
    assert!(admin.listed("--region eu").is_empty());
    at_terminal(&admin.cli, "fleet set -l team=hr --region eu", || {
        admin.ok("fleet label c202 rack=7");
        "y"
    });
    assert_eq!(admin.listed("--region eu"), ids, "other changes do not count");
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_overwrites_only_what_it_has_shown() {
    let admin = Administrator::start().await;
    admin.write("all.yaml", "role_bindings: {'user:ann': [fleetViewer]}");
    assert_stops(&admin, "apply -f all.yaml", &["auth set enterprise licenseAdmin user:ann"]);
    assert_eq!(
        admin.json("diff -f all.yaml")["changes"][0]["fields"][0]["from"],
        json!(["licenseAdmin"])
    );

    admin.write("secret", "from-a-pipe");
    admin.write("app.yaml", "clients: {app: {name: App, secret: {file: secret}}}");
    at_terminal(&admin.cli, "apply -f app.yaml", || {
        admin.write("secret", "");
        "y"
    });
    assert!(admin.ok("idp get-client app").contains("from-a-pipe"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_enrollment_stops_if_it_would_grant_other_roles() {
    let (admin, pachd) = (Administrator::start().await, TestPachd::start(11).await);
    let policy = "fleet policy set all --all --principal group:hr --role";
    admin.ok(&format!("{policy} repoReader"));
    let enroll = format!("fleet enroll a --cluster {}", pachd.address);
    assert_stops(&admin, &enroll, &[&format!("{policy} clusterAdmin")]);
    assert!(admin.listed("").is_empty());
    at_terminal(&admin.cli, &enroll, || "y");
    assert_eq!(admin.listed(""), ["a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_enrollment_stops_if_pachd_changes_before_the_answer() {
    let (admin, pachd) = (Administrator::start().await, TestPachd::start(11).await);
    let enroll = |id| format!("fleet enroll {id} --cluster {}", pachd.address);
    let shown = at_terminal(&admin.cli, &enroll("second"), || {
        admin.ok(&format!("{} --no-login --yes", enroll("a")));
        "y"
    });
    assert!(shown.contains("already registered as a"), "{shown}");
    assert_eq!(admin.listed(""), ["a"]);
    let shown = at_terminal(&admin.cli, &enroll("a"), || {
        pachd.state().config.issuer = "https://id.example".to_owned();
        "y"
    });
    assert!(shown.contains(OUTDATED), "{shown}");
    assert_eq!(pachd.state().config.issuer, "https://id.example");

    let first = std::mem::replace(&mut pachd.state().deployment_id, "second".to_owned());
    let shown = at_terminal(&admin.cli, &enroll("a --force"), || {
        pachd.state().deployment_id = "third".to_owned();
        "y"
    });
    assert!(shown.contains(&format!("the deployment {first} loses its registration")), "{shown}");
    assert!(shown.contains(OUTDATED), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_does_not_hold_for_a_replacement_with_the_same_name() {
    let (admin, hook) = (with_clusters(&[]).await, WebhookServer::start(|_| Some(200)));
    let add = |path| format!("notification add slack chat {}/{path} --replace", hook.url);
    admin.ok(&add("first"));
    assert_stops(&admin, "notification remove chat", &[&add("second")]);
    admin.ok("fleet maintenance start work -l team!=hr --for 1h --yes");
    admin.write(
        "work.yaml",
        "maintenance: {work: {selector: team!=hr, schedule: 0 2 * * SAT, duration: 2h}}",
    );
    assert_stops(&admin, "fleet maintenance end work --delete", &["apply -f work.yaml"]);
    admin.ok("diff -f work.yaml");
    for (name, clusters) in [("once", "-l team!=hr"), ("own", "a b")] {
        let start = |time| format!("fleet maintenance start {name} {clusters} --for {time} --yes");
        admin.ok(&start("1h"));
        assert_stops(&admin, &format!("fleet maintenance end {name}"), &[&start("9h")]);
        let plan = admin.ok(&format!("{} --dry-run", start("2h")));
        assert!(plan.contains(&format!("Maintenance {name} ends earlier for")), "{plan}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_person_is_asked_before_muting_or_applying_to_several_clusters() {
    let admin = with_clusters(&[]).await;
    admin.write("all.csv", "id,tier\na,test\nb,test\n");
    for command in ["fleet set a --mute", "apply -f all.csv"] {
        let before = admin.ok("export");
        at_terminal(&admin.cli, command, || "n");
        assert_eq!(admin.ok("export"), before);
        admin.ok(command);
        assert_ne!(admin.ok("export"), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_question_shows_its_plan_also_if_the_output_is_redirected() {
    let admin = with_clusters(&[]).await;
    admin.write("none.yaml", "policies: {}");
    for command in [
        "fleet policy set hr --all --principal group:hr --role repoReader",
        "apply --prune -f none.yaml",
    ] {
        for (format, answer) in [("json", "n"), ("table", "y")] {
            let shown = at_terminal(&admin.cli, &format!("{command} -o {format} > out"), || answer);
            assert_eq!(shown.matches("* Policy hr").count(), 1, "{command}: {shown}");
        }
        assert!(admin.read("out").contains("* Policy hr"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn durations_count_from_the_answer() {
    let admin = with_clusters(&[]).await;
    let now = || server_seconds(&admin);
    for (command, query, pointer) in [
        ("set a b --mute", "describe a", "/muted_until"),
        ("maintenance start own a b", "maintenance list", "/single_clusters/0/end"),
        ("maintenance start all -l team!=hr", "maintenance list", "/maintenance/0/end"),
    ] {
        let mut answered = 0;
        at_terminal(&admin.cli, &format!("fleet {command} --for 1h"), || {
            let asked = now();
            answered = wait::until("the next second", || Some(now()).filter(|time| *time > asked));
            "y"
        });
        let found = admin.json(&format!("fleet {query}"));
        assert!(found.pointer(pointer).map(seconds) >= Some(answered + 3600), "{command}: {found}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maintenance_that_starts_before_the_answer_is_not_called_cancelled() {
    let admin = with_clusters(&[]).await;
    let day = |days: i64| Timestamp { seconds: server_seconds(&admin) + days * 86_400, nanos: 0 };
    let start = &format!("fleet maintenance start work -l team!=hr --until {} --yes", day(2));
    admin.ok(&format!("{start} --at {}", day(1)));
    let shown = at_terminal(&admin.cli, "fleet maintenance end work", || {
        admin.ok(start);
        "y"
    });
    assert!(shown.contains("ended the maintenance work"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_counts_after_the_connection_has_ended() {
    let mut admin = with_clusters(&[]).await;
    let shown = at_terminal(&admin.cli, "fleet set a b --region eu", || {
        admin.replicas.kill(0);
        admin.replicas.launch(0);
        admin.replicas.wait_ready();
        "y"
    });
    assert_eq!(admin.listed("--region eu"), ["a", "b"], "{shown}");
}
