//! Where the members run, where the leader should be, and the Raft timeouts for their distances.

use super::{GroupRecord, MAX_MEMBERS, MAX_TEXT, MembershipRejection};
use crate::types::{ReplicaId, Timestamp};

/// The limits of fixed timeouts, in microseconds. A replica without a leader for 15 s is not ready,
/// and neither is one that has sent nothing to the leader for 3 s.
const ELECTION_LIMITS_US: (u64, u64) = (100_000, 7_000_000);
const HEARTBEAT_LIMITS_US: (u64, u64) = (10_000, 1_000_000);
/// Derived timeouts stop growing at this round-trip time, which no terrestrial link exceeds.
const ROUND_TRIP_MAX_US: u64 = 600_000;
/// An election timeout of this many round trips outlasts a heartbeat that TCP has to send twice.
const ROUND_TRIPS_PER_ELECTION: u64 = 8;

/// What a replica's settings say about its place in the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// Empty if unknown.
    pub region: String,
    /// The failure domain within the region; empty if unknown.
    pub zone: String,
    /// It is never promoted to a voter.
    pub is_observer_only: bool,
}

impl Placement {
    pub(crate) fn check(&self) -> Result<(), MembershipRejection> {
        [&self.region, &self.zone].into_iter().try_for_each(|text| check_text(text))
    }

    /// These settings, with the recorded region and zone where they name none.
    pub(crate) fn or(&self, recorded: &Self) -> Self {
        let or = |own: &String, other: &String| if own.is_empty() { other } else { own }.clone();
        Self {
            region: or(&self.region, &recorded.region),
            zone: or(&self.zone, &recorded.zone),
            is_observer_only: self.is_observer_only,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderPreference {
    /// The most preferred region first; empty for no preference.
    pub regions: Vec<String>,
    /// The minimum time between two automatic transfers, in microseconds of log time.
    pub interval_us: u64,
}

impl LeaderPreference {
    pub fn check(&self) -> Result<(), MembershipRejection> {
        if self.regions.len() > MAX_MEMBERS {
            let what = "preferred regions".to_owned();
            let limit = MAX_MEMBERS as u64;
            return Err(MembershipRejection::TooMany { what, limit });
        }
        if self.regions.iter().any(String::is_empty) {
            return Err(MembershipRejection::InvalidText(String::new()));
        }
        self.regions.iter().try_for_each(|region| check_text(region))
    }
}

/// Raft timeouts in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeouts {
    /// The minimum time without a leader before an election.
    pub election_us: u64,
    pub heartbeat_us: u64,
}

impl Timeouts {
    pub(crate) fn for_round_trip(round_trip_us: u64) -> Self {
        let round_trip_us = round_trip_us.min(ROUND_TRIP_MAX_US);
        Self { election_us: round_trip_us * ROUND_TRIPS_PER_ELECTION, heartbeat_us: round_trip_us }
    }

    pub fn check(self) -> Result<(), MembershipRejection> {
        let is_within = |value, (least, most)| (least..=most).contains(&value);
        let is_valid = is_within(self.election_us, ELECTION_LIMITS_US)
            && is_within(self.heartbeat_us, HEARTBEAT_LIMITS_US)
            && self.election_us >= 3 * self.heartbeat_us;
        if is_valid { Ok(()) } else { Err(MembershipRejection::InvalidTimeouts) }
    }
}

impl GroupRecord {
    /// The region of a member; empty if unknown.
    pub fn region(&self, id: ReplicaId) -> &str {
        self.members.get(&id).map_or("", |member| &member.placement.region)
    }

    pub(crate) fn is_same_zone(&self, one: ReplicaId, other: ReplicaId) -> bool {
        let zone = |id| self.members.get(&id).map(|member| &member.placement.zone);
        self.region(one) == self.region(other) && zone(one) == zone(other)
    }

    /// The position of a member's region among the preferred ones: 0 is the best.
    pub fn preference_rank(&self, id: ReplicaId) -> usize {
        let regions = &self.leader_preference.regions;
        regions.iter().position(|region| region == self.region(id)).unwrap_or(regions.len())
    }

    /// Whether the interval since the last automatic transfer of leadership has passed.
    pub(crate) fn may_move_leader(&self, now: Timestamp) -> bool {
        self.last_leader_move == Timestamp(0)
            || now.0 >= self.last_leader_move.0.saturating_add(self.leader_preference.interval_us)
    }
}

pub(super) fn check_text(text: &str) -> Result<(), MembershipRejection> {
    if text.len() > MAX_TEXT || text.chars().any(char::is_control) {
        return Err(MembershipRejection::InvalidText(text.to_owned()));
    }
    Ok(())
}
