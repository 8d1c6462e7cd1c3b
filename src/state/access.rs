//! Access rules of all RPCs. An RPC that sends a command has the rule of the command, which is
//! authorized when it is applied. The handlers of other RPCs authorize with the rule in this table.

use muster_proto::auth_v2::Permission as P;
use muster_proto::muster::log::v1::{
    ActivateAuth, ActivateEnterprise, ActivateLicense, AddCluster, Caller, ConfigureAuth,
    ConfigureIdentity, ConfirmRestore, CreateClient, CreateConnector, DeactivateAuth,
    DeactivateEnterprise, DeclareOutage, DeleteClient, DeleteCluster, DeleteConnector,
    DeleteExpiredTokens, DeleteIdentity, EndMaintenance, HeartbeatEnterprise, IssueRobotToken,
    ModifyMembers, ModifyRoleBinding, RecordHeartbeats, Rejection, RemoveLicenseAndClusters,
    RemoveReceiver, RestoreToken, RetryDeliveries, RevokeToken, RevokeTokensOf, RotateRootToken,
    SetClusterAttributes, SetGroups, SetReceiver, StartMaintenance, UpdateClient, UpdateCluster,
    UpdateConnector,
};

use self::AccessRule::{Open, Permission, PermissionIfAuthOn, Token, TokenIfAuthOn};
use crate::state::State;
use crate::state::command::ReplicatedCommand as _;
use crate::state::time::LogTime;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRule {
    Open,
    /// Auth must be on, and the token valid.
    Token,
    /// A valid token; nothing while auth is off.
    TokenIfAuthOn,
    /// Auth must be on, and the caller needs this permission on the server.
    Permission(P),
    /// This permission on the server; nothing while auth is off.
    PermissionIfAuthOn(P),
    /// Only components of the server itself.
    Internal,
}

const FLEET_READ: AccessRule = PermissionIfAuthOn(P::ClusterLicenseListClusters);
/// For reading the state of replicas.
const OPERATOR_READ: AccessRule = PermissionIfAuthOn(P::ClusterDebugDump);
/// For changing the group; only administrators have this permission.
const OPERATOR_CHANGE: AccessRule = PermissionIfAuthOn(P::ClusterEnterprisePause);

pub fn rpc_rule(path: &str) -> Option<AccessRule> {
    RPC_RULES.iter().find(|(known, _)| *known == path).map(|(_, rule)| *rule)
}

