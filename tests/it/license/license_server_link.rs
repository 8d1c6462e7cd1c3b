//! A server that is registered with another license server, and the grace period of a license.

use muster_pachyderm::enterprise_v2::{HeartbeatRequest, State};
use serde_json::json;
use tonic::Code;

use crate::support::authority::{Authority, PAST_EXPIRY, VALID_EXPIRY_SECONDS, code};
use crate::support::client::Client;
use crate::support::identity_admin::setup_with_data_key;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

/// A license server with a registration of the cluster `other`, and its secret.
async fn start_license_server() -> (Replicas, Client, String) {
    let (replicas, client) = Replicas::start_licensed(1).await;
    let secret = client.add("other", "grpc://other:1650").await.unwrap();
    (replicas, client, secret)
}

async fn wait_state(client: &Client, state: State) {
    wait::until_ok("the enterprise state", || async {
        let found = client.enterprise_state().await.map_err(|status| status.to_string())?;
        if found == state { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

#[tokio::test]
async fn enterprise_state_follows_another_license_server() {
    let (mut upstream, upstream_client, secret) = start_license_server().await;
    let (_folder, mut setup) = setup_with_data_key();
    setup.flags.push("--own-heartbeat-interval=1s".to_owned());
    let mut replicas = Replicas::start_with(3, setup);
    let client = replicas.client(0);
    let address = upstream.pachd_address(0);

    let rejected = client.activate_enterprise(&address, "other", "wrong").await.unwrap_err();
    assert_eq!(rejected.code(), Code::Unavailable);
    assert!(rejected.message().contains("with this secret"), "{rejected:?}");
    assert_eq!(client.enterprise_state().await.unwrap(), State::None);

    client.activate_enterprise(&address, "other", &secret).await.unwrap();
    for at in 0..3 {
        assert_eq!(replicas.client(at).enterprise_state().await.unwrap(), State::Active);
    }
    let info = client.enterprise_info().await.unwrap().info.unwrap();
    assert_eq!(info.expires.unwrap().seconds, VALID_EXPIRY_SECONDS);
    assert_eq!(client.enterprise_code().await.unwrap().activation_code, code());
    assert_eq!(client.license_state().await.unwrap(), State::None, "the server has no license");

    // The leader sends heartbeats regularly.
    let first = upstream_client.cluster("other").await.unwrap().unwrap();
    assert!(!first.auth_enabled);
    wait::until_ok("another heartbeat", || async {
        let later = upstream_client.cluster("other").await.unwrap().unwrap();
        if later.last_heartbeat == first.last_heartbeat { Err("none yet") } else { Ok(()) }
    })
    .await;

    // So does the next leader.
    let leader = replicas.leader().await;
    replicas.kill(leader);
    let client = replicas.client(replicas.follower().await);
    upstream_client.delete("other").await.unwrap();
    wait_state(&client, State::HeartbeatFailed).await;
    let request = muster_pachyderm::license_v2::AddClusterRequest {
        id: "other".to_owned(),
        address: "grpc://other:1650".to_owned(),
        secret: secret.clone(),
        ..Default::default()
    };
    upstream_client.add_cluster(request).await.unwrap();
    client.enterprise_heartbeat().await.unwrap();
    assert_eq!(client.enterprise_state().await.unwrap(), State::Active);

    // An unreachable license server does not change the state.
    upstream.kill(0);
    // The response is sent shortly before the deadline, which a busy replica can miss.
    let failed = wait::until_ok("a response before the deadline", || async {
        let mut request = tonic::Request::new(HeartbeatRequest {});
        request.set_timeout(std::time::Duration::from_secs(4));
        let failed = client.enterprise.clone().heartbeat(request).await.unwrap_err();
        let is_late = [Code::Cancelled, Code::DeadlineExceeded].contains(&failed.code());
        if is_late { Err(failed) } else { Ok(failed) }
    })
    .await;
    assert_eq!(failed.code(), Code::Unavailable, "{failed:?}");
    assert_eq!(client.enterprise_state().await.unwrap(), State::Active);

    client.deactivate_enterprise().await.unwrap();
    assert_eq!(client.enterprise_state().await.unwrap(), State::None);
    for at in 0..3 {
        assert!(!replicas.log_text(at).contains(&secret), "the secret is in the log of {at}");
        for secret in [&secret, &code()] {
            let mut grep = std::process::Command::new("grep");
            let found =
                grep.args(["-r", "-q", "-F", secret]).arg(replicas.data_folder(at)).status();
            assert!(!found.unwrap().success(), "{secret} is in the data of {at}");
        }
    }
}

#[tokio::test]
async fn registration_with_another_license_server_needs_a_data_key() {
    let (upstream, _client, secret) = start_license_server().await;
    let replicas = Replicas::start(1);
    let rejected =
        replicas.client(0).activate_enterprise(&upstream.pachd_address(0), "other", &secret).await;
    let rejected = rejected.unwrap_err();
    assert_eq!(rejected.code(), Code::FailedPrecondition);
    assert!(rejected.message().contains("--data-key-file"), "{rejected:?}");
}

#[tokio::test]
async fn license_in_the_grace_period_is_active_with_warnings() {
    let code = Authority::trusted()
        .issue_with_claims(&json!({ "expiry": PAST_EXPIRY, "grace_days": 30_000 }));
    let env = [("LICENSE_KEY", code.as_str()), ("ENTERPRISE_SECRET", "an enterprise secret")];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    let replicas = Replicas::start_with(1, Setup { env, ..Setup::default() });
    let client = replicas.client(0);
    wait_state(&client, State::Active).await;
    let license = client.license().await.unwrap();
    assert_eq!(license.state(), State::Active);
    let expired = license.info.unwrap().expires.unwrap().seconds;
    assert_eq!(expired, 1_582_934_400, "the signed expiry");

    let secret = client.add("a", "grpc://a:1").await.unwrap();
    let license = client.heartbeat("a", &secret, "2.11.6").await.unwrap();
    let end = license.expires.unwrap().seconds;
    assert_eq!(end, expired + 30_000 * 86_400, "clusters receive the end of the grace period");

    let warnings = client.inspect().await.unwrap().warnings;
    assert!(warnings.iter().any(|it| it.contains("grace period of 30000 days")), "{warnings:?}");
    wait::until("the metric of the grace period", || {
        let value = replicas.metric(0, "muster_license_state{state=\"grace\"}");
        (value == Some(1)).then_some(())
    });
    replicas.wait_log_line(0, &["in the grace period"]);
}

#[tokio::test]
async fn earlier_expiry_ends_the_grace_period() {
    let replicas = Replicas::start(1);
    let client = replicas.client(0);
    let claims = json!({ "expiry": "2099-01-31T00:00:00Z", "grace_days": 30_000 });
    let code = Authority::trusted().issue_with_claims(&claims);
    client.activate_until(&code, Some(1_600_000_000)).await.unwrap();
    assert_eq!(client.license_state().await.unwrap(), State::Expired);
}
