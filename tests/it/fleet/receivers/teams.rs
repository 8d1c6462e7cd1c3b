//! A webhook of Microsoft Teams, with the text elements of Adaptive Cards:
//! <https://learn.microsoft.com/microsoftteams/platform/webhooks-and-connectors/how-to/connectors-using>

use serde_json::Value;

use super::service::{Api, has_only, json_object};
use crate::support::webhook_server::{ReceivedRequest, Response};

pub(super) const API: Api =
    Api { kind: "teams", check, rates: &[(1, 4), (30, 60), (3600, 100)], throttled };

/// Users report that it applies to the message in UTF-16.
const BYTES_MAX: usize = 28_000;
/// From the one that has `RichTextBlock` to the newest one of Teams.
const VERSIONS: [&str; 4] = ["1.2", "1.3", "1.4", "1.5"];

/// A failure that only the body reveals.
pub(super) fn hidden_failure(status: u16) -> Response {
    let error = format!("Microsoft Teams endpoint returned HTTP error {status} with ContextId 1");
    Response::new(200, &format!("Webhook message delivery failed with error: {error}"))
}

fn throttled() -> Response {
    hidden_failure(429)
}

fn check(request: &ReceivedRequest) -> Result<Response, Response> {
    if request.text.len().max(2 * request.text.encode_utf16().count()) > BYTES_MAX {
        return Err(hidden_failure(413));
    }
    let body = json_object(request).unwrap_or_default();
    if body["type"] == "message"
        && body["summary"].is_string()
        && is_list(&body["attachments"], is_card)
    {
        Ok(Response::new(200, "1"))
    } else {
        Err(Response::new(400, "Bad payload received by generic incoming webhook."))
    }
}

fn is_list(list: &Value, is_valid: fn(&Value) -> bool) -> bool {
    list.as_array().is_some_and(|it| !it.is_empty() && it.iter().all(is_valid))
}

fn is_card(attachment: &Value) -> bool {
    let card = &attachment["content"];
    attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
        && attachment["contentUrl"].is_null()
        && has_only(card, &["$schema", "type", "version", "body", "fallbackText", "msteams"])
        && card["type"] == "AdaptiveCard"
        && VERSIONS.iter().any(|it| card["version"] == *it)
        && is_list(&card["body"], is_element)
}

fn is_element(element: &Value) -> bool {
    let has = |children: &str, is_valid: fn(&Value) -> bool| {
        has_only(element, &["type", "id", "separator", "spacing", children])
            && is_list(&element[children], is_valid)
    };
    match element["type"].as_str() {
        Some("Container") => has("items", is_element),
        Some("RichTextBlock") => has("inlines", is_run),
        _ => false,
    }
}

fn is_run(run: &Value) -> bool {
    let is_one_of = |key: &str, names: &[&str]| {
        let is_known = |it: &str| names.contains(&it.to_lowercase().as_str());
        run.get(key).is_none_or(|it| it.as_str().is_some_and(is_known))
    };
    has_only(run, &["type", "text", "size", "weight", "italic", "isSubtle"])
        && run["type"] == "TextRun"
        && run["text"].is_string()
        && is_one_of("size", &["default", "small", "medium", "large", "extralarge"])
        && is_one_of("weight", &["default", "lighter", "bolder"])
}

/// The text below the title. Panics if any part of the message could become a date or a mention.
pub(super) fn shown(body: &Value) -> String {
    let card = &body["attachments"][0]["content"];
    let elements: Vec<_> = card["body"].as_array().unwrap().iter().map(text).collect();
    assert!(!elements.iter().any(|it| it.contains("{{") || it.contains("<at>")), "{body}");
    assert!(card["msteams"]["entities"].is_null(), "{body}");
    elements[1..].join("\n")
}

fn text(element: &Value) -> String {
    let join = |key: &str, separator: &str| {
        element[key].as_array().unwrap().iter().map(text).collect::<Vec<_>>().join(separator)
    };
    match element["type"].as_str() {
        Some("Container") => join("items", "\n"),
        Some("RichTextBlock") => join("inlines", ""),
        _ => element["text"].as_str().unwrap().to_owned(),
    }
}
