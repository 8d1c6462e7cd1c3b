//! The limits of the replicated state. A comment says what is counted, and then why the value fits
//! or what happens beyond it. An *entry* is an entry of the Raft log.

use std::time::Duration;

use muster_log::{Rejection, RejectionKind};
use muster_system::saturating_cast;

use crate::rejection;

// ---- Texts and secrets ----

/// Bytes of a cluster's ID, addresses, deployment ID and client ID: the size of Pachyderm's
/// columns.
pub const TEXT_BYTES_MAX: usize = 4096;

/// Bytes that encryption adds to a text.
pub const ENCRYPTION_OVERHEAD_BYTES_MAX: usize = 64;

/// Bytes of one encrypted secret or key.
pub const ENCRYPTED_BYTES_MAX: usize = 8192;

/// Bytes of a duration such as `24h`.
pub const DURATION_BYTES_MAX: usize = 64;

/// Bytes of the note of an acknowledgement, and of the reason for muting.
pub const NOTE_BYTES_MAX: usize = 1024;

/// Bytes of a URL.
pub const URL_BYTES_MAX: usize = 2048;

// ---- Requests, cached responses and snapshots ----

/// Bytes of a request from a caller that is not authenticated. Nearly all requests are smaller.
pub const REQUEST_BYTES_MAX: usize = 64 << 10;

/// Bytes of a request ID, the client's idempotency key.
pub const REQUEST_ID_BYTES_MAX: usize = 128;

/// Responses in the idempotency cache: at 1,000 requests with an ID per second, clients have ten
/// seconds to retry. Uses a few MiB.
pub const CACHED_RESPONSES_MAX: usize = 10_000;

/// The response to one planned request, which is enough for a silence of 1,000 clusters.
pub const CACHED_RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The responses to all planned requests. They usually have a few hundred bytes each.
pub const CACHED_RESPONSES_BYTES_MAX: usize = 16 << 20;

/// Lifetime of a cached response: longer than clients retry.
pub const CACHED_RESPONSE_AGE_MAX: Duration = Duration::from_hours(24);

/// Target bytes of a snapshot record. No item is larger than 128 KiB, so records stay below 1 MiB.
pub const RECORD_BYTES_TARGET: usize = 256 * 1024;

// ---- The license ----

/// Bytes of an activation code: usually about 2 KiB. Each heartbeat response contains it.
pub const ACTIVATION_CODE_BYTES_MAX: usize = 64 * 1024;

/// Bytes of a claim of the activation code that is stored separately.
pub const CLAIM_BYTES_MAX: usize = 4096;

// ---- Clusters and heartbeats ----

/// Registered clusters: the design target of one million, with a small margin.
pub const CLUSTERS_MAX: usize = 1 << 20;

/// Bytes of a reported version: Pachyderm's column has 64; distributions append suffixes.
pub const VERSION_BYTES_MAX: usize = 256;

/// Bytes of a cluster secret. Only its digest is stored.
pub const SECRET_BYTES_MAX: usize = 4096;

/// A replaced cluster secret stays valid for a week while the new one is not used, so that
/// operators can configure it in the cluster. A second change invalidates the first secret
/// immediately.
pub const PREVIOUS_SECRET_LIFETIME_MAX: Duration = Duration::from_hours(7 * 24);

/// Listed unknown clusters after a restore: operators read the list before confirming.
pub const UNKNOWN_CLUSTERS_MAX: usize = 1_000;

/// The list of what a restore has taken from a newer backup is one record of a snapshot.
pub const CARRIED_OVER_BYTES_MAX: usize = 512 << 10;

/// The clusters that are stored for each user as those at which they have signed in. Older logins are in the
/// access reports.
pub const CLUSTER_LOGINS_MAX: usize = 32;

/// Heartbeats in one command: limits the time to apply one entry.
pub const HEARTBEATS_PER_COMMAND_MAX: usize = 4096;

/// Clusters in one command: limits the time to apply one entry.
pub const CLUSTERS_PER_COMMAND_MAX: usize = 1000;

/// Labels of a cluster: they are part of each response with it.
pub const LABELS_MAX: usize = 32;

/// Bytes of the description of changed attributes: half of an audit record, which also names the
/// clusters.
pub const ATTRIBUTE_CHANGE_BYTES_MAX: usize = AUDIT_RESOURCE_BYTES_MAX / 2;

