//! The role that the command line and the console recommend after a denial.

use muster_pachyderm::auth_v2::Permission;
use muster_replica::status::SUFFICIENT_ROLE_KEY;
use muster_state::auth::roles;
use tonic::Status;

/// The least powerful role that would do, in words that follow "the role". `None` for other failures.
pub fn role_to_ask_for(status: &Status) -> Option<&'static str> {
    let named = status.metadata().get(SUFFICIENT_ROLE_KEY).and_then(|name| name.to_str().ok());
    let role = if let Some(role) = named.and_then(roles::role) {
        role
    } else {
        let needed = needed_permissions(status.message())?;
        // Muster also shows the group without this permission.
        if needed == [Permission::ClusterDebugDump] {
            return Some("fleetViewer to see the group and its backups, or debugger for logs");
        }
        roles::least_with(&needed)?
    };

    // Few people need the audit log without the users and roles that it refers to.
    if role.name == "pachdLogReader" {
        return Some("accessViewer, or pachdLogReader for the audit log alone");
    }
    Some(role.name)
}

/// pachd and older servers name only the permissions.
fn needed_permissions(denial: &str) -> Option<Vec<Permission>> {
    let (_, rest) = denial.split_once("needs permissions [")?;
    let (names, _) = rest.split_once(']')?;
    names.split(' ').map(Permission::from_str_name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_names_the_smallest_role() {
        for (permissions, role) in [
            ("CLUSTER_LICENSE_LIST_CLUSTERS", Some("fleetViewer")),
            ("CLUSTER_LICENSE_LIST_CLUSTERS CLUSTER_LICENSE_ADD_CLUSTER", Some("licenseAdmin")),
            ("CLUSTER_AUTH_SET_CONFIG CLUSTER_LICENSE_ADD_CLUSTER", Some("clusterAdmin")),
            ("OF_A_LATER_RELEASE", None),
        ] {
            let denial = format!("robot:x … - needs permissions [{permissions}] on CLUSTER .");
            assert_eq!(role_to_ask_for(&Status::permission_denied(denial)), role);
        }
    }
}
