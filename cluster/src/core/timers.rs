//! Election and heartbeat timers.
//!
//! The timeouts of raft-rs cannot change after its start. So raft-rs counts its election timeout in
//! [`RAFT_ELECTION_UNITS`], of which each tick adds the share of the current timeout, and the core
//! sends the heartbeats.

use raft::StateRole;

use super::Core;
use crate::impairment::Impairment;
use crate::members::Timeouts;
use crate::types::ReplicaId;

/// More than the square of any timeout in ticks, so that rounding never ends a timeout early.
pub(super) const RAFT_ELECTION_UNITS: usize = 1 << 28;
/// Limits fixed timeouts with a very short tick.
const TICKS_MAX: u32 = 1 << 12;
/// After this many campaigns without a leader, fixed timeouts are ignored until there is one.
const FIXED_CAMPAIGNS_MAX: u64 = 3;

/// The timeouts in use, in ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeoutTicks {
    pub election: u32,
    pub heartbeat: u32,
}

impl Core {
    /// The fixed timeouts of the group, or the longer of the configured and the derived ones.
    pub(super) fn timeouts(&self) -> TimeoutTicks {
        let round_trip_us = self.round_trip_for_timeouts();
        // Fixed timeouts may be too short for any election, and only a leader can change them.
        let is_failing = self.campaigns - self.campaigns_at_last_leader >= FIXED_CAMPAIGNS_MAX;
        let (timeouts, election, heartbeat) = match self.membership.record.fixed_timeouts {
            Some(fixed) if !is_failing => {
                (fixed, self.to_ticks(round_trip_us.saturating_mul(4)), 1)
            }
            Some(_) | None => (
                Timeouts::for_round_trip(round_trip_us),
                self.config.election_ticks,
                self.config.heartbeat_ticks,
            ),
        };
        let heartbeat = self.to_ticks(timeouts.heartbeat_us).max(heartbeat).max(1);
        let election = self.to_ticks(timeouts.election_us).max(election).max(3 * heartbeat);
        TimeoutTicks { election, heartbeat }
    }

    pub(super) fn election_ticks(&self) -> u64 {
        u64::from(self.timeouts().election)
    }

    pub(super) fn heartbeat_ticks(&self) -> u64 {
        u64::from(self.timeouts().heartbeat)
    }

    fn to_ticks(&self, micros: u64) -> u32 {
        let ticks = micros.div_ceil(self.config.membership_policy.tick_us.max(1));
        u32::try_from(ticks).unwrap_or(TICKS_MAX).min(TICKS_MAX)
    }

    fn units_per_tick(&self) -> usize {
        RAFT_ELECTION_UNITS.div_ceil(self.timeouts().election as usize)
    }

    pub(super) fn tick_raft(&mut self) {
        if self.node.raft.leader_id != 0 {
            self.campaigns_at_last_leader = self.campaigns;
        }

        let units = self.units_per_tick();
        if self.node.raft.state != StateRole::Leader {
            if self.cannot_campaign() || self.lets_others_campaign() {
                // A replica that installs a snapshot cannot lead, but the lease of a silent leader
                // must still expire: other candidates may need this vote.
                let elapsed = &mut self.node.raft.election_elapsed;
                *elapsed = (*elapsed + units).min(RAFT_ELECTION_UNITS);
                return;
            }
            if self.node.raft.state == StateRole::Candidate && self.writes.has_vote() {
                // Its vote requests are not sent yet. With a slow disk it would give up each election
                // before the votes arrive, and its new terms would restart the timers of the others.
                return;
            }
            if self.is_only_voter() {
                // No other replica can win, so there is no need to wait for a timeout.
                let _won = self.node.campaign();
                return;
            }
            self.set_election_timeout(units);
        }

        // An observer has no timeout that would reset the counter.
        let elapsed = &mut self.node.raft.election_elapsed;
        *elapsed = (*elapsed + units - 1).min(2 * RAFT_ELECTION_UNITS);
        let was_leader = self.node.raft.state == StateRole::Leader;
        self.node.tick();
        let ticks = self.node.raft.heartbeat_elapsed();
        if was_leader && ticks.is_multiple_of(self.timeouts().heartbeat as usize) {
            self.node.ping();
        }
    }

