//! The commands that create and change role bindings.

use muster_hooks::mutant;
use muster_log::RoleChange;
use muster_log::{CreateRoleBinding, ModifyRoleBinding, Rejection, RejectionKind};
use muster_pachyderm::auth_v2::{Permission, ResourceType};

use super::bindings::{self, Resource, RoleSet};
use super::principal::{self, Principal};
use super::visible_names::check_principal_visible;
use crate::access::AccessRule;
use crate::command::ReplicatedCommand;
use crate::role_changes::{Grant, difference};
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner, rejection};

impl ReplicatedCommand for ModifyRoleBinding {
    type Owner = owner::Session;
    type Reply = ();

    /// The permission depends on the resource.
    const ACCESS: AccessRule = AccessRule::Token;
    const RPC: Option<Rpc> = Some(rpcs::AUTH_MODIFY_ROLE_BINDING);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn grows_state(&self) -> bool {
        !self.roles.is_empty()
    }

    fn audited_resource(&self, _: &State) -> Option<String> {
        let resource = bindings::describe(self.resource.as_ref());
        Some(format!("{resource}: {} = [{}]", self.principal, self.roles.join(", ")))
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        if self.roles.is_empty() {
            return Ok(());
        }
        check_principal_visible(state, "principal", &self.principal)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        let roles = |state: &State| {
            let resource = Resource::from_proto(self.resource.as_ref()?).ok()?;
            state.auth.bindings.get(&resource)?.get(self.principal.as_str()).cloned()
        };
        roles(before) != roles(after)
    }

    fn role_changes(&self, before: &State, after: &State) -> Option<Vec<RoleChange>> {
        let resource = Resource::from_proto(self.resource.as_ref()?).ok()?;
        let place = if resource == Resource::Cluster {
            "at Muster".to_owned()
        } else {
            format!("on {} at Muster", bindings::describe(self.resource.as_ref()))
        };
        let [old, new] = [before, after].map(|state| {
            let bound =
                state.auth.bindings.get(&resource).and_then(|it| it.get(self.principal.as_str()));
            let roles = bound.into_iter().flat_map(|roles| roles.iter());
            roles
                .map(|role| Grant {
                    place: place.clone(),
                    principal: self.principal.clone(),
                    role: role.name.to_owned(),
                })
                .collect()
        });
        Some(difference(&old, &new))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        let role_set = RoleSet::AtLevel(state.level);
        let auth = &mut state.auth;
        auth.require_on()?;
        let resource = require_resource(self.resource.as_ref())?;
        principal::check_bindable(&self.principal)?;

        // Root and the internal components always keep their roles on the cluster.
        let is_cluster = resource.r#type == i32::from(ResourceType::Cluster);
        if is_cluster
            && !mutant!(RootUnbound)
            && let Some(prefix) = principal::fixed_prefix(&self.principal)
        {
            return Err(rejection::with_subject(RejectionKind::PrincipalFixed, prefix));
        }
        let resource = Resource::from_proto(resource)?;
        auth.require_permissions(caller, &[binding_permission(&resource)], &resource)?;

        if self.roles.len() > limits::ROLES_PER_COMMAND_MAX {
            return Err(rejection::too_many("roles", limits::ROLES_PER_COMMAND_MAX));
        }
        let roles = bindings::find_roles(&self.roles, resource.kind(), role_set)?;
        if auth.bindings.get(&resource).is_none() {
            return Err(resource.rejection(RejectionKind::RoleBindingAbsent));
        }
        if !roles.is_empty() && auth.bindings.size() >= limits::BINDINGS_MAX {
            return Err(rejection::too_many("role bindings", limits::BINDINGS_MAX));
        }
        if !roles.is_empty() {
            state.require_grantable(&self.principal, caller)?;
        }

        state.auth.bindings.set(&resource, &self.principal, roles);
        Ok(())
    }
}

fn require_resource(
    resource: Option<&muster_log::Resource>,
) -> Result<&muster_log::Resource, Rejection> {
    resource.ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "resource"))
}

fn binding_permission(resource: &Resource) -> Permission {
    match resource {
        Resource::Cluster => Permission::ClusterModifyBindings,
        Resource::Project(_) => Permission::ProjectModifyBindings,
        Resource::Repo(..) => Permission::RepoModifyBindings,
    }
}

impl ReplicatedCommand for CreateRoleBinding {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(bindings::describe(self.resource.as_ref()))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let auth = &mut state.auth;
        auth.require_on()?;
        let resource = require_resource(self.resource.as_ref())?;
        let resource = Resource::from_proto(resource)?;
        if auth.bindings.size() >= limits::BINDINGS_MAX {
            return Err(rejection::too_many("role bindings", limits::BINDINGS_MAX));
        }

        auth.bindings.create(resource);
        Ok(())
    }
}
