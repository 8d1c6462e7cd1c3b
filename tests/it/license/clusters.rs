//! The license service: activation codes, registered clusters and their heartbeats.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use muster_pachyderm::enterprise_v2::State;
use muster_pachyderm::license_v2::{
    AddClusterRequest, ClusterStatus, HeartbeatRequest, UpdateClusterRequest,
};
use serde_json::json;
use tonic::{Code, Status};

use crate::support::authority::{Authority, PAST_EXPIRY, VALID_EXPIRY, VALID_EXPIRY_SECONDS, code};
use crate::support::cli::Cli;
use crate::support::operator::Operator;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

const MEMBER: &str = "grpc://member:30650";
const PAST_SECONDS: i64 = 1_600_000_000;

fn assert_rejected<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.unwrap_err();
    assert_eq!((status.code(), status.message()), (code, text));
}

#[tokio::test]
async fn license_is_returned_with_its_state() {
    let replicas = Replicas::start(1);
    let client = replicas.client(0);
    let license = client.license().await.unwrap();
    assert_eq!((license.state(), license.activation_code.as_str()), (State::None, ""));
    assert!(license.info.is_none());

    // White space around a code is ignored.
    client.activate(&format!("{}\n", code())).await.unwrap();
    assert_eq!(client.license_state().await.unwrap(), State::Active);
    assert_eq!(client.activate(&code()).await.unwrap(), VALID_EXPIRY_SECONDS);
    let license = client.license().await.unwrap();
    assert_eq!(license.state(), State::Active);
    assert_eq!(license.activation_code, code());
    assert_eq!(license.info.unwrap().expires.unwrap().seconds, VALID_EXPIRY_SECONDS);

    // A requested expiry is used only if it is earlier than the signed one.
    let later = client.activate_until(&code(), Some(VALID_EXPIRY_SECONDS + 1)).await.unwrap();
    assert_eq!(later, VALID_EXPIRY_SECONDS);
    let past = client.activate_until(&code(), Some(PAST_SECONDS)).await.unwrap();
    assert_eq!(past, PAST_SECONDS);
    let license = client.license().await.unwrap();
    assert_eq!(license.state(), State::Expired);
    assert_eq!(license.activation_code, code());

    client.activate(&code()).await.unwrap();
    client.add("pach-1", MEMBER).await.unwrap();
    client.delete_all().await.unwrap();
    assert_eq!(client.license_state().await.unwrap(), State::None);
    assert_eq!(client.clusters().await.unwrap(), []);
}

#[tokio::test]
async fn license_expiry_is_reported_in_advance() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    let operator = Operator::new(&replicas);
    let wait_health = |kind: &str, text: &str| {
        wait::until(text, || {
            let list = operator.list();
            let lines = list[kind].as_array()?;
            lines.iter().any(|line| line == text).then(|| list["health"].clone())
        })
    };
    let now = client.status().await.unwrap().applied_time.unwrap().seconds;
    let in_ten_days = now + 10 * 24 * 60 * 60 + 600;
    client.activate_until(&code(), Some(in_ten_days)).await.unwrap();
    assert_eq!(wait_health("notices", "the license expires in 10 days: renew it"), "healthy");
    client.activate_until(&code(), Some(now - 1)).await.unwrap();
    assert_eq!(wait_health("problems", "the license has expired: renew it"), "degraded");
}

#[tokio::test]
async fn invalid_codes_are_rejected_and_change_nothing() {
    let (_replicas, client) = Replicas::start_licensed(1).await;
    let cases = [
        ("bnVsbA==".to_owned(), "activation code is not valid JSON"),
        (Authority::untrusted().issue(VALID_EXPIRY), "invalid signature in activation code"),
        (Authority::trusted().issue("tomorrow"), "expiration is not valid ISO 8601 string"),
        (Authority::trusted().issue(PAST_EXPIRY), "the activation code has expired"),
    ];
    for (invalid, reason) in cases {
        let text = format!("error validating activation code: {reason}");
        assert_rejected(client.activate(&invalid).await, Code::InvalidArgument, &text);
    }
    assert_eq!(client.license().await.unwrap().activation_code, code());
}

#[tokio::test]
async fn clusters_beyond_the_licensed_number_are_rejected() {
    let replicas = Replicas::start(1);
    let client = replicas.client(0);
    let claims = json!({ "expiry": VALID_EXPIRY, "max_clusters": 2, "customer": "Acme" });
    client.activate(&Authority::trusted().issue_with_claims(&claims)).await.unwrap();
    client.add("one", MEMBER).await.unwrap();
    client.add("two", MEMBER).await.unwrap();
    let text = "the license allows 2 clusters, and all of them are registered";
    assert_rejected(client.add("three", MEMBER).await, Code::ResourceExhausted, text);
}

