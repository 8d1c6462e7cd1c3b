//! `identity_v2.API`: configuration of the identity provider. This file maps the RPCs to their
//! handlers.

mod check;
mod client_settings;
mod clients;
pub(crate) mod connectors;
mod issuer_probe;
mod logins;
mod sessions;
mod settings;

use muster_actors::context::ServerContext;
use muster_base::secrets::data_key::{DataKey, EncryptionError, SecretEncryptionError};
use muster_identity::validation::ValidationError;
use muster_log::DeleteIdentity;
use muster_pachyderm::identity_v2::api_server::Api;
use muster_pachyderm::identity_v2::{
    CreateIdpConnectorRequest, CreateIdpConnectorResponse, CreateOidcClientRequest,
    CreateOidcClientResponse, DeleteAllRequest, DeleteAllResponse, DeleteIdpConnectorRequest,
    DeleteIdpConnectorResponse, DeleteOidcClientRequest, DeleteOidcClientResponse,
    GetIdentityServerConfigRequest, GetIdentityServerConfigResponse, GetIdpConnectorRequest,
    GetIdpConnectorResponse, GetOidcClientRequest, GetOidcClientResponse, ListIdpConnectorsRequest,
    ListIdpConnectorsResponse, ListOidcClientsRequest, ListOidcClientsResponse,
    SetIdentityServerConfigRequest, SetIdentityServerConfigResponse, UpdateIdpConnectorRequest,
    UpdateIdpConnectorResponse, UpdateOidcClientRequest, UpdateOidcClientResponse,
};
use muster_replica::Call;
use tonic::{Request, Response, Status};

use crate::middleware::admission::RequestAdmission;

/// Pachyderm's text for an unknown connector or client, which clients match.
const ID_NOT_FOUND: &str = "ID does not exist";

#[derive(Clone)]
pub(crate) struct IdentityService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
}

type RpcResult<T> = Result<Response<T>, Status>;

/// The warnings are also logged, as pachctl does not print them.
fn with_warnings<T>(message: T, warnings: impl IntoIterator<Item = String>) -> Response<T> {
    let logged = warnings.into_iter().inspect(|it| tracing::warn!("identity provider: {it}"));
    crate::warnings::with_warnings(message, logged)
}

impl IdentityService {
    /// The key that decrypts secrets.
    fn decryption_key(&self) -> Result<&DataKey, Status> {
        self.server.data_key().ok_or_else(|| undecryptable(SecretEncryptionError::NoKeyToDecrypt))
    }

    async fn delete_everything(
        &self,
        call: Call,
        _request: Request<DeleteAllRequest>,
    ) -> RpcResult<DeleteAllResponse> {
        let clients = self.server.reader.with_local(|state| state.identity().clients().len());
        self.server.identity.send(call, DeleteIdentity {}).await?;
        let warning = (clients > 0).then(|| {
            format!("all connectors and OIDC clients ({clients}) were deleted: their logins fail")
        });
        Ok(with_warnings(DeleteAllResponse {}, warning))
    }
}

/// This replica cannot decrypt a secret; another replica may be able to.
fn undecryptable(error: SecretEncryptionError) -> Status {
    Status::unavailable(error.to_string())
}

fn decryption_error(error: EncryptionError) -> Status {
    undecryptable(SecretEncryptionError::NotDecrypted(error))
}

fn setup_error(error: &ValidationError) -> Status {
    match error {
        ValidationError::Secret(_) => Status::failed_precondition(error.to_string()),
        ValidationError::InvalidIssuer
        | ValidationError::Unsafe(_)
        | ValidationError::InvalidDuration(_)
        | ValidationError::MissingField(_)
        | ValidationError::Connector(_) => Status::invalid_argument(error.to_string()),
    }
}

methods! {
    impl Api, for IdentityService;

    |service, request, handler| {
        let (_permit, call) = service.admission.admit(&request)?;
        handler(service, call, request).await.map(super::into_response)
    }
    set_identity_server_config(SetIdentityServerConfigRequest) -> SetIdentityServerConfigResponse:
        Self::configure;
    get_identity_server_config(GetIdentityServerConfigRequest) -> GetIdentityServerConfigResponse:
        Self::configuration;
    create_idp_connector(CreateIdpConnectorRequest) -> CreateIdpConnectorResponse:
        Self::create_connector;
    update_idp_connector(UpdateIdpConnectorRequest) -> UpdateIdpConnectorResponse:
        Self::update_connector;
    list_idp_connectors(ListIdpConnectorsRequest) -> ListIdpConnectorsResponse:
        Self::list_connectors;
    get_idp_connector(GetIdpConnectorRequest) -> GetIdpConnectorResponse: Self::connector;
    delete_idp_connector(DeleteIdpConnectorRequest) -> DeleteIdpConnectorResponse:
        Self::delete_connector;
    create_oidc_client(CreateOidcClientRequest) -> CreateOidcClientResponse: Self::create_client;
    update_oidc_client(UpdateOidcClientRequest) -> UpdateOidcClientResponse: Self::update_client;
    get_oidc_client(GetOidcClientRequest) -> GetOidcClientResponse: Self::client;
    list_oidc_clients(ListOidcClientsRequest) -> ListOidcClientsResponse: Self::list_clients;
    delete_oidc_client(DeleteOidcClientRequest) -> DeleteOidcClientResponse: Self::delete_client;
    delete_all(DeleteAllRequest) -> DeleteAllResponse: Self::delete_everything;
}
