//! Role bindings: the roles of each principal on each resource.

use std::sync::Arc;

use imbl::OrdMap;
use muster_log::{Rejection, RejectionKind};
use muster_pachyderm::auth_v2::ResourceType;

use crate::auth::roles;
use crate::auth::roles::Role;
use crate::{limits, rejection};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// The server itself.
    Cluster,
    Project(Arc<str>),
    /// Project name and repo name.
    Repo(Arc<str>, Arc<str>),
}

/// The roles on one resource, by principal.
pub type Binding = OrdMap<Arc<str>, Roles>;

/// At least one role, ordered by name and without duplicates.
pub type Roles = Arc<[&'static Role]>;

#[derive(Clone, Debug, Default)]
pub struct Bindings {
    by_resource: OrdMap<Resource, Binding>,
}

impl Resource {
    /// Converts a resource from protobuf. Spec repos have no role bindings. Fails if the type has
    /// no role bindings, or a repo's name is not `<project>/<repo>`.
    pub fn from_proto(given: &muster_log::Resource) -> Result<Resource, Rejection> {
        limits::check_text("resource.name", &given.name, limits::PRINCIPAL_BYTES_MAX)?;
        match ResourceType::try_from(given.r#type) {
            Ok(ResourceType::Cluster) => Ok(Resource::Cluster),
            Ok(ResourceType::Project) => Ok(Resource::Project(Arc::from(given.name.as_str()))),
            Ok(ResourceType::Repo) => Resource::repo(&given.name),
            _ => Err(Rejection {
                resource_type: given.r#type,
                ..rejection::new(RejectionKind::ResourceTypeUnknown)
            }),
        }
    }

    /// A repo by its name `<project>/<repo>`. Fails if the name has another format.
    pub fn repo(name: &str) -> Result<Resource, Rejection> {
        match name.split_once('/') {
            Some((project, repo)) if !project.is_empty() && !repo.is_empty() => {
                Ok(Resource::Repo(Arc::from(project), Arc::from(repo)))
            }
            _ => Err(Rejection {
                resource_name: name.to_owned(),
                ..rejection::new(RejectionKind::ResourceNameInvalid)
            }),
        }
    }

    pub fn kind(&self) -> ResourceType {
        match self {
            Resource::Cluster => ResourceType::Cluster,
            Resource::Project(_) => ResourceType::Project,
            Resource::Repo(..) => ResourceType::Repo,
        }
    }

    /// The name; empty for the cluster.
    pub fn name(&self) -> String {
        match self {
            Resource::Cluster => String::new(),
            Resource::Project(name) => name.as_ref().to_owned(),
            Resource::Repo(project, repo) => format!("{project}/{repo}"),
        }
    }

    /// The resources whose bindings apply to this one: cluster, project, repo.
    pub(super) fn hierarchy(&self) -> Vec<Resource> {
        match self {
            Resource::Cluster => vec![Resource::Cluster],
            Resource::Project(_) => vec![Resource::Cluster, self.clone()],
            Resource::Repo(project, _) => {
                vec![Resource::Cluster, Resource::Project(Arc::clone(project)), self.clone()]
            }
        }
    }

    pub(crate) fn to_proto(&self) -> muster_log::Resource {
        muster_log::Resource { r#type: self.kind().into(), name: self.name() }
    }

    pub(super) fn rejection(&self, kind: RejectionKind) -> Rejection {
        Rejection {
            resource_type: self.kind().into(),
            resource_name: self.name(),
            ..rejection::new(kind)
        }
    }
}

impl Bindings {
    pub fn get(&self, resource: &Resource) -> Option<&Binding> {
        self.by_resource.get(resource)
    }

    /// All role bindings, ordered by resource.
    pub fn iter(&self) -> impl Iterator<Item = (&Resource, &Binding)> {
        self.by_resource.iter()
    }

    /// Number of resources plus their entries, which [`limits::BINDINGS_MAX`] limits. Counted each
    /// time: there are few resources.
    pub fn size(&self) -> usize {
        self.by_resource.values().map(|binding| 1 + binding.len()).sum()
    }

    pub(crate) fn create(&mut self, resource: Resource) {
        self.by_resource.entry(resource).or_default();
    }

    /// Replaces the roles of a principal. Nothing happens if the resource has no role binding.
    pub(crate) fn set(&mut self, resource: &Resource, principal: &str, roles: Vec<&'static Role>) {
        let Some(binding) = self.by_resource.get_mut(resource) else {
            return;
        };
        if roles.is_empty() {
            binding.remove(principal);
        } else {
            binding.insert(Arc::from(principal), Arc::from(roles));
        }
    }
}

/// The roles that a binding may name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RoleSet {
    /// Only the roles that Pachyderm has.
    Pachyderm,
    /// Pachyderm's roles, and those that Muster has at this feature level.
    AtLevel(u32),
}

impl RoleSet {
    pub(crate) const ALL: RoleSet = RoleSet::AtLevel(crate::level::NEWEST);

    fn find(self, name: &str) -> Option<&'static Role> {
        let role = roles::role(name)?;
        let Some(feature) = role.feature() else { return Some(role) };
        match self {
            RoleSet::AtLevel(level) if level >= feature.level() => Some(role),
            RoleSet::AtLevel(_) | RoleSet::Pachyderm => None,
        }
    }
}

/// Checks the spelling of a principal and its roles, as the newest feature level does.
pub fn check_names_on_cluster(principal: &str, roles: &[String]) -> Result<(), Rejection> {
    super::principal::check_bindable(principal)?;
    find_roles(roles, ResourceType::Cluster, RoleSet::ALL).map(drop)
}

/// Finds roles by name. Rejects unknown ones and those that do not apply to this resource type.
pub(crate) fn find_roles(
    names: &[String],
    kind: ResourceType,
    role_set: RoleSet,
) -> Result<Vec<&'static Role>, Rejection> {
    let mut roles = Vec::new();
    for name in names {
        let Some(role) = role_set.find(name) else {
            limits::check_text("role", name, limits::PRINCIPAL_BYTES_MAX)?;
            return Err(rejection::with_subject(RejectionKind::RoleUnknown, name));
        };
        if !role.bindable.contains(&kind) {
            return Err(Rejection {
                resource_type: kind.into(),
                ..rejection::with_subject(RejectionKind::RoleNotBindable, name)
            });
        }
        roles.push(role);
    }

    roles.sort_by_key(|role| role.name);
    roles.dedup();
    Ok(roles)
}

/// A resource as the audit log names it.
pub(super) fn describe(resource: Option<&muster_log::Resource>) -> String {
    let Some(resource) = resource else { return String::new() };
    let kind = ResourceType::try_from(resource.r#type).unwrap_or_default().as_str_name();
    format!("{kind} {}", resource.name).trim_end().to_owned()
}
