//! `muster agent --credentials` beside a pachd, while leaders, requests and the agent itself fail.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use muster_agent::{AgentCredentials, ROBOT};
use muster_pachyderm::auth_v2::OidcConfig;
use muster_pachyderm::enterprise_v2::State;
use muster_pachyderm::{enterprise_v2, license_v2};
use muster_proto::v1 as api;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{AccessPolicy, ClusterManagement};
use tonic::Request;
use tonic::transport::Channel;

use super::RunningAgent;
use crate::support::auth::{ROOT_TOKEN, owned, with_token};
use crate::support::authority::Authority;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::provider::{
    Browser, MOCK_EMAIL, REDIRECT_URI, authorization_query, create_connector, login_url,
    provider_url, start_provider,
};
use crate::support::replicas::{Replicas, muster};
use crate::support::test_pachd::{Fault, TestPachd};
use crate::support::wait;

const ANN: &str = "user:ann@x.example";

/// Less than the 12 seconds of a long poll, and the 30 between the agent's checks.
const AT_ONCE: Duration = Duration::from_secs(11);

fn root<T>(message: T) -> Request<T> {
    with_token(message, ROOT_TOKEN)
}

/// Enrolls a pachd 2.11 as `a` through one replica, with the OIDC client that it is configured for.
/// Returns the credentials file.
async fn enroll(replicas: &Replicas, at: usize, pachd: &TestPachd) -> PathBuf {
    let (id, secret) = ("a".to_owned(), "the-first-secret-of-pachd-0123456789".to_owned());
    let credentials = AgentCredentials {
        server: replicas.pachd_address(at),
        id: id.clone(),
        secret: "the-secret-of-the-agent-0123456789".to_owned(),
        cluster_token: pachd.state().issue_token(ROBOT),
        ..AgentCredentials::default()
    };
    let login = Some(pachd.state().config.clone()).filter(|it| !it.client_id.is_empty());
    let client = login.map(|it| api::EnrollClient {
        id: it.client_id,
        secret: it.client_secret,
        redirect_uris: owned(&[REDIRECT_URI]),
        ..api::EnrollClient::default()
    });
    let request = api::EnrollRequest {
        id: id.clone(),
        address: pachd.address.clone(),
        agent_secret: credentials.secret.clone(),
        cluster_secret: secret.clone(),
        clients: Vec::from_iter(client),
        ..api::EnrollRequest::default()
    };
    let management = ManagementClient::new(replicas.client(at).channel);
    wait::until_ok("feature level 3", || async {
        management.clone().enroll(root(request.clone())).await
    })
    .await;
    let mut member = Client::new(&pachd.address.replace("grpc:", "http:"));
    let license_server = credentials.server.clone();
    let request = enterprise_v2::ActivateRequest { license_server, id, secret };
    member.enterprise.activate(request).await.unwrap();
    pachd.state().call("auth_v2.API/Activate", "", &[]).unwrap();
    pachd.set_roles("", ROBOT, &["clusterAdmin"]);
    let path = replicas.folder().join("credentials.json");
    fs::write(&path, serde_json::to_string(&credentials).unwrap()).unwrap();
    path
}

async fn set_policy(management: &ManagementClient<Channel>, roles: &[&str]) {
    let policy = Some(AccessPolicy {
        name: "p".to_owned(),
        principals: owned(&[ANN]),
        roles: owned(roles),
        ..AccessPolicy::default()
    });
    let request = api::SetPolicyRequest {
        force: false,
        policy,
        dry_run: false,
        keep_newer: false,
        if_version: String::new(),
    };
    wait::until_ok("a leader", || async {
        management.clone().set_policy(root(request.clone())).await
    })
    .await;
}

/// Waits until Muster shows this about the cluster.
async fn wait_shown(channel: &Channel, what: &str, is_shown: fn(&ClusterManagement) -> bool) {
    wait::until_ok(what, || async {
        let request = root(api::DescribeRequest { id: "a".to_owned() });
        let found = FleetClient::new(channel.clone()).describe(request).await;
        let found = found.map_err(|status| status.to_string())?.into_inner();
        let shown = found.cluster.unwrap().management.unwrap();
        if is_shown(&shown) { Ok(()) } else { Err(format!("{shown:?}")) }
    })
    .await;
}

