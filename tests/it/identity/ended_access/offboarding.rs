//! What `user release` does to the roles of an address, and to its next owner.

use serde_json::Value;

use super::accounts::{set_user, start};
use super::site::Site;
use crate::management::RunningAgent;
use crate::management::administrator::enroll;
use crate::support::auth::who_am_i;
use crate::support::mock_oidc_provider::MockOidcProvider;
use crate::support::provider::Browser;
use crate::support::test_pachd::TestPachd;
use crate::support::wait;

const ANN: &str = "user:ann@example.com";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

async fn signs_in(site: &Site, provider: &MockOidcProvider, name: &str, email: &str) -> bool {
    set_user(provider, name, email, true);
    site.authorize(&mut Browser::default(), &[]).await.location.contains("code=")
}

/// Ann owns a project in the cluster `lab`, and has roles at Muster and by a policy.
async fn with_roles_of_ann(site: &Site) -> TestPachd {
    let pachd = TestPachd::start(11).await;
    site.admin.ok(&words(&enroll("lab", &pachd)));
    pachd.create_project("salaries");
    pachd.set_roles("salaries", ANN, &["projectOwner"]);
    site.admin.ok(&words("auth set enterprise onCall user:ann@example.com"));
    site.admin.ok(&words("policy create debug --all --user ann@example.com --role debugger --yes"));
    pachd
}

fn start_agent(site: &Site, pachd: &TestPachd) -> RunningAgent {
    RunningAgent::start(&site.admin.home().join("muster-lab/credentials.json"), pachd)
}