/// Combinations of regions and tiers: each has its own metrics.
pub const REGION_TIERS_MAX: usize = 500;

/// Attributes of deleted clusters: enough to register a fleet again.
pub const DELETED_ATTRIBUTES_MAX: usize = 10_000;

/// Deleted clusters that stay in reports: five deletions a day for 400 days.
pub const DELETED_CLUSTERS_MAX: usize = 2000;

/// For how long a deleted cluster stays in reports: as long as the daily totals of a registered
/// one.
pub const DELETED_CLUSTER_RETENTION: Duration = Duration::from_hours(400 * 24);

/// Maximum expected time between two heartbeats: 30 days.
pub const INTERVAL_SECONDS_MAX: u64 = 30 * 24 * 60 * 60;

/// Bytes of the problem that the agent of a cluster reports.
pub const AGENT_PROBLEM_BYTES_MAX: usize = 512;

/// Bytes of a label selector.
pub const SELECTOR_BYTES_MAX: usize = 2048;

/// Results in the report of an agent, which leaves room for the probes of later releases.
pub const PROBES_MAX: usize = 8;

/// Recent changes of clusters that are remembered, so that clients and the monitor can read only
/// what is new. Fewer clusters than this change in the seconds between two reads.
pub const CLUSTER_CHANGES_MAX: usize = 1 << 16;

// ---- Tokens, roles and logins of this server ----

/// Tokens, including expired ones that are not deleted yet: the design target of one million, with
/// a small margin.
pub const TOKENS_MAX: usize = 1 << 20;

/// Principals whose revoked tokens are not deleted yet: a few minutes of deletions. Beyond this
/// limit, the entry that revokes the tokens also deletes them.
pub const SUBJECT_REVOCATIONS_MAX: usize = 1 << 12;

/// Newest tokens in the revocation list: as many as there can be tokens, so that all of them can be
/// revoked together. Each takes up to 128 bytes, plus unused capacity of the trees.
pub const REVOCATION_LIST_MAX: usize = TOKENS_MAX;

/// Expired or revoked tokens that one entry deletes: applying it takes less than about 10 ms.
pub const DELETED_PER_ENTRY_MAX: usize = 1 << 10;

/// Resources plus the principals that have roles on each: the design target of 100,000, with a
/// margin.
pub const BINDINGS_MAX: usize = 1 << 18;

/// Role names in one command: there are eighteen roles, and duplicates are removed.
pub const ROLES_PER_COMMAND_MAX: usize = 100;

/// Principals plus group memberships: enough for a large directory.
pub const MEMBERSHIPS_MAX: usize = 1 << 20;

/// Groups of one principal: each authorization looks up all of them.
pub const GROUPS_PER_PRINCIPAL_MAX: usize = 1024;

/// Principals in one command: limits the time to apply one entry.
pub const MEMBERS_PER_COMMAND_MAX: usize = 4096;

/// Bytes of a principal, role, group or resource: an email address has up to 320.
pub const PRINCIPAL_BYTES_MAX: usize = 1024;

/// Pending logins: they can be started without authentication, and last minutes.
pub const LOGINS_MAX: usize = 10_000;

/// The longest lifetime of a pending login.
pub const LOGIN_TIME_MAX: Duration = Duration::from_mins(10);

/// How long a repeated activation of auth can replace an unused root token: enough to repeat the
/// command after a failover.
pub const ACTIVATION_RETRY_TIME: Duration = Duration::from_mins(5);

/// Unfinished logins of one address before it is rate-limited: it takes twenty addresses to reach
/// [`LOGINS_MAX`].
pub const LOGINS_PER_ADDRESS_MAX: usize = LOGINS_MAX / 20;

/// Scopes in the OIDC configuration of Muster's own login.
pub const SCOPES_MAX: usize = 100;

// ---- The audit log ----

/// Maximum and default retention of audit records: about 100 MB. A login has one or two records.
pub const AUDIT_RECORDS_MAX: u64 = 1_000_000;

/// The retention of a group from before feature level 12, until a replica applies its settings.
pub(crate) const AUDIT_RECORDS_AT_LEVEL_11: u64 = 50_000;

/// Logins, reads and denials that are kept after other principals' records displaced them, or as
/// many as the retention allows if that is less: about 20 MiB.
pub const AUDIT_RESERVE_MAX: u64 = 50_000;