fn wait_roles(pachd: &TestPachd, roles: &[&str]) {
    wait::until(&format!("the roles {roles:?}"), || (pachd.roles("", ANN) == roles).then_some(()));
}

fn wait_revoked(pachd: &TestPachd, token: &str) {
    wait::until("the revocation", || (!pachd.is_valid(token)).then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_manage_their_cluster_through_failures() {
    let (mut replicas, _) = Replicas::start_licensed(3).await;
    let (leader, follower) = (replicas.leader().await, replicas.follower().await);
    let pachd = TestPachd::start(11).await;
    let mut agent = RunningAgent::start(&enroll(&replicas, follower, &pachd).await, &pachd);
    let client = replicas.client(follower);
    let mut management = ManagementClient::new(client.channel.clone());

    pachd.set_roles("", ANN, &["repoReader"]);
    pachd.fail_next("auth_v2.API/ModifyRoleBinding", Fault::After);
    set_policy(&management, &["debugger", "repoReader"]).await;
    wait_roles(&pachd, &["debugger", "repoReader"]);

    // The next agent knows which role its predecessor has bound.
    agent.kill();
    agent.launch();
    replicas.kill(leader);
    set_policy(&management, &["robotUser"]).await;
    wait_roles(&pachd, &["repoReader", "robotUser"]);

    let (of_ann, of_bob) =
        (pachd.sign_in("Ann@X.example", &[]), pachd.sign_in("bob@x.example", &[]));
    pachd.fail_next("auth_v2.API/RevokeAuthTokensForUser", Fault::Before);
    let lock = api::LockUserRequest { user: ANN.to_owned(), reason: String::new() };
    management.lock_user(lock).await.unwrap();
    wait::until_ok("the confirmation", || async {
        let request = api::DescribeLockRequest { user: ANN.to_owned() };
        let status = management.clone().describe_lock(request).await.unwrap().into_inner().status;
        status.filter(|it| it.confirmed == 1).ok_or("pending")
    })
    .await;
    assert_eq!((pachd.is_valid(&of_ann), pachd.is_valid(&of_bob)), (false, true));

    let secret = || pachd.state().registration.clone().unwrap().secret;
    let previous = secret();
    pachd.fail_next("enterprise_v2.API/Activate", Fault::Before);
    pachd.fail_next("enterprise_v2.API/Activate", Fault::After);
    let rotation = api::RotateSecretsRequest { all: true, ..Default::default() };
    management.rotate_secrets(rotation).await.unwrap();
    wait::until("the new secret", || (secret() != previous).then_some(()));
    agent.kill();
    agent.launch();
    wait_shown(&client.channel, "the end of the rotation", |it| it.rotated_at.is_some()).await;
    pachd.heartbeat().await.unwrap();
    assert_eq!(pachd.state().enterprise_state(), State::Active);
    assert!(!agent.log().contains(&secret()), "the secret is in the log");

    // Policies and locks stay in force without Muster, also after a restart.
    replicas.kill(follower);
    agent.kill();
    pachd.set_roles("", ANN, &[]);
    agent.launch();
    wait_roles(&pachd, &["robotUser"]);
    for _ in 0..2 {
        wait_revoked(&pachd, &pachd.sign_in("ANN@x.example", &[]));
    }

    pachd.set_roles("", ROBOT, &[]);
    wait::until("the problem", || agent.log().contains("enroll the cluster again").then_some(()));
}

/// A login at Muster as pachd makes it, with the client secret that pachd has.
async fn log_in(replicas: &Replicas, pachd: &TestPachd, connector: &str) {
    let OidcConfig { client_id, client_secret, .. } = pachd.state().config.clone();
    let query = authorization_query(&client_id, "openid email groups", &[]);
    let (mut browser, mut url) = (Browser::default(), login_url(replicas, connector, &query));
    let code = loop {
        let mut page = browser.get(&url).await;
        if page.status == 200 {
            page = browser.post(&url, &[("login", "admin"), ("password", "password")]).await;
        }
        if page.location.starts_with(REDIRECT_URI) {
            break page.query_parameter("code");
        }
        assert!(page.location.starts_with(&provider_url(replicas, 0, "/")), "{page:?}");
        url = page.location;
    };
    let form = [
        ("client_id", client_id.as_str()),
        ("client_secret", &client_secret),
        ("grant_type", "authorization_code"),
        ("code", &code),
        ("redirect_uri", REDIRECT_URI),
    ];
    let tokens = browser.post(&provider_url(replicas, 0, "/token"), &form).await;
    assert_eq!(tokens.status, 200, "{tokens:?}");
}

/// The mock user is in the group `authors` with the connector `groups`, and in none with `test`.
async fn check_groups(replicas: &Replicas, pachd: &TestPachd, agent: &mut RunningAgent) {
    let (client, user) = (replicas.client(0), format!("user:{MOCK_EMAIL}"));
    create_connector(&client, "groups", "mockCallback", "{}").await;
    log_in(replicas, pachd, "test").await;
    log_in(replicas, pachd, "groups").await;
    set_policy(&ManagementClient::new(client.channel), &["debugger"]).await;
    wait_roles(pachd, &["debugger"]);
    assert!(pachd.state().members.is_empty(), "the cluster has learned about a stranger");

    let token = pachd.sign_in(MOCK_EMAIL, &["authors"]);
    for (connector, groups) in [("test", &[][..]), ("groups", &["group:authors"])] {
        let started = Instant::now();
        log_in(replicas, pachd, connector).await;
        wait::until("the groups", || pachd.state().members[&user].iter().eq(groups).then_some(()));
        assert!(started.elapsed() < AT_ONCE);
    }
    assert!(pachd.is_valid(&token));

    // A login with an earlier ID token; a new agent checks the cluster at once.
    agent.kill();
    let other_case = MOCK_EMAIL.to_uppercase();
    pachd.sign_in(&other_case, &["earlier"]);
    pachd.sign_in(MOCK_EMAIL, &["earlier"]);
    agent.launch();
    wait::until("the groups again", || {
        pachd.state().members[&user].iter().eq(["group:authors"]).then_some(())
    });
    wait::until("the removal for the other spelling, which gains no group", || {
        pachd.state().members[&format!("user:{other_case}")].is_empty().then_some(())
    });
}

fn check_second_agent(agent: &RunningAgent) {
    let record = agent.folder.path().join("record.json");
    let (credentials, record) = (agent.credentials.to_str().unwrap(), record.to_str().unwrap());
    let start = ["agent", "--listen", "127.0.0.1:0", "--cluster", &agent.cluster];
    let files = ["--credentials", credentials, "--record", record];
    let error = Cli::new().run(&[&start[..], &files[..]].concat()).err;
    assert!(error.contains("in use by another agent"), "{error}");
}

async fn check_license(client: Client, pachd: &TestPachd) {
    let (code, started) = (Authority::trusted().issue("2098-01-01T00:00:00Z"), Instant::now());
    let pending = || async {
        let mut management = ManagementClient::new(client.channel.clone());
        let delivery = management.get_license_delivery(root(api::GetLicenseDeliveryRequest {}));
        delivery.await.unwrap().into_inner().pending.unwrap_or_default().total
    };
    pachd.fail_next("enterprise_v2.API/Heartbeat", Fault::Always);
    let request = license_v2::ActivateRequest { activation_code: code.clone(), expires: None };
    client.license.clone().activate(root(request)).await.unwrap();
    wait_shown(&client.channel, "the problem", |it| it.problem.contains("the license")).await;
    assert_eq!(pending().await, 1);
    pachd.repair();
    wait_shown(&client.channel, "the delivery", |it| it.problem.is_empty()).await;
    assert_eq!(pachd.state().license.clone().unwrap().activation_code, code);
    assert_eq!(pending().await, 0);
    assert!(started.elapsed() < AT_ONCE);
}

async fn check_rotation(replicas: &Replicas, pachd: &TestPachd) {
    let (channel, started) = (replicas.client(0).channel, Instant::now());
    let before = pachd.state().config.clone();
    pachd.fail_next("auth_v2.API/SetConfiguration", Fault::Always);
    let rotation = api::RotateSecretsRequest { all: true, ..Default::default() };
    ManagementClient::new(channel.clone()).rotate_secrets(root(rotation)).await.unwrap();
    // Muster has the new secret of the client, and pachd the previous one.
    wait_shown(&channel, "the problem", |it| it.problem.contains("rotate the secrets")).await;
    log_in(replicas, pachd, "groups").await;
    pachd.repair();
    wait_shown(&channel, "the end of the rotation", |it| it.rotated_at.is_some()).await;
    assert!(started.elapsed() < AT_ONCE);
    log_in(replicas, pachd, "groups").await;
    let after = pachd.state().config.clone();
    assert_ne!(after.client_secret, before.client_secret);
    assert_eq!(OidcConfig { client_secret: before.client_secret.clone(), ..after }, before);
}

async fn check_restore(replicas: &mut Replicas, pachd: &TestPachd, agent: &mut RunningAgent) {
    let mut client = replicas.client(0);
    let mut management = ManagementClient::new(client.channel.clone());
    let saved = client.replica.save_snapshot(root(api::SaveSnapshotRequest {})).await.unwrap();
    set_policy(&management, &["robotUser"]).await;
    let lock = api::LockUserRequest { user: ANN.to_owned(), reason: String::new() };
    management.lock_user(root(lock)).await.unwrap();
    wait_shown(&client.channel, "the lock", |it| it.policies_applied && it.locks_applied).await;

    replicas.restore(0, &["--restore", &saved.into_inner().path]);
    let channel = replicas.client(0).channel;
    wait_shown(&channel, "the newer state", |it| it.has_newer_state).await;

    // A new agent checks the cluster at once.
    agent.kill();
    pachd.set_roles("", ANN, &[]);
    let token = pachd.sign_in("ann@x.example", &[]);
    agent.launch();
    wait_shown(&channel, "the repair", |it| it.has_newer_state && !it.drift.is_empty()).await;
    assert_eq!(pachd.roles("", ANN), ["robotUser"]);
    wait_revoked(pachd, &token);

    let confirmation = root(api::ConfirmPoliciesRequest {});
    ManagementClient::new(channel.clone()).confirm_policies(confirmation).await.unwrap();
    wait_shown(&channel, "the backup", |it| it.policies_applied && !it.has_newer_state).await;
    assert_eq!(pachd.roles("", ANN), ["debugger"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_licenses_and_secrets_arrive_at_once_and_a_restore_takes_nothing_back() {
    let (mut replicas, pachd) = (start_provider(1).await, TestPachd::start(11).await);
    pachd.state().config = OidcConfig {
        issuer: provider_url(&replicas, 0, ""),
        client_id: "of-a".to_owned(),
        client_secret: "the-first-secret-of-the-client".to_owned(),
        ..OidcConfig::default()
    };
    let credentials = enroll(&replicas, 0, &pachd).await;
    let mut agent = RunningAgent::with_interval(&credentials, &pachd, "1h");
    check_groups(&replicas, &pachd, &mut agent).await;
    check_second_agent(&agent);
    check_license(replicas.client(0), &pachd).await;
    check_rotation(&replicas, &pachd).await;
    check_restore(&mut replicas, &pachd, &mut agent).await;
    assert!(!agent.log().contains(&pachd.state().config.client_secret), "a secret is in the log");
}

#[test]
fn invalid_credentials_are_rejected_without_showing_them() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials.json");
    let fields = r#""id": "a", "secret": "hidden", "server""#;
    for (text, reason) in [
        (r#""hidden""#.to_owned(), "cannot read the credentials"),
        (format!(r#"{{{fields}: "m", "cluster_token": ""}}"#), "`cluster_token` is empty"),
        (format!(r#"{{{fields}: "ftp://m", "cluster_token": "t"}}"#), "unrecognized scheme"),
    ] {
        fs::write(&file, text).unwrap();
        let mut command = muster();
        command.args(["agent", "--cluster", "127.0.0.1:1", "--credentials"]).arg(&file);
        let output = command.current_dir(folder.path()).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && error.contains(reason), "{error}");
        assert!(!error.contains("hidden"), "{error}");
    }
}