    /// A replica at which requests would fail waits until every other voter has had its turn.
    fn lets_others_campaign(&self) -> bool {
        let last_contact = self.last_contacts.get(&ReplicaId(self.node.raft.leader_id));
        self.impairment >= Impairment::FAILS_SOME_REQUESTS
            && !self.is_only_voter()
            && last_contact.is_some_and(|tick| self.ticks - tick < 2 * self.election_ticks())
    }

    /// Passes the election timeout to raft-rs, and counts a campaign if this tick reaches it.
    /// `units` is what one tick adds to the timer.
    fn set_election_timeout(&mut self, units: usize) {
        // The random timeouts of raft-rs cannot be seeded.
        let timeout = (self.election_timeout() - 1) * units + 1;
        let timeout = timeout.clamp(RAFT_ELECTION_UNITS, 2 * RAFT_ELECTION_UNITS - 1);
        self.node.raft.set_randomized_election_timeout(timeout);
        if self.node.raft.election_elapsed + units >= timeout {
            self.campaigns += 1;
        }
    }

    /// A broken connection usually means that the leader's process has exited, and is detected long
    /// before the election timeout. The leader has one heartbeat interval and one tick to show otherwise.
    pub(super) fn suspect_leader(&mut self, peer: ReplicaId) {
        self.expire_lease(peer, self.timeouts().heartbeat + 1);
    }

    /// If `peer` is the leader and sends nothing within these ticks, its lease expires here, and the
    /// replicas campaign one after the other.
    pub(super) fn expire_lease(&mut self, peer: ReplicaId, within_ticks: u32) {
        if self.node.raft.state != StateRole::Follower || self.node.raft.leader_id != peer.0 {
            return;
        }
        let election = self.timeouts().election;
        let elapsed = election.saturating_sub(within_ticks) as usize * self.units_per_tick();
        let raft = &mut self.node.raft;
        raft.election_elapsed = raft.election_elapsed.max(elapsed);
        self.suspected_leader = Some(peer);
    }

    /// In ticks, from one to just under two times the election timeout. Deterministic.
    fn election_timeout(&self) -> usize {
        let election = self.timeouts().election as usize;
        let leader = ReplicaId(self.node.raft.leader_id);
        let round_trip_us = self.membership.record.round_trip_us;
        // All followers lose the leader at about the same time. With random timeouts, distant ones
        // would often split the vote. So they campaign by rank: after the leases of the others have
        // expired, and after the vote request of the previous one would have arrived.
        if self.suspected_leader == Some(leader) || (round_trip_us > 0 && leader.0 != 0) {
            let slot = (self.to_ticks(round_trip_us.saturating_mul(2)) as usize + 1).max(2);
            return (election + 1 + slot * self.campaign_rank(leader)).min(2 * election - 1);
        }

        let role = self.node.raft.state as u64;
        let seeds = [self.config.seed, self.config.me.0, self.node.raft.term, role, self.campaigns];
        let mixed = seeds.into_iter().fold(0, |mixed, seed| splitmix(mixed ^ seed));
        election + usize::try_from(mixed % election as u64).unwrap_or(0)
    }

    /// The number of voters that campaign before this one. If the leader is silent without a broken
    /// connection, its whole region may be down, so that region is last.
    fn campaign_rank(&self, leader: ReplicaId) -> usize {
        let record = &self.membership.record;
        let is_silent = self.suspected_leader != Some(leader);
        let order = |id: ReplicaId| {
            let may_be_down = is_silent && record.region(id) == record.region(leader);
            (may_be_down, record.preference_rank(id), id)
        };
        let voters = self.membership.conf.voters.iter();
        voters.filter(|id| **id != leader && order(**id) < order(self.config.me)).count()
    }
}

pub(super) fn splitmix(seed: u64) -> u64 {
    let mut mixed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
