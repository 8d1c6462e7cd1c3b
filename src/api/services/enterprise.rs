//! `enterprise_v2.API`: this server's own registration with its license server, usually itself.

use muster_actors::context::ServerContext;
use muster_actors::license::{RegisterServer, SendOwnHeartbeat};
use muster_base::license::redact;
use muster_log::{DeactivateEnterprise, LicenseState};
use muster_pachyderm::enterprise_v2::api_server::Api;
use muster_pachyderm::enterprise_v2::{
    ActivateRequest, ActivateResponse, DeactivateRequest, DeactivateResponse,
    GetActivationCodeRequest, GetActivationCodeResponse, GetStateRequest, GetStateResponse,
    HeartbeatRequest, HeartbeatResponse, PauseRequest, PauseResponse, PauseStatusRequest,
    PauseStatusResponse, TokenInfo, UnpauseRequest, UnpauseResponse,
};
use muster_replica::staleness::response_with_age;
use muster_replica::{CallError, StateRead};
use muster_state::State;
use tonic::{Request, Response, Status};

use super::own_addresses::OwnAddresses;
use crate::middleware::admission::RequestAdmission;

#[derive(Clone)]
pub(crate) struct EnterpriseService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
    pub(crate) own_addresses: OwnAddresses,
}

/// The state of this server's own license.
struct LicenseStatus {
    state: LicenseState,
    /// Present in every state but NONE, because clients read it without a check.
    info: Option<TokenInfo>,
    code: Result<String, CallError>,
}

impl EnterpriseService {
    fn license_status(&self, current: &State) -> LicenseStatus {
        let state = current.enterprise_state(self.server.now());
        let license = current.enterprise().license();
        let info = match state {
            LicenseState::None => None,
            // The cached license is deleted; the license service has the same one.
            LicenseState::HeartbeatFailed => {
                let known = current.licensing().record();
                Some(TokenInfo { expires: known.and_then(|license| license.expires) })
            }
            LicenseState::Active | LicenseState::Expired => {
                Some(TokenInfo { expires: license.and_then(|license| license.expires) })
            }
        };
        let code = license
            .map_or_else(|| Ok(String::new()), |it| self.server.replica.code_cipher().decrypt(it));
        LicenseStatus { state, info, code }
    }
}

impl Api for EnterpriseService {
    async fn activate(
        &self,
        request: Request<ActivateRequest>,
    ) -> Result<Response<ActivateResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        // Checked before a connection to an address from the request.
        self.admission.current_state(&call).await?;
        let ActivateRequest { license_server, id, secret } = request.into_inner();
        let own_id = self.server.reader.local().server().cluster_id.clone();
        let remote =
            self.own_addresses.find_remote(&license_server, &own_id, call.deadline).await?;
        self.server
            .license
            .send(call, RegisterServer { license_server, remote, id, secret })
            .await?;
        Ok(Response::new(ActivateResponse {}))
    }

    async fn get_state(
        &self,
        request: Request<GetStateRequest>,
    ) -> Result<Response<GetStateResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let status = self.license_status(&state);
        let response = GetStateResponse {
            state: status.state.into(),
            info: status.info,
            // The state is returned even if this replica cannot decrypt the code.
            activation_code: redact(&status.code.unwrap_or_default()).unwrap_or_default(),
        };
        Ok(response_with_age(response, age))
    }

    async fn get_activation_code(
        &self,
        request: Request<GetActivationCodeRequest>,
    ) -> Result<Response<GetActivationCodeResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        call.origin.set_secret_read("enterprise");
        // Linearizable: a stale state may still have a revoked token.
        let (state, _) = self.admission.current_state(&call).await?;
        let status = self.license_status(&state);
        Ok(Response::new(GetActivationCodeResponse {
            state: status.state.into(),
            info: status.info,
            activation_code: status.code?,
        }))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let state = self.server.license.send(call, SendOwnHeartbeat).await?;
        if state == LicenseState::HeartbeatFailed {
            // The call succeeds, as in Pachyderm.
            tracing::error!(
                "heartbeat rejected by the license server: invalid ID or secret; activate \
                 enterprise features again"
            );
        }
        Ok(Response::new(HeartbeatResponse {}))
    }

    async fn deactivate(
        &self,
        request: Request<DeactivateRequest>,
    ) -> Result<Response<DeactivateResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.server.license.send(call, DeactivateEnterprise {}).await?;
        Ok(Response::new(DeactivateResponse {}))
    }

    async fn pause(
        &self,
        request: Request<PauseRequest>,
    ) -> Result<Response<PauseResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.admission.requested_state(&call).await?;
        Err(Status::failed_precondition("this pachd instance is not in a pausable mode"))
    }

    async fn unpause(
        &self,
        request: Request<UnpauseRequest>,
    ) -> Result<Response<UnpauseResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.admission.requested_state(&call).await?;
        Err(Status::failed_precondition("this pachd instance is not in an unpausable mode"))
    }

    async fn pause_status(
        &self,
        request: Request<PauseStatusRequest>,
    ) -> Result<Response<PauseStatusResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let seen = self.admission.requested_state(&call).await?;
        Ok(response_with_age(PauseStatusResponse::default(), seen.age))
    }
}
