//! A local receiver that takes the place of Slack, so that the demo shows the messages that the
//! replicas really send.

use std::io;

use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::local_http::{LocalServer, Response};

/// More messages than an incident has.
const WAITING_MAX: usize = 16;

/// Accepts messages until it is dropped.
pub(super) struct Inbox {
    server: LocalServer,
    messages: mpsc::Receiver<String>,
}

impl Inbox {
    pub(super) async fn start() -> io::Result<Inbox> {
        let (sender, messages) = mpsc::channel(WAITING_MAX);
        let server = LocalServer::start(move |request| {
            // Nobody reads the inbox of the example fleet.
            drop(sender.try_send(shown_text(&request.body)));
            Response::Json(json!({"ok": true}))
        });
        Ok(Inbox { server: server.await?, messages })
    }

    pub(super) fn url(&self) -> &str {
        &self.server.url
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

/// The text that Slack would show.
fn shown_text(body: &[u8]) -> String {
    let message: Value = serde_json::from_slice(body).unwrap_or_default();
    let blocks = message.get("blocks").and_then(Value::as_array).into_iter().flatten();
    let texts: Vec<&str> = blocks.filter_map(|it| it.pointer("/text/text")?.as_str()).collect();
    texts.join("\n")
}
