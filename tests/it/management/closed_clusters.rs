//! Users have only the roles that somebody grants, and no new issuer ends their logins.

use super::administrator::{Administrator, enroll};
use crate::support::test_pachd::TestPachd;
use crate::support::{ports, wait};

const EVERYBODY: &str = "allClusterUsers";

#[tokio::test(flavor = "multi_thread")]
async fn an_enrollment_closes_the_cluster_and_prints_the_policies_that_open_it() {
    let admin = Administrator::start().await;
    let plan = admin.ok(&format!("{} --dry-run", enroll("a", &TestPachd::start(11).await)));
    let (pachd, _agent) = admin.manage("a", 11, "").await;
    assert_eq!(pachd.roles("", EVERYBODY), [""; 0]);

    for command in plan.lines().filter_map(|line| line.strip_prefix("  muster policy create")) {
        admin.ok(&format!("policy create{command} --yes"));
    }
    wait::until("the open cluster", || {
        let roles = [pachd.roles("", EVERYBODY), pachd.roles("default", EVERYBODY)];
        (roles == [["projectCreator"], ["projectWriter"]]).then_some(())
    });
    admin.fails("cluster close --all --yes", 7, "the policy a-projectcreator gives all users");
    admin.fails("cluster close a typo --yes", 1, "typo");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_closes_clusters_that_have_the_default_roles() {
    let admin = Administrator::start().await;
    let (pachd, agent) = admin.manage("a", 11, "").await;
    pachd.set_roles("", EVERYBODY, &["projectCreator"]);
    pachd.set_roles("default", EVERYBODY, &["projectViewer", "projectWriter"]);

    assert!(admin.ok("cluster close a --dry-run").contains("projectWriter on project default"));
    admin.fails("cluster close a", 2, "--yes");
    admin.ok("cluster close --all --yes");
    wait::until("the closed cluster", || {
        let is_closed = pachd.roles("", EVERYBODY).is_empty();
        (is_closed && pachd.roles("default", EVERYBODY) == ["projectViewer"]).then_some(())
    });
    assert_eq!(admin.ok("policy list -o name"), "");

    drop(agent);
    admin.ok("license add-cluster --id b --address grpc://b.example:30650");
    admin.fails("cluster close b --yes", 7, "it has no agent");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_issuer_at_which_muster_does_not_answer_needs_force() {
    let admin = Administrator::start().await;
    let (_pachd, _agent) = admin.manage("a", 11, "").await;
    let other_name = format!("http://localhost:{}/dex", admin.replicas.replica(0).identity);
    admin.write("works.yaml", &format!("issuer: {other_name}"));
    admin.write("dead.yaml", &format!("issuer: http://127.0.0.1:{}", ports::free()));

    admin.fails("idp set-config --config dead.yaml", 1, "Muster does not answer at");
    admin.ok("idp set-config --config works.yaml");
    admin.ok("idp set-config --config dead.yaml --force");
}
