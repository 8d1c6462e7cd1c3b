//! `muster silence …`.

use clap::{Args, Subcommand};
use muster_base::secrets::entropy;
use muster_proto::v1::{
    ClusterFilter, EndMaintenanceRequest, ListRequest, MaintenanceWindow, SetAttributesRequest,
    StartMaintenanceRequest, StartMaintenanceResponse, SummaryRequest, SummaryResponse, plan_step,
};
use muster_state::monitoring::selector::is_label_value;
use muster_views::urgency;
use prost_types::Timestamp;
use serde_json::json;

use super::change::{ChangeOptions, Plan, check_found};
use super::list::fetch_page;
use super::maintenance_format::{format_windows, windows_json};
use super::maintenance_times::Times;
use super::no_match;
use super::set::{older_release, server_time};
use super::side_effects::ExplicitChanges;
use super::{effects, fleet_failure};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Remote;
use crate::format::relative_time::whole_seconds;
use crate::output::{self, Exit, Failure};

/// IDs of a plan that are requested from the server.
const PLAN_IDS: u32 = 100;

const DELETE_HINT: &str = "add --delete to delete its schedule";

#[derive(Debug, Subcommand)]
pub(crate) enum Maintenance {
    /// Start a maintenance of single clusters, or of those that a selector matches: now, later, or on
    /// a schedule. Their states still change, but problems are only notified if they remain after
    /// the end. An existing maintenance with the same name is replaced, but a schedule only by
    /// another schedule.
    Start(Box<Start>),
    /// End or cancel a maintenance. For a recurring maintenance, only the current occurrence ends.
    End(End),
    /// List the running and the planned maintenance.
    List(Remote),
    /// Print a maintenance with its clusters and times.
    Describe {
        /// Name of the maintenance.
        name: String,
        #[command(flatten)]
        remote: Remote,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Start {
    /// Name of the maintenance, to end it. Without IDs and a selector, it is the ID of the one cluster.
    /// With a selector, the default is a generated name.
    #[arg(id = "name", value_name = "NAME", required_unless_present_any = ["selector", "region"])]
    given_name: Option<String>,
    #[arg(skip)]
    name: String,
    /// IDs of single clusters, instead of a selector. Without `--at` or `--schedule`, other clusters
    /// with a maintenance of this name keep it.
    #[arg(value_name = "ID", conflicts_with_all = ["selector", "region"])]
    ids: Vec<String>,
    #[command(flatten)]
    times: Times,
    /// Labels of the clusters, in Kubernetes syntax, such as `team=data`; empty: all clusters.
    #[arg(short = 'l', long)]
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
    /// End the maintenance of these clusters that was started with their IDs, and without `--at` or
    /// `--schedule`.
    #[arg(long, value_name = "ID", value_delimiter = ',', conflicts_with = "name")]
    cluster: Vec<String>,
    /// Also delete the schedule, so that the maintenance does not start again.
    #[arg(long, conflicts_with = "cluster")]
    delete: bool,
    #[command(flatten)]
    options: ChangeOptions,
}

impl Maintenance {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            Maintenance::Start(command) => command.run(invocation).await,
            Maintenance::End(command) => command.run(invocation).await,
            Maintenance::List(remote) => list(None, &remote, invocation).await,
            Maintenance::Describe { name, remote } => list(Some(&name), &remote, invocation).await,
        }
    }
}

impl Start {
    async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        self.times.use_local_zone(&invocation.environment);
        let server = self.options.remote.connect_for_plan(invocation).await?;
        let (_, now) = matching(&server, ClusterFilter::default()).await?;
        self.name = self.given_name.take().unwrap_or_else(|| {
            let name = format!("silence-{}", hex::encode(entropy::bytes::<3>()));
            output::write_stderr_line(&format!("the maintenance gets the name {name}"));
            name
        });
        self.times.explain(now, &invocation.environment)?;
        if self.selector.is_some() || !self.region.is_empty() {
            no_match::warn_of_selector(&server, &selector(self.selector.as_deref(), &self.region))
                .await;
            return self.start_window(&server).await;
        }

