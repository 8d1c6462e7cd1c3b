//! Joins an existing group with an empty data folder.

use std::time::Duration;

use muster_base::net::dial;
use muster_base::net::dial::TrustedCertificates;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_cluster::bootstrap::{self, BootstrappedReplica};
use muster_cluster::folder::{DataFolder, Lineage};
use muster_cluster::members::JoinInfo;
use muster_cluster::types::GroupId;
use muster_config::{Config, JoinOptions};
use muster_proto::v1::membership_client::MembershipClient;
use muster_proto::v1::{JoinRequest, JoinResponse};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{ServeError, startup};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Sends join requests until one is accepted or rejected, and initializes the data folder. Fails if
/// a retry would not help.
pub(super) async fn join(
    config: &Config,
    join: &JoinOptions,
    folder: &mut DataFolder,
) -> Result<BootstrappedReplica, ServeError> {
    let roots = trusted_certificates(join)?;
    let request = join_request(config, join.token.expose());
    let mut logged_reason = String::new();

    loop {
        let waiting = |_: &str| {};
        let response = match dial::connect(&join.address, &roots, ATTEMPT_TIMEOUT, waiting).await {
            Ok(channel) => send_join_request(channel, &request).await,
            Err(error) => Err(Status::unavailable(error.to_string())),
        };

        match response {
            Ok(response) => return initialize_folder(folder, &response),
            Err(error) if is_retryable(&error) => {
                if logged_reason != error.message() {
                    error.message().clone_into(&mut logged_reason);
                    tracing::warn!(
                        address = %join.address,
                        reason = logged_reason,
                        "join request not accepted yet, retrying"
                    );
                }
            }
            Err(error) => return Err(ServeError::JoinRejected(error.message().to_owned())),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

pub(super) fn trusted_certificates(join: &JoinOptions) -> Result<TrustedCertificates, ServeError> {
    Ok(match &join.ca {
        None => TrustedCertificates::System,
        Some(path) => TrustedCertificates::Pem(startup::read_ca_certificates("join-ca", path)?),
    })
}

pub(super) fn initialize_folder(
    folder: &mut DataFolder,
    response: &JoinResponse,
) -> Result<BootstrappedReplica, ServeError> {
    let (admission, lineage) = parse_response(response)
        .ok_or_else(|| ServeError::JoinRejected("invalid response".to_owned()))?;
    Ok(bootstrap::join(folder, &admission, lineage, SystemClock.now())?)
}

fn parse_response(response: &JoinResponse) -> Option<(JoinInfo, Lineage)> {
    let group = |id: &Vec<u8>| Some(GroupId(u128::from_be_bytes(id.as_slice().try_into().ok()?)));
    let before = response.groups_before.iter().map(group).collect::<Option<_>>()?;
    let admission = JoinInfo::decode(&response.admission).ok()?;
    Some((admission, Lineage { epoch: response.epoch, replaced_groups: before }))
}

/// Whether a retry may succeed.
fn is_retryable(error: &Status) -> bool {
    !matches!(
        error.code(),
        Code::PermissionDenied
            | Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::Unimplemented
            | Code::ResourceExhausted
            | Code::NotFound
    )
}

pub(super) fn join_request(config: &Config, token: &str) -> JoinRequest {
    JoinRequest {
        token: token.to_owned(),
        nonce: String::new(),
        name: config.name.clone(),
        peer_address: startup::peer_address(config),
        zone: config.placement.zone.clone(),
    }
}

pub(super) async fn send_join_request(
    channel: Channel,
    request: &JoinRequest,
) -> Result<JoinResponse, Status> {
    let mut request = tonic::Request::new(request.clone());
    request.set_timeout(ATTEMPT_TIMEOUT);
    Ok(MembershipClient::new(channel).join(request).await?.into_inner())
}
