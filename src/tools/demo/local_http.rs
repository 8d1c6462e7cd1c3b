//! A small HTTP server on loopback, for the stand-ins of Slack and of an identity provider.

use std::collections::BTreeMap;
use std::io;

use futures::StreamExt as _;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tonic::transport::server::TcpIncoming;
use url::Url;

/// Far more than a message about one cluster.
const REQUEST_BYTES_MAX: u64 = 64 * 1024;
/// Browsers open connections that they never use, so several are served at once.
const CONNECTIONS_MAX: usize = 64;

pub(super) struct Request {
    pub(super) url: Url,
    /// By their names in lower case.
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Vec<u8>,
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

        let mut task = JoinSet::new();
        task.spawn(async move {
            let handle = &handle;
            let serve = |connection: io::Result<TcpStream>| async move {
                // After an error, the client tries again.
                if let Ok(mut stream) = connection
                    && let Ok(request) = read(&mut stream).await
                {
                    drop(write(&mut stream, handle(&request)).await);
                }
            };
            TcpIncoming::from(listener).for_each_concurrent(CONNECTIONS_MAX, serve).await;
        });
        Ok(LocalServer { url, _task: task })
    }
}

async fn read(stream: &mut TcpStream) -> io::Result<Request> {
    let mut reader = BufReader::new(stream).take(REQUEST_BYTES_MAX);
    let mut line = String::new();
    reader.read_line(&mut line).await?;
    let target = line.split(' ').nth(1).unwrap_or_default();
    let url = Url::parse(&format!("http://localhost{target}")).map_err(io::Error::other)?;

    let mut headers = BTreeMap::new();
    loop {
        line.clear();
        reader.read_line(&mut line).await?;
        let Some((name, value)) = line.split_once(':') else { break };
        headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }

    let length = headers.get("content-length").and_then(|text| text.parse().ok());
    let mut body = Vec::new();
    reader.take(length.unwrap_or(0)).read_to_end(&mut body).await?;
    Ok(Request { url, headers, body })
}

async fn write(stream: &mut TcpStream, response: Response) -> io::Result<()> {
    let json = "content-type: application/json".to_owned();
    let (status, header, body) = match response {
        Response::Json(value) => ("200 OK", json, value.to_string()),
        Response::BadRequest(value) => ("400 Bad Request", json, value.to_string()),
        Response::Redirect(url) => ("303 See Other", format!("location: {url}"), String::new()),
        Response::RedirectWithCookie(url, cookie) => {
            ("303 See Other", format!("location: {url}\r\nset-cookie: {cookie}"), String::new())
        }
    };

    let length = body.len();
    let text = format!(
        "HTTP/1.1 {status}\r\n{header}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}"
    );
    stream.write_all(text.as_bytes()).await
}
