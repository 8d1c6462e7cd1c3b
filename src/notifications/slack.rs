//! Messages for an incoming webhook of Slack. All blocks but the links are plain text, so that nothing
//! becomes markup or a mention.

use serde_json::{Value, json};

use super::message::Message;
use super::origin::Origin;
use super::text::{self, PARAGRAPH_BYTES_MAX, Text};

/// Slack's error codes. Only these responses are quoted, because others could repeat the secret URL.
const ERRORS: [&str; 17] = [
    "action_prohibited",
    "channel_not_found",
    "invalid_arguments",
    "invalid_auth",
    "invalid_blocks",
    "invalid_payload",
    "invalid_token",
    "msg_blocks_too_long",
    "no_active_hooks",
    "no_service",
    "no_service_id",
    "no_team",
    "not_authed",
    "not_in_channel",
    "posting_to_general_channel_denied",
    "rollup_error",
    "team_disabled",
];

pub(super) fn body(message: &Message, origin: &Origin) -> Option<Value> {
    text::fit(message, origin, blocks)
}

/// The reason of a failure in the body of its response.
pub(super) fn reason(response: &str) -> Option<&'static str> {
    ERRORS.into_iter().find(|it| *it == response.trim())
}

/// The failure that Slack's Web API reports in a response with the status 200.
pub(super) fn failure(response: &str) -> Option<String> {
    let response: Value = serde_json::from_str(response).ok()?;
    if response.get("ok")?.as_bool()? {
        return None;
    }
    let reason = response.get("error").and_then(Value::as_str).and_then(reason);
    let reason = reason.map_or_default(|reason| format!(": {reason}"));
    Some(format!("Slack has not accepted the message{reason}"))
}

fn blocks(Text { title, details, lists, links }: &Text) -> Value {
    let details =
        details.iter().flat_map(|lines| crate::sizes::join(lines, "\n", PARAGRAPH_BYTES_MAX));
    // A message has at most 50 blocks, so short lists share one.
    let sections = details.chain(crate::sizes::join(lists, "\n", PARAGRAPH_BYTES_MAX));
    let mut blocks = vec![block("header", title)];
    blocks.extend(sections.map(|it| block("section", &it)));
    if !links.is_empty() {
        let links =
            links.iter().map(|link| format!("<{}|{}>", escape(&link.url), escape(&link.label)));
        let text = links.collect::<Vec<_>>().join("\n");
        blocks.push(
            json!({"type": "section", "text": {"type": "mrkdwn", "text": text, "verbatim": true}}),
        );
    }
    json!({"text": escape(title), "mrkdwn": false, "blocks": blocks})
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
    use crate::samples::{full_messages, long_origin, marker};

    #[test]
    fn full_messages_name_all_clusters_within_the_limits_and_without_markup() {
        for notices in full_messages() {
            let mut body = body(&Message::Digest(notices.clone()), &long_origin()).unwrap();
            assert!(body.to_string().len() <= text::BODY_BYTES_MAX);
            let link = body["blocks"].as_array_mut().unwrap().pop().unwrap();
            let expected = format!("<{}|Open in the console>", long_origin().links.list().unwrap());
            assert_eq!(link["text"]["text"].as_str().unwrap().lines().next().unwrap(), expected);
            let blocks = body["blocks"].as_array().unwrap();
            assert!(blocks.len() < 50);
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
