//! `enterprise_v2.API`: this server's own registration with its license server, usually itself.

use std::sync::Arc;

use muster_proto::enterprise_v2::api_server::Api;
use muster_proto::enterprise_v2::{
    ActivateRequest, ActivateResponse, DeactivateRequest, DeactivateResponse,
    GetActivationCodeRequest, GetActivationCodeResponse, GetStateRequest, GetStateResponse,
    HeartbeatRequest, HeartbeatResponse, PauseRequest, PauseResponse, PauseStatusRequest,
    PauseStatusResponse, TokenInfo, UnpauseRequest, UnpauseResponse,
};
use muster_proto::muster::log::v1::LicenseState;
use tonic::{Request, Response, Status};

use super::own_addresses::OwnAddresses;
use super::version::CompatVersion;
use crate::actors::{FleetCommands, LicenseServerLink};
use crate::api::middleware::admission::RequestAdmission;
use crate::api::staleness::response_with_age;
use crate::license::redact;
use crate::replica::{CallError, Reader, StateRead};
use crate::state::State;

#[derive(Clone)]
pub(crate) struct EnterpriseService {
    pub(crate) fleet: FleetCommands,
    pub(crate) license_server_link: LicenseServerLink,
    pub(crate) reader: Reader,
    pub(crate) admission: RequestAdmission,
    pub(crate) own_addresses: Arc<OwnAddresses>,
    pub(crate) version: CompatVersion,
}

/// The state of this server's own license.
struct LicenseStatus {
    state: LicenseState,
    /// Present in every state but NONE, because clients read it without a check.
    info: Option<TokenInfo>,
    code: Result<String, CallError>,
}

impl EnterpriseService {
    fn license_status(&self, view: &State) -> LicenseStatus {
        let state = view.enterprise_state(self.admission.now());
        let license = view.enterprise().license();
        let info = match state {
            LicenseState::None => None,
            // The cached license is deleted; the license service has the same one.
            LicenseState::HeartbeatFailed => {
                let known = view.licensing().record();
                Some(TokenInfo { expires: known.and_then(|license| license.expires) })
            }
            LicenseState::Active | LicenseState::Expired => {
                Some(TokenInfo { expires: license.and_then(|license| license.expires) })
            }
        };
        let code = license.map_or_else(|| Ok(String::new()), |it| self.fleet.decrypt_code(it));
        LicenseStatus { state, info, code }
    }
}

#[tonic::async_trait]
impl Api for EnterpriseService {
    async fn activate(
        &self,
        request: Request<ActivateRequest>,
    ) -> Result<Response<ActivateResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        // Checked before a connection to an address from the request.
        self.admission.current_state(&call).await?;
        let request = request.into_inner();
        let own_id = self.reader.local().server().cluster_id.clone();
        let pair = (request.id, request.secret);
        let server = request.license_server;
        if let Some(address) =
            self.own_addresses.find_remote(&server, &own_id, call.deadline).await?
        {
            self.license_server_link.register(call, address, server, pair).await?;
        } else {
            let version = self.version.to_string();
            self.fleet.activate_enterprise(call, server, pair, version).await?;
        }
        Ok(Response::new(ActivateResponse {}))
    }

    async fn get_state(
        &self,
        request: Request<GetStateRequest>,
    ) -> Result<Response<GetStateResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state: view, age } = self.admission.requested_state(&call).await?;
        let standing = self.license_status(&view);
        let response = GetStateResponse {
            state: standing.state.into(),
            info: standing.info,
            // The state is returned even if this replica cannot decrypt the code.
            activation_code: redact(&standing.code.unwrap_or_default()).unwrap_or_default(),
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
        let (view, _) = self.admission.current_state(&call).await?;
        let standing = self.license_status(&view);
        Ok(Response::new(GetActivationCodeResponse {
            state: standing.state.into(),
            info: standing.info,
            activation_code: standing.code?,
        }))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let state = self.license_server_link.send_heartbeat(call).await?;
        if state == LicenseState::HeartbeatFailed {
            // The call succeeds, as in Pachyderm (D-25).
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
        self.fleet.deactivate_enterprise(call).await?;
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
