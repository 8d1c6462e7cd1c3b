//! Messages for a webhook of the Workflows of Microsoft Teams: an Adaptive Card. All text is in
//! `TextRun`s, which have no Markdown.

use serde_json::{Value, json};

use super::message::Message;
use super::text::{DETAILS_MAX, Text};

/// The limit of Teams is 28 KB.
const BODY_BYTES_MAX: usize = 27_000;

/// Shows fewer notices in full if that is needed to name all of them.
pub(super) fn body(message: &Message) -> Option<Value> {
    let with = |details| Text::of(message, details).map(|text| card(&text));
    let mut bodies = (1..=DETAILS_MAX).rev().filter_map(with);
    bodies.find(|it| it.to_string().len() <= BODY_BYTES_MAX).or_else(|| with(0))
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
    json!({
        "type": "message",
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

/// Even a `TextRun` evaluates `{{DATE(…)}}`, and Teams looks for `<at>`.
fn escape(text: &str) -> String {
    text.replace('{', "{ ").replace('<', "‹").replace('>', "›")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::notifications::samples::{full_messages, marker};

    #[test]
    fn full_messages_name_all_clusters_within_the_limit_and_without_markup() {
        for notices in full_messages() {
            let body = body(&Message::Digest(notices.clone())).unwrap();
            let sent = body.to_string();
            assert!(sent.len() < 28_000, "{}", sent.len());
            assert!(!["<at>", "{{", "\"TextBlock\""].iter().any(|it| sent.contains(it)));
            let card = &body["attachments"][0]["content"];
            assert_eq!(card["type"], "AdaptiveCard");
            let blocks = json!(card["body"].as_array().unwrap()[1..]).to_string();
            assert!(blocks.contains("Next step"));
            assert!(notices.iter().all(|it| blocks.contains(&marker(it))));
        }
    }
}
