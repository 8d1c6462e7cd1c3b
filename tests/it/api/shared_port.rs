//! gRPC and the pages at one address. `tests/login/proxies` has the tests with proxies and a browser.

use std::fs;
use std::future::poll_fn;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use muster_proto::v1::console_client::ConsoleClient;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::{CreateConsoleLinkRequest, WatchRequest};
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::codegen::http::{Request, Response};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

use crate::support::auth::activate_auth;
use crate::support::authority::code;
use crate::support::client::Client;
use crate::support::provider::start_provider_with_flags;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, ports, wait};

fn start(flags: &[&str]) -> (Replicas, u16) {
    let port = ports::free();
    let listen = format!("--shared-listen=127.0.0.1:{port}");
    (Replicas::start_with(1, Setup::with_flags(&[flags, &[&listen]].concat())), port)
}

/// Sends a request over the HTTP/2 connection of a gRPC client.
async fn send(client: &Client, method: &str, path: &str, json: &'static str) -> Response<String> {
    let request = Request::builder().method(method).uri(path);
    let request = request.header("content-type", "application/json");
    let request = request.body(Body::new(Full::new(Bytes::from(json)))).unwrap();
    let mut channel = client.channel.clone();
    poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    let (head, body) = channel.call(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    Response::from_parts(head, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn one_connection_has_grpc_and_pages_but_no_probes() {
    let port = ports::free();
    let listen = format!("--shared-listen=127.0.0.1:{port}");
    let replicas = start_provider_with_flags(1, &[&listen]).await;
    let client = Client::new(&format!("http://127.0.0.1:{port}"));
    for (method, path, status, text) in [
        ("GET", "/dex/.well-known/openid-configuration", 200, "jwks_uri"),
        ("GET", "/console/sign-in", 200, "Sign in"),
        ("GET", "/authorization-code/callback", 400, "invalid OIDC callback request"),
        ("POST", "/api/versionpb_v2.API/GetVersion", 200, "major"),
        ("GET", "/readyz", 200, "ok"),
        ("GET", "/", 200, "OK"),
        ("GET", "/metrics", 404, ""),
        ("GET", "/leaderz", 404, ""),
    ] {
        let response = send(&client, method, path, "").await;
        assert!(response.status() == status && response.body().contains(text), "{response:?}");
        client.version().await.unwrap();
        let http1 = http::request(port, method, path, &[("content-type", "application/json")]);
        assert_eq!(http1.unwrap().status, status, "{path}");
    }
    assert!(!send(&client, "GET", "/healthz", "").await.body().contains("leader"));
    let head = send(&client, "HEAD", "/dex/keys", "").await;
    assert!(head.body().is_empty() && head.headers()["content-length"] != "0", "{head:?}");
    let invalid = send(&client, "POST", "/api/versionpb_v2.API/GetVersion", "[]").await;
    assert!(invalid.body().contains("JSON_INVALID"), "{invalid:?}");

    let grpc = [("content-type", "application/grpc")];
    let http1 = http::request(port, "POST", "/versionpb_v2.API/GetVersion", &grpc).unwrap();
    assert!(http1.head.contains("grpc-status: 14") && http1.head.contains("proxy"), "{http1:?}");
    assert_eq!(http::get(replicas.replica(0).identity, "/dex/keys").unwrap().status, 200);
}

#[tokio::test]
async fn the_scheme_counts_from_any_proxy_but_the_address_only_from_a_trusted_one() {
    for (proxy, is_trusted) in [("127.0.0.1", true), ("192.0.2.1", false)] {
        let limit = "--rate-limit=callback=1/1h";
        let (mut replicas, port) = start(&["--trusted-proxy", proxy, "--limit-loopback", limit]);
        let client = replicas.client(0);
        client.activate(&code()).await.unwrap();
        activate_auth(&client).await;

        let is_secure = |target: &str, headers: &[(&str, &str)]| {
            let head = http::request(port, "GET", target, headers).unwrap().head;
            assert!(head.contains("set-cookie"), "{head}");
            head.contains("; Secure")
        };
        for header in [("x-forwarded-proto", "https"), ("forwarded", "proto=https")] {
            assert!(is_secure("/console/sign-in", &[header]), "{header:?}");
        }
        let passed_on = [("x-forwarded-proto", "http"), ("forwarded", "proto=https")];
        assert!(!is_secure("/console/sign-in", &passed_on));
        assert!(!is_secure("https://localhost/console/sign-in", &[]));

        let statuses = ["192.0.2.7", "192.0.2.7", "ü, 192.0.2.8", "ü, 192.0.2.9"].map(|client| {
            let headers = [("x-forwarded-for", client)];
            http::request(port, "GET", "/authorization-code/callback", &headers).unwrap().status
        });
        assert_eq!(statuses, if is_trusted { [400, 429, 400, 400] } else { [400, 429, 429, 429] });
        replicas.terminate(0);
        let log = replicas.log_text(0);
        assert_eq!(log.matches("--trusted-proxy").count(), usize::from(!is_trusted), "{log}");
    }
}

/// Whether a request gets a response after `cancelled` others that the replica reads at once.
fn responds_after_cancellations(port: u16, cancelled: u32) -> bool {
    const HEADERS: u8 = 1;
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        let length = u8::try_from(payload.len()).unwrap();
        [&[0, 0, length, kind, flags][..], &stream.to_be_bytes(), payload].concat()
    };
    // `GET /`, from the static table of HPACK.
    let request = |stream| frame(HEADERS, 5, stream, &[0x82, 0x86, 0x84]);
    let mut sent = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat();
    let last = 2 * cancelled + 1;
    for stream in (1..last).step_by(2) {
        sent.extend(request(stream));
        // RST_STREAM with CANCEL.
        sent.extend(frame(3, 0, stream, &[0, 0, 0, 8]));
    }
    sent.extend(request(last));
    let mut connection = TcpStream::connect(("127.0.0.1", port)).unwrap();
    connection.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    connection.write_all(&sent).unwrap();
    let mut head = [0; 9];
    while connection.read_exact(&mut head).is_ok() {
        if head[3] == HEADERS && head[5..] == last.to_be_bytes() {
            return true;
        }
        let length = u16::from_be_bytes([head[1], head[2]]);
        connection.read_exact(&mut vec![0; length.into()]).unwrap();
    }
    false
}

#[test]
fn cancelled_requests_close_the_connection_of_a_proxy_only_in_a_flood() {
    let (_replicas, port) = start(&[]);
    assert!(responds_after_cancellations(port, 500));
    assert!(!responds_after_cancellations(port, 1200));
}

#[tokio::test]
async fn with_tls_plaintext_is_redirected_and_the_certificate_is_reloaded() {
    let (mut replicas, port) = (Replicas::prepare(1, Setup::default()), ports::free());
    let folder = replicas.folder().to_owned();
    replicas.make_certificates("old");
    replicas.make_certificates("new");
    let mut command = replicas.command(0);
    command.arg(format!("--shared-listen=127.0.0.1:{port}"));
    command.arg("--shared-tls-cert").arg(folder.join("old/r0/api.crt"));
    command.arg("--shared-tls-key").arg(folder.join("old/r0/api.key"));
    replicas.launch_command(0, &mut command);
    replicas.wait_ready();
    let client_of = |ca: &str| {
        let ca = Certificate::from_pem(fs::read(folder.join(ca).join("api-ca.crt")).unwrap());
        let endpoint = Endpoint::from_shared(format!("https://127.0.0.1:{port}")).unwrap();
        let endpoint = endpoint.tls_config(ClientTlsConfig::new().ca_certificate(ca)).unwrap();
        Client::from_channel(endpoint.connect_lazy())
    };
    let old = client_of("old");
    assert_eq!(send(&old, "GET", "/console", "").await.status(), 200);

    let redirect = http::get(port, "/console?a=b").unwrap();
    assert_eq!(redirect.status, 308);
    assert!(redirect.head.contains("location: https://localhost/console?a=b"), "{redirect:?}");
    assert_eq!(http::get(port, "/readyz").unwrap().status, 200);
    let plaintext = Client::new(&format!("http://127.0.0.1:{port}")).version().await.unwrap_err();
    assert!(plaintext.message().contains("grpcs://"), "{plaintext}");

    client_of("new").version().await.unwrap_err();
    for file in ["r0/api.crt", "r0/api.key"] {
        fs::copy(folder.join("new").join(file), folder.join("old").join(file)).unwrap();
    }
    replicas.process(0).signal("-HUP");
    replicas.wait_log_line(0, &["certificate reloaded", "shared"]);
    client_of("new").version().await.unwrap();
    old.version().await.expect("existing connections stay open");
}

#[tokio::test]
async fn a_link_to_the_console_has_the_address_of_its_request() {
    let login = ports::free();
    let (replicas, port) = start(&[&format!("--login-listen=127.0.0.1:{login}")]);
    let shared = Client::new(&format!("http://127.0.0.1:{port}"));
    for (client, expected) in [(shared, 0), (replicas.client(0), login)] {
        let mut console = ConsoleClient::new(client.channel);
        let link = console.create_link(CreateConsoleLinkRequest::default()).await.unwrap();
        assert_eq!(link.get_ref().port, u32::from(expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_finishes_requests_and_does_not_wait_for_idle_connections() {
    let (mut replicas, port) = start(&["--drain-timeout=10m"]);
    let client = Client::new(&format!("http://127.0.0.1:{port}"));
    client.activate(&code()).await.unwrap();
    let watch = FleetClient::new(client.channel.clone()).watch(WatchRequest::default()).await;
    let mut watch = watch.unwrap().into_inner();
    let connect = |sent: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        stream.write_all(sent.as_bytes()).unwrap();
        stream
    };
    let _idle = ["", "GET / HT", "GET / HTTP/1.1\r\nhost: h\r\n\r\n"].map(connect);
    let mut unfinished = connect(
        "POST /api/versionpb_v2.API/GetVersion HTTP/1.1\r\nhost: localhost\r\n\
         content-type: application/json\r\ncontent-length: 2\r\nexpect: 100-continue\r\n\r\n",
    );
    unfinished.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()]).unwrap();

    replicas.process(0).signal("-TERM");
    wait::until("the port to close", || TcpStream::connect(("127.0.0.1", port)).err());
    unfinished.write_all(b"{}").unwrap();
    let mut response = String::new();
    unfinished.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    let end = loop {
        if let Err(status) = watch.message().await.map(Option::unwrap) {
            break status;
        }
    };
    assert!(end.message().contains("shutting down"), "{end}");
    assert!(replicas.wait_exit(0).success());
}
