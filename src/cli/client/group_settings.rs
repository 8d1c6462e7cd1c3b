//! Changes of the group's settings. Replicas of earlier releases lack the RPC of each change, and
//! accept it as a field of `Membership/Configure`.

use muster_proto::v1::{
    AcceptClockRequest, ConfigureMembershipRequest, LeaderPreference, RaftTimeouts,
    ReencryptSecretsRequest, ReencryptedSecrets, SetLeaderPreferenceRequest, SetTimeoutsRequest,
};
use prost_types::Timestamp;
use tonic::{Code, Status};

use super::connect::Server;

pub(crate) async fn set_timeouts(server: &Server, timeouts: RaftTimeouts) -> Result<(), Status> {
    let timeouts = Some(timeouts);
    let response =
        server.call(server.membership().set_timeouts(SetTimeoutsRequest { timeouts })).await;
    let request = ConfigureMembershipRequest { timeouts, ..ConfigureMembershipRequest::default() };
    or_configure(server, response.map(|_| None), request).await.map(drop)
}

pub(crate) async fn set_leader_preference(
    server: &Server,
    preference: &LeaderPreference,
) -> Result<(), Status> {
    let request = SetLeaderPreferenceRequest { preference: Some(preference.clone()) };
    let response = server.call(server.membership().set_leader_preference(request)).await;
    let request = ConfigureMembershipRequest {
        leader_preference: Some(preference.clone()),
        ..ConfigureMembershipRequest::default()
    };
    or_configure(server, response.map(|_| None), request).await.map(drop)
}

pub(crate) async fn accept_clock(server: &Server, until: Timestamp) -> Result<(), Status> {
    let until = Some(until);
    let response =
        server.call(server.membership().accept_clock(AcceptClockRequest { until })).await;
    let request =
        ConfigureMembershipRequest { accept_clock: until, ..ConfigureMembershipRequest::default() };
    or_configure(server, response.map(|_| None), request).await.map(drop)
}

/// `None` if the replica cannot re-encrypt at all.
pub(crate) async fn reencrypt_secrets(
    server: &Server,
) -> Result<Option<ReencryptedSecrets>, Status> {
    let response =
        server.call(server.membership().reencrypt_secrets(ReencryptSecretsRequest {})).await;
    let request = ConfigureMembershipRequest {
        reencrypt_secrets: true,
        ..ConfigureMembershipRequest::default()
    };
    or_configure(server, response.map(Some), request).await
}

async fn or_configure(
    server: &Server,
    response: Result<Option<ReencryptedSecrets>, Status>,
    request: ConfigureMembershipRequest,
) -> Result<Option<ReencryptedSecrets>, Status> {
    match response {
        Err(status) if status.code() == Code::Unimplemented => {
            Ok(server.call(server.membership().configure(request)).await?.secrets)
        }
        response => response,
    }
}
