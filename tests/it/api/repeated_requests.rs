//! A request that is sent again with its ID gets its first result.

use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_state::rpcs::{AuditPolicy, RPCS};
use serde_json::Value;

use super::json_client::{JSON, Server};
use crate::support::auth::{ROOT_TOKEN, activate_auth};
use crate::support::authority::code;

/// Each line has an RPC and a request, which succeeds after those before it. `$ID` is the ID of the
/// enrollment token.
const REQUESTS: &str = r#"
license_v2.API/Activate {"activationCode": "$CODE"}
license_v2.API/AddCluster {"id": "a", "address": "grpc://127.0.0.1:1", "secret": "s"}
license_v2.API/UpdateCluster {"id": "a", "userAddress": "grpc://127.0.0.1:2"}
muster.v1.Fleet/SetAttributes {"filter": {"selector": "!team"}, "setLabels": {"team": "hr"}}
muster.v1.Fleet/SetSilence {"name": "s", "clusters": ["a"], "duration": "600s"}
muster.v1.Fleet/SetSilence {"name": "s", "update": true, "extension": "600s"}
muster.v1.Fleet/EndSilence {"name": "s"}
muster.v1.Fleet/StartMaintenance {"window": {"name": "m", "end": "2099-01-31T00:00:00Z"}}
muster.v1.Fleet/EndMaintenance {"name": "m"}
muster.v1.Fleet/DeclareOutage {"outage": {"start": "$START", "end": "$END"}}
muster.v1.Notification/Set {"receiver": {"name": "r", "kind": "NOTIFICATION_RECEIVER_KIND_WEBHOOK", "urls": ["http://127.0.0.1:1/"]}}
muster.v1.Notification/Retry {"name": "r"}
muster.v1.Notification/Remove {"name": "r"}
muster.v1.Management/SetPolicy {"policy": {"name": "p", "principals": ["group:g"], "roles": ["repoReader"]}}
muster.v1.Management/RemovePolicy {"name": "p"}
muster.v1.Management/ConfirmPolicies {}
muster.v1.Management/CreateEnrollmentToken {}
muster.v1.Management/RevokeEnrollmentToken {"id": "$ID"}
muster.v1.Management/LockUser {"user": "user:ann@example.com", "reason": "left"}
muster.v1.Management/UnlockUser {"user": "user:ann@example.com"}
muster.v1.Management/RefreshAccess {}
muster.v1.Management/AnnounceCa {"public": true}
muster.v1.Management/AnnounceCa {"finish": true}
identity_v2.API/SetIdentityServerConfig {"config": {"issuer": "http://127.0.0.1:1/"}}
identity_v2.API/CreateIDPConnector {"connector": {"id": "m", "name": "M", "type": "mockCallback", "jsonConfig": "{}"}}
identity_v2.API/UpdateIDPConnector {"connector": {"id": "m", "name": "N", "configVersion": "1"}}
identity_v2.API/DeleteIDPConnector {"id": "m"}
muster.v1.Management/ForgetUsers {"connector": "m"}
identity_v2.API/CreateOIDCClient {"client": {"id": "c", "name": "A", "secret": "s"}}
identity_v2.API/UpdateOIDCClient {"client": {"id": "c", "name": "C"}}
identity_v2.API/DeleteOIDCClient {"id": "c"}
muster.v1.Provider/CreateClient {"client": {"id": "d", "name": "A", "secret": "s"}}
muster.v1.Provider/ConfigureClient {"id": "d", "settings": {"deviceFlow": true}, "fields": ["device_flow"]}
muster.v1.Provider/RotateClientSecret {"id": "d", "secret": "t", "keepSeconds": "60"}
muster.v1.Provider/RevokeSessions {"user": "ann@example.com"}
muster.v1.Provider/UnlockPassword {"name": "ann"}
muster.v1.Console/CreateLink {}
auth_v2.API/GetRobotToken {"robot": "r"}
auth_v2.API/RevokeAuthToken {"token": "$TOKEN"}
auth_v2.API/RestoreAuthToken {"token": {"subject": "robot:r", "hashedToken": "$DIGEST"}}
auth_v2.API/RevokeAuthTokensForUser {"username": "robot:r"}
auth_v2.API/DeleteExpiredAuthTokens {}
auth_v2.API/ModifyMembers {"group": "group:g", "add": ["robot:r"]}
auth_v2.API/SetGroupsForUser {"username": "robot:r"}
auth_v2.API/ModifyRoleBinding {"resource": {"type": "CLUSTER"}, "principal": "robot:r", "roles": ["onCall"]}
auth_v2.API/SetConfiguration {}
auth_v2.API/RotateRootToken {"rootToken": "$ROOT"}
license_v2.API/DeleteCluster {"id": "a"}
identity_v2.API/DeleteAll {}
license_v2.API/DeleteAll {}
enterprise_v2.API/Deactivate {}
"#;

