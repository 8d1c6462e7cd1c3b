//! Role bindings.

use muster_log as log;
use muster_log::ModifyRoleBinding;
use muster_pachyderm::auth_v2::{
    GetRoleBindingRequest, GetRoleBindingResponse, ModifyRoleBindingRequest,
    ModifyRoleBindingResponse, Resource as WireResource, RoleBinding, Roles,
};
use muster_replica::Call;
use muster_replica::status::required;
use muster_state::auth::bindings::{Binding, Resource};
use tonic::{Request, Status};

use super::AuthService;
use crate::search::Search;

/// The metadata key of requests that belong to a client's transaction.
const TRANSACTION: &str = "pach-transaction";

impl AuthService {
    pub(super) async fn modify_binding(
        &self,
        call: Call,
        request: Request<ModifyRoleBindingRequest>,
    ) -> Result<ModifyRoleBindingResponse, Status> {
        if request.metadata().contains_key(TRANSACTION) {
            let wrong =
                Status::invalid_argument("role bindings cannot be changed in a transaction");
            return self.reject_if_authorized(&call, wrong).await;
        }
        let request = request.into_inner();
        let Some(resource) = request.resource else {
            let wrong = required("ModifyRoleBindingRequest", "Resource");
            return self.reject_if_authorized(&call, wrong).await;
        };
        let binding = ModifyRoleBinding {
            resource: Some(resource_record(&resource)),
            principal: request.principal,
            roles: request.roles,
        };
        self.server.session.send(call, binding).await?;
        Ok(ModifyRoleBindingResponse {})
    }

    /// Returns an empty binding for a resource that has none.
    pub(super) async fn binding(
        &self,
        call: Call,
        request: Request<GetRoleBindingRequest>,
    ) -> Result<GetRoleBindingResponse, Status> {
        let (state, _) = self.admission.current_state(&call).await?;
        let resource = request.into_inner().resource;
        let resource = resource.ok_or_else(|| required("GetRoleBindingRequest", "Resource"))?;
        let resource = Resource::from_proto(&resource_record(&resource)).ok();
        let binding = self.admission.search(&call, move |search| {
            let found = resource.and_then(|resource| state.auth().bindings().get(&resource));
            found.map_or_default(|binding| binding_message(search, binding))
        });
        Ok(GetRoleBindingResponse { binding: Some(binding.await?) })
    }
}

/// Converts a resource to the form that commands use.
pub(super) fn resource_record(resource: &WireResource) -> log::Resource {
    log::Resource { r#type: resource.r#type, name: resource.name.clone() }
}

fn binding_message(search: &Search, binding: &Binding) -> RoleBinding {
    let entries = search.scan(binding.iter()).map(|(principal, roles)| {
        let roles = roles.iter().map(|role| (role.name.to_owned(), true)).collect();
        (principal.to_string(), Roles { roles })
    });
    RoleBinding { entries: entries.collect() }
}
