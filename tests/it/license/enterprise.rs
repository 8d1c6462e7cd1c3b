//! `enterprise_v2.API` of a server that is registered with itself.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_pachyderm::auth_v2::ActivateRequest;
use muster_pachyderm::enterprise_v2::State;
use tonic::Code;

use crate::support::auth::{SELF_ADDRESS, activate_enterprise, register_itself};
use crate::support::authority::{VALID_EXPIRY_SECONDS, code};
use crate::support::replicas::Replicas;

#[tokio::test]
async fn enterprise_state_follows_the_license_and_the_registration() {
    let replicas = Replicas::start(3);
    let client = replicas.client(0);
    activate_enterprise(&client).await;
    for at in 0..3 {
        assert_eq!(replicas.client(at).enterprise_state().await.unwrap(), State::Active);
    }
    let activated = client.enterprise_info().await.unwrap();
    assert_eq!(activated.info.unwrap().expires.unwrap().seconds, VALID_EXPIRY_SECONDS);
    // `GetState` returns the activation code without its signature, `GetActivationCode` all of it.
    let redacted = String::from_utf8(STANDARD.decode(&activated.activation_code).unwrap()).unwrap();
    assert!(redacted.starts_with(r#"{"Token":"{\"expiry\":"#), "{redacted}");
    assert!(redacted.ends_with(r#","Signature":""}"#), "{redacted}");
    let stored = client.enterprise_code().await.unwrap();
    assert_eq!((stored.state(), stored.activation_code), (State::Active, code()));

    client.activate_until(&code(), Some(1_600_000_000)).await.unwrap();
    let expired = client.enterprise_info().await.unwrap();
    assert_eq!(expired.state(), State::Expired);
    assert_eq!(expired.activation_code, activated.activation_code);
    assert_eq!(client.enterprise_code().await.unwrap().activation_code, code());
    client.activate(&code()).await.unwrap();
    assert_eq!(client.enterprise_state().await.unwrap(), State::Active);

    client.delete("localhost").await.unwrap();
    client.enterprise_heartbeat().await.unwrap();
    let failed = client.enterprise_info().await.unwrap();
    assert_eq!(failed.state(), State::HeartbeatFailed);
    assert_eq!(failed.info.unwrap().expires.unwrap().seconds, VALID_EXPIRY_SECONDS);
    register_itself(&client).await;
    client.enterprise_heartbeat().await.unwrap();
    assert_eq!(client.enterprise_state().await.unwrap(), State::Active);

    for _ in 0..2 {
        client.deactivate_enterprise().await.unwrap();
        assert_eq!(client.enterprise_state().await.unwrap(), State::None);
    }
    assert_eq!(client.license_state().await.unwrap(), State::Active);
    assert_eq!(client.clusters().await.unwrap().len(), 1);
}

#[tokio::test]
async fn registration_needs_an_address_and_the_right_secret() {
    let replicas = Replicas::start(1);
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    register_itself(&client).await;
    let rejected = client.activate_enterprise("", "localhost", "localhost").await.unwrap_err();
    let text = "could not parse the pachd address: no pachd address specified";
    assert!(rejected.message().contains(text), "{rejected:?}");
    let rejected =
        client.activate_enterprise(SELF_ADDRESS, "localhost", "wrong").await.unwrap_err();
    assert_eq!(rejected.code(), Code::Unavailable);
    assert!(rejected.message().contains("with this secret"), "{rejected:?}");
    assert_eq!(client.enterprise_state().await.unwrap(), State::None);
    let rejected = client.auth.clone().activate(ActivateRequest::default()).await.unwrap_err();
    assert!(rejected.message().starts_with("Pachyderm Enterprise is not active"), "{rejected:?}");

    // The address of the server is recognized as its own.
    client.activate_enterprise(&replicas.pachd_address(0), "localhost", "localhost").await.unwrap();
    assert_eq!(client.enterprise_state().await.unwrap(), State::Active);

    client.add("added", "grpc://added:1650").await.unwrap();
    let clusters = client.clusters().await.unwrap();
    let clusters: Vec<_> =
        clusters.iter().map(|it| (it.id.as_str(), it.address.as_str())).collect();
    assert_eq!(clusters, [("added", "grpc://added:1650"), ("localhost", SELF_ADDRESS)]);
    let users = client.user_clusters().await.unwrap();
    let users: Vec<&str> = users.iter().map(|cluster| cluster.id.as_str()).collect();
    assert_eq!(users, ["added"], "the server itself is not listed for users");
}
