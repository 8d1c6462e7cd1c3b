//! The section `role_bindings`: the roles on the enterprise server itself.

use std::collections::BTreeMap;

use muster_pachyderm::auth_v2::{Permission, ResourceType};
use muster_proto::v1::ServerRoles;
use muster_state::State;
use muster_state::access::AccessRule;
use muster_state::auth::bindings::Resource;
use muster_state::auth::principal::{ALL_CLUSTER_USERS, HOLDER_PREFIXES};
use muster_state::auth::roles;
use muster_state::{limits, rpcs};
use muster_views::configuration::{EntryProblem, RoleBinding};
use muster_views::roles::has_missed;
use serde_json::json;
use tonic::Status;

use super::change::{Change, Outcome};
use super::leavers::{self, Corrections};
use super::section::{Context, Section};
use crate::dry_run::DryRun;
use crate::services::identity::IdentityService;
use crate::services::management::role_changes;

impl Section for RoleBinding {
    const READ: AccessRule = rpcs::AUTH_GET_ROLE_BINDING.access;
    const CHANGE: AccessRule = AccessRule::Permission(Permission::ClusterModifyBindings);

    type Stored = RoleBinding;

    fn correct(
        state: &State,
        entries: &mut BTreeMap<String, RoleBinding>,
        prunes: bool,
    ) -> Corrections {
        leavers::correct_role_bindings(state, entries, prunes)
    }

    fn list(
        run: &DryRun<'_>,
        _: &IdentityService,
        _: Option<&BTreeMap<String, RoleBinding>>,
    ) -> Result<BTreeMap<String, RoleBinding>, Status> {
        let all = run.before.auth().bindings().get(&Resource::Cluster).into_iter().flatten();
        let entries = all.filter(|(principal, _)| is_changeable(principal)).map(|(name, roles)| {
            (name.to_string(), RoleBinding(roles.iter().map(|it| it.name.to_owned()).collect()))
        });
        Ok(entries.collect())
    }

    fn exported(stored: &RoleBinding) -> RoleBinding {
        stored.clone()
    }

    fn plan(
        &self,
        context: &mut Context<'_, '_>,
        name: &str,
        stored: Option<&RoleBinding>,
    ) -> Result<Outcome, EntryProblem> {
        check(name, self)?;
        let run = &mut *context.run;
        let known_warnings = run.warnings.len();
        let roles = self.0.iter().cloned().collect();
        let request = ServerRoles { principal: name.to_owned(), roles, force: context.files.force };
        let result = role_changes::rehearse(run, request)?;
        if stored.is_none() && has_missed(&result) {
            let meant = result.meant.join(" or ");
            return Ok(Outcome::Missed(format!("it has no role; did you mean {meant}?")));
        }

        let [old, new] = [stored, Some(self)]
            .map(|binding| json!({ "roles": binding.filter(|it| !it.0.is_empty()) }));
        let notes = run.warnings.drain(known_warnings..).map(|it| it.text).collect();
        Ok(Outcome::Change(Change { notes, ..Change::between(Some(&old), &new) }))
    }

    fn prune(run: &mut DryRun<'_>, name: &str, _: &RoleBinding) -> Result<Outcome, Status> {
        let request = ServerRoles { principal: name.to_owned(), ..ServerRoles::default() };
        role_changes::rehearse(run, request)?;
        Ok(Outcome::deletion())
    }
}

fn check(principal: &str, binding: &RoleBinding) -> Result<(), EntryProblem> {
    limits::check_text("principal", principal, limits::PRINCIPAL_BYTES_MAX)?;
    if !is_changeable(principal) {
        let text = "the principal must be user:EMAIL, group:NAME, robot:NAME or allClusterUsers";
        return Err(EntryProblem::new("", text));
    }

    let is_role = |name: &str| {
        roles::role(name).is_some_and(|role| role.bindable.contains(&ResourceType::Cluster))
    };
    if let Some(unknown) = binding.0.iter().find(|name| !is_role(name)) {
        return Err(EntryProblem::new("", format!("there is no role {unknown:?}")));
    }
    Ok(())
}

/// Root and the parts of the server keep their roles.
fn is_changeable(principal: &str) -> bool {
    let mut prefixes = HOLDER_PREFIXES.into_iter().chain(["pipeline:"]);
    principal == ALL_CLUSTER_USERS || prefixes.any(|prefix| principal.starts_with(prefix))
}
