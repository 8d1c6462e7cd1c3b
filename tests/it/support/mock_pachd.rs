//! Mock of a `pachd` with repos, pipelines and an identity provider. It returns the configured
//! responses and records all requests. `test_pachd` is a `pachd` with a state.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use muster_base::net::failover::{DISCOVER, Discovery};
use prost::Message;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tonic::transport::Server;

const SERVICES: [&str; 9] = [
    "admin_v2.API",
    "auth_v2.API",
    "identity_v2.API",
    "pfs_v2.API",
    "pps_v2.API",
    "enterprise_v2.API",
    "versionpb_v2.API",
    "muster.v1.Replica",
    "muster.v1.Membership",
];

/// A method, `package.API/Name`, and its response.
pub(crate) type MockResponse = (&'static str, Result<Bytes, Status>);

/// The state of the database. Of the methods that an agent calls, only `Authorize` needs it: pachd
/// starts a transaction before it checks the token, or whether auth is active.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Database {
    #[default]
    Working,
    RefusesConnections,
    Hangs,
}

const NEEDS_DATABASE: &str = "auth_v2.API/Authorize";

/// The error of the driver, which pachd returns as it is.
pub(crate) const CONNECTION_REFUSED: &str = "failed to connect to `host=pg-bouncer user=pachyderm \
    database=pachyderm`: dial error (dial tcp 10.0.0.7:5432: connect: connection refused)";

#[derive(Clone)]
pub(super) struct RecordedRequest {
    pub(super) path: String,
    pub(super) token: String,
    pub(super) message: Bytes,
}

/// The token of a request without one.
pub(super) const ANONYMOUS: &str = "anonymous";

type Handler =
    Arc<dyn Fn(RecordedRequest) -> BoxFuture<'static, Result<Bytes, Status>> + Send + Sync>;

type RecordedRequests = Arc<Mutex<Vec<RecordedRequest>>>;

/// Runs until the process exits.
pub(crate) struct MockPachd {
    pub(crate) address: String,
    calls: RecordedRequests,
    database: Arc<Mutex<Database>>,
    discovery: Arc<Mutex<Option<Discovery>>>,
}

#[derive(Clone)]
struct MockService<const N: usize> {
    handler: Handler,
    calls: RecordedRequests,
    database: Arc<Mutex<Database>>,
    discovery: Arc<Mutex<Option<Discovery>>>,
}

impl MockService<0> {
    fn other<const N: usize>(&self) -> MockService<N> {
        let MockService { handler, calls, database, discovery } = self.clone();
        MockService { handler, calls, database, discovery }
    }
}

impl<const N: usize> NamedService for MockService<N> {
    const NAME: &'static str = SERVICES[N];
}

pub(crate) fn responds(method: &'static str, message: &impl Message) -> MockResponse {
    (method, Ok(message.encode_to_vec().into()))
}

pub(crate) fn fails(method: &'static str, text: &str) -> MockResponse {
    (method, Err(Status::internal(text)))
}

impl MockPachd {
    /// The last response of a method is used.
    pub(crate) async fn start(answers: Vec<MockResponse>) -> MockPachd {
        let responses = BTreeMap::from_iter(answers);
        MockPachd::serve(Arc::new(move |RecordedRequest { path, .. }| {
            let unknown = || Err(Status::unimplemented(format!("unknown method {path}")));
            Box::pin(ready(responses.get(path.as_str()).cloned().unwrap_or_else(unknown)))
        }))
        .await
    }

    pub(super) async fn serve(handler: Handler) -> MockPachd {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("grpc://{}", listener.local_addr().unwrap());
        let calls = RecordedRequests::default();
        let database = Arc::default();
        let discovery = Arc::default();
        let first = MockService::<0> {
            handler,
            calls: Arc::clone(&calls),
            database: Arc::clone(&database),
            discovery: Arc::clone(&discovery),
        };
        let server = Server::builder()
            .add_service(first.other::<1>())
            .add_service(first.other::<2>())
            .add_service(first.other::<3>())
            .add_service(first.other::<4>())
            .add_service(first.other::<5>())
            .add_service(first.other::<6>())
            .add_service(first.other::<7>())
            .add_service(first.other::<8>())
            .add_service(first);
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        MockPachd { address, calls, database, discovery }
    }

