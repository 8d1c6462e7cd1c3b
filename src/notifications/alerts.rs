//! Incidents as alerts of Alertmanager's API v2. The severity is a label, so an outage that gets
//! more severe replaces its alert. Any other escalation is a further alert, until the incident is resolved.
//! Alertmanager notifies only about an alert with new labels, so each relapse is a further alert too.
//!
//! At feature level 2, the state stores no incidents. They are then derived from the current problems
//! and have the ID 0.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_base::runtime::clock;
use muster_log::{IncidentKind, Severity};
use muster_state::events::{Event, kind_name, severity_name};
use muster_state::incidents::ReceiverSet;
use muster_state::incidents::{Incident, IncidentUpdate};
use muster_state::monitoring::sentences::event_sentence;
use muster_state::{LogTime, State};
use muster_text::format_seconds;
use muster_types::component::Component;
use serde_json::{Value, json};

use super::links;
use super::origin::Origin;
use super::problem::{ProblemDescription, failed_component};

pub(crate) const ALERTS_PATH: &str = "/api/v2/alerts";

/// How long an alert stays active if it is not sent again: an outage of Muster must not end it.
const VALIDITY: Duration = Duration::from_hours(4);
/// How long an alert stays active if its end is never sent: a test, or a problem at feature level
/// 2.
const SHORT_VALIDITY: Duration = Duration::from_mins(4);

/// The most relapses of one start that get an alert. Each of them is a message in a chat.
const RELAPSES_MAX: u32 = 20;

/// Labels identify an alert, so nothing in them may change while it is active.
type Labels = BTreeMap<String, String>;

/// The alerts of an incident for one receiver, which `receiver_bit` identifies in the updates.
/// `now` is the time of the wall clock.
pub fn of(
    incident: &Incident,
    receivers: ReceiverSet,
    state: &State,
    origin: &Origin,
    now: LogTime,
) -> Vec<Value> {
    let is_stored = incident.id != 0;
    // Nobody resolves the alerts of a copy that is deleted, or that gets other labels when it is confirmed.
    let gets_resolution =
        (is_stored || incident.kind == IncidentKind::Quorum) && !origin.may_be_copy;
    let starts = incident.updates.iter().filter(|update| {
        // An incident of feature level 2 is not stored, and so is addressed to no receiver.
        let is_addressed = update.addressed.overlaps(receivers) || !is_stored;
        update.is_start() && is_addressed
    });

    let alert = |(update, relapse): (&IncidentUpdate, u32)| {
        let event = &update.event;
        let mut labels = incident_labels(incident, event, origin);
        if update.has_page_label {
            labels.insert("page".to_owned(), update.page.clone());
        }
        if relapse > 0 {
            labels.insert("relapse".to_owned(), relapse.to_string());
        }
        if update.has_new_trouble && incident.is_about_cluster() {
            let trouble = failed_component(event).map_or("silence", Component::name);
            labels.insert("component".to_owned(), trouble.to_owned());
        }

        // Events have log time, which may be ahead of the wall clock.
        let start = event.time.min(now);
        let replacement = replacement(incident, event);
        let end = match replacement.or(incident.resolution()) {
            Some(end) => end.time.clamp(start, now),
            None => now + if gets_resolution { VALIDITY } else { SHORT_VALIDITY },
        };
        // A relapse may have another cause.
        let described = if update.relapses > 0 { incident.current_problem() } else { event };
        let mut annotations = annotations(incident, described, origin, state.time().max(now));
        annotations.extend(replacement.map(|it| ("escalated", event_sentence(it))));
        let alert = json!({
            "labels": labels,
            "annotations": annotations,
            "startsAt": clock::rfc3339(start.as_micros()),
            "endsAt": clock::rfc3339(end.as_micros()),
        });
        links::add(alert, "generatorURL", origin.links.incident(incident))
    };
    let with_relapses = starts
        .flat_map(|update| (0..=update.relapses.min(RELAPSES_MAX)).map(move |it| (update, it)));
    with_relapses.map(alert).collect()
}

/// The more severe event whose alert replaces that of `event`.
fn replacement<'a>(incident: &'a Incident, event: &Event) -> Option<&'a Event> {
    if !incident.has_single_alert {
        return None;
    }
    let mut starts = incident.updates.iter().filter(|it| it.is_start()).map(|it| &it.event);
    starts.find(|start| start.severity > event.severity)
}

/// The alert that `muster receiver test` sends.
pub(crate) fn sample(origin: &Origin, now: LogTime) -> Value {
    let alert = json!({
        "labels": labels("MusterTest", Severity::Info, origin),
        "annotations": {"summary": "this is a test of the notifications of Muster"},
        "startsAt": clock::rfc3339(now.as_micros()),
        "endsAt": clock::rfc3339((now + SHORT_VALIDITY).as_micros()),
    });
    links::add(alert, "generatorURL", origin.links.list())
}