/// Bytes of a block of audit records before its compression.
pub(crate) const AUDIT_BLOCK_BYTES_MAX: usize = 1 << 20;

/// Default retention time of audit records: 400 days, enough for a yearly review.
pub const AUDIT_SECONDS_DEFAULT: u64 = 400 * 24 * 60 * 60;

/// Audit records that one new record can delete: limits the time to apply an entry after the
/// retention was reduced.
pub const AUDIT_DELETED_PER_RECORD_MAX: usize = 256;

/// Aggregation window: repeated calls are counted for this time, then the count is recorded.
pub const AUDIT_WINDOW: Duration = Duration::from_mins(5);

/// Kinds of unauthenticated calls that are counted separately in one window. Constant rejections of
/// all kinds fill the default retention in 50 days.
pub const AUDIT_ANONYMOUS_KINDS_MAX: usize = 32;

/// Kinds of calls of one authenticated principal that are counted separately in one window. Only
/// the first half are told apart by their resource. Constant rejections of all kinds fill the
/// default retention in a month; the records name the principal.
pub const AUDIT_PRINCIPAL_KINDS_MAX: usize = 64;

/// Kinds of calls that are counted separately in one window, for all authenticated principals
/// together.
pub const AUDIT_AUTHENTICATED_KINDS_MAX: usize = 256;

/// Records of one principal and method per window before further ones are aggregated, for commands
/// that need no role: logging in and revoking own tokens. The same for reads of one secret.
pub const AUDIT_UNPRIVILEGED_MAX: usize = 8;

/// Login records of one job per window before further ones are aggregated. Each names its run, and
/// a larger job array must not displace the rest of the audit log.
pub const AUDIT_JOB_RUNS_MAX: usize = 100;

/// Newest audit records that are searched for the repetitions that [`AUDIT_UNPRIVILEGED_MAX`]
/// limits.
pub const AUDIT_SEARCHED_MAX: usize = 512;

/// Kinds of calls in one command.
pub const AUDIT_CALLS_MAX: usize = 512;

/// Bytes of the caller's network address in an audit record.
pub const AUDIT_PEER_BYTES_MAX: usize = 64;

/// Bytes of the method in an audit record.
pub const AUDIT_RPC_BYTES_MAX: usize = 128;

/// Bytes of the resource in an audit record.
pub const AUDIT_RESOURCE_BYTES_MAX: usize = 512;

/// Bytes of the error name in an audit record.
pub const AUDIT_REFUSAL_BYTES_MAX: usize = 64;

// ---- Silences, outages and downtimes ----

/// Planned silences: the index of their selectors has one bit for each.
pub const PLANNED_SILENCES_MAX: usize = 100;

/// Immediate silences of one cluster. A further one displaces a silence that a longer one makes
/// redundant.
pub const CLUSTER_SILENCES_MAX: usize = 20;

/// Bytes of the name of a silence.
pub const MAINTENANCE_NAME_BYTES_MAX: usize = 256;

/// Bytes of the reason for a silence.
pub const MAINTENANCE_REASON_BYTES_MAX: usize = 1024;

/// Stored outages that concern all regions: one every five minutes for a week.
pub const OUTAGES_MAX: usize = 2016;

/// Regions with declared outages: all are stored in one record.
pub const OUTAGE_REGIONS_MAX: usize = 100;

/// Declared outages of one region.
pub const REGION_OUTAGES_MAX: usize = 30;

/// Retention of outages: a week, which is longer than any cluster takes to become LOST.
pub const OUTAGE_AGE_MAX: Duration = Duration::from_hours(7 * 24);

/// Downtimes of a cluster that are stored individually: two each week for a year.
pub const DOWNTIMES_MAX: usize = 100;

/// Daily totals of a cluster's older downtimes: thirteen months, if it fails every day.
pub const DAY_TOTALS_MAX: usize = 401;

// ---- Events and incidents ----

/// Stored events of the fleet: about 30 MB.
pub const EVENTS_MAX: usize = 100_000;

/// Retention of events: 30 days.
pub const EVENT_AGE_MAX: Duration = Duration::from_hours(30 * 24);

/// Stored events of one cluster, so that one cluster cannot displace the events of other clusters.
pub const CLUSTER_EVENTS_MAX: usize = 100;

/// Resolved incidents of one kind and subject, so that one subject cannot displace all others.
pub const SUBJECT_INCIDENTS_MAX: usize = 10;

