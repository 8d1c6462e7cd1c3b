//! The past of the access review, and the changes of roles in the audit log.

use serde_json::Value;

use super::administrator::Administrator;
use crate::support::wait;

#[tokio::test(flavor = "multi_thread")]
async fn a_direct_grant_and_its_removal_appear_with_their_times() {
    let admin = Administrator::start().await;
    let (pachd, _agent) = admin.manage("a", 11, "").await;
    pachd.create_project("salaries");
    pachd.sign_in("joan@x.example", &["hr"]);
    admin.ok("policy create hr --all --project salaries --group hr --role repoReader --yes");
    wait::until("the policy", || {
        (pachd.roles("salaries", "group:hr") == ["repoReader"]).then_some(())
    });
    for roles in [&["repoWriter"][..], &[]] {
        pachd.set_roles("salaries", "user:alan@x.example", roles);
        let history = admin.run("access list --project salaries --since 1d --refresh -o csv");
        assert!(history.out.contains("alan"), "{history:?}");
        let table = admin.run("access list --project salaries --since 1d --members").out;
        assert!(table.contains("On project salaries in a:\n"), "{table}");
        assert!(table.lines().all(|line| line.len() <= 140), "{table}");
    }
    assert!(!admin.ok("access list --project salaries").contains("alan"));

    let row_of = |name: &str| -> Option<Value> {
        let answer = admin.run("access list --project salaries --since 1d -o json");
        assert!(answer.code == 7 && answer.err.contains("its history begins"), "{answer:?}");
        let answer: Value = serde_json::from_str(&answer.out).unwrap();
        answer["rows"].as_array().unwrap().iter().rfind(|it| it["principal"] == name).cloned()
    };
    let alan = row_of("user:alan@x.example").unwrap();
    assert!(alan["held_from"].as_str().unwrap() < alan["held_until"].as_str().unwrap(), "{alan}");
    let joan = wait::until_ok("the policy's author", async || {
        let row = row_of("user:joan@x.example");
        row.clone().filter(|it| it["policy"] == "hr").ok_or(format!("{row:?}"))
    })
    .await;
    assert_eq!([&joan["through"], &joan["granted_by"]], ["group:hr", "pach:root"]);

    admin.ok("cluster delete a --yes");
    let then =
        format!("access list --cluster a --members --at {}", alan["held_from"].as_str().unwrap());
    assert!(admin.run(&then).out.contains("user:alan@x.example"));
    admin.fails("access list --project salary", 7, "no cluster reports the project salary");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_has_both_ends_of_a_role_and_the_target_of_a_refusal() {
    let admin = Administrator::start().await;
    admin.ok(
        "policy create p --all --user alan@x.example --user joan@x.example --role repoWriter --yes",
    );
    admin.ok("policy update p --remove-principal user:alan@x.example --yes");
    let records = admin.ok("audit list --resource alan@x.example");
    assert!(
        records.contains("gave repoWriter to user:alan@x.example, user:joan@x.example in all"),
        "{records}"
    );
    assert!(
        records.contains("took repoWriter from user:alan@x.example in all clusters (policy p)"),
        "{records}"
    );

    admin.run("auth set enterprise none robot:nobody");
    assert!(admin.ok("audit list --resource robot:nobody").contains("changed nothing"));

    admin
        .with_roles("fleetViewer", || admin.fails("user lock joan@x.example", 1, "not authorized"));
    assert_eq!(admin.json("audit list --rpc LockUser")["records"][0]["resource"], "joan@x.example");
    admin.write("export.jsonl", &admin.ok("audit export"));
    admin.ok("audit verify --file export.jsonl");
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_tells_a_restore_from_tampering() {
    let mut admin = Administrator::start().await;
    admin.ok("snapshot save early.snap");
    admin.ok("auth get-robot-token lost");
    let last = &admin.json("audit verify")["last"];
    let expect =
        format!("audit verify --expect {}:{}", last["sequence"], last["hash"].as_str().unwrap());
    let archive = admin.ok("audit export");

    admin.restore("early.snap");
    admin.ok("restore confirm --yes");
    admin.fails(&expect, 7, "the log was restored");
    admin.fails(&format!("audit verify --expect 1:{}", "00".repeat(32)), 71, "modified");

    let newest = admin.ok("audit export");
    admin.write("archive.jsonl", &(archive + newest.lines().last().unwrap()));
    admin.fails("audit verify --file archive.jsonl", 7, "across a restore");
}
