//! `muster fleet report`.

use clap::{Args, ValueEnum};
use muster_proto::v1::{ReportRequest, ReportResponse};
use tonic::Code;

use super::filter::Filter;
use super::fleet_failure;
use super::report_format::{report_csv, report_json, report_table};
use crate::arguments::past_time::PastTime;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Connection;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct Report {
    /// Start of the period: RFC 3339, or an age such as `7d`. Default: 30 days before its end.
    #[arg(long, value_name = "TIME", value_parser = PastTime::parse)]
    since: Option<PastTime>,
    /// End of the period: RFC 3339, or an age such as `24h`. Default: now.
    #[arg(long, value_name = "TIME", value_parser = PastTime::parse)]
    until: Option<PastTime>,
    /// Only clusters with a known version of Pachyderm before this one, such as `2.11`.
    #[arg(long, value_name = "VERSION", default_value = "", hide_default_value = true)]
    older_than: String,
    /// Only clusters whose ID starts with this text.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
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
        let mut request = ReportRequest {
            filter: Some(self.filter.to_message()),
            id_prefix: self.prefix,
            since: self.since.map(PastTime::to_timestamp),
            until: self.until.map(PastTime::to_timestamp),
            older_than: self.older_than,
            ..ReportRequest::default()
        };
        let mut report = fetch_page(&server, request.clone()).await?;
        request.until = report.until;
        while !report.next_page_token.is_empty() {
            request.page_token = report.next_page_token;
            let page = fetch_page(&server, request.clone()).await?;
            report.clusters.extend(page.clusters);
            report.next_page_token = page.next_page_token;
        }
        output::data(&match self.output {
            ReportFormat::Table => report_table(&report),
            ReportFormat::Json => format!("{:#}\n", report_json(&report)),
            ReportFormat::Csv => report_csv(&report),
        })
    }
}

async fn fetch_page(server: &Server, request: ReportRequest) -> Result<ReportResponse, Failure> {
    server.call(server.fleet().report(request)).await.map_err(|status| {
        let failure = fleet_failure(server, "cannot get a report of", &status);
        if status.code() == Code::Unimplemented {
            failure.hint("name a Muster replica of this release with --address")
        } else {
            failure
        }
    })
}
