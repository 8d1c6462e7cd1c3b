//! Events for the Events API v2 of `PagerDuty`.

use muster_base::runtime::clock;
use muster_log::Severity;
use muster_state::events::severity_name;
use serde_json::{Value, json};

use super::links;
use super::message::{Message, Notice, PageAction};
use super::origin::Origin;
use super::problem::ProblemDescription;
use super::summary::Summary;
use super::text::{self, DETAILS_MAX, TEST_SENTENCE};

const SUMMARY_BYTES_MAX: usize = 1024;
const SOURCE_BYTES_MAX: usize = 255;
/// The most lines that list the subjects of a page, so that the event stays below 512 KB.
const LISTS_MAX: usize = 100;

/// The requests for a message, in order.
pub(super) fn events(message: &Message, routing_key: &str, origin: &Origin) -> Vec<Value> {
    let change = |action: &str, key: &str| json!({"routing_key": routing_key, "event_action": action, "dedup_key": key});
    let trigger = |key: &str, payload: Value| {
        let mut event = json!({
            "routing_key": routing_key,
            "event_action": "trigger",
            "dedup_key": key,
            "client": "Muster",
            "payload": payload,
        });
        let runbooks = origin.links.runbooks(message.notices());
        if let Some(fields) = event.as_object_mut()
            && !runbooks.is_empty()
        {
            let runbooks =
                runbooks.iter().map(|link| json!({"href": link.url, "text": link.label}));
            fields.insert("links".to_owned(), runbooks.collect());
        }
        links::add(event, "client_url", origin.links.message(message))
    };

    let group_name = format!("muster/{}", origin.id);
    match message {
        Message::Page { action: PageAction::Trigger, key, notices } => Vec::from_iter(
            payload(notices, &group_name, origin).map(|payload| trigger(key, payload)),
        ),
        Message::Page { action: PageAction::Acknowledge, key, .. } => {
            vec![change("acknowledge", key)]
        }
        Message::Page { action: PageAction::Resolve, key, .. } => vec![change("resolve", key)],
        Message::Test(id) => {
            let payload = json!({"summary": origin.headline(TEST_SENTENCE), "source": group_name, "severity": "info"});
            vec![trigger(id, payload), change("resolve", id)]
        }
        Message::Events(_)
        | Message::Digest(_)
        | Message::Reminder { .. }
        | Message::Alerts(_)
        | Message::SignOfLife => Vec::new(),
    }
}

/// Recognizes the reason of a failure. The response is never quoted, because it could repeat the
/// routing key.
pub(super) fn reason(response: &str) -> Option<&'static str> {
    let is_about_key = ["routing key", "routing_key"].iter().any(|it| response.contains(it));
    is_about_key.then_some("the routing key is invalid")
}

/// Describes the incidents of a page, which is one alert at the pager. The source is the subject
/// of a single incident, such as a cluster, or else the group of replicas.
fn payload(notices: &[Notice], group_name: &str, origin: &Origin) -> Option<Value> {
    let (first, others) = notices.split_first()?;
    let event = first.event();
    let summary = match first.incident() {
        _ if !others.is_empty() => text::overview(notices),
        Some(incident) if !incident.is_about_cluster() => {
            format!("{}: {}", Summary::of(incident).title, text::sentence(first, None))
        }
        Some(_) | None => text::sentence(first, None),
    };
    let has_single_subject = others.is_empty() && !event.subject.trim().is_empty();
    let source = if has_single_subject { event.subject.as_str() } else { group_name };
    let severity = notices.iter().map(|it| it.event().severity).fold(Severity::Info, Ord::max);

    let details: Vec<_> =
        notices.iter().take(DETAILS_MAX).map(|it| text::lines(it, None)).collect();
    let mut lists = text::lists(notices);
    lists.truncate(LISTS_MAX);

    Some(json!({
        "summary": crate::sizes::clip(&origin.headline(&summary), SUMMARY_BYTES_MAX),
        "source": crate::sizes::clip(source, SOURCE_BYTES_MAX),
        "severity": severity_name(severity),
        "timestamp": clock::rfc3339(event.time.as_micros()),
        "group": group_name,
        "class": ProblemDescription::of_event(event).alert,
        "custom_details": {"count": notices.len(), "details": details, "all": lists},
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{full_messages, lost, marker};

    fn page(action: PageAction, notices: &[Notice]) -> Value {
        let message = Message::Page { action, key: "k".to_owned(), notices: notices.to_vec() };
        let [event] = events(&message, "r", &origin()).try_into().unwrap();
        event
    }

    fn origin() -> Origin {
        Origin { id: "g".to_owned(), ..Origin::default() }
    }

    #[test]
    fn a_shared_page_names_all_clusters_within_the_limits() {
        for notices in full_messages().iter().flat_map(|all| [&all[..1], &all[..]]) {
            let event = page(PageAction::Trigger, notices);
            assert!(event.to_string().len() < 512_000);
            let payload = &event["payload"];
            assert!((1..=1024).contains(&payload["summary"].as_str().unwrap().len()));
            assert!((1..=255).contains(&payload["source"].as_str().unwrap().len()));
            assert_eq!(payload["severity"], "critical");
            let details = payload["custom_details"].to_string();
            assert!(notices.iter().all(|it| details.contains(&marker(it))));
        }
    }

    #[test]
    fn the_source_is_never_blank() {
        for (subject, source) in [("payroll", "payroll"), (" ", "muster/g")] {
            assert_eq!(page(PageAction::Trigger, &[lost(1, subject)])["payload"]["source"], source);
        }
    }

    #[test]
    fn all_actions_use_the_key_of_the_page() {
        for (action, name) in [
            (PageAction::Trigger, "trigger"),
            (PageAction::Acknowledge, "acknowledge"),
            (PageAction::Resolve, "resolve"),
        ] {
            let event = page(action, &[lost(1, "payroll")]);
            let fields = ["routing_key", "event_action", "dedup_key"].map(|it| &event[it]);
            assert_eq!(fields, ["r", name, "k"]);
        }
        let test = events(&Message::Test("t".to_owned()), "r", &origin());
        assert_eq!(test[0]["event_action"], "trigger");
        assert_eq!(
            test[1],
            json!({"routing_key": "r", "event_action": "resolve", "dedup_key": "t"})
        );
    }
}
