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
use super::record::{AgentLicense, LicenseServerCredentials};

#[derive(Clone, Debug)]
pub(super) struct AgentService {
    pub(super) enterprise_state: Arc<EnterpriseState>,
    pub(super) version: Version,
    pub(super) deployment_id: String,
    /// Whether the agent has the credentials of an enrollment, and so manages a pachd.
    pub(super) is_managing: bool,
}

/// The license as clients see it.
struct LicenseView {
    state: State,
    /// The expiry. Clients require this field in every state except `NONE`.
    info: Option<TokenInfo>,
    activation_code: String,
}

impl AgentService {
    /// A managing agent takes its registration from its credentials file. So it rejects the
    /// requests that change the registration, and also the request for the activation code.
    fn reject_if_managing(&self) -> Result<(), Status> {
        if self.is_managing {
            let text = "this agent manages a cluster: send the request to its pachd";
            return Err(Status::failed_precondition(text));
        }
        Ok(())
    }

    fn license_view(&self) -> LicenseView {
        let state = self.enterprise_state.state();
        let license = self.enterprise_state.record().license.clone();

        match state {
            State::None => LicenseView { state, info: None, activation_code: String::new() },
            State::HeartbeatFailed => LicenseView {
                state,
                info: Some(TokenInfo::default()),
                activation_code: String::new(),
            },
            State::Active | State::Expired => {
                let expires = license.as_ref().map(AgentLicense::expires);
                let activation_code = license.map_or_default(|license| license.activation_code);
                LicenseView { state, info: Some(TokenInfo { expires }), activation_code }
            }
        }
    }
}

impl enterprise::Api for AgentService {
    async fn activate(
        &self,
        request: Request<ActivateRequest>,
    ) -> Result<Response<ActivateResponse>, Status> {
        self.reject_if_managing()?;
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
        let LicenseView { state, info, activation_code } = self.license_view();
        let activation_code = license::redact(&activation_code).unwrap_or_default();
        Ok(Response::new(GetStateResponse { state: state.into(), info, activation_code }))
    }

    async fn get_activation_code(
        &self,
        _: Request<GetActivationCodeRequest>,
    ) -> Result<Response<GetActivationCodeResponse>, Status> {
        self.reject_if_managing()?;
        let LicenseView { state, info, activation_code } = self.license_view();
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
        self.reject_if_managing()?;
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
            // Without this flag, clients report that the server is too old.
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
