//! `muster.v1.Provider`: operator requests about the identity provider.

use muster_proto::muster::v1::{
    CheckConnectorRequest, CheckConnectorResponse, RotateSigningKeyRequest,
    RotateSigningKeyResponse, provider_server,
};
use tonic::{Request, Response, Status};

use super::identity::IdentityService;
use crate::actors::identity::ReplaceSigningKeys;
use crate::api::middleware::admission::RequestAdmission;
use crate::context::ServerContext;

#[derive(Clone)]
pub(crate) struct ProviderService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
    pub(crate) identity: IdentityService,
}

#[tonic::async_trait]
impl provider_server::Provider for ProviderService {
    async fn check_connector(
        &self,
        request: Request<CheckConnectorRequest>,
    ) -> Result<Response<CheckConnectorResponse>, Status> {
        // A check may wait for a timeout, so it must not take one of the operators' few permits.
        let (_permit, call) = self.identity.admission.admit(&request)?;
        self.identity.check_connector(call, request.into_inner()).await
    }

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
