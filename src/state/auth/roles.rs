//! Pachyderm's seventeen roles, Muster's `fleetViewer`, `accessViewer` and `onCall`, and their permissions.

use std::fmt;

use muster_pachyderm::auth_v2::ResourceType::{Cluster, Project, Repo};
use muster_pachyderm::auth_v2::{Permission as P, ResourceType};

use crate::access::AccessRule;
use crate::level::Feature;

pub struct Role {
    /// Name of the role; case-sensitive.
    pub name: &'static str,
    /// The roles whose permissions this role has too.
    includes: &'static [&'static Role],
    /// The permissions in addition to the included roles.
    adds: &'static [P],
    /// Resource types on which the role can be bound.
    pub bindable: &'static [ResourceType],
    /// Resource types for which the role is listed among a principal's roles.
    pub returned_for: &'static [ResourceType],
}

/// All roles, ordered by name.
pub static ROLES: [&Role; 20] = [
    &ACCESS_VIEWER,
    &CLUSTER_ADMIN,
    &DEBUGGER,
    &FLEET_VIEWER,
    &IDENTITY_ADMIN,
    &IDP_ADMIN,
    &LICENSE_ADMIN,
    &LOKI_LOG_READER,
    &OIDC_APP_ADMIN,
    &ON_CALL,
    &PACHD_LOG_READER,
    &PROJECT_CREATOR,
    &PROJECT_OWNER,
    &PROJECT_VIEWER,
    &PROJECT_WRITER,
    &REPO_OWNER,
    &REPO_READER,
    &REPO_WRITER,
    &ROBOT_USER,
    &SECRET_ADMIN,
];

pub fn role(name: &str) -> Option<&'static Role> {
    ROLES.iter().find(|role| role.name == name).copied()
}

/// The least powerful role that passes an access rule on the server.
pub fn least_for_rule(rule: AccessRule) -> Option<&'static Role> {
    least(|role| role.passes(rule))
}

/// The least powerful role that has all of these permissions.
pub fn least_with(permissions: &[P]) -> Option<&'static Role> {
    least(|role| permissions.iter().all(|permission| role.permits(*permission)))
}

fn least(is_sufficient: impl Fn(&Role) -> bool) -> Option<&'static Role> {
    let sufficient = ROLES.into_iter().filter(|role| is_sufficient(role));
    // `onCall` has the permissions of `fleetViewer`, which it includes, but passes more rules.
    sufficient.min_by_key(|role| (role.permissions().len(), role.includes.len()))
}

impl Role {
    /// For a role that Pachyderm does not have: the feature from which it can be bound.
    pub(crate) fn feature(&self) -> Option<Feature> {
        let own_roles = [
            (&FLEET_VIEWER, Feature::FleetViewer),
            (&ACCESS_VIEWER, Feature::AccessReports),
            (&ON_CALL, Feature::OnCall),
        ];
        own_roles.into_iter().find(|(role, _)| *role == self).map(|(_, feature)| feature)
    }

    /// Whether a caller with a valid token and this role on the server passes the rule.
    pub fn passes(&self, rule: AccessRule) -> bool {
        match rule {
            AccessRule::Open | AccessRule::Token | AccessRule::TokenIfAuthOn => true,
            AccessRule::Permission(permission) | AccessRule::PermissionIfAuthOn(permission) => {
                self.permits(permission)
            }
            AccessRule::View(permission) => self.permits(permission) || self.covers(&FLEET_VIEWER),
            AccessRule::Respond(permission) => self.permits(permission) || self.covers(&ON_CALL),
            AccessRule::Internal => false,
        }
    }

    fn covers(&self, other: &Role) -> bool {
        self == other || self.includes.iter().any(|role| role.covers(other))
    }

    pub fn permits(&self, permission: P) -> bool {
        self.adds.contains(&permission) || self.includes.iter().any(|role| role.permits(permission))
    }

    /// All permissions of the role, ordered by number.
    pub fn permissions(&self) -> Vec<P> {
        PERMISSIONS.iter().copied().filter(|permission| self.permits(*permission)).collect()
    }
}

impl fmt::Debug for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl PartialEq for Role {
    fn eq(&self, other: &Role) -> bool {
        self.name == other.name
    }
}

impl Eq for Role {}

