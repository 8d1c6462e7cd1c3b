//! `muster cluster create`, enrollment tokens, and the removal of an enrolled cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use expect_test::expect;
use muster_agent::{AgentCredentials, ROBOT};
use muster_pachyderm::auth_v2::OidcConfig;
use muster_pachyderm::enterprise_v2::State;
use muster_pachyderm::license_v2::HeartbeatRequest;
use serde_json::json;

use super::RunningAgent;
use super::administrator::{Administrator, enroll};
use crate::support::auth::root_cli;
use crate::support::pachd_state::{PachdState, ROOT};
use crate::support::provider::{provider_url, start_provider_with_flags};
use crate::support::test_pachd::{Fault, TestPachd};
use crate::support::{ports, wait};

const ANN: &str = "user:ann@x.example";

/// Muster, pachd and the folder have the same secrets, and all of them work.
async fn assert_enrolled(admin: &Administrator, id: &str, pachd: &TestPachd) {
    let credentials = admin.read(&format!("muster-{id}/credentials.json"));
    let credentials = AgentCredentials::parse(&credentials).unwrap();
    let state = pachd.state().clone();
    assert_eq!(state.tokens[&credentials.cluster_token], ROBOT, "{id}");
    assert!(state.roles("", ROBOT).contains(&"clusterAdmin".to_owned()), "{id}");
    assert_eq!(state.config.issuer, provider_url(&admin.replicas, 0, ""), "{id}");
    let client = admin.identity().client(&state.config.client_id).await.unwrap();
    assert_eq!(client.secret, state.config.client_secret, "{id}");
    assert!(client.redirect_uris.contains(&state.config.redirect_uri), "{id}");
    admin.replicas.client(0).heartbeat(id, &credentials.secret, "2.11.6").await.unwrap();
    if state.minor < 12 {
        pachd.heartbeat().await.unwrap();
        assert_eq!(pachd.state().enterprise_state(), State::Active, "{id}");
    }
}

fn snapshot(pachd: &TestPachd) -> String {
    format!("{:?}", pachd.state())
}