/// Resolved incidents that all receivers have got: about 20 MB. They expire like events.
pub const RESOLVED_INCIDENTS_MAX: usize = 10_000;

/// Incidents in one command: limits the time to apply one entry.
pub const INCIDENTS_PER_COMMAND_MAX: usize = 1000;

// ---- Notifications ----

/// Receivers of notifications: each has one of the 64 bits in the updates of incidents.
pub const RECEIVERS_MAX: usize = 50;

/// URLs of a receiver: the replicas of an Alertmanager.
pub const RECEIVER_URLS_MAX: usize = 10;

/// Regions of a receiver: each event compares all of them.
pub const RECEIVER_REGIONS_MAX: usize = 50;

/// Recipients of a receiver of e-mail. Mail servers must accept 100.
pub const RECEIVER_RECIPIENTS_MAX: usize = 50;

/// Failed deliveries of a receiver: operators read the list.
pub const FAILED_DELIVERIES_MAX: usize = 100;

/// Bytes of the reason of a failed delivery.
pub const DELIVERY_ERROR_BYTES_MAX: usize = 256;

// ---- Connectors, clients and keys of the identity provider ----

/// Connectors: the login page lists all of them.
pub const CONNECTORS_MAX: usize = 100;

/// Bytes of a connector's encrypted configuration, which contains certificates and keys.
pub const CONNECTOR_CONFIG_BYTES_MAX: usize = 64 * 1024;

/// OIDC clients: each cluster has one.
pub const CLIENTS_MAX: usize = CLUSTERS_MAX;

/// Bytes of an OIDC client with its redirect URIs and trusted peers.
pub const CLIENT_BYTES_MAX: usize = 64 * 1024;

/// The time between rotations of the signing key: 30 days.
pub const KEY_ROTATION_INTERVAL: Duration = Duration::from_hours(30 * 24);

/// How long a key is published before it signs. Applications cache keys for minutes.
pub const KEY_PREPUBLISH_TIME: Duration = Duration::from_hours(24);

/// Maximum lifetime of an ID token: 30 days.
pub const ID_TOKEN_LIFETIME_MAX: Duration = Duration::from_hours(30 * 24);

/// Default lifetime of an ID token: a day.
pub const ID_TOKEN_SECONDS_DEFAULT: u64 = 24 * 60 * 60;

/// How long a retired key stays published: a day longer than any ID token is valid.
pub const RETIRED_KEY_RETENTION: Duration =
    ID_TOKEN_LIFETIME_MAX.saturating_add(Duration::from_hours(24));

/// Retired keys: usually one or two; more only if the clock jumps. Muster itself also uses the withdrawn
/// ones, to verify access tokens and the ID token of a logout.
pub const KEYS_RETIRED_MAX: usize = 16;

/// A cluster whose clock is behind accepts an ID token this long after its expiry.
pub const CLUSTER_CLOCK_MARGIN: Duration = Duration::from_mins(5);

// ---- Grants and sessions ----

/// How long an authorization code can be exchanged for tokens.
pub const CODE_LIFETIME: Duration = Duration::from_mins(1);

/// How long a code is stored: longer than a login can take, so that each login has only one code.
pub const CODE_RETENTION: Duration = Duration::from_mins(15);

/// Stored authorization codes: about twenty logins per second.
pub const CODES_MAX: usize = 20_000;

/// Bytes of a grant: the user's claims with a thousand groups of usual length.
pub const GRANT_BYTES_MAX: usize = 64 * 1024;

/// Lifetime of the access token that an application gets.
pub const ACCESS_TOKEN_LIFETIME: Duration = Duration::from_hours(1);

/// Grants with a refresh token, of all users together.
pub const REFRESH_TOKENS_MAX: usize = 100_000;

/// Grants with a refresh token of one user and client: one for each device.
pub const REFRESH_TOKENS_PER_USER_MAX: usize = 20;

/// How long a used refresh token returns the same successor, as the response may have been lost.
pub const REFRESH_REUSE_GRACE: Duration = Duration::from_secs(10);

/// Revoked grants whose access tokens may not have expired yet.
pub const REVOKED_GRANTS_MAX: usize = 20_000;

/// Users whose tokens were all revoked within the longest lifetime of an ID token.
pub const REVOKED_USERS_MAX: usize = 20_000;

/// Browser sessions. Beyond the limit, the one that expires first is deleted.
pub const SESSIONS_MAX: usize = 100_000;

