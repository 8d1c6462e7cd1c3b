//! Rate limits of failed attempts and of requests without a token.

use std::collections::BTreeSet;
use std::time::Duration;

use http_body_util::StreamBody;
use muster_pachyderm::auth_v2::{
    AuthenticateRequest, GetOidcLoginRequest, OidcConfig, SetConfigurationRequest, WhoAmIRequest,
};
use muster_pachyderm::google::rpc::{RetryInfo, Status as Details};
use muster_pachyderm::license_v2::HeartbeatRequest;
use muster_state::access::AccessRule;
use muster_state::rpcs::{RPCS, Rpc};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tokio::task::JoinSet;
use tonic::client::Grpc;
use tonic::codegen::Bytes;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use crate::support::auth::{
    AUTH_OFF, ROOT_TOKEN, TOKEN_EXPIRED, TOKEN_UNKNOWN, create_robot_token, start_setup_with_auth,
    who_am_i, with_token,
};
use crate::support::authority::code;
use crate::support::client::Client;
use crate::support::mock_oidc_provider::MockOidcProvider;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, ports, wait};

const MEMBER: &str = "grpc://member:30650";
const ID_OR_SECRET_INVALID: &str = "cluster ID or secret is not valid";
/// Texts that clients match. The errors of rate limits must not contain them.
const MATCHED: [&str; 6] = [
    ID_OR_SECRET_INVALID,
    TOKEN_UNKNOWN,
    AUTH_OFF,
    "no authentication token",
    "not authorized to perform this operation",
    TOKEN_EXPIRED,
];

/// Rate limits apply to the loopback, and clients set their address like a trusted proxy.
fn rate_limited(flags: &[&str]) -> Setup {
    Setup::with_flags(&[&["--limit-loopback", "--trusted-proxy=127.0.0.1"], flags].concat())
}

/// Sets the client address of a request.
fn with_client_address<T>(address: &str, mut request: Request<T>) -> Request<T> {
    request.metadata_mut().insert("x-forwarded-for", address.parse().unwrap());
    request
}

async fn heartbeat_from(
    client: &Client,
    address: &str,
    id: &str,
    secret: &str,
) -> Result<(), Status> {
    let request = HeartbeatRequest {
        id: id.to_owned(),
        secret: secret.to_owned(),
        ..HeartbeatRequest::default()
    };
    client
        .license
        .clone()
        .heartbeat(with_client_address(address, Request::new(request)))
        .await
        .map(drop)
}

/// The delay in seconds that the error requests, which must be in its details and in a header.
fn assert_rate_limited(refused: &Status) -> i64 {
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
    for text in MATCHED {
        assert!(!refused.message().contains(text), "{refused:?}");
    }
    let details = Details::decode(refused.details()).unwrap();
    assert_eq!(details.details[0].type_url, "type.googleapis.com/google.rpc.RetryInfo");
    let hint = RetryInfo::decode(details.details[0].value.as_slice()).unwrap();
    let seconds = hint.retry_delay.unwrap().seconds;
    let header = refused.metadata().get("retry-after").unwrap().to_str().unwrap();
    assert!(header.parse::<i64>().unwrap() >= seconds.max(1), "{header}");
    seconds
}