/// A pachd 2.12 with auth, whose root token is in the file `root`.
async fn with_auth(admin: &Administrator) -> TestPachd {
    let pachd = TestPachd::start(12).await;
    pachd.state().call("auth_v2.API/Activate", "", &[]).unwrap();
    let token = pachd.state().issue_token(ROOT);
    admin.write("root", &token);
    pachd
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_are_enrolled_and_removed() {
    let admin = Administrator::start().await;
    let pachd = new_cluster(&admin).await;
    wrong_targets(&admin, &pachd).await;
    other_versions(&admin).await;
    registered_cluster(&admin).await;
    other_provider(&admin).await;
    removal(&admin).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_starts_without_the_replica_of_its_enrollment() {
    let replicas = start_provider_with_flags(3, &[]).await;
    replicas.client(0).wait_all_addresses().await;
    let mut admin = Administrator { cli: root_cli(&replicas, 0), replicas };
    let pachd = TestPachd::start(11).await;
    admin.fails(&enroll("a", &pachd), 0, "is the address of a single replica");

    admin.replicas.process(0).signal("-STOP");
    let _agent = RunningAgent::start(&admin.cli.home().join("muster-a/credentials.json"), &pachd);
    admin.wait_json("cluster describe a", "/managed", true);
    let token = pachd.state().issue_token(ANN);
    admin.lock(ANN);
    assert!(!pachd.state().tokens.contains_key(&token));

    assert_eq!(admin.json("cluster delete a -y")["deleted_clients"], json!(["a"]));
    admin.fails("idp get-client a", 1, "");
}

async fn new_cluster(admin: &Administrator) -> TestPachd {
    let pachd = TestPachd::start(11).await;
    let line = format!(
        "cluster create a --cluster {} --region eu --tier production --label team=data \
         --console-redirect https://a.example/oauth",
        pachd.address
    );
    let before = snapshot(&pachd);
    assert_eq!(admin.json(&format!("{line} --dry-run"))["clients"], json!(["a", "a-console"]));
    admin.fails(&line, 2, "confirmation required");
    assert_eq!((snapshot(&pachd), admin.listed("")), (before, Vec::new()));
    assert!(!admin.cli.home().join("muster-a").exists());

    let mut transcript = admin.transcript();
    transcript.replace(&pachd.address, "PACHD");
    transcript.replace(&pachd.state().deployment_id, "DEPLOYMENT");
    transcript.replace(&provider_url(&admin.replicas, 0, ""), "ISSUER");
    transcript.run(&format!("{line} --yes"));
    expect![[r#"
        $ cluster create a --cluster PACHD --region eu --tier production --label team=data --console-redirect https://a.example/oauth --yes
        cluster:    a at PACHD
        deployment: DEPLOYMENT
        attributes: region=eu,tier=production,team=data
        policies:   -
        plan:
          Muster: register the cluster
          Muster: create the OIDC client a, redirecting to http://127.0.0.1:30657/authorization-code/callback
          Muster: create the OIDC client a-console, redirecting to https://a.example/oauth
          pachd:  get the license from SERVER
          pachd:  activate auth, after which users and programs need a token and roles
          pachd:  close the cluster: users have only the roles that somebody grants
          pachd:  log users in at ISSUER as client a
          pachd:  give robot:muster-agent the role clusterAdmin
          pachd:  create a token for robot:muster-agent
        To let everybody who can sign in work there, as Pachyderm does, run afterwards:
          muster policy create a-projectcreator --cluster a --principal allClusterUsers --role projectCreator
          muster policy create a-projectwriter --cluster a --principal allClusterUsers --role projectWriter --project default

        cluster a is enrolled
        The cluster's root token is in muster-a/root-token: store it safely.
        The secret of Console's OIDC client is in muster-a/console-secret.
        No policy selects the cluster: grant roles with muster policy create.

        Install its agent in the namespace of pachd, adding --set image.repository=… for your image of Muster:
          kubectl create secret generic muster-agent --from-file=muster-a/credentials.json
          helm upgrade --install muster-agent deploy/helm/muster-agent
        Or run it without Kubernetes:
          muster agent --credentials muster-a/credentials.json --cluster PACHD --record muster-a/record.json --listen 127.0.0.1:0
        2| server: SERVER (context test)
    "#]].assert_eq(&transcript.text);
    assert_enrolled(admin, "a", &pachd).await;
    assert_eq!(pachd.state().tokens[admin.read("muster-a/root-token").trim()], ROOT);
    assert_eq!(admin.identity().client("a").await.unwrap().trusted_peers, ["a-console"]);
    let console = admin.identity().client("a-console").await.unwrap();
    assert_eq!(console.secret, admin.read("muster-a/console-secret"));
    for file in fs::read_dir(admin.cli.home().join("muster-a")).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    let cluster = admin.json("cluster describe a");
    assert_eq!(cluster["labels"], json!({"team": "data"}));
    assert_eq!(cluster["management"]["clients"], json!(["a", "a-console"]));
    assert_eq!(admin.listed("--managed=false"), ["a"]);

    // Without a change, there is no question either.
    let before = (snapshot(&pachd), admin.read("muster-a/credentials.json"));
    assert!(admin.ok(&line).contains("plan: nothing to change"));
    assert_eq!((snapshot(&pachd), admin.read("muster-a/credentials.json")), before);
    pachd
}

/// `enrolled` has the ID `a`.
async fn wrong_targets(admin: &Administrator, enrolled: &TestPachd) {
    let other = TestPachd::start(11).await;
    let before = (snapshot(&other), admin.identity().clients().await);
    let alias = admin.replicas.pachd_address(0).replace("127.0.0.1", "localhost");
    for (line, code, text) in [
        ("cluster create x --yes".to_owned(), 2, "is Muster itself"),
        (format!("cluster create x --yes --cluster {alias}"), 2, "is Muster itself"),
        (
            format!("cluster create x --yes --cluster 127.0.0.1:{}", ports::free()),
            1,
            "cannot reach pachd",
        ),
        (enroll("a", &other) + " --out new", 1, "the cluster ID a belongs to another cluster"),
        (enroll("x", &other) + " --out muster-a", 1, "has the secrets of cluster a"),
        (enroll("x", &other) + " --client-id a", 1, "belongs to another cluster or application"),
        (enroll("app", &other), 1, "belongs to another cluster or application"),
        (enroll("x", &other) + " --label team=a/b", 2, "label"),
        (enroll("x", &other) + " --out muster-a/root-token/x", 1, "muster-a/root-token/x"),
        (enroll("x", &other) + " --redirect x.example/callback", 2, "must be a URL"),
        (enroll("x", enrolled) + " --no-login", 1, "already registered as a"),
        (enroll("x", enrolled) + " --force", 1, "an administrator is needed"),
        (enroll("x", enrolled) + " --force --cluster-token-file muster-a/root-token", 1, "belongs"),
    ] {
        admin.fails(&line, code, text);
    }
    assert_eq!((snapshot(&other), admin.identity().clients().await), before);
    assert_eq!(admin.listed(""), ["a"]);
    assert_enrolled(admin, "a", enrolled).await;

    // An older folder does not bring back its credentials by accident.
    admin.ok(&(enroll("a", enrolled) + " --out newer --cluster-token-file muster-a/root-token"));
    admin.fails(&enroll("a", enrolled), 1, "the credentials in muster-a have been replaced");
    let plan =
        admin.ok(&(enroll("a", enrolled) + " --out newer --tier test --redirect https://b/"));
    assert!(plan.contains("redirecting to https://b/ instead of http://"), "{plan}");
    admin.ok(&(enroll("a", enrolled) + " --force"));
    assert_enrolled(admin, "a", enrolled).await;

    // After a reinstallation.
    *enrolled.state() = PachdState::new(11, "reinstalled");
    admin.fails(&enroll("a", enrolled), 1, "set --force");
    admin.ok(&(enroll("a", enrolled) + " --force"));
    assert_enrolled(admin, "a", enrolled).await;
}

async fn other_versions(admin: &Administrator) {
    for (id, minor) in [("old", 0), ("new", 12)] {
        let pachd = TestPachd::start(minor).await;
        let plan = admin.ok(&enroll(id, &pachd));
        assert_eq!(plan.contains("get the license"), minor < 12, "{plan}");
        assert_enrolled(admin, id, &pachd).await;
    }
    let pachd = TestPachd::start(12).await;
    admin.cli.context("new", &pachd.address);
    admin.ok("config set active-context new");
    admin.fails("enterprise register --id refused", 1, "unknown service");
    admin.ok("cluster create without-login --no-login --yes");
    admin.ok("config set active-context test");
    assert_eq!(pachd.state().config, OidcConfig::default());
    assert_eq!(admin.json("cluster describe without-login")["management"]["clients"], json!([]));
}

/// One that was set up with the commands of pachctl keeps all that it has.
async fn registered_cluster(admin: &Administrator) {
    let pachd = TestPachd::start(11).await;
    admin.cli.context("member", &pachd.address);
    admin.ok("config set active-context member");
    admin.ok("enterprise register --id member --pachd-address grpc://member.example:30650");
    admin.ok("auth activate --client-id own --redirect https://member.example/callback");
    let of_ann = pachd.sign_in("ann@x.example", &[]);
    pachd.set_roles("", ANN, &["repoReader"]);
    pachd.set_roles("", ROBOT, &["debugger"]);
    let before = pachd.state().clone();

    // With the address and the token of the active context.
    admin.ok("cluster create member --yes");
    admin.ok("config set active-context test");
    assert_enrolled(admin, "member", &pachd).await;
    let after = pachd.state().clone();
    assert_eq!((&after.registration, &after.config), (&before.registration, &before.config));
    assert!(pachd.is_valid(&of_ann));
    assert_eq!(after.roles("", ANN), ["repoReader"]);
    assert_eq!(after.roles("", ROBOT), ["clusterAdmin", "debugger"]);
    assert!(!admin.cli.home().join("muster-member/root-token").exists());
    let cluster = admin.json("cluster describe member");
    assert_eq!(cluster["address"], "grpc://member.example:30650");
    assert_eq!(cluster["management"]["clients"], json!(["own"]));
}

async fn other_provider(admin: &Administrator) {
    let pachd = with_auth(admin).await;
    let login = OidcConfig {
        issuer: "https://id.example".to_owned(),
        client_id: "theirs".to_owned(),
        redirect_uri: "https://own.example/callback".to_owned(),
        ..OidcConfig::default()
    };
    pachd.state().config = login.clone();
    admin.write("user", &pachd.sign_in("ann@x.example", &[]));
    let line = enroll("foreign", &pachd) + " --cluster-token-file";
    admin.fails(&format!("{line} user"), 1, "does not have the role clusterAdmin");
    admin.fails(&format!("{line} root --client-id b"), 1, "set --replace-login");
    admin.fails(&format!("{line} root"), 0, "a lock at Muster does not block new logins");
    assert_eq!(pachd.state().config, login);

    // The folder has the token of the agent, which is an administrator.
    admin.ok(&(enroll("foreign", &pachd) + " --replace-login"));
    assert_enrolled(admin, "foreign", &pachd).await;
    assert_eq!(pachd.state().config.redirect_uri, login.redirect_uri);
}

async fn removal(admin: &Administrator) {
    admin.with_roles("fleetViewer,oidcAppAdmin", || {
        admin.fails("license delete-cluster --id a --delete-clients", 1, "not authorized");
    });
    let client = admin.replicas.client(0);
    admin.ok("license add-cluster --id plain --address grpc://plain.example:1 --secret s");
    let heartbeat = HeartbeatRequest {
        id: "plain".to_owned(),
        secret: "s".to_owned(),
        client_id: "app".to_owned(),
        ..HeartbeatRequest::default()
    };
    client.license.clone().heartbeat(heartbeat).await.unwrap();
    let mut transcript = admin.transcript();
    transcript
        .run("license delete-cluster --id a --delete-clients")
        .run("license delete-cluster --id old")
        .run("license delete-cluster --id old --delete-clients")
        .run("license delete-cluster --id new --keep-clients")
        .run("license delete-cluster --id plain --delete-clients");
    expect![[r#"
        E$ license delete-cluster --id a --delete-clients
        2| Deleted the cluster a at SERVER.
        2| warning: up to Pachyderm 2.11, the cluster loses its license at its next heartbeat, and then only its administrators can use it
        2| deleted the OIDC client a
        2| deleted the OIDC client a-console
        E$ license delete-cluster --id old
        2| Deleted the cluster old at SERVER.
        2| warning: up to Pachyderm 2.11, the cluster loses its license at its next heartbeat, and then only its administrators can use it
        2| warning: users can still log in at the cluster: delete its OIDC clients (old) with muster idp delete-client
        E$ license delete-cluster --id old --delete-clients
        2| error: cannot find the cluster's OIDC clients
        2|   cause: no cluster has this ID
        2|   try:   muster idp list-client, then muster idp delete-client
        exit 1
        E$ license delete-cluster --id new --keep-clients
        2| Deleted the cluster new at SERVER.
        E$ license delete-cluster --id plain --delete-clients
        2| Deleted the cluster plain at SERVER.
        2| warning: the OIDC client app is kept, as it is not linked to the cluster: if nothing else uses it, delete it with muster idp delete-client
    "#]].assert_eq(&transcript.text);
    let mut clients: Vec<_> =
        admin.identity().clients().await.into_iter().map(|it| it.id).collect();
    clients.sort();
    assert_eq!(clients, ["app", "console", "foreign", "new", "old", "own"]);
    assert_eq!(admin.listed(""), ["foreign", "member", "without-login"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn enrollments_are_repeated_after_a_failure_at_each_step() {
    let admin = Administrator::start().await;
    let steps = [
        "enterprise_v2.API/Activate",
        "auth_v2.API/Activate",
        "pfs_v2.API/ActivateAuth",
        "pps_v2.API/ActivateAuth",
        "auth_v2.API/SetConfiguration",
        "auth_v2.API/ModifyRoleBinding",
        "auth_v2.API/GetRobotToken",
    ];
    let cases = steps.iter().flat_map(|step| [(step, Fault::Before), (step, Fault::After)]);
    for (number, (step, fault)) in cases.enumerate() {
        let (id, pachd) = (format!("c{number}"), TestPachd::start(11).await);
        pachd.fail_next(step, fault);
        admin.fails(&enroll(&id, &pachd), 1, "repeat the command");
        let secret = admin.identity().client(&id).await.unwrap().secret;
        let mut calls = pachd.calls();
        admin.ok(&enroll(&id, &pachd));
        calls.extend(pachd.calls());

        assert_enrolled(&admin, &id, &pachd).await;
        let root_token = admin.read(&format!("muster-{id}/root-token"));
        let state = pachd.state().clone();
        assert_eq!(state.tokens[root_token.trim()], ROOT, "{step} {fault:?}");
        assert_eq!(state.config.client_secret, secret, "{step} {fault:?}");
        for method in steps {
            let count = calls.iter().filter(|it| it.starts_with(&format!("{method} "))).count();
            let lost = usize::from(method == *step && fault == Fault::Before);
            assert!(count > lost, "{method} is left out after {step} {fault:?}");
        }
        assert!(!calls.iter().any(|it| it.contains("Deactivate")));
        let robots = state.tokens.values().filter(|it| *it == ROBOT);
        assert_eq!(robots.count(), 1, "{step} {fault:?}");
    }

    // A flag can be corrected, and a folder can be lost once the root token is safe.
    let pachd = TestPachd::start(11).await;
    let line = enroll("moved", &pachd);
    let wrong = format!("{line} --enterprise-server-address 127.0.0.1:{}", ports::free());
    admin.fails(&wrong, 1, "pachd must reach");
    admin.ok(&line);
    admin.write("root", &admin.read("muster-moved/root-token"));
    fs::remove_dir_all(admin.cli.home().join("muster-moved")).unwrap();
    admin.ok(&format!("{line} --cluster-token-file root"));
    assert_enrolled(&admin, "moved", &pachd).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn enrollment_tokens_allow_only_what_they_were_created_for() {
    const INVALID: &str = "unknown, expired or used up";
    let admin = Administrator::start().await;
    let create = |file: &str, flags: &str| {
        admin.write(file, &admin.ok(&format!("cluster enrollment-token create {flags}")));
    };
    create("expired", "--ttl 1s");
    create("two", "--uses 2 --tier test --label team=data");
    create("for-taken", "--cluster taken");
    let revoked = admin.json("cluster enrollment-token create");
    admin.write("revoked", revoked["secret"].as_str().unwrap());
    let revoke =
        format!("cluster enrollment-token revoke {}", revoked["token"]["id"].as_str().unwrap());
    admin.ok(&revoke);
    admin.fails(&revoke, 1, "no enrollment token has this ID");
    for flags in ["--ttl 0s", "--ttl 169h", "--uses 0", "--uses 1001", "--label team"] {
        admin.fails(&format!("cluster enrollment-token create {flags}"), 2, "");
    }
    admin.with_roles("licenseAdmin,oidcAppAdmin", || {
        admin.fails("cluster enrollment-token create", 1, "not authorized");
    });
    admin.ok("license add-cluster --id taken --address grpc://taken.example:30650");
    admin.ok("policy create hr -l dept=hr --principal group:hr --role repoReader");
    wait::until("the expiry of a token", || {
        admin.json("cluster enrollment-token list")["tokens"].get(2).is_none().then_some(())
    });

    let server = admin.replicas.pachd_address(0);
    let with = |token: &str, id: &str, pachd: &TestPachd| {
        format!("{} --address {server} --enrollment-token-file {token}", enroll(id, pachd))
    };
    let (a, b, c) =
        (TestPachd::start(11).await, TestPachd::start(12).await, TestPachd::start(0).await);
    for (line, text) in [
        (
            format!("{} --address {server} --context default", enroll("a", &a)),
            "enrollment-token create",
        ),
        (with("expired", "a", &a), INVALID),
        (with("revoked", "a", &a), INVALID),
        (with("for-taken", "a", &a), "is for another cluster"),
        (with("two", "taken", &a), "is registered already"),
        (with("two", "a", &a) + " --tier production", "differs from that of the enrollment token"),
        (with("two", "a", &a) + " --label dept=hr", "changes which policies apply"),
        (with("two", "a", &a) + " --client-id app", "belongs to another cluster or application"),
        (format!("cluster list --address {server} --token-file two"), "corrupted or has expired"),
    ] {
        admin.fails(&line, 1, text);
    }
    assert!(!a.state().is_auth_active());

    admin.ok(&(with("two", "a", &a) + " --dry-run"));
    a.fail_next("auth_v2.API/Activate", Fault::After);
    admin.fails(&(with("two", "a", &a) + " --region eu"), 1, "repeat the command");
    admin.ok(&with("two", "b", &b));
    admin.fails(&with("two", "c", &c), 1, INVALID);
    // A used up token still completes what it has started.
    admin.ok(&with("two", "a", &a));
    admin.ok(&with("for-taken", "taken", &c));
    for (id, pachd) in [("a", &a), ("b", &b), ("taken", &c)] {
        assert_enrolled(&admin, id, pachd).await;
    }
    assert_eq!(admin.listed("--selector tier=test,team=data"), ["a", "b"]);
    assert_eq!(admin.listed("--region eu"), ["a"]);
    let list = admin.ok("cluster enrollment-token list");
    assert!(list.contains("2 of 2") && !list.contains(admin.read("two").trim()), "{list}");
    assert!(!admin.replicas.log_text(0).contains(admin.read("two").trim()));
}
