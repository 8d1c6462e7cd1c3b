//! `muster access list`, and the part of that report which other commands show of one person.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::ValueEnum;
use muster_proto::v1::{
    AccessGapKind, AccessRow, ClusterFilter, ListAccessRequest, ListAccessResponse,
    RefreshAccessRequest,
};
use muster_text::escape::escape_line;
use muster_views::review::{
    csv_line, csv_start, gap_name, history_text, incomplete_text, is_complete, source_text,
    token_expiry,
};
use prost_types::Timestamp;
use serde::Serialize;
use tonic::Status;

use super::past;
use crate::arguments::listing::Headers;
use crate::client::connect::{Invocation, Server};
use crate::client::poll::Poll;
use crate::cluster::fleet_failure;
use crate::format::go_format::time_json;
use crate::format::relative_time::{ago, whole_seconds};
use crate::format::table::Table;
use crate::output::{self, Exit, Failure};

/// The gaps that a table or an error names. JSON and CSV have all.
const GAPS_SHOWN_MAX: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ReviewFormat {
    Table,
    Json,
    /// Comma-separated values, for spreadsheets.
    Csv,
    /// Only the principals, or the numbers of audit records, one per line.
    Name,
}

/// Asks the agents for new reports, and waits until each has answered or has a reason not to.
///
/// Returns the first page as it was at that moment. In a later response, a cluster would be pending
/// again while its agent replaces the report, as it does right after a policy has changed.
pub(crate) async fn refresh(
    server: &Server,
    request: &ListAccessRequest,
    wait: Duration,
    invocation: &Invocation,
) -> Result<ListAccessResponse, Failure> {
    // A mistyped role is a usage error, for which no agent needs to read its cluster.
    fetch_page(server, &ListAccessRequest { page_size: 1, ..request.clone() }).await?;

    let refresh = RefreshAccessRequest { filter: request.filter.clone() };
    let response = server.call(server.management().refresh_access(refresh)).await;
    response
        .map_err(|status| fleet_failure(server, "cannot request new access reports at", &status))?;

    self::wait(server, request, wait, invocation).await
}

/// Waits until no agent's report is pending.
pub(super) async fn wait(
    server: &Server,
    request: &ListAccessRequest,
    wait: Duration,
    invocation: &Invocation,
) -> Result<ListAccessResponse, Failure> {
    let fetch =
        async |server: &Server| server.call(server.management().list_access(request.clone())).await;
    let is_done = |page: &ListAccessResponse| {
        page.gaps.iter().all(|gap| gap.kind() != AccessGapKind::Pending)
    };
    let poll = Poll { invocation, limit: wait, failure: "cannot get the report from" };
    poll.until(server, fetch, is_done).await
}

pub(crate) async fn fetch_page(
    server: &Server,
    request: &ListAccessRequest,
) -> Result<ListAccessResponse, Failure> {
    let response = server.call(server.management().list_access(request.clone())).await;
    response.map_err(|status| fleet_failure(server, "cannot get the report from", &status))
}

