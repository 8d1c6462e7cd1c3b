//! `muster cluster events`.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use clap::Args;
use muster_base::calendar::TimeInput;
use muster_proto::v1::{EventsRequest, EventsResponse, FleetEvent, ListRequest};
use muster_state::events::type_names;
use muster_state::selector::{CLUSTER_ID, REGION, TIER};
use muster_system::saturating_cast;
use muster_views::cluster::Cluster;
use serde::Serialize;
use tonic::{Status, Streaming};

use super::event::{self, EventJson, event_json};
use super::fleet_failure;
use super::follow::{Subscription, follow};
use super::format::{FleetFormat, yaml, yaml_documents};
use super::list::fetch_all;
use super::scope::{Scope, ScopeFlags};
use crate::arguments::times::{note_empty_period, past_period};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Connection;
use crate::format::table::GrowingTable;
use crate::output::{self, Failure};

/// The default of `--last`.
const LAST: u32 = 100;

const FAILED: &str = "cannot list the events of";

#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Continue with new events until interrupted. With `-o json`, each event is one line.
    #[arg(short, long, visible_alias = "watch", visible_short_alias = 'w')]
    follow: bool,
    /// Only events since this time: RFC 3339, or an age such as `24h`, or a day such as `yesterday`.
    #[arg(long, value_name = "TIME")]
    since: Option<TimeInput>,
    /// Only events of these types, such as `ClusterDown`.
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',', value_parser = parse_type)]
    types: Vec<String>,
    #[command(flatten)]
    scope: ScopeFlags,
    /// Only the newest events; 0: all. Default: 100, or all with `--since` or `-o csv`.
    #[arg(long, value_name = "COUNT")]
    last: Option<u32>,
    #[command(flatten)]
    connection: Connection,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: FleetFormat,
}

fn parse_type(text: &str) -> Result<String, String> {
    let names = type_names();
    let found = names.iter().find(|name| name.eq_ignore_ascii_case(text));
    found.cloned().ok_or_else(|| format!("must be one of: {}", names.join(", ")))
}

impl Events {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        if self.follow {
            return self.follow(invocation).await;
        }

        let server = self.connection.connect(invocation).await?;
        let filter = EventFilter::new(&server, &self.scope).await?;
        let events = filter.fetch(&server, self.request(invocation)).await?.events;
        if events.is_empty() {
            note_empty_period("event", past_period(self.since, None, &invocation.environment));
        }
        output::data(&format_events(&events, self.output)?)
    }

    async fn follow(&self, invocation: &Invocation) -> Result<(), Failure> {
        let mut followed = FollowedEvents {
            request: self.request(invocation),
            filter: EventFilter::default(),
            formatter: EventFormatter::new(self.output),
        };

        // In the stream, the server would count events towards `--last` that the filter then drops.
        if self.scope.are_given() {
            let server = self.connection.connect(invocation).await?;
            followed.filter = EventFilter::new(&server, &self.scope).await?;
            let past = followed.filter.fetch(&server, followed.request.clone()).await?;
            if followed.receive(past)?.is_break() {
                return Ok(());
            }
        }
        follow(&self.connection, invocation, FAILED, &mut followed).await
    }

    fn request(&self, invocation: &Invocation) -> EventsRequest {
        let is_complete = self.since.is_some() || self.output == FleetFormat::Csv;
        EventsRequest {
            since: past_period(self.since, None, &invocation.environment).start,
            types: self.types.clone(),
            last: self.last.unwrap_or(if is_complete { 0 } else { LAST }),
            ..EventsRequest::default()
        }
    }
}

/// Narrows events to a scope. An event has a region and a tier, but other labels come from its cluster.
#[derive(Default)]
struct EventFilter {
    scope: Scope,
    /// By their IDs. Only a selector needs them.
    clusters: BTreeMap<String, Cluster>,
}

impl EventFilter {
    async fn new(server: &Server, flags: &ScopeFlags) -> Result<EventFilter, Failure> {
        let scope = flags.resolve(server).await?;
        let mut clusters = BTreeMap::new();
        if scope.has_selector() {
            let all = fetch_all(server, ListRequest::default()).await?;
            clusters.extend(all.into_iter().map(|cluster| (cluster.id.clone(), cluster)));
        }
        Ok(EventFilter { scope, clusters })
    }

    /// Adds the part of the filter that the server can apply.
    fn narrow(&self, request: EventsRequest) -> EventsRequest {
        EventsRequest { cluster: self.scope.only_id().unwrap_or_default().to_owned(), ..request }
    }

    fn admits(&self, event: &FleetEvent) -> bool {
        self.scope.admits(|key| match key {
            CLUSTER_ID => Some(event.subject.as_str()),
            REGION if !event.region.is_empty() => Some(event.region.as_str()),
            TIER if !event.tier.is_empty() => Some(event.tier.as_str()),
            _ => self.clusters.get(&event.subject)?.label(key),
        })
    }

