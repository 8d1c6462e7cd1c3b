//! Role bindings and permissions.

use crate::apply::declared;
use muster_views::configuration;
use std::collections::{BTreeMap, BTreeSet};

use clap::Subcommand;
use muster_pachyderm::auth_v2::{
    GetPermissionsForPrincipalRequest, GetPermissionsRequest, GetRoleBindingRequest,
    ModifyRoleBindingRequest, Permission, Resource, ResourceType, RoleBinding,
};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{RoleChange, ServerRoles};
use muster_views::roles;
use serde::Serialize;

use crate::arguments::shown::Shown;
use crate::client::config::ContextKind;
use crate::client::connect::{Invocation, Server};
use crate::client::failures::failure_without_code;
use crate::cluster::effects::{self, Consent};
use crate::output::{self, Exit, Failure};

/// Printed in the help and after the role was granted.
pub(super) const ROBOT_USER: &str = "robotUser can create tokens for every robot, including \
robots with clusterAdmin: grant it only to principals that may have the roles of all robots.";

#[derive(Debug, Subcommand)]
pub(crate) enum GetRoles {
    /// Print the role bindings of the active context's cluster.
    Cluster(Shown),
    /// Print the role bindings of the enterprise server.
    Enterprise(Shown),
    /// Print the role bindings of a project.
    Project {
        /// Name of the project.
        project: String,
        #[command(flatten)]
        shown: Shown,
    },
    /// Print the role bindings of a repo.
    #[command(alias = "repos")]
    Repo {
        /// Name of the repo.
        repo: String,
        #[command(flatten)]
        shown: Shown,
        /// Project of the repo. Default: the project of the active context.
        #[arg(long)]
        project: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SetRoles {
    /// Replace the roles on the active context's cluster.
    Cluster {
        /// Comma-separated roles; `none` removes all.
        roles: String,
        /// Principal, such as `user:a@b.c`, `robot:r`, `group:g` or `allClusterUsers`.
        subject: String,
        /// Give the roles also to a name that is evidently a mistake, or lock out yourself or the last administrator.
        #[arg(long)]
        force: bool,
    },
    /// Replace the roles on the enterprise server.
    Enterprise {
        /// Comma-separated roles; `none` removes all.
        roles: String,
        /// Principal, such as `user:a@b.c`, `robot:r`, `group:g` or `allClusterUsers`.
        subject: String,
        /// Give the roles also to a name that is evidently a mistake, or lock out yourself or the last administrator.
        #[arg(long)]
        force: bool,
    },
    /// Replace the roles on a project.
    Project {
        /// Name of the project.
        project: String,
        /// Comma-separated roles; `none` removes all.
        roles: String,
        /// Principal, such as `user:a@b.c`, `robot:r`, `group:g` or `allClusterUsers`.
        subject: String,
    },
    /// Replace the roles on a repo.
    #[command(alias = "repos")]
    Repo {
        /// Name of the repo.
        repo: String,
        /// Comma-separated roles; `none` removes all.
        roles: String,
        /// Principal, such as `user:a@b.c`, `robot:r`, `group:g` or `allClusterUsers`.
        subject: String,
        /// Project of the repo. Default: the project of the active context.
        #[arg(long)]
        project: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum CheckPermissions {
    /// Print the permissions on a project.
    Project {
        /// Name of the project.
        project: String,
        /// Principal. Default: the caller.
        user: Option<String>,
        #[command(flatten)]
        shown: Shown,
    },
    /// Print the permissions on a repo.
    #[command(alias = "repos")]
    Repo {
        /// Name of the repo.
        repo: String,
        /// Principal. Default: the caller.
        user: Option<String>,
        #[command(flatten)]
        shown: Shown,
        /// Project of the repo. Default: the project of the active context.
        #[arg(long)]
        project: Option<String>,
    },
}

enum BindingResource {
    Cluster,
    Enterprise,
    Project { project: String },
    Repo { repo: String, project: Option<String> },
}

impl BindingResource {
    fn context_kind(&self) -> ContextKind {
        if matches!(self, BindingResource::Enterprise) {
            ContextKind::Enterprise
        } else {
            ContextKind::Active
        }
    }

    fn resource(self, server: &Server) -> Resource {
        let (kind, name) = match self {
            BindingResource::Cluster | BindingResource::Enterprise => {
                (ResourceType::Cluster, String::new())
            }
            BindingResource::Project { project } => (ResourceType::Project, project),
            BindingResource::Repo { repo, project } => {
                let default = &server.context.context.project;
                let default = if default.is_empty() { "default" } else { default };
                let project = project.unwrap_or_else(|| default.to_owned());
                (ResourceType::Repo, format!("{project}/{repo}"))
            }
        };
        Resource { r#type: kind.into(), name }
    }
}

#[derive(Serialize)]
struct BindingsJson {
    bindings: BTreeMap<String, BTreeSet<String>>,
}

pub(super) async fn get(command: GetRoles, invocation: &Invocation) -> Result<(), Failure> {
    let (target, shown) = match command {
        GetRoles::Cluster(shown) => (BindingResource::Cluster, shown),
        GetRoles::Enterprise(shown) => (BindingResource::Enterprise, shown),
        GetRoles::Project { project, shown } => (BindingResource::Project { project }, shown),
        GetRoles::Repo { repo, project, shown } => (BindingResource::Repo { repo, project }, shown),
    };
    let server = Server::open(invocation, target.context_kind()).await?;
    let is_of_muster = matches!(target, BindingResource::Enterprise);
    let request = GetRoleBindingRequest { resource: Some(target.resource(&server)) };
    let response = server.call(server.auth().get_role_binding(request)).await;
    let binding =
        response.map_err(|status| failure_without_code(&status))?.binding.unwrap_or_default();

    let roles_by_principal = binding
        .entries
        .iter()
        .map(|(principal, roles)| (principal.clone(), roles.roles.keys().cloned().collect()));
    let json = BindingsJson { bindings: roles_by_principal.collect() };
    shown.print(&lines(binding), &json)?;
    if is_of_muster {
        declared::print_note::<configuration::RoleBinding>(&server, None).await;
    }
    Ok(())
}

/// One line for each principal, sorted.
fn lines(binding: RoleBinding) -> String {
    let mut lines: Vec<String> = binding
        .entries
        .into_iter()
        .map(|(principal, roles)| {
            let mut names: Vec<String> = roles.roles.into_keys().collect();
            names.sort();
            format!("{principal}: [{}]\n", names.join(" "))
        })
        .collect();
    lines.sort();
    lines.concat()
}

pub(super) async fn set(command: SetRoles, invocation: &Invocation) -> Result<(), Failure> {
    let force = matches!(
        command,
        SetRoles::Cluster { force: true, .. } | SetRoles::Enterprise { force: true, .. }
    );
    let (target, roles, principal) = match command {
        SetRoles::Cluster { roles, subject, .. } => (BindingResource::Cluster, roles, subject),
        SetRoles::Enterprise { roles, subject, .. } => {
            (BindingResource::Enterprise, roles, subject)
        }
        SetRoles::Project { project, roles, subject } => {
            (BindingResource::Project { project }, roles, subject)
        }
        SetRoles::Repo { repo, roles, subject, project } => {
            (BindingResource::Repo { repo, project }, roles, subject)
        }
    };

    let server = Server::open(invocation, target.context_kind()).await?;
    let roles = match roles.as_str() {
        "none" => Vec::new(),
        roles => roles.split(',').map(str::to_owned).collect(),
    };
    let is_at_muster = server.is_muster()
        && matches!(target, BindingResource::Cluster | BindingResource::Enterprise);
    let resource = Some(target.resource(&server));

    let mut change = None;
    if is_at_muster {
        change = plan(
            &server,
            ServerRoles { principal: principal.clone(), roles: roles.clone(), force },
        )
        .await?;
    }
    if change.is_none() {
        change = compare(&server, resource.clone(), &principal, &roles).await;
    }

    let grants_robot_user = roles.iter().any(|role| role == "robotUser");
    let request = ModifyRoleBindingRequest { resource, principal: principal.clone(), roles };
    let response = server.call(server.auth().modify_role_binding(request)).await;
    response.map_err(|status| failure_without_code(&status))?;

    let Some(change) = change else {
        server.confirm(&format!("Replaced the roles of {principal}"));
        return Ok(());
    };
    server.confirm(&roles::result(&change));
    for line in roles::remaining(&change) {
        output::write_stderr_line(&format!("{line}."));
    }
    if grants_robot_user {
        output::write_stderr_line(ROBOT_USER);
    }
    if roles::has_missed(&change) {
        let hint = format!("repeat the command for {}", change.meant.join(", and for "));
        return Err(Failure::new("no role was removed").hint(hint).exit(Exit::Degraded));
    }
    Ok(())
}

/// Lets Muster judge the principal. None if the change itself will fail, with the words of pachctl.
async fn plan(server: &Server, change: ServerRoles) -> Result<Option<RoleChange>, Failure> {
    let request =
        async |change| effects::plan(server, Step::SetRoles(change)).await.unwrap_or_default();
    let consent = Consent::force(change.force);
    let mut plan = request(change.clone()).await;
    if let Some(failure) = plan.failures.pop() {
        let is_about_name =
            request(ServerRoles { force: true, ..change }).await.failures.is_empty();
        if is_about_name {
            return Err(Failure::new(failure.message).exit(Exit::Usage));
        }
        return Ok(None);
    }

    consent.require_for(&plan.effects.unwrap_or_default())?;
    Ok(plan.role_changes.pop())
}

/// For pachd, which makes no plans. None if the caller may not read the roles.
async fn compare(
    server: &Server,
    resource: Option<Resource>,
    principal: &str,
    new: &[String],
) -> Option<RoleChange> {
    let response =
        server.call(server.auth().get_role_binding(GetRoleBindingRequest { resource })).await;
    let entries = response.ok()?.binding.unwrap_or_default().entries.into_iter();
    let holders =
        entries.map(|(holder, bound)| (holder, bound.roles.into_keys().collect())).collect();
    Some(roles::change(&holders, principal, new, &[]))
}

#[derive(Serialize)]
struct PermissionsJson<'a> {
    roles: &'a [String],
    permissions: Vec<&'a str>,
}

pub(super) async fn check(
    command: CheckPermissions,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let (target, user, shown) = match command {
        CheckPermissions::Project { project, user, shown } => {
            (BindingResource::Project { project }, user, shown)
        }
        CheckPermissions::Repo { repo, user, project, shown } => {
            (BindingResource::Repo { repo, project }, user, shown)
        }
    };

    let server = Server::open(invocation, target.context_kind()).await?;
    let resource = Some(target.resource(&server));
    let mut auth = server.auth();
    let response = match user {
        None => server.call(auth.get_permissions(GetPermissionsRequest { resource })).await,
        Some(principal) => {
            let request = GetPermissionsForPrincipalRequest { resource, principal };
            server.call(auth.get_permissions_for_principal(request)).await
        }
    };
    let granted = response.map_err(|status| failure_without_code(&status))?;

    let names: Vec<&str> = granted.permissions().map(|it: Permission| it.as_str_name()).collect();
    let roles = granted.roles.join(" ");
    let text = format!("Roles: [{roles}]\nPermissions: [{}]\n", names.join(" "));
    shown.print(&text, &PermissionsJson { roles: &granted.roles, permissions: names })
}
