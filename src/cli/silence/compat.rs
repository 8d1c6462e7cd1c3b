//! A server before 0.9.0 does not know the requests about silences. They are planned here, and sent
//! as the requests of its release.

use muster_monitoring::silences::{Sender, SilencePlan};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    ClusterFilter, DescribeRequest, Effects, EndSilenceRequest, FleetCluster, ListRequest,
    ListSilencesResponse, MaintenanceWindow, SetAttributesRequest, SetSilenceRequest,
    SilenceResult, StartMaintenanceRequest, SummaryRequest,
};
use muster_replica::CallError;
use muster_state::LogTime;
use muster_state::fleet::silence::Silence;
use muster_views::effects::EffectSum;
use muster_views::silences::compat::{OlderRequest, requests_to_end, requests_to_set};
use muster_views::silences::message::{from_message, log_time, to_edit, to_ending, to_result};
use muster_views::silences::{remaining_warning, shown_name};
use tonic::Status;

use crate::client::connect::Server;
use crate::cluster::effects;

/// An older server cannot filter by silences, so this many pages of clusters are searched.
const PAGES_MAX: usize = 10;
const PAGE_SIZE: u32 = 1000;
/// Clusters whose remaining silences are looked up, with one request each.
const DESCRIBED_MAX: usize = 10;

pub(crate) async fn list(server: &Server, name: &str) -> Result<ListSilencesResponse, Status> {
    let mut listed = stored(server, &[]).await?;
    listed.silences.retain(|it| name.is_empty() || shown_name(it) == name);
    Ok(listed)
}

pub(crate) async fn set(
    server: &Server,
    request: SetSilenceRequest,
) -> Result<SilenceResult, Status> {
    let listed = stored(server, &request.clusters).await?;
    let now = log_time(listed.time.unwrap_or_default());
    let plan = to_edit(&request)?.plan(&named(&listed, &request.name), Sender { name: "", now });
    let plan = plan.map_err(CallError::Rejected)?;
    let window = listed.silences.iter().find(|it| it.name == request.name && !it.immediate);
    let requests = requests_to_set(&request, &plan, window.map_or("", |it| &it.version), now)?;
    let effects = Box::pin(send_all(server, requests, request.dry_run)).await?;
    Ok(SilenceResult { effects: Some(effects), ..result(server, &plan, now).await? })
}

pub(crate) async fn end(
    server: &Server,
    request: &EndSilenceRequest,
) -> Result<SilenceResult, Status> {
    let listed = stored(server, &request.clusters).await?;
    let now = log_time(listed.time.unwrap_or_default());
    let of_cluster = |id: &str| {
        listed
            .silences
            .iter()
            .filter(|it| it.immediate && it.clusters == [id])
            .map(from_message)
            .collect()
    };
    let plan = to_ending(request).plan(
        &named(&listed, &request.name),
        of_cluster,
        Sender { name: "", now },
    );
    let plan = plan.map_err(CallError::Rejected)?;
    let mut effects =
        Box::pin(send_all(server, requests_to_end(request, &plan)?, request.dry_run)).await?;
    let result = result(server, &plan, now).await?;

    let ids = if request.clusters.is_empty() { &result.ids } else { &request.clusters };
    for id in ids.iter().take(DESCRIBED_MAX) {
        let described =
            server.call(server.fleet().describe(DescribeRequest { id: id.clone() })).await;
        let mut silences: Vec<Silence> = of_cluster(id);
        silences.extend(described.unwrap_or_default().maintenance.iter().map(from_message));
        silences.retain(|it| !plan.previous.contains(it));
        effects.warnings.extend(silences.iter().map(|it| remaining_warning(id, it, now)));
    }
    Ok(SilenceResult { effects: Some(effects), ..result })
}

/// The question if a request ends another silence, which happens only below feature level 9.
pub(crate) fn displacement(other: &str) -> String {
    format!(
        "until the upgrade of Muster is finalized, this replaces the silence {other:?} for these clusters. \
         To keep both, add --at now"
    )
}

fn named(listed: &ListSilencesResponse, name: &str) -> Vec<Silence> {
    listed.silences.iter().filter(|it| shown_name(it) == name).map(from_message).collect()
}

