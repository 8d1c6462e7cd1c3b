//! The announcement of the next CA, and which clusters are ready for it.

use muster_base::net::server_certificate::ServerVerifier;
use muster_log::{AnnounceCa, ConditionKind};
use muster_proto::v1::{
    AnnounceCaRequest, AnnounceCaResponse, ClusterCa, DescribeCaRequest, DescribeCaResponse,
};
use muster_replica::Call;
use muster_state::State;
use muster_state::management::conditions::ConditionOutcome;
use muster_text::pem;
use tonic::Status;

use super::{ManagementService, View};

/// Of the clusters that are ready, and of the others.
const LISTED_MAX: u64 = 1000;

pub(super) async fn announce(
    service: &ManagementService,
    call: Call,
    state: State,
    request: AnnounceCaRequest,
) -> Result<AnnounceCaResponse, Status> {
    if request.finish && (request.public || !request.certificates.is_empty()) {
        return Err(Status::invalid_argument(
            "finish cannot be combined with certificates or public",
        ));
    }

    let is_cancellation = !request.finish && !request.public && request.certificates.is_empty();
    if is_cancellation && state.management().announced_ca().is_some_and(|ca| ca.finished) {
        return Err(Status::failed_precondition(
            "nothing was undone: the change is finished, so agents trust only the new CA. To go back, \
             run `muster cluster ca announce` with the previous CA, wait until all clusters are ready, \
             install the previous certificate, and run `muster cluster ca finish`",
        ));
    }

    let certificates = only_certificates(&request.certificates)
        .map_err(|reason| Status::invalid_argument(format!("invalid certificates: {reason}")))?;
    let command = AnnounceCa { certificates, is_public: request.public, finishes: request.finish };
    service.server.management.send(call, command).await?;
    Ok(AnnounceCaResponse {})
}

/// A file may also contain the CA's key, which must reach neither the log nor the agents.
fn only_certificates(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let certificates = pem::certificates_as_pem(text).map_err(|error| error.to_string())?;
    ServerVerifier::from_pem(&certificates)?;
    Ok(certificates)
}

#[expect(
    clippy::unnecessary_wraps,
    clippy::trivially_copy_pass_by_ref,
    reason = "all reads of the service have one signature"
)]
pub(super) fn describe(
    view: &View<'_>,
    &DescribeCaRequest {}: &DescribeCaRequest,
) -> Result<DescribeCaResponse, Status> {
    let Some(announced) = view.state.management().announced_ca() else {
        return Ok(DescribeCaResponse::default());
    };

    let mut response = DescribeCaResponse::default();
    for (id, _) in view.members() {
        let managed = view.report(id).is_some();
        let obstacle = obstacle(view, id, announced.revision);
        let position = if obstacle.is_none() {
            response.ready += 1;
            response.ready
        } else {
            response.unready += u64::from(managed);
            response.unmanaged += u64::from(!managed);
            response.unready + response.unmanaged
        };
        if position <= LISTED_MAX {
            let obstacle = obstacle.unwrap_or_default();
            response.clusters.push(ClusterCa { id: id.to_owned(), managed, obstacle });
        }
    }
    Ok(DescribeCaResponse { announced: Some(announced), ..response })
}

fn obstacle(view: &View<'_>, id: &str, revision: u64) -> Option<String> {
    let Some(report) = view.report(id) else { return Some("it has no agent".to_owned()) };

    // pachd shows whether it trusts the new CA only once Muster uses that, by a failing login.
    for condition in view.state.agents().conditions(id, view.now)?.all {
        if let ConditionOutcome::Failed(detail) = condition.outcome
            && [ConditionKind::Agent, ConditionKind::Pachd, ConditionKind::Client]
                .contains(&condition.kind)
        {
            return Some(detail);
        }
    }

    let observation = report.observation.clone().unwrap_or_default();
    match observation.ca_revision {
        None => Some("its agent is too old to support CA announcements".to_owned()),
        Some(followed) if followed == revision => None,
        Some(_) if observation.ca_problem.is_empty() => {
            Some("its agent has not confirmed yet".to_owned())
        }
        Some(_) => Some(observation.ca_problem),
    }
}
