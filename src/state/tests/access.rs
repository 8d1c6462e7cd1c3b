//! Access of each kind of caller to each RPC.

use std::fmt::Write as _;

use expect_test::expect;
use muster_log::caller::Who;
use muster_log::{Caller, RejectionKind};
use muster_state::LogTime;
use muster_state::access::AccessRule;
use muster_state::auth::roles;
use muster_state::rpcs::{AuditPolicy, RPCS, Rpc};

use super::auth_commands::AUTH_ON;
use super::{ScriptReplica, token_digest};

/// A server with a robot for each role, an expired token and a revoked one.
fn replica_with_a_robot_for_each_role() -> ScriptReplica {
    let mut replica = ScriptReplica::default();
    for line in AUTH_ON.lines().map(str::trim).filter(|line| !line.is_empty()) {
        replica.run_line(line);
    }
    for role in roles::ROLES {
        let name = role.name;
        assert!(
            replica.run_line(&format!("robot {name} token={name} as=root")).starts_with("token")
        );
        assert_eq!(replica.run_line(&format!("bind robot:{name} {name} as=root")), "done");
    }
    replica.run_line("robot none token=none as=root");
    replica.run_line("robot expired token=expired ttl=1 as=root");
    replica.run_line("robot revoked token=revoked as=root");
    replica.run_line("revoke revoked as=root");
    replica.now = 10;
    replica
}

fn caller(token: Option<&str>) -> Caller {
    Caller { who: token.map(|token| Who::TokenDigest(token_digest(token))) }
}

fn check_access(
    replica: &ScriptReplica,
    token: Option<&str>,
    need: AccessRule,
) -> Result<(), RejectionKind> {
    let now = LogTime::from_micros(replica.now * 1_000_000);
    let judged = replica.state.authorize_caller(Some(&caller(token)), need, now);
    judged.map(|_| ()).map_err(|rejection| rejection.kind())
}