fn findings(site: &Site) -> String {
    site.admin.run(&words("access list --findings --refresh")).out
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leavers_project_goes_to_a_colleague_and_the_newcomer_gets_nothing() {
    let (site, provider) = start(1).await;
    for name in ["ann", "bob", "cat"] {
        assert!(signs_in(&site, &provider, name, &format!("{name}@example.com")).await);
    }
    let pachd = with_roles_of_ann(&site).await;
    let agent = start_agent(&site, &pachd);
    wait::until("the policy", || (pachd.roles("", ANN) == ["debugger"]).then_some(()));

    let release =
        |rest: &str| site.admin.run(&words(&format!("user release ann@example.com {rest}")));
    assert!(release("--yes").err.contains("first run muster user lock"));
    site.admin.ok(&words("user lock ann@example.com"));
    assert!(findings(&site).contains("muster user release ann@example.com"));
    assert!(release("--to bobb@example.com --yes").err.contains("is unknown"));
    let plan = release("--to bob@example.com --dry-run");
    assert!(plan.code == 0 && plan.out.contains("goes to user:bob@example.com"), "{plan:?}");

    drop(agent);
    release("--to cat@example.com --yes --wait 1s");
    let stored = release("--to bob@example.com --yes --wait 1s");
    assert!(stored.code == 7 && stored.err.contains("lab: "), "{stored:?}");
    assert!(!signs_in(&site, &provider, "next", "ann@example.com").await, "the roles remain");

    let _agent = start_agent(&site, &pachd);
    wait::until("the withdrawal", || {
        (pachd.roles("", ANN).is_empty() && pachd.roles("salaries", ANN).is_empty()).then_some(())
    });
    assert_eq!(pachd.roles("salaries", "user:bob@example.com"), ["projectOwner"]);
    assert_eq!(
        pachd.roles("", "user:bob@example.com"),
        [""; 0],
        "a policy's role is not handed over"
    );
    let at_muster = site.admin.ok(&words("auth get enterprise"));
    assert!(at_muster.contains("user:cat@example.com: [onCall]"), "these have moved at once");
    assert!(!findings(&site).contains("ann@"));
    assert!(signs_in(&site, &provider, "next", "ann@example.com").await);
    assert!(!signs_in(&site, &provider, "ann", "ann@example.com").await, "the leaver stays locked");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_address_ends_the_old_tokens_and_one_command_moves_the_roles() {
    let (site, provider) = start(1).await;
    set_user(&provider, "ann", "ann@example.com", true);
    let token = site.exchange(&site.log_in(&mut Browser::default()).await).await.unwrap();
    let pachd = with_roles_of_ann(&site).await;
    let _agent = start_agent(&site, &pachd);
    wait::until("the policy", || (pachd.roles("", ANN) == ["debugger"]).then_some(()));
    let in_cluster = pachd.sign_in("ann@example.com", &[]);

    assert!(signs_in(&site, &provider, "ann", "smith@example.com").await);
    who_am_i(&site.replicas.client(0), &token).await.unwrap_err();
    wait::until("the end of the token", || (!pachd.is_valid(&in_cluster)).then_some(()));

    assert!(!signs_in(&site, &provider, "next", "ann@example.com").await);
    assert!(site.admin.run(&["doctor"]).out.contains("cannot sign in as ann@example.com"));
    wait::until("the incident", || {
        site.admin.run(&words("incident list")).out.contains("next owner").then_some(())
    });

    let command = "user release ann@example.com --to smith@example.com";
    assert!(findings(&site).contains(command));
    let done: Value =
        serde_json::from_str(&site.admin.ok(&words(&format!("{command} --yes -o json")))).unwrap();
    assert_eq!(done["clusters"][0]["state"], "done");
    assert_eq!(pachd.roles("salaries", "user:smith@example.com"), ["projectOwner"]);
    wait::until("the policy", || {
        (pachd.roles("", "user:smith@example.com") == ["debugger"]).then_some(())
    });
    assert!(signs_in(&site, &provider, "next", "ann@example.com").await);
    assert!(!site.admin.run(&["doctor"]).out.contains("cannot sign in as"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newcomer_waits_until_the_clusters_are_read_after_the_leaver() {
    let (site, provider) = start(1).await;
    let pachd = TestPachd::start(11).await;
    site.admin.ok(&words(&enroll("lab", &pachd)));
    let _agent = start_agent(&site, &pachd);
    wait::until("the report", || (site.admin.run(&words("access list")).code == 0).then_some(()));
    // Readings are dated in whole seconds.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;

    assert!(signs_in(&site, &provider, "ann", "ann@example.com").await);
    assert!(signs_in(&site, &provider, "ann", "smith@example.com").await);
    assert!(!signs_in(&site, &provider, "next", "ann@example.com").await);
    site.admin.ok(&words("access list --refresh"));
    assert!(signs_in(&site, &provider, "next", "ann@example.com").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_named_the_leaver_gives_nothing_to_the_next_owner() {
    let (site, provider) = start(1).await;
    assert!(signs_in(&site, &provider, "ann", "ann@example.com").await);
    let write = |principals: &str| {
        let policy = format!(
            "policies: {{pay: {{all: true, roles: [repoReader], principals: [{principals}]}}}}"
        );
        std::fs::write(site.admin.home().join("all.yaml"), policy).unwrap();
    };
    let apply = |principals: &str| {
        write(principals);
        let code = site.admin.run(&words("apply -f all.yaml --yes")).code;
        (code, site.admin.ok(&words("export policies")).contains(ANN))
    };
    let both = "'group:pay', 'user:ann@example.com'";
    assert_eq!(apply(both), (0, true));

    site.admin.ok(&words("user lock ann@example.com"));
    site.admin.ok(&words("user release ann@example.com --yes"));
    assert_eq!(apply(both), (7, false));
    assert!(
        site.admin
            .fails(&words("auth set enterprise onCall user:ann@example.com"))
            .contains("must sign in")
    );

    assert!(signs_in(&site, &provider, "next", "ann@example.com").await);
    assert_eq!(apply(both), (7, false));
    assert_eq!(apply("'group:pay'"), (0, false));
    write(both);
    let plan = site.admin.ok(&words("apply -f all.yaml --dry-run"));
    assert!(plan.contains("user:ann@example.com has a new owner"), "{plan}");
    assert_eq!(apply(both), (0, true));
}
