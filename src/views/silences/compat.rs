//! A plan as the requests that a group below feature level 9 understands. The compatibility modules
//! of the server and of the command line send them.

use muster_monitoring::silences::{Change, SilencePlan};
use muster_proto::v1::set_silence_request::Length;
use muster_proto::v1::{
    ClusterFilter, EndMaintenanceRequest, EndSilenceRequest, SetAttributesRequest,
    SetSilenceRequest, StartMaintenanceRequest,
};
use muster_state::LogTime;
use muster_state::fleet::silence::Silence;
use prost_types::Timestamp;
use tonic::Status;

use super::message::to_message;

#[derive(Clone, Debug)]
pub enum OlderRequest {
    SetAttributes(SetAttributesRequest),
    StartMaintenance(StartMaintenanceRequest),
    EndMaintenance(EndMaintenanceRequest),
}

/// `version` is that of the planned silence with the request's name, if there is one.
pub fn requests_to_set(
    request: &SetSilenceRequest,
    plan: &SilencePlan,
    version: &str,
    now: LogTime,
) -> Result<Vec<OlderRequest>, Status> {
    if plan.stored().any(|it| !it.is_maintenance && !it.is_muted_attribute()) {
        return Err(needs_upgrade("a named silence that is no maintenance"));
    }
    let Some(new) = plan.stored().find(|it| !it.is_immediate()) else {
        return Ok(attribute_requests(plan));
    };

    let mut window = to_message(new, now);
    let mut start_at = if new.is_waiting() { window.start } else { None };
    if new.recurs() {
        if request.update && matches!(request.length, Some(Length::End(_) | Length::Extension(_))) {
            return Err(needs_upgrade("another end for one occurrence"));
        }
        window.end = None;
        start_at = None;
    }
    let if_version = if request.update { version.to_owned() } else { String::new() };
    // This request also ends the immediate silence of the same name.
    let start =
        StartMaintenanceRequest { window: Some(window), start_at, if_version, dry_run: false };
    Ok(vec![OlderRequest::StartMaintenance(start)])
}

pub fn requests_to_end(
    request: &EndSilenceRequest,
    plan: &SilencePlan,
) -> Result<Vec<OlderRequest>, Status> {
    let name = request.name.clone();
    let has_clusters = !request.clusters.is_empty();
    if has_clusters && plan.previous.iter().any(|it| !it.is_immediate()) {
        return Err(needs_upgrade("ending a planned silence for single clusters"));
    }
    if has_clusters || plan.previous.iter().any(|it| it.name != name) {
        return Ok(attribute_requests(plan));
    }
    let end = EndMaintenanceRequest { name, delete_schedule: request.delete_schedule };
    Ok(vec![OlderRequest::EndMaintenance(end)])
}

fn needs_upgrade(what: &str) -> Status {
    Status::failed_precondition(format!(
        "{what} is not supported until all replicas run release 0.9.0 or later, and the upgrade is finalized"
    ))
}

/// Consecutive changes that differ only in their clusters share a request.
fn attribute_requests(plan: &SilencePlan) -> Vec<OlderRequest> {
    let mut groups: Vec<(SetAttributesRequest, Vec<String>)> = Vec::new();
    for Change { old, new } in &plan.changes {
        let Some(clusters) = new.as_ref().or(old.as_ref()).map(Silence::ids) else { continue };
        let request = attribute_request(old.as_ref(), new.as_ref());
        match groups.last_mut() {
            Some((last, ids)) if *last == request => ids.extend_from_slice(clusters),
            Some(_) | None => groups.push((request, clusters.to_vec())),
        }
    }

    let with_ids = |(request, ids)| {
        let filter = Some(ClusterFilter { ids, ..ClusterFilter::default() });
        OlderRequest::SetAttributes(SetAttributesRequest { filter, ..request })
    };
    groups.into_iter().map(with_ids).collect()
}

fn attribute_request(old: Option<&Silence>, new: Option<&Silence>) -> SetAttributesRequest {
    let mut request = SetAttributesRequest::default();
    match old {
        Some(old) if old.is_muted_attribute() => request.muted = Some(false),
        Some(_) => request.maintenance_until = Some(Timestamp::default()),
        None => (),
    }
    match new {
        Some(new) if new.is_muted_attribute() => {
            request.muted = Some(true);
            request.muted_until = new.end().and_then(LogTime::to_proto);
            request.mute_reason.clone_from(&new.reason);
        }
        Some(new) => {
            request.maintenance_until = new.end().and_then(LogTime::to_proto);
            request.maintenance_name.clone_from(&new.name);
            request.maintenance_reason.clone_from(&new.reason);
        }
        None => (),
    }
    request
}