#[tokio::test]
async fn d04_failed_heartbeats_are_limited_without_a_rejection() {
    let replicas = Replicas::start_with(1, rate_limited(&[]));
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let secret = client.add("pach-1", MEMBER).await.unwrap();
    let other = client.add("pach-2", MEMBER).await.unwrap();
    for guess in 0..10 {
        let wrong =
            heartbeat_from(&client, "192.0.2.1", "pach-1", &guess.to_string()).await.unwrap_err();
        assert!(wrong.message().contains("with this secret"), "{wrong:?}");
    }
    for secret in ["11", "12", &secret] {
        let refused = heartbeat_from(&client, "192.0.2.1", "pach-1", secret).await.unwrap_err();
        assert!((1..=30).contains(&assert_rate_limited(&refused)), "{refused:?}");
    }
    heartbeat_from(&client, "192.0.2.1", "pach-2", &other).await.unwrap();
    heartbeat_from(&client, "192.0.2.2", "pach-1", &secret).await.unwrap();

    // IPv6 addresses are limited per network.
    for guess in 0..10 {
        let address = format!("2001:db8::{guess:x}");
        let wrong = heartbeat_from(&client, &address, "pach-1", "guess").await.unwrap_err();
        assert!(wrong.message().contains("with this secret"), "{wrong:?}");
    }
    assert_rate_limited(
        &heartbeat_from(&client, "2001:db8::ffff", "pach-1", "guess").await.unwrap_err(),
    );
    heartbeat_from(&client, "2001:db8:0:1::1", "pach-1", &secret).await.unwrap();

    let rejected = replicas.metric(0, "muster_rate_limited_total{lane=\"heartbeat-secret\"}");
    assert_eq!(rejected, Some(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn valid_heartbeats_of_one_address_are_not_limited() {
    const FLEET: usize = 300;
    let mut replicas = Replicas::start_with(3, rate_limited(&[]));
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let mut secrets = Vec::new();
    for number in 0..FLEET {
        secrets.push(client.add(&format!("pach-{number}"), MEMBER).await.unwrap());
    }
    let all_beat = async |replicas: &Replicas| {
        let running: Vec<usize> = (0..3).filter(|at| replicas.is_running(*at)).collect();
        let clients: Vec<Client> = running.iter().map(|at| replicas.client(*at)).collect();
        let mut beats = JoinSet::new();
        for (number, secret) in secrets.iter().cloned().enumerate() {
            let client = clients[number % clients.len()].clone();
            beats.spawn(async move {
                let id = format!("pach-{number}");
                heartbeat_from(&client, "192.0.2.1", &id, &secret)
                    .await
                    .map_err(|status| status.code())
            });
        }
        beats.join_all().await
    };
    assert!(all_beat(&replicas).await.iter().all(Result::is_ok));
    replicas.kill(replicas.leader().await);
    wait::until_ok("acknowledged heartbeats of all clusters", || async {
        let responses = all_beat(&replicas).await;
        let failed: BTreeSet<String> =
            responses.iter().filter_map(|it| it.err()).map(|code| format!("{code:?}")).collect();
        if failed.is_empty() { Ok(()) } else { Err(format!("{failed:?}")) }
    })
    .await;
    assert!(all_beat(&replicas).await.iter().all(Result::is_ok));
    for at in (0..3).filter(|at| replicas.is_running(*at)) {
        let metrics = replicas.metrics(at);
        assert!(!metrics.contains("muster_rate_limited_total{"), "{metrics}");
    }
}

#[tokio::test]
async fn invalid_tokens_are_limited_but_known_callers_are_not() {
    let replicas = start_setup_with_auth(1, rate_limited(&["--rate-limit=token=5/10m"])).await;
    let client = replicas.client(0);
    let known = create_robot_token(&client, "known", 0).await;
    let fresh = create_robot_token(&client, "fresh", 0).await;
    let username = |address: &'static str, token: &str| {
        let request = with_client_address(address, with_token(WhoAmIRequest {}, token));
        let mut auth = client.auth.clone();
        async move { auth.who_am_i(request).await.map(|response| response.into_inner().username) }
    };
    assert_eq!(username("192.0.2.1", &known).await.unwrap(), "robot:known");
    for guess in ["a", "b", "c", "d", "e"] {
        assert_eq!(username("192.0.2.1", guess).await.unwrap_err().message(), TOKEN_UNKNOWN);
    }
    // The error is the same for valid and invalid tokens.
    for token in ["f", &fresh] {
        assert_rate_limited(&username("192.0.2.1", token).await.unwrap_err());
    }
    // A request to a public method, which accepts any token, does not change that.
    for token in ["g", &fresh] {
        let version = with_client_address("192.0.2.1", with_token((), token));
        client.version.clone().get_version(version).await.unwrap();
        assert_rate_limited(&username("192.0.2.1", token).await.unwrap_err());
    }
    assert_eq!(username("192.0.2.1", &known).await.unwrap(), "robot:known");
    assert_eq!(username("192.0.2.2", &fresh).await.unwrap(), "robot:fresh");
}

#[tokio::test]
async fn requests_without_a_token_are_limited_by_address() {
    let replicas =
        start_setup_with_auth(1, rate_limited(&["--rate-limit=sign-in=3/10h,open=30/10h"])).await;
    let client = replicas.client(0);
    let sign_in = |address: &'static str| {
        let request = AuthenticateRequest { oidc_state: "x".repeat(31), ..Default::default() };
        let request = with_client_address(address, Request::new(request));
        let mut auth = client.auth.clone();
        async move { auth.authenticate(request).await.unwrap_err() }
    };
    for _ in 0..3 {
        assert_ne!(sign_in("192.0.2.1").await.code(), Code::ResourceExhausted);
    }
    assert_rate_limited(&sign_in("192.0.2.1").await);
    assert_ne!(sign_in("192.0.2.2").await.code(), Code::ResourceExhausted);
    // A limit for requests without a token does not affect those with a valid one.
    let path = "/versionpb_v2.API/GetVersion";
    for _ in 0..30 {
        call_from(&client, "192.0.2.4", path).await.unwrap();
    }
    assert_rate_limited(&call_from(&client, "192.0.2.4", path).await.unwrap_err());
    let request = with_client_address("192.0.2.4", with_token(WhoAmIRequest {}, ROOT_TOKEN));
    client.auth.clone().who_am_i(request).await.unwrap();
}

#[tokio::test]
async fn pending_logins_are_limited_by_address() {
    let mut setup = rate_limited(&[]);
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(key.path(), "a data key of more than thirty-two bytes").unwrap();
    setup.flags.push(format!("--data-key-file={}", key.path().display()));
    let replicas = start_setup_with_auth(1, setup).await;
    // The usual client has a timeout, which would end the requests that wait.
    let endpoint = Endpoint::from_shared(replicas.address(0)).unwrap();
    let client = Client::from_channel(endpoint.connect_lazy());
    let configuration = Some(OidcConfig {
        issuer: MockOidcProvider::start().issuer,
        client_id: "pachd".to_owned(),
        redirect_uri: "http://pachd:1657/authorization-code/callback".to_owned(),
        ..OidcConfig::default()
    });
    let set = with_token(SetConfigurationRequest { configuration }, ROOT_TOKEN);
    client.auth.clone().set_configuration(set).await.unwrap();
    let start_login = |address: &'static str| {
        let request = with_client_address(address, Request::new(GetOidcLoginRequest {}));
        let mut auth = client.auth.clone();
        async move { auth.get_oidc_login(request).await }
    };
    let oidc_state = start_login("192.0.2.1").await.unwrap().into_inner().state;
    let sign_in = |address: &'static str, wait: Duration| {
        let request = AuthenticateRequest { oidc_state: oidc_state.clone(), ..Default::default() };
        let mut request = with_client_address(address, Request::new(request));
        request.set_timeout(wait);
        let mut auth = client.auth.clone();
        async move { auth.authenticate(request).await.unwrap_err() }
    };
    let mut waiting = JoinSet::new();
    for _ in 0..130 {
        waiting.spawn(sign_in("192.0.2.1", wait::TIMEOUT));
    }
    for _ in 0..2 {
        assert_rate_limited(&waiting.join_next().await.unwrap().unwrap());
    }
    start_login("192.0.2.2").await.unwrap();
    let other = sign_in("192.0.2.2", Duration::from_secs(1)).await;
    assert_ne!(other.code(), Code::ResourceExhausted, "{other:?}");
    assert!(waiting.try_join_next().is_none(), "128 requests of one address may wait");
}