/// Prints the report, and fails if it is incomplete. A large fleet has a million rows, so JSON and CSV
/// are written page by page.
pub(super) async fn print(
    server: &Server,
    mut request: ListAccessRequest,
    first_page: ListAccessResponse,
    format: ReviewFormat,
    headers: Headers,
) -> Result<(), Failure> {
    let mut page = first_page;
    // An empty export for a mistyped filter would look like good news.
    let is_filtered = request.filter.as_ref().is_some_and(|it| *it != ClusterFilter::default());
    if page.clusters == 0 && is_filtered && !request.with_muster {
        return Err(Failure::new("no cluster matches the filter").hint("muster cluster list"));
    }

    for warning in &page.warnings {
        output::write_stderr_line(&format!("warning: {}", escape_line(warning)));
    }

    if format != ReviewFormat::Table
        && let Some(text) = history_text(&page)
    {
        output::write_stderr_line(&format!("note: {text}"));
    }

    let first = ListAccessResponse { rows: Vec::new(), ..page.clone() };
    let mut text = match format {
        ReviewFormat::Table | ReviewFormat::Name => String::new(),
        ReviewFormat::Csv if headers.no_headers => String::new(),
        ReviewFormat::Json => json_start(&first),
        ReviewFormat::Csv => csv_start(&first),
    };

    let mut table_rows = Vec::new();
    let mut principals = BTreeSet::new();
    let mut separator = "\n    ";
    loop {
        for row in &page.rows {
            match format {
                ReviewFormat::Table => table_rows.extend(in_whole_seconds(row)),
                ReviewFormat::Json => {
                    text.extend([separator, &output::to_json(row_json(row)).to_string()]);
                }
                ReviewFormat::Csv => text.push_str(&csv_line(row)),
                ReviewFormat::Name => drop(principals.insert(row.principal.clone())),
            }
            separator = ",\n    ";
        }
        if output::stream(&std::mem::take(&mut text))?.is_break() {
            return Ok(());
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
        page = fetch_page(server, &request).await?;
    }

    output::data(&match format {
        ReviewFormat::Table if headers.no_headers => table(&table_rows, first.time.as_ref()).rows(),
        ReviewFormat::Table => table_text(&table_rows, &first),
        ReviewFormat::Name => output::lines(principals),
        ReviewFormat::Json => "\n  ]\n}\n".to_owned(),
        ReviewFormat::Csv => String::new(),
    })?;
    require_complete(&first)?;
    // An empty answer about a mistyped project would look like good news.
    if !first.warnings.is_empty() && (!request.project.is_empty() || !request.repo.is_empty()) {
        return Err(
            Failure::new("the report may lack what you have asked for").exit(Exit::Degraded)
        );
    }
    Ok(())
}

pub(super) fn require_complete(first: &ListAccessResponse) -> Result<(), Failure> {
    let Some(text) = incomplete_text(first) else { return Ok(()) };
    let mut failure = Failure::new(text).exit(Exit::Degraded);
    let mut causes = BTreeMap::<_, Vec<&str>>::new();
    for gap in first.gaps.iter().take(GAPS_SHOWN_MAX) {
        causes.entry((gap_name(gap), &gap.detail)).or_default().push(&gap.cluster);
    }
    for ((name, detail), clusters) in causes {
        failure = failure.cause(format!("{} ({name}): {detail}", clusters.join(", ")));
    }
    if first.gaps.len() > GAPS_SHOWN_MAX {
        failure = failure.hint("use -o json or -o csv to list all affected clusters");
    }
    Err(failure)
}

/// Rounds the times inward, so that `--at` finds the row with each of them. None if no whole second remains.
fn in_whole_seconds(row: &AccessRow) -> Option<AccessRow> {
    let whole = |seconds| Timestamp { seconds, nanos: 0 };
    let from = row.held_from.map(|time| time.seconds + i64::from(time.nanos > 0));
    let until = row.held_until.map(|time| time.seconds - i64::from(time.nanos == 0));
    if from.zip(until).is_some_and(|(from, until)| until < from) {
        return None;
    }
    Some(AccessRow { held_from: from.map(whole), held_until: until.map(whole), ..row.clone() })
}

/// The principal of the role binding.
fn holder(row: &AccessRow) -> &str {
    if row.through.is_empty() { &row.principal } else { &row.through }
}

fn table_text(rows: &[AccessRow], first: &ListAccessResponse) -> String {
    if first.clusters == 0 && rows.is_empty() {
        return "no cluster matches\n".to_owned();
    }
    let mut text = if rows.iter().any(|row| row.held_from.is_some()) {
        past::tables(rows)
    } else {
        table(rows, first.time.as_ref()).without_empty_columns().text_or("no role matches")
    };
    let remedies: BTreeSet<&str> =
        rows.iter().map(|row| row.remedy.as_str()).filter(|it| !it.is_empty()).collect();
    if !remedies.is_empty() {
        text.push_str(
            "\nTo take away the roles of locked users, and to move those of former addresses:\n",
        );
        text.push_str(&output::lines(
            remedies.into_iter().map(|it| format!("  {}", escape_line(it))),
        ));
    }
    if let Some(age) = age_text(first).or_else(|| history_text(first)) {
        text.extend(["\n", &age, "\n"]);
    }
    text
}

/// None if no cluster has reported.
fn age_text(first: &ListAccessResponse) -> Option<String> {
    let age = ago(Some(first.oldest_read_at.as_ref()?), first.time.as_ref());
    Some(format!("The oldest of the clusters' reports was read {age}."))
}

fn table<'a>(rows: &'a [AccessRow], now: Option<&Timestamp>) -> Table<&'a AccessRow> {
    let state = |row: &AccessRow| {
        if row.locked_at.is_some() {
            return Some(format!("locked {}", ago(row.locked_at.as_ref(), now)));
        }
        if row.known_members > 0 {
            return Some(format!("{} known member(s)", row.known_members));
        }
        let expiry = token_expiry(row);
        (!expiry.is_empty()).then(|| format!("tokens expire: {expiry}"))
    };
    let is_past = rows.iter().any(|row| row.held_from.is_some());
    Table::of(rows)
        .column("PRINCIPAL", |it| &it.principal)
        .column("ROLE", |it| &it.role)
        .column("CLUSTER", |it| &it.cluster)
        .column("ON", |it| &it.resource)
        .column("THROUGH", |it| &it.through)
        .column("GIVEN BY", source_text)
        .optional("FROM", |it| is_past.then(|| whole_seconds(it.held_from.as_ref())))
        .optional("UNTIL", |it| is_past.then(|| past::until_text(it.held_until)))
        .optional("LAST LOGIN", |it| (!is_past).then(|| ago(it.last_login_at.as_ref(), now)))
        .optional("STATE", state)
        .column("FINDINGS", |it| it.findings.join(", "))
}

