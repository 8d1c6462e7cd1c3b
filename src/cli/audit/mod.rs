//! `muster audit …`: lists, verifies and exports the audit log.

mod export_stream;
mod last_exported;
mod verify;

use clap::{Args, Subcommand, ValueEnum};
use muster_base::calendar::{Period, TimeInput};
use muster_proto::v1::{
    AuditOutcome, AuditRecord, ExportAuditRequest, ListAuditRequest, ListAuditResponse,
};
use muster_replica::audit::AuditLine;
use muster_state::audit::ANONYMOUS;
use muster_state::audit::chain;
use muster_views::audit::{change_text, csv_header, csv_line, gap_of_list};
use muster_views::users::principal_of;
use prost_types::Timestamp;
use serde::Serialize;

use self::export_stream::ExportStream;
use self::last_exported::LastExported;
use super::output::{self, Exit, Failure};
use crate::access::review::ReviewFormat;
use crate::arguments::listing::{Headers, table_rows};
use crate::arguments::literal;
use crate::arguments::times::{note_empty_period, past_period};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Connection, Remote, request_failure};
use crate::cluster::no_match;
use crate::format::go_format;
use crate::format::table::Table;

const LIMIT_DEFAULT: usize = 100;

/// List, verify and export the audit log.
#[derive(Debug, Subcommand)]
pub(crate) enum Audit {
    /// List the latest records, the latest last.
    List(Box<List>),
    /// Verify the hash chain of all records, of a server or of an exported file.
    Verify(verify::Verify),
    /// Export all records as JSON lines, for external storage and verification. To export a
    /// selection, use `muster audit list -o csv`.
    Export(Export),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only requests of this principal, such as `ann@example.com`, `robot:ci` or `anonymous`.
    #[arg(long, default_value = "", hide_default_value = true, value_parser = literal::one_name)]
    principal: String,
    /// Only methods whose path contains this text (case-insensitive), such as `AddCluster` or
    /// `role`.
    #[arg(long, default_value = "", hide_default_value = true, value_parser = literal::one_name)]
    rpc: String,
    /// Only resources whose name contains this text, such as `cluster:payroll`.
    #[arg(long, default_value = "", hide_default_value = true, value_parser = literal::text)]
    resource: String,
    /// Only resources whose name contains the ID of this cluster.
    #[arg(long, value_name = "ID", conflicts_with = "resource", value_parser = literal::one_name)]
    cluster: Option<String>,
    /// Match `--principal` as a substring, and ignore case in `--resource`.
    #[arg(long)]
    match_parts: bool,
    /// Only the request with this ID.
    #[arg(long, default_value = "", hide_default_value = true)]
    request_id: String,
    /// Only requests with this outcome.
    #[arg(long, value_name = "OUTCOME")]
    outcome: Option<OutcomeFilter>,
    /// Only records since this time: RFC 3339, or an age such as `24h`, or a day such as `yesterday`.
    #[arg(long, value_name = "TIME")]
    since: Option<TimeInput>,
    /// Only records until this time, in the same formats.
    #[arg(long, value_name = "TIME")]
    until: Option<TimeInput>,
    /// Only records with a lower sequence number. `next` in the JSON output is the value for the
    /// next page.
    #[arg(long, value_name = "SEQUENCE", value_parser = clap::value_parser!(u64).range(1..))]
    before: Option<u64>,
    /// Maximum number of records; 0: all. Default: 100, or all with `--since` or `-o csv`.
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Omit successful requests that have only read something.
    #[arg(long)]
    hide_reads: bool,
    #[command(flatten)]
    connection: Connection,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: ReviewFormat,
    #[command(flatten)]
    headers: Headers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutcomeFilter {
    Ok,
    Refused,
}

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Only records after this one. Fails if the log lacks it, or has another record with its number, as after
    /// a restore. Only the hash shows the latter.
    #[arg(long, value_name = "SEQUENCE[:HASH]")]
    after: Option<LastExported>,
    /// Start with the first record since this time, such as `yesterday` or `30d`.
    #[arg(long, value_name = "TIME", conflicts_with = "after")]
    since: Option<TimeInput>,
    #[command(flatten)]
    remote: Remote,
}

pub(crate) async fn run(command: Audit, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Audit::List(command) => command.run(invocation).await,
        Audit::Verify(command) => command.run(invocation).await,
        Audit::Export(command) => command.run(invocation).await,
    }
}

impl List {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let is_principal = self.principal.contains([':', '@'])
            || ["", ANONYMOUS].contains(&self.principal.as_str());
        if !is_principal && !self.match_parts {
            return Err(Failure::new(format!(
                "no record can have the principal {:?}",
                self.principal
            ))
            .hint("give an e-mail address or robot:NAME, or add --match-parts")
            .exit(Exit::Usage));
        }

