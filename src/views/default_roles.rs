//! The roles that pachd gives everybody who can sign in. With a central login, that is the whole company.

use crate::shell::quote;
use muster_pachyderm::auth_v2::{Resource, ResourceType};
use muster_state::auth::principal::ALL_CLUSTER_USERS;

pub const DEFAULT_PROJECT: &str = "default";

#[derive(Clone, Copy)]
pub struct DefaultRole {
    pub role: &'static str,
    /// Empty for the whole cluster.
    pub project: &'static str,
}

pub const DEFAULT_ROLES: [DefaultRole; 2] = [
    DefaultRole { role: "projectCreator", project: "" },
    DefaultRole { role: "projectWriter", project: DEFAULT_PROJECT },
];

impl DefaultRole {
    pub fn resource(self) -> Resource {
        let kind =
            if self.project.is_empty() { ResourceType::Cluster } else { ResourceType::Project };
        Resource { r#type: kind.into(), name: self.project.to_owned() }
    }

    /// As the access report names it.
    pub fn resource_text(self) -> String {
        if self.project.is_empty() {
            "cluster".to_owned()
        } else {
            format!("project {}", self.project)
        }
    }

    /// The command for a policy that gives the role back to everybody.
    pub fn opening_command(self, cluster: &str) -> String {
        let DefaultRole { role, project } = self;
        let name = format!("{cluster}-{role}").to_lowercase();
        let scope =
            if project.is_empty() { String::new() } else { format!(" --project {project}") };
        format!(
            "muster policy create {} --cluster {} --principal {ALL_CLUSTER_USERS} --role {role}{scope}",
            quote(&name),
            quote(cluster)
        )
    }
}