#[test]
#[expect(clippy::too_many_lines, reason = "a row for each RPC")]
fn rpcs_accept_only_callers_with_access() {
    let on = replica_with_a_robot_for_each_role();
    let mut off = ScriptReplica::default();
    off.run_line("activate code=a expires=1000");
    let mut table = String::new();
    for Rpc { path, access: need, .. } in RPCS {
        let mut admitted: Vec<&str> = Vec::new();
        if check_access(&on, None, *need).is_ok() {
            admitted.push("anonymous");
        }
        if check_access(&off, None, *need).is_ok() && admitted.is_empty() {
            admitted.push("(off)");
        }
        let tokens = roles::ROLES.iter().map(|role| role.name).chain(["none", "root"]);
        let holders: Vec<&str> =
            tokens.filter(|token| check_access(&on, Some(token), *need).is_ok()).collect();
        match holders.len() {
            count if count == roles::ROLES.len() + 2 => admitted.push("every token"),
            _ => admitted.extend(holders),
        }
        let _ = writeln!(table, "{path}: {}", admitted.join(" "));
    }
    expect![[r#"
        /admin_v2.API/InspectCluster: anonymous every token
        /auth_v2.API/Activate: anonymous every token
        /auth_v2.API/Authenticate: anonymous every token
        /auth_v2.API/Authorize: every token
        /auth_v2.API/Deactivate: clusterAdmin root
        /auth_v2.API/DeleteExpiredAuthTokens: clusterAdmin root
        /auth_v2.API/ExtractAuthTokens: clusterAdmin root
        /auth_v2.API/GetConfiguration: clusterAdmin root
        /auth_v2.API/GetGroups: every token
        /auth_v2.API/GetGroupsForPrincipal: clusterAdmin root
        /auth_v2.API/GetOIDCLogin: anonymous every token
        /auth_v2.API/GetPermissions: every token
        /auth_v2.API/GetPermissionsForPrincipal: clusterAdmin root
        /auth_v2.API/GetRobotToken: clusterAdmin robotUser root
        /auth_v2.API/GetRoleBinding: every token
        /auth_v2.API/GetRolesForPermission: every token
        /auth_v2.API/GetUsers: clusterAdmin root
        /auth_v2.API/ModifyMembers: clusterAdmin root
        /auth_v2.API/ModifyRoleBinding: every token
        /auth_v2.API/RestoreAuthToken: clusterAdmin root
        /auth_v2.API/RevokeAuthToken: every token
        /auth_v2.API/RevokeAuthTokensForUser: clusterAdmin root
        /auth_v2.API/RotateRootToken: clusterAdmin root
        /auth_v2.API/SetConfiguration: clusterAdmin root
        /auth_v2.API/SetGroupsForUser: clusterAdmin root
        /auth_v2.API/WhoAmI: every token
        /enterprise_v2.API/Activate: (off) clusterAdmin root
        /enterprise_v2.API/Deactivate: (off) clusterAdmin root
        /enterprise_v2.API/GetActivationCode: (off) clusterAdmin root
        /enterprise_v2.API/GetState: anonymous every token
        /enterprise_v2.API/Heartbeat: (off) clusterAdmin root
        /enterprise_v2.API/Pause: (off) clusterAdmin root
        /enterprise_v2.API/PauseStatus: (off) every token
        /enterprise_v2.API/Unpause: (off) clusterAdmin root
        /grpc.health.v1.Health/Check: anonymous every token
        /grpc.health.v1.Health/Watch: anonymous every token
        /identity_v2.API/CreateIDPConnector: clusterAdmin idpAdmin root
        /identity_v2.API/CreateOIDCClient: clusterAdmin oidcAppAdmin root
        /identity_v2.API/DeleteAll: clusterAdmin root
        /identity_v2.API/DeleteIDPConnector: clusterAdmin idpAdmin root
        /identity_v2.API/DeleteOIDCClient: clusterAdmin oidcAppAdmin root
        /identity_v2.API/GetIdentityServerConfig: clusterAdmin identityAdmin root
        /identity_v2.API/GetIDPConnector: clusterAdmin idpAdmin root
        /identity_v2.API/GetOIDCClient: clusterAdmin oidcAppAdmin root
        /identity_v2.API/ListIDPConnectors: clusterAdmin idpAdmin root
        /identity_v2.API/ListOIDCClients: clusterAdmin oidcAppAdmin root
        /identity_v2.API/SetIdentityServerConfig: clusterAdmin identityAdmin root
        /identity_v2.API/UpdateIDPConnector: clusterAdmin idpAdmin root
        /identity_v2.API/UpdateOIDCClient: clusterAdmin oidcAppAdmin root
        /license_v2.API/Activate: (off) clusterAdmin licenseAdmin root
        /license_v2.API/AddCluster: (off) clusterAdmin licenseAdmin root
        /license_v2.API/DeleteAll: (off) clusterAdmin root
        /license_v2.API/DeleteCluster: (off) clusterAdmin licenseAdmin root
        /license_v2.API/GetActivationCode: (off) clusterAdmin licenseAdmin root
        /license_v2.API/Heartbeat: anonymous every token
        /license_v2.API/ListClusters: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /license_v2.API/ListUserClusters: (off) every token
        /license_v2.API/UpdateCluster: (off) clusterAdmin licenseAdmin root
        /muster.v1.Agent/SubmitAccess: anonymous every token
        /muster.v1.Agent/SubmitSecrets: anonymous every token
        /muster.v1.Agent/Sync: anonymous every token
        /muster.v1.Audit/Export: (off) accessViewer clusterAdmin debugger pachdLogReader root
        /muster.v1.Audit/List: (off) accessViewer clusterAdmin debugger pachdLogReader root
        /muster.v1.Backup/Create: (off) clusterAdmin root
        /muster.v1.Backup/List: (off) clusterAdmin debugger fleetViewer onCall root
        /muster.v1.Console/CreateLink: (off) every token
        /muster.v1.Fleet/DeclareOutage: (off) clusterAdmin licenseAdmin root
        /muster.v1.Fleet/Describe: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Fleet/EndMaintenance: (off) clusterAdmin licenseAdmin onCall root
        /muster.v1.Fleet/EndSilence: (off) clusterAdmin licenseAdmin onCall root
        /muster.v1.Fleet/Events: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Fleet/List: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Fleet/ListSilences: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Fleet/Report: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Fleet/SetAttributes: (off) clusterAdmin licenseAdmin onCall root
        /muster.v1.Fleet/SetSilence: (off) clusterAdmin licenseAdmin onCall root
        /muster.v1.Fleet/StartMaintenance: (off) clusterAdmin licenseAdmin onCall root
        /muster.v1.Fleet/Summary: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Fleet/Watch: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Incident/Acknowledge: (off) clusterAdmin licenseAdmin onCall root
        /muster.v1.Incident/Describe: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Incident/List: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Management/AnnounceCa: (off) clusterAdmin root
        /muster.v1.Management/ApplyConfiguration: (off) every token
        /muster.v1.Management/ConfirmPolicies: (off) clusterAdmin root
        /muster.v1.Management/CreateEnrollmentToken: (off) clusterAdmin root
        /muster.v1.Management/DecideRemovals: (off) clusterAdmin root
        /muster.v1.Management/DescribeCa: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Management/DescribeLock: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Management/DescribeUser: (off) accessViewer clusterAdmin root
        /muster.v1.Management/Enroll: anonymous every token
        /muster.v1.Management/ExportConfiguration: (off) every token
        /muster.v1.Management/ForgetUsers: (off) clusterAdmin root
        /muster.v1.Management/GetAccess: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Management/GetLicenseDelivery: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Management/GetOwnAccess: every token
        /muster.v1.Management/ListAccess: (off) accessViewer clusterAdmin root
        /muster.v1.Management/ListDirectories: (off) accessViewer clusterAdmin root
        /muster.v1.Management/ListEnrollmentTokens: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Management/ListLocks: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Management/ListPolicies: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Management/ListRemainingAccess: (off) accessViewer clusterAdmin root
        /muster.v1.Management/ListTokens: clusterAdmin root
        /muster.v1.Management/ListUsers: (off) accessViewer clusterAdmin root
        /muster.v1.Management/LockUser: (off) clusterAdmin root
        /muster.v1.Management/Plan: (off) every token
        /muster.v1.Management/PlanConfiguration: (off) every token
        /muster.v1.Management/RefreshAccess: (off) accessViewer clusterAdmin root
        /muster.v1.Management/ReleaseFromLock: (off) clusterAdmin root
        /muster.v1.Management/RemovePolicy: (off) clusterAdmin root
        /muster.v1.Management/RevokeEnrollmentToken: (off) clusterAdmin root
        /muster.v1.Management/RevokeTokenById: clusterAdmin root
        /muster.v1.Management/RotateSecrets: (off) clusterAdmin root
        /muster.v1.Management/SetPolicy: (off) clusterAdmin root
        /muster.v1.Management/WithdrawRoles: (off) clusterAdmin root
        /muster.v1.Management/UnlockUser: (off) clusterAdmin root
        /muster.v1.Membership/Abandon: (off) clusterAdmin root
        /muster.v1.Membership/AcceptClock: (off) clusterAdmin root
        /muster.v1.Membership/Configure: (off) clusterAdmin root
        /muster.v1.Membership/Join: anonymous every token
        /muster.v1.Membership/MintJoinToken: (off) clusterAdmin root
        /muster.v1.Membership/Promote: (off) clusterAdmin root
        /muster.v1.Membership/ReencryptSecrets: (off) clusterAdmin root
        /muster.v1.Membership/Remove: (off) clusterAdmin root
        /muster.v1.Membership/Replace: (off) clusterAdmin root
        /muster.v1.Membership/SetLeaderPreference: (off) clusterAdmin root
        /muster.v1.Membership/SetTimeouts: (off) clusterAdmin root
        /muster.v1.Membership/FinalizeUpgrade: (off) clusterAdmin root
        /muster.v1.Notification/Check: (off) clusterAdmin root
        /muster.v1.Notification/List: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /muster.v1.Notification/Remove: (off) clusterAdmin root
        /muster.v1.Notification/Retry: (off) clusterAdmin root
        /muster.v1.Notification/Set: (off) clusterAdmin root
        /muster.v1.Notification/Test: (off) clusterAdmin root
        /muster.v1.Provider/CheckConnector: clusterAdmin idpAdmin root
        /muster.v1.Provider/ConfigureClient: clusterAdmin oidcAppAdmin root
        /muster.v1.Provider/CountConnectorUsers: clusterAdmin idpAdmin root
        /muster.v1.Provider/CreateClient: clusterAdmin oidcAppAdmin root
        /muster.v1.Provider/GetClientSettings: clusterAdmin oidcAppAdmin root
        /muster.v1.Provider/ListConnectorStates: clusterAdmin idpAdmin root
        /muster.v1.Provider/ListSessions: every token
        /muster.v1.Provider/ResetTotp: clusterAdmin root
        /muster.v1.Provider/RevokeSessions: every token
        /muster.v1.Provider/RotateClientSecret: clusterAdmin oidcAppAdmin root
        /muster.v1.Provider/RotateSigningKey: clusterAdmin identityAdmin root
        /muster.v1.Provider/UnlockPassword: clusterAdmin idpAdmin root
        /muster.v1.Replica/Diagnostics: (off) clusterAdmin debugger root
        /muster.v1.Replica/Doctor: (off) clusterAdmin debugger fleetViewer onCall root
        /muster.v1.Replica/FetchSnapshot: (off) clusterAdmin root
        /muster.v1.Replica/Group: (off) clusterAdmin debugger fleetViewer onCall root
        /muster.v1.Replica/SaveSnapshot: (off) clusterAdmin root
        /muster.v1.Replica/Status: (off) clusterAdmin debugger fleetViewer onCall root
        /muster.v1.Replica/TakeRestartLease: (off) clusterAdmin root
        /muster.v1.Replica/TransferLeader: (off) clusterAdmin root
        /muster.v1.Restore/Confirm: (off) clusterAdmin root
        /muster.v1.Restore/Status: (off) accessViewer clusterAdmin fleetViewer licenseAdmin onCall root
        /versionpb_v2.API/GetVersion: anonymous every token
    "#]]
    .assert_eq(&table);
}

#[test]
fn the_on_call_role_adds_only_acknowledgements_and_silences_to_viewing() {
    let mut replica = replica_with_a_robot_for_each_role();
    let passes = |role, rpc: &Rpc| check_access(&replica, Some(role), rpc.access).is_ok();
    let differences = RPCS.iter().filter(|rpc| passes("onCall", rpc) != passes("fleetViewer", rpc));
    let differences: Vec<_> =
        differences.map(|rpc| rpc.path.trim_start_matches("/muster.v1.")).collect();
    assert_eq!(
        differences,
        [
            "Fleet/EndMaintenance",
            "Fleet/EndSilence",
            "Fleet/SetAttributes",
            "Fleet/SetSilence",
            "Fleet/StartMaintenance",
            "Incident/Acknowledge",
        ]
    );

    replica.run_line("add a grpc://a:1 secret=s as=root");
    for change in ["muted=yes reason=r", "muted=no", "maintenance=100 name=n why=w"] {
        assert_eq!(replica.run_line(&format!("attributes a {change} as=onCall")), "done");
    }
    for change in ["region=eu", "tier=test", "label=a:b", "unlabel=a", "interval=60"] {
        let reply = replica.run_line(&format!("attributes a muted=yes {change} as=onCall"));
        assert!(reply.starts_with("rejected: NOT_AUTHORIZED"), "{change}: {reply}");
    }
}

#[test]
fn a_denial_names_the_least_powerful_role_that_passes() {
    let replica = replica_with_a_robot_for_each_role();
    let recommended = |rpc: &Rpc| {
        let denial =
            replica.state.authorize_caller(Some(&caller(Some("none"))), rpc.access, LogTime::NEVER);
        denial.err().map(|denial| denial.sufficient_role)
    };
    for rpc in RPCS {
        if let Some(role) = recommended(rpc) {
            assert_eq!(check_access(&replica, Some(&role), rpc.access), Ok(()), "{}", rpc.path);
        }
    }

    for (path, role) in [
        ("/muster.v1.Fleet/List", "fleetViewer"),
        ("/muster.v1.Replica/Group", "fleetViewer"),
        ("/muster.v1.Incident/Acknowledge", "onCall"),
        ("/muster.v1.Fleet/DeclareOutage", "licenseAdmin"),
    ] {
        assert_eq!(recommended(muster_state::rpcs::find(path).unwrap()).unwrap(), role);
    }
}

#[test]
fn invalid_tokens_are_rejected_with_their_reason() {
    let on = replica_with_a_robot_for_each_role();
    let off = ScriptReplica::default();
    for Rpc { path, access: need, .. } in RPCS {
        if *need == AccessRule::Open {
            continue;
        }
        let refused = |token| check_access(&on, token, *need).unwrap_err();
        assert_eq!(refused(None), RejectionKind::TokenAbsent, "{path}");
        assert_eq!(refused(Some("bad")), RejectionKind::TokenUnknown, "{path}");
        assert_eq!(refused(Some("revoked")), RejectionKind::TokenUnknown, "{path}");
        assert_eq!(refused(Some("expired")), RejectionKind::TokenExpired, "{path}");
        let while_off = match need {
            AccessRule::Token | AccessRule::Permission(_) => Err(RejectionKind::AuthNotActivated),
            AccessRule::Open
            | AccessRule::TokenIfAuthOn
            | AccessRule::PermissionIfAuthOn(_)
            | AccessRule::View(_)
            | AccessRule::Respond(_)
            | AccessRule::Internal => Ok(()),
        };
        assert_eq!(check_access(&off, None, *need), while_off, "{path}");
        assert_eq!(check_access(&off, Some("bad"), *need), while_off, "{path}");
    }
}

/// A new RPC that only reads appears here if its row forgets that.
#[test]
fn only_reads_of_secrets_and_diagnostics_are_audited() {
    let reads = ["Get", "List", "Status", "Describe", "Summary", "Watch", "Events", "Export"];
    let is_read = |path: &str| {
        let method = path.rsplit('/').next().unwrap();
        reads.iter().any(|verb| method.starts_with(verb))
    };
    let audited = RPCS.iter().filter(|rpc| rpc.audit != AuditPolicy::Denials && is_read(rpc.path));
    expect![[r#"
        /auth_v2.API/GetConfiguration
        /auth_v2.API/GetRobotToken
        /enterprise_v2.API/GetActivationCode
        /identity_v2.API/GetIDPConnector
        /identity_v2.API/GetOIDCClient
        /identity_v2.API/ListIDPConnectors
        /identity_v2.API/ListOIDCClients
        /license_v2.API/GetActivationCode"#]]
    .assert_eq(&audited.map(|rpc| rpc.path).collect::<Vec<_>>().join("\n"));
}