/// Browser sessions of one user: one for each device.
pub const SESSIONS_PER_USER_MAX: usize = 20;

/// Applications, and grants, that a session remembers for its logout.
pub const SESSION_LOGINS_MAX: usize = 200;

/// Sessions in one `EndSessions`: each revokes up to [`SESSION_LOGINS_MAX`] grants.
pub const SESSIONS_ENDED_AT_ONCE_MAX: usize = 50;

/// Pending back-channel logout notifications.
pub const LOGOUT_NOTICES_MAX: usize = 20_000;

/// How long a back-channel logout is retried.
pub const LOGOUT_NOTICE_LIFETIME: Duration = Duration::from_hours(24);

/// Stored SAML assertions: one for each code.
pub const ASSERTIONS_MAX: usize = CODES_MAX;

/// Stored SAML assertions of one user, so that one user cannot fill the table and block the logins
/// of others.
pub const ASSERTIONS_PER_USER_MAX: usize = 500;

/// Login names with wrong passwords. Beyond the limit, the one with the fewest is forgotten.
pub const WRONG_PASSWORDS_MAX: usize = 100_000;

/// Lifetime of the pending login of a device.
pub const DEVICE_LOGIN_LIFETIME: Duration = Duration::from_mins(10);

/// Pending logins of devices. They need no credentials, so a new one replaces the oldest.
pub const DEVICE_LOGINS_MAX: usize = 10_000;

/// Pending logins of devices from one network address.
pub const DEVICE_LOGINS_PER_ADDRESS_MAX: usize = 100;

/// Lifetime of a session of the console: a long working day.
pub const CONSOLE_SESSION_SECONDS: u64 = 12 * 60 * 60;

/// Sessions and links of the console. A further one ends the one that expires first.
pub const CONSOLE_SESSIONS_MAX: usize = 20_000;

/// Sessions and links of the console for one principal. A team may share a principal.
pub const CONSOLE_SESSIONS_PER_PRINCIPAL_MAX: usize = 50;

/// Sessions of deleted connectors that one entry ends. The same number applies to the refresh
/// tokens, and to the codes, of deleted clients and connectors.
pub const ORPHANS_PER_ENTRY_MAX: usize = 64;

/// The default lifetime of a user's token in pachd.
pub const CLUSTER_SESSION_LIFETIME: Duration = Duration::from_hours(30 * 24);

/// How long one attempt to refresh a grant keeps other attempts out: longer than a request to an
/// identity provider and the log entry of its result.
pub const REFRESH_LEASE: Duration = Duration::from_secs(15);

// ---- Policies and enrollment ----

/// Access policies. All of them fit into one response to an agent.
pub const POLICIES_MAX: usize = 256;
/// The released addresses.
pub const OFFBOARDINGS_MAX: usize = LOCKS_MAX;
/// Fits the names of all policies, and the accounts of a lock.
pub const OFFBOARDING_BYTES_MAX: usize = 128 << 10;
/// The uncompressed histories of access of all clusters. A change has about 80 bytes, and half of that in memory.
pub const HISTORIES_BYTES_MAX: usize = 128 << 20;
/// Muster's own history has the groups of all users.
pub const OWN_HISTORY_BYTES_MAX: usize = 48 << 20;
/// Longer names are cut in the history, so that a block of changes fits into a record.
pub const HISTORY_NAME_BYTES_MAX: usize = 320;
pub const FACTS_PER_COMMAND_MAX: usize = 400;
/// The times that the history lacks. Beyond that, the oldest two are joined.
pub const UNRECORDED_TIMES_MAX: usize = 100;
/// The changed roles in one audit record, so that a block of the longest records fits into a snapshot's record.
pub const AUDIT_ROLES_BYTES_MAX: usize = 1900;
/// The records of one command with many changed roles.
pub const AUDIT_RECORDS_PER_COMMAND_MAX: usize = 32;
/// The withdrawals of roles that wait for one agent. Beyond that the oldest is dropped, and the review shows
/// its roles, so that a dead cluster blocks no offboarding.
pub const WITHDRAWALS_MAX: usize = 500;
pub const WITHDRAWAL_BYTES_MAX: usize = 1024;
/// Entries that are known to come from files: the clusters of the largest fleets, and all other kinds.
pub const DECLARED_ENTRIES_MAX: usize = 20_000;

