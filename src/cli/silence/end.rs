//! `muster silence end` and `muster silence delete`.

use clap::Args;
use muster_proto::v1::{
    ClusterFilter, EndMaintenanceRequest, MaintenanceWindow, SetAttributesRequest, SummaryResponse,
    plan_step,
};
use prost_types::Timestamp;
use serde_json::json;

use super::{fetch_summary, find_muted, matching, names};
use crate::client::connect::{Invocation, Server};
use crate::cluster::change::{ChangeOptions, Plan};
use crate::cluster::{effects, fleet_failure};
use crate::output::{self, Exit, Failure};

const DELETE_HINT: &str = "add --delete to delete its schedule";

#[derive(Debug, Args)]
pub(crate) struct End {
    /// Name of the silence, or the ID of a cluster that was silenced with `cluster update --mute`.
    #[arg(required_unless_present_any = ["cluster", "name_flag"])]
    name: Option<String>,
    #[arg(long = "name", value_name = "NAME", hide = true, conflicts_with_all = ["name", "cluster"])]
    name_flag: Option<String>,
    /// End the silence of these clusters that was started with their IDs, and without `--at` or
    /// `--schedule`.
    #[arg(long, value_name = "ID", value_delimiter = ',', conflicts_with = "name")]
    cluster: Vec<String>,
    /// Also delete the schedule, so that the silence does not start again.
    #[arg(long, conflicts_with = "cluster")]
    delete: bool,
    #[command(flatten)]
    options: ChangeOptions,
}

impl End {
    /// `muster silence delete` is the same command with `--delete`.
    pub(super) fn with_schedule(self) -> End {
        End { delete: true, ..self }
    }

    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.options.remote.connect_for_plan(invocation).await?;
        let Some(name) = self.name.or(self.name_flag) else {
            return end_for_clusters(&server, self.cluster, &self.options).await;
        };

        let summary = fetch_summary(&server).await?;
        if !names(&summary).any(|known| *known == name)
            && find_muted(&server, &name).await?.is_some()
        {
            let request = SetAttributesRequest {
                filter: Some(ClusterFilter { ids: vec![name], ..ClusterFilter::default() }),
                muted: Some(false),
                ..SetAttributesRequest::default()
            };
            return self.options.change(&server, async || Ok(request.clone())).await;
        }

        let is_dry_run = self.options.dry_run;
        let request = EndMaintenanceRequest { name: name.clone(), delete_schedule: self.delete };
        let plan = plan_end(&server, request.clone()).await?;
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
                format!("{verb} the silence {name}{detail}\n{effects}")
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

/// Ends the silences that were started at once with these IDs.
pub(super) async fn end_for_clusters(
    server: &Server,
    ids: Vec<String>,
    options: &ChangeOptions,
) -> Result<(), Failure> {
    warn_of_windows(server, &fetch_summary(server).await?, &ids).await?;
    let request = SetAttributesRequest {
        filter: Some(ClusterFilter { ids, ..ClusterFilter::default() }),
        maintenance_until: Some(Timestamp::default()),
        ..SetAttributesRequest::default()
    };
    options.change(server, async || Ok(request.clone())).await
}

/// Returns whether the maintenance will start again.
async fn send_end(server: &Server, request: EndMaintenanceRequest) -> Result<bool, Failure> {
    let response = server.call(server.fleet().end_maintenance(request)).await;
    let response = response.map_err(|status| {
        let is_waiting = status.code() == tonic::Code::InvalidArgument;
        let hint = if is_waiting { DELETE_HINT } else { "muster silence list" };
        fleet_failure(server, "cannot end a silence at", &status).hint(hint)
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
            ("silence", matching(server, filter).await?.0.ids)
        } else {
            ("planned silence", clusters.clone())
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

async fn plan_end(server: &Server, request: EndMaintenanceRequest) -> Result<Plan, Failure> {
    let response = effects::plan(server, plan_step::Request::EndMaintenance(request)).await;
    let response =
        response.map_err(|status| fleet_failure(server, "cannot end a silence at", &status))?;
    Ok(Plan { effects: response.effects.unwrap_or_default(), ..Plan::default() })
}

/// Whether a schedule would remain after the end of a silence. Fails if ending it would fail.
fn would_recur(
    summary: &SummaryResponse,
    request: &EndMaintenanceRequest,
) -> Result<bool, Failure> {
    let name = request.name.as_str();
    let mut all = summary.maintenance.iter().chain(&summary.cluster_maintenance);
    let window = all.find(|window| window.name == name).ok_or_else(|| {
        Failure::new(format!("there is no silence {name:?}")).hint("muster silence list")
    })?;

    let recurs = !window.schedule.is_empty() && !request.delete_schedule;
    let has_single_clusters = summary.cluster_maintenance.iter().any(|it| it.name == name);
    if recurs && window.waiting && !has_single_clusters {
        return Err(Failure::new(format!("the silence {name:?} is not running"))
            .hint(DELETE_HINT)
            .exit(Exit::Usage));
    }
    Ok(recurs)
}
