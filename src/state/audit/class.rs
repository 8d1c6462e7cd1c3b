//! Tells administrative changes from the far more frequent other records.
//!
//! This is a replicated rule. It looks only at the record, so it also applies to the records of earlier
//! releases, and it cannot use the table of RPCs, which differs between releases. An unknown method counts
//! as a change, because losing one is the greater harm.

use muster_log::{AuditClass, AuditRecord};

use super::command_records::RecordPolicy;

/// Methods that sign somebody in, or that only try or repeat something. Without a request, a record has
/// the name of its command instead.
const ROUTINE_METHODS: [&str; 26] = [
    "Authenticate",
    "Check",
    "CheckConnector",
    "CreateLink",
    "DeleteExpiredAuthTokens",
    "DeleteExpiredTokens",
    "EndConsoleSession",
    "EndGrant",
    "FetchSnapshot",
    "Heartbeat",
    "HeartbeatEnterprise",
    "IssueCode",
    "IssueUserToken",
    "RecordRefusal",
    "RecordTotpAttempt",
    "RedeemCode",
    "RefreshAccess",
    "RefreshGrant",
    "Retry",
    "RetryDeliveries",
    "SaveSnapshot",
    "StartConsoleSession",
    "StartLogin",
    "TakeLicenseServerAnswer",
    "Test",
    "WhoAmI",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordClass {
    /// A successful change of the configuration or of somebody's access.
    Change,
    /// A login, a logout, a read or a denial.
    Activity,
}

impl RecordClass {
    pub(super) fn of(record: &AuditRecord) -> RecordClass {
        let is_change = match record.class() {
            AuditClass::Change => true,
            AuditClass::Activity => false,
            AuditClass::Unspecified => record.refusal.is_empty() && !is_routine(record),
        };
        if is_change { RecordClass::Change } else { RecordClass::Activity }
    }
}

/// The class that the record of a success must state, because its method would give another one.
pub(super) fn stated_class(rpc: &str, policy: RecordPolicy) -> AuditClass {
    if matches!(policy, RecordPolicy::WithoutEffect) {
        AuditClass::Activity
    } else if method(rpc) == "FetchSnapshot" {
        // It changes nothing, but hands out all data.
        AuditClass::Change
    } else {
        AuditClass::Unspecified
    }
}

fn is_routine(record: &AuditRecord) -> bool {
    // Routes such as `POST /token` sign in and out. The console and the JSON API make their changes
    // through gRPC.
    if record.rpc.starts_with("GET /") || record.rpc.starts_with("POST /") {
        return true;
    }

    match method(&record.rpc) {
        // Despite its name, it creates a token.
        "GetRobotToken" => false,
        "RevokeAuthToken" => {
            let rest = record
                .resource
                .strip_prefix("token of ")
                .and_then(|it| it.strip_prefix(&record.principal));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(" (ID "))
        }
        other => is_read(other) || ROUTINE_METHODS.contains(&other),
    }
}

/// Whether a method that sends no command only reads.
pub(crate) fn is_read(rpc: &str) -> bool {
    ["Get", "List", "Extract", "Diagnostics"].iter().any(|verb| method(rpc).starts_with(verb))
}

fn method(rpc: &str) -> &str {
    rpc.rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::RecordClass::{Activity, Change};
    use super::*;
    use crate::rpcs::{AuditPolicy, RPCS};

    fn class_of(rpc: &str, policy: RecordPolicy) -> RecordClass {
        let class = stated_class(rpc, policy).into();
        RecordClass::of(&AuditRecord { rpc: rpc.to_owned(), class, ..AuditRecord::default() })
    }

    #[test]
    fn the_class_of_every_audited_rpc() {
        let mut lines = Vec::new();
        for rpc in RPCS.iter().filter(|rpc| rpc.audit != AuditPolicy::Denials) {
            assert_eq!(class_of(rpc.path, RecordPolicy::WithoutEffect), Activity);
            lines.push(format!("{:?} {}\n", class_of(rpc.path, RecordPolicy::Always), rpc.path));
        }
        lines.sort();
        expect_test::expect_file!["classes.txt"].assert_eq(&lines.concat());
    }

    #[test]
    fn logins_logouts_reads_and_denials_are_not_changes() {
        for (rpc, resource, refusal, class) in [
            ("/auth_v2.API/ModifyRoleBinding", "", "", Change),
            ("/auth_v2.API/ModifyRoleBinding", "", "NOT_AUTHORIZED", Activity),
            ("/auth_v2.API/GetRobotToken", "robot:ci", "", Change),
            ("/auth_v2.API/GetConfiguration", "", "", Activity),
            ("/auth_v2.API/Authenticate", "token of user:ann", "", Activity),
            ("/auth_v2.API/RevokeAuthToken", "token of user:ann", "", Activity),
            ("/auth_v2.API/RevokeAuthToken", "token of user:ann (ID 1f)", "", Activity),
            ("/auth_v2.API/RevokeAuthToken", "token of user:bo", "", Change),
            ("POST /dex/token", "", "", Activity),
            ("RemoveAccess", "user:bo", "", Change),
            ("membership change", "", "", Change),
        ] {
            let record = AuditRecord {
                principal: "user:ann".to_owned(),
                rpc: rpc.to_owned(),
                resource: resource.to_owned(),
                refusal: refusal.to_owned(),
                ..AuditRecord::default()
            };
            assert_eq!(RecordClass::of(&record), class, "{rpc} {resource} {refusal}");
        }
    }
}
