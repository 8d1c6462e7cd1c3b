//! Streams of fleet events.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_proto::v1::{EventsRequest, EventsResponse, FleetEvent};
use muster_state::events::{Event, EventLog, event_id, parse_event_id, severity_name};
use muster_state::fleet::OWN_ID;
use muster_state::monitoring::sentences::event_sentence;
use muster_state::{LogTime, State};
use muster_system::saturating_cast;
use tonic::Status;

use super::attributes::log_time;
use super::event_details::details_message;
use crate::search::Search;
use crate::stream::StreamSender;

/// Events in one message.
const MESSAGE_EVENTS_MAX: usize = 500;

pub(crate) fn event_message(event: &Event) -> FleetEvent {
    let record = event.record();
    FleetEvent {
        id: event_id(event),
        time: event.time.to_proto(),
        r#type: event.type_name(),
        subject: record.subject,
        region: record.region,
        tier: record.tier,
        previous: record.previous,
        current: record.current,
        principal: record.principal,
        severity: severity_name(event.severity).to_owned(),
        suppressed: record.suppressed,
        count: record.count,
        message: event_sentence(event),
        index: record.index,
        incident: record.incident,
        details: Some(details_message(event)),
    }
}

/// A checked request for events.
#[derive(Debug)]
pub(super) struct EventFilter {
    /// In lower case. Empty = all.
    types: BTreeSet<String>,
    /// Empty = all.
    cluster: String,
    since: LogTime,
    /// The time in milliseconds and the number of the last event that the client has.
    after: Option<(u64, u64)>,
    /// The number of the first event that is not wanted any more.
    before: u64,
    /// Only this number of the newest events; 0 = all.
    last: usize,
    follow: bool,
}

impl EventFilter {
    pub(super) fn new(request: EventsRequest) -> Result<EventFilter, Status> {
        Ok(EventFilter {
            types: request.types.iter().map(|it| it.to_lowercase()).collect(),
            since: log_time("since", request.since.as_ref())?.unwrap_or(LogTime::NEVER),
            after: optional_event_id("after_id", &request.after_id)?,
            before: optional_event_id("before_id", &request.before_id)?
                .map_or(u64::MAX, |(_, number)| number),
            cluster: request.cluster,
            last: saturating_cast::<usize>(request.last),
            follow: request.follow,
        })
    }

    /// `known` is the number of the last event that the client has, or does not want.
    fn matches(&self, events: &EventLog, event: &Event, known: u64) -> bool {
        // Muster's own registration is no cluster of the fleet.
        let is_selected = if self.cluster.is_empty() {
            event.cluster() != Some(OWN_ID)
        } else {
            event.subject == self.cluster
        };
        is_selected
            && event.sequence < self.before
            && (self.types.is_empty() || self.types.contains(&event.type_name().to_lowercase()))
            && (!events.repeats_outage(event) || events.notifies_for_earlier_start(event, known))
    }
}

/// The time in milliseconds and the number of an event. None if the field is empty.
fn optional_event_id(field: &str, id: &str) -> Result<Option<(u64, u64)>, Status> {
    if id.is_empty() {
        return Ok(None);
    }
    let invalid = || Status::invalid_argument(format!("{field} is not the ID of an event"));
    parse_event_id(id).map(Some).ok_or_else(invalid)
}

/// Sends the requested events, and with `follow` also new ones until the stream ends.
pub(super) async fn send(
    sender: StreamSender<EventsResponse>,
    mut state: State,
    filter: EventFilter,
) -> Result<(), Status> {
    let filter = Arc::new(filter);
    // The number of the last event that was searched; none before the first message.
    let mut position = None;
    loop {
        let events = state.events();
        let known = position.unwrap_or_else(|| requested_position(events, &filter));
        while position.is_none_or(|position| position < events.last()) {
            let events = events.clone();
            let filter = Arc::clone(&filter);
            let next = sender.search(move |search| {
                let start =
                    position.unwrap_or_else(|| first_position(search, &events, known, &filter));
                next_message(search, &events, start, known, &filter)
            });
            let (message, end) = next.await?;
            position = Some(end);
            sender.send(message).await?;
        }

        if !filter.follow {
            return Ok(());
        }
        state = sender.next_state().await?;
    }
}

/// The number of the last event that `after_id` or `since` excludes.
fn requested_position(events: &EventLog, filter: &EventFilter) -> u64 {
    let position = filter.after.map_or(0, |(time, sequence)| {
        let is_known =
            events.get(sequence).is_none_or(|event| event.time.as_micros() / 1000 == time);
        // After a restore of an older state, the numbers are of other events.
        if is_known && sequence <= events.last() { sequence } else { position_at(events, time) }
    });
    if filter.since == LogTime::NEVER {
        return position;
    }
    position.max(position_before(events, filter.since))
}

/// The number of the event before the first one that is sent.
fn first_position(search: &Search, events: &EventLog, position: u64, filter: &EventFilter) -> u64 {
    let matching = search
        .scan(events.after(position).rev())
        .filter(|event| filter.matches(events, event, position));
    matching.take(filter.last).last().map_or(position, |first| first.sequence - 1)
}

fn position_at(events: &EventLog, milliseconds: u64) -> u64 {
    position_before(
        events,
        LogTime::from_micros(milliseconds.saturating_add(1).saturating_mul(1000)),
    )
}

/// The number of the last event before `time`.
fn position_before(events: &EventLog, time: LogTime) -> u64 {
    let newer = events.after(0).rev().take_while(|event| event.time >= time);
    newer.last().map_or(events.last(), |event| event.sequence - 1)
}

/// The next events after `position`, and the number of the last event that was searched.
fn next_message(
    search: &Search,
    events: &EventLog,
    position: u64,
    known: u64,
    filter: &EventFilter,
) -> (EventsResponse, u64) {
    let mut found = Vec::new();
    let mut last = None;
    for event in search.scan(events.after(position)) {
        last = Some(event);
        if filter.matches(events, event, known) {
            found.push(event_message(&events.with_later_stages(event)));
        }
        if found.len() >= MESSAGE_EVENTS_MAX {
            break;
        }
    }
    let last_id = last.map_or_default(|event| event_id(event));
    (EventsResponse { events: found, last_id }, last.map_or(events.last(), |event| event.sequence))
}