/// For auditors and the help desk: reads who has access, and the audit log, but changes nothing.
static ACCESS_VIEWER: Role = Role {
    name: "accessViewer",
    includes: &[],
    adds: &[P::ClusterGetBindings, P::ClusterLicenseListClusters, P::ClusterGetPachdLogs],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

pub(super) static CLUSTER_ADMIN: Role = Role {
    name: "clusterAdmin",
    includes: &[],
    adds: &PERMISSIONS,
    bindable: &[Cluster],
    returned_for: &[Cluster, Project, Repo],
};

static DEBUGGER: Role = Role {
    name: "debugger",
    includes: &[],
    adds: &[P::ClusterDebugDump, P::ClusterGetPachdLogs, P::ClusterGetLokiLogs],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

/// Can look at the fleet and the group, but neither change anything nor read a secret.
static FLEET_VIEWER: Role = Role {
    name: "fleetViewer",
    includes: &[],
    adds: &[P::ClusterLicenseListClusters],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

static IDENTITY_ADMIN: Role = Role {
    name: "identityAdmin",
    includes: &[],
    adds: &[P::ClusterIdentitySetConfig, P::ClusterIdentityGetConfig],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

static IDP_ADMIN: Role = Role {
    name: "idpAdmin",
    includes: &[],
    adds: &[
        P::ClusterIdentityCreateIdp,
        P::ClusterIdentityUpdateIdp,
        P::ClusterIdentityListIdps,
        P::ClusterIdentityGetIdp,
        P::ClusterIdentityDeleteIdp,
    ],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

static LICENSE_ADMIN: Role = Role {
    name: "licenseAdmin",
    includes: &[],
    adds: &[
        P::ClusterLicenseActivate,
        P::ClusterLicenseGetCode,
        P::ClusterLicenseAddCluster,
        P::ClusterLicenseUpdateCluster,
        P::ClusterLicenseDeleteCluster,
        P::ClusterLicenseListClusters,
    ],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

static LOKI_LOG_READER: Role = Role {
    name: "lokiLogReader",
    includes: &[],
    adds: &[P::ClusterGetLokiLogs],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

static OIDC_APP_ADMIN: Role = Role {
    name: "oidcAppAdmin",
    includes: &[],
    adds: &[
        P::ClusterIdentityDeleteOidcClient,
        P::ClusterIdentityCreateOidcClient,
        P::ClusterIdentityUpdateOidcClient,
        P::ClusterIdentityListOidcClients,
        P::ClusterIdentityGetOidcClient,
    ],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

/// Can also acknowledge incidents and manage silences: see [`AccessRule::Respond`].
static ON_CALL: Role = Role {
    name: "onCall",
    includes: &[&FLEET_VIEWER],
    adds: &[],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

static PACHD_LOG_READER: Role = Role {
    name: "pachdLogReader",
    includes: &[],
    adds: &[P::ClusterGetPachdLogs],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

pub(super) static PROJECT_CREATOR: Role = Role {
    name: "projectCreator",
    includes: &[],
    adds: &[P::ProjectCreate],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

static PROJECT_OWNER: Role = Role {
    name: "projectOwner",
    includes: &[&REPO_OWNER, &PROJECT_WRITER],
    adds: &[P::ProjectDelete, P::ProjectModifyBindings, P::ProjectSetDefaults],
    bindable: &[Cluster, Project],
    returned_for: &[Project, Repo],
};

static PROJECT_VIEWER: Role = Role {
    name: "projectViewer",
    includes: &[],
    adds: &[P::ProjectListRepo],
    bindable: &[Cluster, Project],
    returned_for: &[Project],
};

static PROJECT_WRITER: Role = Role {
    name: "projectWriter",
    includes: &[&PROJECT_VIEWER],
    adds: &[P::ProjectCreateRepo],
    bindable: &[Cluster, Project],
    returned_for: &[Project],
};

static REPO_OWNER: Role = Role {
    name: "repoOwner",
    includes: &[&REPO_WRITER],
    adds: &[P::RepoModifyBindings, P::RepoDelete],
    bindable: &[Cluster, Project, Repo],
    returned_for: &[Repo],
};

pub(super) static REPO_READER: Role = Role {
    name: "repoReader",
    includes: &[],
    adds: &[
        P::RepoRead,
        P::RepoInspectCommit,
        P::RepoListCommit,
        P::RepoListBranch,
        P::RepoListFile,
        P::RepoInspectFile,
        P::RepoAddPipelineReader,
        P::RepoRemovePipelineReader,
        P::PipelineListJob,
    ],
    bindable: &[Cluster, Project, Repo],
    returned_for: &[Repo],
};

static REPO_WRITER: Role = Role {
    name: "repoWriter",
    includes: &[&REPO_READER],
    adds: &[
        P::RepoWrite,
        P::RepoDeleteCommit,
        P::RepoCreateBranch,
        P::RepoDeleteBranch,
        P::RepoAddPipelineWriter,
    ],
    bindable: &[Cluster, Project, Repo],
    returned_for: &[Repo],
};

static ROBOT_USER: Role = Role {
    name: "robotUser",
    includes: &[],
    adds: &[P::ClusterAuthGetRobotToken],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

static SECRET_ADMIN: Role = Role {
    name: "secretAdmin",
    includes: &[],
    adds: &[P::ClusterCreateSecret, P::ClusterListSecrets, P::SecretInspect, P::SecretDelete],
    bindable: &[Cluster],
    returned_for: &[Cluster],
};

/// All permissions of Pachyderm 2.11, ordered by number.
pub static PERMISSIONS: [P; 71] = [
    P::ClusterModifyBindings,
    P::ClusterGetBindings,
    P::ClusterAuthActivate,
    P::ClusterAuthDeactivate,
    P::ClusterAuthGetConfig,
    P::ClusterAuthSetConfig,
    P::ClusterAuthModifyGroupMembers,
    P::ClusterAuthGetGroups,
    P::ClusterAuthGetGroupUsers,
    P::ClusterAuthExtractTokens,
    P::ClusterAuthRestoreToken,
    P::ClusterEnterpriseActivate,
    P::ClusterEnterpriseHeartbeat,
    P::ClusterEnterpriseGetCode,
    P::ClusterEnterpriseDeactivate,
    P::ClusterIdentitySetConfig,
    P::ClusterIdentityGetConfig,
    P::ClusterIdentityCreateIdp,
    P::ClusterIdentityUpdateIdp,
    P::ClusterIdentityListIdps,
    P::ClusterIdentityGetIdp,
    P::ClusterIdentityDeleteIdp,
    P::ClusterIdentityCreateOidcClient,
    P::ClusterIdentityUpdateOidcClient,
    P::ClusterIdentityListOidcClients,
    P::ClusterIdentityGetOidcClient,
    P::ClusterIdentityDeleteOidcClient,
    P::ClusterDebugDump,
    P::ClusterLicenseActivate,
    P::ClusterLicenseGetCode,
    P::ClusterLicenseAddCluster,
    P::ClusterLicenseUpdateCluster,
    P::ClusterLicenseDeleteCluster,
    P::ClusterLicenseListClusters,
    P::ClusterDeleteAll,
    P::ClusterAuthGetRobotToken,
    P::ClusterAuthDeleteExpiredTokens,
    P::ClusterAuthGetPermissionsForPrincipal,
    P::ClusterAuthRevokeUserTokens,
    P::ClusterCreateSecret,
    P::ClusterListSecrets,
    P::SecretDelete,
    P::SecretInspect,
    P::ClusterAuthRotateRootToken,
    P::ClusterGetPachdLogs,
    P::ClusterEnterprisePause,
    P::ClusterGetLokiLogs,
    P::ClusterEditClusterMetadata,
    P::RepoRead,
    P::RepoWrite,
    P::RepoModifyBindings,
    P::RepoDelete,
    P::RepoInspectCommit,
    P::RepoListCommit,
    P::RepoDeleteCommit,
    P::RepoCreateBranch,
    P::RepoListBranch,
    P::RepoDeleteBranch,
    P::RepoInspectFile,
    P::RepoListFile,
    P::RepoAddPipelineReader,
    P::RepoRemovePipelineReader,
    P::RepoAddPipelineWriter,
    P::PipelineListJob,
    P::ClusterSetDefaults,
    P::ProjectSetDefaults,
    P::ProjectCreate,
    P::ProjectDelete,
    P::ProjectListRepo,
    P::ProjectCreateRepo,
    P::ProjectModifyBindings,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_listed_once_in_the_order_of_their_numbers() {
        assert!(PERMISSIONS.windows(2).all(|pair| i32::from(pair[0]) < i32::from(pair[1])));
    }

    #[test]
    fn roles_are_found_by_their_exact_name() {
        assert!(ROLES.windows(2).all(|pair| pair[0].name < pair[1].name));
        assert_eq!(role("repoOwner"), Some(&REPO_OWNER));
        assert_eq!(role("repoowner"), None);
    }

    #[test]
    fn roles_have_the_expected_number_of_permissions() {
        let counts: Vec<_> =
            ROLES.iter().map(|role| format!("{role:?} {}", role.permissions().len())).collect();
        assert_eq!(
            counts.join(", "),
            "accessViewer 3, clusterAdmin 71, debugger 3, fleetViewer 1, identityAdmin 2, idpAdmin 5, \
             licenseAdmin 6, lokiLogReader 1, oidcAppAdmin 5, onCall 1, pachdLogReader 1, projectCreator 1, \
             projectOwner 21, projectViewer 1, projectWriter 2, repoOwner 16, repoReader 9, \
             repoWriter 14, robotUser 1, secretAdmin 4"
        );
    }
}
