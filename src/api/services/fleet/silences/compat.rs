//! A plan as the commands that a group below feature level 9 understands.

use muster_monitoring::silences::SilencePlan;
use muster_proto::v1::SetSilenceRequest;
use muster_state::versions;
use muster_views::silences::compat::{OlderRequest, requests_to_set};
use tonic::Status;

use super::Write;
use super::whole::{end, start, stored_planned};
use crate::dry_run::DryRun;
use crate::services::fleet::attributes;

pub(super) fn rehearse_set(
    run: &mut DryRun<'_>,
    request: &SetSilenceRequest,
    plan: &SilencePlan,
) -> Result<Vec<Write>, Status> {
    let version = stored_planned(&run.after, &request.name)
        .map(|it| versions::of(&it.record()))
        .unwrap_or_default();
    rehearse_all(run, requests_to_set(request, plan, &version, run.now)?)
}

pub(super) fn rehearse_all(
    run: &mut DryRun<'_>,
    requests: Vec<OlderRequest>,
) -> Result<Vec<Write>, Status> {
    let mut writes = Vec::new();
    for request in requests {
        match request {
            OlderRequest::StartMaintenance(request) => writes.extend(start(run, &request)?.writes),
            OlderRequest::EndMaintenance(request) => writes.extend(end(run, &request)?.writes),
            OlderRequest::SetAttributes(request) => {
                writes.push(Write::Attributes(Box::new(attributes::rehearse(run, &request)?)));
            }
        }
    }
    Ok(writes)
}
