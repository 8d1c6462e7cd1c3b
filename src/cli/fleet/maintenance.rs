//! `muster fleet maintenance …`.

use std::time::Duration;

use clap::{Args, Subcommand};
use muster::state::monitoring::selector::is_label_value;
use muster_proto::muster::v1::{
    ClusterFilter, EndMaintenanceRequest, ListRequest, MaintenanceWindow, SetAttributesRequest,
    StartMaintenanceRequest, SummaryRequest, SummaryResponse,
};
use muster_text::go_duration;
use prost_types::Timestamp;
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::change::{ChangeOptions, Plan};
use super::cluster::time_json;
use super::fleet_failure;
use super::list::fetch_page;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote};
use crate::format::relative_time::{in_future, whole_seconds};
use crate::format::table::{or_dash, table};
use crate::license_authority::{parse_time, to_message};
use crate::output::{self, Exit, Failure};

/// IDs of a plan that are requested from the server.
const PLAN_IDS: u32 = 100;

#[derive(Debug, Subcommand)]
pub(crate) enum Maintenance {
    /// Start a maintenance of the clusters that a selector matches, now or later, or of single
    /// clusters. Their states still change, but problems are only notified if they remain after
    /// the end. An existing maintenance with the same name is replaced.
    Start(Box<Start>),
    /// End a maintenance before its time.
    End(End),
    /// List the current maintenance by name.
    List(Remote),
}

#[derive(Debug, Args)]
pub(crate) struct Start {
    /// Name of the maintenance, to end it.
    name: String,
    /// IDs of single clusters, instead of a selector. Their maintenance is stored with each cluster,
    /// not by name: end it with `muster fleet maintenance end --cluster ID`.
    #[arg(value_name = "ID", conflicts_with_all = ["selector", "region", "reason"])]
    ids: Vec<String>,
    /// Duration of the maintenance, such as `2h`.
    #[arg(
        long = "for",
        value_name = "DURATION",
        required_unless_present = "until",
        conflicts_with = "until",
        value_parser = go_duration::parse
    )]
    duration: Option<Duration>,
    /// End of the maintenance: a date, or a time in RFC 3339.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<OffsetDateTime>,
    /// Labels of the clusters, in Kubernetes syntax, such as `team=data`; empty: all clusters.
    #[arg(short = 'l', long, required_unless_present_any = ["ids", "region"])]
    selector: Option<String>,
    /// Regions of the clusters, such as `eu,us`.
    #[arg(long, value_delimiter = ',', value_parser = parse_region)]
    region: Vec<String>,
    /// Reason for other operators.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    #[command(flatten)]
    options: ChangeOptions,
}

#[derive(Debug, Args)]
pub(crate) struct End {
    /// Name of the maintenance.
    #[arg(required_unless_present = "cluster")]
    name: Option<String>,
    /// End the maintenance of these clusters that was started with their IDs.
    #[arg(long, value_name = "ID", value_delimiter = ',', conflicts_with = "name")]
    cluster: Vec<String>,
    #[command(flatten)]
    options: ChangeOptions,
}

impl Maintenance {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            Maintenance::Start(command) => command.run(invocation).await,
            Maintenance::End(command) => command.run(invocation).await,
            Maintenance::List(remote) => list(&remote, invocation).await,
        }
    }
}

