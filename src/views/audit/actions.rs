//! What each method of the audit log does, in words.

/// Paths or names of methods, a verb, and its object, in which `{}` is the name of the resource.
#[rustfmt::skip]
const ACTIONS: &[(&str, &str, &str)] = &[
    ("/auth_v2.API/Activate", "activate", "auth"),
    ("/auth_v2.API/Authenticate", "sign", "in to Muster"),
    ("/auth_v2.API/Deactivate", "deactivate", "auth"),
    ("DeleteExpiredAuthTokens DeleteExpiredTokens", "delete", "expired tokens"),
    ("GetRobotToken", "create", "a token for {}"),
    ("ModifyMembers", "change", "the members of {}"),
    ("ModifyRoleBinding", "change", "roles at Muster"),
    ("RestoreAuthToken", "restore", "a token of {}"),
    ("RevokeAuthToken", "revoke", "a token of {}"),
    ("RevokeAuthTokensForUser", "revoke", "all tokens of {}"),
    ("RotateRootToken", "replace", "the root token"),
    ("SetConfiguration ConfigureAuth", "change", "Muster's sign-in settings"),
    ("SetGroupsForUser", "change", "the {}"),
    ("/enterprise_v2.API/Activate BootstrapEnterprise", "activate", "the enterprise features"),
    ("/enterprise_v2.API/Deactivate", "deactivate", "the enterprise features"),
    ("Heartbeat HeartbeatEnterprise", "send", "a heartbeat for {}"),
    ("Pause", "pause", "the server"),
    ("Unpause", "resume", "the server"),
    ("CreateIDPConnector", "create", "the connector {}"),
    ("UpdateIDPConnector", "change", "the connector {}"),
    ("DeleteIDPConnector", "delete", "the connector {}"),
    ("CheckConnector", "request", "a test of the connector {}"),
    ("CreateOIDCClient CreateClient", "create", "the OIDC client {}"),
    ("UpdateOIDCClient ConfigureClient", "change", "the OIDC client {}"),
    ("DeleteOIDCClient", "delete", "the OIDC client {}"),
    ("RotateClientSecret", "replace", "the secret of the OIDC client {}"),
    ("/identity_v2.API/DeleteAll", "delete", "all connectors, clients and identity settings"),
    ("SetIdentityServerConfig BootstrapIdentity", "configure", "the identity provider"),
    ("/license_v2.API/Activate", "activate", "a license"),
    ("/license_v2.API/DeleteAll", "delete", "the license and all clusters"),
    ("AddCluster", "register", "the cluster {}"),
    ("UpdateCluster", "change", "the registration of {}"),
    ("DeleteCluster", "delete", "the cluster {}"),
    ("Enroll", "enroll", "the cluster {}"),
    ("SetAttributes", "change", "the settings of {}"),
    ("RotateSecrets", "request", "new secrets for {}"),
    ("SubmitSecrets", "replace", "the secrets of {}"),
    ("/muster.v1.Backup/Create", "create", "a backup"),
    ("CreateLink", "create", "a sign-in link for the console"),
    ("DeclareOutage", "declare", "a network {}"),
    ("StartMaintenance", "schedule", "the maintenance {}"),
    ("EndMaintenance", "end", "the maintenance {}"),
    ("Acknowledge", "acknowledge", "incident {}"),
    ("AnnounceCa", "change", "the CA that is announced to agents"),
    ("SetPolicy", "save", "the policy {}"),
    ("RemovePolicy", "delete", "the policy {}"),
    ("EndPolicy", "remove", "the expired policy {}"),
    ("ConfirmPolicies", "confirm", "the restored policies"),
    ("CreateEnrollmentToken", "create", "the enrollment token {}"),
    ("RevokeEnrollmentToken", "revoke", "the enrollment token {}"),
    ("DecideRemovals", "review", "the paused removals of {}"),
    ("ForgetUsers", "delete", "the {}"),
    ("LockUser", "lock", "{}"),
    ("UnlockUser", "unlock", "{}"),
    ("ReleaseFromLock", "release", "the locked address {}"),
    ("RemoveAccess", "remove", "access of {}"),
    ("ReadmitUser", "restore", "the access of {}"),
    ("RefreshAccess", "refresh", "the access report of {}"),
    ("Abandon", "cancel", "a change of the replicas"),
    ("AcceptClock", "accept", "the clocks of the replicas"),
    ("Configure SetLeaderPreference SetTimeouts", "change", "the settings of the replicas"),
    ("Join", "join", "the group as {}"),
    ("MintJoinToken", "create", "a join token for {}"),
    ("Promote", "promote", "{}"),
    ("/muster.v1.Membership/Remove", "remove", "{}"),
    ("Replace", "replace", "{}"),
    ("ReencryptSecrets", "encrypt", "all secrets with the current data key"),
    ("FinalizeUpgrade", "finalize", "the upgrade"),
    ("TransferLeader", "move", "the leadership to {}"),
    ("SaveSnapshot", "save", "a snapshot"),
    ("FetchSnapshot", "download", "a snapshot"),
    ("Diagnostics", "download", "diagnostics"),
    ("/muster.v1.Restore/Confirm", "confirm", "the restore"),
    ("/muster.v1.Notification/Set", "save", "the receiver {}"),
    ("/muster.v1.Notification/Remove", "delete", "the receiver {}"),
    ("/muster.v1.Notification/Check", "check", "the settings of the receiver {}"),
    ("Retry", "repeat", "the failed deliveries to {}"),
    ("Test", "request", "a test of the receiver {}"),
    ("RevokeSessions", "end", "the {}"),
    ("RotateSigningKey TurnSigningKeys", "rotate", "the signing key"),
    ("PublishSigningKey", "publish", "a new signing key"),
    ("UnlockPassword", "clear", "the {}"),
    ("ConfigureAudit", "configure", "the retention of the audit log"),
    ("ConfigureMonitoring", "configure", "the monitoring"),
];

/// Reads that are recorded although they succeed, because they return secrets.
const READS: [(&str, &str); 7] = [
    ("ExtractAuthTokens", "the list of robot tokens"),
    ("GetConfiguration", "Muster's sign-in settings"),
    ("GetActivationCode", "the activation code"),
    ("GetIDPConnector", "the connector {}"),
    ("ListIDPConnectors", "the connectors"),
    ("GetOIDCClient", "the OIDC client {}"),
    ("ListOIDCClients", "the OIDC clients"),
];

pub(super) fn method(rpc: &str) -> &str {
    rpc.rsplit('/').next().unwrap_or(rpc)
}

pub fn is_read(rpc: &str) -> bool {
    READS.iter().any(|(name, _)| *name == method(rpc))
}

/// The verb and its object.
pub fn action_of(rpc: &str) -> Option<(&'static str, &'static str)> {
    let is_named = |names: &str| names.split(' ').any(|name| name == rpc || name == method(rpc));
    let reads = READS.into_iter().map(|(name, object)| (name, "read", object));
    let (_, verb, object) =
        ACTIONS.iter().copied().chain(reads).find(|(names, ..)| is_named(names))?;
    Some((verb, object))
}

pub(super) fn past_tense(verb: &str) -> String {
    match verb {
        "give" => "gave".to_owned(),
        "read" | "set" => verb.to_owned(),
        "send" => "sent".to_owned(),
        _ => format!("{}ed", verb.trim_end_matches('e')),
    }
}
