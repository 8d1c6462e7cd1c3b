//! The server plans and writes the files of `muster apply` as a whole.

use std::time::Instant;

use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{
    ApplyConfigurationRequest, Configuration, ConfigurationSection, PlanConfigurationRequest,
};
use muster_state::limits;
use serde_json::{Value, json};
use tonic::Code;

use super::administrator::Administrator;
use crate::api::json_client::Server;
use crate::support::auth::{ROOT_TOKEN, activate_auth, root_cli, with_token};
use crate::support::cli::Cli;
use crate::support::process::Process;
use crate::support::provider::{MOCK_EMAIL, authorization_query, sign_in};
use crate::support::replicas::{Replicas, muster};
use crate::support::test_pachd::TestPachd;

fn policies(prefix: &str, count: usize) -> Value {
    let policy = json!({"all": true, "principals": ["group:g"], "roles": ["repoReader"]});
    (0..count).map(|number| (format!("{prefix}-{number}"), policy.clone())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_policies_are_renamed_in_one_entry_with_a_record_for_each_step() {
    let admin = Administrator::start().await;
    for prefix in ["old", "new"] {
        let files = json!({"policies": policies(prefix, limits::POLICIES_MAX)});
        admin.write("all.json", &files.to_string());
        admin.ok("apply -f all.json --prune --yes");
    }
    assert!(admin.ok("diff -f all.json --prune").contains("No changes"));

    let records = admin.json("audit list --limit 0 --rpc RemovePolicy")["records"].clone();
    let records = records.as_array().unwrap();
    assert_eq!(records.len(), limits::POLICIES_MAX);
    assert!(records.iter().all(|it| it["time"] == records[0]["time"]), "{records:?}");
    admin.ok("audit verify");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_applies_only_the_plan_that_a_preview_has_shown() {
    let admin = Administrator::start().await;
    let write = |url: &str| {
        admin.write("url", url);
        let receivers = json!({"ops": {"kind": "slack", "urls": [{"file": "url"}]}});
        admin.write(
            "all.json",
            &json!({"policies": policies("p", 1), "receivers": receivers}).to_string(),
        );
    };
    write("https://chat.example/first");
    admin.ok("apply -f all.json --yes");
    admin.ok("policy delete p-0 --yes");
    write("https://chat.example/second");

    let mut id = String::new();
    admin.with_roles("accessViewer", || {
        id = admin.json("diff -f all.json --prune")["id"].as_str().unwrap().to_owned();
    });
    admin.ok("policy create unseen --all --group ops --role debugger --yes");
    let apply = format!("apply -f all.json --prune --plan {id}");
    admin.fails(&apply, 1, "not the plan that was reviewed");
    assert!(!admin.ok("export policies").contains("p-0"));

    admin.ok("policy delete unseen --yes");
    admin.ok(&apply);
    assert!(admin.ok("policy describe p-0").contains("yes, so muster apply"));
}

#[tokio::test(flavor = "multi_thread")]
async fn unrelated_pipelines_do_not_abort_each_other() {
    let admin = Administrator::start().await;
    std::thread::scope(|scope| {
        for number in 0..6 {
            let admin = &admin;
            scope.spawn(move || {
                let files = json!({"policies": policies(&format!("team{number}"), 3)});
                admin.write(&format!("{number}.json"), &files.to_string());
                admin.ok(&format!("apply -f {number}.json --yes"));
            });
        }
    });
    assert_eq!(admin.json("export policies")["policies"].as_object().unwrap().len(), 18);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_confirmed_plan_is_applied() {
    let admin = Administrator::start().await;
    let section =
        ConfigurationSection { name: "policies".into(), json: policies("p", 1).to_string() };
    let configuration =
        Some(Configuration { sections: vec![section], prune: true, ..Configuration::default() });
    let mut client = ManagementClient::new(admin.replicas.client(0).channel);
    let request = PlanConfigurationRequest { configuration: configuration.clone(), preview: false };
    let plan = client.plan_configuration(with_token(request, ROOT_TOKEN)).await.unwrap();

    admin.ok("policy create unseen --all --group ops --role debugger --yes");
    let digest = plan.into_inner().digest;
    let request = ApplyConfigurationRequest { configuration: configuration.clone(), digest };
    let refused = client.apply_configuration(with_token(request, ROOT_TOKEN)).await.unwrap_err();
    assert_eq!(refused.code(), Code::Aborted);
    let stored = admin.ok("export policies");
    assert!(stored.contains("unseen") && !stored.contains("p-0"), "{stored}");

    // A repeated request succeeds, although its plan is no longer the present one.
    let request = PlanConfigurationRequest { configuration: configuration.clone(), preview: false };
    let plan = client.plan_configuration(with_token(request, ROOT_TOKEN)).await.unwrap();
    let request = ApplyConfigurationRequest { configuration, digest: plan.into_inner().digest };
    for _ in 0..2 {
        let mut request = with_token(request.clone(), ROOT_TOKEN);
        request.metadata_mut().insert("muster-request-id", "once".parse().unwrap());
        client.apply_configuration(request).await.unwrap();
    }
    assert!(!admin.ok("export policies").contains("unseen"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_previews_without_secrets_and_learns_nothing_about_them() {
    let admin = Administrator::start().await;
    let files = |url: &str, name: &str| {
        let secret = json!({"file": "secret"});
        let config = json!({"username": "u", "password": secret});
        let files = json!({
            "policies": policies(name, 1),
            "receivers": {name: {"kind": "slack", "urls": [url], "bearer_token": secret}},
            "connectors": {name: {"name": "Mock", "type": "mockPassword", "config": config}},
            "clients": {name: {"name": "App", "secret": secret}},
        });
        admin.write("all.json", &files.to_string());
    };
    admin.write("secret", "right");
    files("https://chat.example/right", "a");
    admin.ok("apply -f all.json --yes");

    admin.with_roles("accessViewer", || {
        let right = admin.run("diff -f all.json");
        assert!(right.code == 0 && right.err.contains("only a preview"), "{right:?}");
        admin.write("secret", "wrong");
        files("https://chat.example/wrong", "a");
        let wrong = admin.run("diff -f all.json");
        assert_eq!((wrong.out, wrong.err), (right.out, right.err));

        std::fs::remove_file(admin.cli.home().join("secret")).unwrap();
        files("https://chat.example/right", "b");
        let new = admin.run("diff -f all.json");
        assert!(new.code == 1 && new.out.contains("Plan: 4 to create"), "{new:?}");
        admin.fails("apply -f all.json --yes", 1, "not authorized");
    });
    admin.with_roles("fleetViewer", || admin.fails("diff -f all.json", 2, "not authorized"));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_and_commands_keep_to_their_own_entries() {
    let admin = Administrator::start().await;
    admin.ok("silence create upgrade -l team=hr --at 2097-01-01 --for 1h --yes");
    admin.write("all.yaml", "maintenance: {upgrade: {selector: team=lab, end: 2098-01-01}}");
    admin.fails("apply -f all.yaml --yes", 7, "was created outside the files");
    assert!(admin.ok("export maintenance").contains("team=hr"));

    admin.write("all.json", &json!({"policies": policies("p", 1)}).to_string());
    admin.ok("apply -f all.json --yes");
    let plan = admin.ok("policy update p-0 --description edited --dry-run");
    assert!(plan.contains("the next muster apply restores it"), "{plan}");

    let files = json!({
        "receivers": {"ops": {"kind": "slack", "urls": ["https://chat.example/ops"]}},
        "role_bindings": {"group:ops": ["fleetViewer"]},
        "clusters": {"a": {"tier": "test"}},
        "clients": {"app": {"name": "App", "public": true}},
    });
    admin.ok("license add-cluster --id a --address grpc://a.example:30650");
    admin.ok("auth set enterprise fleetViewer group:ops");
    admin.write("all.json", &files.to_string());
    admin.ok("apply -f all.json --yes");
    assert_eq!(admin.json("cluster describe a")["declared"], true);
    assert_eq!(admin.json("receiver list")["receivers"][0]["declared"], true);
    assert_eq!(admin.json("silence list")["silences"][0]["declared"], false);
    admin.fails("auth get enterprise", 0, "in files: group:ops\n");
    admin.fails("idp list-client", 0, "in files: app\n");
    assert!(!admin.run("connector list").err.contains("in files"));
    for (command, entry) in [
        ("receiver pause ops", "receiver ops"),
        ("receiver delete ops --yes", "receiver ops"),
        ("auth set enterprise none group:ops", "role binding group:ops"),
        ("cluster update a --tier production --yes", "cluster a"),
        ("idp delete-client app --yes", "client app"),
    ] {
        admin.fails(command, 0, &format!("a file declares the {entry}, so"));
    }

    for selector in ["''", "' '", "','", ""] {
        let grant = "principals: ['group:interns'], roles: [clusterAdmin]";
        admin.write("all.yaml", &format!("policies:\n  p-0: {{{grant}, selector: {selector} }}"));
        admin.fails("apply -f all.yaml --yes", 2, "all: true");
    }
    admin.fails("silence create everything --selector= --for 1h", 2, "--all");
}

#[tokio::test(flavor = "multi_thread")]
async fn files_own_what_was_exported_and_applied_unchanged() {
    let admin = Administrator::start().await;
    admin.ok("policy create readers --all --group all --role repoReader --yes");
    admin.with_roles("onCall,licenseAdmin", || {
        admin.ok("silence create nightly -l team=hr --schedule @daily --for 1h --yes");
        admin.ok("silence create deploy -l team=web --for 1h --yes");
    });
    let exported = admin.ok("export policies maintenance");
    admin.write("all.yaml", &exported);

    admin.ok("diff -f all.yaml");
    assert_eq!(admin.json("policy describe readers")["policy"]["declared"], false);
    assert!(admin.ok("apply -f all.yaml").contains("No changes"));
    assert_eq!(admin.json("policy describe readers")["policy"]["declared"], true);
    assert_eq!(admin.ok("export policies maintenance"), exported);
    for (name, is_declared) in [("nightly", true), ("deploy", false)] {
        let silence = admin.ok(&format!("silence describe {name}"));
        assert_eq!(silence.contains("yes, so muster apply"), is_declared, "{silence}");
        assert!(silence.contains("robot:"), "its author has changed: {silence}");
    }

    let records = admin.ok("audit list --resource policy:readers -o json");
    admin.ok("apply -f all.yaml");
    assert_eq!(admin.ok("audit list --resource policy:readers -o json"), records);

    admin.write("all.yaml", &exported.replace("team=hr", "team=lab"));
    admin.ok("apply -f all.yaml --yes");
    assert!(admin.ok("export maintenance").contains("team=lab"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_connector_must_still_admit_an_administrator() {
    let admin = Administrator::start().await;
    let query = authorization_query("app", "openid email groups", &[]);
    assert!(sign_in(&admin.replicas, &query).await.location.contains("code="));
    admin.ok(&format!("auth set enterprise clusterAdmin user:{MOCK_EMAIL}"));

    let mut files = admin.json("export connectors");
    files["connectors"]["test"]["config"]["allowedEmailDomains"] = json!(["kilgore.trot"]);
    admin.write("all.json", &files.to_string());
    admin.fails("apply -f all.json --yes", 2, "no person could administer Muster");
    admin.fails(
        &format!("user lock {MOCK_EMAIL} --dry-run"),
        0,
        "no other person can administer Muster",
    );

    files["connectors"]["test"]["config"]["allowedEmailDomains"] = json!(["kilgore.trout"]);
    admin.write("all.json", &files.to_string());
    admin.ok("apply -f all.json --yes");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_json_api_has_the_guards_and_the_kinds_of_warnings() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "a data key of more than thirty-two bytes").unwrap();
    let server = Server::start(&[&format!("--data-key-file={}", key.path().display())]);
    activate_auth(&server.replicas.client(0)).await;
    let pachd = TestPachd::start(11).await;
    let cli = root_cli(&server.replicas, 0);
    cli.ok_with(&["idp", "set-config"], "issuer: http://127.0.0.1:1/");
    cli.ok(&["cluster", "create", "a", "--cluster", &pachd.address, "--yes"]);
    let policy = json!({"name": "p", "selector": "team=none", "principals": ["group:g"], "roles": ["repoReader"]});
    let steps = json!({"steps": [{"deleteClient": "a"}, {"setPolicy": {"policy": policy}}]});
    let plan = server.ok("muster.v1.Management/Plan", ROOT_TOKEN, &steps.to_string());
    let effects = &plan["effects"];
    assert!(effects["effects"].to_string().contains("EFFECT_KIND_CLIENT_LOGINS_END"), "{plan}");
    let warnings = effects["warningDetails"].as_array().unwrap();
    let found = warnings.iter().find(|it| it["kind"] == "WARNING_KIND_MISSING_CLUSTERS");
    assert_eq!(found.unwrap()["subject"], "policy:p");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_or_client_leaves_the_old_state_or_the_new_one() {
    let mut replicas = Replicas::start(3);
    replicas.client(0).activate(&crate::support::authority::code()).await.unwrap();
    let cli = Cli::connected(&replicas.pachd_address(0));
    let write = |round: u32| {
        let files = json!({"policies": policies(&format!("r{round}"), 100)});
        std::fs::write(cli.home().join("all.json"), files.to_string()).unwrap();
    };
    let apply = ["apply", "-f", "all.json", "--prune", "--yes"];
    write(0);
    let start = Instant::now();
    cli.ok(&apply);
    let duration = start.elapsed();

    for round in 1..=8 {
        write(round);
        let leader = replicas.leader().await;
        let mut command = muster();
        command.env("HOME", cli.home()).current_dir(cli.home()).args(apply);
        let client = Process::spawn("apply", &mut command, &cli.home().join("apply.log"));
        // The moments are spread over the time that an undisturbed command takes.
        tokio::time::sleep(duration * round / 8).await;
        if round % 2 == 0 {
            replicas.kill(leader);
            replicas.launch(leader);
            replicas.wait_ready();
        }
        drop(client);

        let stored: Value =
            serde_json::from_str(&cli.ok(&["export", "policies", "-o=json"])).unwrap();
        let names = stored["policies"].as_object().unwrap().keys();
        let rounds: Vec<_> = names.map(|name| name.split('-').next().unwrap()).collect();
        assert!(rounds.len() == 100 && rounds.iter().all(|it| *it == rounds[0]), "{rounds:?}");
    }
}