/// The silences in the summary, and those in the attributes of these clusters, or else of all.
async fn stored(server: &Server, ids: &[String]) -> Result<ListSilencesResponse, Status> {
    let summary = server.call(server.fleet().summary(SummaryRequest {})).await?;
    let mut immediate = summary.cluster_maintenance.clone();
    for cluster in clusters(server, ClusterFilter { ids: ids.to_vec(), ..<_>::default() }).await? {
        let entry =
            MaintenanceWindow { clusters: vec![cluster.id], ..MaintenanceWindow::default() };
        // The summary has only the first single clusters.
        let is_listed = summary.maintenance.iter().any(|it| it.name == cluster.maintenance_name)
            || summary.cluster_maintenance.iter().any(|it| it.clusters == entry.clusters);
        if !cluster.maintenance_name.is_empty() && !is_listed {
            immediate.push(MaintenanceWindow {
                name: cluster.maintenance_name,
                end: cluster.maintenance_until,
                reason: cluster.maintenance_reason,
                ..entry.clone()
            });
        }
        if cluster.muted {
            let reason = cluster.mute_reason;
            immediate.push(MaintenanceWindow {
                end: cluster.muted_until,
                reason,
                maintenance: Some(false),
                ..entry
            });
        }
    }

    let mut silences = summary.maintenance;
    silences.extend(immediate.into_iter().map(|it| MaintenanceWindow { immediate: true, ..it }));
    Ok(ListSilencesResponse { silences, time: summary.time, ..ListSilencesResponse::default() })
}

async fn clusters(server: &Server, filter: ClusterFilter) -> Result<Vec<FleetCluster>, Status> {
    let mut clusters = Vec::new();
    let mut request =
        ListRequest { filter: Some(filter), page_size: PAGE_SIZE, ..ListRequest::default() };
    for _ in 0..PAGES_MAX {
        let page = server.call(server.fleet().list(request.clone())).await?;
        clusters.extend(page.clusters);
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    Ok(clusters)
}

async fn result(
    server: &Server,
    plan: &SilencePlan,
    now: LogTime,
) -> Result<SilenceResult, Status> {
    let Some(selector) = plan.selector() else { return Ok(to_result(plan, &plan.ids(), now)) };
    let filter = ClusterFilter { selector: selector.to_owned(), ..ClusterFilter::default() };
    let matching = clusters(server, filter).await?;
    let fleet = matching.iter().filter(|it| !it.enterprise_server);
    Ok(to_result(plan, &fleet.map(|it| it.id.as_str()).collect(), now))
}

/// Returns the effects of a dry run.
async fn send_all(
    server: &Server,
    requests: Vec<OlderRequest>,
    dry_run: bool,
) -> Result<Effects, Status> {
    let mut sum = EffectSum::default();
    for request in requests {
        let effects = match request {
            OlderRequest::SetAttributes(request) => {
                let request = SetAttributesRequest { dry_run, ..request };
                server.call(server.fleet().set_attributes(request)).await?.effects
            }
            OlderRequest::StartMaintenance(request) => {
                start(server, StartMaintenanceRequest { dry_run, ..request }).await?
            }
            OlderRequest::EndMaintenance(request) if dry_run => {
                effects::plan(server, Step::EndMaintenance(request)).await?.effects
            }
            OlderRequest::EndMaintenance(request) => {
                server.call(server.fleet().end_maintenance(request)).await?;
                None
            }
        };
        sum.add_all(effects.unwrap_or_default());
    }
    Ok(sum.into_effects())
}

async fn start(
    server: &Server,
    request: StartMaintenanceRequest,
) -> Result<Option<Effects>, Status> {
    let window = request.window.clone().unwrap_or_default();
    let is_plain =
        request.start_at.is_none() && window.schedule.is_empty() && window.clusters.is_empty();
    let response = server.call(server.fleet().start_maintenance(request)).await?;
    // The dry run reveals a release that would silence all clusters at once.
    if response.window.is_none() && !is_plain {
        return Err(Status::failed_precondition(
            "the replica runs an older release, which cannot start a silence later",
        ));
    }
    Ok(response.effects)
}