/// Bytes of one policy: room for 200 users. More users belong in a group.
pub const POLICY_BYTES_MAX: usize = 8 << 10;

/// Enrollment tokens that have not expired. Their list fits into one response.
pub const ENROLLMENT_TOKENS_MAX: usize = 250;

/// Uses of one enrollment token.
pub const ENROLLMENT_TOKEN_USES_MAX: u32 = 1000;

/// Maximum lifetime of an enrollment token that is not reusable: a week.
pub const ENROLLMENT_TOKEN_SECONDS_MAX: u64 = 7 * 24 * 60 * 60;

/// Reusable enrollment tokens: each cluster can have its own.
pub const REUSABLE_TOKENS_MAX: usize = 5000;

/// Bytes of a reusable enrollment token, which must be small because there are many.
pub const REUSABLE_TOKEN_BYTES_MAX: usize = 2 << 10;

/// The announced CA certificates. Each has one or two KiB.
pub const CA_BYTES_MAX: usize = 32 << 10;

/// Maximum lifetime of a reusable enrollment token: ten years.
pub const REUSABLE_TOKEN_SECONDS_MAX: u64 = 3650 * 24 * 60 * 60;

/// OIDC clients of one cluster, such as one for pachd and one for Console.
pub const LINKED_CLIENTS_MAX: usize = 8;

/// How long an unfinished rotation keeps the previous secrets valid, as pachd may still use them.
pub const ROTATION_TIME_MAX: Duration = Duration::from_hours(365 * 24);

// ---- Reports of agents ----

/// Bytes of the access report of one cluster: about 20,000 bindings.
pub const ACCESS_REPORT_BYTES_MAX: usize = 1 << 20;

/// Bytes of the access reports of all clusters, which get equal shares. Each replica has them in
/// memory and in its snapshots.
pub const ACCESS_REPORTS_BYTES_MAX: usize = 256 << 20;

/// Parts of an access report: more than the largest needs, even if they are only half full.
pub const ACCESS_PARTS_MAX: usize = 64;

/// Differences between policies and actual roles in an agent's report.
pub const DRIFT_MAX: usize = 20;

/// Bytes of each text in a difference between policies and actual roles.
pub const DRIFT_TEXT_BYTES_MAX: usize = 256;

/// Bytes of an ID, a URL or a principal in the report of an agent.
pub const OBSERVED_NAME_BYTES_MAX: usize = 1 << 10;

/// Bytes of an agent's report: enough for the maximum of drift, orphaned locks and roles.
pub const SYNC_REPORT_BYTES_MAX: usize = 64 << 10;

// ---- Locks and accounts ----

/// Active and ended locks of users. At the limit, a new lock displaces an ended one.
pub const LOCKS_MAX: usize = 100_000;

/// Spellings of a locked user that agents get. They find further ones in their cluster.
pub const LOCK_SPELLINGS_MAX: usize = 16;

/// Accounts of one lock. A person has one for each connector.
pub const LOCK_ACCOUNTS_MAX: usize = 16;

/// Accounts of all connectors. A further one displaces the one with the oldest login.
pub const ACCOUNTS_MAX: usize = SESSIONS_MAX;

/// Bytes of all accounts together, as one account can have a thousand groups.
pub const ACCOUNTS_BYTES_MAX: usize = 64 << 20;

/// Users who have enrolled an authenticator app, including those whose accounts are deleted.
pub const TOTP_ENROLLMENTS_MAX: usize = 200_000;

/// Login names and aliases of one account.
pub const ACCOUNT_NAMES_MAX: usize = 8;

/// Accounts whose access one log entry ends.
pub const FORGOTTEN_ACCOUNTS_MAX: usize = 100;

/// An account is kept this long after its last login, so that a lock finds it after a long leave.
pub const ACCOUNT_RETENTION: Duration = Duration::from_hours(400 * 24);

/// Addresses of one account. The first one and the newest ones are kept.
pub const ACCOUNT_ADDRESSES_MAX: usize = 8;

/// Clients for which an account records its last ID token. The newest are kept. At feature level 4,
/// exceeding the limit counts as an ID token for a cluster instead.
pub const ACCOUNT_CLIENTS_MAX: usize = 8;

/// Users whose groups are remembered. A further one displaces the user with the oldest login.
pub const KNOWN_USERS_MAX: usize = 100_000;

/// Bytes of all remembered users together, as one user can have a thousand groups.
pub const KNOWN_USERS_BYTES_MAX: usize = 32 << 20;

