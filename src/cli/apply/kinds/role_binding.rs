//! The section `role_bindings`: the roles on the enterprise server itself.

use std::collections::{BTreeMap, BTreeSet};

use muster_pachyderm::auth_v2::{
    GetRoleBindingRequest, ModifyRoleBindingRequest, Permission, Resource, ResourceType,
};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{PlanRequest, PlanResponse, PlanStep, ServerRoles};
use muster_state::auth::principal::{ALL_CLUSTER_USERS, HOLDER_PREFIXES, ROOT};
use muster_state::auth::roles;
use muster_state::limits;
use muster_views::roles::has_missed;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tonic::Status;

use super::context::Caller;
use super::{Context, Kind, Target};
use crate::apply::plan::{Change, Outcome};
use crate::apply::problem::EntryProblem;
use crate::apply::request::Request;
use crate::client::connect::Server;

/// The roles of all other principals cannot be changed.
const PREFIXES: [&str; 4] = {
    let [user, group, robot] = HOLDER_PREFIXES;
    [user, group, robot, "pipeline:"]
};

/// All roles of a principal, such as `clusterAdmin` and `licenseAdmin`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
pub(in crate::apply) struct RoleBinding(pub(super) BTreeSet<String>);

impl Kind for RoleBinding {
    const SECTION: &'static str = "role_bindings";
    const NOUN: &'static str = "role binding";
    const COUNT_MAX: usize = limits::BINDINGS_MAX;
    const IS_LIST: bool = true;

    type Stored = RoleBinding;

    async fn list(server: &Server) -> Result<BTreeMap<String, RoleBinding>, Status> {
        let request = GetRoleBindingRequest { resource: Some(server_itself()) };
        let binding = server.call(server.auth().get_role_binding(request)).await?.binding;
        let entries = binding.unwrap_or_default().entries.into_iter();
        let entries = entries.filter(|(principal, _)| is_changeable(principal));
        Ok(entries
            .map(|(name, bound)| (name, RoleBinding(bound.roles.into_keys().collect())))
            .collect())
    }

    fn exported(stored: &RoleBinding) -> RoleBinding {
        stored.clone()
    }

    async fn plan(
        &self,
        context: &Context<'_>,
        target: Target<'_, RoleBinding>,
    ) -> Result<Outcome, EntryProblem> {
        self.check(target.name)?;

        let old = target.stored.cloned().unwrap_or_default();
        let is_grant = !self.0.is_subset(&old.0);
        let mut change = self.change(context.caller().await?, target.name, &old).ok_or_else(|| {
            let text =
                "this change would remove some of your own roles: ask another administrator to \
                 apply it";
            EntryProblem::new("", text)
        })?;
        let [old, new] = [&old, self]
            .map(|binding| json!({ "roles": (!binding.0.is_empty()).then_some(binding) }));
        require_permission(context).await?;
        if is_grant || target.stored.is_none() {
            let mut plan = self.judge(context, target.name).await?;
            if let Some(missed) = plan.role_changes.pop().filter(has_missed) {
                return Ok(Outcome::Missed(format!(
                    "it has no role; did you mean {}?",
                    missed.meant.join(" or ")
                )));
            }
            change.notes = plan.effects.unwrap_or_default().warnings;
        }
        Ok(Outcome::Change(change.compare(Some(&old), &new)))
    }

    async fn prune(
        context: &Context<'_>,
        name: &str,
        stored: &RoleBinding,
    ) -> Result<Outcome, Status> {
        let Some(change) = RoleBinding::default().change(context.caller().await?, name, stored)
        else {
            return Ok(Outcome::Skip("you would lose its roles".to_owned()));
        };
        require_permission(context).await?;
        Ok(Outcome::Change(change))
    }
}

impl RoleBinding {
    fn check(&self, principal: &str) -> Result<(), EntryProblem> {
        limits::check_text("principal", principal, limits::PRINCIPAL_BYTES_MAX)?;
        if !is_changeable(principal) {
            let text =
                "the principal must be user:EMAIL, group:NAME, robot:NAME or allClusterUsers";
            return Err(EntryProblem::new("", text));
        }

        let is_role = |name: &str| {
            roles::role(name).is_some_and(|role| role.bindable.contains(&ResourceType::Cluster))
        };
        if let Some(unknown) = self.0.iter().find(|name| !is_role(name)) {
            return Err(EntryProblem::new("", format!("there is no role {unknown:?}")));
        }
        Ok(())
    }

    /// Fails if the server takes the principal for a mistake, and returns its plan otherwise.
    async fn judge(&self, context: &Context<'_>, principal: &str) -> Result<PlanResponse, Status> {
        let roles = self.0.iter().cloned().collect();
        let step = Step::SetRoles(ServerRoles {
            principal: principal.to_owned(),
            roles,
            force: context.forces,
        });
        let request =
            PlanRequest { steps: vec![PlanStep { request: Some(step) }], ..<_>::default() };
        let mut plan =
            Box::pin(context.server.call(context.server.management().plan(request))).await?;
        match plan.failures.pop() {
            Some(failure) => Err(Status::new(failure.code.into(), failure.message)),
            None => Ok(plan),
        }
    }

    /// None if the caller would lose a role.
    fn change(&self, caller: &Caller, principal: &str, old: &RoleBinding) -> Option<Change> {
        let stays_admin = caller.name == ROOT || caller.remaining_roles.contains("clusterAdmin");
        let reduces_own = caller.principals.contains(principal) && !old.0.is_subset(&self.0);
        if reduces_own && !stays_admin && !old.0.is_subset(&caller.remaining_roles) {
            return None;
        }
        let request = ModifyRoleBindingRequest {
            resource: Some(server_itself()),
            principal: principal.to_owned(),
            roles: self.0.iter().cloned().collect(),
        };
        Some(Change { is_last: reduces_own, ..Change::new(Request::SetRoles(request)) })
    }
}

/// Everybody can read the bindings, and their RPC has no dry run.
async fn require_permission(context: &Context<'_>) -> Result<(), Status> {
    let caller = context.caller().await?;
    let permits = |name: &String| {
        roles::role(name).is_some_and(|role| role.permits(Permission::ClusterModifyBindings))
    };
    if caller.name == ROOT || caller.roles.iter().any(permits) {
        return Ok(());
    }
    Err(Status::permission_denied("changing role bindings needs the role clusterAdmin"))
}

fn is_changeable(principal: &str) -> bool {
    principal == ALL_CLUSTER_USERS || PREFIXES.iter().any(|prefix| principal.starts_with(prefix))
}

fn server_itself() -> Resource {
    Resource { r#type: ResourceType::Cluster.into(), name: String::new() }
}
