//! `muster.v1.Provider`: operator requests about the identity provider.

use muster_actors::context::ServerContext;
use muster_actors::identity::ReplaceSigningKeys;
use muster_proto::v1;
use muster_proto::v1::{RotateSigningKeyRequest, RotateSigningKeyResponse, provider_server};
use muster_replica::Call;
use tonic::{Response, Status};

use super::identity::IdentityService;
use crate::middleware::admission::RequestAdmission;

#[derive(Clone)]
pub(crate) struct ProviderService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
    pub(crate) identity: IdentityService,
}

methods! {
    impl provider_server::Provider, for ProviderService;

    // These take the permits of the identity service: a check may wait for a timeout, and the operators
    // have few.
    |service, request, handler| {
        let (_permit, call) = service.identity.admission.admit(&request)?;
        Box::pin(handler(&service.identity, call, request.into_inner())).await
    }
    check_connector(v1::CheckConnectorRequest) -> v1::CheckConnectorResponse:
        IdentityService::check_connector;
    list_connector_states(v1::ListConnectorStatesRequest) -> v1::ListConnectorStatesResponse:
        IdentityService::list_connector_states;
    create_client(v1::CreateClientRequest) -> v1::CreateClientResponse:
        IdentityService::create_client_with_settings;
    get_client_settings(v1::GetClientSettingsRequest) -> v1::GetClientSettingsResponse:
        IdentityService::client_settings;
    configure_client(v1::ConfigureClientRequest) -> v1::ConfigureClientResponse:
        IdentityService::configure_client;
    rotate_client_secret(v1::RotateClientSecretRequest) -> v1::RotateClientSecretResponse:
        IdentityService::rotate_client_secret;
    unlock_password(v1::UnlockPasswordRequest) -> v1::UnlockPasswordResponse:
        IdentityService::unlock_password;
    count_connector_users(v1::CountConnectorUsersRequest) -> v1::CountConnectorUsersResponse:
        IdentityService::count_connector_users;
    list_sessions(v1::ListSessionsRequest) -> v1::ListSessionsResponse:
        IdentityService::list_sessions;
    revoke_sessions(v1::RevokeSessionsRequest) -> v1::RevokeSessionsResponse:
        IdentityService::revoke_sessions;
    reset_totp(v1::ResetTotpRequest) -> v1::RevokeSessionsResponse:
        IdentityService::reset_totp;

    |service, request, handler| {
        let (_permit, call) = service.admission.admit(&request)?;
        handler(service, call).await
    }
    rotate_signing_key(RotateSigningKeyRequest) -> RotateSigningKeyResponse: Self::replace_keys;
}

impl ProviderService {
    async fn replace_keys(&self, call: Call) -> Result<Response<RotateSigningKeyResponse>, Status> {
        // Checked first, because generating a key is expensive.
        self.admission.current_state(&call).await?;
        let kid = self.server.identity.send(call, ReplaceSigningKeys).await?;
        Ok(Response::new(RotateSigningKeyResponse { kid }))
    }
}