        let name_as_id = ClusterFilter { ids: vec![self.name.clone()], ..ClusterFilter::default() };
        let (plan, now) = matching(&server, name_as_id.clone()).await?;
        if plan.clusters == 0 && self.ids.is_empty() {
            let all = fetch_page(&server, ListRequest::default()).await?.clusters;
            if let Some(id) = no_match::closest(&self.name, all.iter().map(|it| &it.id)) {
                output::write_stderr_line(&format!("note: the closest ID of a cluster is {id:?}"));
            }
        }
        self.ids = self.chosen_ids(plan.clusters > 0)?;
        if self.times.is_planned() {
            return self.start_window(&server).await;
        }

        let request = SetAttributesRequest {
            filter: Some(ClusterFilter { ids: self.ids, ..ClusterFilter::default() }),
            maintenance_until: self.times.end(now)?,
            maintenance_name: self.name,
            maintenance_reason: self.reason,
            ..SetAttributesRequest::default()
        };
        if !request.maintenance_reason.is_empty() {
            server_time(&server, &request, "store a reason for single clusters").await?;
        }
        let from_now = async || {
            let (_, now) = matching(&server, name_as_id.clone()).await?;
            Ok(SetAttributesRequest { maintenance_until: self.times.end(now)?, ..request.clone() })
        };
        self.options
            .change_in_zone(&server, self.times.time_zone.unwrap_or_default(), from_now)
            .await
    }

    fn chosen_ids(&self, is_name_a_cluster: bool) -> Result<Vec<String>, Failure> {
        let name = &self.name;
        let failure = match (self.ids.is_empty(), is_name_a_cluster) {
            (true, true) => return Ok(vec![name.clone()]),
            (false, false) => return Ok(self.ids.clone()),
            (true, false) => Failure::new(format!("no cluster is registered as {name:?}"))
                .hint("if that is the name of the maintenance, add IDs, --region or --selector"),
            // The first cluster would be left out without a message.
            (false, true) => Failure::new(format!(
                "{name:?} is a cluster: the first argument is the name of the maintenance"
            )),
        };
        Err(failure.exit(Exit::Usage))
    }

    async fn plan_window(&self, server: &Server) -> Result<(Plan, Window), Failure> {
        let selector = selector(self.selector.as_deref(), &self.region);
        let filter =
            ClusterFilter { selector: selector.clone(), ids: self.ids.clone(), ..<_>::default() };
        let (first, now) = matching(server, filter.clone()).await?;
        // The server finds unknown IDs in a longer list.
        if !self.ids.is_empty() && first.clusters < u64::from(PLAN_IDS) {
            check_found(Some(&filter), &first)?;
        }

        let request = self.dry_run_request(selector, now)?;
        let mut preview = send_start(server, request.clone()).await?;
        let effects = effects::of_dry_run(preview.effects.take());
        if self.times.is_planned() && preview.window.is_none() {
            // An earlier release would start the maintenance at once.
            return Err(older_release(server, "start a maintenance later"));
        }

        let explicit_changes = ExplicitChanges::maintenance(&self.name);
        let plan = Plan { clusters: preview.clusters, effects, explicit_changes, ..first };
        Ok((plan, Window { request, preview }))
    }

    fn dry_run_request(
        &self,
        selector: String,
        now: Timestamp,
    ) -> Result<StartMaintenanceRequest, Failure> {
        let times = &self.times;
        let zone = if times.is_planned() { times.time_zone } else { None };
        let duration = if times.schedule.is_some() { times.duration } else { None };
        let window = MaintenanceWindow {
            name: self.name.clone(),
            selector,
            clusters: self.ids.clone(),
            end: times.end(now)?,
            reason: self.reason.clone(),
            schedule: times.schedule.clone().unwrap_or_default(),
            time_zone: zone.map(|it| it.name().to_owned()).unwrap_or_default(),
            duration: duration.and_then(|it| it.try_into().ok()),
            ..MaintenanceWindow::default()
        };
        Ok(StartMaintenanceRequest {
            if_version: String::new(),
            window: Some(window),
            dry_run: true,
            start_at: times.start(now),
        })
    }

    async fn start_window(&self, server: &Server) -> Result<(), Failure> {
        let (plan, window) = self.plan_window(server).await?;
        let action = match window.preview.window.as_ref().filter(|it| it.waiting) {
            Some(it) => format!("start a maintenance at {} of", it.next_start_local),
            None => "start a maintenance of".to_owned(),
        };
        if self.options.dry_run {
            let starts = &window.preview.next_starts_local;
            return self.options.print_with_starts(&format!("would {action}"), &plan, starts);
        }

        let action = format!("{action} {}", plan.text());
        let current = Box::pin(self.plan_window(server));
        let (plan, Window { request, .. }) =
            self.options.confirm(&action, plan, window, current).await?;
        let started =
            send_start(server, StartMaintenanceRequest { dry_run: false, ..request.clone() })
                .await?;

        let stored = started.window.or(request.window).unwrap_or_default();
        let done = if stored.waiting {
            format!("maintenance starts at {}:", stored.next_start_local)
        } else if stored.time_zone.is_empty() {
            format!("in maintenance until {}:", whole_seconds(stored.end.as_ref()))
        } else {
            format!("in maintenance until {}:", stored.end_local)
        };
        let plan = Plan { clusters: started.clusters, ..plan };
        self.options.print_with_starts(&done, &plan, &started.next_starts_local)
    }
}

