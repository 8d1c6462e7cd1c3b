//! Messages for a webhook of the Workflows of Microsoft Teams: an Adaptive Card. All text is in
//! `TextRun`s, which have no Markdown.

use reqwest::StatusCode;
use serde_json::{Value, json};

use super::message::Message;
use super::origin::Origin;
use super::text::{self, Text};

pub(super) fn body(message: &Message, origin: &Origin) -> Option<Value> {
    text::fit(message, origin, card)
}

/// The status of a failure that Teams reports only in the body of a response with the status 200.
pub(super) fn failure_status(response: &str) -> Option<StatusCode> {
    let Some((_, detail)) = response.split_once("Microsoft Teams endpoint returned HTTP error ")
    else {
        let has_failed = response.contains("Webhook message delivery failed");
        return has_failed.then_some(StatusCode::INTERNAL_SERVER_ERROR);
    };
    let status = detail.get(..3).and_then(|it| it.parse::<StatusCode>().ok());
    Some(status.filter(|it| !it.is_success()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR))
}

fn card(text: &Text) -> Value {
    let mut blocks = vec![json!({
        "type": "RichTextBlock",
        "inlines": [{"type": "TextRun", "text": escape(&text.title), "size": "Medium", "weight": "Bolder"}],
    })];
    for lines in text.details.iter().chain([&text.lists]).filter(|it| !it.is_empty()) {
        let items: Vec<Value> = lines.iter().map(String::as_str).map(line).collect();
        blocks.push(json!({"type": "Container", "separator": true, "items": items}));
    }
    if !text.links.is_empty() {
        let links = text.links.iter();
        let actions = links
            .map(|link| json!({"type": "Action.OpenUrl", "title": link.label, "url": link.url}));
        blocks.push(json!({"type": "ActionSet", "actions": actions.collect::<Vec<_>>()}));
    }

    json!({
        "type": "message",
        "summary": escape(&text.title),
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "msteams": {"width": "Full"},
                "body": blocks,
            },
        }],
    })
}

fn line(text: &str) -> Value {
    json!({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": escape(text)}]})
}

/// Disables the markup that works even in a `TextRun`: `{{DATE(…)}}`, and mentions with `<at>`.
fn escape(text: &str) -> String {
    text.replace('{', "{ ").replace('<', "‹").replace('>', "›")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{full_messages, long_origin, marker};

    #[test]
    fn full_messages_name_all_clusters_within_the_limit_and_without_markup() {
        for notices in full_messages() {
            let origin = long_origin();
            let few = body(&Message::Digest(notices[..2].to_vec()), &origin).unwrap().to_string();
            assert!(few.contains("Next step") && few.len() <= text::BODY_BYTES_MAX);
            let body = body(&Message::Digest(notices.clone()), &origin).unwrap();
            let sent = body.to_string();
            assert!(sent.len() <= text::BODY_BYTES_MAX, "{}", sent.len());
            assert!(!["<at>", "{{", "\"TextBlock\""].iter().any(|it| sent.contains(it)));
            let card = &body["attachments"][0]["content"];
            assert_eq!(card["type"], "AdaptiveCard");
            let last = card["body"].as_array().unwrap().last().unwrap();
            assert_eq!(last["actions"][0]["url"], origin.links.list().unwrap());
            let blocks = json!(card["body"].as_array().unwrap()[1..]).to_string();
            assert!(notices.iter().all(|it| blocks.contains(&marker(it))));
        }
    }

    #[test]
    fn only_an_error_text_is_a_failure() {
        for (response, status) in [
            ("", None),
            ("1", None),
            ("Microsoft Teams endpoint returned HTTP error 429 with ContextId a", Some(429)),
            ("Microsoft Teams endpoint returned HTTP error 😀", Some(500)),
            ("Webhook message delivery failed with error: unknown", Some(500)),
        ] {
            assert_eq!(failure_status(response).map(|it| it.as_u16()), status, "{response}");
        }
    }
}
