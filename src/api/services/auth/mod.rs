//! `auth_v2.API`: tokens, roles and groups. This file maps the RPCs to their handlers.

mod authorize;
mod bindings;
mod configuration;
mod groups;
mod login;
mod pagination;
mod tokens;

use muster_actors::context::ServerContext;
use muster_pachyderm::auth_v2::api_server::Api;
use muster_pachyderm::auth_v2::{
    ActivateRequest, ActivateResponse, AuthenticateRequest, AuthenticateResponse, AuthorizeRequest,
    AuthorizeResponse, DeactivateRequest, DeactivateResponse, DeleteExpiredAuthTokensRequest,
    DeleteExpiredAuthTokensResponse, ExtractAuthTokensRequest, ExtractAuthTokensResponse,
    GetConfigurationRequest, GetConfigurationResponse, GetGroupsForPrincipalRequest,
    GetGroupsRequest, GetGroupsResponse, GetOidcLoginRequest, GetOidcLoginResponse,
    GetPermissionsForPrincipalRequest, GetPermissionsRequest, GetPermissionsResponse,
    GetRobotTokenRequest, GetRobotTokenResponse, GetRoleBindingRequest, GetRoleBindingResponse,
    GetRolesForPermissionRequest, GetRolesForPermissionResponse, GetUsersRequest, GetUsersResponse,
    ModifyMembersRequest, ModifyMembersResponse, ModifyRoleBindingRequest,
    ModifyRoleBindingResponse, RestoreAuthTokenRequest, RestoreAuthTokenResponse,
    RevokeAuthTokenRequest, RevokeAuthTokenResponse, RevokeAuthTokensForUserRequest,
    RevokeAuthTokensForUserResponse, RotateRootTokenRequest, RotateRootTokenResponse,
    SetConfigurationRequest, SetConfigurationResponse, SetGroupsForUserRequest,
    SetGroupsForUserResponse, WhoAmIRequest, WhoAmIResponse,
};
use muster_replica::Call;
use muster_state::State;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::middleware::admission::RequestAdmission;
use crate::middleware::concurrency::AddressLimits;

#[derive(Clone)]
pub(crate) struct AuthService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
    /// For starting a login, which may wait for the identity provider.
    pub(crate) login_start_admission: RequestAdmission,
    /// For `Authenticate`, which waits until the user has finished the login in a browser.
    pub(crate) login_admission: RequestAdmission,
    /// Limits concurrent `Authenticate` calls per client address.
    pub(crate) login_address_limits: AddressLimits,
}

type RpcResult<T> = Result<Response<T>, Status>;

impl AuthService {
    async fn current_state(&self, call: &Call) -> Result<State, Status> {
        Ok(self.server.reader.read_linearizable_for(call).await?)
    }

    /// The deadline of a request that does not wait for the user.
    fn short_deadline(&self) -> Instant {
        Instant::now() + self.server.config.request_timeout
    }

    /// Returns `wrong`, but only to callers that are authorized; others get the authorization
    /// error.
    async fn reject_if_authorized<T>(&self, call: &Call, wrong: Status) -> Result<T, Status> {
        self.admission.current_state(call).await?;
        Err(wrong)
    }
}

/// The same status with the context in front of its message.
fn with_context(context: &str, inner: &Status) -> Status {
    Status::new(inner.code(), format!("{context}: {}", inner.message()))
}

/// The admission field of a method: `admission` unless the method names another one.
macro_rules! admission {
    ($service:ident) => {
        $service.admission
    };
    ($service:ident $field:ident) => {
        $service.$field
    };
}

/// Implements each RPC: acquires a concurrency permit, reads the metadata and calls the handler.
macro_rules! methods {
    ($($method:ident($request:ident) -> $response:ident: $handler:ident $(at $field:ident)?;)*) => {
        impl Api for AuthService {
            $(async fn $method(&self, request: Request<$request>) -> RpcResult<$response> {
                let (_permit, call) = admission!(self $($field)?).admit(&request)?;
                self.$handler(call, request).await.map(Into::into)
            })*
        }
    };
}

methods! {
    activate(ActivateRequest) -> ActivateResponse: activate_auth;
    deactivate(DeactivateRequest) -> DeactivateResponse: deactivate_auth;
    get_configuration(GetConfigurationRequest) -> GetConfigurationResponse: configuration;
    set_configuration(SetConfigurationRequest) -> SetConfigurationResponse: configure;
    authenticate(AuthenticateRequest) -> AuthenticateResponse: sign_in at login_admission;
    authorize(AuthorizeRequest) -> AuthorizeResponse: check_permissions;
    get_permissions(GetPermissionsRequest) -> GetPermissionsResponse: caller_permissions;
    get_permissions_for_principal(GetPermissionsForPrincipalRequest) -> GetPermissionsResponse:
        principal_permissions;
    who_am_i(WhoAmIRequest) -> WhoAmIResponse: caller_identity;
    get_roles_for_permission(GetRolesForPermissionRequest) -> GetRolesForPermissionResponse:
        roles_with_permission;
    modify_role_binding(ModifyRoleBindingRequest) -> ModifyRoleBindingResponse: modify_binding;
    get_role_binding(GetRoleBindingRequest) -> GetRoleBindingResponse: binding;
    get_oidc_login(GetOidcLoginRequest) -> GetOidcLoginResponse: start_login at login_start_admission;
    get_robot_token(GetRobotTokenRequest) -> GetRobotTokenResponse: issue_robot_token;
    revoke_auth_token(RevokeAuthTokenRequest) -> RevokeAuthTokenResponse: revoke;
    revoke_auth_tokens_for_user(RevokeAuthTokensForUserRequest) -> RevokeAuthTokensForUserResponse:
        revoke_user_tokens;
    set_groups_for_user(SetGroupsForUserRequest) -> SetGroupsForUserResponse: set_groups;
    modify_members(ModifyMembersRequest) -> ModifyMembersResponse: modify_group_members;
    get_groups(GetGroupsRequest) -> GetGroupsResponse: caller_groups;
    get_groups_for_principal(GetGroupsForPrincipalRequest) -> GetGroupsResponse: principal_groups;
    get_users(GetUsersRequest) -> GetUsersResponse: group_members;
    extract_auth_tokens(ExtractAuthTokensRequest) -> ExtractAuthTokensResponse: extract;
    restore_auth_token(RestoreAuthTokenRequest) -> RestoreAuthTokenResponse: restore;
    delete_expired_auth_tokens(DeleteExpiredAuthTokensRequest) -> DeleteExpiredAuthTokensResponse:
        delete_expired_tokens;
    rotate_root_token(RotateRootTokenRequest) -> RotateRootTokenResponse: rotate_root;
}