impl Start {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.options.remote.connect(invocation).await?;
        if self.ids.is_empty() {
            return self.start_window(&server).await;
        }
        // Otherwise the first cluster would be left out without a message.
        let named = ClusterFilter { ids: vec![self.name.clone()], ..ClusterFilter::default() };
        let (plan, now) = matching(&server, named).await?;
        if plan.clusters > 0 {
            return Err(Failure::new(format!(
                "{:?} is a cluster: the first argument is the name of the maintenance",
                self.name
            ))
            .exit(Exit::Usage));
        }
        let request = SetAttributesRequest {
            filter: Some(ClusterFilter { ids: self.ids.clone(), ..ClusterFilter::default() }),
            maintenance_until: Some(self.end(now)),
            ..SetAttributesRequest::default()
        };
        self.options.change(&server, request).await
    }

    async fn start_window(&self, server: &Server) -> Result<(), Failure> {
        let selector = selector(self.selector.as_deref(), &self.region);
        let filter = ClusterFilter { selector: selector.clone(), ..ClusterFilter::default() };
        let (first, now) = matching(server, filter).await?;
        let window = MaintenanceWindow {
            name: self.name.clone(),
            selector,
            start: None,
            end: Some(self.end(now)),
            reason: self.reason.clone(),
        };
        let start = async |dry_run| {
            let request = StartMaintenanceRequest { window: Some(window.clone()), dry_run };
            let response = server.call(server.fleet().start_maintenance(request)).await;
            let response = response.map_err(|status| {
                fleet_failure(server, "cannot start a maintenance at", &status)
            })?;
            Ok::<_, Failure>(Plan { clusters: response.clusters, ids: first.ids.clone() })
        };
        let plan = start(true).await?;
        if self.options.dry_run {
            return self.options.print("would start a maintenance of", &plan);
        }
        self.options.confirm("start a maintenance of", &plan)?;
        let started = start(false).await?;
        let until = whole_seconds(window.end.as_ref());
        self.options.print(&format!("in maintenance until {until}:"), &started)
    }

    /// `now` is the server's time.
    fn end(&self, now: Timestamp) -> Timestamp {
        if let Some(until) = self.until {
            return to_message(until);
        }
        let seconds = self.duration.unwrap_or_default().as_secs();
        let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
        Timestamp { seconds: now.seconds.saturating_add(seconds), ..now }
    }
}

/// A region becomes a part of a selector, so it must not contain the syntax of one.
fn parse_region(text: &str) -> Result<String, &'static str> {
    let region = Some(text.trim()).filter(|it| !it.is_empty() && is_label_value(it));
    region.map(ToOwned::to_owned).ok_or("must be the name of a region, such as eu-west")
}

/// The selector for both conditions.
fn selector(selector: Option<&str>, regions: &[String]) -> String {
    let region = match regions {
        [] => None,
        [region] => Some(format!("region={region}")),
        regions => Some(format!("region in ({})", regions.join(","))),
    };
    let parts = region.as_deref().into_iter().chain(selector).filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join(",")
}

/// The first clusters that match, their number up to a limit, and the server's time.
async fn matching(server: &Server, filter: ClusterFilter) -> Result<(Plan, Timestamp), Failure> {
    let request =
        ListRequest { filter: Some(filter), page_size: PLAN_IDS, ..ListRequest::default() };
    let response = fetch_page(server, request).await?;
    let ids: Vec<String> = response.clusters.into_iter().map(|cluster| cluster.id).collect();
    let clusters = u64::try_from(ids.len()).unwrap_or(u64::MAX);
    Ok((Plan { clusters, ids }, response.time.unwrap_or_default()))
}

impl End {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.options.remote.connect(invocation).await?;
        let Some(name) = self.name else {
            let request = SetAttributesRequest {
                filter: Some(ClusterFilter { ids: self.cluster, ..ClusterFilter::default() }),
                maintenance_until: Some(Timestamp::default()),
                ..SetAttributesRequest::default()
            };
            return self.options.change(&server, request).await;
        };
        let is_dry_run = self.options.dry_run;
        if is_dry_run {
            let summary = fetch_summary(&server).await?;
            if !summary.maintenance.iter().any(|window| window.name == name) {
                return Err(Failure::new(format!("there is no maintenance {name:?}"))
                    .hint("muster fleet maintenance list"));
            }
        } else {
            let request = EndMaintenanceRequest { name: name.clone() };
            let response = server.call(server.fleet().end_maintenance(request)).await;
            response.map_err(|status| {
                fleet_failure(&server, "cannot end a maintenance at", &status)
                    .hint("muster fleet maintenance list")
            })?;
        }
        output::data(&match self.options.remote.output {
            Format::Table if is_dry_run => format!("would end the maintenance {name}\n"),
            Format::Table => format!("ended the maintenance {name}\n"),
            Format::Json => format!("{:#}\n", json!({ "name": name, "dry_run": is_dry_run })),
        })
    }
}

