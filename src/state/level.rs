//! Feature levels. All replicas must apply an entry identically, also during a rolling upgrade. So
//! a release that changes a rule, a command or a record keeps the previous behaviour until the
//! group's level is raised. The leader raises it with a log entry when all voters support the new
//! level, and the time for a rollback is over. A repair that keeps somebody out must not wait for that.

use muster_log::{Rejection, RejectionKind};

use crate::time::LogTime;
use crate::{State, rejection};

/// The level of a group whose log has no entry that sets one.
pub const OLDEST: u32 = 1;

/// The level of the previous release. A replica serves only from this level on, so code outside this
/// crate never asks for an older feature. The older rules remain to replay stored entries.
pub const FLOOR: u32 = 13;

pub const NEWEST: u32 = 14;

/// What an operator must do to get a feature that the group's level lacks.
pub const HOW_TO_RAISE: &str = "upgrade all replicas, and run `muster upgrade finalize`";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    // Level 2
    /// The audit log aggregates repeated commands that change nothing or that need no role.
    AggregatedRepetitions,
    /// When there are too many logins, a new one replaces the oldest unfinished login of the
    /// address with most of them.
    ReplacedLogins,
    /// A successful heartbeat removes its cluster from the unknown clusters of the quarantine.
    ResolvedUnknownClusters,
    /// Activating the license or auth can be repeated after a lost response.
    RepeatedActivations,
    /// The audit log contains the user of an authorization code or refresh token, its reuse, and
    /// the previous deployment ID of a cluster.
    DetailedAudit,
    /// New names must not have invisible or bidirectional characters.
    VisibleNames,
    /// The health of clusters is evaluated.
    FleetMonitoring,

    // Level 3
    /// Revoking the tokens of a user also ends their grants.
    RevokedGrants,
    /// Only an interrupted activation can be repeated; a completed one is never changed silently.
    CompletedActivations,
    /// An agent reports on a cluster that pachd has registered, without replacing its secret.
    AgentBesidePachd,
    /// The URLs of receivers are stored encrypted.
    EncryptedReceiverUrls,
    /// Audit records say what was changed, and repetition displaces only the caller's own records.
    AttributedAudit,
    /// Lasting problems are incidents, from which all notifications follow.
    Incidents,
    /// The identity provider has browser sessions, SAML, further kinds of clients, and a common
    /// count of wrong passwords.
    SignInRecords,
    /// Clusters can be enrolled, and their agents apply policies, locks of users and rotations.
    CentralManagement,
    /// The role `fleetViewer` can be bound.
    FleetViewer,

    // Level 4
    /// Users have accounts. A lock covers the accounts of its user, and an account keeps only its
    /// newest claims. All commands that end access use `end_access`.
    Accounts,
    /// Managed clusters have conditions, which expire. An enrollment cannot take over a cluster or
    /// an ID without the permission for that.
    Conditions,
    /// A repeated request for a token replaces the token of the first one.
    RepeatedTokenRequests,
    /// Each recipient has its own deliveries, a permanent rejection is skipped, and no incident joins
    /// a page that was sent.
    SeparateDeliveries,
    /// Maintenance and outages excuse exactly the heartbeats that were due in them.
    ExactDowntimes,
    /// A change of a policy can leave agents the policies that a restore has lost.
    KeptPolicies,

    // Level 5
    /// Problems of replicas are incidents, and replicas compare their states.
    ReplicaProblems,
    /// Mail that was skipped for a refused recipient is repeated once it may be accepted.
    RepeatedMail,
    /// Addresses, groups and locks follow from the accounts of a person.
    People,
    /// ID tokens for clusters have signing keys of their own.
    ClusterKeys,
    /// Enrollment tokens can be reusable, and an enrollment survives a new deployment ID or issuer.
    LastingEnrollments,
    /// A login that nobody can use fails a condition, and each further failed condition notifies.
    CompleteConditions,
    /// Administrators through a group can work without a valid license.
    GroupAdministrators,
    /// A policy can take over roles that were given by hand.
    PolicyTakeover,
    /// Descriptions and reasons can contain composed emoji.
    ComposedEmoji,
    /// Access follows the directories of connectors, through LDAP and SCIM.
    Directories,

    // Level 6
    /// A rotation of the root token also revokes the token in the replicas' file.
    RetiredRootToken,
    /// Volumes that have gone back in time count as a restore.
    Rollbacks,
    /// The incident of an unreachable replica or region stays open while its link is unsteady.
    UnsteadyLinks,
    /// An agent changes the addresses of its cluster with its own secret, unless a second agent runs.
    AgentSettings,
    /// Agents learn the next CA of this server's certificates.
    AnnouncedCa,
    /// A directory's lock only suspends reusable enrollment tokens, and the record of a lock names them.
    SuspendedTokens,
    /// Agents report who has access to their clusters, and the role `accessViewer` can be bound.
    AccessReports,
    /// Directories follow users without an account, new addresses and lagging servers. Mass
    /// removals need an approval for each reason, and a group is removed from all accounts of a person.
    DirectoryCoverage,
    /// A policy can have an end, and jobs sign in with the tokens of their platforms.
    ExpiringAccess,
    /// The logins of a deleted client or connector end in batches.
    OrphanedLogins,

    // Level 7
    /// The results of probes are stored, their warnings open incidents, and downtimes have a cause.
    Probes,
    /// Users without an account are signed out once. SCIM ignores secondary addresses, accounts record
    /// the LDAP server of a gain, and a withdrawn role that returns fails the condition `roles`.
    ExactIdentities,
    /// A clean shutdown opens no incident, and a removed region is not called reconnected.
    PlannedRestarts,
    /// The audit log has the runs of jobs, and accounts have the reason of a refused login.
    LoginDetails,

    // Level 8
    /// Each cluster is up, down or unknown, and its incident and its availability follow from that.
    Timelines,
    /// Administrative changes have their own share of the audit log, and the availability of deleted
    /// clusters and of Muster itself is kept.
    YearOfHistory,
    /// The role `onCall` can be bound, and a denial names a sufficient role.
    OnCall,
    /// Incidents about certificates have a date, and every expiry notifies again.
    ExpiryDates,
    /// A change can require the version of the object that it replaces.
    ConditionalChanges,
    /// The selectors of policies and receivers can name clusters by their IDs.
    NamedClusters,

    // Level 9
    /// Only elapsed downtime pages, an incident ends after three good minutes, a relapse repeats its
    /// page, and a disruption depends on the duration and the tiers.
    ElapsedDowntime,
    /// Replicas take turns to restart.
    RestartLease,
    /// A request without effect is no administrative change, and the download of a snapshot is one.
    AuditClasses,
    /// A cluster can have several immediate silences. Any silence has an author, and may be no maintenance.
    IndependentSilences,
    /// A connector can require a one-time code after the password.
    OneTimeCodes,

    // Level 10
    /// The restart lease of a rollout has the revision of its pods, and allows longer pauses.
    RolloutRevisions,
    /// A past end of the maintenance ends all of the caller's own maintenances of a cluster.
    OwnSilencesEnd,
    /// A repeated request is recognized before it is planned, and gets its first response.
    PlannedRequests,
    /// An outage lasts from when its cluster last worked until it is seen working. A restart of
    /// Muster is no outage of a cluster.
    WholeOutages,
    /// Only a new failed heartbeat pages after a silence, or makes a cluster that is down LOST.
    FreshEvidence,
    /// A disruption escalates when most of its clusters have another trouble.
    ChangingDisruptions,
    /// Alerts for Alertmanager have the key of their page as a label.
    PageLabels,
    /// An enrollment for one-time codes moves to the new address of its account.
    MovingEnrollments,

    // Level 11
    /// The quarantine has the time of the backup, and knows which unknown clusters have an agent.
    RestoreChecklist,
    /// After any silence, incidents wait for the grace period and for fresh evidence.
    GraceAfterSilences,
    /// A silence does not replace one of another author that has the same name.
    SilenceAuthors,
    /// A disconnected region is a warning for as long as its clusters are heard.
    ToleratedDisconnections,
    /// An outage of Muster before or after the trouble of a cluster is no part of its outage.
    ObservedOutages,
    /// A good heartbeat must show that an unprotected cluster is not simply down.
    ConfirmedConditions,
    /// Incidents record their relapses, and whether their trouble is intermittent.
    RecordedRelapses,
    /// The report of an agent has the address at which users reach its cluster.
    ReportedUserAddresses,

    // Level 12
    /// A user of a deleted connector who has another account is not signed out.
    RemainingAccounts,
    /// A token that is not from a login has its creator.
    TokenCreators,
    /// A managed cluster has the times at which it has confirmed locks.
    LockConfirmations,
    /// Every deleted cluster is kept, with the digests of its secrets.
    EndedRegistrations,
    /// A cluster without a tier is in production, and only production makes a disconnected region page.
    DefaultTier,
    /// An outage that began before a maintenance stays downtime, and a long outage keeps its start.
    LastingOutages,
    /// A silence with a name can lack an end.
    PermanentSilences,
    /// An outage has one alert, and notifies again only if it gets more severe or has a new cause.
    SingleAlerts,
    /// A stall of the group excuses heartbeats, also if it is too short for an election.
    ExcusedStalls,
    /// A receiver can be paused.
    PausedReceivers,
    /// A policy or a planned silence stores whether a file has declared it.
    DeclaredEntries,
    /// Events and audit records call a silence a silence, and have durations without zeros.
    PlainRecords,
    /// Snapshots have the older audit records in compressed blocks, and a new group keeps more of them.
    AuditBlocks,
    /// The event of a near limit of clusters has their number.
    CountedQuota,

    // Level 13
    /// What an agent keeps beyond this state is stored in its own row, and concerns no other cluster.
    OwnRows,
    /// Unknown clusters are also listed outside a quarantine.
    ListedUnknownClusters,
    /// Users have the clusters at which they have signed in, and only those get their groups.
    ClusterLogins,
    /// One log entry can make all changes of `muster apply`.
    AtomicChanges,
    /// An address without a lock can be released to a next owner, with its roles.
    InheritedRoles,
    /// Ending all sessions of a user also revokes the user's tokens in the clusters.
    ClusterSignOuts,
    /// Agents take roles away on request, and the tokens of a former address end.
    RoleWithdrawals,
    /// A token has its time of issue and its browser session.
    TokenOrigins,
    /// Locking a locked user leaves the lock's reason and author.
    WholeLocks,
    /// The changes of who has access are kept.
    AccessHistory,
    /// An audit record says who has gained and lost roles, or that nothing has changed.
    AuditedRoles,

    // Level 14
    /// The history of access is limited by its uncompressed size, and only above its total limit.
    UncompressedHistory,
    /// A released address keeps its lock, and stays without roles until it has a new owner.
    Offboardings,
    /// An account has the source of its ID.
    IdSources,
    /// Ending all sessions of a user also ends the user's ID tokens for clusters.
    SignedOutIdTokens,
    /// A running group can record what it has taken from a newer backup, with roles and policies.
    WithheldRoles,
    /// An account has the DN of its entry, and a directory lists the accounts that it cannot check.
    EntryPlaces,
    /// Deleting a cluster also deletes the unused enrollment tokens for it.
    TokensEndWithClusters,
    /// The audit records about a token have its ID.
    AuditedTokenIds,
    /// A restore takes the accounts from the newest backup.
    AdoptedAccounts,
}