#[tokio::test]
async fn principals_are_limited_and_limits_can_be_disabled() {
    let replicas = start_setup_with_auth(1, rate_limited(&["--no-rate-limits"])).await;
    let client = replicas.client(0);
    for _ in 0..150 {
        assert_eq!(who_am_i(&client, "guess").await.unwrap_err().message(), TOKEN_UNKNOWN);
    }
    let replicas = start_setup_with_auth(1, rate_limited(&["--rate-limit=principal=40/10h"])).await;
    let client = replicas.client(0);
    let token = create_robot_token(&client, "r", 0).await;
    let mut passed = 0;
    while who_am_i(&client, &token).await.is_ok() {
        passed += 1;
        assert!(passed <= 40, "not limited");
    }
    assert_eq!(passed, 40);
    assert_rate_limited(&who_am_i(&client, &token).await.unwrap_err());
    who_am_i(&client, ROOT_TOKEN).await.unwrap();
}

#[tokio::test]
async fn login_callbacks_are_limited_and_validated() {
    let pages = ports::free();
    let flags = [format!("--login-listen=127.0.0.1:{pages}"), "--rate-limit=callback=3/10m".into()];
    let replicas =
        start_setup_with_auth(1, rate_limited(&flags.each_ref().map(String::as_str))).await;
    let path = "/authorization-code/callback";
    let callback = |address: &str, query: &str| {
        let headers = [("x-forwarded-for", address), ("accept", "text/html")];
        http::request(pages, "GET", &format!("{path}?{query}"), &headers).unwrap()
    };
    for _ in 0..3 {
        assert_eq!(callback("192.0.2.1", "code=c&state=s").status, 400);
    }
    let refused = callback("192.0.2.1", "code=c&state=s");
    assert_eq!(refused.status, 429);
    assert!(refused.head.contains("retry-after: "), "{}", refused.head);
    assert!(refused.body.contains("Too many sign-ins from your network"), "{}", refused.body);
    assert_eq!(callback("192.0.2.2", "code=c&state=s").status, 400);
    let rejected = replicas.metric(0, "muster_rate_limited_total{lane=\"callback\"}");
    assert_eq!(rejected, Some(1));

    let script = "<script>alert(1)</script>";
    let encoded = "%3Cscript%3Ealert(1)%3C%2Fscript%3E";
    let huge = "x".repeat(20 << 10);
    for (number, query) in [
        format!("code={encoded}&state={encoded}"),
        format!("error={encoded}&error_description={encoded}&state={encoded}"),
        format!("code={script}&state={script}"),
        "code=c&code=d&state=s".to_owned(),
        "code=c&state=s&state=t".to_owned(),
        "code=%00%0d%0aset-cookie:x&state=%ff%fe".to_owned(),
        "code[]=c&state[]=s".to_owned(),
        "&&&===&%".to_owned(),
        "../../etc/passwd".to_owned(),
        format!("code={huge}&state={huge}"),
    ]
    .iter()
    .enumerate()
    {
        let response = callback(&format!("198.51.100.{number}"), query);
        assert_eq!(response.status, 400, "{query:.80}: {}", response.head);
        for part in ["alert", "set-cookie", "passwd"] {
            assert!(!response.head.contains(part) && !response.body.contains(part), "{query:.80}");
        }
        // The response to an invalid URL has no body.
        let policy = "content-security-policy: default-src 'none'";
        assert!(response.body.is_empty() || response.head.contains(policy), "{}", response.head);
    }
    for method in ["POST", "PUT", "DELETE", "OPTIONS", "TRACE", "NONSENSE"] {
        let query = format!("{path}?code=c&state=s");
        let response =
            http::request(pages, method, &query, &[("x-forwarded-for", "192.0.2.9")]).unwrap();
        assert!((400..500).contains(&response.status), "{method}: {}", response.head);
    }
    assert_eq!(http::get(pages, "/").unwrap().status, 200);
}

