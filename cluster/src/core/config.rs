use crate::members::Placement;
use crate::types::{GroupId, GroupMember, ReplicaId};

/// Settings of one core. Durations are in ticks.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    pub group: GroupId,
    pub me: ReplicaId,
    pub incarnation: u64,
    pub initial_voters: Vec<GroupMember>,
    /// All members according to the settings; used only until the log contains the membership.
    pub members: Vec<GroupMember>,
    /// The newest format of the state machine that this release supports.
    pub state_format: u32,
    /// See [`crate::state_machine::StateMachine::FLOOR`].
    pub state_floor: u32,
    /// The format of the state with which this replica has started. A restored group has it before
    /// its log has a format entry.
    pub loaded_state_format: u32,
    /// The leader must not upgrade the formats of an existing group automatically.
    pub defers_upgrade: bool,
    /// Seeds the election timeouts. Cores with equal seed, id and inputs behave identically.
    pub seed: u64,
    /// Minimum election timeout; the random timeout is up to twice as long. The group record may
    /// replace it, and the heartbeat interval.
    pub election_ticks: u32,
    pub heartbeat_ticks: u32,
    /// The interval of measuring round-trip times; 0 for never.
    pub probe_ticks: u32,
    /// The size of the appends that a follower has not acknowledged yet.
    pub append_window_bytes: usize,
    pub placement: Placement,
    pub snapshot: SnapshotPolicy,
    pub membership_policy: MembershipPolicy,
}

/// When members change automatically. Durations are in ticks unless named otherwise.
#[derive(Clone, Copy, Debug)]
pub struct MembershipPolicy {
    /// An observer may vote only if it lacks fewer entries than this.
    pub max_lag_entries: u64,
    /// An observer may vote only if it is behind by less log time than this.
    pub max_lag_us: u64,
    /// An observer must be ready for this long without interruption before it is promoted
    /// automatically. A requested promotion waits this long for it to become ready.
    pub stabilization_ticks: u64,
    /// A member is replaced by a new one of the same name after this silence. A restart must take
    /// less.
    pub replace_after_ticks: u64,
    /// A new leader removes no member automatically for this long.
    pub new_leader_grace_ticks: u64,
    /// No leader removes a member automatically for this long after any member reconnected, nor
    /// moves leadership to a preferred region after a disturbance. A broken link of the leader must last
    /// as long before it hands over.
    pub reconnect_grace_ticks: u64,
    pub tick_us: u64,
    /// Minimum interval between two automatic removals of dead voters, in microseconds of log time.
    pub cleanup_interval_us: u64,
}

impl Default for MembershipPolicy {
    fn default() -> Self {
        Self {
            max_lag_entries: 1_000,
            max_lag_us: 1_000_000,
            stabilization_ticks: 200,
            replace_after_ticks: 1_200,
            new_leader_grace_ticks: 1_200,
            reconnect_grace_ticks: 200,
            tick_us: 50_000,
            cleanup_interval_us: 3_600_000_000,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct SnapshotPolicy {
    /// Large snapshots wait longer: until the log has grown by half of their size.
    pub every_entries: u64,
    pub every_bytes: u64,
    /// Keep at most this many entries that a snapshot contains, for slow followers.
    pub keep_entries: u64,
    pub keep_bytes: u64,
}

impl Default for SnapshotPolicy {
    fn default() -> Self {
        Self {
            every_entries: 50_000,
            every_bytes: 64 << 20,
            keep_entries: 20_000,
            keep_bytes: 64 << 20,
        }
    }
}