/// A request for a window, and the response to its dry run.
struct Window {
    request: StartMaintenanceRequest,
    preview: StartMaintenanceResponse,
}

async fn send_start(
    server: &Server,
    request: StartMaintenanceRequest,
) -> Result<StartMaintenanceResponse, Failure> {
    let response = server.call(server.fleet().start_maintenance(request)).await;
    response.map_err(|status| fleet_failure(server, "cannot start a maintenance at", &status))
}

/// A region becomes a part of a selector, so it must not contain the syntax of one.
fn parse_region(text: &str) -> Result<String, &'static str> {
    let region = text.trim();
    if region.is_empty() || !is_label_value(region) {
        return Err("must be the name of a region, such as eu-west");
    }
    Ok(region.to_owned())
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
    Ok((Plan { clusters, ids, ..Plan::default() }, response.time.unwrap_or_default()))
}

impl End {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.options.remote.connect_for_plan(invocation).await?;
        let Some(name) = self.name else {
            warn_of_windows(&server, &fetch_summary(&server).await?, &self.cluster).await?;
            let request = SetAttributesRequest {
                filter: Some(ClusterFilter { ids: self.cluster, ..ClusterFilter::default() }),
                maintenance_until: Some(Timestamp::default()),
                ..SetAttributesRequest::default()
            };
            return self.options.change(&server, async || Ok(request.clone())).await;
        };

        let is_dry_run = self.options.dry_run;
        let request = EndMaintenanceRequest { name: name.clone(), delete_schedule: self.delete };
        let (plan, summary) = plan_end(&server, request.clone()).await?;
        let recurs = if is_dry_run {
            would_recur(&summary, &request)?
        } else {
            output::write_stderr(&effects::text(&plan.effects));
            send_end(&server, request).await?
        };

        self.options.remote.output.print(
            || {
                let window = summary.maintenance.iter().find(|window| window.name == name);
                let (done, planned, detail) = match window {
                    _ if recurs => (
                        "ended",
                        "would end",
                        " until its next start; --delete removes it permanently",
                    ),
                    Some(window) if !window.schedule.is_empty() => {
                        ("deleted", "would delete", " with its schedule")
                    }
                    Some(window) if window.waiting => {
                        ("cancelled", "would cancel", " before its start")
                    }
                    Some(_) | None => ("ended", "would end", ""),
                };
                let verb = if is_dry_run { planned } else { done };
                let effects = self.options.effects_of_dry_run(&plan);
                format!("{verb} the maintenance {name}{detail}\n{effects}")
            },
            || {
                json!({
                    "name": name,
                    "dry_run": is_dry_run,
                    "recurs": recurs,
                    "effects": effects::json(&plan.effects),
                })
            },
        )
    }
}