async fn list(remote: &Remote, invocation: &Invocation) -> Result<(), Failure> {
    let server = remote.connect(invocation).await?;
    let summary = fetch_summary(&server).await?;
    output::data(&match remote.output {
        Format::Table => format_windows(&summary),
        Format::Json => format!("{:#}\n", windows_json(&summary)),
    })
}

async fn fetch_summary(server: &Server) -> Result<SummaryResponse, Failure> {
    let response = server.call(server.fleet().summary(SummaryRequest {})).await;
    response.map_err(|status| fleet_failure(server, "cannot list the maintenance of", &status))
}

fn format_windows(summary: &SummaryResponse) -> String {
    let rows: Vec<_> = summary
        .maintenance
        .iter()
        .map(|window| {
            let end = window.end.as_ref();
            [
                window.name.clone(),
                if window.selector.is_empty() { "all" } else { &window.selector }.to_owned(),
                whole_seconds(window.start.as_ref()),
                format!("{} ({})", whole_seconds(end), in_future(end, summary.time.as_ref())),
                or_dash(&window.reason),
            ]
        })
        .collect();
    let table = table(["NAME", "CLUSTERS", "START", "END", "REASON"], &rows);
    format!("{table}{} of {} clusters are in maintenance\n", summary.in_maintenance, summary.total)
}

fn windows_json(summary: &SummaryResponse) -> Value {
    let windows = summary.maintenance.iter().map(|window| {
        json!({
            "name": window.name,
            "selector": window.selector,
            "start": time_json(window.start.as_ref()),
            "end": time_json(window.end.as_ref()),
            "reason": window.reason,
        })
    });
    json!({ "maintenance": windows.collect::<Vec<_>>(), "clusters": summary.in_maintenance })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::super::cluster::tests::{NOW, ago};
    use super::*;

    #[test]
    fn regions_are_part_of_the_selector() {
        let [eu, us] = ["eu", " us"].map(|text| parse_region(text).unwrap());
        assert_eq!(selector(Some("a=b"), std::slice::from_ref(&eu)), "region=eu,a=b");
        assert_eq!(selector(None, &[eu, us]), "region in (eu,us)");
        assert_eq!(selector(Some(""), &[]), "");
        for text in ["", "eu)", "team=data", "!eu"] {
            assert!(parse_region(text).is_err(), "{text}");
        }
    }

    #[test]
    fn windows_are_listed_with_their_end() {
        let window = MaintenanceWindow {
            name: "upgrade".to_owned(),
            selector: "region=eu".to_owned(),
            start: ago(60),
            end: ago(-7_140),
            reason: "new release".to_owned(),
        };
        let all = MaintenanceWindow {
            name: "all".to_owned(),
            selector: String::new(),
            reason: String::new(),
            ..window
        };
        let summary = SummaryResponse {
            maintenance: vec![all, window],
            total: 7,
            in_maintenance: 7,
            time: Some(NOW),
            ..SummaryResponse::default()
        };
        expect![[r#"
            NAME     CLUSTERS   START                 END                              REASON
            all      all        2021-05-21T19:39:00Z  2021-05-21T21:39:00Z (in 1h59m)  -
            upgrade  region=eu  2021-05-21T19:39:00Z  2021-05-21T21:39:00Z (in 1h59m)  new release
            7 of 7 clusters are in maintenance
        "#]]
        .assert_eq(&format_windows(&summary));
        assert_eq!(windows_json(&summary)["maintenance"][1]["selector"], "region=eu");
    }
}