    /// Makes it look like a replica of Muster.
    pub(crate) fn set_discovery(&self, discovery: Discovery) {
        *self.discovery.lock().unwrap() = Some(discovery);
    }

    pub(crate) fn set_database(&self, database: Database) {
        *self.database.lock().unwrap() = database;
    }

    /// Method and token of each request since the previous call; `anonymous` without a token.
    pub(crate) fn calls(&self) -> Vec<String> {
        let calls = std::mem::take(&mut *self.calls.lock().unwrap());
        calls.into_iter().map(|call| format!("{} {}", call.path, call.token)).collect()
    }

    /// The message of the last request to a method.
    pub(crate) fn last_message<M: Message + Default>(&self, path: &str) -> M {
        let calls = self.calls.lock().unwrap();
        let call = calls.iter().rev().find(|call| call.path == path).unwrap();
        M::decode(call.message.clone()).unwrap()
    }
}

impl<const N: usize> Service<Request<Body>> for MockService<N> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path().trim_start_matches('/').to_owned();
        let token = request.headers().get("authn-token").map(|it| it.to_str().unwrap());
        let token = token.unwrap_or(ANONYMOUS).to_owned();
        // It precedes every command, and is no part of what pachctl would send.
        let is_discovery = request.headers().contains_key(DISCOVER) && token == ANONYMOUS;
        let mut metadata = MetadataMap::new();
        if let Some(discovery) = &*self.discovery.lock().unwrap() {
            discovery.insert_into(&mut metadata);
        }
        let handler = Arc::clone(&self.handler);
        let calls = Arc::clone(&self.calls);
        let database =
            if path == NEEDS_DATABASE { *self.database.lock().unwrap() } else { Database::Working };
        Box::pin(async move {
            let frame = request.into_body().collect().await.unwrap().to_bytes();
            let message = frame.slice(FRAME_HEADER_BYTES..);
            let is_stream = path.starts_with("pfs_v2.API/List");
            let request = RecordedRequest { path, token, message };
            if !is_discovery {
                calls.lock().unwrap().push(request.clone());
            }
            let found = match database {
                Database::Working => handler(request).await,
                Database::RefusesConnections => Err(Status::unknown(CONNECTION_REFUSED)),
                Database::Hangs => std::future::pending().await,
            };
            Ok(found.map_or_else(Status::into_http, |message| {
                let frames = if is_stream { message } else { stream([message.to_vec()]) };
                let mut response = grpc_response(frames);
                response.headers_mut().extend(metadata.into_headers());
                response
            }))
        })
    }
}

/// Compression flag and length.
const FRAME_HEADER_BYTES: usize = 5;

/// The body of a gRPC response: flag and length before each message. The handler of a method that
/// responds with a stream returns this.
pub(super) fn stream(messages: impl IntoIterator<Item = Vec<u8>>) -> Bytes {
    let frame = |message: Vec<u8>| {
        let length = u32::try_from(message.len()).unwrap();
        [&[0], &length.to_be_bytes()[..], &message].concat()
    };
    messages.into_iter().flat_map(frame).collect()
}

/// With the status 0 in the trailers.
fn grpc_response(frames: Bytes) -> Response<Body> {
    let end =
        HeaderMap::from_iter([("grpc-status".parse().unwrap(), HeaderValue::from_static("0"))]);
    let body = Full::new(frames).with_trailers(ready(Some(Ok(end))));
    let mut response = Response::new(Body::new(body));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert("content-type", kind);
    response
}
