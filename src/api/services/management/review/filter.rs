//! Which rows a request asks for.

use std::collections::BTreeSet;

use muster_pachyderm::auth_v2::Permission;
use muster_proto::v1::ListAccessRequest;
use muster_state::auth::principal::{ALL_CLUSTER_USERS, GROUP_PREFIX};
use muster_state::auth::roles::{self, ROLES};
use muster_state::auth::user_name::UserName;
use tonic::Status;

use super::super::names::ResolvedName;

/// A role on a cluster applies to its projects if it has one of these.
const ON_PROJECTS: [Permission; 5] = [
    // Whoever may get the token of any robot has the roles of all robots.
    Permission::ClusterAuthGetRobotToken,
    Permission::RepoRead,
    Permission::ProjectListRepo,
    Permission::ProjectCreateRepo,
    Permission::ProjectModifyBindings,
];

#[derive(Default)]
pub(super) struct RowFilter {
    /// Case-folded; empty = all.
    principals: BTreeSet<String>,
    /// Empty = all.
    roles: Vec<&'static str>,
    /// Empty = all.
    project: String,
    repo: String,
    pub(super) findings_only: bool,
    pub(super) collapse_groups: bool,
    pub(super) collapse_repos: bool,
}

/// Where the project or repo of a filter is in one cluster.
pub(super) struct Places(BTreeSet<String>);

impl RowFilter {
    pub(super) fn new(
        request: &ListAccessRequest,
        names: &[ResolvedName],
    ) -> Result<RowFilter, Status> {
        let mut principals = BTreeSet::new();
        for ResolvedName { principal, addresses, .. } in names {
            if !principal.starts_with(GROUP_PREFIX) {
                principals.insert(UserName::folded(ALL_CLUSTER_USERS));
            }
            principals.extend(addresses.iter().chain([principal]).map(|it| UserName::folded(it)));
        }

        // A mistyped role would match nothing, which a reader would take for good news.
        let mut roles = Vec::new();
        for name in &request.roles {
            let Some(role) = ROLES.iter().find(|role| role.name.eq_ignore_ascii_case(name)) else {
                let known = ROLES.map(|role| role.name).join(", ");
                return Err(Status::invalid_argument(format!("each role must be one of {known}")));
            };
            roles.push(role.name);
        }

        let (project, repo) =
            request.repo.split_once('/').unwrap_or((&request.project, &request.repo));
        if !request.project.is_empty() && request.project != project {
            return Err(Status::invalid_argument(
                "the repo is in another project than the given one",
            ));
        }
        Ok(RowFilter {
            principals,
            roles,
            project: project.trim().to_owned(),
            repo: repo.trim().to_owned(),
            findings_only: request.findings_only,
            collapse_groups: request.collapse_groups,
            collapse_repos: request.collapse_repos,
        })
    }

    /// The case-folded principals, or none if the filter admits all.
    pub(super) fn principals(&self) -> Option<&BTreeSet<String>> {
        if self.principals.is_empty() { None } else { Some(&self.principals) }
    }

    pub(super) fn collapses_groups(&self) -> bool {
        self.collapse_groups && self.principals.is_empty()
    }

    /// Whether the members of a named group get rows.
    pub(super) fn names_group(&self) -> bool {
        !self.collapse_groups && self.principals.iter().any(|it| it.starts_with(GROUP_PREFIX))
    }

    pub(super) fn admits_principal(&self, principal: &str) -> bool {
        self.principals.is_empty() || self.principals.contains(&UserName::folded(principal))
    }

    /// `holder` is the principal of the binding.
    pub(super) fn admits_row(&self, principal: &str, holder: &str) -> bool {
        self.admits_principal(principal) || (self.names_group() && self.admits_principal(holder))
    }

    /// `role` is none for a row without a role.
    pub(super) fn admits_role(&self, role: Option<&str>) -> bool {
        match role {
            Some(role) => self.roles.is_empty() || self.roles.contains(&role),
            None => self.roles.is_empty() && !self.names_resource(),
        }
    }

    pub(super) fn names_resource(&self) -> bool {
        !self.project.is_empty() || !self.repo.is_empty()
    }

    /// Finds the projects with the filter's resource among a cluster's resources. None if the cluster lacks it.
    pub(super) fn places<'a>(
        &self,
        resources: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Option<Places> {
        if !self.names_resource() {
            return Some(Places(BTreeSet::new()));
        }
        let matching = resources.filter(|(project, repo)| {
            (self.project.is_empty() || self.project == *project)
                && (self.repo.is_empty() || self.repo == *repo)
        });
        let projects: BTreeSet<&str> = matching.map(|(project, _)| project).collect();
        (!projects.is_empty()).then(|| Places(projects.into_iter().map(str::to_owned).collect()))
    }

    /// Whether a role on this project and repo applies to the filter's resource.
    pub(super) fn admits_resource(
        &self,
        places: &Places,
        project: &str,
        repo: &str,
        role: &str,
    ) -> bool {
        if !self.names_resource() {
            return true;
        }
        if project.is_empty() && repo.is_empty() {
            // A role of a later pachd may well apply.
            return roles::role(role)
                .is_none_or(|role| ON_PROJECTS.into_iter().any(|it| role.permits(it)));
        }
        places.0.contains(project) && (repo.is_empty() || self.repo.is_empty() || self.repo == repo)
    }

    /// For the warning that no cluster has it.
    pub(super) fn resource_text(&self) -> String {
        super::rows::resource_text(&self.project, &self.repo)
    }
}
