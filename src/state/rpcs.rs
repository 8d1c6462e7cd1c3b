//! The table of all RPCs: who may call each one, what the audit log records of it and in which words, whether a
//! backup follows, how large its request may be, and which rate limits apply. The middleware and the handlers read only this table.
//!
//! An RPC that sends a command has the access rule of the command, which is authorized when it is
//! applied.

use muster_log::{
    AcknowledgeIncidents, ActivateAuth, ActivateEnterprise, ActivateLicense, AddCluster,
    AnnounceCa, ApplyChanges, ChangeSilences, ConfigureAuth, ConfigureIdentity, ConfirmPolicies,
    ConfirmRestore, CreateClient, CreateConnector, CreateEnrollmentToken, DeactivateAuth,
    DeactivateEnterprise, DeclareOutage, DeleteClient, DeleteCluster, DeleteConnector,
    DeleteExpiredTokens, DeleteIdentity, EndMaintenance, EndSessions, EnrollCluster,
    HeartbeatEnterprise, IssueRobotToken, LockUser, ModifyMembers, ModifyRoleBinding,
    RecordHeartbeats, RefreshAccess, RemoveAccessPolicy, RemoveLicenseAndClusters, RemoveReceiver,
    RequestRotation, ResetTotp, RestoreToken, RetryDeliveries, RevokeEnrollmentToken, RevokeToken,
    RevokeTokensOf, RotateRootToken, SetAccessPolicy, SetClusterAttributes, SetGroups, SetReceiver,
    StartMaintenance, SubmitSecrets, UnlockPassword, UnlockUser, UpdateClient, UpdateCluster,
    UpdateConnector, WithdrawRoles,
};
use muster_pachyderm::auth_v2::Permission as P;

use self::AfterSuccess::{Backup, NoBackup};
use self::RateClass::{General, Health, Heartbeat, LoginFinish, LoginStart};
use self::Recorded::{Always, Deferred, Denials, ReadsSecret};
use crate::access::AccessRule;
use crate::access::AccessRule::{Open, Permission, PermissionIfAuthOn, Token, TokenIfAuthOn, View};
use crate::command::ReplicatedCommand as _;
use crate::limits;

#[derive(Clone, Copy, Debug)]
pub struct Rpc {
    pub path: &'static str,
    pub access: AccessRule,
    pub audit: AuditPolicy,
    /// None if the audit log records only denials.
    pub action: Option<Action>,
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

/// How the audit log describes a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Action {
    /// In the infinitive.
    pub verb: &'static str,
    /// `{}` stands for the name of the resource.
    pub object: &'static str,
    /// The call changes nothing, and is recorded because it returns a secret.
    pub is_read: bool,
    pub after_success: AfterSuccess,
}

/// An [`AuditPolicy`] in the table, with the verb and the object that a recorded success needs.
#[derive(Clone, Copy)]
enum Recorded {
    Denials,
    Always(&'static str, &'static str, AfterSuccess),
    Deferred(&'static str, &'static str, AfterSuccess),
    ReadsSecret(&'static str),
}

/// Whether a restore must not lose what the call has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterSuccess {
    Backup,
    /// The change is short-lived, outside the state, or has a further record for each of its steps.
    NoBackup,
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

/// For reading who has access: roles in clusters, users and directories.
pub const ACCESS_READ: AccessRule = RefreshAccess::ACCESS;
/// For the sessions and tokens of other people. Everybody may list and end their own sessions.
pub const OTHERS_SESSIONS: AccessRule = EndSessions::ACCESS;
/// For reading the state of replicas.
const OPERATOR_READ: AccessRule = View(P::ClusterDebugDump);
/// For changing the group; only administrators have this permission.
const OPERATOR_CHANGE: AccessRule = PermissionIfAuthOn(P::ClusterEnterprisePause);

const SMALL: usize = limits::REQUEST_BYTES_MAX;
/// Fits a connector or a client with fields of maximum length.
const USUAL: usize = 256 << 10;
/// Fits two changes of each policy, and the changes of some clusters.
const POLICIES: usize = USUAL + 2 * limits::POLICIES_MAX * limits::POLICY_BYTES_MAX;
/// Fits the files of `muster apply`.
pub const FILES: usize = 16 << 20;
/// Fits the maximum number of member names, each with its length prefix.
const NAMES: usize = SMALL + limits::MEMBERS_PER_COMMAND_MAX * (limits::PRINCIPAL_BYTES_MAX + 4);

impl Rpc {
    /// Whether it can change the group. The audit log also records a sign-in and downloads like
    /// changes, but a person needs them to read.
    pub fn is_change(&self) -> bool {
        let for_reading = [AUTH_AUTHENTICATE, REPLICA_DIAGNOSTICS, REPLICA_FETCH_SNAPSHOT];
        self.audit == AuditPolicy::Always
            && self.action.is_some_and(|action| !action.is_read)
            && for_reading.iter().all(|rpc| rpc.path != self.path)
    }
}

pub fn find(path: &str) -> Option<&'static Rpc> {
    RPCS.iter().find(|rpc| rpc.path == path)
}