        let server = self.connection.connect(invocation).await?;
        let limit = match self.limit {
            None if self.since.is_none() && self.output != ReviewFormat::Csv => LIMIT_DEFAULT,
            None | Some(0) => usize::MAX,
            Some(limit) => limit,
        };

        let period = past_period(self.since, self.until, &invocation.environment);
        if period.start.zip(period.end).is_some_and(|(start, end)| start.seconds > end.seconds) {
            return Err(Failure::new("--since is later than --until").exit(Exit::Usage));
        }
        let mut request = self.request(period);
        let mut records = Vec::new();
        let mut last;
        loop {
            let remaining = limit - records.len();
            request.page_size = u32::try_from(remaining).unwrap_or(0);
            last = fetch_page(&server, request.clone()).await?;
            records.extend(last.records.iter().cloned());
            if last.next_page_token == 0 || records.len() >= limit {
                break;
            }
            request.page_token = last.next_page_token;
        }

        records.truncate(limit);
        records.reverse();
        output::data(&match self.output {
            ReviewFormat::Name => output::lines(records.iter().map(|record| record.sequence)),
            ReviewFormat::Csv if self.headers.no_headers => records.iter().map(csv_line).collect(),
            ReviewFormat::Table if self.headers.no_headers => {
                table_rows(&format_records(&records, last.total), records.len())
            }
            ReviewFormat::Table => format_records(&records, last.total),
            ReviewFormat::Json => output::json_text(records_json(&records, &last)),
            ReviewFormat::Csv => csv_header() + &records.iter().map(csv_line).collect::<String>(),
        })?;

        if records.is_empty() {
            no_match::require_known_ids(&server, self.cluster.as_slice()).await?;
            note_empty_period("record", period);
        }
        if let Some(gap) = gap_of_list(&last, period.start, &|it| period.zone.describe(it.seconds))
        {
            output::write_stderr_line(&format!("warning: {gap}"));
        }
        Ok(())
    }

    fn request(&self, period: Period) -> ListAuditRequest {
        let outcome = match self.outcome {
            None => AuditOutcome::Unspecified,
            Some(OutcomeFilter::Ok) => AuditOutcome::Ok,
            Some(OutcomeFilter::Refused) => AuditOutcome::Refused,
        };
        ListAuditRequest {
            principal: if self.match_parts {
                self.principal.clone()
            } else {
                principal_of(&self.principal)
            },
            hide_reads: self.hide_reads,
            rpc: self.rpc.clone(),
            match_parts: self.match_parts,
            resource: self.cluster.as_ref().unwrap_or(&self.resource).clone(),
            request_id: self.request_id.clone(),
            outcome: outcome.into(),
            since: period.start,
            until: period.end,
            page_token: self.before.unwrap_or(0),
            ..ListAuditRequest::default()
        }
    }
}

async fn fetch_page(
    server: &Server,
    request: ListAuditRequest,
) -> Result<ListAuditResponse, Failure> {
    let response = server.call(server.audit().list(request)).await;
    response.map_err(|status| request_failure(server, "cannot list the audit log of", &status))
}

impl Export {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let mut after = self.after.map_or(0, |last| last.sequence);
        let period = past_period(self.since, None, &invocation.environment);
        if let Some(since) = period.start {
            let until = Some(Timestamp { nanos: since.nanos - 1, ..since }.normalized());
            let request = ListAuditRequest { until, page_size: 1, ..ListAuditRequest::default() };
            let earlier = fetch_page(&server, request).await?.records;
            after = earlier.first().map_or(0, |record| record.sequence);
        }

        let request = ExportAuditRequest { after_sequence: after, with_unchained: true };
        let mut export = ExportStream::start(&server, request).await?;
        self.after.map_or(Ok(()), |last| last.check_start(export.last))?;
        let mut is_empty = true;
        while let Some(lines) = export.next(&server).await? {
            self.after.map_or(Ok(()), |last| last.check_successor(&lines))?;
            lines.iter().try_for_each(require_verifiable)?;
            is_empty &= lines.is_empty();
            output::data(&lines.iter().map(AuditLine::text).collect::<String>())?;
        }

        self.after.map_or(Ok(()), |last| last.check_end(export.last))?;
        if is_empty {
            note_empty_period("record", period);
        }
        Ok(())
    }
}

/// A record of a later release can have a field that this program drops, although the hash covers it.
fn require_verifiable(line: &AuditLine) -> Result<(), Failure> {
    let AuditLine { record, previous: Some(previous) } = line else { return Ok(()) };
    if chain::hash(previous, record) == record.hash.as_ref() {
        return Ok(());
    }
    Err(Failure::new(format!("record {} does not match its hash, so the export would not verify", record.sequence))
        .hint("use the command line of the server's release; if this is that one, run muster audit verify"))
}

