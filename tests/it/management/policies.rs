//! `muster policy` and `muster access list`, with agents.

use expect_test::expect;
use serde_json::json;

use super::administrator::Administrator;
use crate::support::test_pachd::TestPachd;
use crate::support::wait;

const DATA: &str = "group:data";
const SET: &str = "policy create readers --principal group:data";

fn wait_roles(pachd: &TestPachd, project: &str, roles: &[&str]) {
    wait::until(&format!("the roles {roles:?}"), || {
        (pachd.roles(project, DATA) == roles).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::too_many_lines, reason = "most lines are one transcript")]
async fn policies_give_roles_in_the_clusters_of_their_plan() {
    let admin = Administrator::start().await;
    let (a, _agent) = admin.manage("a", 11, "--label team=data").await;
    let (b, _agent) = admin.manage("b", 12, "--label team=web").await;
    admin.ok("license add-cluster --id plain --address grpc://plain.example:30650");
    admin.ok("cluster label plain team=data");
    assert_eq!(admin.listed("--managed"), ["a", "b"]);
    assert_eq!(admin.listed("--managed=false"), ["plain"]);
    rejected_changes(&admin);

    a.set_roles("", DATA, &["debugger"]);
    let mut transcript = admin.transcript();
    let first = format!("{SET} -l team=data --role repoReader,debugger");
    transcript.run(&format!("{first} --dry-run")).run("policy list");
    transcript.run(&format!("{first} --yes")).run(&first);
    wait_roles(&a, "", &["debugger", "repoReader"]);
    admin.wait_json("policy describe readers", "/pending/total", 0);
    assert!(b.roles("", DATA).is_empty());
    transcript.run("policy list").run("access list group:data");
    transcript.run("access list group:data --cluster b").run("access list ann@x.example");

    // The role that was there before stays.
    transcript.run(&format!("{SET} -l team=web --role projectViewer --project lab --yes"));
    wait_roles(&a, "", &["debugger"]);
    admin.wait_json("cluster describe b", "/management/drift/0/kind", "missing-project");
    assert!(admin.ok("cluster describe b").contains("missing-project  readers  lab"));
    assert!(admin.run("status").out.contains("policies have drift"));
    b.create_project("lab");
    wait_roles(&b, "lab", &["projectViewer"]);
    admin.wait_json("cluster describe b", "/management/drift", json!([]));
    b.set_roles("lab", DATA, &[]);
    admin.wait_json("cluster describe b", "/management/drift/0/kind", "repaired");
    assert_eq!(b.roles("lab", DATA), ["projectViewer"]);

    transcript.run("policy delete readers --yes").run("restore confirm --yes");
    wait_roles(&b, "lab", &[]);
    expect![[r#"
        $ policy create readers --principal group:data -l team=data --role repoReader,debugger --dry-run
        plan: create the policy readers
        selector:    team=data
        principals:  group:data
        roles:       debugger, repoReader
        on:          cluster
        ends:        never
        description: -
        grants in:   2 clusters: a, plain (1 not managed)
        * Policy readers grants debugger, repoReader to group:data in 2 clusters: a, plain (1 not managed, where it has no effect)
        * Warning: group:data is unknown: no member has signed in yet
        2| server: SERVER (context test)
        $ policy list
        no policies
        $ policy create readers --principal group:data -l team=data --role repoReader,debugger --yes
        plan: create the policy readers
        selector:    team=data
        principals:  group:data
        roles:       debugger, repoReader
        on:          cluster
        ends:        never
        description: -
        grants in:   2 clusters: a, plain (1 not managed)
        * Policy readers grants debugger, repoReader to group:data in 2 clusters: a, plain (1 not managed, where it has no effect)
        * Warning: group:data is unknown: no member has signed in yet
        policy readers is set, but has no effect in 1 of its 2 clusters, until an agent manages them
          try: muster cluster list --managed=false
        2| server: SERVER (context test)
        $ policy create readers --principal group:data -l team=data --role repoReader,debugger
        policy readers is unchanged
        2| server: SERVER (context test)
        $ policy list
        NAME     SELECTOR   PRINCIPALS  ROLES                 ON       CLUSTERS  UNMANAGED  PENDING  DRIFT  ENDS   IN FILES
        readers  team=data  group:data  debugger, repoReader  cluster  2         1          0        0      never  no
        $ access list group:data
        principal: group:data

        ROLES                 ON       POLICY   THROUGH     IN                                    ENDS
        debugger, repoReader  cluster  readers  group:data  2 clusters: a, plain (1 not managed)  never

        REPORTED ROLE  ON       CLUSTER  BOUND TO    GIVEN BY
        debugger       cluster  a        group:data  a direct grant, also policy readers
        repoReader     cluster  a        group:data  policy readers
        The oldest of the clusters' reports was read AGE
        the report is incomplete for 1 of 3 cluster(s): muster access list shows the affected clusters
        $ access list group:data --cluster b
        principal: group:data

        no policy grants a role

        no cluster reports a role
        The oldest of the clusters' reports was read AGE
        $ access list ann@x.example
        principal: user:ann@x.example
        groups:    not known, so policies for the user's groups are not listed

        no policy grants a role

        REPORTED ROLE   ON       CLUSTER   BOUND TO         GIVEN BY
        projectCreator  cluster  (muster)  allClusterUsers  a direct grant
        The oldest of the clusters' reports was read AGE
        the report is incomplete for 1 of 3 cluster(s): muster access list shows the affected clusters
        2| warning: Muster knows nobody named "ann@x.example", so this answer may lack the roles of whom you mean
        $ policy create readers --principal group:data -l team=web --role projectViewer --project lab --yes
        plan: change the policy readers
        selector:    team=data -> team=web
        principals:  group:data
        roles:       debugger, repoReader -> projectViewer
        on:          cluster -> project lab
        ends:        never
        description: -
        grants in:   1 cluster: b
        ends in:     2 clusters: a, plain (1 not managed)
        * Policy readers grants projectViewer on project lab to group:data in 1 cluster: b
        * Policy readers withdraws debugger, repoReader from group:data in 1 cluster: plain (1 not managed, where it has no effect)
        * Policy readers withdraws repoReader from group:data in 1 cluster: a
        * group:data keeps debugger, which was granted manually (to revoke it, first set policy readers with --take-over), in 1 cluster: a
        policy readers is set
        2| server: SERVER (context test)
        2| warning: this replaces the policy readers, which loses: debugger, repoReader. To keep these, use muster policy update
        $ policy delete readers --yes
        plan: remove the policy readers
        selector:    team=web
        principals:  group:data
        roles:       projectViewer
        on:          project lab
        ends:        never
        description: -
        ends in:     1 cluster: b
        * Policy readers withdraws projectViewer on project lab from group:data in 1 cluster: b
        policy readers is removed
        2| server: SERVER (context test)
        $ restore confirm --yes
        nothing to confirm
        2| server: SERVER (context test)
    "#]].assert_eq(&transcript.text);
}

fn rejected_changes(admin: &Administrator) {
    for (flags, text) in [
        ("--all --role repoReader", "confirmation required"),
        ("--role repoReader --yes", "--selector"),
        ("--selector= --role repoReader --yes", "--selector"),
        ("-l team=( --role repoReader --yes", "selector"),
        ("--all --role reader --yes", "reader"),
        ("--all --role repoReader --principal pach:root --yes", "principal"),
    ] {
        admin.fails(&format!("{SET} {flags}"), 2, text);
    }
    admin.fails("policy delete readers --yes", 1, "there is no policy");
    admin.fails("policy describe readers", 1, "there is no policy");
    admin.with_roles("licenseAdmin", || {
        admin.fails(&format!("{SET} --all --role repoReader --yes"), 1, "not authorized");
        assert_eq!(admin.ok("policy list"), "no policies\n");
    });
}
