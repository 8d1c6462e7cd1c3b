//! `muster cluster report`.

use std::ops::Range;

use clap::{Args, ValueEnum};
use muster_base::calendar::TimeInput;
use muster_proto::v1::{ClusterFilter, ReportRequest, ReportResponse};
use muster_views::availability::{csv_header, csv_rows, forgotten_clusters, parse_month};
use prost_types::Timestamp;

use super::filter::{Filter, Selection};
use super::report_format::{downtimes_table, report_json, report_table};
use super::{fleet_failure, list, no_match};
use crate::arguments::times::past_period;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Connection;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct Report {
    /// Only these clusters. The table then also lists each downtime with its cause.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// A calendar month in UTC as the period, such as `2030-01`.
    #[arg(long, value_parser = parse_month, conflicts_with_all = ["since", "until"])]
    month: Option<Range<Timestamp>>,
    /// Start of the period: RFC 3339, or an age such as `7d`. Default: 30 days before its end.
    #[arg(long, value_name = "TIME")]
    since: Option<TimeInput>,
    /// End of the period: RFC 3339, or an age such as `24h`, or a day such as `yesterday`. Default: now.
    #[arg(long, value_name = "TIME")]
    until: Option<TimeInput>,
    /// Only clusters with a known version of Pachyderm before this one, such as `2.11`.
    #[arg(long, value_name = "VERSION", default_value = "", hide_default_value = true)]
    older_than: String,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    connection: Connection,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: ReportFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ReportFormat {
    /// Human-readable.
    Table,
    /// Machine-readable.
    Json,
    /// For spreadsheets: one line for each cluster, without the sums.
    Csv,
}

impl Report {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.connection.connect(invocation).await?;
        no_match::warn_of_filter(&server, &self.filter.to_message()).await;

        let period = past_period(self.since, self.until, &invocation.environment);
        let mut request = ReportRequest {
            filter: Some(ClusterFilter { ids: self.ids.clone(), ..self.filter.to_message() }),
            id_prefix: self.selection.prefix.clone(),
            since: period.start,
            until: period.end,
            with_deleted: true,
            older_than: self.older_than.clone(),
            with_downtimes: !self.ids.is_empty() || self.output == ReportFormat::Json,
            ..ReportRequest::default()
        };
        if let Some(month) = &self.month {
            request.since = Some(month.start);
            request.until = Some(month.end);
        }

        let mut report = fetch_page(&server, request.clone()).await?;
        request.until = report.until;
        while !report.next_page_token.is_empty() {
            request.page_token = report.next_page_token;
            let page = fetch_page(&server, request.clone()).await?;
            report.clusters.extend(page.clusters);
            report.next_page_token = page.next_page_token;
        }
        self.require_known_ids(&server, &report).await?;
        if let Some(forgotten) = forgotten_clusters(&report) {
            output::write_stderr_line(&format!("warning: {forgotten}"));
        }
        if self.selection.needs_details() {
            let selected = list::fetch_ids(&server, request.filter, &self.selection).await?;
            report.clusters.retain(|cluster| selected.contains(&cluster.id));
        }

        output::data(&match self.output {
            ReportFormat::Table => report_table(&report) + &downtimes_table(&report),
            ReportFormat::Json => output::json_text(report_json(&report)),
            ReportFormat::Csv => csv_header() + &csv_rows(&report),
        })
    }

    /// A mistyped ID must not look like a cluster without downtimes.
    async fn require_known_ids(
        &self,
        server: &Server,
        report: &ReportResponse,
    ) -> Result<(), Failure> {
        if self.ids.is_empty() {
            return Ok(());
        }
        let filter = ClusterFilter { ids: self.ids.clone(), ..ClusterFilter::default() };
        let mut known = list::fetch_ids(server, Some(filter), &Selection::default()).await?;
        known.extend(report.clusters.iter().map(|cluster| cluster.id.clone()));

        let Some(id) = self.ids.iter().find(|id| !known.contains(*id)) else { return Ok(()) };
        Err(Failure::new(format!("no cluster is registered as {id:?}"))
            .hint("muster cluster list")
            .hint("for a deleted cluster, give a period in which it existed"))
    }
}

async fn fetch_page(server: &Server, request: ReportRequest) -> Result<ReportResponse, Failure> {
    let response = server.call(server.fleet().report(request)).await;
    response.map_err(|status| fleet_failure(server, "cannot get a report of", &status))
}
