//! A change does what its plan says.

use std::collections::BTreeSet;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use super::administrator::{Administrator, enroll};
use crate::support::test_pachd::TestPachd;
use crate::support::webhook_server::WebhookServer;

const IDS: [&str; 3] = ["a", "b", "c"];
const GROUPS: [&str; 2] = ["group:x", "group:y"];

pub(super) async fn with_clusters(flags: &[&str]) -> Administrator {
    let admin = Administrator::with_flags(flags).await;
    for id in IDS {
        admin.ok(&format!("license add-cluster --id {id} --address grpc://{id}.example:30650"));
    }
    admin
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().unwrap().iter()
}

fn grants(policy: &Value, ids: &Value) -> Vec<String> {
    let pairs = items(&policy["principals"])
        .flat_map(|who| items(&policy["roles"]).map(move |role| (who, role)));
    pairs
        .flat_map(|(who, role)| {
            items(ids).map(move |id| format!("{id} {who} {role} {}", policy["project"]))
        })
        .collect()
}

fn random_configuration(rng: &mut StdRng) -> Value {
    let mut pick = |all: Value| all.as_array().unwrap().choose(rng).unwrap().clone();
    let mut file = json!({"policies": {}});
    for name in IDS {
        file["clusters"][name] = json!({"tier": pick(json!(["", "test"])), "labels": {"team": pick(json!([null, "hr", "lab"]))}});
        let selector = pick(json!([null, "", "!team", "team=hr", "team,tier!=test"]));
        if !selector.is_null() {
            file["policies"][name] = json!({
            "all": selector == "",
            "principals": pick(json!([["group:x"], ["group:y"], GROUPS])),
            "roles": pick(json!([["repoReader"], ["repoReader", "repoWriter"]])),
            });
            if selector != "" {
                file["policies"][name]["selector"] = selector;
            }
            if pick(json!([false, false, true])) == true {
                file["policies"][name]["project"] = json!("p");
            }
        }
    }
    file
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_of_a_random_configuration_equals_the_change_that_follows() {
    let (admin, mut before) = (with_clusters(&[]).await, BTreeSet::new());
    for seed in 0..20 {
        admin
            .write("all.json", &random_configuration(&mut StdRng::seed_from_u64(seed)).to_string());
        let mut previews = Vec::new();
        for roles in ["accessViewer", "clusterAdmin"] {
            admin.with_roles(roles, || {
                previews.push(admin.json("apply --prune --dry-run -f all.json"));
            });
        }
        let plan = admin.json("apply --prune --yes -f all.json");
        assert!(previews.iter().all(|it| it["changes"] == plan["changes"]), "seed {seed}");
        let planned = |kind: &str| -> BTreeSet<String> {
            let effects = items(&plan["effects"]).filter(|effect| effect["kind"] == kind);
            effects.flat_map(|effect| grants(effect, &effect["ids"])).collect()
        };
        let listed = admin.json("policy list");
        let after: BTreeSet<_> = items(&listed["policies"])
            .flat_map(|it| grants(&it["policy"], &it["clusters"]["ids"]))
            .collect();
        assert_eq!(
            (planned("roles_begin"), planned("roles_end")),
            (&after - &before, &before - &after),
            "seed {seed}"
        );
        admin.ok("diff --prune -f all.json");
        before = after;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_comes_before_the_first_change() {
    let admin = with_clusters(&[]).await;
    admin.ok("cluster update c --tier test");
    admin.ok("policy create hr -l team=hr,tier=test --principal group:hr --role repoReader");
    admin.write("all.csv", "id,label:team,region\na,,eu\nb,hr,\nc,hr,\n");
    admin.with_roles("licenseAdmin", || {
        for command in
            ["apply -f all.csv", "apply -f all.csv --dry-run", "cluster label c team=hr --dry-run"]
        {
            admin.fails(command, 1, "not authorized");
        }
    });
    assert!(admin.listed("--region eu").is_empty() && admin.listed("-l team").is_empty());
    let effect = "* Policy hr grants repoReader to group:hr in 1 cluster: c (1 not managed, where it has no effect)\n";
    assert!(admin.ok("cluster label c team=hr --dry-run").ends_with(effect));
    admin.fails("cluster label c team=hr", 0, effect);
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_name_the_incidents_that_end_and_begin() {
    let admin = with_clusters(&["--heartbeat-grace=1s"]).await;
    admin.ok("cluster update a --tier production --interval 1s");
    admin.wait_json("incident list", "/incidents/0/severity", "critical");
    let ends = "Open critical incidents end although the problem persists, for 1 cluster: a\n";
    assert!(admin.ok("silence create both a b --permanent --dry-run").ends_with(ends));
    admin.fails("silence create all -l env!=prod --for 1h --yes", 0, ends);
    admin.wait_json("incident list", "/incidents", json!([]));
    for command in ["silence end all", "cluster label a env=prod"] {
        let plan = admin.ok(&format!("{command} --dry-run"));
        assert!(plan.contains("Silence all no longer covers"), "{plan}");
        assert!(
            plan.ends_with("If the problem lasts, new critical incidents open for 1 cluster: a\n"),
            "{plan}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_plan_counts_each_cluster_once() {
    let admin = with_clusters(&[]).await;
    let long = "x".repeat(60);
    let labels: Value = (10..42)
        .map(|n| (format!("{long}.{long}.{long}.example/{n}{long}"), long.clone()))
        .collect();
    for id in ["d", "e", "f"] {
        admin.ok(&format!("license add-cluster --id {id} --address grpc://{id}.example:30650"));
    }
    let clusters: Value =
        ["a", "b", "c", "e"].into_iter().map(|id| (id, json!({"labels": labels}))).collect();
    let policy = json!({"all": true, "principals": GROUPS, "roles": ["repoReader"]});
    admin.write("all.json", &json!({"clusters": clusters, "policies": {"p": policy}}).to_string());
    assert_eq!(
        admin.json("diff -f all.json")["effects"][0]["ids"],
        json!(["a", "b", "c", "d", "e", "f"])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removed_secret_of_a_client_does_not_come_back() {
    let admin = Administrator::start().await;
    admin.write("secret", "first-secret");
    for field in ["secret: {file: secret}", "public: true", ""] {
        admin.write("app.yaml", &format!("clients: {{app: {{name: App, {field}}}}}"));
        admin.ok("apply -f app.yaml");
    }
    assert!(!admin.ok("idp get-client app").contains("first-secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_name_the_clusters_that_a_receiver_gains_and_loses() {
    let (admin, hook) = (with_clusters(&[]).await, WebhookServer::start(|_| Some(200)));
    admin.ok("cluster label a b team=hr --yes");
    let add = format!("receiver create slack chat {} -l team=hr", hook.url);
    let gains = "* Receiver chat gets the incidents of 2 clusters: a, b\n";
    assert!(admin.ok(&format!("{add} --dry-run")).ends_with(gains));
    assert_eq!(admin.json("receiver list")["receivers"], json!([]));
    admin.fails(&add, 0, gains);
    assert_ne!(admin.run(&format!("{add} --dry-run")).code, 0, "it exists");
    let stricter = admin.ok(&format!("{add} --replace --min-severity critical --dry-run"));
    assert!(stricter.contains("gets no new warning incidents of 2 clusters: a, b\n"), "{stricter}");

    // The new selector and the new label of `a` cancel each other.
    let receiver = json!({"kind": "slack", "urls": [hook.url], "selector": "team=lab"});
    let file =
        json!({"clusters": {"a": {"labels": {"team": "lab"}}}, "receivers": {"chat": receiver}});
    admin.write("all.json", &file.to_string());
    let plan = admin.ok("apply -f all.json");
    let effects: Vec<_> = plan.lines().filter(|line| line.starts_with('*')).collect();
    assert_eq!(
        effects,
        ["* Receiver chat gets no new incidents of 1 cluster: b. It keeps 1 cluster: a"]
    );

    admin.with_roles("licenseAdmin", || {
        admin.fails("receiver delete chat --dry-run", 1, "not authorized");
    });
    admin.fails("receiver delete chat", 0, "gets no new incidents of 1 cluster: a\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maintenance_by_id_has_the_plan_and_the_start_of_a_window() {
    let admin = with_clusters(&[]).await;
    admin.ok("cluster label a team=hr");
    let effects = |line: &str| admin.json(&format!("silence {line}"))["effects"].clone();
    let of_window = [effects("create work -l team=hr --for 1h"), effects("end work")];
    assert_eq!(effects("create work a --for 1h"), of_window[0]);
    assert!(admin.json("silence list")["silences"][0]["start"].is_string());
    assert_eq!(effects("create work a --for 9h"), of_window[0], "an extension hides more");
    assert_eq!(effects("create work a --for 2h")[0]["kind"], "maintenance_shortens");
    admin.ok("silence create wide -l team --for 1h");
    let plan = admin.ok("silence end work --cluster a --dry-run");
    assert!(plan.contains("a stays in the silence \"wide\""), "{plan}");
    assert_eq!(effects("end work"), of_window[1]);
    assert_eq!(of_window[1][0]["ids"], json!(["a"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_of_an_enrollment_names_the_roles_that_begin_and_end() {
    let (admin, pachd) = (with_clusters(&[]).await, TestPachd::start(11).await);
    admin.ok("cluster label a team=hr");
    for team in ["hr", "lab"] {
        admin.ok(&format!(
            "policy create {team} -l team={team} --principal group:{team} --role repoReader --yes"
        ));
    }
    let plan = |id, flags| admin.ok(&format!("{} {flags}", enroll(id, &pachd)));
    let grants = "* Policy hr grants repoReader to group:hr in 1 cluster";
    let token = admin.json("cluster enrollment-token create --label team=hr");
    admin.write("token", token["secret"].as_str().unwrap());
    admin.with_roles("none", || {
        let shown = plan("new", "--enrollment-token-file token --dry-run");
        assert!(shown.contains("policies:   hr") && !shown.contains("group:hr"), "{shown}");
    });
    assert!(plan("a", "--dry-run").contains(grants), "the policy had no effect so far");
    assert!(plan("new", "--label team=hr").contains(grants));
    let shown = plan("new", "--label team=lab");
    assert!(
        shown.contains("* Policy lab grants") && shown.contains("* Policy hr withdraws"),
        "{shown}"
    );
}