#[tokio::test]
async fn d05_d95_d96_clusters_are_added_listed_updated_and_deleted() {
    let (_replicas, client) = Replicas::start_licensed(1).await;
    let server = AddClusterRequest {
        id: "localhost".to_owned(),
        address: "grpc://localhost:1653".to_owned(),
        enterprise_server: true,
        ..AddClusterRequest::default()
    };
    client.add_cluster(server).await.unwrap();
    let other = client.add("pach-2", MEMBER).await.unwrap();
    let cluster = AddClusterRequest {
        id: "pach-1".to_owned(),
        address: MEMBER.to_owned(),
        user_address: "grpc://users:30650".to_owned(),
        cluster_deployment_id: "deployment".to_owned(),
        ..AddClusterRequest::default()
    };
    let secret = client.add_cluster(cluster).await.unwrap();
    assert!(secret.len() >= 30 && secret != other, "{secret}");

    assert_eq!(client.cluster_ids().await.unwrap(), ["localhost", "pach-1", "pach-2"]);
    for row in client.clusters().await.unwrap() {
        assert_eq!(row.version, "unknown");
        assert!(!row.auth_enabled && row.last_heartbeat.is_none() && row.created_at.is_some());
    }
    // Without the server itself.
    let users = client.user_clusters().await.unwrap();
    let seen: Vec<_> = users.iter().map(|it| (it.id.as_str(), it.address.as_str())).collect();
    assert_eq!(seen, [("pach-1", "grpc://users:30650"), ("pach-2", MEMBER)]);
    assert_eq!(users[0].cluster_deployment_id, "deployment");
    assert!(!users[0].enterprise_server);

    // Only the given fields are updated.
    let update = UpdateClusterRequest {
        id: "pach-1".to_owned(),
        user_address: "grpc://new:2".to_owned(),
        cluster_deployment_id: "another".to_owned(),
        ..UpdateClusterRequest::default()
    };
    client.update(update).await.unwrap();
    let users = client.user_clusters().await.unwrap();
    assert_eq!(users[0].address, "grpc://new:2");
    assert_eq!(users[0].cluster_deployment_id, "another");
    assert_eq!(client.cluster("pach-1").await.unwrap().unwrap().address, MEMBER);
    client.heartbeat("pach-1", &secret, "2.11.6").await.unwrap();
    let update = UpdateClusterRequest {
        id: "pach-1".to_owned(),
        address: "it's; without a scheme".to_owned(),
        secret: "new".to_owned(),
        ..UpdateClusterRequest::default()
    };
    client.update(update).await.unwrap();
    let row = client.cluster("pach-1").await.unwrap().unwrap();
    assert_eq!(row.address, "it's; without a scheme");
    client.heartbeat("pach-1", "new", "2.11.6").await.unwrap();
    client.heartbeat("pach-1", &secret, "2.11.6").await.unwrap_err();

    for _ in 0..2 {
        client.delete("pach-1").await.unwrap();
    }
    assert_eq!(client.cluster_ids().await.unwrap(), ["localhost", "pach-2"]);
}

#[tokio::test]
async fn d90_rejections_have_the_codes_and_texts_of_pachyderm() {
    let replicas = Replicas::start(1);
    let client = replicas.client(0);
    let text = "enterprise license is not valid - NONE";
    assert_rejected(client.add("a", MEMBER).await, Code::FailedPrecondition, text);
    client.activate_until(&code(), Some(PAST_SECONDS)).await.unwrap();
    let text = "enterprise license is not valid - EXPIRED";
    assert_rejected(client.add("a", MEMBER).await, Code::FailedPrecondition, text);
    client.activate(&code()).await.unwrap();
    client.add("a", MEMBER).await.unwrap();

    let text = "no id provided for cluster";
    assert_rejected(client.add("", MEMBER).await, Code::InvalidArgument, text);
    let text = "no address provided for cluster";
    assert_rejected(client.add("b", "").await, Code::InvalidArgument, text);
    let text = "cluster ID is not unique";
    assert_rejected(client.add("a", MEMBER).await, Code::Unimplemented, text);
    let update = |id: &str, address: &str| UpdateClusterRequest {
        id: id.to_owned(),
        address: address.to_owned(),
        ..UpdateClusterRequest::default()
    };
    let text = "No cluster fields were provided to the UpdateCluster RPC";
    assert_rejected(client.update(update("a", "")).await, Code::InvalidArgument, text);
    let text = "no cluster is registered under the id \"b\"";
    assert_rejected(client.update(update("b", MEMBER)).await, Code::NotFound, text);
    for id in ["a", "b"] {
        let refused = client.heartbeat(id, "wrong", "9.9.9").await.unwrap_err();
        assert_eq!(refused.code(), Code::Unavailable);
        assert!(refused.message().contains("with this secret"), "{refused:?}");
    }
    let row = client.cluster("a").await.unwrap().unwrap();
    assert_eq!((row.version.as_str(), row.last_heartbeat), ("unknown", None));
}