impl Feature {
    #[expect(clippy::too_many_lines, reason = "a table")]
    pub const fn level(self) -> u32 {
        match self {
            Self::AggregatedRepetitions
            | Self::ReplacedLogins
            | Self::ResolvedUnknownClusters
            | Self::RepeatedActivations
            | Self::DetailedAudit
            | Self::VisibleNames
            | Self::FleetMonitoring => 2,
            Self::RevokedGrants
            | Self::CompletedActivations
            | Self::AgentBesidePachd
            | Self::EncryptedReceiverUrls
            | Self::AttributedAudit
            | Self::Incidents
            | Self::CentralManagement
            | Self::FleetViewer
            | Self::SignInRecords => 3,
            Self::Accounts
            | Self::Conditions
            | Self::RepeatedTokenRequests
            | Self::SeparateDeliveries
            | Self::ExactDowntimes
            | Self::KeptPolicies => 4,
            Self::ReplicaProblems
            | Self::RepeatedMail
            | Self::People
            | Self::ClusterKeys
            | Self::LastingEnrollments
            | Self::CompleteConditions
            | Self::GroupAdministrators
            | Self::PolicyTakeover
            | Self::ComposedEmoji
            | Self::Directories => 5,
            Self::RetiredRootToken
            | Self::Rollbacks
            | Self::UnsteadyLinks
            | Self::AgentSettings
            | Self::AnnouncedCa
            | Self::SuspendedTokens
            | Self::AccessReports
            | Self::DirectoryCoverage
            | Self::ExpiringAccess
            | Self::OrphanedLogins => 6,
            Self::Probes | Self::ExactIdentities | Self::PlannedRestarts | Self::LoginDetails => 7,
            Self::Timelines
            | Self::YearOfHistory
            | Self::OnCall
            | Self::ExpiryDates
            | Self::ConditionalChanges
            | Self::NamedClusters => 8,
            Self::ElapsedDowntime
            | Self::RestartLease
            | Self::AuditClasses
            | Self::IndependentSilences
            | Self::OneTimeCodes => 9,
            Self::RolloutRevisions
            | Self::OwnSilencesEnd
            | Self::PlannedRequests
            | Self::WholeOutages
            | Self::FreshEvidence
            | Self::ChangingDisruptions
            | Self::PageLabels
            | Self::MovingEnrollments => 10,
            Self::RestoreChecklist
            | Self::GraceAfterSilences
            | Self::SilenceAuthors
            | Self::ToleratedDisconnections
            | Self::ObservedOutages
            | Self::ConfirmedConditions
            | Self::RecordedRelapses
            | Self::ReportedUserAddresses => 11,
            Self::RemainingAccounts
            | Self::TokenCreators
            | Self::LockConfirmations
            | Self::PausedReceivers
            | Self::DeclaredEntries
            | Self::EndedRegistrations
            | Self::DefaultTier
            | Self::LastingOutages
            | Self::PermanentSilences
            | Self::SingleAlerts
            | Self::ExcusedStalls
            | Self::PlainRecords
            | Self::CountedQuota
            | Self::AuditBlocks => 12,
            Self::OwnRows
            | Self::ListedUnknownClusters
            | Self::ClusterLogins
            | Self::AtomicChanges
            | Self::InheritedRoles
            | Self::ClusterSignOuts
            | Self::RoleWithdrawals
            | Self::TokenOrigins
            | Self::WholeLocks
            | Self::AccessHistory
            | Self::AuditedRoles => 13,
            Self::UncompressedHistory
            | Self::Offboardings
            | Self::IdSources
            | Self::SignedOutIdTokens
            | Self::WithheldRoles
            | Self::EntryPlaces
            | Self::TokensEndWithClusters
            | Self::AuditedTokenIds
            | Self::AdoptedAccounts => 14,
        }
    }
}

impl State {
    pub fn level(&self) -> u32 {
        self.level
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.level >= feature.level()
    }

    /// Rejects a command while replicas without its feature may be in the group.
    pub fn require(&self, feature: Feature) -> Result<(), Rejection> {
        if self.has(feature) {
            return Ok(());
        }
        let level = format!("feature level {}", feature.level());
        Err(rejection::with_subject(RejectionKind::CommandIncomplete, &level))
    }
}

/// The log entry that is being applied, or that was applied last. It tells a rule that borrows
/// only parts of the state the time and the feature level.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppliedEntry {
    pub(crate) index: u64,
    pub(crate) time: LogTime,
    pub(crate) level: u32,
}

impl AppliedEntry {
    pub(crate) fn has(self, feature: Feature) -> bool {
        self.level >= feature.level()
    }
}