#[tokio::test]
async fn incomplete_request_bodies_time_out() {
    let setup = Setup { flags: vec!["--request-timeout=1s".to_owned()], ..Setup::default() };
    let replicas = Replicas::start_with(1, setup);
    let client = replicas.client(0);
    // On a busy machine, the complete request may exceed the short timeout, too.
    wait::until_ok("a response beside incomplete requests", || async {
        let incomplete = send_incomplete_bodies(&client);
        let complete = client.status().await;
        let late = (Code::DeadlineExceeded as i32).to_string();
        for response in incomplete.join_all().await {
            assert_eq!(response, late);
        }
        complete.inspect_err(|status| assert_ne!(status.code(), Code::ResourceExhausted))
    })
    .await;
}

/// The result of each task is the gRPC status of its response.
fn send_incomplete_bodies(client: &Client) -> JoinSet<String> {
    let mut incomplete = JoinSet::new();
    // More than the limit of concurrent requests of operators.
    for _ in 0..100 {
        let mut channel = client.channel.clone();
        incomplete.spawn(async move {
            // The frame has the length of 100 bytes, but only three of them.
            let data = Bytes::from_static(&[0, 0, 0, 0, 100, 1, 2, 3]);
            let frames = futures::stream::iter([Ok::<_, Status>(http_body::Frame::data(data))]);
            let frames = futures::StreamExt::chain(frames, futures::stream::pending());
            let request = tonic::codegen::http::Request::post("http://x/muster.v1.Replica/Status")
                .header("content-type", "application/grpc")
                .header("te", "trailers")
                .body(tonic::body::Body::new(StreamBody::new(frames)))
                .unwrap();
            std::future::poll_fn(|context| {
                tonic::codegen::Service::poll_ready(&mut channel, context)
            })
            .await
            .unwrap();
            let response = tonic::codegen::Service::call(&mut channel, request).await.unwrap();
            response.headers().get("grpc-status").unwrap().to_str().unwrap().to_owned()
        });
    }
    incomplete
}

