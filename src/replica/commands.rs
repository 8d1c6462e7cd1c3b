//! The commands of the log as types, each with the type of its reply.

use muster_log as log;
use muster_log::{command, reply};

pub trait Command {
    type Reply;

    fn into_kind(self) -> command::Kind;

    /// `None` if the reply has another type.
    fn reply(kind: reply::Kind) -> Option<Self::Reply>;
}

macro_rules! reply_types {
    ($($($command:ident),+ => $reply:ty, $read:expr;)+) => {$($(
        impl Command for log::$command {
            type Reply = $reply;

            fn into_kind(self) -> command::Kind {
                command::Kind::$command(self)
            }

            fn reply(kind: reply::Kind) -> Option<$reply> {
                $read(kind)
            }
        }
    )+)+};
}

/// Reads a reply of one type.
macro_rules! only {
    ($variant:ident) => {
        |kind| if let reply::Kind::$variant(reply) = kind { Some(reply) } else { None }
    };
}

reply_types! {
    RemoveLicenseAndClusters, AddCluster, UpdateCluster, DeleteCluster, ActivateEnterprise,
    JoinLicenseServer, DeactivateEnterprise, BootstrapEnterprise, ConfirmRestore, ActivateAuth,
    DeactivateAuth, ConfigureAuth, RestoreToken, RotateRootToken, ModifyRoleBinding, SetGroups,
    ModifyMembers, StartLogin, FinishLogin, RecordCalls, ConfigureAudit, ConfigureIdentity,
    CreateConnector, UpdateConnector, DeleteConnector, UpdateClient, DeleteClient, DeleteIdentity,
    BootstrapIdentity, PublishSigningKey, TurnSigningKeys, IssueCode, EndGrant, ForgetGrants,
    AcceptAssertion, CountWrongPassword, UnlockPassword, StartDeviceLogin, DenyDeviceLogin,
    LeaseRefresh, RecordRefusal, RecordProblems, CompareStates, GrantRestartLease,
    StartConsoleSession, EndConsoleSession, EnrollTotp, RecordTotpAttempt, ReencryptTotp,
    RecordFindings, RemoveAccess, DecideRemovals, ChangeScimResource,
    EvaluateFleet, ConfigureMonitoring, SetClusterAttributes, DeclareOutage, StartMaintenance,
    ChangeSilences, EndMaintenance, RecordServerEvent, AcknowledgeIncidents, SetReceiver, RemoveReceiver,
    EnrollCluster, CreateEnrollmentToken, RevokeEnrollmentToken, SetAccessPolicy, RemoveAccessPolicy,
    ConfirmPolicies, UnlockUser, ReleaseFromLock, RecordSyncs, RequestRotation, SubmitSecrets,
    RecordRollback, AnnounceCa, SubmitAccess, RefreshAccess, AddReportedUsers, ReviewDirectory, EndPolicies,
    SignOutUsers,
    RetryDeliveries, ReencryptReceiver => (), |kind| matches!(kind, reply::Kind::Done(_)).then_some(());
    ActivateLicense => log::LicenseActivated, only!(LicenseActivated);
    HeartbeatEnterprise, TakeLicenseServerAnswer => log::EnterpriseState, only!(EnterpriseState);
    ConfigureServer => log::ServerConfigured, only!(ServerConfigured);
    IssueRobotToken, IssueUserToken => log::TokenIssued, only!(TokenIssued);
    RevokeToken, RevokeTokensOf, DeleteExpiredTokens, ForgetAccounts => log::TokensRemoved, only!(TokensRemoved);
    CreateClient => log::ClientCreated, only!(ClientCreated);
    EndSessions, ResetTotp => log::SessionsEnded, only!(SessionsEnded);
    LockUser => log::LockApplied, only!(LockApplied);
    RedeemCode, RefreshGrant => Option<log::Granted>, granted;
}

/// No grant if the code or refresh token was already used, which has revoked its grant.
#[expect(clippy::option_option, reason = "the outer one is that of `Command::reply`")]
fn granted(kind: reply::Kind) -> Option<Option<log::Granted>> {
    if let reply::Kind::Granted(granted) = kind {
        return Some(Some(granted));
    }
    matches!(kind, reply::Kind::GrantEnded(_)).then_some(None)
}