/// All RPCs, ordered by path.
pub static RPC_RULES: [(&str, AccessRule); 92] = [
    ("/admin_v2.API/InspectCluster", Open),
    ("/auth_v2.API/Activate", ActivateAuth::ACCESS),
    ("/auth_v2.API/Authenticate", Open),
    ("/auth_v2.API/Authorize", Token),
    ("/auth_v2.API/Deactivate", DeactivateAuth::ACCESS),
    ("/auth_v2.API/DeleteExpiredAuthTokens", DeleteExpiredTokens::ACCESS),
    ("/auth_v2.API/ExtractAuthTokens", Permission(P::ClusterAuthExtractTokens)),
    ("/auth_v2.API/GetConfiguration", Permission(P::ClusterAuthGetConfig)),
    ("/auth_v2.API/GetGroups", Token),
    ("/auth_v2.API/GetGroupsForPrincipal", Permission(P::ClusterAuthGetGroups)),
    ("/auth_v2.API/GetOIDCLogin", Open),
    ("/auth_v2.API/GetPermissions", Token),
    (
        "/auth_v2.API/GetPermissionsForPrincipal",
        Permission(P::ClusterAuthGetPermissionsForPrincipal),
    ),
    ("/auth_v2.API/GetRobotToken", IssueRobotToken::ACCESS),
    ("/auth_v2.API/GetRoleBinding", Token),
    ("/auth_v2.API/GetRolesForPermission", Token),
    ("/auth_v2.API/GetUsers", Permission(P::ClusterAuthGetGroupUsers)),
    ("/auth_v2.API/ModifyMembers", ModifyMembers::ACCESS),
    ("/auth_v2.API/ModifyRoleBinding", ModifyRoleBinding::ACCESS),
    ("/auth_v2.API/RestoreAuthToken", RestoreToken::ACCESS),
    ("/auth_v2.API/RevokeAuthToken", RevokeToken::ACCESS),
    ("/auth_v2.API/RevokeAuthTokensForUser", RevokeTokensOf::ACCESS),
    ("/auth_v2.API/RotateRootToken", RotateRootToken::ACCESS),
    ("/auth_v2.API/SetConfiguration", ConfigureAuth::ACCESS),
    ("/auth_v2.API/SetGroupsForUser", SetGroups::ACCESS),
    ("/auth_v2.API/WhoAmI", Token),
    ("/enterprise_v2.API/Activate", ActivateEnterprise::ACCESS),
    ("/enterprise_v2.API/Deactivate", DeactivateEnterprise::ACCESS),
    ("/enterprise_v2.API/GetActivationCode", PermissionIfAuthOn(P::ClusterEnterpriseGetCode)),
    ("/enterprise_v2.API/GetState", Open),
    ("/enterprise_v2.API/Heartbeat", HeartbeatEnterprise::ACCESS),
    ("/enterprise_v2.API/Pause", PermissionIfAuthOn(P::ClusterEnterprisePause)),
    ("/enterprise_v2.API/PauseStatus", TokenIfAuthOn),
    ("/enterprise_v2.API/Unpause", PermissionIfAuthOn(P::ClusterEnterprisePause)),
    ("/grpc.health.v1.Health/Check", Open),
    ("/grpc.health.v1.Health/Watch", Open),
    ("/identity_v2.API/CreateIDPConnector", CreateConnector::ACCESS),
    ("/identity_v2.API/CreateOIDCClient", CreateClient::ACCESS),
    ("/identity_v2.API/DeleteAll", DeleteIdentity::ACCESS),
    ("/identity_v2.API/DeleteIDPConnector", DeleteConnector::ACCESS),
    ("/identity_v2.API/DeleteOIDCClient", DeleteClient::ACCESS),
    ("/identity_v2.API/GetIdentityServerConfig", Permission(P::ClusterIdentityGetConfig)),
    ("/identity_v2.API/GetIDPConnector", Permission(P::ClusterIdentityGetIdp)),
    ("/identity_v2.API/GetOIDCClient", Permission(P::ClusterIdentityGetOidcClient)),
    ("/identity_v2.API/ListIDPConnectors", Permission(P::ClusterIdentityListIdps)),
    ("/identity_v2.API/ListOIDCClients", Permission(P::ClusterIdentityListOidcClients)),
    ("/identity_v2.API/SetIdentityServerConfig", ConfigureIdentity::ACCESS),
    ("/identity_v2.API/UpdateIDPConnector", UpdateConnector::ACCESS),
    ("/identity_v2.API/UpdateOIDCClient", UpdateClient::ACCESS),
    ("/license_v2.API/Activate", ActivateLicense::ACCESS),
    ("/license_v2.API/AddCluster", AddCluster::ACCESS),
    ("/license_v2.API/DeleteAll", RemoveLicenseAndClusters::ACCESS),
    ("/license_v2.API/DeleteCluster", DeleteCluster::ACCESS),
    ("/license_v2.API/GetActivationCode", PermissionIfAuthOn(P::ClusterLicenseGetCode)),
    ("/license_v2.API/Heartbeat", RecordHeartbeats::ACCESS),
    ("/license_v2.API/ListClusters", PermissionIfAuthOn(P::ClusterLicenseListClusters)),
    ("/license_v2.API/ListUserClusters", TokenIfAuthOn),
    ("/license_v2.API/UpdateCluster", UpdateCluster::ACCESS),
    ("/muster.v1.Audit/Export", PermissionIfAuthOn(P::ClusterGetPachdLogs)),
    ("/muster.v1.Audit/List", PermissionIfAuthOn(P::ClusterGetPachdLogs)),
    ("/muster.v1.Fleet/DeclareOutage", DeclareOutage::ACCESS),
    ("/muster.v1.Fleet/Describe", FLEET_READ),
    ("/muster.v1.Fleet/EndMaintenance", EndMaintenance::ACCESS),
    ("/muster.v1.Fleet/Events", FLEET_READ),
    ("/muster.v1.Fleet/List", FLEET_READ),
    ("/muster.v1.Fleet/SetAttributes", SetClusterAttributes::ACCESS),
    ("/muster.v1.Fleet/StartMaintenance", StartMaintenance::ACCESS),
    ("/muster.v1.Fleet/Summary", FLEET_READ),
    ("/muster.v1.Fleet/Watch", FLEET_READ),
    ("/muster.v1.Membership/Abandon", OPERATOR_CHANGE),
    ("/muster.v1.Membership/Configure", OPERATOR_CHANGE),
    ("/muster.v1.Membership/Join", Open),
    ("/muster.v1.Membership/MintJoinToken", OPERATOR_CHANGE),
    ("/muster.v1.Membership/Promote", OPERATOR_CHANGE),
    ("/muster.v1.Membership/Remove", OPERATOR_CHANGE),
    ("/muster.v1.Membership/Replace", OPERATOR_CHANGE),
    ("/muster.v1.Notification/List", FLEET_READ),
    ("/muster.v1.Notification/Remove", RemoveReceiver::ACCESS),
    ("/muster.v1.Notification/Retry", RetryDeliveries::ACCESS),
    ("/muster.v1.Notification/Set", SetReceiver::ACCESS),
    ("/muster.v1.Notification/Test", OPERATOR_CHANGE),
    ("/muster.v1.Provider/CheckConnector", CreateConnector::ACCESS),
    ("/muster.v1.Provider/RotateSigningKey", Permission(P::ClusterIdentitySetConfig)),
    ("/muster.v1.Replica/Diagnostics", OPERATOR_READ),
    ("/muster.v1.Replica/FetchSnapshot", OPERATOR_CHANGE),
    ("/muster.v1.Replica/Group", OPERATOR_READ),
    ("/muster.v1.Replica/SaveSnapshot", OPERATOR_CHANGE),
    ("/muster.v1.Replica/Status", OPERATOR_READ),
    ("/muster.v1.Replica/TransferLeader", OPERATOR_CHANGE),
    ("/muster.v1.Restore/Confirm", ConfirmRestore::ACCESS),
    ("/muster.v1.Restore/Status", PermissionIfAuthOn(P::ClusterLicenseListClusters)),
    ("/versionpb_v2.API/GetVersion", Open),
];

impl State {
    /// As [`State::authorize_caller`], without the principal. Reads pass the current time: a token
    /// may have expired since the last log entry.
    pub fn check_access(
        &self,
        caller: Option<&Caller>,
        need: AccessRule,
        now: LogTime,
    ) -> Result<(), Rejection> {
        self.authorize_caller(caller, need, now).map(|_| ())
    }
}
