//! The truth of the model: which voters run, and which messages arrive. Voters are numbered from 0.

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

/// The region of each voter.
const LAYOUTS: [&[&str]; 4] =
    [&["", "", ""], &["", "", "", "", ""], &["eu", "us", "ap"], &["eu", "eu", "us", "us", "ap"]];

/// A sender and a receiver.
type Direction = (usize, usize);

#[derive(Debug)]
pub(super) struct Network {
    pub(super) regions: &'static [&'static str],
    pub(super) leader: Option<usize>,
    stopped: BTreeSet<usize>,
    cut: BTreeSet<Direction>,
    small_mtu: BTreeSet<Direction>,
    /// These keep only the established connections.
    firewalls: BTreeSet<Direction>,
    /// The sender still gets the address that the receiver had before its restart.
    stale_answers: BTreeSet<Direction>,
}

impl Network {
    pub(super) fn new(random: &mut StdRng) -> Network {
        Network {
            regions: LAYOUTS.choose(random).unwrap(),
            leader: Some(0),
            stopped: BTreeSet::new(),
            cut: BTreeSet::new(),
            small_mtu: BTreeSet::new(),
            firewalls: BTreeSet::new(),
            stale_answers: BTreeSet::new(),
        }
    }

    pub(super) fn change(&mut self, random: &mut StdRng) {
        let count = self.regions.len();
        let one = random.random_range(0..count);
        let other = (one + random.random_range(1..count)) % count;

        match random.random_range(0..13) {
            0 => self.cut.extend([(one, other)]),
            1 | 2 => self.cut.extend([(one, other), (other, one)]),
            3 => self.cut_regions(one, other, random.random()),
            4 => self.small_mtu.extend([(one, other)]),
            5 => self.stop(one),
            6 => self.stopped.clear(),
            7 => self.repair(),
            8 => self.firewalls.extend([(one, other)]),
            9 => self.stale_answers.extend([(one, other)]),
            10 => self.stale_answers.clear(),
            _ => self.leader = None,
        }
        self.elect(random);
    }

    /// Its connections end, so its firewalls then let nothing pass.
    fn stop(&mut self, voter: usize) {
        self.stopped.insert(voter);
        self.cut.extend(self.firewalls.iter().filter(|(from, to)| *from == voter || *to == voter));
    }

    fn cut_regions(&mut self, one: usize, other: usize, is_mutual: bool) {
        let wanted = (self.regions[one], self.regions[other]);
        for from in self.voters() {
            for to in self.voters() {
                if wanted.0 != wanted.1 && (self.regions[from], self.regions[to]) == wanted {
                    self.cut.insert((from, to));
                    self.cut.extend(is_mutual.then_some((to, from)));
                }
            }
        }
    }

    pub(super) fn repair(&mut self) {
        self.stopped.clear();
        self.cut.clear();
        self.small_mtu.clear();
        self.firewalls.clear();
        self.stale_answers.clear();
    }

    /// Raft keeps a leader while a majority responds to it.
    pub(super) fn elect(&mut self, random: &mut StdRng) {
        let has_majority = |id: &usize| self.is_majority(|it| self.passes_small_messages(*id, it));
        let electable: Vec<usize> = self.voters().filter(has_majority).collect();
        if self.leader.is_none_or(|leader| !electable.contains(&leader)) {
            self.leader = electable.choose(random).copied();
        }
    }

    pub(super) fn voters(&self) -> std::ops::Range<usize> {
        0..self.regions.len()
    }

    pub(super) fn is_majority(&self, is_part: impl Fn(usize) -> bool) -> bool {
        self.voters().filter(|it| is_part(*it)).count() > self.regions.len() / 2
    }

    pub(super) fn runs(&self, id: usize) -> bool {
        !self.stopped.contains(&id)
    }

    pub(super) fn arrives(&self, from: usize, to: usize) -> bool {
        self.runs(from) && self.runs(to) && !self.is_cut(from, to)
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cut.contains(&(from, to)) || self.stale_answers.contains(&(from, to))
    }

    pub(super) fn blocks_new_connections(&self, from: usize, to: usize) -> bool {
        self.firewalls.contains(&(from, to))
    }

    pub(super) fn loses_large_messages(&self, from: usize, to: usize) -> bool {
        self.small_mtu.contains(&(from, to))
    }

    pub(super) fn passes_small_messages(&self, one: usize, other: usize) -> bool {
        self.arrives(one, other) && self.arrives(other, one)
    }

    pub(super) fn follows(&self, voter: usize) -> bool {
        self.leader.is_some_and(|leader| self.passes_small_messages(leader, voter))
    }

    /// Whether the leader or one of its followers reaches the voter.
    pub(super) fn is_reached(&self, voter: usize) -> bool {
        self.voters().any(|it| self.follows(it) && self.passes_small_messages(it, voter))
    }

    /// Whether the path has a fault, even while one end is stopped.
    pub(super) fn is_broken(&self, one: usize, other: usize) -> bool {
        let has_fault = |from, to| {
            self.is_cut(from, to)
                || self.loses_large_messages(from, to)
                || self.blocks_new_connections(from, to)
        };
        has_fault(one, other) || has_fault(other, one)
    }

    pub(super) fn works(&self, one: usize, other: usize) -> bool {
        self.runs(one) && self.runs(other) && !self.is_broken(one, other)
    }

    /// Whether one of the other voters could still commit any write, also after new connections.
    pub(super) fn survives(&self, is_lost: impl Fn(usize) -> bool) -> bool {
        let mut survivors = self.voters().filter(|id| !is_lost(*id));
        survivors.any(|leader| self.is_majority(|it| !is_lost(it) && self.works(leader, it)))
    }
}
