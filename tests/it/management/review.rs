//! `muster access list --all`: what the clusters really have, and what the report lacks.

use super::administrator::Administrator;
use crate::support::pachd_state::Binding;
use crate::support::wait;

const CSV: &str = "access list --all --refresh -o csv";

/// The lines of a principal, without the times.
fn lines_of(csv: &str, principal: &str) -> Vec<String> {
    let own = csv.lines().filter(|line| line.starts_with(&format!("{principal},")));
    let without_time = |cell| if str::ends_with(cell, 'Z') { "TIME" } else { cell };
    own.map(|line| line.split(',').map(without_time).collect::<Vec<_>>().join(",")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_that_were_given_by_hand_appear_and_disappear() {
    let admin = Administrator::start().await;
    let (pachd, _agent) = admin.manage("a", 11, "--tier production").await;
    admin.ok("policy create admins --all --principal group:ops --role clusterAdmin --yes");
    admin.wait_json("cluster describe a", "/management/policies_applied", true);
    // pachd now lists Bob in the group ops, too.
    pachd.sign_in("bob@x.example", &["all"]);
    pachd.sign_in("ann@x.example", &["all", "ops"]);
    pachd.state().bindings.insert("default/images".to_owned(), Binding::new());
    pachd.set_roles("default/images", "user:ann@x.example", &["repoOwner"]);
    pachd.set_roles("", "group:=nobody", &["clusterAdmin"]);
    let token = pachd.state().issue_token("robot:ci");
    admin.ok("access list --all --refresh");

    let lock = admin.run("user lock ANN@x.example");
    let command = "muster user release ann@x.example";
    assert!(
        lock.out.contains("repoOwner on repo default/images in a") && lock.out.contains(command),
        "{lock:?}"
    );
    let csv = admin.ok(CSV);
    assert_eq!(
        lines_of(&csv, "user:ann@x.example"),
        ["user:ann@x.example,repoOwner,a,repo default/images,,person,,,TIME,,locked-user,,,,,",]
    );
    assert_eq!(lines_of(&csv, "robot:ci"), ["robot:ci,,a,,,,,,,never,token-without-expiry,,,,,"]);
    assert_eq!(lines_of(&csv, "user:bob@x.example"), ["user:bob@x.example,,a,,,,,,,,,,,,,"]);
    assert!(!csv.contains(&token));
    pachd.sign_in("cy@x.example", &["ops"]);
    pachd.sign_in("di@x.example", &["=nobody"]);
    assert!(admin.ok(CSV).contains("user:cy@x.example,clusterAdmin"));
    let table = admin.ok("access list --all");
    assert!(
        table.contains("group:ops") && !table.contains("cy@") && table.contains("di@"),
        "{table}"
    );
    assert!(admin.ok("access list cy@x.example").contains("group:ops"));
    pachd.sign_in("di@x.example", &[]);
    admin.ok(CSV);
    assert!(admin.ok("access list ann@x.example").contains("repo default/images"));

    let findings = admin.json("access list --all --findings --role CLUSTERADMIN --tier production");
    let principals = findings["rows"].as_array().unwrap().iter().map(|row| &row["principal"]);
    assert_eq!(principals.collect::<Vec<_>>(), ["group:=nobody"]);
    admin.fails("access list --all --role clusterAdmn", 2, "clusterAdmin");
    admin.fails("access list --all --cluster a,b", 1, "no cluster b");

    pachd.set_roles("default/images", "user:ann@x.example", &[]);
    pachd.state().tokens.remove(&token);
    let csv = admin.ok(CSV);
    assert!(!csv.contains("images") && !csv.contains("robot:ci"), "{csv}");
}

#[tokio::test(flavor = "multi_thread")]
async fn muster_itself_is_in_a_review_without_managed_clusters_but_in_no_plan() {
    let admin = Administrator::start().await;
    admin.ok("license add-cluster --id plain --address grpc://plain.example:30650");
    admin.ok("auth set enterprise clusterAdmin user:ann@x.example");
    assert!(admin.ok("access list --managed").contains("user:ann@x.example"));

    let plan = admin.ok("receiver create webhook all https://hooks.example --dry-run");
    assert!(plan.contains("plain") && !plan.contains("localhost"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_auditor_reads_the_report_and_learns_what_it_lacks() {
    let admin = Administrator::with_flags(&["--heartbeat-grace=4s"]).await;
    let (pachd, mut agent) = admin.manage("a", 12, "").await;
    admin.ok("license add-cluster --id plain --address grpc://plain.example:30650");
    for number in 0..12_000 {
        pachd.set_roles("default", &format!("user:{number}@x.example"), &["repoReader"]);
    }

    admin.with_roles("fleetViewer", || admin.fails("access list --all", 1, "accessViewer"));
    admin.with_roles("accessViewer", || {
        let report = admin.run(CSV);
        assert_eq!(report.code, 7);
        assert!(report.out.contains(",,plain,,,,,,,,incomplete (unmanaged): it has no agent"));
        assert_eq!(report.out.matches(",repoReader,").count(), 12_000, "{}", report.err);

        for allowed in ["access list --all --managed", "user list", "directory list", "audit list"]
        {
            admin.ok(allowed);
        }
        admin.fails("user lock ann@x.example", 1, "not authorized");
    });

    for number in 12_000..40_000 {
        pachd.set_roles("default", &format!("user:{number}@x.example"), &["repoReader"]);
    }
    let gap = "access list --all --cluster a --role debugger";
    assert_eq!(admin.json(&format!("{gap} --refresh"))["gaps"][0]["kind"], "partial");
    agent.kill();
    wait::until("a stale report", || {
        admin.run(gap).err.find("a (stale): its agent does not report")
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_review_has_the_roles_at_muster_and_the_ends_of_roles() {
    const END: &str = "2098-06-15T12:00:00Z";
    let admin = Administrator::start().await;
    let _managed = admin.manage("a", 11, "").await;
    admin.ok("auth set enterprise clusterAdmin robot:deploy");
    admin.ok("auth get-robot-token deploy --enterprise");
    admin.ok(&format!(
        "policy create p --all --principal user:c@x.example --role debugger --until {END} --yes"
    ));
    admin.wait_json("cluster describe a", "/management/policies_applied", true);

    let csv = admin.ok(CSV);
    assert_eq!(
        lines_of(&csv, "robot:deploy"),
        ["robot:deploy,clusterAdmin,(muster),cluster,,person,,,,never,token-without-expiry,,,,,"]
    );
    assert!(
        csv.contains(&format!("user:c@x.example,debugger,a,cluster,,policy,p,,,,,{END},")),
        "{csv}"
    );
    for command in ["user describe", "access list"] {
        let text = admin.ok(&format!("{command} c@x.example"));
        assert!(text.contains("knows no login") && text.matches(END).count() == 2, "{text}");
    }
    admin.fails("user describe typo@x.example", 1, "knows no login");
}

#[tokio::test(flavor = "multi_thread")]
async fn following_a_directory_signs_out_users_without_an_account() {
    let admin = Administrator::start().await;
    let (pachd, _agent) = admin.manage("a", 11, "").await;
    let user = pachd.sign_in("ann@x.example", &[]);
    let robot = pachd.state().issue_token("robot:ci");
    admin.ok(CSV);

    let config = format!(
        "{{issuer: 'http://127.0.0.1:1', clientID: c, clientSecret: s, scimToken: {}}}",
        "t".repeat(32)
    );
    admin.write(
        "connector",
        &format!("{{id: company, name: Company, type: oidc, config: {config}}}"),
    );
    let preview = admin.run("connector check --config connector");
    assert!(preview.out.contains("ann@x.example"), "{preview:?}");
    assert!(pachd.state().tokens.contains_key(&user));

    admin.ok("idp create-connector --config connector");
    wait::until("the sign-out", || (!pachd.state().tokens.contains_key(&user)).then_some(()));
    assert!(pachd.state().tokens.contains_key(&robot));
    assert!(admin.ok("audit list").contains("1 without an account: user:ann@x.example"));
    assert!(!admin.ok("user list-locks").contains("user:"));
}

#[tokio::test(flavor = "multi_thread")]
async fn robot_user_is_announced_and_a_second_token_of_the_agent_is_a_finding() {
    let admin = Administrator::start().await;
    let (pachd, _agent) = admin.manage("a", 11, "").await;
    let plan = admin.run("policy create ci --all --principal group:ci --role robotUser --dry-run");
    assert!(format!("{}{}", plan.out, plan.err).contains("equals clusterAdmin"), "{plan:?}");

    assert!(!admin.ok(CSV).contains("second-agent-token"));
    pachd.state().issue_token(muster_agent::ROBOT);
    assert!(admin.ok(CSV).contains("second-agent-token"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_finding_of_a_robot_names_the_roles_of_its_groups() {
    let admin = Administrator::start().await;
    let (pachd, _agent) = admin.manage("a", 11, "").await;
    pachd.set_roles("default", "group:ci", &["repoWriter"]);
    pachd.sign_in("ann@x.example", &["ci"]);
    pachd.state().members.insert("robot:ci".to_owned(), ["group:ci".to_owned()].into());
    pachd.state().issue_token("robot:ci");

    let csv = admin.ok(&format!("{CSV} --findings"));
    assert_eq!(
        lines_of(&csv, "robot:ci"),
        [
            "robot:ci,repoWriter,a,project default,group:ci,person,,,,never,token-without-expiry,,,,,"
        ]
    );
    assert!(!csv.contains("ann@"), "{csv}");
}
