//! What Muster adds to OIDC clients: settings, and two valid secrets while one is replaced.

use muster_identity::{client_settings, secrets};
use muster_log as log;
use muster_proto::v1::{
    ConfigureClientRequest, ConfigureClientResponse, CreateClientRequest, CreateClientResponse,
    GetClientSettingsRequest, GetClientSettingsResponse, RotateClientSecretRequest,
    RotateClientSecretResponse,
};
use muster_replica::Call;
use muster_replica::status::require_expanded;
use muster_replica::status::required;
use muster_state::State;
use muster_state::identity::clients::is_public;
use tonic::{Response, Status};

use super::{ID_NOT_FOUND, IdentityService, RpcResult, setup_error, with_warnings};

const KEEP_SECONDS_MAX: u64 = 90 * 24 * 60 * 60;

fn find<'s>(state: &'s State, id: &str) -> Result<&'s log::OidcClient, Status> {
    state.identity().clients().get(id).ok_or_else(|| Status::not_found(ID_NOT_FOUND))
}

impl IdentityService {
    pub(crate) async fn create_client_with_settings(
        &self,
        call: Call,
        request: CreateClientRequest,
    ) -> RpcResult<CreateClientResponse> {
        self.admission.current_state(&call).await?;
        let client = request.client.ok_or_else(|| required("CreateClientRequest", "Client"))?;
        let given = request.settings.unwrap_or_default();
        let has_secret = !client.secret.is_empty();
        let warning = (given.public && has_secret)
            .then(|| format!("client {} is not public, because it has a secret", client.id));
        let settings = client_settings::of_new_client(given, has_secret);
        let settings = settings.map_err(Status::invalid_argument)?;
        let client = self.store_new_client(call, client, None, settings).await?;
        Ok(with_warnings(CreateClientResponse { client: Some(client) }, warning))
    }

    pub(crate) async fn client_settings(
        &self,
        call: Call,
        request: GetClientSettingsRequest,
    ) -> RpcResult<GetClientSettingsResponse> {
        let (state, _) = self.admission.current_state(&call).await?;
        let client = find(&state, &request.id)?;
        let until = client.previous_secret_until();
        let is_previous_valid = self.server.now() <= until;
        Ok(Response::new(GetClientSettingsResponse {
            settings: Some(client_settings::of_client(client)),
            previous_secret_expires_at: if is_previous_valid { until.to_proto() } else { None },
        }))
    }

    pub(crate) async fn configure_client(
        &self,
        call: Call,
        request: ConfigureClientRequest,
    ) -> RpcResult<ConfigureClientResponse> {
        let (state, _) = self.admission.current_state(&call).await?;
        let stored = client_settings::of_client(find(&state, &request.id)?);

        let mut next = stored.clone();
        let given = request.settings.unwrap_or_default();
        for field in &request.fields {
            match field.as_str() {
                "public" => next.public = given.public,
                "device_flow" => next.device_flow = given.device_flow,
                "client_credentials" => next.client_credentials = given.client_credentials,
                "post_logout_redirect_uris" => {
                    next.post_logout_redirect_uris.clone_from(&given.post_logout_redirect_uris);
                }
                "backchannel_logout_uri" => {
                    next.backchannel_logout_uri.clone_from(&given.backchannel_logout_uri);
                }
                _ => {
                    return Err(Status::invalid_argument(
                        "the request's list \"fields\" contains an unknown setting name",
                    ));
                }
            }
        }

        if next != stored {
            let settings = Some(client_settings::check(next).map_err(Status::invalid_argument)?);
            let change = log::UpdateClient { id: request.id, settings, ..Default::default() };
            self.server.identity.send(call, change).await?;
        }
        Ok(Response::new(ConfigureClientResponse {}))
    }

    pub(crate) async fn rotate_client_secret(
        &self,
        call: Call,
        request: RotateClientSecretRequest,
    ) -> RpcResult<RotateClientSecretResponse> {
        let RotateClientSecretRequest { id, secret, keep_seconds } = request;
        let (state, _) = self.admission.current_state(&call).await?;
        require_expanded("the client secret", &secret)?;
        let client = find(&state, &id)?;
        if keep_seconds > KEEP_SECONDS_MAX {
            return Err(Status::invalid_argument(
                "the previous secret can be kept for at most 90d",
            ));
        }
        if is_public(client) {
            return Err(Status::failed_precondition("a public client has no secret"));
        }

        let mut change =
            log::UpdateClient { previous_secret_seconds: Some(keep_seconds), ..Default::default() };
        if !secret.is_empty() {
            let sealed = secrets::encrypt_client_secret(&id, &secret, self.server.data_key());
            change.secret_sealed = sealed.map_err(|error| setup_error(&error.into()))?;
            // A repeated command would drop the secret that the application still has.
            let is_pending = self.server.now() <= client.previous_secret_until();
            if is_pending && keep_seconds > 0 && change.secret_sealed != client.secret_sealed {
                return Err(Status::failed_precondition(
                    "the client already has two valid secrets: get-client prints the new one, and \
                     --finish revokes the previous one",
                ));
            }
        }

        self.server.identity.send(call, log::UpdateClient { id: id.clone(), ..change }).await?;
        self.warn_if_own_client(&id, "changed");
        let is_own_client = state.auth().configuration().is_some_and(|it| it.client_id == id);
        let warning = (is_own_client && !secret.is_empty()).then(|| {
            "logins to this server use this client: put the new secret into the login \
             configuration with muster auth set-config"
                .to_owned()
        });
        Ok(with_warnings(RotateClientSecretResponse {}, warning))
    }
}
