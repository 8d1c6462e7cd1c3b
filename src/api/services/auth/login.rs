//! Login through an OIDC provider.

use muster_base::net::rate_limits::display_network;
use muster_log::RejectionKind;
use muster_login::relying_party::{LoginFlow, LoginFlowError};
use muster_pachyderm::auth_v2::{
    AuthenticateRequest, AuthenticateResponse, GetOidcLoginRequest, GetOidcLoginResponse,
};
use muster_replica::{Call, CallError};
use muster_state::rejection;
use tonic::{Request, Status};

use super::{AuthService, with_context};

impl AuthService {
    pub(super) async fn start_login(
        &self,
        call: Call,
        _: Request<GetOidcLoginRequest>,
    ) -> Result<GetOidcLoginResponse, Status> {
        let client = call.origin.client();
        let address = client.map_or_default(display_network);
        let login = LoginFlow(self.server).start_login(address, call.deadline).await;
        let login = login.map_err(|error| {
            let is_configured = !matches!(error, LoginFlowError::NotConfigured);
            let status = error.into();
            if is_configured {
                with_context("could not create OIDC login session", &status)
            } else {
                status
            }
        })?;
        Ok(GetOidcLoginResponse { login_url: login.url, state: login.state })
    }

    pub(super) async fn sign_in(
        &self,
        call: Call,
        request: Request<AuthenticateRequest>,
    ) -> Result<AuthenticateResponse, Status> {
        let deadline = call.deadline.min(self.short_deadline());
        let state = self.server.reader.read_linearizable(deadline).await?;
        if !state.auth().is_on() {
            let off = rejection::new(RejectionKind::AuthNotActivated);
            return Err(CallError::Rejected(off).into());
        }

        let client = call.origin.client();
        let request = request.into_inner();
        let token = if !request.oidc_state.is_empty() {
            let site = client.and_then(|client| self.server.limits.address_key(client));
            let _share = site.map(|site| self.login_address_limits.acquire(site)).transpose()?;
            LoginFlow(self.server)
                .issue_token_for_login(&request.oidc_state, &call.origin, call.deadline)
                .await
        } else if !request.id_token.is_empty() {
            LoginFlow(self.server)
                .issue_token_for_id_token(&request.id_token, &call.origin, deadline)
                .await
        } else {
            return Err(Status::invalid_argument(
                "unrecognized authentication mechanism (old pachd?)",
            ));
        };
        Ok(AuthenticateResponse { pach_token: token? })
    }
}