    /// The past events, merged into one response.
    async fn fetch(
        &self,
        server: &Server,
        mut request: EventsRequest,
    ) -> Result<EventsResponse, Failure> {
        let wanted = saturating_cast::<usize>(request.last);
        if self.scope.needs_local_filter() {
            request.last = 0;
        }

        let failed = |status: Status| fleet_failure(server, FAILED, &status);
        let stream = server.call(server.fleet().events(self.narrow(request))).await;
        let mut stream = stream.map_err(failed)?;
        let mut merged = EventsResponse::default();
        while let Some(response) = stream.message().await.map_err(failed)? {
            merged.events.extend(response.events.into_iter().filter(|event| self.admits(event)));
            merged.last_id = response.last_id;
        }

        if wanted > 0 {
            merged.events.drain(..merged.events.len().saturating_sub(wanted));
        }
        Ok(merged)
    }
}

#[derive(Serialize)]
struct EventsJson<'a> {
    events: Vec<EventJson<'a>>,
}

fn format_events(events: &[FleetEvent], format: FleetFormat) -> Result<String, Failure> {
    let document = || EventsJson { events: events.iter().map(event_json).collect() };
    match format {
        FleetFormat::Json => Ok(output::json_text(document())),
        FleetFormat::Yaml => yaml(&document()),
        FleetFormat::Table | FleetFormat::Wide | FleetFormat::Name | FleetFormat::Csv => {
            EventFormatter::new(format).append(events)
        }
    }
}

/// Formats events as they arrive.
struct EventFormatter {
    format: FleetFormat,
    table: GrowingTable,
    has_started: bool,
}

impl EventFormatter {
    fn new(format: FleetFormat) -> EventFormatter {
        EventFormatter { format, table: GrowingTable::default(), has_started: false }
    }

    fn append(&mut self, events: &[FleetEvent]) -> Result<String, Failure> {
        let is_first = !std::mem::replace(&mut self.has_started, true);
        Ok(match self.format {
            FleetFormat::Table | FleetFormat::Wide => {
                self.table.append(&event::table(events, self.format))
            }
            FleetFormat::Json => output::lines(events.iter().map(event_json).map(output::to_json)),
            FleetFormat::Yaml => yaml_documents(events.iter().map(event_json))?,
            FleetFormat::Name => output::lines(events.iter().map(|event| &event.id)),
            FleetFormat::Csv => {
                let header = is_first.then(|| muster_text::csv::line(event::CSV_COLUMNS));
                header.into_iter().chain(events.iter().map(event::csv_line)).collect()
            }
        })
    }
}

struct FollowedEvents {
    /// For the events after those that were received.
    request: EventsRequest,
    filter: EventFilter,
    formatter: EventFormatter,
}

impl Subscription for FollowedEvents {
    type Message = EventsResponse;

    async fn open(&self, server: &Server) -> Result<Streaming<EventsResponse>, Status> {
        let request = EventsRequest { follow: true, ..self.filter.narrow(self.request.clone()) };
        server.call(server.fleet().events(request)).await
    }

    fn receive(&mut self, mut message: EventsResponse) -> Result<ControlFlow<()>, Failure> {
        if !message.last_id.is_empty() {
            self.request.after_id = message.last_id;
            self.request.last = 0;
        }
        message.events.retain(|event| self.filter.admits(event));
        output::stream(&self.formatter.append(&message.events)?)
    }

    async fn tick(&mut self, _: &Server) -> Result<ControlFlow<()>, Failure> {
        Ok(ControlFlow::Continue(()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn all_types_can_be_selected() {
        assert_eq!(parse_type("clusterunknown"), Ok("ClusterUnknown".to_owned()));
        assert_eq!(parse_type("RestoreConfirmed"), Ok("RestoreConfirmed".to_owned()));
        assert!(parse_type("ClusterLost").unwrap_err().contains("ClusterDown, ClusterUnknown"));
    }

    #[test]
    fn a_list_of_events_is_one_json_document() {
        let event = event::tests::event("ClusterUnknown", "late");
        let text = format_events(&[event], FleetFormat::Json).unwrap();
        let value: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value["events"][0]["type"], "ClusterUnknown");
    }

    #[test]
    fn followed_events_have_one_header_and_no_formulas() {
        let events = [event::tests::event("ClusterUnknown", "=1+1")];
        let twice = |format| {
            let mut formatter = EventFormatter::new(format);
            formatter.append(&events).unwrap() + &formatter.append(&events).unwrap()
        };
        expect_test::expect![[r#"
            id,time,type,subject,region,tier,previous,current,principal,severity,suppressed,count,message,incident
            01F66XKZ000000000000000007,2021-05-21T19:34:00Z,ClusterUnknown,payroll,,,,,,,,0,'=1+1,
            01F66XKZ000000000000000007,2021-05-21T19:34:00Z,ClusterUnknown,payroll,,,,,,,,0,'=1+1,
            TIME                  TYPE            OUTCOME  ID                          SUBJECT  REGION  PRINCIPAL  EVENT
            2021-05-21T19:34:00Z  ClusterUnknown  -        01F66XKZ000000000000000007  payroll  -       -          =1+1
            2021-05-21T19:34:00Z  ClusterUnknown  -        01F66XKZ000000000000000007  payroll  -       -          =1+1
            01F66XKZ000000000000000007
            01F66XKZ000000000000000007
        "#]].assert_eq(
            &[FleetFormat::Csv, FleetFormat::Wide, FleetFormat::Name].map(twice).concat(),
        );
        let documents: Vec<Value> = serde_saphyr::from_multiple(&twice(FleetFormat::Yaml)).unwrap();
        assert_eq!(
            documents,
            [output::to_json(event_json(&events[0])), output::to_json(event_json(&events[0]))]
        );
    }
}
