//! A local receiver that takes the place of Slack, so that the demo shows the messages that the
//! replicas really send.

use std::io;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Far more than a message about one cluster.
const REQUEST_BYTES_MAX: u64 = 64 * 1024;
/// More messages than an incident has.
const WAITING_MAX: usize = 16;

/// Accepts messages until it is dropped.
pub(super) struct Inbox {
    pub(super) url: String,
    messages: mpsc::Receiver<String>,
    _server: JoinSet<()>,
}

impl Inbox {
    pub(super) async fn start() -> io::Result<Inbox> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let (sender, messages) = mpsc::channel(WAITING_MAX);
        let mut server = JoinSet::new();
        server.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // After an error, the replica sends the message again.
                if let Ok(text) = receive(stream).await {
                    drop(sender.try_send(text));
                }
            }
        });
        Ok(Inbox { url, messages, _server: server })
    }

    /// The text of the next message that contains `part`.
    pub(super) async fn next_with(&mut self, part: &str) -> Option<String> {
        loop {
            let text = self.messages.recv().await?;
            if text.contains(part) {
                return Some(text);
            }
        }
    }
}

/// Answers one HTTP request, and returns the text that Slack would show.
async fn receive(mut stream: TcpStream) -> io::Result<String> {
    let mut request = BufReader::new(&mut stream).take(REQUEST_BYTES_MAX);
    let mut line = String::new();
    let mut length = 0;
    while request.read_line(&mut line).await? > "\r\n".len() {
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().map_err(io::Error::other)?;
        }
        line.clear();
    }
    let mut body = Vec::new();
    request.take(length).read_to_end(&mut body).await?;
    let message: Value = serde_json::from_slice(&body)?;
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await?;
    let blocks = message.get("blocks").and_then(Value::as_array).into_iter().flatten();
    let texts: Vec<&str> = blocks.filter_map(|it| it.pointer("/text/text")?.as_str()).collect();
    Ok(texts.join("\n"))
}
