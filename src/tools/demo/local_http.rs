//! A small HTTP server on loopback, for the stand-ins of Slack and of an identity provider.

use std::io;
use std::sync::Arc;

use futures::StreamExt as _;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, LOCATION, SET_COOKIE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tonic::transport::server::TcpIncoming;
use url::Url;

/// Far more than a message about one cluster.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// Browsers open connections that they never use, so several are served at once.
const CONNECTIONS_MAX: usize = 64;

pub(super) struct Request {
    pub(super) url: Url,
    headers: HeaderMap,
    pub(super) body: Vec<u8>,
}

impl Request {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

pub(super) enum Response {
    Json(Value),
    BadRequest(Value),
    Redirect(Url),
    RedirectWithCookie(Url, String),
}

/// Serves until it is dropped.
pub(super) struct LocalServer {
    pub(super) url: String,
    _task: JoinSet<()>,
}

impl LocalServer {
    pub(super) async fn start(
        handle: impl Fn(&Request) -> Response + Send + Sync + 'static,
    ) -> io::Result<LocalServer> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);

        let handle = Arc::new(handle);
        let connections = TcpIncoming::from(listener);
        let mut task = JoinSet::new();
        task.spawn(
            connections
                .for_each_concurrent(CONNECTIONS_MAX, move |it| serve(it, Arc::clone(&handle))),
        );
        Ok(LocalServer { url, _task: task })
    }
}

async fn serve(connection: io::Result<TcpStream>, handle: Arc<impl Fn(&Request) -> Response>) {
    // After an error, the client tries again.
    let Ok(stream) = connection else { return };
    let service = service_fn(move |request| respond(request, Arc::clone(&handle)));
    let served =
        http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    drop(served.await);
}

async fn respond(
    request: hyper::Request<Incoming>,
    handle: Arc<impl Fn(&Request) -> Response>,
) -> io::Result<hyper::Response<String>> {
    let (head, body) = request.into_parts();
    let url = Url::parse(&format!("http://localhost{}", head.uri)).map_err(io::Error::other)?;
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(io::Error::other)?;
    let request = Request { url, headers: head.headers, body: body.to_bytes().to_vec() };

    let with_status = |status: StatusCode| hyper::Response::builder().status(status);
    let json = |status, value: Value| {
        with_status(status).header(CONTENT_TYPE, "application/json").body(value.to_string())
    };
    let redirect = |url: Url| with_status(StatusCode::SEE_OTHER).header(LOCATION, url.as_str());
    let response = match handle(&request) {
        Response::Json(value) => json(StatusCode::OK, value),
        Response::BadRequest(value) => json(StatusCode::BAD_REQUEST, value),
        Response::Redirect(url) => redirect(url).body(String::new()),
        Response::RedirectWithCookie(url, cookie) => {
            redirect(url).header(SET_COOKIE, cookie).body(String::new())
        }
    };
    response.map_err(io::Error::other)
}
