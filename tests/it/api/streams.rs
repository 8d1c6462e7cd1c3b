//! Streams end with an error when they are not read, their token is revoked, or their replica has
//! lost the quorum.

use std::fs;

use futures::{StreamExt as _, TryStreamExt as _};
use muster_pachyderm::auth_v2::RevokeAuthTokenRequest;
use muster_proto::v1::audit_client::AuditClient;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::{EventsRequest, ExportAuditRequest, WatchRequest, WatchResponse};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

use crate::support::auth::{
    ROOT_TOKEN, TOKEN_UNKNOWN, create_robot_token, set_roles, start_with_auth, with_token,
};
use crate::support::authority::code;
use crate::support::process::Process;
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::wait;

/// A connection whose streams receive only a few bytes until they are read.
async fn narrow_channel(replicas: &Replicas) -> Channel {
    let endpoint = Endpoint::from_shared(replicas.address(0)).unwrap();
    endpoint.initial_stream_window_size(1024).connect().await.unwrap()
}

async fn watch(channel: &Channel, token: &str) -> Result<Streaming<WatchResponse>, Status> {
    let request = with_token(WatchRequest::default(), token);
    Ok(FleetClient::new(channel.clone()).watch(request).await?.into_inner())
}

/// Reads a stream up to its error.
async fn error_of<T>(mut stream: Streaming<T>) -> Status {
    let read = async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "the stream ended without an error"),
                Err(status) => return status,
            }
        }
    };
    tokio::time::timeout(wait::TIMEOUT, read).await.unwrap()
}

#[tokio::test]
async fn one_principal_cannot_keep_out_others_and_loses_its_streams_with_its_token() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let (token, second) =
        (create_robot_token(&client, "r", 0).await, create_robot_token(&client, "r", 0).await);
    set_roles(&client, ROOT_TOKEN, "robot:r", &["licenseAdmin", "debugger"]).await.unwrap();
    let channel = narrow_channel(&replicas).await;
    let mut unread = Vec::new();
    for _ in 0..128 {
        unread.push(watch(&channel, &token).await.unwrap());
    }
    let export = with_token(ExportAuditRequest::default(), &second);
    let refused = AuditClient::new(channel.clone()).export(export).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(refused.message().contains("watchers-principal"), "{refused:?}");
    watch(&channel, ROOT_TOKEN).await.unwrap().message().await.unwrap().unwrap();

    let revoke = with_token(RevokeAuthTokenRequest { token }, ROOT_TOKEN);
    client.auth.clone().revoke_auth_token(revoke).await.unwrap();
    assert_eq!(error_of(unread.pop().unwrap()).await.message(), TOKEN_UNKNOWN);
    wait::until_ok("a free permit", || watch(&channel, &second)).await;
}

#[tokio::test]
async fn a_stream_that_is_not_read_ends() {
    let replicas = Replicas::start_with(1, Setup::with_flags(&["--request-timeout=3s"]));
    let client = replicas.client(0);
    // On a busy machine, any request may exceed the short timeout.
    let code = code();
    wait::until_ok("a license", || client.activate(&code)).await;
    let channel = narrow_channel(&replicas).await;
    let follow = || async {
        let request = EventsRequest { follow: true, cluster: "none".to_owned(), ..<_>::default() };
        FleetClient::new(client.channel.clone()).events(request).await
    };
    let mut unread = Vec::new();
    for _ in 0..255 {
        unread.push(wait::until_ok("a stream of events", follow).await);
    }
    // The last permit shows when the server has ended the stream.
    let stalled = wait::until_ok("the last permit", || watch(&channel, "")).await;
    wait::until_ok("an export", || async {
        AuditClient::new(client.channel.clone()).export(ExportAuditRequest::default()).await
    })
    .await;
    let (address, number) = ("x".repeat(4000), std::cell::Cell::new(0));
    wait::until_ok("the end of the stream", || async {
        let ids = (0..16).map(|_| format!("c{}", number.replace(number.get() + 1)));
        let added = ids.map(|id| {
            let (client, address) = (&client, &address);
            async move { client.add(&id, address).await }
        });
        futures::stream::iter(added).buffered(16).try_collect::<Vec<_>>().await?;
        watch(&channel, "").await
    })
    .await;
    let status = error_of(stalled).await;
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status:?}");
    assert!(status.message().contains("did not read"), "{status:?}");
}

#[tokio::test]
async fn streams_end_without_a_quorum_and_the_command_line_continues_later() {
    let (mut replicas, client) = Replicas::start_licensed(3).await;
    client.wait_newest_level().await;
    client.add("before", "grpc://member:1").await.unwrap();
    let file = replicas.folder().join("events");
    let mut command = muster();
    command.args(["cluster", "events", "--follow", "--address", &replicas.pachd_address(0)]);
    let _follower = Process::spawn("events", &mut command, &file);
    let wait_printed = |text: &str| {
        wait::until(text, || fs::read_to_string(&file).ok()?.contains(text).then_some(()));
    };
    wait_printed("cluster before registered");
    let stream = watch(&replicas.client(0).channel, "").await.unwrap();

    replicas.kill(1);
    replicas.kill(2);
    assert_eq!(error_of(stream).await.code(), Code::Unavailable);
    wait_printed("cannot reach a majority of the voters");

    replicas.launch(1);
    let client = replicas.client(0);
    wait::until_ok("a quorum", || client.add_with_request_id("after", "after", "s")).await;
    wait_printed("cluster after registered");
}
