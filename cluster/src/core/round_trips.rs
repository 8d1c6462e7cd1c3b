//! Measures the round-trip times to all members, and records the longest one between voters.
//!
//! The heartbeat interval is one round trip, from 200 to 600 ms. Even with fixed timeouts, the election
//! timeout is at least 4 round trips, and a replica uses the automatic one after 3 failed elections, so
//! that a leader can always be elected.

use std::collections::{BTreeMap, VecDeque};

use super::message::{Kind, Pong};
use super::{Core, Output};
use crate::impairment::Impairment;
use crate::members::MembershipCommand;
use crate::types::ReplicaId;

/// The round-trip time is the shortest of this many samples: the others include queues and
/// retransmissions, which say nothing about the distance.
const SAMPLES: usize = 8;
/// A peer that has not responded for this many probes has no round-trip time.
const MISSED_PROBES_MAX: u64 = 4;
/// A round trip of fewer microseconds counts as local.
pub(super) const LOCAL_ROUND_TRIP_US: u64 = 10_000;

#[derive(Default)]
pub(super) struct RoundTrips {
    peers: BTreeMap<ReplicaId, PeerSamples>,
}

#[derive(Default)]
struct PeerSamples {
    /// In microseconds, oldest first.
    samples: VecDeque<u64>,
    last_tick: u64,
    applied: u64,
}

impl RoundTrips {
    /// In microseconds; `None` if the peer does not respond.
    pub(super) fn to(&self, peer: ReplicaId) -> Option<u64> {
        self.peers.get(&peer)?.samples.iter().min().copied()
    }

    /// The latest sample, which includes the time in queues.
    pub(super) fn latest(&self, peer: ReplicaId) -> Option<u64> {
        self.peers.get(&peer)?.samples.back().copied()
    }

    /// Like [`RoundTrips::to`], once a few slow samples cannot distort it.
    fn stable(&self, peer: ReplicaId) -> Option<u64> {
        let is_stable = self.peers.get(&peer)?.samples.len() >= SAMPLES / 2;
        if is_stable { self.to(peer) } else { None }
    }

    /// The nearest peer that has applied at least `index`, with its round-trip time.
    pub(super) fn nearest(&self, index: u64) -> Option<(u64, ReplicaId)> {
        let current = self.peers.iter().filter(|(_, peer)| peer.applied >= index);
        current.filter_map(|(id, _)| Some((self.to(*id)?, *id))).min()
    }

    pub(super) fn remove(&mut self, peer: ReplicaId) {
        self.peers.remove(&peer);
    }
}

fn has_increased(recorded: u64, measured: u64) -> bool {
    measured >= LOCAL_ROUND_TRIP_US && measured > recorded.saturating_add(recorded / 4)
}

impl Core {
    pub(super) fn probe_round_trips(&mut self, out: &mut Vec<Output>) {
        let interval = u64::from(self.config.probe_ticks);
        if interval == 0 || !self.ticks.is_multiple_of(interval) {
            return;
        }
        let oldest = self.ticks.saturating_sub(interval * MISSED_PROBES_MAX);
        self.round_trips.peers.retain(|_, peer| peer.last_tick >= oldest);
        for peer in self.membership.record.members.keys().filter(|id| **id != self.config.me) {
            self.ping(*peer, out);
        }
    }

    pub(super) fn ping(&self, peer: ReplicaId, out: &mut Vec<Output>) {
        if self.config.probe_ticks > 0 {
            out.push(Output::control(peer, Kind::Ping(self.now.monotonic)));
        }
    }

    pub(super) fn handle_ping(&mut self, from: ReplicaId, sent_us: u64, out: &mut Vec<Output>) {
        // Peers request snapshots by this index. The state of a replica that cannot serve may be wrong.
        let can_serve = self.impairment < Impairment::FAILS_ALL_REQUESTS;
        let applied = if can_serve { self.snapshots.applied_index() } else { 0 };
        let pong = Pong { sent_us, applied };
        out.push(Output::control(from, Kind::Pong(pong)));
    }

    pub(super) fn handle_pong(&mut self, from: ReplicaId, pong: Pong) {
        // A ping with a time in the future was sent by a previous process.
        let Some(sample) = self.now.monotonic.checked_sub(pong.sent_us) else { return };
        self.contacts.note_response(from, self.ticks);
        if self.leadership.leader == Some(from) {
            self.clock.note_leader_response(pong.sent_us);
        }

        let peer = self.round_trips.peers.entry(from).or_default();
        // After a pause, a peer responds to several pings at once: that is one sample.
        let is_burst = self.ticks - peer.last_tick < u64::from(self.config.probe_ticks / 2);
        let earlier = if is_burst { peer.samples.pop_back() } else { None };
        if peer.samples.len() == SAMPLES {
            peer.samples.pop_front();
        }
        peer.samples.push_back(earlier.map_or(sample, |earlier| earlier.min(sample)));
        peer.last_tick = self.ticks;
        peer.applied = pong.applied;
    }

    /// The longest round-trip time to the voters that respond; `None` if there are none.
    pub(super) fn longest_round_trip(&self) -> Option<u64> {
        self.membership.conf.voters.iter().filter_map(|id| self.round_trips.stable(*id)).max()
    }

    /// The round trip from which the timeouts follow. Only a leader can record a longer one, and after a
    /// sudden rise, no leader would last long enough. So this replica's own measurement counts until then.
    pub(super) fn round_trip_for_timeouts(&self) -> u64 {
        let recorded = self.membership.record.round_trip_us;
        let measured = self.longest_round_trip().unwrap_or(0);
        if has_increased(recorded, measured) { measured } else { recorded }
    }

    /// The round trip between voters, or to the leader if that is longer; 0 in a local network.
    pub(super) fn write_round_trip(&self) -> u64 {
        let to_leader = self.leadership.leader.and_then(|leader| self.round_trips.stable(leader));
        let to_leader = to_leader.filter(|micros| *micros >= LOCAL_ROUND_TRIP_US);
        self.membership.record.round_trip_us.max(to_leader.unwrap_or(0))
    }

    /// The round trip that a request to any peer should expect at the moment.
    pub(super) fn slowest_round_trip(&self) -> u64 {
        let latest = self.round_trips.peers.keys().filter_map(|id| self.round_trips.latest(*id));
        latest.fold(self.write_round_trip(), u64::max)
    }

    pub(super) fn reaches_quorum(&self) -> bool {
        let responds = |id| id == self.config.me || self.round_trips.to(id).is_some();
        self.membership.conf.is_quorum(responds)
    }

    /// Records the longest round-trip time between voters if it changed by more than a quarter. It
    /// decreases only if all voters report theirs, so that an unreachable region changes nothing.
    pub(super) fn round_trip_update(&self) -> Option<MembershipCommand> {
        let others = self.membership.conf.voters.iter().filter(|id| **id != self.config.me);
        let reported = |id: &ReplicaId| {
            let longest = self.controller.health_report(*id)?.round_trip_us;
            longest.zip(self.round_trips.stable(*id)).map(|(its, own)| its.max(own))
        };
        let reported: Vec<Option<u64>> = others.map(reported).collect();
        let longest = reported.iter().flatten().copied().max().unwrap_or(0);

        let recorded = self.membership.record.round_trip_us;
        let has_decreased = longest < recorded - recorded / 4 && !reported.contains(&None);
        let round_trip_us = if longest < LOCAL_ROUND_TRIP_US { 0 } else { longest };
        (has_increased(recorded, longest) || has_decreased)
            .then_some(MembershipCommand::SetRoundTrip { round_trip_us })
    }
}
