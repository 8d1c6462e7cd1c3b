//! Events of the fleet as `CloudEvents` 1.0 in JSON.

use std::collections::BTreeMap;

use muster_base::runtime::clock;
use muster_log::IncidentChange;
use muster_state::LogTime;
use muster_state::events::{event_id, severity_name};
use muster_state::incidents::Incident;
use muster_state::monitoring::sentences::event_sentence;
use muster_types::component::Component;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::links;
use super::message::Notice;
use super::origin::Origin;
use super::problem::{ProblemDescription, failed_component};
use super::summary::Summary;

const REMINDER_TYPE: &str = "muster.IncidentReminder";
/// The type of the sample that `muster receiver test` sends.
const TEST_TYPE: &str = "muster.Test";

/// The key in `data` of the link to the console.
const LINK_KEY: &str = "console_url";

/// What a webhook receives.
pub(crate) struct CloudEvent {
    /// The ID is the same in each delivery of an event.
    pub(crate) id: String,
    pub(crate) body: String,
}

impl CloudEvent {
    /// The event of a single notice. Several notices, which must have the same type, become one
    /// *combined* event that lists them in `clusters`.
    pub(crate) fn of(notices: &[Notice], origin: &Origin) -> Option<CloudEvent> {
        let first = notices.first()?;
        let event = first.event();
        let kind = format!("muster.{}", event.type_name());
        if notices.len() == 1 {
            return Some(CloudEvent::new(
                event_id(event),
                &kind,
                &event.subject,
                event.time.as_micros(),
                &data(first, origin),
                origin,
            ));
        }

        // A field of the combined event is empty unless all events agree on it.
        let records: Vec<_> = notices.iter().map(|notice| notice.event().record()).collect();
        let shared = |field: fn(&muster_log::FleetEvent) -> &String| {
            let mut values = records.iter().map(field);
            let first = values.next().filter(|first| values.all(|value| value == *first));
            first.map_or("", String::as_str)
        };
        let data = json!({
            "severity": severity_name(event.severity),
            "message": format!("{}; and the same for {} more clusters", event_sentence(event), notices.len() - 1),
            "region": shared(|it| &it.region),
            "tier": shared(|it| &it.tier),
            "previous": shared(|it| &it.previous),
            "current": shared(|it| &it.current),
            "reason": shared(|it| &it.reason),
            "count": notices.len(),
            "clusters": entries(notices, origin),
        });
        let data = links::add(data, LINK_KEY, origin.links.notices(notices));
        Some(CloudEvent::new(
            combined_id(notices),
            &kind,
            "",
            event.time.as_micros(),
            &data,
            origin,
        ))
    }

    /// `previous` is the time of the previous reminder, which makes the ID unique.
    pub(crate) fn reminder(
        notices: &[Notice],
        omitted: usize,
        previous: LogTime,
        now: LogTime,
        origin: &Origin,
    ) -> CloudEvent {
        let count = notices.len() + omitted;
        let data = json!({
            "severity": "critical",
            "message": format!("critical incidents that nobody has acknowledged: {count}"),
            "count": count,
            "incidents": entries(notices, origin),
        });
        let data = links::add(data, LINK_KEY, origin.links.notices(notices));
        let id = format!("reminder-{}-{}", previous.as_micros(), combined_id(notices));
        CloudEvent::new(id, REMINDER_TYPE, "", now.as_micros(), &data, origin)
    }

    pub(crate) fn sample(id: String, time_us: u64, origin: &Origin) -> CloudEvent {
        let data = json!({
            "severity": "info",
            "message": "this is a test of the notifications of Muster",
        });
        CloudEvent::new(
            id,
            TEST_TYPE,
            "",
            time_us,
            &links::add(data, LINK_KEY, origin.links.list()),
            origin,
        )
    }

    fn new(
        id: String,
        kind: &str,
        subject: &str,
        time_us: u64,
        data: &Value,
        origin: &Origin,
    ) -> CloudEvent {
        let mut data = data.clone();
        if let Some(fields) = data.as_object_mut()
            && origin.is_unconfirmed_restore
        {
            let message = fields.get("message").and_then(Value::as_str).unwrap_or_default();
            fields.insert("message".to_owned(), origin.headline(message).into());
            fields.insert("unconfirmed_restore".to_owned(), true.into());
        }

        let mut event = json!({
            "specversion": "1.0",
            "id": id,
            "source": format!("/muster/{}", origin.id),
            "type": kind,
            "time": clock::rfc3339(time_us),
            "datacontenttype": "application/json",
            "data": data,
        });

        // CloudEvents allows a missing subject, but not an empty one.
        if let Some(event) = event.as_object_mut()
            && !subject.is_empty()
        {
            event.insert("subject".to_owned(), subject.into());
        }
        CloudEvent { id, body: event.to_string() }
    }
}

