//! Events of the fleet as `CloudEvents` 1.0 in JSON.

use muster_proto::muster::log::v1::FleetEvent;
use serde_json::{Value, json};

use crate::runtime::clock;
use crate::state::State;
use crate::state::monitoring::events::{event_id, kind_name, severity_name};
use crate::state::monitoring::sentences::event_sentence;

/// The type of the sample that `muster notification test` sends.
const TEST_TYPE: &str = "muster.Test";

/// What a webhook receives.
pub(crate) struct CloudEvent {
    /// The same in each delivery of an event.
    pub(crate) id: String,
    pub(crate) body: String,
}

impl CloudEvent {
    pub(crate) fn of(event: &FleetEvent, state: &State) -> CloudEvent {
        let data = json!({
            "severity": severity_name(event.severity()),
            "message": event_sentence(event),
            "region": event.region,
            "tier": event.tier,
            "previous": event.previous,
            "current": event.current,
            "reason": event.reason,
            "count": event.count,
        });
        let kind = format!("muster.{}", kind_name(event.kind()));
        CloudEvent::new(event_id(event), &kind, &event.subject, event.time_us, &data, state)
    }

    pub(crate) fn sample(id: String, time_us: u64, state: &State) -> CloudEvent {
        let data = json!({
            "severity": "info",
            "message": "this is a test of the notifications of Muster",
        });
        CloudEvent::new(id, TEST_TYPE, "", time_us, &data, state)
    }

    fn new(
        id: String,
        kind: &str,
        subject: &str,
        time_us: u64,
        data: &Value,
        state: &State,
    ) -> CloudEvent {
        let mut event = json!({
            "specversion": "1.0",
            "id": id,
            "source": format!("/muster/{}", state.server().cluster_id),
            "type": kind,
            "time": clock::rfc3339(time_us),
            "datacontenttype": "application/json",
            "data": data,
        });
        // It must not be empty.
        if let Some(event) = event.as_object_mut().filter(|_| !subject.is_empty()) {
            event.insert("subject".to_owned(), subject.into());
        }
        CloudEvent { id, body: event.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use muster_proto::muster::log::v1::{FleetEventKind, Severity};

    use super::*;

    #[test]
    fn events_have_the_required_attributes() {
        let event = FleetEvent {
            sequence: 7,
            time_us: 1_469_918_176_385_000,
            kind: FleetEventKind::ClusterLost.into(),
            subject: "payroll".to_owned(),
            severity: Severity::Critical.into(),
            ..FleetEvent::default()
        };
        let sent = CloudEvent::of(&event, &State::default());
        assert_eq!(sent.id, event_id(&event));
        let body: Value = serde_json::from_str(&sent.body).unwrap();
        for (name, value) in [
            ("specversion", "1.0"),
            ("id", sent.id.as_str()),
            ("source", "/muster/"),
            ("type", "muster.ClusterLost"),
            ("subject", "payroll"),
            ("time", "2016-07-30T22:36:16.385Z"),
        ] {
            assert_eq!(body[name], value, "{body}");
        }
        assert_eq!(body["data"]["severity"], "critical");
        let sample = CloudEvent::sample("a".to_owned(), 1, &State::default());
        assert!(!sample.body.contains("subject"), "{}", sample.body);
    }
}