fn format_records(records: &[AuditRecord], total: u64) -> String {
    let table = Table::of(records)
        .column("SEQUENCE", |it| it.sequence)
        .column("TIME", |it| go_format::rfc3339_or_nil(it.time.as_ref()))
        .column("PRINCIPAL", |it| &it.principal)
        .column("PEER", |it| &it.peer)
        .column("RPC", |it| &it.rpc)
        .column("OUTCOME", |it| {
            let outcome = if it.refusal.is_empty() { "ok" } else { &it.refusal };
            if it.count > 1 { format!("{outcome} x{}", it.count) } else { outcome.to_owned() }
        })
        .column("RESOURCE", |it| &it.resource)
        .optional("CHANGE", change_text);
    format!("{}{} of {total} records\n", table.text(), records.len())
}

#[derive(Serialize)]
struct RecordsJson<'a> {
    records: Vec<RecordJson<'a>>,
    total: u64,
    next: Option<u64>,
    deleted_until: Option<String>,
    changes_deleted_until: Option<String>,
}

#[derive(Serialize)]
struct RecordJson<'a> {
    sequence: u64,
    time: String,
    index: u64,
    principal: &'a str,
    peer: &'a str,
    rpc: &'a str,
    resource: &'a str,
    outcome: &'static str,
    refusal: &'a str,
    request_id: &'a str,
    count: u64,
    has_no_effect: bool,
    role_changes: Vec<RoleChangeJson<'a>>,
    hash: String,
}

#[derive(Serialize)]
struct RoleChangeJson<'a> {
    is_gain: bool,
    roles: &'a [String],
    principals: &'a [String],
    place: &'a str,
}

fn records_json<'a>(records: &'a [AuditRecord], response: &ListAuditResponse) -> RecordsJson<'a> {
    let records = records.iter().map(|it| RecordJson {
        sequence: it.sequence,
        time: go_format::rfc3339_or_nil(it.time.as_ref()),
        index: it.index,
        principal: &it.principal,
        peer: &it.peer,
        rpc: &it.rpc,
        resource: &it.resource,
        outcome: if it.refusal.is_empty() { "ok" } else { "refused" },
        refusal: &it.refusal,
        request_id: &it.request_id,
        count: it.count,
        has_no_effect: it.has_no_effect,
        role_changes: it
            .roles
            .iter()
            .flat_map(|roles| &roles.changes)
            .map(|it| RoleChangeJson {
                is_gain: it.is_gain,
                roles: &it.roles,
                principals: &it.principals,
                place: &it.place,
            })
            .collect(),
        hash: hex::encode(&it.hash),
    });
    let next = (response.next_page_token > 0).then_some(response.next_page_token);
    let gaps = response.gaps.unwrap_or_default();
    RecordsJson {
        records: records.collect(),
        total: response.total,
        next,
        deleted_until: gaps.deleted_until.map(|time| time.to_string()),
        changes_deleted_until: gaps.changes_deleted_until.map(|time| time.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use prost_types::Timestamp;
    use serde_json::Value;

    use super::*;

    fn record(sequence: u64) -> AuditRecord {
        AuditRecord {
            sequence,
            time: Some(Timestamp { seconds: 1_621_622_256, nanos: 0 }),
            index: 9,
            principal: "robot:ci".to_owned(),
            peer: "10.0.0.1:4711".to_owned(),
            rpc: "/license_v2.API/AddCluster".to_owned(),
            resource: "cluster:payroll".to_owned(),
            count: 1,
            ..AuditRecord::default()
        }
    }

    #[test]
    fn records_are_printed_one_per_line() {
        let refused = AuditRecord {
            refusal: "TOKEN_UNKNOWN".to_owned(),
            resource: String::new(),
            principal: "anonymous".to_owned(),
            count: 7,
            ..record(12)
        };
        expect![[r#"
            SEQUENCE  TIME                  PRINCIPAL  PEER           RPC                         OUTCOME           RESOURCE         CHANGE
            11        2021-05-21T18:37:36Z  robot:ci   10.0.0.1:4711  /license_v2.API/AddCluster  ok                cluster:payroll  -
            12        2021-05-21T18:37:36Z  anonymous  10.0.0.1:4711  /license_v2.API/AddCluster  TOKEN_UNKNOWN x7  -                -
            2 of 40 records
        "#]].assert_eq(&format_records(&[record(11), refused], 40));
    }

    #[test]
    fn next_is_the_sequence_for_the_next_page() {
        let page = |next_page_token| ListAuditResponse { next_page_token, ..Default::default() };
        assert_eq!(output::to_json(records_json(&[record(11)], &page(11)))["next"], 11);
        assert_eq!(output::to_json(records_json(&[record(1)], &page(0)))["next"], Value::Null);
    }
}
