use super::{Formats, JoinDigest, LeaderPreference, Placement, Timeouts};
use crate::disk::DiskHealth;
use crate::types::{GroupMember, ReplicaId, Timestamp};

/// A membership command, with the initial voters in case the record is still empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipRequest {
    /// The initial voters according to the proposing replica; empty once its record was changed.
    pub initial_voters: Vec<GroupMember>,
    pub command: MembershipCommand,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipCommand {
    CreateToken {
        digest: JoinDigest,
        /// Lifetime in microseconds of log time.
        ttl_us: u64,
    },
    /// Adds the holder of a join token as an observer.
    Join {
        digest: JoinDigest,
        /// Name of the replica. It replaces a dead member of the same name.
        name: String,
        /// `host:port` of its peer listener.
        address: String,
        /// Its failure domain, or empty.
        zone: String,
    },
    Add {
        /// Its id, if the caller generated one; it must never have been used.
        id: Option<ReplicaId>,
        name: String,
        address: String,
        zone: String,
        /// It is not promoted automatically.
        standby: bool,
    },
    Promote {
        /// One, or two that become voters in one step.
        ids: Vec<ReplicaId>,
        /// Allow an even number of voters.
        force: bool,
    },
    Remove {
        /// One, or two that are removed in one step.
        ids: Vec<ReplicaId>,
        /// Allow an even number of voters, and too few voters in contact.
        force: bool,
    },
    Replace {
        old: ReplicaId,
        new: ReplicaId,
        /// Allow too few voters in contact.
        force: bool,
    },
    /// Cancels the current change, unless a joint configuration is active.
    CancelChange {
        change: u64,
        /// The reason, stored as the change's result.
        reason: MembershipRejection,
        /// Only if the change is not partly applied.
        only_if_not_applied: bool,
    },
    SetTargetVoters {
        /// Observers are promoted automatically up to this number.
        voters: u32,
    },
    SetDeadAfter {
        /// Silence in microseconds; `None` disables it.
        dead_after_us: Option<u64>,
    },
    SetAddress {
        id: ReplicaId,
        /// The new `host:port`.
        address: String,
    },
    /// Allows log time to step to the voters' clocks.
    AcceptClock {
        /// The latest time allowed.
        until: Timestamp,
    },
    /// Upgrades the formats of the log. Proposed by the leader once every voter supports them.
    RaiseFormats {
        /// The new formats.
        formats: Formats,
    },
    /// Replaces a dead voter by an observer. Proposed by the leader.
    ReplaceDeadVoter {
        dead: ReplicaId,
        /// The observer to promote.
        with: ReplicaId,
    },
    /// Records the settings of a member. Proposed by the leader.
    SetPlacement {
        id: ReplicaId,
        placement: Placement,
    },
    SetLeaderPreference(LeaderPreference),
    /// Records that the leader is about to transfer leadership to a preferred region, so that later
    /// leaders keep the interval. Proposed by the leader.
    MoveLeader,
    /// Sets [`super::GroupRecord::round_trip_us`]. Proposed by the leader.
    SetRoundTrip {
        round_trip_us: u64,
    },
    /// `None` derives the timeouts from the round-trip time again.
    SetTimeouts(Option<Timeouts>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipOutcome {
    Done,
    Started {
        /// Id of the change.
        change: u64,
    },
    TokenCreated {
        /// Its expiry in log time.
        expires: Timestamp,
    },
    Added {
        replica: ReplicaId,
    },
    Rejected(MembershipRejection),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipRejection {
    #[error("replica {0} is not a member of the group")]
    UnknownReplica(ReplicaId),
    #[error("replica {0} was removed from the group; its ID cannot be reused")]
    Removed(ReplicaId),
    #[error("the ID {0} belongs to a current or removed replica and cannot be reused")]
    IdTaken(ReplicaId),
    #[error("a replica named {0} is already being replaced; wait for the replacement to finish")]
    NameTaken(String),
    #[error("the address {0} belongs to another member of the group")]
    AddressTaken(String),
    #[error("{0:?} is not a valid replica name, address or zone")]
    InvalidText(String),
    /// The join token does not exist, or was deleted after its expiry.
    #[error("unknown join token; create one with `muster replica token`")]
    TokenUnknown,
    #[error("join token expired; create one with `muster replica token`")]
    TokenExpired,
    #[error(
        "the join token was used by another replica; create a new one with `muster replica token`"
    )]
    TokenUsed,
    #[error("too many {what}: the group's limit is {limit}")]
    TooMany {
        /// What is limited.
        what: String,
        limit: u64,
    },
    #[error("another membership change ({0}) is in progress; wait for it to finish")]
    ChangeInProgress(u64),
    #[error("replica {0} is already a voter")]
    AlreadyVoter(ReplicaId),
    #[error(
        "replica {new} has the same name as voter {old}; replace that voter with `muster replica \
         replace`, or remove it first; with --force, both vote, and two voters on one host fail together"
    )]
    ReplacesVoter {
        new: ReplicaId,
        /// The voter with its name.
        old: ReplicaId,
    },
    #[error("replica {0} is an observer; only a voter can be replaced")]
    NotVoter(ReplicaId),
    #[error("a membership change must name one replica, or two different replicas")]
    InvalidIds,
    #[error(
        "the group would have {0} voters, and an even number of voters tolerates no more failures \
         than one voter fewer; promote or remove two replicas at once, or use `muster replica \
         replace`; --force accepts an even number, but two voters lose the quorum if either stops"
    )]
    EvenVoters(u64),
    #[error("cannot remove the last voter of the group")]
    LastVoter,
    #[error(
        "only {healthy} of the remaining voters are reachable, but a quorum needs {needed}; bring \
         the unreachable replicas back online first; with --force, the group loses its quorum until they return"
    )]
    BelowQuorum {
        healthy: u64,
        /// The majority of the remaining voters.
        needed: u64,
    },
    #[error("replica {0} is the leader, and no other voter is ready to take over leadership")]
    NoSuccessor(ReplicaId),
    #[error("replica {0} has not caught up with the log yet; wait, and try again")]
    NotCaughtUp(ReplicaId),
    #[error("replica {0} runs an older release than the leader; upgrade it first")]
    UnsupportedFormats(ReplicaId),
    #[error("the disk of replica {replica} {health}; fix the disk problem, then retry")]
    Disk { replica: ReplicaId, health: DiskHealth },
    #[error("membership change {0} is not in progress")]
    NoSuchChange(u64),
    #[error(
        "membership change {0} can no longer be cancelled: it completes as soon as a majority of \
         both the old and the new voters is reachable; bring those replicas back online, or, if \
         they are permanently lost, recover from a surviving replica with `muster recover \
         force-new-group`"
    )]
    JointConfiguration(u64),
    #[error(
        "membership change {0} is partly applied, and cancelling does not roll it back; to cancel \
         it anyway, run `muster replica abandon --yes`"
    )]
    PartlyApplied(u64),
    #[error("the membership change was cancelled")]
    Cancelled,
    #[error("group membership is not initialized; report this as a bug")]
    NotInitialized,
    #[error("replica {0} runs with --role observer; restart it with --role voter first")]
    ObserverOnly(ReplicaId),
    #[error(
        "the election timeout must be between 100ms and 7s; the heartbeat interval must be \
         between 10ms and 1s, and at most a third of the election timeout"
    )]
    InvalidTimeouts,
    /// A reason of a newer release.
    #[error(
        "a replica with a newer release rejected the change for a reason that this release does \
         not recognize"
    )]
    Other,
}
