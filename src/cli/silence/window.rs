//! Stores a silence as a window: shows its plan, asks if necessary, and prints the result.

use muster_base::calendar::Zone;
use muster_proto::v1::{ClusterFilter, StartMaintenanceRequest, StartMaintenanceResponse};
use prost_types::Timestamp;

use super::{PLAN_IDS, matching};
use crate::client::connect::Server;
use crate::cluster::change::{ChangeOptions, Plan, check_found};
use crate::cluster::side_effects::ExplicitChanges;
use crate::cluster::update::older_release;
use crate::cluster::{effects, fleet_failure};
use crate::format::relative_time::whole_seconds;
use crate::output::{self, Failure};

/// Makes the request from the server's time. It is called again after a question, so that durations
/// count from the answer.
pub(super) trait MakeRequest:
    Fn(Timestamp) -> Result<StartMaintenanceRequest, Failure>
{
}

impl<F: Fn(Timestamp) -> Result<StartMaintenanceRequest, Failure>> MakeRequest for F {}

/// A request for a window, and the response to its dry run.
struct Window {
    request: StartMaintenanceRequest,
    preview: StartMaintenanceResponse,
}

pub(super) async fn store(
    server: &Server,
    options: &ChangeOptions,
    local_zone: Zone,
    make_request: impl MakeRequest,
) -> Result<(), Failure> {
    let (plan, window) = plan_window(server, &make_request).await?;
    if let Some(planned) = window.preview.window.as_ref().filter(|it| !it.schedule.is_empty())
        && let Some(start) = planned.next_start
    {
        let start = local_zone.describe(start.seconds);
        output::write_stderr_line(&format!("the silence next starts on {start}"));
    }

    let action = match window.preview.window.as_ref().filter(|it| it.waiting) {
        Some(it) => format!("start a silence at {} of", it.next_start_local),
        None => "start a silence of".to_owned(),
    };
    if options.dry_run {
        let starts = &window.preview.next_starts_local;
        return options.print_with_starts(&format!("would {action}"), &plan, starts);
    }

    let action = format!("{action} {}", plan.text());
    let current = Box::pin(plan_window(server, &make_request));
    let (plan, Window { request, .. }) = options.confirm(&action, plan, window, current).await?;
    let started = send(server, request.clone()).await?;

    let stored = started.window.or(request.window).unwrap_or_default();
    let done = if stored.waiting {
        format!("maintenance starts at {}:", stored.next_start_local)
    } else if stored.time_zone.is_empty() {
        format!("in maintenance until {}:", whole_seconds(stored.end.as_ref()))
    } else {
        format!("in maintenance until {}:", stored.end_local)
    };
    let plan = Plan { clusters: started.clusters, ..plan };
    options.print_with_starts(&done, &plan, &started.next_starts_local)
}

async fn plan_window(
    server: &Server,
    make_request: &impl MakeRequest,
) -> Result<(Plan, Window), Failure> {
    let (_, now) = matching(server, ClusterFilter::default()).await?;
    let request = make_request(now)?;
    let window = request.window.clone().unwrap_or_default();

    let filter =
        ClusterFilter { selector: window.selector, ids: window.clusters, ..<_>::default() };
    let (first, _) = matching(server, filter.clone()).await?;
    // The server finds unknown IDs in a longer list.
    if !filter.ids.is_empty() && first.clusters < u64::from(PLAN_IDS) {
        check_found(Some(&filter), &first)?;
    }

    let mut preview =
        send(server, StartMaintenanceRequest { dry_run: true, ..request.clone() }).await?;
    let effects = effects::of_dry_run(preview.effects.take());
    let is_planned = request.start_at.is_some() || !window.schedule.is_empty();
    if is_planned && preview.window.is_none() {
        // An earlier release would start the silence at once.
        return Err(older_release(server, "start a silence later"));
    }

    let explicit_changes = ExplicitChanges::maintenance(&window.name);
    let plan = Plan { clusters: preview.clusters, effects, explicit_changes, ..first };
    Ok((plan, Window { request, preview }))
}

async fn send(
    server: &Server,
    request: StartMaintenanceRequest,
) -> Result<StartMaintenanceResponse, Failure> {
    let response = server.call(server.fleet().start_maintenance(request)).await;
    response.map_err(|status| fleet_failure(server, "cannot start a silence at", &status))
}
