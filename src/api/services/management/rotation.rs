//! Asks the agents of the selected clusters to rotate their secrets.

use std::collections::BTreeMap;

use muster_log::RequestRotation;
use muster_monitoring::schedule::COMMAND_BYTES;
use muster_proto::v1::{ClusterSample, RotateSecretsRequest, RotateSecretsResponse};
use muster_replica::Call;
use muster_replica::status::{partly_done, required};
use muster_state::{State, limits};
use tonic::Status;

use super::{ManagementService, View};
use crate::repetition;
use crate::services::fleet::Query;

const REFUSED_MAX: usize = 100;

pub(super) async fn rotate_secrets(
    service: &ManagementService,
    mut call: Call,
    state: State,
    request: RotateSecretsRequest,
) -> Result<RotateSecretsResponse, Status> {
    if let Some(response) = repetition::first_response(&mut call, &state, &request) {
        return Ok(response);
    }
    let query = Query::new(request.filter.as_ref(), "")?;
    if query.is_unrestricted() && !request.all {
        return Err(required("RotateSecretsRequest", "filter"));
    }

    let select = move |view: &View<'_>| {
        let mut ids = Vec::new();
        let mut requested = ClusterSample::default();
        let mut skipped = ClusterSample::default();
        let mut refused = BTreeMap::new();
        for (id, _) in
            view.members().filter(|(id, it)| query.matches(view.state.fleet(), id, it, view.now))
        {
            if let Some(both) = view.state.agents().second_agent(id, view.now) {
                refused.insert(id.to_owned(), both.to_string());
            } else if view.report(id).is_some() {
                view.add_to(&mut requested, id);
                ids.push(id.to_owned());
            } else {
                view.add_to(&mut skipped, id);
            }
        }
        // One such cluster must not keep the others from their rotation.
        if ids.is_empty()
            && let Some((id, both)) = refused.first_key_value()
        {
            let text = format!("{id} gets no new secrets, because {both}; stop the copy first");
            return Err(Status::failed_precondition(text));
        }

        let response = RotateSecretsResponse {
            refused: refused.into_iter().take(REFUSED_MAX).collect(),
            requested: Some(requested),
            skipped: Some(skipped),
            time: view.now.to_proto(),
        };
        Ok((ids, response))
    };
    if request.dry_run {
        call.origin.set_plain_read();
    }
    let (ids, response) = service.search(&call, state, select).await?;

    if !request.dry_run {
        request_rotations(service, &repetition::with_response(call, &response), &ids).await?;
    }
    Ok(response)
}

/// Sends as many commands as the IDs need.
async fn request_rotations(
    service: &ManagementService,
    call: &Call,
    ids: &[String],
) -> Result<(), Status> {
    let longest = ids.iter().map(String::len).max().unwrap_or(0).max(1);
    let size = (COMMAND_BYTES / longest).clamp(1, limits::CLUSTERS_PER_COMMAND_MAX);
    for (number, clusters) in ids.chunks(size).enumerate() {
        let is_last = (number + 1) * size >= ids.len();
        // A retry with the same request ID counts as done, so only the last command may have it.
        let call = if is_last { call.clone() } else { call.without_request_id() };
        let command = RequestRotation { clusters: clusters.to_vec() };
        let sent = service.server.management.send(call, command).await;
        sent.map_err(|error| partial_failure(error.into(), number * size))?;
    }
    Ok(())
}

fn partial_failure(status: Status, requested: usize) -> Status {
    if requested == 0 {
        return status;
    }
    let text = format!(
        "the rotation was requested for the first {requested} clusters, in the order of their IDs; \
         the others failed with: {}",
        status.message()
    );
    partly_done(&status, text)
}
