//! The table of all RPCs: who may call each one, what the audit log records of it, how large its
//! request may be, and which rate limits apply. The middleware and the handlers read only this table.
//!
//! An RPC that sends a command has the access rule of the command, which is authorized when it is
//! applied.

use muster_log::{
    AcknowledgeIncidents, ActivateAuth, ActivateEnterprise, ActivateLicense, AddCluster,
    AnnounceCa, ConfigureAuth, ConfigureIdentity, ConfirmPolicies, ConfirmRestore, CreateClient,
    CreateConnector, CreateEnrollmentToken, DeactivateAuth, DeactivateEnterprise, DeclareOutage,
    DeleteClient, DeleteCluster, DeleteConnector, DeleteExpiredTokens, DeleteIdentity,
    EndMaintenance, EndSessions, EnrollCluster, HeartbeatEnterprise, IssueRobotToken, LockUser,
    ModifyMembers, ModifyRoleBinding, RecordHeartbeats, RefreshAccess, RemoveAccessPolicy,
    RemoveLicenseAndClusters, RemoveReceiver, RequestRotation, RestoreToken, RetryDeliveries,
    RevokeEnrollmentToken, RevokeToken, RevokeTokensOf, RotateRootToken, SetAccessPolicy,
    SetClusterAttributes, SetGroups, SetReceiver, StartMaintenance, SubmitSecrets, UnlockPassword,
    UnlockUser, UpdateClient, UpdateCluster, UpdateConnector,
};
use muster_pachyderm::auth_v2::Permission as P;

use self::AuditPolicy::{Always, Deferred, Denials};
use self::RateClass::{General, Health, Heartbeat, LoginFinish, LoginStart};
use crate::access::AccessRule;
use crate::access::AccessRule::{Open, Permission, PermissionIfAuthOn, Token, TokenIfAuthOn, View};
use crate::command::ReplicatedCommand as _;
use crate::limits;

#[derive(Clone, Copy, Debug)]
pub struct Rpc {
    pub path: &'static str,
    pub access: AccessRule,
    pub audit: AuditPolicy,
    /// The size limit of a request from an authenticated caller with access.
    pub bytes_max: usize,
    pub rate: RateClass,
}

/// Which calls the audit log records. Denials are recorded for every RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditPolicy {
    /// No successes: heartbeats, and reads without secrets.
    Denials,
    /// Also successes, before the response: changes, and reads of secrets or token digests.
    Always,
    /// Also successes, within a second: the call changes nothing in the group and returns no secret.
    Deferred,
}

/// Which rate limits apply to an RPC. A caller with a valid token counts as its principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateClass {
    /// The limit for requests without a token.
    General,
    /// Only the limits for wrong secrets, which the handler applies.
    Heartbeat,
    /// A limit of its own, because a load balancer removes a replica whose health checks fail.
    Health,
    /// Also the limits for started and for unfinished logins.
    LoginStart,
    /// Also the limit for failed logins.
    LoginFinish,
}

pub const FLEET_READ: AccessRule = PermissionIfAuthOn(P::ClusterLicenseListClusters);

/// Clients sign in with a token by calling this.
pub const WHO_AM_I: &str = "/auth_v2.API/WhoAmI";
/// For reading who has access: roles in clusters, users and directories.
const ACCESS_READ: AccessRule = RefreshAccess::ACCESS;
/// For reading the state of replicas.
const OPERATOR_READ: AccessRule = View(P::ClusterDebugDump);
/// For changing the group; only administrators have this permission.
const OPERATOR_CHANGE: AccessRule = PermissionIfAuthOn(P::ClusterEnterprisePause);

const SMALL: usize = limits::REQUEST_BYTES_MAX;
/// Fits a connector or a client with fields of maximum length.
const USUAL: usize = 256 << 10;
/// Fits two changes of each policy, and the changes of some clusters.
const POLICIES: usize = USUAL + 2 * limits::POLICIES_MAX * limits::POLICY_BYTES_MAX;
/// Fits the maximum number of member names, each with its length prefix.
const NAMES: usize = SMALL + limits::MEMBERS_PER_COMMAND_MAX * (limits::PRINCIPAL_BYTES_MAX + 4);

