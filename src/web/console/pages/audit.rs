//! The audit log, newest first.

use askama::Template;
use futures::{StreamExt as _, stream};
use muster_proto::v1::audit_client::AuditClient;
use muster_proto::v1::{AuditOutcome, AuditRecord, ListAuditRequest};
use muster_text::csv;
use muster_views::fleet::rfc3339;
use prost_types::Timestamp;
use tonic::Status;

use super::section::{Cell, Row, Section, column};
use super::{PAGE_SIZE, Tab};
use crate::console::command::{Command, muster};
use crate::console::frame::Frame;
use crate::console::text::{Badge, Time, Tone, count, number};
use crate::console::visit::Visit;
use crate::console::{Outcome, download, wording};

const PATH: &str = "/console/audit";
const CSV_COLUMNS: [&str; 10] = [
    "sequence",
    "time",
    "principal",
    "peer",
    "rpc",
    "resource",
    "outcome",
    "refusal",
    "request_id",
    "count",
];

#[derive(Template)]
#[template(path = "console/audit.html")]
struct Audit<'a> {
    frame: Frame<'a>,
    tabs: Vec<Tab>,
    records: Section,
    export_url: String,
}

pub(in crate::console) async fn page(visit: &Visit) -> Outcome {
    let request = ListAuditRequest { page_size: PAGE_SIZE, ..filter(visit)? };
    let command = command(visit, &request);
    let listed = AuditClient::new(visit.channel()).list(request).await?.into_inner();

    let page_url = |sequence: &str| visit.url_with(PATH, &[("before", sequence)]);
    let empty = match listed.total {
        0 => "Nothing is recorded yet. Changes, reads of secrets and refused requests appear here.",
        _ => "No record matches.",
    };
    let records = Section {
        title: "Records",
        columns: vec![
            column("Time"),
            column("Request"),
            column("Outcome"),
            column("Principal"),
            column("Resource"),
        ],
        rows: listed.records.iter().map(row).collect(),
        empty: empty.to_owned(),
        first_step: "",
        summary: format!("Newest first; the log has {}", count(listed.total, "record")),
        first_url: (!visit.get("before").is_empty()).then(|| page_url("")),
        next_url: (listed.next_page_token > 0)
            .then(|| page_url(&listed.next_page_token.to_string())),
    };

    Ok(visit.show(&Audit {
        // Updates would move the record that is being read.
        frame: visit.frame("Audit log", command).without_updates(),
        tabs: tabs(visit),
        records,
        export_url: visit.url_with("/console/audit.csv", &[("before", "")]),
    }))
}

fn command(visit: &Visit, request: &ListAuditRequest) -> Command {
    let mut command = muster("audit list --match-parts")
        .flag("--since", &rfc3339(request.since))
        .flag("--until", &rfc3339(request.until));
    for name in ["principal", "rpc", "resource", "outcome", "before"] {
        command = command.flag(&format!("--{name}"), visit.get(name).trim());
    }
    command
}

fn tabs(visit: &Visit) -> Vec<Tab> {
    let outcomes = [("All", ""), ("Succeeded", "ok"), ("Refused", "refused")];
    let tabs = outcomes.map(|(name, outcome)| Tab {
        name,
        url: visit.url_with(PATH, &[("outcome", outcome), ("before", "")]),
        count: String::new(),
        is_current: outcome == visit.get("outcome"),
    });
    tabs.into()
}

fn row(record: &AuditRecord) -> Row {
    let badge = if record.refusal.is_empty() {
        Badge::new(Tone::Good, "Succeeded")
    } else {
        Badge::new(Tone::Warn, "Refused")
    };
    let method = record.rpc.rsplit_once('/').map_or(record.rpc.as_str(), |(_, method)| method);
    let times =
        if record.count > 1 { format!(" ({} times)", number(record.count)) } else { String::new() };
    let from = if record.peer.is_empty() { "" } else { " from " };
    Row {
        name: Time::exact(record.time).text().to_owned(),
        cells: vec![
            Cell::Text(format!("{method}{times}")),
            Cell::State(badge, wording::name(&record.refusal)),
            Cell::Text(format!("{}{from}{}", record.principal, record.peer)),
            Cell::text(&wording::plain(&record.resource, "")),
        ],
    }
}

pub(in crate::console) async fn export(visit: &Visit) -> Outcome {
    let client = AuditClient::new(visit.channel());
    let parts =
        stream::try_unfold(Some(filter(visit)?), move |request: Option<ListAuditRequest>| {
            let mut client = client.clone();
            async move {
                let Some(request) = request else { return Ok::<_, Status>(None) };
                let listed = client.list(request.clone()).await?.into_inner();
                let page_token = listed.next_page_token;
                let next = (page_token > 0).then_some(ListAuditRequest { page_token, ..request });
                Ok(Some((listed.records.iter().map(csv_line).collect::<String>(), next)))
            }
        });
    download::csv("audit.csv", csv::line(CSV_COLUMNS), parts.boxed_local()).await
}

fn csv_line(record: &AuditRecord) -> String {
    csv::line([
        record.sequence.to_string().as_str(),
        rfc3339(record.time).as_str(),
        record.principal.as_str(),
        record.peer.as_str(),
        record.rpc.as_str(),
        record.resource.as_str(),
        if record.refusal.is_empty() { "ok" } else { "refused" },
        record.refusal.as_str(),
        record.request_id.as_str(),
        record.count.to_string().as_str(),
    ])
}

fn filter(visit: &Visit) -> Result<ListAuditRequest, Status> {
    let outcome = match visit.get("outcome") {
        "" => AuditOutcome::Unspecified,
        "ok" => AuditOutcome::Ok,
        "refused" => AuditOutcome::Refused,
        _ => return Err(Status::invalid_argument("the outcome must be ok or refused")),
    };
    let page_token = match visit.get("before") {
        "" => 0,
        text => text
            .parse()
            .map_err(|_| Status::invalid_argument("the parameter before must be a number"))?,
    };
    Ok(ListAuditRequest {
        principal: visit.get("principal").trim().to_owned(),
        rpc: visit.get("rpc").trim().to_owned(),
        resource: visit.get("resource").trim().to_owned(),
        outcome: outcome.into(),
        match_parts: true,
        since: minute(visit.get("since"), "00")?,
        until: minute(visit.get("until"), "59.999999")?,
        page_token,
        ..ListAuditRequest::default()
    })
}

/// The value of a field for date and time, with these `seconds`.
fn minute(text: &str, seconds: &str) -> Result<Option<Timestamp>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    let time = format!("{text}:{seconds}Z").parse::<Timestamp>().or_else(|_| text.parse());
    time.map(Some).map_err(|_| Status::invalid_argument("a time must be like 2030-01-31T14:05"))
}
