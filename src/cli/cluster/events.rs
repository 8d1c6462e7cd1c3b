//! `muster cluster events`.

use std::ops::ControlFlow;

use clap::Args;
use muster_base::calendar::TimeInput;
use muster_proto::v1::{EventsRequest, EventsResponse, FleetEvent};
use muster_state::events::{all_kinds, kind_name};
use serde::Serialize;
use tonic::{Status, Streaming};

use super::event::{self, EventJson, event_json};
use super::fleet_failure;
use super::follow::{Subscription, follow};
use super::format::{FleetFormat, yaml, yaml_documents};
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
    /// Only events of these types, such as `ClusterLost`.
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',', value_parser = parse_type)]
    types: Vec<String>,
    /// Only events of this cluster.
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    cluster: String,
    /// Only the newest events; 0: all. Default: 100, or all with `--since`.
    #[arg(long, value_name = "COUNT")]
    last: Option<u32>,
    #[command(flatten)]
    connection: Connection,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: FleetFormat,
}

fn parse_type(text: &str) -> Result<String, String> {
    let names: Vec<String> = all_kinds().map(kind_name).collect();
    let found = names.iter().find(|name| name.eq_ignore_ascii_case(text));
    found.cloned().ok_or_else(|| format!("must be one of: {}", names.join(", ")))
}

impl Events {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        if self.follow {
            let formatter = EventFormatter::new(self.output);
            let mut followed = FollowedEvents { request: self.request(invocation), formatter };
            return follow(&self.connection, invocation, FAILED, &mut followed).await;
        }
        let server = self.connection.connect(invocation).await?;
        let failed = |status: Status| fleet_failure(&server, FAILED, &status);
        let mut stream =
            server.call(server.fleet().events(self.request(invocation))).await.map_err(failed)?;
        let mut events = Vec::new();
        while let Some(response) = stream.message().await.map_err(failed)? {
            events.extend(response.events);
        }
        if events.is_empty() {
            note_empty_period("event", past_period(self.since, None, &invocation.environment));
        }
        output::data(&format_events(&events, self.output)?)
    }

    fn request(&self, invocation: &Invocation) -> EventsRequest {
        EventsRequest {
            before_id: String::new(),
            after_id: String::new(),
            since: past_period(self.since, None, &invocation.environment).start,
            types: self.types.clone(),
            cluster: self.cluster.clone(),
            follow: self.follow,
            last: self.last.unwrap_or(if self.since.is_some() { 0 } else { LAST }),
        }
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
enum EventFormatter {
    Table(GrowingTable<4>),
    Wide(GrowingTable<8>),
    Json,
    Yaml,
    Name,
    Csv { needs_header: bool },
}

impl EventFormatter {
    fn new(format: FleetFormat) -> EventFormatter {
        match format {
            FleetFormat::Table => Self::Table(GrowingTable::new(event::COLUMNS)),
            FleetFormat::Wide => Self::Wide(GrowingTable::new(event::WIDE_COLUMNS)),
            FleetFormat::Json => Self::Json,
            FleetFormat::Yaml => Self::Yaml,
            FleetFormat::Name => Self::Name,
            FleetFormat::Csv => Self::Csv { needs_header: true },
        }
    }

    fn append(&mut self, events: &[FleetEvent]) -> Result<String, Failure> {
        let events = events.iter();
        Ok(match self {
            Self::Table(table) => table.append(&events.map(event::row).collect::<Vec<_>>()),
            Self::Wide(table) => table.append(&events.map(event::wide_row).collect::<Vec<_>>()),
            Self::Json => output::lines(events.map(event_json).map(output::to_json)),
            Self::Yaml => yaml_documents(events.map(event_json))?,
            Self::Name => output::lines(events.map(|event| &event.id)),
            Self::Csv { needs_header } => {
                let header = std::mem::take(needs_header)
                    .then(|| muster_text::csv::line(event::CSV_COLUMNS));
                header.into_iter().chain(events.map(event::csv_line)).collect()
            }
        })
    }
}

struct FollowedEvents {
    /// For the events after those that were received.
    request: EventsRequest,
    formatter: EventFormatter,
}

impl Subscription for FollowedEvents {
    type Message = EventsResponse;

    async fn open(&self, server: &Server) -> Result<Streaming<EventsResponse>, Status> {
        server.call(server.fleet().events(self.request.clone())).await
    }

    fn receive(&mut self, message: EventsResponse) -> Result<ControlFlow<()>, Failure> {
        if !message.last_id.is_empty() {
            self.request.after_id = message.last_id;
            self.request.last = 0;
        }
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
        assert_eq!(parse_type("clusterlost"), Ok("ClusterLost".to_owned()));
        assert_eq!(parse_type("RestoreConfirmed"), Ok("RestoreConfirmed".to_owned()));
        assert!(parse_type("lost").unwrap_err().contains("ClusterFirstHeartbeat, ClusterLate"));
    }

    #[test]
    fn a_list_of_events_is_one_json_document() {
        let event = event::tests::event("ClusterLate", "late");
        let text = format_events(&[event], FleetFormat::Json).unwrap();
        let value: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value["events"][0]["type"], "ClusterLate");
    }

    #[test]
    fn followed_events_have_one_header_and_no_formulas() {
        let events = [event::tests::event("ClusterLate", "=1+1")];
        let twice = |format| {
            let mut formatter = EventFormatter::new(format);
            formatter.append(&events).unwrap() + &formatter.append(&events).unwrap()
        };
        expect_test::expect![[r#"
            id,time,type,subject,region,tier,previous,current,principal,severity,suppressed,count,message
            01F66XKZ000000000000000007,2021-05-21T19:34:00Z,ClusterLate,payroll,,,,,,,,0,'=1+1
            01F66XKZ000000000000000007,2021-05-21T19:34:00Z,ClusterLate,payroll,,,,,,,,0,'=1+1
            TIME                  TYPE         NOTIFICATION  ID                          SUBJECT  REGION  PRINCIPAL  EVENT
            2021-05-21T19:34:00Z  ClusterLate  -             01F66XKZ000000000000000007  payroll  -       -          =1+1
            2021-05-21T19:34:00Z  ClusterLate  -             01F66XKZ000000000000000007  payroll  -       -          =1+1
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
