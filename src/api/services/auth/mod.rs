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
use tonic::Status;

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

methods! {
    impl Api, for AuthService;

    |service, request, handler| {
        let (_permit, call) = service.admission.admit(&request)?;
        handler(service, call, request).await.map(super::into_response)
    }
    activate(ActivateRequest) -> ActivateResponse: Self::activate_auth;
    deactivate(DeactivateRequest) -> DeactivateResponse: Self::deactivate_auth;
    get_configuration(GetConfigurationRequest) -> GetConfigurationResponse: Self::configuration;
    set_configuration(SetConfigurationRequest) -> SetConfigurationResponse: Self::configure;
    authorize(AuthorizeRequest) -> AuthorizeResponse: Self::check_permissions;
    get_permissions(GetPermissionsRequest) -> GetPermissionsResponse: Self::caller_permissions;
    get_permissions_for_principal(GetPermissionsForPrincipalRequest) -> GetPermissionsResponse:
        Self::principal_permissions;
    who_am_i(WhoAmIRequest) -> WhoAmIResponse: Self::caller_identity;
    get_roles_for_permission(GetRolesForPermissionRequest) -> GetRolesForPermissionResponse:
        Self::roles_with_permission;
    modify_role_binding(ModifyRoleBindingRequest) -> ModifyRoleBindingResponse:
        Self::modify_binding;
    get_role_binding(GetRoleBindingRequest) -> GetRoleBindingResponse: Self::binding;
    get_robot_token(GetRobotTokenRequest) -> GetRobotTokenResponse: Self::issue_robot_token;
    revoke_auth_token(RevokeAuthTokenRequest) -> RevokeAuthTokenResponse: Self::revoke;
    revoke_auth_tokens_for_user(RevokeAuthTokensForUserRequest) -> RevokeAuthTokensForUserResponse:
        Self::revoke_user_tokens;
    set_groups_for_user(SetGroupsForUserRequest) -> SetGroupsForUserResponse: Self::set_groups;
    modify_members(ModifyMembersRequest) -> ModifyMembersResponse: Self::modify_group_members;
    get_groups(GetGroupsRequest) -> GetGroupsResponse: Self::caller_groups;
    get_groups_for_principal(GetGroupsForPrincipalRequest) -> GetGroupsResponse:
        Self::principal_groups;
    get_users(GetUsersRequest) -> GetUsersResponse: Self::group_members;
    extract_auth_tokens(ExtractAuthTokensRequest) -> ExtractAuthTokensResponse: Self::extract;
    restore_auth_token(RestoreAuthTokenRequest) -> RestoreAuthTokenResponse: Self::restore;
    delete_expired_auth_tokens(DeleteExpiredAuthTokensRequest) -> DeleteExpiredAuthTokensResponse:
        Self::delete_expired_tokens;
    rotate_root_token(RotateRootTokenRequest) -> RotateRootTokenResponse: Self::rotate_root;

    |service, request, handler| {
        let (_permit, call) = service.login_admission.admit(&request)?;
        Box::pin(handler(service, call, request)).await.map(super::into_response)
    }
    authenticate(AuthenticateRequest) -> AuthenticateResponse: Self::sign_in;

    |service, request, handler| {
        let (_permit, call) = service.login_start_admission.admit(&request)?;
        handler(service, call, request).await.map(super::into_response)
    }
    get_oidc_login(GetOidcLoginRequest) -> GetOidcLoginResponse: Self::start_login;
}
