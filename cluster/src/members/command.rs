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
    #[error("replica {0} was removed from the group; its id never comes back")]
    Removed(ReplicaId),
    #[error("the id {0} is or was that of another replica")]
    IdTaken(ReplicaId),
    #[error("a member called {0} is being replaced already; wait until that has ended")]
    NameTaken(String),
    #[error("the address {0} belongs to another member of the group")]
    AddressTaken(String),
    #[error("{0:?} is no name, address or zone of a replica")]
    InvalidText(String),
    /// The join token does not exist, or was deleted after its expiry.
    #[error("the join token is not known to the group: have a new one made")]
    TokenUnknown,
    #[error("the join token has expired: have a new one made")]
    TokenExpired,
    #[error("the join token was used by another replica: have a new one made")]
    TokenUsed,
    #[error("the group can hold no more {what}; its limit is {limit}")]
    TooMany {
        /// What is limited.
        what: String,
        limit: u64,
    },
    #[error("another change of the members is under way ({0}); wait until it has ended")]
    ChangeInProgress(u64),
    #[error("replica {0} is a voter already")]
    AlreadyVoter(ReplicaId),
    #[error(
        "replica {new} came back under the name of the voter {old}: have it replace that one, remove \
         that one first, or force it"
    )]
    ReplacesVoter {
        new: ReplicaId,
        /// The voter with its name.
        old: ReplicaId,
    },
    #[error("replica {0} is an observer; only a voter can be replaced")]
    NotVoter(ReplicaId),
    #[error("a change is about one member, or about two different ones")]
    InvalidIds,
    #[error(
        "the group would have {0} voters, and an even number bears no more failures than one less \
         would; change two members at once, replace one, or force it"
    )]
    EvenVoters(u64),
    #[error("the group needs a voter; the last one cannot be removed")]
    LastVoter,
    #[error(
        "only {healthy} of the voters that remain are in contact, and {needed} are needed to agree; \
         bring replicas back first, or force it"
    )]
    BelowQuorum {
        healthy: u64,
        /// The majority of the remaining voters.
        needed: u64,
    },
    #[error("replica {0} leads, and nobody else is fit to take over")]
    NoSuccessor(ReplicaId),
    #[error("replica {0} has not caught up with the log yet; wait, and try again")]
    NotCaughtUp(ReplicaId),
    #[error("the program of replica {0} is older than the leader's; upgrade it first")]
    UnsupportedFormats(ReplicaId),
    #[error("the disk of replica {replica} {health}; see to that first")]
    Disk { replica: ReplicaId, health: DiskHealth },
    #[error("the change {0} is not under way")]
    NoSuchChange(u64),
    #[error(
        "the change {0} cannot be given up any more: majorities of the voters before and after it \
         must both agree now, and it ends as soon as they are in contact; bring their replicas back, \
         or, if they are lost for ever, go on with one (muster recover force-new-group)"
    )]
    JointConfiguration(u64),
    #[error("the change {0} is half done and would be left so; give it up by force")]
    PartlyApplied(u64),
    #[error("the change was given up")]
    Cancelled,
    #[error("the group's record has no beginning; this is a bug")]
    NotInitialized,
    #[error("replica {0} runs with --role observer; restart it with --role voter first")]
    ObserverOnly(ReplicaId),
    #[error(
        "the election timeout must be between 100ms and 7s, the heartbeat interval between 10ms and \
         1s and at most a third of it"
    )]
    InvalidTimeouts,
    /// A reason of a newer release.
    #[error("a newer release refused it for a reason that this one does not know")]
    Other,
}
