//! The agent's gRPC services `enterprise_v2.API`, `admin_v2.API` and `versionpb_v2.API`. They
//! behave like a cluster without auth.

use std::sync::Arc;

use muster_base::license;
use muster_pachyderm::admin_v2::{ClusterInfo, InspectClusterRequest, api_server as admin};
use muster_pachyderm::enterprise_v2::{
    ActivateRequest, ActivateResponse, DeactivateRequest, DeactivateResponse,
    GetActivationCodeRequest, GetActivationCodeResponse, GetStateRequest, GetStateResponse,
    HeartbeatRequest, HeartbeatResponse, PauseRequest, PauseResponse, PauseStatusRequest,
    PauseStatusResponse, State, TokenInfo, UnpauseRequest, UnpauseResponse,
    api_server as enterprise,
};
use muster_pachyderm::versionpb_v2::{Version, api_server as version};
use tonic::{Request, Response, Status};

use super::enterprise_state::{EnterpriseState, HeartbeatOutcome, INTERACTIVE_DIAL_TIMEOUT};
use super::record::LicenseServerCredentials;

#[derive(Clone, Debug)]
pub(super) struct AgentService {
    pub(super) enterprise_state: Arc<EnterpriseState>,
    pub(super) version: Version,
    pub(super) deployment_id: String,
    pub(super) is_managing: bool,
}

impl AgentService {
    /// The registration of a managing agent is that of its credentials file.
    fn check_unmanaged(&self) -> Result<(), Status> {
        if self.is_managing {
            let text = "this agent manages a cluster: send the request to its pachd";
            return Err(Status::failed_precondition(text));
        }
        Ok(())
    }

    /// The state, the expiry and the activation code.
    fn state_and_code(&self) -> (State, Option<TokenInfo>, String) {
        let state = self.enterprise_state.state();
        let license = self.enterprise_state.record().license.clone();
        match state {
            State::None => (state, None, String::new()),
            // Clients require `info` in every state except `NONE`.
            State::HeartbeatFailed => (state, Some(TokenInfo::default()), String::new()),
            State::Active | State::Expired => {
                let expires = license.as_ref().map(super::record::AgentLicense::expires);
                let code = license.map(|license| license.activation_code).unwrap_or_default();
                (state, Some(TokenInfo { expires }), code)
            }
        }
    }
}

impl enterprise::Api for AgentService {
    async fn activate(
        &self,
        request: Request<ActivateRequest>,
    ) -> Result<Response<ActivateResponse>, Status> {
        self.check_unmanaged()?;
        let ActivateRequest { license_server, id, secret } = request.into_inner();
        self.enterprise_state
            .activate(LicenseServerCredentials { license_server, id, secret })
            .await?;
        Ok(Response::new(ActivateResponse {}))
    }

    async fn get_state(
        &self,
        _: Request<GetStateRequest>,
    ) -> Result<Response<GetStateResponse>, Status> {
        let (state, info, code) = self.state_and_code();
        let activation_code = license::redact(&code).unwrap_or_default();
        Ok(Response::new(GetStateResponse { state: state.into(), info, activation_code }))
    }

    async fn get_activation_code(
        &self,
        _: Request<GetActivationCodeRequest>,
    ) -> Result<Response<GetActivationCodeResponse>, Status> {
        self.check_unmanaged()?;
        let (state, info, activation_code) = self.state_and_code();
        let response = GetActivationCodeResponse { state: state.into(), info, activation_code };
        Ok(Response::new(response))
    }

    async fn heartbeat(
        &self,
        _: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        match self.enterprise_state.send_heartbeat(INTERACTIVE_DIAL_TIMEOUT).await? {
            // A rejected heartbeat changes the state; the call itself succeeds.
            HeartbeatOutcome::Accepted(_) | HeartbeatOutcome::Rejected => {
                Ok(Response::new(HeartbeatResponse {}))
            }
            HeartbeatOutcome::NotActivated => {
                Err(Status::unimplemented("cluster does not have enterprise features enabled"))
            }
            HeartbeatOutcome::Failed(status) => Err(status),
        }
    }

    async fn deactivate(
        &self,
        _: Request<DeactivateRequest>,
    ) -> Result<Response<DeactivateResponse>, Status> {
        self.check_unmanaged()?;
        self.enterprise_state.deactivate().await?;
        Ok(Response::new(DeactivateResponse {}))
    }

    async fn pause(&self, _: Request<PauseRequest>) -> Result<Response<PauseResponse>, Status> {
        Err(Status::failed_precondition("this pachd instance is not in a pausable mode"))
    }

    async fn unpause(
        &self,
        _: Request<UnpauseRequest>,
    ) -> Result<Response<UnpauseResponse>, Status> {
        Err(Status::failed_precondition("this pachd instance is not in an unpausable mode"))
    }

    async fn pause_status(
        &self,
        _: Request<PauseStatusRequest>,
    ) -> Result<Response<PauseStatusResponse>, Status> {
        Ok(Response::new(PauseStatusResponse::default()))
    }
}

impl admin::Api for AgentService {
    async fn inspect_cluster(
        &self,
        _: Request<InspectClusterRequest>,
    ) -> Result<Response<ClusterInfo>, Status> {
        Ok(Response::new(ClusterInfo {
            id: self.enterprise_state.record().cluster_id.clone(),
            deployment_id: self.deployment_id.clone(),
            warnings_ok: true,
            ..ClusterInfo::default()
        }))
    }
}

impl version::Api for AgentService {
    async fn get_version(&self, _: Request<()>) -> Result<Response<Version>, Status> {
        Ok(Response::new(self.version.clone()))
    }
}
