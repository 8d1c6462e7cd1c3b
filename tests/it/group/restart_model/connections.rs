//! The rollout of one release, whose restarted pods need new connections. All times are seconds.

use std::collections::BTreeSet;

use muster_replica::health::restarts::redundancy::{
    Contact, LinkTable, Voter, check_stop, start_shortfall,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::world::{SHUTDOWN_WAIT, Violation};

const STEP: u64 = 2;
/// A replica judges no silent peer for this long after its start.
const UNJUDGED_TIME: u64 = 3;
/// The firewalls appear at second 0, and the probes notice them after this time.
const PROBE_TIME: u64 = 40;
/// Longer than any stale answer.
const READY_TIME_MAX: u64 = 400;

/// The dialling pod, and the dialled one.
type Direction = (usize, usize);

struct Rollout {
    now: u64,
    /// The last restart of each pod, which may be in the future.
    restarts: Vec<Option<u64>>,
    leader: usize,
    connections: BTreeSet<Direction>,
    /// These keep only the established connections.
    firewalls: BTreeSet<Direction>,
    /// For this long after a restart, the DNS has the previous address of a pod.
    stale_time: u64,
    /// A pod can be dialled at the source of its own connections, which a balancer prevents.
    are_sources_usable: bool,
}

pub(super) fn play(seed: u64) -> Result<(), Violation> {
    let rng = &mut StdRng::seed_from_u64(seed);
    let count: usize = *[3, 3, 5].choose(rng).unwrap();
    let mut rollout = Rollout {
        now: 0,
        restarts: vec![None; count],
        leader: rng.random_range(0..count),
        connections: directions(count).collect(),
        firewalls: directions(count).filter(|_| rng.random_bool(0.05)).collect(),
        stale_time: *[0, 30, 60, 300].choose(rng).unwrap(),
        are_sources_usable: rng.random(),
    };

    for pod in (0..count).rev() {
        rollout.wait(SHUTDOWN_WAIT, |it| it.may_stop(pod));
        rollout.restart(pod, rng.random_range(2..30))?;
        if !rollout.wait(READY_TIME_MAX, |it| it.is_ready(pod)) {
            // Only a firewall may halt the rollout.
            return if rollout.firewalls.is_empty() {
                Err(Violation::NeverFinished)
            } else {
                Ok(())
            };
        }
    }
    Ok(())
}

fn directions(count: usize) -> impl Iterator<Item = Direction> {
    (0..count)
        .flat_map(move |from| (0..count).map(move |to| (from, to)))
        .filter(|(from, to)| from != to)
}

impl Rollout {
    /// Returns whether the condition has come true in time.
    fn wait(&mut self, limit: u64, condition: impl Fn(&Rollout) -> bool) -> bool {
        let end = self.now + limit;
        while !condition(self) {
            if self.now >= end {
                return false;
            }
            self.now += STEP;
            let opened: Vec<Direction> =
                directions(self.restarts.len()).filter(|it| self.can_dial(*it)).collect();
            self.connections.extend(opened);
        }
        true
    }

    /// Fails if the other pods have no quorum.
    fn restart(&mut self, pod: usize, scheduling_time: u64) -> Result<(), Violation> {
        self.restarts[pod] = Some(self.now + scheduling_time);
        self.connections.retain(|(from, to)| *from != pod && *to != pod);

        let can_lead = |leader: &usize| {
            self.pods().filter(|it| self.works(*leader, *it)).count() > self.restarts.len() / 2
        };
        let leader = std::iter::once(self.leader).chain(self.pods()).find(can_lead);
        self.leader = leader.ok_or(Violation::RolloutOutrunsLinks)?;
        Ok(())
    }

    fn pods(&self) -> std::ops::Range<usize> {
        0..self.restarts.len()
    }

    fn has_run_for(&self, pod: usize, time: u64) -> bool {
        self.restarts[pod].is_none_or(|start| self.now >= start + time)
    }

    fn can_dial(&self, (from, to): Direction) -> bool {
        let knows_address = self.has_run_for(to, self.stale_time)
            || (self.are_sources_usable && self.connections.contains(&(to, from)));
        let both_run = self.has_run_for(from, 0) && self.has_run_for(to, 0);
        both_run && knows_address && !self.firewalls.contains(&(from, to))
    }

    fn works(&self, one: usize, other: usize) -> bool {
        one == other
            || (self.connections.contains(&(one, other))
                && self.connections.contains(&(other, one)))
    }

    fn contact(&self, observer: usize, peer: usize) -> Option<Contact> {
        if self.works(observer, peer) {
            let is_blocked = self.now >= PROBE_TIME && self.firewalls.contains(&(observer, peer));
            return Some(if is_blocked { Contact::OnlyEstablished } else { Contact::BothWays });
        }
        if !self.has_run_for(observer, UNJUDGED_TIME) {
            return None;
        }
        let is_heard = self.connections.contains(&(peer, observer));
        Some(if is_heard { Contact::OnlyInbound } else { Contact::Silent })
    }

    /// The rows of the health updates that reach this pod.
    fn links_at(&self, pod: usize) -> LinkTable<usize> {
        let senders = self.pods().filter(|it| *it == pod || self.connections.contains(&(*it, pod)));
        let row = |observer: usize| {
            self.pods().filter_map(|peer| Some((peer, self.contact(observer, peer)?))).collect()
        };
        senders.map(|sender| (sender, row(sender))).collect()
    }

    fn voters_at(&self, pod: usize) -> Vec<Voter<usize>> {
        let voter = |id| Voter {
            id,
            responds: self.works(pod, id) || self.works(self.leader, id),
            leader: self.works(self.leader, id).then_some(self.leader),
            ..Voter::default()
        };
        self.pods().map(voter).collect()
    }

    fn may_stop(&self, pod: usize) -> bool {
        check_stop(pod, &self.voters_at(pod), Some(self.leader), &self.links_at(pod)).is_ok()
    }

    fn is_ready(&self, pod: usize) -> bool {
        start_shortfall(pod, &self.voters_at(pod), Some(self.leader), &self.links_at(pod)).is_none()
    }
}
