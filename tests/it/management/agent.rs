//! `muster agent --credentials` beside a pachd, while leaders, requests and the agent itself fail.

use std::fs;
use std::path::PathBuf;

use muster::agent::{AgentCredentials, ROBOT};
use muster_proto::enterprise_v2::{self, State};
use muster_proto::muster::v1::management_client::ManagementClient;
use muster_proto::muster::v1::{self as api, AccessPolicy};
use tonic::transport::Channel;

use super::RunningAgent;
use crate::support::authority::Authority;
use crate::support::client::Client;
use crate::support::replicas::{Replicas, muster};
use crate::support::test_pachd::{Fault, TestPachd};
use crate::support::wait;

const ANN: &str = "user:ann@x.example";

/// Enrolls a pachd 2.11 as `a` through one replica, and returns the credentials file.
async fn enroll(replicas: &Replicas, at: usize, pachd: &TestPachd) -> PathBuf {
    let (id, secret) = ("a".to_owned(), "the-first-secret-of-pachd-0123456789".to_owned());
    let credentials = AgentCredentials {
        server: replicas.pachd_address(at),
        id: id.clone(),
        secret: "the-secret-of-the-agent-0123456789".to_owned(),
        cluster_token: pachd.state().issue_token(ROBOT),
        license_server: String::new(),
    };
    let request = api::EnrollRequest {
        id: id.clone(),
        address: pachd.address.clone(),
        agent_secret: credentials.secret.clone(),
        cluster_secret: secret.clone(),
        ..api::EnrollRequest::default()
    };
    replicas.client(at).wait_newest_level().await;
    ManagementClient::new(replicas.client(at).channel).enroll(request).await.unwrap();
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
        principals: vec![ANN.to_owned()],
        roles: roles.iter().map(|&role| role.to_owned()).collect(),
        ..AccessPolicy::default()
    });
    let request = api::SetPolicyRequest { policy, dry_run: false };
    wait::until_ok("a leader", || async { management.clone().set_policy(request.clone()).await })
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

    let code = Authority::trusted().issue("2098-01-01T00:00:00Z");
    client.activate(&code).await.unwrap();
    wait::until("the new license", || {
        pachd.state().license.clone().filter(|it| it.activation_code == code)
    });

    let secret = || pachd.state().registration.clone().unwrap().secret;
    let previous = secret();
    pachd.fail_next("enterprise_v2.API/Activate", Fault::Before);
    pachd.fail_next("enterprise_v2.API/Activate", Fault::After);
    let rotation = api::RotateSecretsRequest { all: true, ..Default::default() };
    management.rotate_secrets(rotation).await.unwrap();
    wait::until("the new secret", || (secret() != previous).then_some(()));
    agent.kill();
    agent.launch();
    wait::until("the end of the rotation", || {
        agent.log().contains("secrets rotated").then_some(())
    });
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
