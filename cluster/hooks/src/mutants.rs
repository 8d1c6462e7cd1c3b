//! The mutants: deliberate bugs that the simulator must detect.

use std::cell::Cell;

thread_local! {
    static AT_WORK: Cell<Option<Mutant>> = const { Cell::new(None) };
}

pub(crate) fn active() -> Option<Mutant> {
    AT_WORK.get()
}

pub(crate) fn set_active(mutant: Option<Mutant>) {
    AT_WORK.set(mutant);
}

/// Generates the enum and the list of each simulation.
macro_rules! mutants {
    (
        $($(#[doc = $doc:literal])+ $name:ident,)+
        ;
        $($(#[doc = $alert_doc:literal])+ $alert:ident,)+
        ;
        $($(#[doc = $management_doc:literal])+ $management:ident,)+
        ;
        $($(#[doc = $volume_doc:literal])+ $volume:ident,)+
        ;
        $($(#[doc = $restart_doc:literal])+ $restart:ident,)+
        ;
        $($(#[doc = $link_doc:literal])+ $link:ident,)+
        ;
        $($(#[doc = $people_doc:literal])+ $people:ident,)+
    ) => {
        /// A deliberate bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant {
            $($(#[doc = $doc])+ $name,)+
            $($(#[doc = $alert_doc])+ $alert,)+
            $($(#[doc = $management_doc])+ $management,)+
            $($(#[doc = $volume_doc])+ $volume,)+
            $($(#[doc = $restart_doc])+ $restart,)+
            $($(#[doc = $link_doc])+ $link,)+
            $($(#[doc = $people_doc])+ $people,)+
        }

        impl Mutant {
            /// Those that the simulation of a group must detect.
            pub const GROUP: &[Mutant] = &[$(Mutant::$name,)+];
            /// Those that the simulation of alerts must detect.
            pub const ALERTS: &[Mutant] = &[$(Mutant::$alert,)+];

            /// Those that the simulation of a managed cluster must detect.
            pub const MANAGEMENT: &[Mutant] = &[$(Mutant::$management,)+];
            /// Those that the simulation of copied volumes must detect.
            pub const VOLUMES: &[Mutant] = &[$(Mutant::$volume,)+];
            /// Those that the model of rollouts and evictions must detect.
            pub const RESTARTS: &[Mutant] = &[$(Mutant::$restart,)+];
            /// Those that the model of broken links must detect.
            pub const LINKS: &[Mutant] = &[$(Mutant::$link,)+];
            /// Those that the simulation of people must detect.
            pub const PEOPLE: &[Mutant] = &[$(Mutant::$people,)+];
        }
    };
}

mutants! {
    // Consensus.
    /// Votes and acknowledgements are sent before the data that they refer to is persisted.
    SendBeforePersist,
    /// A new term or vote without entries is not persisted.
    ForgetVote,
    /// Entries are applied when they are appended, not when they are committed.
    ApplyUncommitted,
    /// A leader serves reads without confirming its leadership.
    ReadUnconfirmed,
    /// A read may be served one entry too early.
    ReadBehind,
    /// Every read index round has the same context.
    ReadNameReused,
    /// A cancelled proposal is reported as not done, whether it was sent or not.
    DenyAbandoned,
    /// The log is compacted up to the applied index instead of the snapshot index.
    CompactUnsaved,
    /// Installing a snapshot does not reset the log on disk.
    KeepLogAtInstall,
    /// A snapshot that is newer than the log is ignored at startup.
    SnapshotIgnored,
    /// Failed snapshot transfers are not reported to Raft.
    ReportForgotten,
    /// Pre-votes and quorum checks are disabled.
    NoPreVote,
    /// Each tick counts as a whole election timeout.
    TicksBurst,
    /// A connection that has gone silent is never replaced.
    SilenceIgnored,
    /// A configuration change is applied twice.
    StepTwice,
    /// Observers are promoted before they have caught up.
    PromoteUncaught,
    /// No tombstone is written for a removed replica.
    TombstoneForgotten,
    // Exactly once.
    /// A request that is in the log twice is applied twice.
    ApplyTwice,
    /// Snapshots do not contain the client sessions.
    ForgetTable,
    /// A request deletes all earlier cached responses, acknowledged or not.
    ForgetEarly,
    /// The cached responses of a process are returned to its successor.
    RememberDeadProcess,
    /// Log time is the wall clock of the leader.
    StampFromClock,
    /// Log time follows jumps of the leader's wall clock.
    ClockUnbounded,
    // The disk.
    /// The log is not synced.
    LogUnsynced,
    /// The log continues after a failed sync.
    SyncRetried,
    /// The log tail of a killed process is trusted without writing it again.
    TailBelieved,
    /// A snapshot is renamed before its content is synced.
    SnapshotUnsynced,
    /// The folder is not synced after a snapshot was renamed.
    SnapshotNameUnsynced,
    /// A stalled disk is not detected.
    HangUnnoticed,
    // The state.
    /// Authorization is not checked on apply.
    ApplyUnchecked,
    /// Every valid token has all permissions, whatever its role bindings are.
    BindingIgnored,
    /// Expired tokens are accepted.
    ExpiryIgnored,
    /// Auth is activated without a root token.
    ActivateHalf,
    /// Tokens of a principal stay valid after all of them were revoked, until they are deleted.
    RevocationIgnored,
    /// Revoking all tokens of a principal also revokes those that are issued later.
    RevocationSpreads,
    /// Snapshots do not contain the bulk revocations.
    RevocationUnsaved,
    /// Restoring a token overwrites an existing one.
    RestoreUnchecked,
    /// A revoked token is restored from a backup.
    RevokedRestored,
    /// The role binding of root can be changed.
    RootUnbound,
    /// The secret of a heartbeat is not checked.
    BeatUnchecked,
    /// A request with an idempotency key is executed again when it is repeated.
    RequestForgotten,
    /// Snapshots do not contain the previous secret, which stays valid after a rotation.
    PreviousForgotten,
    // Regions.
    /// Leadership moves to a preferred region before the interval since the last move has passed.
    MoveIntervalIgnored,
    /// Leadership moves to a preferred region right after a voter was lost or has returned.
    MoveWhileDisturbed,
    /// A leader with a problem also yields to a voter that is no healthier.
    YieldToAnyone,
    /// A replica rejects a heartbeat of a cluster that its local state does not have.
    RejectFromLocalState,
    // The queues in front of the log.
    /// A heartbeat is acknowledged before it is committed.
    BeatAckedEarly,
    /// A replica with stale state rejects a heartbeat with the error that deactivates the cluster.
    FatalWhenUnsure,
    /// A leader with little free disk space accepts all commands.
    GrowWhenLow,
    ;
    // Alerts.
    /// A message for people names only its first three incidents.
    DigestTruncated,
    /// An outage of the group excuses no heartbeat.
    OutageUnexcused,
    /// The end of an incident is sent to no receiver.
    EndUnsent,
    /// A former leader sends notifications from its old state.
    FormerLeaderSends,
    /// Incidents join a page that was already sent.
    PageJoined,
    /// A rejected message is repeated as a whole.
    RejectionUnsplit,
    /// The end of a maintenance opens incidents before the next heartbeat is due.
    MaintenanceEndAlerts,
    ;
    // Managed clusters.
    /// The report of an agent never expires.
    ReportEverlasting,
    /// A failed condition opens no incident.
    FailureTolerated,
    /// A change of the policies empties the list of lost locks.
    LostLocksForgotten,
    ;
    // Copied volumes.
    /// Of two processes of one replica, peers accept the one that has started later.
    LaterProcessWins,
    /// Only a new group ID counts as a restore.
    RollbackUnnoticed,
    /// An empty disk joins although the member of its name responds.
    NewcomerAlwaysAdmitted,
    /// A process takes its incarnation from its disk and its clock, and believes every entry that has it.
    IncarnationFromClock,
    ;
    // Taking turns to restart.
    /// The lease of a rollout blocks the voters of other releases, whatever the count says.
    RolloutBlocksVoters,
    /// Only a release whose highest pod is broken may correct itself.
    OnlyHighestPodCorrected,
    /// The lease of a rollout ends after 30 seconds in which no pod has started.
    LeaseLapsesEarly,
    /// Stopping voters ignore how long the others have waited.
    WaitingVotersOvertaken,
    /// A restarted pod lets the rollout go on as soon as it follows the leader.
    ReadyWithoutLinks,
    ;
    // Broken links.
    /// A broken link opens no incident.
    LinksUnreported,
    /// The incident of a broken link ends while one end is down.
    UnknownLinkWorks,
    /// A replica gets the status of a peer only from that peer itself.
    StatusNotRelayed,
    /// A follower counts towards the redundancy if it reaches the leader.
    FollowerLinksIgnored,
    /// A link is judged only by its established connections.
    NewConnectionsUntested,
    /// A leader stays, although another voter reaches more members.
    LeaderKeepsBrokenLink,
    ;
    // People.
    /// A release frees the address at once, and nothing watches it afterward.
    OffboardingForgotten,
    /// The login names of a new provider count as evidence for an heir.
    NewIssuerIsEvidence,
    /// A release reports that roles go to the successor, who does not get them.
    SuccessorIgnored,
}
