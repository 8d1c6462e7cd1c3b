//! The plan of a change of somebody's roles at Muster.

use std::collections::BTreeSet;

use muster_log::ModifyRoleBinding;
use muster_pachyderm::auth_v2::ResourceType;
use muster_proto::v1::{InheritedRole, RoleChange, ServerRoles};
use muster_state::State;
use muster_state::auth::bindings::Resource;
use muster_state::auth::principal::{ALL_CLUSTER_USERS, GROUP_PREFIX};
use muster_state::auth::user_name::UserName;
use muster_views::roles;
use tonic::Status;

use crate::dry_run::DryRun;
use crate::plan_warnings::unknown_principal;
use crate::principals::{Judge, present_names};

pub(super) fn rehearse(run: &mut DryRun<'_>, request: ServerRoles) -> Result<RoleChange, Status> {
    let ServerRoles { principal, roles, force } = request;
    let binding = run.after.auth().bindings().get(&Resource::Cluster).cloned().unwrap_or_default();
    // Files can have thousands of entries, and only a removal that finds nothing needs the other holders.
    let own = binding.get_key_value(principal.as_str());
    let needs_others = !run.is_of_files() || (roles.is_empty() && own.is_none());
    let others = needs_others.then(|| binding.iter()).into_iter().flatten();
    let holders = others.chain(own).map(|(holder, roles)| {
        (holder.to_string(), roles.iter().map(|role| role.name.to_owned()).collect())
    });
    let judge = Judge::new(run.before);
    let change = roles::change(&holders.collect(), &principal, &roles, &judge.meant(&principal));

    // The command comes first, because only an administrator may learn the names of users.
    let server = muster_log::Resource { r#type: ResourceType::Cluster.into(), name: String::new() };
    run.execute(ModifyRoleBinding { resource: Some(server), principal: principal.clone(), roles })?;
    if !change.added.is_empty() {
        if !force {
            judge.check(&principal)?;
        }
        run.warnings.extend(unknown_principal(&judge, &principal));
    }
    Ok(RoleChange { inherited: inherited_roles(&run.after, &principal), ..change })
}

fn inherited_roles(state: &State, principal: &str) -> Vec<InheritedRole> {
    let Some(binding) = state.auth().bindings().get(&Resource::Cluster) else { return Vec::new() };
    let mut holders: BTreeSet<String> =
        state.auth().groups().of(principal).map(ToString::to_string).collect();
    // The next login gives a user the groups of the account.
    if UserName::is_user(principal)
        && let Ok(person) = state.people().find_person(principal)
        && present_names(state, &person).iter().any(|name| name == principal)
    {
        let groups = state.accounts().accounts_of(&person).into_iter().flat_map(|it| &it.groups);
        holders.extend(groups.map(|group| format!("{GROUP_PREFIX}{group}")));
    }
    if principal != ALL_CLUSTER_USERS {
        holders.insert(ALL_CLUSTER_USERS.to_owned());
    }

    let mut inherited = Vec::new();
    for holder in holders {
        let roles = binding.get(holder.as_str()).into_iter().flat_map(|roles| roles.iter());
        // Everybody has this role from the start, as at pachd, but Muster has no projects.
        for role in roles.filter(|role| role.name != "projectCreator") {
            inherited.push(InheritedRole { role: role.name.to_owned(), through: holder.clone() });
        }
    }
    inherited
}
