//! The audit log, newest first.

use askama::Template;
use futures::{StreamExt as _, stream};
use muster_base::calendar::{Period, TimeInput, Zone};
use muster_proto::v1::audit_client::AuditClient;
use muster_proto::v1::{AuditOutcome, AuditRecord, ListAuditRequest};
use muster_views::audit::{csv_header, csv_line, gap_of_list, sentence};
use muster_views::fleet::rfc3339;
use prost_types::Timestamp;
use tonic::Status;

use super::section::{Cell, Row, Section, column};
use super::{PAGE_SIZE, Tab};
use crate::console::command::{Command, muster};
use crate::console::frame::Frame;
use crate::console::inputs::times::entered_zone;
use crate::console::request_context::RequestContext;
use crate::console::text::{Badge, Time, Tone, count, number};
use crate::console::{Outcome, download, visitor_zone, wording};

const PATH: &str = "/console/audit";
const EXAMPLE_TIME: &str = "2030-01-31T14:05";

#[derive(Template)]
#[template(path = "console/audit.html")]
struct Audit<'a> {
    frame: Frame<'a>,
    tabs: Vec<Tab>,
    /// What the retention has deleted from the period.
    gap: Option<String>,
    records: Section,
    export_url: String,
    filter_zone: &'static str,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    // A search for a method finds it even if it only reads. Exports always have the reads.
    let hide_reads = context.get("reads").is_empty() && context.get("rpc").is_empty();
    let request = ListAuditRequest { page_size: PAGE_SIZE, hide_reads, ..filter(context)? };
    let command = command(context, &request);
    let listed = AuditClient::new(context.channel()).list(request).await?.into_inner();

    let page_url = |sequence: &str| context.url_with(PATH, &[("before", sequence)]);
    let period = period(context)?;
    let empty = if listed.total == 0 {
        "Nothing is recorded yet. Changes, reads of secrets and refused requests appear here."
            .to_owned()
    } else if let Some(period) = period.describe() {
        format!("No record matches {period}.")
    } else {
        "No record matches.".to_owned()
    };
    let records = Section {
        title: "Records",
        columns: vec![column("Time"), column("What happened"), column("Outcome")],
        rows: listed.records.iter().map(row).collect(),
        empty,
        first_step: "",
        summary: format!(
            "Newest first; the log has {}. Click a sentence to see the stored record.",
            count(listed.total, "record")
        ),
        first_url: (!context.get("before").is_empty()).then(|| page_url("")),
        next_url: (listed.next_page_token > 0)
            .then(|| page_url(&listed.next_page_token.to_string())),
    };

    Ok(context.show(&Audit {
        // Updates would move the record that is being read.
        frame: context.frame("Audit log", command).without_updates(),
        tabs: tabs(context),
        gap: gap_of_list(&listed, period.start, &|time| period.zone.describe(time.seconds)),
        records,
        filter_zone: period.zone.name(),
        export_url: context.url_with("/console/audit.csv", &[("before", "")]),
    }))
}

fn command(context: &RequestContext, request: &ListAuditRequest) -> Command {
    let reads = if request.hide_reads { " --hide-reads" } else { "" };
    let mut command = muster(&format!("audit list --match-parts{reads}"))
        .flag("--since", &rfc3339(request.since))
        .flag("--until", &rfc3339(request.until));
    for name in ["principal", "rpc", "resource", "outcome", "before"] {
        command = command.flag(&format!("--{name}"), context.get(name).trim());
    }
    command
}

fn tabs(context: &RequestContext) -> Vec<Tab> {
    let outcomes = [("All", ""), ("Succeeded", "ok"), ("Refused", "refused")];
    let tabs = outcomes.map(|(name, outcome)| Tab {
        name,
        url: context.url_with(PATH, &[("outcome", outcome), ("before", "")]),
        count: String::new(),
        is_current: outcome == context.get("outcome"),
    });
    tabs.into()
}