fn labels(name: &str, severity: Severity, origin: &Origin) -> Labels {
    let mut labels =
        vec![("alertname", name), ("severity", severity_name(severity)), ("muster", &origin.id)];
    // With the labels of its original, a copy would resolve or hide the alerts of that one.
    if origin.may_be_copy {
        labels.push(("restore", "unconfirmed"));
    }
    labels.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn alert_name(incident: &Incident, event: &Event) -> String {
    // Alertmanager already has the alerts of an outage from before the upgrade, under these names.
    if incident.kind == IncidentKind::ClusterUnheard && !incident.has_single_alert {
        return format!("Muster{}", kind_name(event.kind()));
    }
    ProblemDescription::of_event(event).alert.to_owned()
}

fn incident_labels(incident: &Incident, event: &Event, origin: &Origin) -> Labels {
    let mut labels = labels(&alert_name(incident, event), event.severity, origin);
    let is_region =
        [IncidentKind::RegionDisrupted, IncidentKind::RegionDisconnected].contains(&incident.kind);
    if !is_region {
        let name = if incident.is_about_cluster() { "cluster_id" } else { "subject" };
        labels.insert(name.to_owned(), incident.subject.clone());
    }
    labels.insert("region".to_owned(), incident.region.clone());
    labels.insert("tier".to_owned(), event.tier.clone());

    for label in &incident.labels {
        let key = label.key.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        labels.insert(format!("label_{key}"), label.value.clone());
    }

    labels.retain(|_, value| !value.is_empty());
    labels
}

fn annotations(
    incident: &Incident,
    event: &Event,
    origin: &Origin,
    now: LogTime,
) -> BTreeMap<&'static str, String> {
    let end = incident.resolution();
    let until = end.map_or(now, |end| end.time);
    let last_seen =
        if incident.kind == IncidentKind::ClusterUnheard { incident.last_seen } else { None };
    let sentence = |event| ProblemDescription::update_sentence(incident, event);
    let agent_label_keys = incident.reported_labels.join(",");

    let annotations = [
        ("summary", Some(origin.headline(&event_sentence(event)))),
        ("description", Some(ProblemDescription::next_step(incident))),
        ("runbook_url", origin.links.runbook_of(incident)),
        ("incident", (incident.id != 0).then(|| incident.id.to_string())),
        ("address", non_empty(incident.address.clone())),
        ("from_agent_ignored_by_policies", non_empty(agent_label_keys)),
        ("last_heartbeat_age", last_seen.map(|seen| format_seconds((until - seen).as_secs()))),
        ("acknowledgement", incident.acknowledgement().map(sentence)),
        ("resolution", end.map(sentence)),
    ];
    annotations.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn non_empty(text: String) -> Option<String> {
    if text.is_empty() { None } else { Some(text) }
}

#[cfg(test)]
mod tests {
    use muster_state::events::{Outage, OutageStage};

    use super::*;

    #[test]
    fn an_outage_has_one_active_alert_unless_it_began_before_the_upgrade() {
        let receiver =
            ReceiverSet::of(&muster_log::ReceiverRecord { slot: 1, ..Default::default() });
        let mut incident = crate::samples::incident(1, "a");
        incident.updates[0].addressed = receiver;
        incident.updates[0].event.severity = Severity::Critical;
        let mut warning = incident.updates[0].clone();
        warning.event.severity = Severity::Warning;
        warning.event.details = Outage::at(OutageStage::Missing).into();
        incident.updates.insert(0, warning);

        let now = LogTime::from_seconds(9000);
        let active = |incident: &Incident| {
            let mut alerts = of(incident, receiver, &State::default(), &Origin::default(), now);
            alerts.retain(|it| it["endsAt"] == clock::rfc3339((now + VALIDITY).as_micros()));
            alerts.iter().map(|it| it["labels"]["alertname"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(active(&incident), ["MusterClusterUnknown"]);
        incident.has_single_alert = false;
        assert_eq!(active(&incident), ["MusterClusterMissing", "MusterClusterLost"]);
    }

    #[test]
    fn each_relapse_is_a_further_alert_of_the_same_page() {
        let receiver =
            ReceiverSet::of(&muster_log::ReceiverRecord { slot: 1, ..Default::default() });
        let mut incident = crate::samples::incident(1, "a");
        let start = &mut incident.updates[0];
        start.addressed = receiver;
        start.page = "p".to_owned();
        start.has_page_label = true;
        start.relapses = 2;

        let alerts = of(
            &incident,
            receiver,
            &State::default(),
            &Origin::default(),
            LogTime::from_seconds(900),
        );
        let relapses: Vec<_> = alerts.iter().map(|it| it["labels"]["relapse"].as_str()).collect();
        assert_eq!(relapses, [None, Some("1"), Some("2")]);
        assert!(alerts.iter().all(|it| it["labels"]["page"] == "p"));
    }
}