#[tokio::test]
async fn heartbeats_are_stored_and_return_the_license() {
    let (_replicas, client) = Replicas::start_licensed(1).await;
    let secret = client.add("pach-1", MEMBER).await.unwrap();
    let license = client.heartbeat("pach-1", &secret, "2.11.6").await.unwrap();
    assert_eq!(license.activation_code, code());
    assert_eq!(license.expires.unwrap().seconds, VALID_EXPIRY_SECONDS);
    let first = client.cluster("pach-1").await.unwrap().unwrap();
    assert_eq!((first.version.as_str(), first.auth_enabled), ("2.11.6", false));

    // An expired license is returned, too.
    client.activate_until(&code(), Some(PAST_SECONDS)).await.unwrap();
    let request = HeartbeatRequest {
        id: "pach-1".to_owned(),
        secret,
        version: "2.11.7".to_owned(),
        auth_enabled: true,
        client_id: "client".to_owned(),
    };
    let response = client.license.clone().heartbeat(request).await.unwrap().into_inner();
    let license = response.license.unwrap();
    assert_eq!(license.activation_code, code());
    assert_eq!(license.expires.unwrap().seconds, PAST_SECONDS);
    let second = client.cluster("pach-1").await.unwrap().unwrap();
    assert_eq!((second.version.as_str(), second.auth_enabled), ("2.11.7", true));
    assert_eq!(second.client_id, "client");
    let time = |row: &ClusterStatus| {
        let time = row.last_heartbeat.unwrap();
        (time.seconds, time.nanos)
    };
    assert!(time(&first) < time(&second), "{first:?} {second:?}");
}

#[tokio::test]
async fn requests_with_an_id_are_executed_once() {
    let (_replicas, client) = Replicas::start_licensed(1).await;
    let first = client.add_with_request_id("request-1", "pach-1", "").await.unwrap();
    let again = client.add_with_request_id("request-1", "pach-1", "").await.unwrap();
    // Only the digest of the secret is stored, so the retry returns another one. Both are valid.
    client.heartbeat("pach-1", &first, "2.11.6").await.unwrap();
    client.heartbeat("pach-1", &again, "2.11.6").await.unwrap();
    let other = client.add_with_request_id("request-2", "pach-1", "").await.unwrap_err();
    assert_eq!(other.message(), "cluster ID is not unique");
}

#[test]
fn codes_of_a_configured_authority_are_accepted() {
    let cli = Cli::new();
    let keygen = ["license", "keygen", "--out", "authority"];
    cli.ok(&keygen);
    let mode = fs::metadata(cli.home().join("authority.key")).unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0, "{mode:o}");
    assert_ne!(cli.run(&keygen).code, 0, "an existing key is not overwritten");
    let issue = [
        "license",
        "issue",
        "--key",
        "authority.key",
        "--expires",
        VALID_EXPIRY,
        "--max-clusters",
        "7",
    ];
    let code = cli.ok(&issue);
    let inspect = ["license", "inspect", "--license-public-key", "authority.pub"];
    let shown = cli.ok_with(&inspect, &code);
    assert!(shown.contains("2099-01-31") && shown.contains('7'), "{shown}");

    let key = cli.home().join("authority.pub");
    let flag = format!("--license-public-key={}", key.display());
    let replicas = Replicas::start_with(1, Setup::with_flags(&[&flag]));
    cli.context("es", &replicas.pachd_address(0));
    cli.ok(&["config", "set", "active-context", "es"]);
    cli.ok(&["config", "set", "active-enterprise-context", "es"]);
    cli.ok_with(&["license", "activate"], &code);
    assert!(cli.ok(&["license", "get-state"]).contains("ACTIVE"));
}

#[test]
fn codes_of_other_implementations_can_be_inspected() {
    let cli = Cli::new();
    fs::write(cli.home().join("tests.pub"), Authority::trusted().public_key()).unwrap();
    let inspect = ["license", "inspect", "--license-public-key", "tests.pub"];
    let shown = cli.ok_with(&inspect, &Authority::trusted().issue(VALID_EXPIRY));
    assert!(shown.contains("2099-01-31"), "{shown}");
    let ran = cli.run_with(&inspect, &Authority::untrusted().issue(VALID_EXPIRY));
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.out.contains("untrusted key"), "{ran:?}");
}