/// The paths of all methods that a replica serves, from the compiled descriptors.
fn served_methods() -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for descriptors in [
        muster_proto::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ] {
        for file in FileDescriptorSet::decode(descriptors).unwrap().file {
            for service in &file.service {
                let name = format!("{}.{}", file.package(), service.name());
                let methods = service.method.iter();
                paths.extend(methods.map(|method| format!("/{name}/{}", method.name())));
            }
        }
    }
    paths
}

/// Sends an empty message without a token, and waits for the start of the response.
async fn call_from(client: &Client, address: &str, path: &str) -> Result<(), Status> {
    let mut grpc = Grpc::new(client.channel.clone());
    grpc.ready().await.unwrap();
    let path: PathAndQuery = path.parse().unwrap();
    let request = with_client_address(address, Request::new(()));
    let call = grpc.server_streaming(request, path, ProstCodec::<(), ()>::default());
    tokio::time::timeout(wait::TIMEOUT, call).await.unwrap().map(drop)
}

#[tokio::test]
async fn all_methods_are_limited_without_a_token() {
    const TIMES: usize = 10;
    let flags: Vec<String> = ["open", "login", "health", "heartbeat-address"]
        .map(|name| format!("--rate-limit={name}={TIMES}/10m"))
        .to_vec();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    // The setup of the replicas sends requests without a token, too.
    let replicas = start_setup_with_auth(1, rate_limited(&flags)).await;
    let client = replicas.client(0);
    let mut paths = served_methods();
    for &Rpc { path, .. } in RPCS {
        assert!(paths.contains(path), "{path} of the access rules is not served");
    }
    paths.insert("/no.such.Service/Method".to_owned());
    let open = RPCS.iter().filter(|rpc| rpc.access == AccessRule::Open).count();
    assert!(open > 5 && paths.len() > 70, "{open} of {}", paths.len());
    for (number, path) in paths.iter().enumerate() {
        // Each method has its own client address.
        let address = format!("198.51.100.{number}");
        let mut passed = 0;
        let refused = loop {
            match call_from(&client, &address, path).await {
                Err(status) if status.code() == Code::ResourceExhausted => break status,
                _ => passed += 1,
            }
            assert!(passed <= TIMES, "{path} is not limited");
        };
        assert_eq!(passed, TIMES, "{path}: {refused:?}");
        assert_rate_limited(&refused);
    }
}

#[tokio::test]
async fn health_checks_have_their_own_limit() {
    let replicas = Replicas::start_with(1, rate_limited(&["--rate-limit=open=10/10m"]));
    let client = replicas.client(0);
    let flood = async || call_from(&client, "192.0.2.9", "/versionpb_v2.API/GetVersion").await;
    let refused =
        wait::until_ok("a rejected request", || async { flood().await.err().ok_or("accepted") })
            .await;
    assert_rate_limited(&refused);
    for _ in 0..100 {
        call_from(&client, "192.0.2.9", "/grpc.health.v1.Health/Check").await.unwrap();
    }
}