/// Only the digest of a token is stored, so a repetition gets another one.
const WITH_NEW_TOKEN: [&str; 3] = ["/CreateEnrollmentToken", "/CreateLink", "/GetRobotToken"];

/// Parts of the paths of the other RPCs that the audit log records as actions.
#[rustfmt::skip]
const NOT_REPEATED: [&str; 25] = [
    // They are executed each time.
    "Agent/", "Backup/", "Membership/", "Replica/", "/Check", "/Test", "/PlanConfiguration", "/Enroll", "/RotateSigningKey",
    "auth_v2.API/Activate", "/Authenticate", "/Heartbeat", "/Pause", "/Unpause", "enterprise_v2.API/Activate",
    // They need an agent, an incident, a directory, a user's account or a restored group.
    "/Acknowledge", "/DecideRemovals", "/ReleaseFromLock", "/ResetTotp", "Restore/", "/RotateSecrets", "/WithdrawRoles",
    // They need the ID of a token, or the digest of a plan.
    "/RevokeTokenById", "/ApplyConfiguration",
    // It ends the token that a repetition would need.
    "auth_v2.API/Deactivate",
];

fn requests() -> impl Iterator<Item = (&'static str, &'static str)> {
    REQUESTS.lines().filter_map(|line| line.split_once(' '))
}

#[test]
fn every_writing_rpc_is_listed() {
    for rpc in RPCS {
        let writes = rpc.audit == AuditPolicy::Always && rpc.action.is_some_and(|it| !it.is_read);
        let is_listed = requests().any(|(name, _)| rpc.path.ends_with(name))
            || NOT_REPEATED.iter().any(|part| rpc.path.contains(part));
        assert!(is_listed || !writes, "{}", rpc.path);
    }
}

#[tokio::test]
async fn a_repeated_request_gets_its_first_result() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "a".repeat(32)).unwrap();
    let key_flag = format!("--data-key-file={}", key.path().display());
    let server = Server::start(&[&key_flag, "--allow-mock-connectors"]);
    server.replicas.client(0).wait_newest_level().await;
    activate_auth(&server.replicas.client(0)).await;

    let ago = |minutes: i64| {
        let now = muster_base::runtime::clock::to_message(SystemClock.now());
        prost_types::Timestamp { seconds: now.seconds - 60 * minutes, nanos: 0 }.to_string()
    };
    let authorization = format!("authorization: Bearer {ROOT_TOKEN}");
    let mut previous = Value::Null;
    let mut faults = Vec::new();
    for (number, (rpc, request)) in requests().enumerate() {
        let request = request
            .replace("$CODE", &code())
            .replace("$ROOT", ROOT_TOKEN)
            .replace("$DIGEST", &"a".repeat(64))
            .replace("$START", &ago(2))
            .replace("$END", &ago(1))
            .replace("$TOKEN", previous["token"].as_str().unwrap_or_default())
            .replace("$ID", previous["token"]["id"].as_str().unwrap_or_default());
        let headers = [JSON, &authorization, &format!("muster-request-id: {number}")];
        let send = || {
            let mut response = server.send(&format!("POST /api/{rpc}"), &headers, &request);
            (response.status, response.text(response.status))
        };

        let (first, second) = (send(), send());
        let may_differ = WITH_NEW_TOKEN.iter().any(|name| rpc.ends_with(name));
        if first.0 != 200 || second.0 != 200 || (first != second && !may_differ) {
            faults.push(format!("{rpc}: first {first:?}, then {second:?}"));
        }
        previous = serde_json::from_str(&second.1).unwrap();
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