fn data(notice: &Notice, origin: &Origin) -> Value {
    let event = notice.event();
    let message = match notice.incident() {
        Some(incident) => ProblemDescription::update_sentence(incident, event),
        None => event_sentence(event),
    };
    let record = event.record();
    let data = json!({
        "severity": severity_name(event.severity),
        "message": message,
        "region": event.region,
        "tier": event.tier,
        "previous": record.previous,
        "current": record.current,
        "reason": record.reason,
        "component": failed_component(event).map_or("", Component::name),
        "count": record.count,
        "duration_seconds": event.duration.as_secs(),
        "incident": notice.incident().map(|it| incident(it, notice.change(), origin)),
    });
    let data = links::add(
        data,
        "runbook_url",
        notice.incident().and_then(|it| origin.links.runbook_of(it)),
    );
    links::add(data, LINK_KEY, notice.incident().and_then(|it| origin.links.incident(it)))
}

fn incident(incident: &Incident, change: IncidentChange, origin: &Origin) -> Value {
    let labels: BTreeMap<_, _> = incident.labels.iter().map(|it| (&it.key, &it.value)).collect();
    json!({
        "id": incident.id,
        "title": origin.headline(&Summary::of(incident).title),
        "change": change_name(change),
        "severity": severity_name(incident.severity()),
        "opened": clock::rfc3339(incident.opened().as_micros()),
        "last_heartbeat": incident.last_seen.map(|time| clock::rfc3339(time.as_micros())),
        "address": incident.address,
        "labels": labels,
        "reported_labels": incident.reported_labels,
        "merged": incident.merged,
        "next_step": ProblemDescription::next_step(incident),
    })
}

/// The name of a change in events and in the API.
pub fn change_name(change: IncidentChange) -> &'static str {
    match change {
        IncidentChange::Unspecified => "",
        IncidentChange::Opened => "opened",
        IncidentChange::Escalated => "escalated",
        IncidentChange::Acknowledged => "acknowledged",
        IncidentChange::Resolved => "resolved",
    }
}

/// Each entry has the ID, subject and data that the event has when it is sent alone.
fn entries(notices: &[Notice], origin: &Origin) -> Vec<Value> {
    let entry = |notice: &Notice| json!({"id": event_id(notice.event()), "subject": notice.event().subject, "data": data(notice, origin)});
    notices.iter().map(entry).collect()
}

/// The ID of a combined event. Two such IDs are equal only if they combine the same events.
fn combined_id(notices: &[Notice]) -> String {
    let mut hasher = Sha256::new();
    for notice in notices {
        hasher.update(event_id(notice.event()));
    }
    let first_bytes = hasher.finalize().into_iter().take(8);
    let hash = first_bytes.fold(0, |number, byte| (number << 8) | u64::from(byte));

    let first_id = notices.first().map_or_default(|notice| event_id(notice.event()));
    format!("{first_id}-{hash:016x}")
}

#[cfg(test)]
mod tests {
    use muster_log::Severity;
    use muster_state::events::{Event, Outage, OutageStage};

    use super::*;

    #[test]
    fn events_have_the_required_attributes() {
        let event = Event {
            sequence: 7,
            time: LogTime::from_micros(1_469_918_176_385_000),
            severity: Severity::Critical,
            ..Event::about("payroll", Outage::at(OutageStage::Lost))
        };
        let origin = Origin::default();
        let sent = CloudEvent::of(&[Notice::Event(event.clone().into())], &origin).unwrap();
        assert_eq!(sent.id, event_id(&event));
        let body: Value = serde_json::from_str(&sent.body).unwrap();
        for (name, value) in [
            ("specversion", "1.0"),
            ("id", sent.id.as_str()),
            ("source", "/muster/"),
            ("type", "muster.ClusterUnknown"),
            ("subject", "payroll"),
            ("time", "2016-07-30T22:36:16.385Z"),
        ] {
            assert_eq!(body[name], value, "{body}");
        }
        assert_eq!(body["data"]["severity"], "critical");
        let sample = CloudEvent::sample("a".to_owned(), 1, &origin);
        assert!(!sample.body.contains("subject"), "{}", sample.body);
    }
}
