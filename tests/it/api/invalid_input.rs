//! Invalid input to every method is rejected without a panic and without using much memory.

use std::fs;
use std::future::poll_fn;

use http_body_util::{BodyExt as _, Full};
use muster_pachyderm::auth_v2::ModifyMembersRequest;
use muster_pachyderm::license_v2::{AddClusterRequest, ListClustersRequest, UpdateClusterRequest};
use muster_proto::v1::ListAuditRequest;
use muster_proto::v1::audit_client::AuditClient;
use tonic::codec::CompressionEncoding;
use tonic::codegen::{Bytes, Service as _, http};
use tonic::{Code, Request, Status};

use crate::auth::access::DESTRUCTIVE;
use crate::support::auth::{ROOT_TOKEN, create_robot_token, start_with_auth, who_am_i, with_token};
use crate::support::authority::code;
use crate::support::client::{Client, MESSAGE_BYTES_MAX};
use crate::support::replicas::Replicas;
use crate::support::wait;

const MEMBER: &str = "grpc://member:1";
/// Limit for the memory of a replica with little data, whatever the requests are.
const MEMORY_MAX_KIB: u64 = 400 * 1024;

const EMPTY_MESSAGE: &[u8] = &[0, 0, 0, 0, 0];
const INVALID_MESSAGES: [&[u8]; 5] = [
    // A string field that is not UTF-8.
    &[0, 0, 0, 0, 4, 0x0a, 2, 0xff, 0xfe],
    // A length beyond the end of the message.
    &[0, 0, 0, 0, 3, 0x0a, 0x7f, 0x41],
    // Groups without an end.
    &[0, 0, 0, 0, 4, 0x0b, 0x0b, 0x0b, 0x0b],
    // A varint without an end.
    &[0, 0, 0, 0, 11, 0x08, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255],
    // Compressed without a negotiated algorithm.
    &[1, 0, 0, 0, 2, 0x0a, 0x00],
];

/// Texts that no response to invalid input may contain.
const FORBIDDEN_TEXTS: [&str; 3] =
    ["cluster ID or secret is not valid", "the auth service is not activated", "panic"];

fn add(id: &str, address: &str) -> AddClusterRequest {
    AddClusterRequest {
        id: id.to_owned(),
        address: address.to_owned(),
        ..AddClusterRequest::default()
    }
}

#[tokio::test]
async fn d11_invalid_and_too_long_fields_are_rejected() {
    let (_replicas, client) = Replicas::start_licensed(1).await;
    for id in ["a\nb", "a\0b", "\u{7f}", "\u{85}", "tab\t", &"x".repeat(4097)] {
        let refused = client.add(id, MEMBER).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{refused:?}");
        assert!(refused.message().contains("id"), "{refused:?}");
        assert!(!refused.message().contains('\n'), "{refused:?}");
    }
    for id in ["x", &"x".repeat(4096), "Zürich'; DROP TABLE 集群 --", " ", "../../etc/passwd"] {
        client.add(id, MEMBER).await.unwrap();
    }
    assert_eq!(client.clusters().await.unwrap().len(), 5);

    let huge = "x".repeat(1 << 20);
    let bad = [
        AddClusterRequest { address: huge.clone(), ..add("a", MEMBER) },
        AddClusterRequest { user_address: huge.clone(), ..add("b", MEMBER) },
        AddClusterRequest { cluster_deployment_id: huge.clone(), ..add("c", MEMBER) },
        AddClusterRequest { secret: huge.clone(), ..add("d", MEMBER) },
    ];
    for request in bad {
        let refused = client.add_cluster(request).await.unwrap_err();
        assert!(
            FORBIDDEN_TEXTS.iter().all(|text| !refused.message().contains(text)),
            "{refused:?}"
        );
    }
    let secret = client.add("pach-1", MEMBER).await.unwrap();
    let refused = client.heartbeat("pach-1", &secret, &huge).await.unwrap_err();
    assert!(FORBIDDEN_TEXTS.iter().all(|text| !refused.message().contains(text)), "{refused:?}");
    let update = UpdateClusterRequest {
        id: "pach-1".to_owned(),
        address: huge.clone(),
        ..UpdateClusterRequest::default()
    };
    client.update(update).await.unwrap_err();
    let refused = client.activate(&huge).await.unwrap_err();
    assert!(refused.message().len() < 4096, "the message contains the input");
    assert_eq!(client.clusters().await.unwrap().len(), 6);
}

