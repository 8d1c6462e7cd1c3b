//! Typed access to the fields in which records store microseconds. Rules read `event.time()` instead
//! of `event.time_us`.

use std::time::Duration;

use crate::time::LogTime;

trait Stored {
    fn load(micros: u64) -> Self;
}

impl Stored for LogTime {
    fn load(micros: u64) -> LogTime {
        LogTime::from_micros(micros)
    }
}

/// For a field in which zero means that something has not happened.
impl Stored for Option<LogTime> {
    fn load(micros: u64) -> Option<LogTime> {
        LogTime::from_micros(micros).known()
    }
}

impl Stored for Duration {
    fn load(micros: u64) -> Duration {
        Duration::from_micros(micros)
    }
}

macro_rules! time_fields {
    ($($message:ident { $($field:ident => $method:ident: $type:ty),+ })+) => {
        $(impl crate::$message {
            $(pub fn $method(&self) -> $type {
                Stored::load(self.$field)
            })+
        })+
    };
}

time_fields! {
    AbsentMajority { since_us => since: LogTime }
    AccessPolicy { end_us => end: LogTime }
    Account {
        claimed_us => claimed: LogTime,
        ends_us => ends: LogTime,
        cluster_key_token_us => cluster_key_token: LogTime,
        gained_us => gained: LogTime
    }
    AccountAddress { seen_us => seen: LogTime }
    AnswerRecord { answered_us => answered: LogTime }
    AssertionRecord {
        signed_in_us => signed_in: LogTime,
        ends_us => ends: LogTime,
        session_ends_us => session_ends: LogTime
    }
    AuditRecord { time_us => time: LogTime }
    AuditState {
        window_began_us => window_began: LogTime,
        deleted_until_us => deleted_until: LogTime,
        changes_deleted_until_us => changes_deleted_until: LogTime
    }
    BrowserSession {
        created_us => created: LogTime,
        signed_in_us => signed_in: LogTime,
        confirmed_us => confirmed: LogTime,
        ends_us => ends: LogTime
    }
    ClientOwner { unused_until_us => unused_until: LogTime, named_us => named: LogTime }
    ClusterAttributes {
        muted_until_us => muted_until: LogTime,
        maintenance_until_us => maintenance_until: LogTime,
        maintenance_since_us => maintenance_since: LogTime
    }
    ClusterHealth {
        since_us => since: LogTime,
        secret_rejected_us => secret_rejected: LogTime,
        available_until_us => available_until: LogTime,
        locked_out_us => locked_out: LogTime,
        agent_seen_us => agent_seen: LogTime,
        downtimes_known_since_us => downtimes_known_since: LogTime
    }
    ClusterRecord {
        previous_until_us => previous_until: LogTime,
        last_heartbeat_us => last_heartbeat: LogTime,
        created_at_us => created_at: LogTime
    }
    CodeRecord { issued_us => issued: LogTime }
    ConsoleSession { ends_us => ends: LogTime }
    DayTotals { start_us => start: LogTime, end_us => end: LogTime }
    DeletedAttributes { deleted_us => deleted: LogTime }
    DeletedClusterRecord { deleted_us => deleted: LogTime }
    DeliveryResult { time_us => time: LogTime }
    DeviceLogin { ends_us => ends: LogTime }
    DirectoryStatus {
        users_checked_us => users_checked: LogTime,
        groups_checked_us => groups_checked: LogTime,
        scim_request_us => scim_request: LogTime,
        repaired_us => repaired: LogTime,
        displaced_us => displaced: LogTime,
        switched_us => switched: LogTime,
        left_first_us => left_first: LogTime
    }
    Disruption { since_us => since: LogTime, recovering_since_us => recovering_since: LogTime }
    Downtime { start_us => start: LogTime, end_us => end: Option<LogTime> }
    EndedGrant { until_us => until: LogTime }
    EndedTokenRecord { expires_us => expires: LogTime }
    EnrollmentToken { expires_us => expires: LogTime, created_us => created: LogTime }
    EnterpriseRecord { last_heartbeat_us => last_heartbeat: LogTime }
    EventLimit { start_us => start: LogTime }
    FailedCondition { tolerated_us => tolerated: Duration }
    FailedDelivery { next_us => next: LogTime }
    FleetEvent { time_us => time: LogTime, duration_us => duration: Duration }
    Grant { signed_in_us => signed_in: LogTime }
    GroupsClaim { claimed_us => claimed: LogTime }
    Hold { since_us => since: LogTime }
    Incident {
        last_seen_us => last_seen: Option<LogTime>,
        calm_since_us => calm_since: Option<LogTime>
    }
    IncidentBurst { start_us => start: LogTime, page_until_us => page_until: LogTime }
    IssueUserToken { id_token_issued_us => id_token_issued: LogTime }
    KnownUser { groups_seen_us => groups_seen: LogTime, seen_us => seen: LogTime }
    LoginRecord { expires_us => expires: LogTime }
    LogoutNotice { ends_us => ends: LogTime }
    LostTime { until_us => until: LogTime }
    Silence {
        start_us => start: LogTime,
        end_us => end: LogTime,
        duration_us => duration: Duration
    }
    ManagedCluster {
        rotated_us => rotated: LogTime,
        enrolled_us => enrolled: LogTime,
        reported_us => reported: LogTime,
        pachd_seen_us => pachd_seen: LogTime,
        second_agent_seen_us => second_agent_seen: LogTime
    }
    ManagementCounters {
        id_tokens_until_us => id_tokens_until: LogTime,
        license_changed_us => license_changed: LogTime
    }
    MembershipRecord { claim_reduced_us => claim_reduced: LogTime }
    MonitoringRecord {
        available_until_us => available_until: LogTime,
        fleet_disrupted_us => fleet_disrupted: LogTime
    }
    NextOccurrence { start_us => start: LogTime }
    OidcClient { previous_secret_until_us => previous_secret_until: LogTime }
    Outage { start_us => start: LogTime, end_us => end: LogTime }
    PastRemoval { removed_us => removed: LogTime }
    PendingRemoval { since_us => since: LogTime, found_us => found: LogTime }
    Person { claimed_us => claimed: LogTime }
    PolicyRecord { updated_us => updated: LogTime }
    Protection { renewed_us => renewed: LogTime, period_us => period: Duration }
    QuarantineRecord { since_us => since: LogTime }
    ReceiverRecord {
        failing_since_us => failing_since: LogTime,
        previous_until_us => previous_until: LogTime,
        paused_until_us => paused_until: LogTime,
        repeated_us => repeated: LogTime,
        skipped_us => skipped: LogTime
    }
    RecipientRecord { paused_until_us => paused_until: LogTime, repeated_us => repeated: LogTime }
    RecordFindings { asked_us => asked: LogTime }
    RecordRollback { policies_us => policies: LogTime }
    RefreshRecord {
        created_us => created: LogTime,
        ends_us => ends: LogTime,
        rotated_us => rotated: LogTime,
        lease_ends_us => lease_ends: LogTime
    }
    RestoreToken { expires_us => expires: LogTime }
    RestartLease { granted_us => granted: LogTime, pause_max_us => pause_max: Duration }
    RetiredKey { until_us => until: LogTime }
    RevokedUser { revoked_us => revoked: LogTime }
    Rotation { requested_us => requested: LogTime }
    RoundResult {
        users_checked_us => users_checked: LogTime,
        groups_checked_us => groups_checked: LogTime
    }
    ScimResource { created_us => created: LogTime, modified_us => modified: LogTime }
    SetClusterAttributes { muted_until_us => muted_until: LogTime }
    SigningKeysRecord {
        withdrawn_us => withdrawn: LogTime,
        unrecorded_until_us => unrecorded_until: LogTime
    }
    StrayRecord { last_us => last: LogTime }
    Summary {
        time_us => time: LogTime,
        clusters_forgotten_until_us => clusters_forgotten_until: LogTime
    }
    TokenIssued { expires_us => expires: LogTime }
    TokenRecord { expires_us => expires: LogTime }
    TotpAttempt { password_checked_us => password_checked: LogTime }
    TotpEnrollment { enrolled_us => enrolled: LogTime, blocked_until_us => blocked_until: LogTime }
    UnusedRootToken { until_us => until: LogTime }
    UserLock {
        locked_us => locked: LogTime,
        unlocked_us => unlocked: LogTime,
        id_tokens_until_us => id_tokens_until: LogTime
    }
    WrongPasswords {
        ends_us => ends: LogTime,
        unlocked_us => unlocked: LogTime,
        forgotten_us => forgotten: LogTime
    }
}