#[derive(Serialize)]
struct RowJson<'a> {
    principal: &'a str,
    role: &'a str,
    cluster: &'a str,
    resource: &'a str,
    through: &'a str,
    source: &'a str,
    policy: &'a str,
    ends_at: Option<String>,
    from_next_login: bool,
    last_login_at: Option<String>,
    locked_at: Option<String>,
    tokens_without_expiry: u32,
    tokens_expire_at: Option<String>,
    findings: &'a [String],
    remedy: &'a str,
    held_from: Option<String>,
    held_until: Option<String>,
    granted_by: &'a str,
}

fn row_json(row: &AccessRow) -> RowJson<'_> {
    RowJson {
        principal: &row.principal,
        role: &row.role,
        cluster: &row.cluster,
        resource: &row.resource,
        through: &row.through,
        source: &row.source,
        policy: &row.policy,
        ends_at: time_json(row.ends_at.as_ref()),
        from_next_login: row.from_next_login,
        last_login_at: time_json(row.last_login_at.as_ref()),
        locked_at: time_json(row.locked_at.as_ref()),
        tokens_without_expiry: row.tokens_without_expiry,
        tokens_expire_at: time_json(row.tokens_expire_at.as_ref()),
        findings: &row.findings,
        remedy: &row.remedy,
        held_from: time_json(row.held_from.as_ref()),
        held_until: time_json(row.held_until.as_ref()),
        granted_by: &row.granted_by,
    }
}

#[derive(Serialize)]
struct GapJson<'a> {
    cluster: &'a str,
    kind: &'static str,
    detail: &'a str,
}

fn gaps_json(first: &ListAccessResponse) -> Vec<GapJson<'_>> {
    first
        .gaps
        .iter()
        .map(|it| GapJson { cluster: &it.cluster, kind: gap_name(it), detail: &it.detail })
        .collect()
}

/// An object up to the beginning of its list `rows`.
fn json_start(first: &ListAccessResponse) -> String {
    let fields = [
        ("clusters", output::to_json(first.clusters)),
        ("complete", output::to_json(is_complete(first))),
        ("oldest_read_at", output::to_json(time_json(first.oldest_read_at.as_ref()))),
        ("history_starts_at", output::to_json(time_json(first.history_starts_at.as_ref()))),
        ("gaps", output::to_json(gaps_json(first))),
    ];
    let lines = fields.map(|(name, value)| format!("  \"{name}\": {value},\n"));
    format!("{{\n{}  \"rows\": [", lines.concat())
}

/// What the clusters report about some principals, or why that cannot be read. The commands that show it
/// have another purpose, so they do not fail without it.
pub(crate) struct ReportedRoles(Result<ListAccessResponse, Status>);

#[derive(Serialize)]
pub(crate) struct WithReportedJson<'a, T> {
    #[serde(flatten)]
    object: T,
    reported: Option<ReportedJson<'a>>,
}

#[derive(Serialize)]
struct ReportedJson<'a> {
    complete: bool,
    gaps: Vec<GapJson<'a>>,
    rows: Vec<RowJson<'a>>,
}

impl ReportedRoles {
    pub(crate) async fn matching(server: &Server, mut request: ListAccessRequest) -> ReportedRoles {
        let all_pages = async {
            let mut all = server.call(server.management().list_access(request.clone())).await?;
            while !all.next_page_token.is_empty() {
                request.page_token = all.next_page_token;
                let page = server.call(server.management().list_access(request.clone())).await?;
                all.rows.extend(page.rows);
                all.next_page_token = page.next_page_token;
            }
            Ok(all)
        };
        ReportedRoles(all_pages.await)
    }

    /// Adds the field `reported` to an object. It is null if the report cannot be read.
    pub(crate) fn added_to<T>(&self, object: T) -> WithReportedJson<'_, T> {
        let reported = self.0.as_ref().map(|all| ReportedJson {
            complete: is_complete(all),
            gaps: gaps_json(all),
            rows: all.rows.iter().map(row_json).collect(),
        });
        WithReportedJson { object, reported: reported.ok() }
    }

    pub(crate) fn text(&self) -> String {
        let all = match &self.0 {
            Ok(all) => all,
            Err(status) => {
                return format!("The roles at the clusters are not listed: {}\n", why(status));
            }
        };

        let mut text = Table::of(all.rows.iter().filter(|row| !row.role.is_empty()))
            .column("REPORTED ROLE", |it| &it.role)
            .column("ON", |it| &it.resource)
            .column("CLUSTER", |it| &it.cluster)
            .column("BOUND TO", holder)
            .column("GIVEN BY", source_text)
            .text_or("no cluster reports a role");
        if let Some(age) = age_text(all) {
            text.extend([&age, "\n"]);
        }
        if let Some(incomplete) = incomplete_text(all) {
            text.extend([&incomplete, ": muster access list shows the affected clusters\n"]);
        }
        text
    }
}

fn why(status: &Status) -> &str {
    if status.code() == tonic::Code::PermissionDenied {
        return "that needs the role accessViewer";
    }
    status.message()
}
