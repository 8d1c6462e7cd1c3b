//! Routine work does no harm: drills, plans and ordinary input.

use tonic::Code;

use super::administrator::Administrator;
use crate::support::backups::activate_and_wait_for_backups;
use crate::support::cli::Cli;
use crate::support::process::EXIT_REJECTED;
use crate::support::replicas::{Replicas, Setup};
use crate::support::webhook_server::WebhookServer;
use crate::support::{http, wait};

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_has_no_outside_effect_and_stays_a_drill() {
    let replicas = Replicas::prepare(2, Setup::with_flags(&["--heartbeat-grace=1s"]));
    let mut admin = Administrator { cli: Cli::connected(&replicas.pachd_address(0)), replicas };
    let settings = "--data-key-file key --backup-schedule @yearly --backup-to backups";
    admin.write("key", &"k".repeat(32));
    admin.write("other", &"o".repeat(32));
    admin.relaunch(0, settings);
    admin.replicas.client(0).wait_newest_level().await;
    activate_and_wait_for_backups(&admin.replicas, 0).await;
    admin.ok("license add-cluster --id a --address grpc://a.example:30650 --secret s");
    let receiver = WebhookServer::start(|_| Some(200));
    admin.ok(&format!("receiver create slack pager {} --min-severity critical", receiver.url));
    admin.ok("backup run --to backups");
    let backups = admin.ok("backup list --from backups");

    assert_eq!(admin.json("backup test --from backups --data-key-file key")["clusters"], 1);
    admin.fails("backup test --from backups --data-key-file other", 1, "could not be restored");

    admin.relaunch(1, &format!("{settings} --drill --restore latest"));
    let drill = format!("--address {}", admin.replicas.pachd_address(1));
    wait::until("its incident", || admin.ok(&format!("incident list {drill}")).find("restore"));
    assert!(admin.run(&format!("status {drill}")).out.contains("in drill mode"));
    admin.fails(&format!("receiver test pager {drill}"), 1, "drill");
    admin.fails(&format!("backup run --to backups {drill}"), 1, "drill");
    let refused = admin.replicas.client(1).heartbeat("a", "s", "2.11.6").await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);

    for (at, flag, text) in
        [(0, "--drill", "used for a drill"), (1, "--drill=false", "to a recovery drill")]
    {
        admin.replicas.kill(at);
        let mut command = admin.replicas.command_without_peers(at);
        admin.replicas.launch_command(at, command.arg(flag));
        assert_eq!(admin.replicas.wait_exit(at).code(), Some(EXIT_REJECTED));
        assert!(admin.replicas.log_text(at).contains(text));
    }
    assert!(receiver.requests(Some(200)).is_empty());
    assert_eq!(admin.ok("backup list --from backups"), backups);
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_show_a_role_that_stays_and_the_loss_of_own_access() {
    let admin = Administrator::start().await;
    let (pachd, _agent) = admin.manage("a", 12, "").await;
    pachd.set_roles("", "group:hr", &["repoReader"]);
    let plan_of_removal = |flags: &str| {
        admin.ok(&format!(
            "policy create hr --all --principal group:hr,group:it --role repoReader --yes {flags}"
        ));
        admin.wait_json("cluster describe a", "/management/policies_applied", true);
        admin.ok("policy delete hr --dry-run")
    };

    let plan = plan_of_removal("");
    assert!(
        plan.contains("group:hr keeps repoReader") && plan.contains("from group:it in"),
        "{plan}"
    );
    assert!(plan_of_removal("--take-over").contains("from group:hr, group:it in"));
    admin.ok("policy delete hr --yes");
    wait::until("the end of the role", || pachd.roles("", "group:hr").is_empty().then_some(()));

    admin.with_roles("clusterAdmin", || {
        admin.fails(
            "auth set enterprise none robot:limited --force",
            0,
            "You (robot:limited) lose clusterAdmin",
        );
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_input_works_or_is_explained() {
    let admin = Administrator::start().await;
    let policy =
        "policies:\n  p:\n    selector: a=b\n    principals: ['group:a']\n    roles: [repoOwner]\n";
    admin.write("p.yaml", &format!("{policy}    project:\n"));
    assert!(admin.run("apply -f p.yaml").err.contains("project: this key has no value"));
    admin.write("p.yaml", &format!("{policy}    project:\u{a0}default\n"));
    admin.fails("apply -f p.yaml", 2, "p.yaml:");
    admin.write("p.yaml", &format!("{policy}    description: 👩\u{200d}💻\n"));
    admin.ok("apply -f p.yaml --yes");
    assert!(admin.ok("policy describe p").contains("👩\u{200d}💻"));

    assert!(admin.ok("audit list --since 2020-01-31T12:00:00+0100").contains("policy:p"));
    admin.write("audit", &(admin.ok("audit export") + "\r\n"));
    admin.ok("audit verify --file audit");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_that_takes_over_can_be_exported_and_applied() {
    let admin = Administrator::start().await;
    admin.ok("policy create p --all --principal group:a --role repoReader --take-over --yes");
    admin.write("all.yaml", &admin.ok("export"));
    admin.ok("diff -f all.yaml");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_in_files_never_keeps_the_wrong_token() {
    let admin = Administrator::start().await;
    let [old, new] = ["o", "n"].map(|letter| letter.repeat(32));
    let statuses = || {
        [&old, &new].map(|token| {
            let headers = [("authorization", &*format!("Bearer {token}"))];
            let port = admin.replicas.replica(0).identity;
            http::request(port, "GET", "/dex/scim/c/Users", &headers).unwrap().status
        })
    };
    let set_tokens = |tokens: &str| {
        let config = format!(
            "host: '127.0.0.1:1', scimToken: {tokens}, userSearch: {{baseDN: dc=a, username: uid}}"
        );
        admin.write(
            "c.yaml",
            &format!("connectors: {{c: {{name: C, type: ldap, config: {{{config}}}}}}}"),
        );
    };

    let apply = |token: &str, tokens: &str| {
        admin.write("token", token);
        set_tokens(tokens);
        admin.ok("apply -f c.yaml --yes");
        statuses()
    };

    assert_eq!(apply(&old, "{file: token}"), [200, 401]);
    assert_eq!(apply(&new, "[stored, {file: token}]"), [200, 200]);
    set_tokens("[stored]");
    assert!(admin.run("apply -f c.yaml --yes").err.contains("which secret to keep"));
    assert_eq!(statuses(), [200, 200]);
    assert_eq!(apply(&new, "{file: token}"), [401, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_flags_for_attributes_set_and_select_them() {
    let admin = Administrator::start().await;
    for id in ["a", "b"] {
        admin.ok(&format!("license add-cluster --id {id} --address grpc://127.0.0.1:1"));
    }
    admin.ok("cluster update a --region eu --tier test --label team=hr --yes");
    assert!(admin.run("cluster update b --region EU --yes").err.contains("only in case"));
    assert_eq!(admin.ok("cluster list --label team=hr -o name"), "a\n");
    assert_eq!(admin.json("silence create s --tier test --for 1h --yes")["clusters"], 1);

    admin.ok("policy create p --tier test --label team=hr --group g --role repoReader --yes");
    admin.ok("policy update p --tier production --yes");
    assert!(admin.ok("policy describe p").contains("tier=production,team=hr"));
    admin.fails("backup verify latest", 2, "never hands out");
}

/// Three clusters: `a` and `b` in the region `eu`, and `c` in `us`.
async fn fleet_in_two_regions() -> Administrator {
    let admin = Administrator::start().await;
    for (id, region, team) in [("a", "eu", "hr"), ("b", "eu", "data"), ("c", "us", "hr")] {
        admin.ok(&format!("license add-cluster --id {id} --address grpc://127.0.0.1:1"));
        admin.ok(&format!("cluster update {id} --region {region} --tier test --label team={team}"));
    }
    admin
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_are_narrowed_to_the_selected_clusters() {
    let admin = fleet_in_two_regions().await;
    admin.ok("silence create europe --region eu --for 1h --yes");
    admin.ok("silence create single --cluster c --for 1h --yes");
    admin.ok("policy create hr --label team=hr --group g --role repoReader --yes");
    admin.ok("policy create only-b --cluster b --group g --role repoReader --yes");

    for (command, names) in [
        ("cluster list --cluster a,c", "a\nc\n"),
        ("silence list --cluster a", "europe\n"),
        ("silence list --region us", "single\n"),
        ("silence list --label team=hr", "europe\nsingle\n"),
        ("policy list --cluster b", "only-b\n"),
        ("policy list --region us", "hr\n"),
    ] {
        assert_eq!(admin.ok(&format!("{command} -o name")), names, "{command}");
    }

    for (flags, subjects) in [
        ("--cluster a,c", "ac"),
        ("--cluster a --cluster b", "ab"),
        ("--region eu", "ab"),
        ("--label team=hr", "ac"),
        ("--region eu --last 1", "b"),
    ] {
        let listed = admin.json(&format!("cluster events --type ClusterRegistered {flags}"));
        let events = listed["events"].as_array().unwrap();
        let found: String = events.iter().map(|it| it["subject"].as_str().unwrap()).collect();
        assert_eq!(found, subjects, "{flags}");
    }

    assert_eq!(admin.json("cluster update a,b --tier dev --yes")["clusters"], 2);
    admin.ok("cluster delete c --yes");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_with_a_comma_is_one_id_if_it_is_or_was_registered() {
    let admin = fleet_in_two_regions().await;
    assert_eq!(admin.ok("cluster list --cluster a,b -o name"), "a\nb\n");
    for command in ["cluster label a b new=yes", "silence create two --cluster a,b --for 1h"] {
        assert_eq!(admin.json(&format!("{command} --yes"))["clusters"], 2, "{command}");
    }
    assert_eq!(admin.json("silence end two --cluster a,b --yes")["clusters"], 2);
    admin.ok("policy create two --cluster a,b --group g --role repoReader --yes");
    admin.ok("policy update two --add-cluster b,c --yes");
    assert!(admin.ok("policy list").contains("cluster:id in (a,b,c)"));
    admin.ok("receiver create webhook two http://127.0.0.1:1 --cluster a,b");
    assert!(admin.ok("receiver list").contains("cluster:id in (a,b)"));

    admin.ok("license add-cluster --id a,b --address grpc://127.0.0.1:1");

    assert_eq!(admin.ok("cluster list --cluster a,b -o name"), "a,b\n");
    for command in ["cluster label a,b old=yes", "silence create s --cluster a,b --for 1h"] {
        assert_eq!(admin.json(command)["ids"], serde_json::json!(["a,b"]), "{command}");
    }
    assert_eq!(admin.json("silence end s --cluster a,b")["clusters"], 1);
    admin.ok("policy create p --cluster a,b --group g --role repoReader --yes");
    assert!(admin.ok("policy list").contains("cluster:id=a%2Cb"));

    admin.ok("cluster delete a,b --yes");
    let listed = admin.json("cluster events --cluster a,b");
    let events = listed["events"].as_array().unwrap();
    assert!(!events.is_empty() && events.iter().all(|it| it["subject"] == "a,b"), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_silence_counts_as_silenced() {
    let admin = fleet_in_two_regions().await;
    admin.ok("silence create a --permanent");
    admin.ok("silence create b --for 1h");

    assert!(admin.ok("silence list").contains("2 of 3 clusters are silenced"));
    assert!(admin.run("status").out.contains("2 of the 3 silenced"));
    for command in ["cluster list -o wide", "cluster describe a", "cluster events"] {
        let shown = admin.ok(command);
        assert!(shown.contains("silenced") && !shown.contains(" muted"), "{command}: {shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_no_cluster_has_causes_a_warning() {
    let admin = fleet_in_two_regions().await;
    let region = r#"no cluster has the region "EU"; the closest is "eu""#;
    for (command, warning) in [
        ("cluster list --region EU", region),
        ("cluster report --region EU,us", region),
        ("cluster events --region EU,us", region),
        ("cluster outage --region EU --from 10m --until 5m", region),
        ("silence create s --region EU,us --for 1h --yes", region),
        ("policy create p --region EU,us --group g --role repoReader --yes", region),
        ("cluster list --tier te", r#"the tier "te"; the closest is "test""#),
    ] {
        let ran = admin.run(command);
        assert!(ran.code == 0 && ran.err.contains(warning), "{command}: {ran:?}");
    }
    admin.fails("incident list --cluster A", 1, r#"registered as "A"; the closest ID is "a""#);
    for command in ["cluster events", "cluster list", "audit list"] {
        admin.fails(
            &format!("{command} --cluster typo"),
            1,
            r#"no cluster is registered as "typo""#,
        );
    }
    // This report fails anyway, because the clusters have no agents.
    assert!(admin.run("access list --region EU,us").err.contains(region));
    for command in ["cluster list --region eu,us --label team=hr", "incident list --cluster a,b"] {
        assert_eq!(admin.run(command).err, "", "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_use_of_a_region_in_another_case_causes_a_warning() {
    let admin = fleet_in_two_regions().await;
    let warning = "region EU differs from eu only in case";
    assert!(!admin.run("doctor").out.contains(warning));
    for command in [
        "cluster enrollment-token create --region EU",
        "cluster update a --region EU --dry-run -o json",
        "cluster update a --region EU",
        "cluster update c --region EU",
    ] {
        assert!(admin.run(command).err.contains(warning), "{command}");
    }
    assert_eq!(admin.run("doctor").out.matches(warning).count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_says_that_its_tier_is_no_filter() {
    let admin = fleet_in_two_regions().await;
    let doubt = "use --selector tier=dev";
    assert!(
        admin
            .run("cluster update -l team=data --tier dev --interval 2h --dry-run")
            .err
            .contains(doubt)
    );
    for command in ["-l team=data --tier dev", "b --tier dev --interval 2h"] {
        assert!(!admin.run(&format!("cluster update {command} --dry-run")).err.contains(doubt));
    }
}