#[tokio::test]
async fn empty_and_invalid_messages_are_handled_by_every_method() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    // `DeleteAll` ignores unknown fields and would succeed.
    for path in methods().into_iter().filter(|path| !path.ends_with("/DeleteAll")) {
        for body in INVALID_MESSAGES {
            if let Err(status) = send(&client, path, body).await {
                assert!(
                    FORBIDDEN_TEXTS[..1].iter().all(|text| !status.message().contains(text)),
                    "{path}"
                );
            }
        }
    }
    assert_eq!(client.license().await.unwrap().activation_code, code());
    for path in methods() {
        if let Err(status) = send(&client, path, EMPTY_MESSAGE).await {
            assert_ne!(status.code(), Code::Aborted, "{path}: {status:?}");
        }
    }
    client.version().await.unwrap();
    assert_no_panic(&replicas);
}

/// While auth is off, most methods reject requests before they decode them.
#[tokio::test]
async fn invalid_messages_with_a_valid_token_cause_no_panic() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    for path in methods().into_iter().filter(|path| !DESTRUCTIVE.contains(path)) {
        for body in [EMPTY_MESSAGE].into_iter().chain(INVALID_MESSAGES) {
            if let Err(status) = send_with_token(&client, path, body, ROOT_TOKEN).await {
                // Agents authenticate with a secret in the message.
                let is_of_agent = path.starts_with("/muster.v1.Agent/");
                assert!(
                    is_of_agent || status.code() != Code::Unauthenticated,
                    "{path}: {status:?}"
                );
            }
        }
    }
    who_am_i(&client, ROOT_TOKEN).await.unwrap();
    assert_no_panic(&replicas);
}

/// Panics are reported only in the log.
fn assert_no_panic(replicas: &Replicas) {
    let printed = replicas.log_text(0);
    assert!(!printed.contains("panicked"), "{printed}");
}

#[tokio::test]
async fn messages_over_20_mib_are_rejected_without_using_memory() {
    let mut replicas = Replicas::start(1);
    let client = replicas.client(0);
    let huge = "x".repeat(21 * 1024 * 1024);
    let refused = client.activate(&huge).await.unwrap_err();
    assert!(
        matches!(
            refused.code(),
            Code::ResourceExhausted | Code::OutOfRange | Code::Unavailable | Code::Unknown
        ),
        "{:?}",
        refused.code()
    );
    // A frame with the length of 1 GiB, but little data.
    let client = replicas.client(0);
    for path in methods() {
        send(&client, path, &[0, 0x40, 0, 0, 0, 1, 2, 3]).await.unwrap_err();
    }
    let memory = memory_kib(replicas.process(0).id());
    assert!(memory < MEMORY_MAX_KIB, "{memory} KiB");
    replicas.client(0).version().await.unwrap();
}

/// A message of empty names, which needs far more memory after it is decoded.
fn empty_names(bytes: u32) -> Vec<u8> {
    let mut body = vec![0];
    body.extend(bytes.to_be_bytes());
    body.extend([0x12, 0].repeat(bytes as usize / 2));
    body
}

#[tokio::test]
async fn large_requests_are_authorized_before_they_are_decoded() {
    const PATH: &str = "/auth_v2.API/ModifyMembers";
    let mut replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let nobody = create_robot_token(&client, "nobody", 0).await;
    let large = empty_names(19 << 20);
    for (token, code, text) in [
        ("", Code::Unauthenticated, "no authentication token (try logging in)"),
        ("guess", Code::Unauthenticated, "provided auth token is corrupted or has expired"),
        (&nobody, Code::PermissionDenied, "not authorized to perform this operation"),
        (ROOT_TOKEN, Code::ResourceExhausted, "the request is larger than"),
    ] {
        let refused = send_with_token(&client, PATH, &large, token).await.unwrap_err();
        assert_eq!(refused.code(), code, "{refused:?}");
        assert!(refused.message().contains(text), "{refused:?}");
    }
    let refused =
        send_with_token(&client, PATH, &empty_names(4 << 20), ROOT_TOKEN).await.unwrap_err();
    assert_eq!(refused.message(), "the maximum of 4096 members is reached");
    for open in ["/license_v2.API/Heartbeat", "/auth_v2.API/WhoAmI", "/muster.v1.Fleet/List"] {
        let refused = send_with_token(&client, open, &large, ROOT_TOKEN).await.unwrap_err();
        assert_eq!(refused.code(), Code::ResourceExhausted, "{open}: {refused:?}");
    }
    let memory = memory_kib(replicas.process(0).id());
    assert!(memory < MEMORY_MAX_KIB, "{memory} KiB");

    // The rejections are audited like those of small requests.
    wait::until_ok("the audit records of the rejections", || async {
        let request = with_token(ListAuditRequest::default(), ROOT_TOKEN);
        let mut audit = AuditClient::new(client.channel.clone());
        let records = audit.list(request).await.unwrap().into_inner().records;
        let refusals: Vec<String> = records.into_iter().map(|record| record.refusal).collect();
        let wanted = ["TOKEN_ABSENT", "TOKEN_UNKNOWN", "NOT_AUTHORIZED"];
        let all = wanted.iter().all(|refusal| refusals.iter().any(|it| it == refusal));
        if all { Ok(()) } else { Err(format!("{refusals:?}")) }
    })
    .await;
}

