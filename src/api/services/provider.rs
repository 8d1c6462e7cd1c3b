//! `muster.v1.Provider`: operator requests about the identity provider.

use muster_actors::context::ServerContext;
use muster_actors::identity::ReplaceSigningKeys;
use muster_proto::v1;
use muster_proto::v1::{RotateSigningKeyRequest, RotateSigningKeyResponse, provider_server};
use tonic::{Request, Response, Status};

use super::identity::IdentityService;
use crate::middleware::admission::RequestAdmission;

#[derive(Clone)]
pub(crate) struct ProviderService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
    pub(crate) identity: IdentityService,
}

/// Implements the RPCs that a method of [`IdentityService`] handles. They take its permits: a check
/// may wait for a timeout, and the operators have few.
macro_rules! methods {
    ($($method:ident($request:ident) -> $response:ident: $handler:ident;)*) => {
        impl provider_server::Provider for ProviderService {
            $(async fn $method(&self, request: Request<v1::$request>) -> Result<Response<v1::$response>, Status> {
                let (_permit, call) = self.identity.admission.admit(&request)?;
                self.identity.$handler(call, request.into_inner()).await
            })*

            async fn rotate_signing_key(
                &self,
                request: Request<RotateSigningKeyRequest>,
            ) -> Result<Response<RotateSigningKeyResponse>, Status> {
                let (_permit, call) = self.admission.admit(&request)?;
                // Checked first, because generating a key is expensive.
                self.admission.current_state(&call).await?;
                let kid = self.server.identity.send(call, ReplaceSigningKeys).await?;
                Ok(Response::new(RotateSigningKeyResponse { kid }))
            }
        }
    };
}

methods! {
    check_connector(CheckConnectorRequest) -> CheckConnectorResponse: check_connector;
    list_connector_states(ListConnectorStatesRequest) -> ListConnectorStatesResponse:
        list_connector_states;
    create_client(CreateClientRequest) -> CreateClientResponse: create_client_with_settings;
    get_client_settings(GetClientSettingsRequest) -> GetClientSettingsResponse: client_settings;
    configure_client(ConfigureClientRequest) -> ConfigureClientResponse: configure_client;
    rotate_client_secret(RotateClientSecretRequest) -> RotateClientSecretResponse:
        rotate_client_secret;
    unlock_password(UnlockPasswordRequest) -> UnlockPasswordResponse: unlock_password;
    list_sessions(ListSessionsRequest) -> ListSessionsResponse: list_sessions;
    revoke_sessions(RevokeSessionsRequest) -> RevokeSessionsResponse: revoke_sessions;
}