pub fn find(path: &str) -> Option<&'static Rpc> {
    RPCS.iter().find(|rpc| rpc.path == path)
}

const fn rpc(
    path: &'static str,
    access: AccessRule,
    audit: AuditPolicy,
    bytes_max: usize,
    rate: RateClass,
) -> Rpc {
    Rpc { path, access, audit, bytes_max, rate }
}

/// Ordered by path. A test compares the table with the descriptors of the services.
#[rustfmt::skip]
pub static RPCS: &[Rpc] = &[
    rpc("/admin_v2.API/InspectCluster", Open, Denials, SMALL, General),
    rpc("/auth_v2.API/Activate", ActivateAuth::ACCESS, Always, SMALL, General),
    rpc("/auth_v2.API/Authenticate", Open, Always, SMALL, LoginFinish),
    rpc("/auth_v2.API/Authorize", Token, Denials, USUAL, General),
    rpc("/auth_v2.API/Deactivate", DeactivateAuth::ACCESS, Always, USUAL, General),
    rpc("/auth_v2.API/DeleteExpiredAuthTokens", DeleteExpiredTokens::ACCESS, Always, USUAL, General),
    rpc("/auth_v2.API/ExtractAuthTokens", Permission(P::ClusterAuthExtractTokens), Always, USUAL, General),
    rpc("/auth_v2.API/GetConfiguration", Permission(P::ClusterAuthGetConfig), Always, USUAL, General),
    rpc("/auth_v2.API/GetGroups", Token, Denials, USUAL, General),
    rpc("/auth_v2.API/GetGroupsForPrincipal", Permission(P::ClusterAuthGetGroups), Denials, USUAL, General),
    rpc("/auth_v2.API/GetOIDCLogin", Open, Denials, SMALL, LoginStart),
    rpc("/auth_v2.API/GetPermissions", Token, Denials, USUAL, General),
    rpc("/auth_v2.API/GetPermissionsForPrincipal", Permission(P::ClusterAuthGetPermissionsForPrincipal), Denials, USUAL, General),
    rpc("/auth_v2.API/GetRobotToken", IssueRobotToken::ACCESS, Always, USUAL, General),
    rpc("/auth_v2.API/GetRoleBinding", Token, Denials, USUAL, General),
    rpc("/auth_v2.API/GetRolesForPermission", Token, Denials, USUAL, General),
    rpc("/auth_v2.API/GetUsers", Permission(P::ClusterAuthGetGroupUsers), Denials, USUAL, General),
    rpc("/auth_v2.API/ModifyMembers", ModifyMembers::ACCESS, Always, NAMES, General),
    rpc("/auth_v2.API/ModifyRoleBinding", ModifyRoleBinding::ACCESS, Always, USUAL, General),
    rpc("/auth_v2.API/RestoreAuthToken", RestoreToken::ACCESS, Always, USUAL, General),
    rpc("/auth_v2.API/RevokeAuthToken", RevokeToken::ACCESS, Always, USUAL, General),
    rpc("/auth_v2.API/RevokeAuthTokensForUser", RevokeTokensOf::ACCESS, Always, USUAL, General),
    rpc("/auth_v2.API/RotateRootToken", RotateRootToken::ACCESS, Always, USUAL, General),
    rpc("/auth_v2.API/SetConfiguration", ConfigureAuth::ACCESS, Always, USUAL, General),
    rpc("/auth_v2.API/SetGroupsForUser", SetGroups::ACCESS, Always, NAMES, General),
    rpc("/auth_v2.API/WhoAmI", Token, Denials, USUAL, General),
    rpc("/enterprise_v2.API/Activate", ActivateEnterprise::ACCESS, Always, USUAL, General),
    rpc("/enterprise_v2.API/Deactivate", DeactivateEnterprise::ACCESS, Always, USUAL, General),
    rpc("/enterprise_v2.API/GetActivationCode", PermissionIfAuthOn(P::ClusterEnterpriseGetCode), Always, USUAL, General),
    rpc("/enterprise_v2.API/GetState", Open, Denials, SMALL, General),
    rpc("/enterprise_v2.API/Heartbeat", HeartbeatEnterprise::ACCESS, Always, USUAL, General),
    rpc("/enterprise_v2.API/Pause", PermissionIfAuthOn(P::ClusterEnterprisePause), Always, USUAL, General),
    rpc("/enterprise_v2.API/PauseStatus", TokenIfAuthOn, Denials, USUAL, General),
    rpc("/enterprise_v2.API/Unpause", PermissionIfAuthOn(P::ClusterEnterprisePause), Always, USUAL, General),
    rpc("/grpc.health.v1.Health/Check", Open, Denials, SMALL, Health),
    rpc("/grpc.health.v1.Health/Watch", Open, Denials, SMALL, Health),
    rpc("/identity_v2.API/CreateIDPConnector", CreateConnector::ACCESS, Always, USUAL, General),
    rpc("/identity_v2.API/CreateOIDCClient", CreateClient::ACCESS, Always, USUAL, General),
    rpc("/identity_v2.API/DeleteAll", DeleteIdentity::ACCESS, Always, USUAL, General),
    rpc("/identity_v2.API/DeleteIDPConnector", DeleteConnector::ACCESS, Always, USUAL, General),
    rpc("/identity_v2.API/DeleteOIDCClient", DeleteClient::ACCESS, Always, USUAL, General),
    rpc("/identity_v2.API/GetIdentityServerConfig", Permission(P::ClusterIdentityGetConfig), Denials, USUAL, General),
    rpc("/identity_v2.API/GetIDPConnector", Permission(P::ClusterIdentityGetIdp), Always, USUAL, General),
    rpc("/identity_v2.API/GetOIDCClient", Permission(P::ClusterIdentityGetOidcClient), Always, USUAL, General),
    rpc("/identity_v2.API/ListIDPConnectors", Permission(P::ClusterIdentityListIdps), Always, USUAL, General),
    rpc("/identity_v2.API/ListOIDCClients", Permission(P::ClusterIdentityListOidcClients), Always, USUAL, General),
    rpc("/identity_v2.API/SetIdentityServerConfig", ConfigureIdentity::ACCESS, Always, USUAL, General),
    rpc("/identity_v2.API/UpdateIDPConnector", UpdateConnector::ACCESS, Always, USUAL, General),
    rpc("/identity_v2.API/UpdateOIDCClient", UpdateClient::ACCESS, Always, USUAL, General),
    rpc("/license_v2.API/Activate", ActivateLicense::ACCESS, Always, USUAL, General),
    rpc("/license_v2.API/AddCluster", AddCluster::ACCESS, Always, USUAL, General),
    rpc("/license_v2.API/DeleteAll", RemoveLicenseAndClusters::ACCESS, Always, USUAL, General),
    rpc("/license_v2.API/DeleteCluster", DeleteCluster::ACCESS, Always, USUAL, General),
    rpc("/license_v2.API/GetActivationCode", PermissionIfAuthOn(P::ClusterLicenseGetCode), Always, USUAL, General),
    rpc("/license_v2.API/Heartbeat", RecordHeartbeats::ACCESS, Denials, SMALL, Heartbeat),
    rpc("/license_v2.API/ListClusters", PermissionIfAuthOn(P::ClusterLicenseListClusters), Denials, USUAL, General),
    rpc("/license_v2.API/ListUserClusters", TokenIfAuthOn, Denials, USUAL, General),
    rpc("/license_v2.API/UpdateCluster", UpdateCluster::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Agent/SubmitAccess", Open, Denials, SMALL, Heartbeat),
    rpc("/muster.v1.Agent/SubmitSecrets", SubmitSecrets::ACCESS, Always, SMALL, Heartbeat),
    rpc("/muster.v1.Agent/Sync", Open, Denials, SMALL, Heartbeat),
    rpc("/muster.v1.Audit/Export", PermissionIfAuthOn(P::ClusterGetPachdLogs), Denials, USUAL, General),
    rpc("/muster.v1.Audit/List", PermissionIfAuthOn(P::ClusterGetPachdLogs), Denials, USUAL, General),
    rpc("/muster.v1.Backup/Create", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Backup/List", OPERATOR_READ, Denials, USUAL, General),
    rpc("/muster.v1.Console/CreateLink", TokenIfAuthOn, Always, SMALL, General),
    rpc("/muster.v1.Fleet/DeclareOutage", DeclareOutage::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Fleet/Describe", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Fleet/EndMaintenance", EndMaintenance::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Fleet/Events", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Fleet/List", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Fleet/Report", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Fleet/SetAttributes", SetClusterAttributes::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Fleet/StartMaintenance", StartMaintenance::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Fleet/Summary", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Fleet/Watch", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Incident/Acknowledge", AcknowledgeIncidents::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Incident/Describe", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Incident/List", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/AnnounceCa", AnnounceCa::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/ConfirmPolicies", ConfirmPolicies::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/CreateEnrollmentToken", CreateEnrollmentToken::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/DecideRemovals", LockUser::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/DescribeCa", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/DescribeLock", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/DescribeUser", ACCESS_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/Enroll", EnrollCluster::ACCESS, Always, SMALL, General),
    rpc("/muster.v1.Management/ForgetUsers", LockUser::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/GetAccess", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/GetLicenseDelivery", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/ListAccess", ACCESS_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/ListDirectories", ACCESS_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/ListEnrollmentTokens", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/ListLocks", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/ListPolicies", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/ListUsers", ACCESS_READ, Denials, USUAL, General),
    rpc("/muster.v1.Management/LockUser", LockUser::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/Plan", SetClusterAttributes::ACCESS, Denials, POLICIES, General),
    rpc("/muster.v1.Management/RefreshAccess", RefreshAccess::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/ReleaseFromLock", LockUser::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/RemovePolicy", RemoveAccessPolicy::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/RevokeEnrollmentToken", RevokeEnrollmentToken::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/RotateSecrets", RequestRotation::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/SetPolicy", SetAccessPolicy::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Management/UnlockUser", UnlockUser::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Membership/Abandon", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Membership/AcceptClock", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Membership/Configure", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Membership/Join", Open, Always, SMALL, General),
    rpc("/muster.v1.Membership/MintJoinToken", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Membership/Promote", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Membership/ReencryptSecrets", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Membership/Remove", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Membership/Replace", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Membership/SetLeaderPreference", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Membership/SetTimeouts", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Membership/FinalizeUpgrade", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Notification/Check", SetReceiver::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Notification/List", FLEET_READ, Denials, USUAL, General),
    rpc("/muster.v1.Notification/Remove", RemoveReceiver::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Notification/Retry", RetryDeliveries::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Notification/Set", SetReceiver::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Notification/Test", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Provider/CheckConnector", CreateConnector::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Provider/ConfigureClient", UpdateClient::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Provider/CreateClient", CreateClient::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Provider/GetClientSettings", Permission(P::ClusterIdentityGetOidcClient), Denials, USUAL, General),
    rpc("/muster.v1.Provider/ListConnectorStates", Permission(P::ClusterIdentityListIdps), Denials, USUAL, General),
    rpc("/muster.v1.Provider/ListSessions", EndSessions::ACCESS, Denials, USUAL, General),
    rpc("/muster.v1.Provider/RevokeSessions", EndSessions::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Provider/RotateClientSecret", UpdateClient::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Provider/RotateSigningKey", Permission(P::ClusterIdentitySetConfig), Always, USUAL, General),
    rpc("/muster.v1.Provider/UnlockPassword", UnlockPassword::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Replica/Diagnostics", PermissionIfAuthOn(P::ClusterDebugDump), Always, USUAL, General),
    rpc("/muster.v1.Replica/Doctor", OPERATOR_READ, Denials, USUAL, General),
    rpc("/muster.v1.Replica/FetchSnapshot", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Replica/Group", OPERATOR_READ, Denials, USUAL, General),
    rpc("/muster.v1.Replica/SaveSnapshot", OPERATOR_CHANGE, Deferred, USUAL, General),
    rpc("/muster.v1.Replica/Status", OPERATOR_READ, Denials, USUAL, General),
    rpc("/muster.v1.Replica/TransferLeader", OPERATOR_CHANGE, Always, USUAL, General),
    rpc("/muster.v1.Restore/Confirm", ConfirmRestore::ACCESS, Always, USUAL, General),
    rpc("/muster.v1.Restore/Status", PermissionIfAuthOn(P::ClusterLicenseListClusters), Denials, USUAL, General),
    rpc("/versionpb_v2.API/GetVersion", Open, Denials, SMALL, General),
];