/// Returns whether the maintenance will start again.
async fn send_end(server: &Server, request: EndMaintenanceRequest) -> Result<bool, Failure> {
    let response = server.call(server.fleet().end_maintenance(request)).await;
    let response = response.map_err(|status| {
        let is_waiting = status.code() == tonic::Code::InvalidArgument;
        let hint = if is_waiting { DELETE_HINT } else { "muster silence list" };
        fleet_failure(server, "cannot end a maintenance at", &status).hint(hint)
    })?;
    Ok(response.recurs)
}

/// Warns of the windows that continue to cover one of these clusters.
async fn warn_of_windows(
    server: &Server,
    summary: &SummaryResponse,
    ids: &[String],
) -> Result<(), Failure> {
    for MaintenanceWindow { name, clusters, selector, waiting, .. } in &summary.maintenance {
        let (kind, covered) = if clusters.is_empty() && !waiting {
            let filter =
                ClusterFilter { ids: ids.to_vec(), selector: selector.clone(), ..<_>::default() };
            ("maintenance", matching(server, filter).await?.0.ids)
        } else {
            ("planned maintenance", clusters.clone())
        };
        if let Some(id) = covered.iter().find(|id| ids.contains(id)) {
            output::write_stderr_line(&format!(
                "warning: {id} stays in the {kind} {name:?}; to end that, \
                 run: muster silence end {name:?}"
            ));
        }
    }
    Ok(())
}

async fn plan_end(
    server: &Server,
    request: EndMaintenanceRequest,
) -> Result<(Plan, SummaryResponse), Failure> {
    let summary = fetch_summary(server).await?;
    let response = effects::plan(server, plan_step::Request::EndMaintenance(request)).await;
    let response =
        response.map_err(|status| fleet_failure(server, "cannot end a maintenance at", &status))?;
    Ok((Plan { effects: response.effects.unwrap_or_default(), ..Plan::default() }, summary))
}

/// Whether a schedule would remain after the end of a maintenance. Fails if ending it would fail.
fn would_recur(
    summary: &SummaryResponse,
    request: &EndMaintenanceRequest,
) -> Result<bool, Failure> {
    let name = request.name.as_str();
    let mut all = summary.maintenance.iter().chain(&summary.cluster_maintenance);
    let window = all.find(|window| window.name == name).ok_or_else(|| {
        Failure::new(format!("there is no maintenance {name:?}")).hint("muster silence list")
    })?;

    let recurs = !window.schedule.is_empty() && !request.delete_schedule;
    let has_single_clusters = summary.cluster_maintenance.iter().any(|it| it.name == name);
    if recurs && window.waiting && !has_single_clusters {
        return Err(Failure::new(format!("the maintenance {name:?} is not running"))
            .hint(DELETE_HINT)
            .exit(Exit::Usage));
    }
    Ok(recurs)
}

async fn list(only: Option<&str>, remote: &Remote, invocation: &Invocation) -> Result<(), Failure> {
    let server = remote.connect(invocation).await?;
    let mut summary = fetch_summary(&server).await?;

    if let Some(name) = only {
        let names =
            summary.maintenance.iter().chain(&summary.cluster_maintenance).map(|it| &it.name);
        if !names.clone().any(|it| it == name) {
            let failure = Failure::new(format!("there is no maintenance {name:?}"));
            return Err(no_match::unknown_name(failure, "silence", name, names));
        }
        summary.maintenance.retain(|it| it.name == name);
        summary.cluster_maintenance.retain(|it| it.name == name);
    }
    remote.output.print(
        || {
            let mut summary = summary.clone();
            summary.maintenance.sort_by_key(urgency::of_maintenance);
            format_windows(&summary)
        },
        || windows_json(&summary),
    )
}

async fn fetch_summary(server: &Server) -> Result<SummaryResponse, Failure> {
    let response = server.call(server.fleet().summary(SummaryRequest {})).await;
    response.map_err(|status| fleet_failure(server, "cannot list the maintenance of", &status))
}

#[cfg(test)]
mod tests {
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
}