#[tokio::test]
async fn decompression_bombs_are_rejected() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let add = vec!["user:a".to_owned(); 4000];
    let usual = ModifyMembersRequest { group: "group:g".to_owned(), add, remove: Vec::new() };
    let bomb = ModifyMembersRequest { add: vec!["a".repeat(10_000); 1000], ..usual.clone() };
    let mut auth = client.auth.clone().send_compressed(CompressionEncoding::Gzip);
    auth = auth.max_encoding_message_size(MESSAGE_BYTES_MAX);
    auth.modify_members(with_token(usual, ROOT_TOKEN)).await.unwrap();
    let refused = auth.modify_members(with_token(bomb.clone(), "")).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated, "{refused:?}");
    let refused = auth.modify_members(with_token(bomb, ROOT_TOKEN)).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
}

#[tokio::test]
async fn unknown_methods_and_invalid_metadata_are_handled() {
    let (_replicas, client) = Replicas::start_licensed(1).await;
    for (path, text) in [
        ("/license_v2.API/Nothing", "unknown method Nothing for service license_v2.API"),
        ("/license.API/Activate", "unknown service license.API"),
        ("/x/y", "unknown service x"),
    ] {
        let refused = send(&client, path, &[0, 0, 0, 0, 0]).await.unwrap_err();
        assert_eq!((refused.code(), refused.message()), (Code::Unimplemented, text));
    }
    client.heartbeat("", "", "").await.unwrap_err();
    for (name, value) in [
        ("authn-token", ""),
        ("authn-token", "never issued"),
        ("muster-request-id", ""),
        ("muster-request-id", &"x".repeat(5000)),
        ("grpc-timeout", "99999999H"),
        ("grpc-timeout", "soon"),
    ] {
        let mut request = Request::new(ListClustersRequest {});
        request.metadata_mut().insert(name, value.parse().unwrap());
        drop(client.license.clone().list_clusters(request).await);
    }
    client.clusters().await.unwrap();
}

#[tokio::test]
async fn only_the_command_line_of_pachctl_may_be_long_metadata() {
    let (_replicas, client) = Replicas::start_licensed(1).await;
    let list = async |name: &'static str| {
        let mut request = Request::new(ListClustersRequest {});
        request.metadata_mut().insert(name, "x".repeat(200_000).parse().unwrap());
        client.license.clone().list_clusters(request).await
    };
    list("command").await.unwrap();
    assert_eq!(list("other").await.unwrap_err().code(), Code::ResourceExhausted);
    client.clusters().await.unwrap();
}

/// The paths of all methods in the compiled descriptors.
fn methods() -> Vec<&'static str> {
    use prost::Message as _;
    let set = prost_types::FileDescriptorSet::decode(muster_proto::DESCRIPTORS).unwrap();
    let mut found = Vec::new();
    for file in &set.file {
        for service in &file.service {
            for method in &service.method {
                let (package, service) = (file.package(), service.name());
                let path = format!("/{package}.{service}/{}", method.name());
                found.push(&*Box::leak(path.into_boxed_str()));
            }
        }
    }
    assert!(found.len() > 50, "{found:?}");
    found
}

/// Sends a request with this body, and returns the status.
async fn send(client: &Client, path: &str, body: &[u8]) -> Result<(), Status> {
    send_with_token(client, path, body, "").await
}

async fn send_with_token(
    client: &Client,
    path: &str,
    body: &[u8],
    token: &str,
) -> Result<(), Status> {
    let mut request = http::Request::builder().method("POST");
    if !token.is_empty() {
        request = request.header("authn-token", token);
    }
    let request = request
        .uri(format!("http://localhost{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(tonic::body::Body::new(Full::new(Bytes::copy_from_slice(body))))
        .unwrap();
    let mut channel = client.channel.clone();
    let lost = |error: tonic::transport::Error| Status::unavailable(error.to_string());
    poll_fn(|context| channel.poll_ready(context)).await.map_err(lost)?;
    let response = channel.call(request).await.map_err(lost)?;
    let mut status = Status::from_header_map(response.headers());
    if status.is_none() {
        // Its stream does not end.
        if path.ends_with("/Watch") {
            return Ok(());
        }
        let body = response.into_body().collect().await?;
        status = body.trailers().and_then(Status::from_header_map);
    }
    let status = status.unwrap();
    if status.code() == Code::Ok { Ok(()) } else { Err(status) }
}

fn memory_kib(process: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}
