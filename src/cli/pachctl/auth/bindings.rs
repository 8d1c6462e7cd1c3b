//! Role bindings and permissions.

use std::collections::{BTreeMap, BTreeSet};

use clap::Subcommand;
use muster_pachyderm::auth_v2::{
    GetPermissionsForPrincipalRequest, GetPermissionsRequest, GetRoleBindingRequest,
    ModifyRoleBindingRequest, Permission, Resource, ResourceType, RoleBinding,
};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{PlanRequest, PlanStep, ServerRoles};
use serde::Serialize;

use crate::arguments::confirm;
use crate::arguments::shown::Shown;
use crate::client::config::ContextKind;
use crate::client::connect::{Invocation, Server};
use crate::client::failures::failure_without_code;
use crate::output::{self, Failure};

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
    },
    /// Replace the roles on the enterprise server.
    Enterprise {
        /// Comma-separated roles; `none` removes all.
        roles: String,
        /// Principal, such as `user:a@b.c`, `robot:r`, `group:g` or `allClusterUsers`.
        subject: String,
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
    let request = GetRoleBindingRequest { resource: Some(target.resource(&server)) };
    let response = server.call(server.auth().get_role_binding(request)).await;
    let binding =
        response.map_err(|status| failure_without_code(&status))?.binding.unwrap_or_default();

    let roles_by_principal = binding
        .entries
        .iter()
        .map(|(principal, roles)| (principal.clone(), roles.roles.keys().cloned().collect()));
    let json = BindingsJson { bindings: roles_by_principal.collect() };
    shown.print(&lines(binding), &json)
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
    let (target, roles, principal) = match command {
        SetRoles::Cluster { roles, subject } => (BindingResource::Cluster, roles, subject),
        SetRoles::Enterprise { roles, subject } => (BindingResource::Enterprise, roles, subject),
        SetRoles::Project { project, roles, subject } => {
            (BindingResource::Project { project }, roles, subject)
        }
        SetRoles::Repo { repo, roles, subject, project } => {
            (BindingResource::Repo { repo, project }, roles, subject)
        }
    };

    let server = Server::open(invocation, target.context_kind()).await?;
    let change = format!("Set the roles of {principal} to {roles}");
    let roles = match roles.as_str() {
        "none" => Vec::new(),
        roles => roles.split(',').map(str::to_owned).collect(),
    };
    if server.is_muster()
        && matches!(target, BindingResource::Cluster | BindingResource::Enterprise)
    {
        let new_roles = ServerRoles { principal: principal.clone(), roles: roles.clone() };
        confirm_own_loss(&server, new_roles).await?;
    }

    let resource = Some(target.resource(&server));
    let grants_robot_user = roles.iter().any(|role| role == "robotUser");
    let request = ModifyRoleBindingRequest { resource, principal, roles };
    let response = server.call(server.auth().modify_role_binding(request)).await;
    response.map_err(|status| failure_without_code(&status))?;

    server.confirm(&change);
    if grants_robot_user {
        output::write_stderr_line(ROBOT_USER);
    }
    Ok(())
}

/// The change itself reports all errors, so a failed plan is ignored.
async fn confirm_own_loss(server: &Server, change: ServerRoles) -> Result<(), Failure> {
    // A caller who may change roles is an administrator, and loses nothing while that role stays.
    if change.roles.iter().any(|role| role == "clusterAdmin") {
        return Ok(());
    }

    let steps = vec![PlanStep { request: Some(Step::SetRoles(change)) }];
    let request = PlanRequest { steps, ..PlanRequest::default() };
    let plan = Box::pin(server.call(server.management().plan(request))).await.unwrap_or_default();
    let lines = muster_views::effects::lines(&plan.effects.unwrap_or_default());
    lines.iter().try_for_each(|line| confirm::ask_or_warn(line))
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
