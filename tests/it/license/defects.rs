//! Defects of Pachyderm's enterprise server that Muster must not have.

use std::time::Duration;

use muster_pachyderm::enterprise_v2::State;
use tokio::time::timeout;

use crate::support::auth::{SELF_ADDRESS, activate_enterprise};
use crate::support::authority::{Authority, PAST_EXPIRY, VALID_EXPIRY_SECONDS, code};
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

#[tokio::test]
async fn d12_server_starts_with_an_expired_license_in_the_environment() {
    let variables = [
        ("LICENSE_KEY", Authority::trusted().issue(PAST_EXPIRY)),
        ("ENTERPRISE_SECRET", "a secret".into()),
    ];
    let env = variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let mut replicas = Replicas::start_with(1, Setup { env, ..Setup::default() });
    for _ in 0..2 {
        wait::until_ok("the expired license", || async {
            let state = replicas.client(0).license_state().await.map_err(|e| e.to_string())?;
            if state == State::Expired { Ok(()) } else { Err(format!("{state:?}")) }
        })
        .await;
        replicas.restart(0);
    }
    replicas.wait_log_line(0, &["ERROR", "license expired"]);
}

#[tokio::test]
async fn d20_d25_a_rejected_heartbeat_is_logged_and_keeps_the_expiry() {
    let replicas = Replicas::start(1);
    let client = replicas.client(0);
    activate_enterprise(&client).await;
    client.delete("localhost").await.unwrap();
    client.enterprise_heartbeat().await.unwrap();
    let standing = client.enterprise_info().await.unwrap();
    assert_eq!(standing.state(), State::HeartbeatFailed);
    assert_eq!(standing.info.unwrap().expires.unwrap().seconds, VALID_EXPIRY_SECONDS);
    assert_eq!(standing.activation_code, "");
    replicas.wait_log_line(0, &["ERROR", "heartbeat rejected"]);
}

#[tokio::test]
async fn d21_acknowledged_changes_are_visible_on_every_replica() {
    let replicas = Replicas::start(3);
    let client = replicas.client(0);
    activate_enterprise(&client).await;
    for _ in 0..5 {
        client.deactivate_enterprise().await.unwrap();
        for at in 0..3 {
            assert_eq!(replicas.client(at).enterprise_state().await.unwrap(), State::None);
        }
        client.activate_enterprise(SELF_ADDRESS, "localhost", "localhost").await.unwrap();
        for at in 0..3 {
            assert_eq!(replicas.client(at).enterprise_state().await.unwrap(), State::Active);
        }
    }
}

#[tokio::test]
async fn d22_enterprise_activation_is_atomic_and_survives_a_kill() {
    let mut replicas = Replicas::start(1);
    activate_enterprise(&replicas.client(0)).await;
    // Killed during the request, ever later, and at last after the response.
    for micros in [300, 1_000, 3_000, 10_000, 90_000_000] {
        let client = replicas.client(0);
        client.deactivate_enterprise().await.unwrap();
        let joining = client.activate_enterprise(SELF_ADDRESS, "localhost", "localhost");
        let response = timeout(Duration::from_micros(micros), joining).await;
        replicas.restart(0);
        let client = replicas.client(0);
        let standing = client.enterprise_info().await.unwrap();
        if standing.state() == State::None {
            assert!(response.is_err(), "an acknowledged activation is lost");
            assert_eq!((standing.info, standing.activation_code.as_str()), (None, ""));
            continue;
        }
        assert_eq!(standing.state(), State::Active);
        assert_eq!(client.enterprise_code().await.unwrap().activation_code, code());
        client.enterprise_heartbeat().await.unwrap();
        assert_eq!(client.enterprise_state().await.unwrap(), State::Active);
    }
}

#[tokio::test]
async fn d23_heartbeats_close_their_connections() {
    let (server, server_client) = Replicas::start_licensed(1).await;
    let secret = server_client.add("other", "grpc://member:30650").await.unwrap();
    let key = server.folder().join("data-key");
    std::fs::write(&key, "a data key that is long enough to be one").unwrap();
    let flag = format!("--data-key-file={}", key.display());
    let member = Replicas::start_with(1, Setup::with_flags(&[&flag]));
    let client = member.client(0);
    let open = || server.metric(0, "muster_connections{listener=\"api\"}");
    let before = wait::until("the metric of connections", open);
    client.activate_enterprise(&server.pachd_address(0), "other", &secret).await.unwrap();
    for _ in 0..20 {
        client.enterprise_heartbeat().await.unwrap();
    }
    wait::until("the connections of 21 heartbeats to be closed", || {
        open().filter(|now| *now <= before)
    });
}