fn row(record: &AuditRecord) -> Row {
    let badge = if record.refusal.is_empty() {
        Badge::new(Tone::Good, "Succeeded")
    } else {
        Badge::new(Tone::Warn, "Refused")
    };
    let mut text = sentence(record, &|time| visitor_zone::current().describe(time.seconds));
    if record.count > 1 {
        text.extend([" (", &number(record.count), " times)"]);
    }

    let mut raw = vec![
        ("sequence", record.sequence.to_string()),
        ("principal", record.principal.clone()),
        ("peer", record.peer.clone()),
        ("rpc", record.rpc.clone()),
        ("resource", record.resource.clone()),
        ("refusal", record.refusal.clone()),
        ("request_id", record.request_id.clone()),
    ];
    raw.retain(|(_, value)| !value.is_empty());
    Row {
        name: Time::exact(record.time).text().to_owned(),
        cells: vec![
            Cell::Expandable(text, raw),
            Cell::State(badge, wording::name(&record.refusal)),
        ],
    }
}

pub(in crate::console) async fn export(context: &RequestContext) -> Outcome {
    let client = AuditClient::new(context.channel());
    let parts =
        stream::try_unfold(Some(filter(context)?), move |request: Option<ListAuditRequest>| {
            let mut client = client.clone();
            async move {
                let Some(request) = request else { return Ok::<_, Status>(None) };
                let listed = client.list(request.clone()).await?.into_inner();
                let page_token = listed.next_page_token;
                let next = (page_token > 0).then_some(ListAuditRequest { page_token, ..request });
                Ok(Some((listed.records.iter().map(csv_line).collect::<String>(), next)))
            }
        });
    download::csv("audit.csv", csv_header(), parts.boxed_local()).await
}

fn filter(context: &RequestContext) -> Result<ListAuditRequest, Status> {
    let outcome = match context.get("outcome") {
        "" => AuditOutcome::Unspecified,
        "ok" => AuditOutcome::Ok,
        "refused" => AuditOutcome::Refused,
        _ => return Err(Status::invalid_argument("the outcome must be ok or refused")),
    };
    let page_token = match context.get("before") {
        "" => 0,
        text => text
            .parse()
            .map_err(|_| Status::invalid_argument("the parameter before must be a number"))?,
    };
    let period = period(context)?;
    Ok(ListAuditRequest {
        principal: context.get("principal").trim().to_owned(),
        rpc: context.get("rpc").trim().to_owned(),
        resource: context.get("resource").trim().to_owned(),
        outcome: outcome.into(),
        match_parts: true,
        since: period.start,
        until: period.end,
        page_token,
        ..ListAuditRequest::default()
    })
}

pub(super) fn period(context: &RequestContext) -> Result<Period, Status> {
    let [since, until] = ["since", "until"].map(|name| context.get(name).trim());
    let now = context.server.now().to_proto().unwrap_or_default();
    let mut period =
        Period::past_in(time_input(since)?, time_input(until)?, now, filter_zone(context)?);

    // The field has no seconds, so it includes its whole minute.
    if let Some(end) = &mut period.end
        && until.len() == EXAMPLE_TIME.len()
    {
        *end = Timestamp { seconds: end.seconds + 59, nanos: 999_999_000 };
    }
    Ok(period)
}

/// The zone of the fields `since` and `until`.
pub(in crate::console) fn zone_name(context: &RequestContext) -> &'static str {
    filter_zone(context).unwrap_or_default().name()
}

/// A link with times names their zone, so that it means the same to everybody.
fn filter_zone(context: &RequestContext) -> Result<Zone, Status> {
    if context.get("since").is_empty() && context.get("until").is_empty() {
        return Ok(visitor_zone::current());
    }
    entered_zone(context)
}

fn time_input(text: &str) -> Result<Option<TimeInput>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = |_| Status::invalid_argument(format!("a time must be like {EXAMPLE_TIME}"));
    text.parse().map(Some).map_err(invalid)
}