// ---- Directories ----

/// Reasons whose hold is recorded. The brake holds further ones only while they are a mass removal.
pub const HELD_REASONS_MAX: usize = 200;

/// Users whom one command gives an account.
pub const REPORTED_USERS_PER_COMMAND_MAX: usize = 100;

/// Users whom an agent signs out in one round. A lock that arrives meanwhile waits for about a
/// second.
pub const SIGN_OUTS_PER_COMMAND_MAX: usize = 200;

/// Sign-outs that are remembered for one cluster. No access report has room for more users.
pub const SIGN_OUTS_MAX: usize = 100_000;

/// The times of confirmations that are kept for one cluster, with about 30 bytes each. An older lock stays
/// confirmed, but without a time.
pub const LOCK_CONFIRMATIONS_MAX: usize = 500;

/// Accounts whose address one command changes.
pub const ENTRY_CHANGES_PER_COMMAND_MAX: usize = 100;

/// Addresses that a directory's status names.
pub const SAMPLED_ACCOUNTS_MAX: usize = 20;

/// Findings about accounts in one command.
pub const FINDINGS_PER_COMMAND_MAX: usize = 1000;

/// Accounts that one command marks as removed from their directory. Heartbeats wait meanwhile.
pub const REMOVALS_PER_COMMAND_MAX: usize = 25;

/// SCIM users and groups of one connector.
pub const SCIM_RESOURCES_MAX: usize = 200_000;

/// Bytes of a connector's SCIM users and groups, beyond which new ones are rejected.
pub const SCIM_BYTES_MAX: usize = 64 << 20;

/// Memberships in the SCIM groups of one connector.
pub const SCIM_MEMBERSHIPS_MAX: usize = 1_000_000;

/// The stored attributes of one SCIM user or group.
pub const SCIM_RESOURCE_BYTES_MAX: usize = 16 << 10;

/// Earlier names that are kept for a renamed SCIM group.
pub const SCIM_EARLIER_NAMES_MAX: usize = 8;

// ---- Restores ----

/// Spans of log time that restores have discarded since the policies were last confirmed. A further
/// span is merged with the last one.
pub const DISCARDED_SPANS_MAX: usize = 16;

/// Gaps in the log's time, one for each recent election. A witness of a rollback must call before
/// so many further elections have passed.
pub const LOG_GAPS_MAX: usize = 64;

// ---- Checks ----

/// Checks the length of a caller's text in bytes, and that it has no control characters, which
/// could forge lines in logs and terminals. An empty text is valid.
pub fn check_text(field: &'static str, text: &str, bytes_max: usize) -> Result<(), Rejection> {
    check_size(field, text.len(), bytes_max)?;
    if text.chars().any(char::is_control) {
        return Err(rejection::with_subject(RejectionKind::FieldHasControlCharacters, field));
    }
    Ok(())
}

pub fn check_size(field: &'static str, bytes: usize, bytes_max: usize) -> Result<(), Rejection> {
    if bytes <= bytes_max {
        return Ok(());
    }
    Err(Rejection {
        limit: saturating_cast::<u64>(bytes_max),
        ..rejection::with_subject(RejectionKind::FieldTooLong, field)
    })
}

/// Checks an encrypted text, which must not be empty.
pub fn check_encrypted(
    field: &'static str,
    sealed: &[u8],
    bytes_max: usize,
) -> Result<(), Rejection> {
    if sealed.is_empty() {
        return Err(rejection::with_subject(RejectionKind::CommandIncomplete, field));
    }
    check_size(field, sealed.len(), bytes_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_length_limit_is_inclusive() {
        assert!(check_text("id", &"x".repeat(8), 8).is_ok());
        let refused = check_text("id", &"x".repeat(9), 8).unwrap_err();
        assert_eq!(refused.kind(), RejectionKind::FieldTooLong);
        assert_eq!((refused.subject.as_str(), refused.limit), ("id", 8));
    }

    #[test]
    fn all_unicode_control_characters_are_rejected() {
        for text in ["a\nb", "\u{0}", "x\u{7f}", "\u{85}"] {
            let refused = check_text("id", text, 99).unwrap_err();
            assert_eq!(refused.kind(), RejectionKind::FieldHasControlCharacters);
        }
        assert!(check_text("id", "Zürich'; DROP TABLE 集群", 99).is_ok());
    }
}
