use std::collections::BTreeMap;
use std::time::Duration;

use metrics::{Counter, Gauge, counter, gauge};

use crate::core::{CoreStatus, MemberStatus, RaftRole};
use crate::members::GroupRecord;
use crate::types::ReplicaId;

/// A peer counts as alive if it was in contact within this many ticks.
const ALIVE_TICKS: u64 = 40;

pub(crate) struct Gauges {
    is_leader: Gauge,
    has_leader: Gauge,
    term: Gauge,
    commit: Gauge,
    applied: Gauge,
    last: Gauge,
    log_bytes: Gauge,
    election_timeout: Gauge,
    alive: Gauge,
    unreachable: Gauge,
    observers_alive: Gauge,
    observers_unreachable: Gauge,
    me: ReplicaId,
    peers: BTreeMap<ReplicaId, PeerGauges>,
    leaderless: Counter,
    leaderless_for: Duration,
}

struct PeerGauges {
    lag: Gauge,
    contact: Gauge,
    round_trip: Gauge,
}

impl Gauges {
    pub(crate) fn new(me: ReplicaId, record: &GroupRecord) -> Self {
        let mut gauges = Self::without_peers(me);
        gauges.set_members(record);
        gauges
    }

    /// The gauges of a removed member are set to NaN, so that they do not keep their last value.
    pub(crate) fn set_members(&mut self, record: &GroupRecord) {
        for (_, gauges) in self.peers.extract_if(.., |id, _| !record.members.contains_key(id)) {
            for gauge in [gauges.lag, gauges.contact, gauges.round_trip] {
                gauge.set(f64::NAN);
            }
        }
        for member in record.members.values().map(|record| &record.member) {
            if member.id == self.me {
                continue;
            }
            let name = &member.name;
            self.peers.entry(member.id).or_insert_with(|| PeerGauges {
                lag: gauge!("muster_raft_peer_lag_entries", "peer" => name.clone()),
                contact: gauge!("muster_raft_peer_last_contact_seconds", "peer" => name.clone()),
                round_trip: gauge!("muster_peer_round_trip_seconds", "peer" => name.clone()),
            });
        }
    }

    fn without_peers(me: ReplicaId) -> Self {
        let members = |role, state| gauge!("muster_raft_members", "role" => role, "state" => state);
        Self {
            is_leader: gauge!("muster_raft_is_leader"),
            has_leader: gauge!("muster_raft_has_leader"),
            term: gauge!("muster_raft_term"),
            commit: gauge!("muster_raft_commit_index"),
            applied: gauge!("muster_raft_applied_index"),
            last: gauge!("muster_raft_last_log_index"),
            log_bytes: gauge!("muster_raft_log_size_bytes"),
            election_timeout: gauge!("muster_raft_election_timeout_seconds"),
            alive: members("voter", "alive"),
            unreachable: members("voter", "silent"),
            observers_alive: members("observer", "alive"),
            observers_unreachable: members("observer", "silent"),
            me,
            peers: BTreeMap::new(),
            leaderless: counter!("muster_leaderless_seconds_total"),
            leaderless_for: Duration::ZERO,
        }
    }

    pub(crate) fn count_leaderless(&mut self, tick: Duration) {
        self.leaderless_for += tick;
        self.leaderless.absolute(self.leaderless_for.as_secs());
    }

    #[expect(clippy::cast_precision_loss, reason = "a gauge is a float; 2^53 entries are far off")]
    pub(crate) fn set(&self, core: &CoreStatus, applied: u64, tick: Duration) {
        let leads = core.leadership.role == RaftRole::Leader;
        self.is_leader.set(f64::from(u8::from(leads)));
        self.has_leader.set(f64::from(u8::from(core.leadership.leader.is_some())));
        self.term.set(core.leadership.term as f64);
        self.commit.set(core.commit as f64);
        self.applied.set(applied as f64);
        self.last.set(core.last_index as f64);
        self.log_bytes.set(core.log_bytes as f64);
        self.election_timeout.set(tick * core.timeouts.election);

        let is_alive =
            |member: &&MemberStatus| member.last_contact.is_some_and(|ticks| ticks <= ALIVE_TICKS);
        let (voters, observers): (Vec<&MemberStatus>, Vec<&MemberStatus>) =
            core.members.iter().partition(|member| member.is_voter);
        let alive = voters.iter().copied().filter(is_alive).count();
        self.alive.set(alive as f64);
        self.unreachable.set((voters.len() - alive) as f64);
        let alive_observers = observers.iter().copied().filter(is_alive).count();
        self.observers_alive.set(alive_observers as f64);
        self.observers_unreachable.set((observers.len() - alive_observers) as f64);

        for member in &core.members {
            let Some(PeerGauges { lag, contact, round_trip }) = self.peers.get(&member.id) else {
                continue;
            };
            round_trip.set(member.round_trip_us.map_or(f64::NAN, |micros| micros as f64 / 1e6));
            let behind = member.matched.map(|matched| core.last_index.saturating_sub(matched));
            lag.set(behind.map_or(f64::NAN, |entries| entries as f64));
            let silence = if leads { member.last_contact } else { None };
            contact.set(silence.map_or(f64::NAN, |ticks| ticks as f64 * tick.as_secs_f64()));
        }
    }
}
