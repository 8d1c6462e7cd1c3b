//! An answer at a terminal holds for the plan that was shown, however long it takes.

use prost_types::Timestamp;
use serde_json::{Value, json};

use super::administrator::Administrator;
use super::plans::with_clusters;
use crate::support::terminal::{OUTDATED, at_terminal, unattended};
use crate::support::test_pachd::TestPachd;
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

#[tokio::test(flavor = "multi_thread")]
async fn a_person_confirms_only_the_effects_that_were_shown() {
    let admin = with_clusters(&[]).await;
    admin.ok("policy create hr -l team=hr --principal group:hr --role repoReader");
    admin.write("all.csv", "id,label:team\na,hr\n");
    at_terminal(&admin.cli, "apply -f all.csv", || "n");
    let shown = at_terminal(&admin.cli, "apply -f all.csv", || {
        admin.ok("policy create hr -l team=hr --principal group:hr --role clusterAdmin");
        "y"
    });
    assert!(shown.contains(OUTDATED), "{shown}");
    assert!(admin.listed("-l team").is_empty());
    at_terminal(&admin.cli, "apply -f all.csv", || "y");
    assert_eq!(admin.listed("-l team"), ["a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_command_stops_if_its_effects_change_before_the_answer() {
    let admin = with_clusters(&[]).await;
    let policy = "policy create hr -l team=hr --principal group:hr --role";
    admin.ok(&format!("{policy} repoReader"));
    let (join, leave) = ("cluster label b team=hr", "cluster label b team=other");
    for (command, meanwhile) in [
        ("cluster label a team=hr", format!("{policy} clusterAdmin").as_str()),
        (&format!("{policy} repoOwner"), join),
        ("policy delete hr", leave),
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
    seconds(&admin.json("cluster list")["time"])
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
    admin.ok(&format!("cluster label {} team=hr --yes", ids[..102].join(" ")));
    let swaps = [
        ["cluster label c201 team-", "cluster label c202 team=hr"],
        ["cluster label c202 team-", "cluster label c201 team=hr"],
    ];
    admin.ok("policy create old -l team=hr --principal group:old --role repoReader --yes");
    admin.write("p.yaml", "policies: {}");
    let commands = [
        "cluster update -l team=hr --interval 2h",
        "silence create hr -l team=hr --for 1h",
        "policy create hr -l team=hr --principal group:hr --role repoReader",
        "apply --prune -f p.yaml",
    ];
    for (command, swap) in commands.into_iter().zip(swaps.iter().cycle()) {
        assert_stops(&admin, command, swap);
    }
    assert_stops(&admin, "cluster update -l team=hr --region eu", &["cluster label c202 team=hr"]);
    assert!(admin.listed("--region eu").is_empty());
    at_terminal(&admin.cli, "cluster update -l team=hr --region eu", || {
        admin.ok("cluster label c202 rack=7");
        "y"
    });
    assert_eq!(admin.listed("--region eu"), ids, "other changes do not count");
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_overwrites_only_what_it_has_shown() {
    let admin = Administrator::start().await;
    admin.ok("policy create old --all --principal group:old --role repoReader --yes");
    admin.write("all.yaml", "role_bindings: {'user:ann': [fleetViewer]}\npolicies: {}");
    assert_stops(
        &admin,
        "apply --prune -f all.yaml",
        &["auth set enterprise licenseAdmin user:ann"],
    );
    assert_eq!(
        admin.json("diff -f all.yaml")["changes"][0]["fields"][0]["from"],
        json!(["licenseAdmin"])
    );

    admin.write("secret", "from-a-pipe");
    admin.write("app.yaml", "clients: {app: {name: App, secret: {file: secret}}}\npolicies: {}");
    at_terminal(&admin.cli, "apply --prune -f app.yaml", || {
        admin.write("secret", "");
        "y"
    });
    assert!(admin.ok("idp get-client app").contains("from-a-pipe"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_enrollment_stops_if_it_would_grant_other_roles() {
    let (admin, pachd) = (Administrator::start().await, TestPachd::start(11).await);
    let policy = "policy create all --all --principal group:hr --role";
    admin.ok(&format!("{policy} repoReader"));
    let enroll = format!("cluster create a --cluster {}", pachd.address);
    assert_stops(&admin, &enroll, &[&format!("{policy} clusterAdmin")]);
    assert!(admin.listed("").is_empty());
    at_terminal(&admin.cli, &enroll, || "y");
    assert_eq!(admin.listed(""), ["a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_enrollment_stops_if_pachd_changes_before_the_answer() {
    let (admin, pachd) = (Administrator::start().await, TestPachd::start(11).await);
    let enroll = |id| format!("cluster create {id} --cluster {}", pachd.address);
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

    // A pachd that accepts the agent's token would be the same cluster.
    pachd.state().tokens.retain(|_, owner| !owner.starts_with("robot:"));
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
    let add = |path| format!("receiver create slack chat {}/{path} --replace", hook.url);
    admin.ok(&add("first"));
    admin.write("none.yaml", "receivers: {}");
    assert_stops(&admin, "apply --prune -f none.yaml", &[&add("second")]);
    for (name, clusters) in [("once", "-l team!=hr"), ("own", "a b")] {
        let start = |time| format!("silence create {name} {clusters} --for {time}");
        admin.ok(&start("1h --yes"));
        assert_stops(&admin, &start("2h"), &[&start("9h --yes")]);
        let plan = admin.ok(&start("2h --dry-run"));
        assert!(plan.contains(&format!("Silence {name} ends earlier for")), "{plan}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_at_a_terminal_is_not_asked_about_what_it_spells_out() {
    let admin = with_clusters(&[]).await;
    let hook = WebhookServer::start(|_| Some(200));
    admin.write("all.csv", "id,region\na,eu\nb,eu\n");
    admin.write(
        "all.yaml",
        "policies: {hr: {selector: team=hr, principals: ['group:hr'], roles: [repoReader]}}\n\
         clusters: {b: {labels: {team: hr}, muted: true}}\n\
         role_bindings: {'user:ann': [fleetViewer]}",
    );
    for command in [
        &format!("receiver create slack chat {}", hook.url),
        &format!("receiver create slack chat {} --selector team=data --replace", hook.url),
        "cluster label a team=data",
        "cluster update a --tier production",
        "silence create upgrade a --for 30m",
        "silence end upgrade --cluster a",
        "silence create data -l team=data --for 30m",
        "silence end data",
        "silence create a --permanent",
        "apply -f all.csv",
        "apply -f all.yaml",
        "receiver delete chat",
    ] {
        unattended(&admin.cli, command);
    }
    admin.ok("diff -f all.csv");
    assert_eq!(admin.listed("-l team=hr"), ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_label_that_takes_alerts_away_needs_an_answer() {
    let admin = with_clusters(&[]).await;
    let hook = WebhookServer::start(|_| Some(200));
    admin.ok("cluster label a team=data");
    admin.ok(&format!("receiver create slack chat {} --selector team=data", hook.url));
    admin.ok("silence create move -l rack=7 --for 1h");

    for (label, effect) in [("team=hr", "chat gets no new"), ("rack=7", "move covers")] {
        let shown = at_terminal(&admin.cli, &format!("cluster label a {label}"), || "n");
        assert!(shown.contains(effect), "{shown}");
        assert!(admin.listed(&format!("-l {label}")).is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_question_shows_its_plan_also_if_the_output_is_redirected() {
    let admin = with_clusters(&[]).await;
    admin.write("none.yaml", "policies: {}");
    for command in [
        "policy create hr --all --principal group:hr --role repoReader",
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
    for (name, clusters) in [("own", "a b"), ("all", "-l team!=hr")] {
        let command = format!("silence create {name} {clusters}");
        let mut answered = 0;
        at_terminal(&admin.cli, &format!("{command} --for 1h"), || {
            let asked = now();
            answered = wait::until("the next second", || Some(now()).filter(|time| *time > asked));
            "y"
        });
        let found = admin.json(&format!("silence describe {name}"));
        assert!(
            found.pointer("/silences/0/end").map(seconds) >= Some(answered + 3600),
            "{command}: {found}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_counts_after_the_connection_has_ended() {
    let mut admin = with_clusters(&[]).await;
    let shown = at_terminal(&admin.cli, "cluster update a b --region eu", || {
        admin.replicas.kill(0);
        admin.replicas.launch(0);
        admin.replicas.wait_ready();
        "y"
    });
    assert_eq!(admin.listed("--region eu"), ["a", "b"], "{shown}");
}
