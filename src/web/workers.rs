//! Runs pages on their own threads, so that they do not delay the API. Their requests arrive at
//! listeners like the API's, which handle TLS, the versions of HTTP, and connections.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix_service::IntoServiceFactory as _;
use actix_web::body::{BodySize, BoxBody, MessageBody as _};
use actix_web::dev::{AppConfig, Payload, RequestHead, Service as _, ServiceFactory as _};
use actix_web::error::PayloadError;
use actix_web::http::header as actix_header;
use actix_web::web::ServiceConfig;
use actix_web::{App, HttpMessage as _, HttpResponse};
use bytes::Bytes;
use futures::{FutureExt as _, TryStreamExt as _};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use muster_actors::context::local_api::{Handler, ResponseFuture};
use muster_base::net::connection_limits::Connection;
use muster_base::runtime::supervisor::Supervisor;
use tokio::sync::{mpsc, oneshot};
use tokio::task::LocalSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE};
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::response::Builder;
use tonic::codegen::http::{HeaderValue, Method, Request, Response, StatusCode};
use tonic::transport::server::TcpConnectInfo;

use super::server::Encrypted;

/// Long operations run on other threads.
const THREADS: usize = 2;

/// Requests that a thread has not started yet. Further ones wait in their connections.
const QUEUED_MAX: usize = 256;

/// A trait object, so that the generic code of actix is compiled once.
pub(super) type Routes = Arc<dyn Fn(&mut ServiceConfig) + Send + Sync>;

/// Routes and the threads that serve them, as long as the process runs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Pages {
    threads: Arc<[mpsc::Sender<PageRequest>]>,
    next: Arc<AtomicUsize>,
}

struct PageRequest {
    request: Request<Body>,
    has_tls: bool,
    reply: oneshot::Sender<Response<Body>>,
    /// Held until the handler has ended.
    counted: Option<Connection>,
}

impl Pages {
    pub(super) fn start(
        supervisor: &Supervisor,
        name: &'static str,
        routes: &Routes,
    ) -> io::Result<Pages> {
        let start_thread = |_| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let (sender, requests) = mpsc::channel(QUEUED_MAX);
            let routes = Arc::clone(routes);
            // With its own sender, the thread does not end if no listener uses it.
            let held = (supervisor.guard(name), sender.clone());
            std::thread::Builder::new().name(name.to_owned()).spawn(move || {
                let _held = held;
                LocalSet::new().block_on(&runtime, serve(routes, requests));
            })?;
            Ok(sender)
        };
        let threads = (0..THREADS).map(start_thread).collect::<io::Result<_>>()?;
        Ok(Pages { threads, next: Arc::default() })
    }

    /// For a listener that serves only these pages.
    pub fn handler(&self, has_tls: bool) -> Handler {
        let pages = self.clone();
        Arc::new(move |request| pages.respond(request, has_tls, None))
    }

    /// The handler of a request runs to its end even if the client leaves, so that it writes its
    /// audit records.
    pub(super) fn respond(
        &self,
        request: Request<Body>,
        has_tls: bool,
        counted: Option<Connection>,
    ) -> ResponseFuture {
        let thread = self.threads.get(self.next.fetch_add(1, Ordering::Relaxed) % THREADS).cloned();
        let (reply, response) = oneshot::channel();
        let response = async move {
            thread?.send(PageRequest { request, has_tls, reply, counted }).await.ok()?;
            response.await.ok()
        };
        let failed = || plain_text(StatusCode::INTERNAL_SERVER_ERROR, "internal error\n");
        response.map(move |response| Ok(response.unwrap_or_else(failed))).boxed()
    }
}

/// Translates the requests of hyper for an application of actix-web, which has no server of its own.
async fn serve(routes: Routes, mut requests: mpsc::Receiver<PageRequest>) {
    let factory = App::new().configure(&*routes).into_factory();
    let Ok(app) = factory.new_service(AppConfig::default()).await else {
        // The supervisor notices the end of this thread, and stops the replica.
        tracing::error!("cannot start the pages");
        return;
    };

    while let Some(PageRequest { request, has_tls, reply, counted }) = requests.recv().await {
        let (parts, body) = request.into_parts();
        let is_head = parts.method == Method::HEAD;
        let body = body.into_data_stream().map_err(|_| PayloadError::Incomplete(None));
        let mut request = actix_http::Request::new();
        *request.payload() = Payload::Stream { payload: Box::pin(body) };
        if has_tls {
            request.extensions_mut().insert(Encrypted);
        }

        let called = copy_head(&parts, request.head_mut()).map(|()| app.call(request));
        tokio::task::spawn_local(async move {
            let _counted = counted;
            let response = match called {
                Some(called) => called.await.map_or_else(HttpResponse::from_error, Into::into),
                None => HttpResponse::BadRequest().finish(),
            };
            send(response, is_head, reply).await;
        });
    }
}

/// The scheme of the URI is dropped, because the client chooses it.
fn copy_head(parts: &Parts, head: &mut RequestHead) -> Option<()> {
    head.method = parts.method.as_str().parse().ok()?;
    head.uri = parts.uri.path_and_query()?.as_str().parse().ok()?;
    head.peer_addr = parts.extensions.get().and_then(TcpConnectInfo::remote_addr);
    for (name, value) in &parts.headers {
        let value = actix_header::HeaderValue::from_bytes(value.as_bytes()).ok()?;
        head.headers.append(name.as_str().parse().ok()?, value);
    }
    if let Some(authority) = parts.uri.authority() {
        head.headers.insert(actix_header::HOST, authority.as_str().parse().ok()?);
    }
    Some(())
}

async fn send(response: HttpResponse, is_head: bool, reply: oneshot::Sender<Response<Body>>) {
    let (response, body) = response.into_parts();
    let mut head = Response::builder().status(response.status().as_u16());
    for (name, value) in response.headers() {
        head = head.header(name.as_str(), value.as_bytes());
    }
    if !response.head().keep_alive() {
        head = head.header(CONNECTION, "close");
    }

    let reply = |head: Builder, body| {
        if let Ok(response) = head.body(body) {
            // Sending fails if the client has left.
            drop(reply.send(response));
        }
    };
    if is_head {
        if let BodySize::Sized(bytes) = body.size() {
            head = head.header(CONTENT_LENGTH, bytes);
        }
        return reply(head, Body::empty());
    }

    match body.try_into_bytes() {
        Ok(bytes) => reply(head, Body::new(Full::new(bytes))),
        Err(stream) => {
            let (frames, received) = mpsc::channel(1);
            reply(head, Body::new(StreamBody::new(ReceiverStream::new(received))));
            tokio::select! {
                () = forward(stream, &frames) => (),
                () = frames.closed() => (),
            }
        }
    }
}

/// An error aborts the response, so that the client does not take it for complete.
async fn forward(mut stream: BoxBody, frames: &mpsc::Sender<Result<Frame<Bytes>, Status>>) {
    while let Some(chunk) = poll_fn(|context| Pin::new(&mut stream).poll_next(context)).await {
        let frame = chunk.map(Frame::data).map_err(|error| Status::internal(error.to_string()));
        let is_last = frame.is_err();
        if frames.send(frame).await.is_err() || is_last {
            return;
        }
    }
}

pub(super) fn plain_text(status: StatusCode, text: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(Bytes::from_static(text.as_bytes()))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}
