//! The caller's identity, permission checks and roles.

use muster_log::Rejection;
use muster_pachyderm::auth_v2::{
    AuthorizeRequest, AuthorizeResponse, GetPermissionsForPrincipalRequest, GetPermissionsRequest,
    GetPermissionsResponse, GetRolesForPermissionRequest, GetRolesForPermissionResponse,
    Permission, Resource as WireResource, ResourceType, Role as WireRole, WhoAmIRequest,
    WhoAmIResponse,
};
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::auth::authorization::EffectivePermissions;
use muster_state::auth::bindings::Resource;
use muster_state::auth::roles::Role;
use muster_state::auth::{AuthState, authorization, roles};
use tonic::{Request, Status};

use super::bindings::resource_record;
use super::{AuthService, with_context};

impl AuthService {
    pub(super) async fn caller_identity(
        &self,
        call: Call,
        _request: Request<WhoAmIRequest>,
    ) -> Result<WhoAmIResponse, Status> {
        let state = self.current_state(&call).await?;
        let token = state
            .authenticate(Some(&call.caller), self.server.now())
            .map_err(CallError::Rejected)?;
        Ok(WhoAmIResponse {
            username: token.subject.to_string(),
            expiration: token.expires.to_proto(),
        })
    }

    pub(super) async fn check_permissions(
        &self,
        call: Call,
        request: Request<AuthorizeRequest>,
    ) -> Result<AuthorizeResponse, Status> {
        let request = request.into_inner();
        let resource = request.resource.ok_or_else(|| required("AuthorizeRequest", "Resource"))?;
        let (state, who) = self.admission.current_state(&call).await?;
        // No principal holds a permission that this version does not know.
        let (known, unknown) = split_known(&request.permissions);
        let decision = state
            .auth()
            .authorize_proto(who.name(), &known, &resource_record(&resource))
            .map_err(CallError::Rejected)?;
        let missing: Vec<i32> = numbers(&decision.missing).chain(unknown).collect();
        Ok(AuthorizeResponse {
            authorized: missing.is_empty(),
            satisfied: numbers(&decision.satisfied).collect(),
            missing,
            principal: who.name().to_owned(),
        })
    }

    pub(super) async fn caller_permissions(
        &self,
        call: Call,
        request: Request<GetPermissionsRequest>,
    ) -> Result<GetPermissionsResponse, Status> {
        let (state, who) = self.admission.current_state(&call).await?;
        let resource = request.into_inner().resource;
        let resource = resource.ok_or_else(|| required("GetPermissionsRequest", "Resource"))?;
        permissions(state.auth(), who.name(), &resource)
            .map_err(|inner| with_context("cannot get permissions for principal", &inner))
    }

    pub(super) async fn principal_permissions(
        &self,
        call: Call,
        request: Request<GetPermissionsForPrincipalRequest>,
    ) -> Result<GetPermissionsResponse, Status> {
        let (state, _) = self.admission.current_state(&call).await?;
        let request = request.into_inner();
        let missing = || required("GetPermissionsForPrincipalRequest", "Resource");
        permissions(state.auth(), &request.principal, &request.resource.ok_or_else(missing)?)
    }

    pub(super) async fn roles_with_permission(
        &self,
        call: Call,
        request: Request<GetRolesForPermissionRequest>,
    ) -> Result<GetRolesForPermissionResponse, Status> {
        self.admission.current_state(&call).await?;
        let permission = Permission::try_from(request.into_inner().permission);
        let roles =
            permission.into_iter().flat_map(authorization::roles_for).map(role_message).collect();
        Ok(GetRolesForPermissionResponse { roles })
    }
}

fn split_known(permissions: &[i32]) -> (Vec<Permission>, Vec<i32>) {
    let mut known = Vec::new();
    let mut unknown = Vec::new();
    for number in permissions {
        match Permission::try_from(*number) {
            Ok(permission) => known.push(permission),
            Err(_) => unknown.push(*number),
        }
    }
    unknown.sort_unstable();
    unknown.dedup();
    (known, unknown)
}

fn numbers(permissions: &[Permission]) -> impl Iterator<Item = i32> {
    permissions.iter().map(|permission| i32::from(*permission))
}

fn permissions(
    auth: &AuthState,
    principal: &str,
    resource: &WireResource,
) -> Result<GetPermissionsResponse, Status> {
    let held = effective_permissions(auth, principal, resource).map_err(|no| {
        with_context("cannot evaluate role binding", &CallError::Rejected(no).into())
    })?;
    Ok(GetPermissionsResponse {
        permissions: numbers(&held.permissions).collect(),
        roles: held.roles.iter().map(|role| role.name.to_owned()).collect(),
    })
}

/// For a spec repo: the permissions on the repo itself, plus read access, which every principal
/// has.
fn effective_permissions(
    auth: &AuthState,
    principal: &str,
    resource: &WireResource,
) -> Result<EffectivePermissions, Rejection> {
    if resource.r#type() != ResourceType::SpecRepo {
        return auth
            .effective_permissions(principal, &Resource::from_proto(&resource_record(resource))?);
    }
    let repo = Resource::repo(&resource.name)?;
    let mut held = auth.effective_permissions(principal, &repo).unwrap_or_default();
    held.roles.extend(roles::role("repoReader"));
    held.roles.sort_by_key(|role| role.name);
    held.roles.dedup();
    let permits = |permission: &Permission| held.roles.iter().any(|role| role.permits(*permission));
    held.permissions = roles::PERMISSIONS.iter().copied().filter(permits).collect();
    Ok(held)
}

fn role_message(role: &Role) -> WireRole {
    let kinds = |kinds: &[ResourceType]| kinds.iter().map(|kind| i32::from(*kind)).collect();
    WireRole {
        name: role.name.to_owned(),
        permissions: numbers(&role.permissions()).collect(),
        can_be_bound_to: kinds(role.bindable),
        returned_for: kinds(role.returned_for),
    }
}
