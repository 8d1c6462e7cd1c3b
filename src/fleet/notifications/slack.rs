//! Messages for an incoming webhook of Slack. All blocks are plain text, so that nothing becomes
//! markup or a mention.

use serde_json::{Value, json};

use super::message::Message;
use super::text::{self, DETAILS_MAX, PARAGRAPH_BYTES_MAX, Text};

pub(super) fn body(message: &Message) -> Option<Value> {
    let Text { title, details, lists } = Text::of(message, DETAILS_MAX)?;
    let details = details.iter().map(|lines| lines.join("\n"));
    // A message has at most 50 blocks, so short lists share one.
    let sections = details.chain(text::join(&lists, "\n", PARAGRAPH_BYTES_MAX));
    let mut blocks = vec![block("header", &title)];
    blocks.extend(sections.map(|it| block("section", &it)));
    Some(json!({"text": escape(&title), "mrkdwn": false, "blocks": blocks}))
}

fn block(kind: &str, text: &str) -> Value {
    json!({"type": kind, "text": {"type": "plain_text", "text": escape(text), "emoji": false}})
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::notifications::samples::{full_messages, marker};

    #[test]
    fn full_messages_name_all_clusters_within_the_limits_and_without_markup() {
        for notices in full_messages() {
            let body = body(&Message::Digest(notices.clone())).unwrap();
            let blocks = body["blocks"].as_array().unwrap();
            assert!(blocks.len() <= 50);
            for block in blocks {
                let limit = if block["type"] == "header" { 150 } else { 3000 };
                let length = block["text"]["text"].as_str().unwrap().encode_utf16().count();
                assert!((1..=limit).contains(&length), "{block}");
                assert_eq!(block["text"]["type"], "plain_text");
            }
            assert!(!body.to_string().contains(['<', '>', '\u{202e}']));
            let sections = json!(blocks[1..]).to_string();
            assert!(notices.iter().all(|it| sections.contains(&marker(it))));
        }
    }
}