const fn rpc(
    path: &'static str,
    access: AccessRule,
    recorded: Recorded,
    bytes_max: usize,
    rate: RateClass,
) -> Rpc {
    let (audit, action) = match recorded {
        Denials => (AuditPolicy::Denials, None),
        Always(verb, object, after_success) => {
            (AuditPolicy::Always, Some(Action { verb, object, is_read: false, after_success }))
        }
        Deferred(verb, object, after_success) => {
            (AuditPolicy::Deferred, Some(Action { verb, object, is_read: false, after_success }))
        }
        ReadsSecret(object) => (
            AuditPolicy::Always,
            Some(Action { verb: "read", object, is_read: true, after_success: NoBackup }),
        ),
    };
    Rpc { path, access, audit, action, bytes_max, rate }
}

/// Defines a constant for each RPC, and the list of all.
macro_rules! rpcs {
    ($($name:ident = $rpc:expr;)+) => {
        $(pub const $name: Rpc = $rpc;)+

        /// Ordered by path. A test compares the table with the descriptors of the services.
        pub static RPCS: &[Rpc] = &[$($name),+];
    };
}

rpcs! {
    ADMIN_INSPECT_CLUSTER = rpc("/admin_v2.API/InspectCluster", Open, Denials, SMALL, General);
    AUTH_ACTIVATE = rpc("/auth_v2.API/Activate", ActivateAuth::ACCESS, Always("activate", "auth", Backup), SMALL, General);
    AUTH_AUTHENTICATE = rpc("/auth_v2.API/Authenticate", Open, Always("sign", "in to Muster", Backup), SMALL, LoginFinish);
    AUTH_AUTHORIZE = rpc("/auth_v2.API/Authorize", Token, Denials, USUAL, General);
    AUTH_DEACTIVATE = rpc("/auth_v2.API/Deactivate", DeactivateAuth::ACCESS, Always("deactivate", "auth", Backup), USUAL, General);
    AUTH_DELETE_EXPIRED_AUTH_TOKENS = rpc("/auth_v2.API/DeleteExpiredAuthTokens", DeleteExpiredTokens::ACCESS, Always("delete", "expired tokens", Backup), USUAL, General);
    AUTH_EXTRACT_AUTH_TOKENS = rpc("/auth_v2.API/ExtractAuthTokens", Permission(P::ClusterAuthExtractTokens), ReadsSecret("the list of robot tokens"), USUAL, General);
    AUTH_GET_CONFIGURATION = rpc("/auth_v2.API/GetConfiguration", Permission(P::ClusterAuthGetConfig), ReadsSecret("Muster's sign-in settings"), USUAL, General);
    AUTH_GET_GROUPS = rpc("/auth_v2.API/GetGroups", Token, Denials, USUAL, General);
    AUTH_GET_GROUPS_FOR_PRINCIPAL = rpc("/auth_v2.API/GetGroupsForPrincipal", Permission(P::ClusterAuthGetGroups), Denials, USUAL, General);
    AUTH_GET_OIDC_LOGIN = rpc("/auth_v2.API/GetOIDCLogin", Open, Denials, SMALL, LoginStart);
    AUTH_GET_PERMISSIONS = rpc("/auth_v2.API/GetPermissions", Token, Denials, USUAL, General);
    AUTH_GET_PERMISSIONS_FOR_PRINCIPAL = rpc("/auth_v2.API/GetPermissionsForPrincipal", Permission(P::ClusterAuthGetPermissionsForPrincipal), Denials, USUAL, General);
    AUTH_GET_ROBOT_TOKEN = rpc("/auth_v2.API/GetRobotToken", IssueRobotToken::ACCESS, Always("create", "a token for {}", Backup), USUAL, General);
    AUTH_GET_ROLE_BINDING = rpc("/auth_v2.API/GetRoleBinding", Token, Denials, USUAL, General);
    AUTH_GET_ROLES_FOR_PERMISSION = rpc("/auth_v2.API/GetRolesForPermission", Token, Denials, USUAL, General);
    AUTH_GET_USERS = rpc("/auth_v2.API/GetUsers", Permission(P::ClusterAuthGetGroupUsers), Denials, USUAL, General);
    AUTH_MODIFY_MEMBERS = rpc("/auth_v2.API/ModifyMembers", ModifyMembers::ACCESS, Always("change", "the members of {}", Backup), NAMES, General);
    AUTH_MODIFY_ROLE_BINDING = rpc("/auth_v2.API/ModifyRoleBinding", ModifyRoleBinding::ACCESS, Always("change", "roles at Muster", Backup), USUAL, General);
    AUTH_RESTORE_AUTH_TOKEN = rpc("/auth_v2.API/RestoreAuthToken", RestoreToken::ACCESS, Always("restore", "a token of {}", Backup), USUAL, General);
    AUTH_REVOKE_AUTH_TOKEN = rpc("/auth_v2.API/RevokeAuthToken", RevokeToken::ACCESS, Always("revoke", "a token of {}", Backup), USUAL, General);
    AUTH_REVOKE_AUTH_TOKENS_FOR_USER = rpc("/auth_v2.API/RevokeAuthTokensForUser", RevokeTokensOf::ACCESS, Always("revoke", "all tokens of {}", Backup), USUAL, General);
    AUTH_ROTATE_ROOT_TOKEN = rpc("/auth_v2.API/RotateRootToken", RotateRootToken::ACCESS, Always("replace", "the root token", Backup), USUAL, General);
    AUTH_SET_CONFIGURATION = rpc("/auth_v2.API/SetConfiguration", ConfigureAuth::ACCESS, Always("change", "Muster's sign-in settings", Backup), USUAL, General);
    AUTH_SET_GROUPS_FOR_USER = rpc("/auth_v2.API/SetGroupsForUser", SetGroups::ACCESS, Always("change", "the {}", Backup), NAMES, General);
    AUTH_WHO_AM_I = rpc("/auth_v2.API/WhoAmI", Token, Denials, USUAL, General);
    ENTERPRISE_ACTIVATE = rpc("/enterprise_v2.API/Activate", ActivateEnterprise::ACCESS, Always("activate", "the enterprise features", Backup), USUAL, General);
    ENTERPRISE_DEACTIVATE = rpc("/enterprise_v2.API/Deactivate", DeactivateEnterprise::ACCESS, Always("deactivate", "the enterprise features", Backup), USUAL, General);
    ENTERPRISE_GET_ACTIVATION_CODE = rpc("/enterprise_v2.API/GetActivationCode", PermissionIfAuthOn(P::ClusterEnterpriseGetCode), ReadsSecret("the activation code"), USUAL, General);
    ENTERPRISE_GET_STATE = rpc("/enterprise_v2.API/GetState", Open, Denials, SMALL, General);
    ENTERPRISE_HEARTBEAT = rpc("/enterprise_v2.API/Heartbeat", HeartbeatEnterprise::ACCESS, Always("send", "a heartbeat for {}", Backup), USUAL, General);
    ENTERPRISE_PAUSE = rpc("/enterprise_v2.API/Pause", PermissionIfAuthOn(P::ClusterEnterprisePause), Always("pause", "the server", Backup), USUAL, General);
    ENTERPRISE_PAUSE_STATUS = rpc("/enterprise_v2.API/PauseStatus", TokenIfAuthOn, Denials, USUAL, General);
    ENTERPRISE_UNPAUSE = rpc("/enterprise_v2.API/Unpause", PermissionIfAuthOn(P::ClusterEnterprisePause), Always("resume", "the server", Backup), USUAL, General);
    HEALTH_CHECK = rpc("/grpc.health.v1.Health/Check", Open, Denials, SMALL, Health);
    HEALTH_WATCH = rpc("/grpc.health.v1.Health/Watch", Open, Denials, SMALL, Health);
    IDENTITY_CREATE_IDP_CONNECTOR = rpc("/identity_v2.API/CreateIDPConnector", CreateConnector::ACCESS, Always("create", "the connector {}", Backup), USUAL, General);
    IDENTITY_CREATE_OIDC_CLIENT = rpc("/identity_v2.API/CreateOIDCClient", CreateClient::ACCESS, Always("create", "the OIDC client {}", Backup), USUAL, General);
    IDENTITY_DELETE_ALL = rpc("/identity_v2.API/DeleteAll", DeleteIdentity::ACCESS, Always("delete", "all connectors, clients and identity settings", Backup), USUAL, General);
    IDENTITY_DELETE_IDP_CONNECTOR = rpc("/identity_v2.API/DeleteIDPConnector", DeleteConnector::ACCESS, Always("delete", "the connector {}", Backup), USUAL, General);
    IDENTITY_DELETE_OIDC_CLIENT = rpc("/identity_v2.API/DeleteOIDCClient", DeleteClient::ACCESS, Always("delete", "the OIDC client {}", Backup), USUAL, General);
    IDENTITY_GET_IDENTITY_SERVER_CONFIG = rpc("/identity_v2.API/GetIdentityServerConfig", Permission(P::ClusterIdentityGetConfig), Denials, USUAL, General);
    IDENTITY_GET_IDP_CONNECTOR = rpc("/identity_v2.API/GetIDPConnector", Permission(P::ClusterIdentityGetIdp), ReadsSecret("the connector {}"), USUAL, General);
    IDENTITY_GET_OIDC_CLIENT = rpc("/identity_v2.API/GetOIDCClient", Permission(P::ClusterIdentityGetOidcClient), ReadsSecret("the OIDC client {}"), USUAL, General);
    IDENTITY_LIST_IDP_CONNECTORS = rpc("/identity_v2.API/ListIDPConnectors", Permission(P::ClusterIdentityListIdps), ReadsSecret("the connectors"), USUAL, General);
    IDENTITY_LIST_OIDC_CLIENTS = rpc("/identity_v2.API/ListOIDCClients", Permission(P::ClusterIdentityListOidcClients), ReadsSecret("the OIDC clients"), USUAL, General);
    IDENTITY_SET_IDENTITY_SERVER_CONFIG = rpc("/identity_v2.API/SetIdentityServerConfig", ConfigureIdentity::ACCESS, Always("configure", "the identity provider", Backup), USUAL, General);
    IDENTITY_UPDATE_IDP_CONNECTOR = rpc("/identity_v2.API/UpdateIDPConnector", UpdateConnector::ACCESS, Always("change", "the connector {}", Backup), USUAL, General);
    IDENTITY_UPDATE_OIDC_CLIENT = rpc("/identity_v2.API/UpdateOIDCClient", UpdateClient::ACCESS, Always("change", "the OIDC client {}", Backup), USUAL, General);
    LICENSE_ACTIVATE = rpc("/license_v2.API/Activate", ActivateLicense::ACCESS, Always("activate", "a license", Backup), USUAL, General);
    LICENSE_ADD_CLUSTER = rpc("/license_v2.API/AddCluster", AddCluster::ACCESS, Always("register", "the cluster {}", Backup), USUAL, General);
    LICENSE_DELETE_ALL = rpc("/license_v2.API/DeleteAll", RemoveLicenseAndClusters::ACCESS, Always("delete", "the license and all clusters", Backup), USUAL, General);
    LICENSE_DELETE_CLUSTER = rpc("/license_v2.API/DeleteCluster", DeleteCluster::ACCESS, Always("delete", "the cluster {}", Backup), USUAL, General);
    LICENSE_GET_ACTIVATION_CODE = rpc("/license_v2.API/GetActivationCode", PermissionIfAuthOn(P::ClusterLicenseGetCode), ReadsSecret("the activation code"), USUAL, General);
    LICENSE_HEARTBEAT = rpc("/license_v2.API/Heartbeat", RecordHeartbeats::ACCESS, Denials, SMALL, Heartbeat);
    LICENSE_LIST_CLUSTERS = rpc("/license_v2.API/ListClusters", PermissionIfAuthOn(P::ClusterLicenseListClusters), Denials, USUAL, General);
    LICENSE_LIST_USER_CLUSTERS = rpc("/license_v2.API/ListUserClusters", TokenIfAuthOn, Denials, USUAL, General);
    LICENSE_UPDATE_CLUSTER = rpc("/license_v2.API/UpdateCluster", UpdateCluster::ACCESS, Always("change", "the registration of {}", Backup), USUAL, General);
    AGENT_SUBMIT_ACCESS = rpc("/muster.v1.Agent/SubmitAccess", Open, Denials, SMALL, Heartbeat);
    AGENT_SUBMIT_SECRETS = rpc("/muster.v1.Agent/SubmitSecrets", SubmitSecrets::ACCESS, Always("replace", "the secrets of {}", Backup), SMALL, Heartbeat);
    AGENT_SYNC = rpc("/muster.v1.Agent/Sync", Open, Denials, SMALL, Heartbeat);
    AUDIT_EXPORT = rpc("/muster.v1.Audit/Export", PermissionIfAuthOn(P::ClusterGetPachdLogs), Denials, USUAL, General);
    AUDIT_LIST = rpc("/muster.v1.Audit/List", PermissionIfAuthOn(P::ClusterGetPachdLogs), Denials, USUAL, General);
    BACKUP_CREATE = rpc("/muster.v1.Backup/Create", OPERATOR_CHANGE, Always("create", "a backup", NoBackup), USUAL, General);
    BACKUP_LIST = rpc("/muster.v1.Backup/List", OPERATOR_READ, Denials, USUAL, General);
    CONSOLE_CREATE_LINK = rpc("/muster.v1.Console/CreateLink", TokenIfAuthOn, Always("create", "a sign-in link for the console", NoBackup), SMALL, General);
    FLEET_DECLARE_OUTAGE = rpc("/muster.v1.Fleet/DeclareOutage", DeclareOutage::ACCESS, Always("declare", "a network {}", NoBackup), USUAL, General);
    FLEET_DESCRIBE = rpc("/muster.v1.Fleet/Describe", FLEET_READ, Denials, USUAL, General);
    FLEET_END_MAINTENANCE = rpc("/muster.v1.Fleet/EndMaintenance", EndMaintenance::ACCESS, Always("end", "the maintenance {}", NoBackup), USUAL, General);
    FLEET_END_SILENCE = rpc("/muster.v1.Fleet/EndSilence", ChangeSilences::ACCESS, Always("end", "the silence {}", NoBackup), USUAL, General);
    FLEET_EVENTS = rpc("/muster.v1.Fleet/Events", FLEET_READ, Denials, USUAL, General);
    FLEET_LIST = rpc("/muster.v1.Fleet/List", FLEET_READ, Denials, USUAL, General);
    FLEET_LIST_SILENCES = rpc("/muster.v1.Fleet/ListSilences", FLEET_READ, Denials, USUAL, General);
    FLEET_REPORT = rpc("/muster.v1.Fleet/Report", FLEET_READ, Denials, USUAL, General);
    FLEET_SET_ATTRIBUTES = rpc("/muster.v1.Fleet/SetAttributes", SetClusterAttributes::ACCESS, Always("change", "the settings of {}", Backup), USUAL, General);
    FLEET_SET_SILENCE = rpc("/muster.v1.Fleet/SetSilence", ChangeSilences::ACCESS, Always("set", "the silence {}", NoBackup), USUAL, General);
    FLEET_START_MAINTENANCE = rpc("/muster.v1.Fleet/StartMaintenance", StartMaintenance::ACCESS, Always("schedule", "the maintenance {}", NoBackup), USUAL, General);
    FLEET_SUMMARY = rpc("/muster.v1.Fleet/Summary", FLEET_READ, Denials, USUAL, General);
    FLEET_WATCH = rpc("/muster.v1.Fleet/Watch", FLEET_READ, Denials, USUAL, General);
    INCIDENT_ACKNOWLEDGE = rpc("/muster.v1.Incident/Acknowledge", AcknowledgeIncidents::ACCESS, Always("acknowledge", "incident {}", NoBackup), USUAL, General);
    INCIDENT_DESCRIBE = rpc("/muster.v1.Incident/Describe", FLEET_READ, Denials, USUAL, General);
    INCIDENT_LIST = rpc("/muster.v1.Incident/List", FLEET_READ, Denials, USUAL, General);
    MANAGEMENT_ANNOUNCE_CA = rpc("/muster.v1.Management/AnnounceCa", AnnounceCa::ACCESS, Always("change", "the CA that is announced to agents", Backup), USUAL, General);
    MANAGEMENT_APPLY_CONFIGURATION = rpc("/muster.v1.Management/ApplyConfiguration", ApplyChanges::ACCESS, Always("apply", "{} from files", NoBackup), FILES, General);
    MANAGEMENT_CONFIRM_POLICIES = rpc("/muster.v1.Management/ConfirmPolicies", ConfirmPolicies::ACCESS, Always("confirm", "the restored policies", Backup), USUAL, General);
    MANAGEMENT_CREATE_ENROLLMENT_TOKEN = rpc("/muster.v1.Management/CreateEnrollmentToken", CreateEnrollmentToken::ACCESS, Always("create", "the enrollment token {}", Backup), USUAL, General);
    MANAGEMENT_DECIDE_REMOVALS = rpc("/muster.v1.Management/DecideRemovals", LockUser::ACCESS, Always("review", "the paused removals of {}", Backup), USUAL, General);
    MANAGEMENT_DESCRIBE_CA = rpc("/muster.v1.Management/DescribeCa", FLEET_READ, Denials, USUAL, General);
    MANAGEMENT_DESCRIBE_LOCK = rpc("/muster.v1.Management/DescribeLock", FLEET_READ, Denials, USUAL, General);
    MANAGEMENT_DESCRIBE_USER = rpc("/muster.v1.Management/DescribeUser", ACCESS_READ, Denials, USUAL, General);
    MANAGEMENT_ENROLL = rpc("/muster.v1.Management/Enroll", EnrollCluster::ACCESS, Always("enroll", "the cluster {}", Backup), SMALL, General);
    MANAGEMENT_EXPORT_CONFIGURATION = rpc("/muster.v1.Management/ExportConfiguration", TokenIfAuthOn, Denials, USUAL, General);
    MANAGEMENT_FORGET_USERS = rpc("/muster.v1.Management/ForgetUsers", LockUser::ACCESS, Always("delete", "the {}", Backup), USUAL, General);
    MANAGEMENT_GET_ACCESS = rpc("/muster.v1.Management/GetAccess", FLEET_READ, Denials, USUAL, General);
    MANAGEMENT_GET_LICENSE_DELIVERY = rpc("/muster.v1.Management/GetLicenseDelivery", FLEET_READ, Denials, USUAL, General);
    MANAGEMENT_GET_OWN_ACCESS = rpc("/muster.v1.Management/GetOwnAccess", Token, Denials, USUAL, General);
    MANAGEMENT_LIST_ACCESS = rpc("/muster.v1.Management/ListAccess", ACCESS_READ, Denials, USUAL, General);
    MANAGEMENT_LIST_DIRECTORIES = rpc("/muster.v1.Management/ListDirectories", ACCESS_READ, Denials, USUAL, General);
    MANAGEMENT_LIST_ENROLLMENT_TOKENS = rpc("/muster.v1.Management/ListEnrollmentTokens", FLEET_READ, Denials, USUAL, General);
    MANAGEMENT_LIST_LOCKS = rpc("/muster.v1.Management/ListLocks", FLEET_READ, Denials, USUAL, General);
    MANAGEMENT_LIST_POLICIES = rpc("/muster.v1.Management/ListPolicies", FLEET_READ, Denials, USUAL, General);
    MANAGEMENT_LIST_REMAINING_ACCESS = rpc("/muster.v1.Management/ListRemainingAccess", ACCESS_READ, Denials, USUAL, General);
    MANAGEMENT_LIST_TOKENS = rpc("/muster.v1.Management/ListTokens", OTHERS_SESSIONS, Denials, USUAL, General);
    MANAGEMENT_LIST_USERS = rpc("/muster.v1.Management/ListUsers", ACCESS_READ, Denials, USUAL, General);
    MANAGEMENT_LOCK_USER = rpc("/muster.v1.Management/LockUser", LockUser::ACCESS, Always("lock", "{}", Backup), USUAL, General);
    MANAGEMENT_PLAN = rpc("/muster.v1.Management/Plan", TokenIfAuthOn, Denials, POLICIES, General);
    MANAGEMENT_PLAN_CONFIGURATION = rpc("/muster.v1.Management/PlanConfiguration", TokenIfAuthOn, Always("check", "the secrets of the configuration", NoBackup), FILES, General);
    MANAGEMENT_REFRESH_ACCESS = rpc("/muster.v1.Management/RefreshAccess", RefreshAccess::ACCESS, Always("refresh", "the access report of {}", NoBackup), USUAL, General);
    MANAGEMENT_RELEASE_FROM_LOCK = rpc("/muster.v1.Management/ReleaseFromLock", LockUser::ACCESS, Always("release", "the locked address {}", Backup), USUAL, General);
    MANAGEMENT_REMOVE_POLICY = rpc("/muster.v1.Management/RemovePolicy", RemoveAccessPolicy::ACCESS, Always("delete", "the policy {}", Backup), USUAL, General);
    MANAGEMENT_REVOKE_ENROLLMENT_TOKEN = rpc("/muster.v1.Management/RevokeEnrollmentToken", RevokeEnrollmentToken::ACCESS, Always("revoke", "the enrollment token {}", Backup), USUAL, General);
    MANAGEMENT_REVOKE_TOKEN_BY_ID = rpc("/muster.v1.Management/RevokeTokenById", OTHERS_SESSIONS, Always("revoke", "a token of {}", Backup), USUAL, General);
    MANAGEMENT_ROTATE_SECRETS = rpc("/muster.v1.Management/RotateSecrets", RequestRotation::ACCESS, Always("request", "new secrets for {}", Backup), USUAL, General);
    MANAGEMENT_SET_POLICY = rpc("/muster.v1.Management/SetPolicy", SetAccessPolicy::ACCESS, Always("save", "the policy {}", Backup), USUAL, General);
    MANAGEMENT_WITHDRAW_ROLES = rpc("/muster.v1.Management/WithdrawRoles", WithdrawRoles::ACCESS, Always("remove", "{}", Backup), USUAL, General);
    MANAGEMENT_UNLOCK_USER = rpc("/muster.v1.Management/UnlockUser", UnlockUser::ACCESS, Always("unlock", "{}", Backup), USUAL, General);
    MEMBERSHIP_ABANDON = rpc("/muster.v1.Membership/Abandon", OPERATOR_CHANGE, Always("cancel", "a change of the replicas", Backup), USUAL, General);
    MEMBERSHIP_ACCEPT_CLOCK = rpc("/muster.v1.Membership/AcceptClock", OPERATOR_CHANGE, Always("accept", "the clocks of the replicas", Backup), USUAL, General);
    MEMBERSHIP_CONFIGURE = rpc("/muster.v1.Membership/Configure", OPERATOR_CHANGE, Always("change", "the settings of the replicas", Backup), USUAL, General);
    MEMBERSHIP_JOIN = rpc("/muster.v1.Membership/Join", Open, Always("join", "the group as {}", Backup), SMALL, General);
    MEMBERSHIP_MINT_JOIN_TOKEN = rpc("/muster.v1.Membership/MintJoinToken", OPERATOR_CHANGE, Always("create", "a join token for {}", Backup), USUAL, General);
    MEMBERSHIP_PROMOTE = rpc("/muster.v1.Membership/Promote", OPERATOR_CHANGE, Always("promote", "{}", Backup), USUAL, General);
    MEMBERSHIP_REENCRYPT_SECRETS = rpc("/muster.v1.Membership/ReencryptSecrets", OPERATOR_CHANGE, Always("encrypt", "all secrets with the current data key", Backup), USUAL, General);
    MEMBERSHIP_REMOVE = rpc("/muster.v1.Membership/Remove", OPERATOR_CHANGE, Always("remove", "{}", Backup), USUAL, General);
    MEMBERSHIP_REPLACE = rpc("/muster.v1.Membership/Replace", OPERATOR_CHANGE, Always("replace", "{}", Backup), USUAL, General);
    MEMBERSHIP_SET_LEADER_PREFERENCE = rpc("/muster.v1.Membership/SetLeaderPreference", OPERATOR_CHANGE, Always("change", "the settings of the replicas", Backup), USUAL, General);
    MEMBERSHIP_SET_TIMEOUTS = rpc("/muster.v1.Membership/SetTimeouts", OPERATOR_CHANGE, Always("change", "the settings of the replicas", Backup), USUAL, General);
    MEMBERSHIP_FINALIZE_UPGRADE = rpc("/muster.v1.Membership/FinalizeUpgrade", OPERATOR_CHANGE, Always("finalize", "the upgrade", Backup), USUAL, General);
    NOTIFICATION_CHECK = rpc("/muster.v1.Notification/Check", SetReceiver::ACCESS, Always("check", "the settings of the receiver {}", NoBackup), USUAL, General);
    NOTIFICATION_LIST = rpc("/muster.v1.Notification/List", FLEET_READ, Denials, USUAL, General);
    NOTIFICATION_REMOVE = rpc("/muster.v1.Notification/Remove", RemoveReceiver::ACCESS, Always("delete", "the receiver {}", Backup), USUAL, General);
    NOTIFICATION_RETRY = rpc("/muster.v1.Notification/Retry", RetryDeliveries::ACCESS, Always("repeat", "the failed deliveries to {}", NoBackup), USUAL, General);
    NOTIFICATION_SET = rpc("/muster.v1.Notification/Set", SetReceiver::ACCESS, Always("save", "the receiver {}", Backup), USUAL, General);
    NOTIFICATION_TEST = rpc("/muster.v1.Notification/Test", OPERATOR_CHANGE, Always("request", "a test of the receiver {}", NoBackup), USUAL, General);
    PROVIDER_CHECK_CONNECTOR = rpc("/muster.v1.Provider/CheckConnector", CreateConnector::ACCESS, Always("request", "a test of the connector {}", NoBackup), USUAL, General);
    PROVIDER_CONFIGURE_CLIENT = rpc("/muster.v1.Provider/ConfigureClient", UpdateClient::ACCESS, Always("change", "the OIDC client {}", Backup), USUAL, General);
    PROVIDER_COUNT_CONNECTOR_USERS = rpc("/muster.v1.Provider/CountConnectorUsers", DeleteConnector::ACCESS, Denials, USUAL, General);
    PROVIDER_CREATE_CLIENT = rpc("/muster.v1.Provider/CreateClient", CreateClient::ACCESS, Always("create", "the OIDC client {}", Backup), USUAL, General);
    PROVIDER_GET_CLIENT_SETTINGS = rpc("/muster.v1.Provider/GetClientSettings", Permission(P::ClusterIdentityGetOidcClient), Denials, USUAL, General);
    PROVIDER_LIST_CONNECTOR_STATES = rpc("/muster.v1.Provider/ListConnectorStates", Permission(P::ClusterIdentityListIdps), Denials, USUAL, General);
    PROVIDER_LIST_SESSIONS = rpc("/muster.v1.Provider/ListSessions", Token, Denials, USUAL, General);
    PROVIDER_RESET_TOTP = rpc("/muster.v1.Provider/ResetTotp", ResetTotp::ACCESS, Always("reset", "the {}", Backup), USUAL, General);
    PROVIDER_REVOKE_SESSIONS = rpc("/muster.v1.Provider/RevokeSessions", Token, Always("end", "the {}", Backup), USUAL, General);
    PROVIDER_ROTATE_CLIENT_SECRET = rpc("/muster.v1.Provider/RotateClientSecret", UpdateClient::ACCESS, Always("replace", "the secret of the OIDC client {}", Backup), USUAL, General);
    PROVIDER_ROTATE_SIGNING_KEY = rpc("/muster.v1.Provider/RotateSigningKey", Permission(P::ClusterIdentitySetConfig), Always("rotate", "the signing key", Backup), USUAL, General);
    PROVIDER_UNLOCK_PASSWORD = rpc("/muster.v1.Provider/UnlockPassword", UnlockPassword::ACCESS, Always("clear", "the {}", Backup), USUAL, General);
    REPLICA_DIAGNOSTICS = rpc("/muster.v1.Replica/Diagnostics", PermissionIfAuthOn(P::ClusterDebugDump), Always("download", "diagnostics", NoBackup), USUAL, General);
    REPLICA_DOCTOR = rpc("/muster.v1.Replica/Doctor", OPERATOR_READ, Denials, USUAL, General);
    REPLICA_FETCH_SNAPSHOT = rpc("/muster.v1.Replica/FetchSnapshot", OPERATOR_CHANGE, Always("download", "a snapshot", NoBackup), USUAL, General);
    REPLICA_GROUP = rpc("/muster.v1.Replica/Group", OPERATOR_READ, Denials, USUAL, General);
    REPLICA_SAVE_SNAPSHOT = rpc("/muster.v1.Replica/SaveSnapshot", OPERATOR_CHANGE, Deferred("save", "a snapshot", NoBackup), USUAL, General);
    REPLICA_STATUS = rpc("/muster.v1.Replica/Status", OPERATOR_READ, Denials, USUAL, General);
    REPLICA_TAKE_RESTART_LEASE = rpc("/muster.v1.Replica/TakeRestartLease", OPERATOR_CHANGE, Always("request", "the restart lease for {}", NoBackup), USUAL, General);
    REPLICA_TRANSFER_LEADER = rpc("/muster.v1.Replica/TransferLeader", OPERATOR_CHANGE, Always("move", "the leadership to {}", NoBackup), USUAL, General);
    RESTORE_CONFIRM = rpc("/muster.v1.Restore/Confirm", ConfirmRestore::ACCESS, Always("confirm", "the restore", Backup), USUAL, General);
    RESTORE_STATUS = rpc("/muster.v1.Restore/Status", PermissionIfAuthOn(P::ClusterLicenseListClusters), Denials, USUAL, General);
    VERSION_GET_VERSION = rpc("/versionpb_v2.API/GetVersion", Open, Denials, SMALL, General);
}
