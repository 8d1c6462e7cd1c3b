//! After a restore, plans start from the policies that agents enforce, not from the restored ones.

use muster_proto::v1::RemovePolicyRequest;
use muster_proto::v1::management_client::ManagementClient;

use super::administrator::Administrator;
use crate::support::auth::{ROOT_TOKEN, with_token};
use crate::support::terminal::{OUTDATED, at_terminal};
use crate::support::test_pachd::TestPachd;
use crate::support::wait;

const REPLACED: &str = "replace any that a restore has lost";

fn set(name: &str, team: &str) -> String {
    format!("policy create {name} -l team={team} --principal group:{name} --role clusterAdmin")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_removed_role_returns_without_being_shown() {
    let mut admin = Administrator::start().await;
    let (pachd, mut agent) = admin.manage("a", 12, "--label team=hr").await;
    let has_role = |name: &str| !pachd.roles("", &format!("group:{name}")).is_empty();
    admin.ok(&format!("{} --yes", set("old", "hr")));
    admin.wait_json("cluster describe a", "/management/policies_applied", true);
    admin.ok("snapshot save saved.snap");
    admin.ok("policy delete old --yes");
    admin.ok(&format!("{} --yes", set("new", "hr")));
    admin.wait_json("cluster describe a", "/management/policies_applied", true);
    agent.kill();
    admin.restore("saved.snap");

    let unrelated = set("other", "none");
    assert!(admin.ok(&format!("{unrelated} --dry-run")).contains(REPLACED), "before any report");
    agent.launch();
    admin.wait_json("cluster describe a", "/management/has_newer_state", true);
    for command in [&unrelated, "restore confirm"] {
        let shown = at_terminal(&admin.cli, command, || "n");
        for line in [
            "Policy old grants clusterAdmin to group:old in 1 cluster: a",
            "A policy lost in a restore no longer grants clusterAdmin to group:new in 1 cluster: a",
            REPLACED,
        ] {
            assert!(shown.contains(line), "{shown}");
        }
    }
    admin.fails("cluster label a team-", 0, "changes no roles in 1 cluster: a");
    admin.with_roles("fleetViewer", || {
        admin.fails("restore confirm --dry-run", 0, "no effects are shown");
    });
    let shown = at_terminal(&admin.cli, "restore confirm", || {
        admin.ok("cluster label a team=hr");
        "y"
    });
    assert!(shown.contains(OUTDATED), "{shown}");

    // The deletion comes last. Too many other steps precede it for the agent to miss them all.
    let policy = |name: u8| {
        format!("p{name}: {{selector: team=hr, principals: ['group:last'], roles: [repoReader]}}")
    };
    let policies: Vec<_> = (0..80).map(policy).collect();
    admin.write("all.yaml", &format!("policies: {{{}}}", policies.join(", ")));
    std::thread::scope(|scope| {
        let cli = &admin.cli;
        scope.spawn(|| cli.ok(&["apply", "-f", "all.yaml", "--prune", "--yes"]));
        wait::until("the final roles", || {
            let is_done = has_role("last") && !has_role("new");
            assert!(!has_role("old"));
            is_done.then_some(())
        });
    });
    admin.wait_json("cluster describe a", "/management/has_newer_state", false);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_apply_is_finished_also_for_agents_that_the_backup_does_not_know() {
    let (mut admin, pachd) = (Administrator::start().await, TestPachd::start(12).await);
    admin.ok(&format!("cluster create a --cluster {} --label team=hr --yes", pachd.address));
    admin.ok(&format!("{} --yes", set("old", "hr")));
    admin.ok("snapshot save saved.snap");
    admin.restore("saved.snap");
    assert!(admin.ok(&format!("{} --dry-run", set("other", "none"))).contains(REPLACED));
    let plan = admin.ok("cluster label a team- --dry-run");
    assert!(plan.contains("withdraws") && plan.contains("changes no roles"), "{plan}");

    admin.write("none.yaml", "policies: {}");
    assert!(admin.ok("apply -f none.yaml").contains("No changes"));
    let apply = "apply -f none.yaml --prune --yes";
    assert!(
        admin.ok(&format!("{apply} --dry-run")).starts_with("- policy old\n~ restored policies")
    );
    let first_step =
        RemovePolicyRequest { name: "old".to_owned(), dry_run: false, keep_newer: true };
    let mut client = ManagementClient::new(admin.replicas.client(0).channel);
    client.remove_policy(with_token(first_step, ROOT_TOKEN)).await.unwrap();
    let repeated = admin.ok(apply);
    assert!(
        repeated.starts_with("~ restored policies") && repeated.contains(REPLACED),
        "{repeated}"
    );
    assert!(admin.ok(apply).contains("No changes"));
}
