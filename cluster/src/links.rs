//! The table of who hears whom. The status, the incidents and the choice of a leader all read it.
//!
//! Each replica contributes one row: its [`Contact`] with every other member. One row cannot tell a
//! dead peer from a broken link. If `b` hears nothing from `c`, it takes the row of `a`, which still
//! hears `c`, to show that the fault lies between `b` and `c`.

use std::collections::{BTreeMap, BTreeSet};

use muster_hooks::mutant;

pub use crate::core::Contact;
use crate::types::ReplicaId;

/// A replica's contact with each member. A member is missing while the replica cannot judge it: in the
/// first seconds after a start, or because its release is too old.
pub type Row<Id> = BTreeMap<Id, Contact>;

/// The rows of the replicas that have reported one.
#[derive(Clone, Debug, Default)]
pub struct LinkTable<Id = ReplicaId> {
    rows: BTreeMap<Id, Row<Id>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link<Id> {
    Works,
    Broken(BrokenLink<Id>),
    /// One end is dead or has only just started, or neither has reported.
    Unknown,
}

/// Both ends run, but the messages of one do not reach the other, or would not after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenLink<Id> {
    pub from: Id,
    pub to: Id,
    pub fault: LinkFault,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// Neither direction is known to work.
    Silent,
    /// The opposite direction works.
    OneWay,
    /// Small messages arrive.
    LargeMessages,
    /// The established connections work.
    NewConnections,
}

/// How well a voter is connected, in the order of importance. A leader knows its own numbers exactly, and
/// never overestimates those of a follower. So each transfer to a greater value is a real gain, and
/// leadership settles.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Reach {
    responding_voters: usize,
    responding_members: usize,
    /// The links that both ends report as working.
    faultless_links: usize,
}

impl<Id: Ord> FromIterator<(Id, Row<Id>)> for LinkTable<Id> {
    fn from_iter<I: IntoIterator<Item = (Id, Row<Id>)>>(rows: I) -> Self {
        LinkTable { rows: rows.into_iter().collect() }
    }
}

impl<Id: Copy + Ord> LinkTable<Id> {
    /// What the `observer` has reported about the `peer`.
    pub fn contact(&self, observer: Id, peer: Id) -> Option<Contact> {
        self.rows.get(&observer)?.get(&peer).copied()
    }

    /// The result does not depend on the order of the ends.
    pub fn link(&self, one: Id, other: Id) -> Link<Id> {
        let ends = (one.min(other), one.max(other));
        let broken = |(from, to), fault| Link::Broken(BrokenLink { from, to, fault });

        // Only the sender notices these two faults.
        if let Some(direction) = self.direction_with(ends, Contact::OnlySmall) {
            return broken(direction, LinkFault::LargeMessages);
        }
        if let Some(direction) = self.direction_with(ends, Contact::OnlyEstablished) {
            return broken(direction, LinkFault::NewConnections);
        }
        // One response proves both directions. The other end may not have had its own yet.
        if one == other || self.direction_with(ends, Contact::BothWays).is_some() {
            return Link::Works;
        }
        if !self.is_missed_by(one, other) || !self.is_missed_by(other, one) {
            return Link::Unknown;
        }

        match self.direction_with(ends, Contact::OnlyInbound) {
            Some(direction) => broken(direction, LinkFault::OneWay),
            None => broken(ends, LinkFault::Silent),
        }
    }

    /// The broken links among these members that the leader can tell from a lost replica. A replica that
    /// neither the leader nor any of its followers reaches is simply unreachable.
    ///
    /// The result depends only on the rows of the leader and its followers, which every one of them
    /// can get. Further rows only add directions.
    pub fn broken_links(&self, leader: Id, members: &[Id]) -> Vec<BrokenLink<Id>> {
        let mut near: Vec<Id> = self.rows.keys().copied().collect();
        near.retain(|id| self.passes_small_messages(leader, *id));
        let is_reached = |id: &Id| near.iter().any(|it| self.passes_small_messages(*it, *id));
        let reached: Vec<Id> = members.iter().copied().filter(is_reached).collect();

        let is_near_sender = |from: Id, to: Id| {
            let contact = self.contact(from, to);
            near.contains(&from)
                && matches!(contact, Some(Contact::OnlySmall | Contact::OnlyEstablished))
        };

        let mut found = Vec::new();
        for (one, other) in pairs(&reached) {
            let Link::Broken(link) = self.link(one, other) else { continue };
            let has_near_witness = match link.fault {
                LinkFault::LargeMessages | LinkFault::NewConnections => {
                    is_near_sender(one, other) || is_near_sender(other, one)
                }
                LinkFault::Silent | LinkFault::OneWay => {
                    near.contains(&one) || near.contains(&other)
                }
            };
            if has_near_witness {
                found.push(link);
            }
        }
        found
    }

    /// The number of members that the `leader` reaches, and that the `successor` may not reach. They
    /// would stop serving after a transfer of the leadership.
    pub fn members_lost_by(&self, successor: Id, leader: Id) -> usize {
        let is_lost = |member: &Id| {
            let is_judged = self.contact(successor, *member).is_some()
                || self.contact(*member, successor).is_some();
            let gets_fault = self.link(leader, *member) == Link::Works
                && self.link(successor, *member) != Link::Works;
            let gets_cut_off = self.passes_small_messages(leader, *member)
                && !self.passes_small_messages(successor, *member);
            is_judged && (gets_fault || gets_cut_off)
        };
        self.judged_by(leader).filter(is_lost).count()
    }

    pub fn has_broken_link(&self, id: Id) -> bool {
        self.judged_by(id).any(|peer| matches!(self.link(id, peer), Link::Broken(_)))
    }

    /// Whether the `leader` is one end of a broken link, and the `successor` reaches more members.
    pub fn is_better_connected(&self, successor: Id, leader: Id, voters: &BTreeSet<Id>) -> bool {
        if !self.has_broken_link(leader) || mutant!(LeaderKeepsBrokenLink) {
            return false;
        }
        let working = voters.iter().filter(|voter| self.link(successor, **voter) == Link::Works);
        let could_commit = working.count() > voters.len() / 2;
        could_commit && self.reach(successor, voters) > self.reach(leader, voters)
    }

    fn reach(&self, id: Id, voters: &BTreeSet<Id>) -> Reach {
        let responding =
            || self.judged_by(id).filter(move |peer| self.passes_small_messages(id, *peer));
        let is_faultless =
            |peer: &Id| self.rows.contains_key(peer) && self.link(id, *peer) == Link::Works;
        Reach {
            responding_voters: responding().filter(|peer| voters.contains(peer)).count(),
            responding_members: responding().count(),
            faultless_links: responding().filter(is_faultless).count(),
        }
    }

    /// The members in the row of this replica.
    fn judged_by(&self, id: Id) -> impl Iterator<Item = Id> {
        self.rows.get(&id).into_iter().flat_map(BTreeMap::keys).copied()
    }

    /// The observer and the peer, if one of the ends reports this contact with the other.
    fn direction_with(&self, (one, other): (Id, Id), contact: Contact) -> Option<(Id, Id)> {
        let mut directions = [(one, other), (other, one)].into_iter();
        directions.find(|(observer, peer)| self.contact(*observer, *peer) == Some(contact))
    }

    /// For a link that neither end reports as working: whether this `end` misses the other one.
    fn is_missed_by(&self, end: Id, other: Id) -> bool {
        if let Some(row) = self.rows.get(&end) {
            return row.contains_key(&other);
        }
        // Without its row, the word of the other end counts, provided that this one runs.
        let hears_it = |row: &Row<Id>| row.get(&end).is_some_and(|it| *it != Contact::Silent);
        self.contact(other, end).is_some() && self.rows.values().any(hears_it)
    }

    fn passes_small_messages(&self, one: Id, other: Id) -> bool {
        let responds = |observer, peer| self.contact(observer, peer).is_some_and(Contact::responds);
        one == other || responds(one, other) || responds(other, one)
    }
}

/// Each two of the items once, in their order.
pub fn pairs<T: Copy>(items: &[T]) -> impl Iterator<Item = (T, T)> {
    let with_later_ones = |(at, one): (usize, &T)| {
        let one = *one;
        items.iter().skip(at + 1).map(move |other| (one, *other))
    };
    items.iter().enumerate().flat_map(with_later_ones)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rows of the `reporting` replicas among `a` to `e`. Each cut is a direction, such as `bc`, in
    /// which no message arrives. `c*` and `*c` stand for all directions from and to `c`.
    fn table(reporting: &str, cuts: &[&str]) -> LinkTable<char> {
        let is_cut = |from: char, to: char| {
            let patterns = [format!("{from}{to}"), format!("{from}*"), format!("*{to}")];
            from != to && patterns.iter().any(|pattern| cuts.contains(&pattern.as_str()))
        };
        let contact = |own, peer| match (is_cut(own, peer), is_cut(peer, own)) {
            (_, true) => Contact::Silent,
            (true, false) => Contact::OnlyInbound,
            (false, false) => Contact::BothWays,
        };
        let row = |own| ('a'..='e').map(|peer| (peer, contact(own, peer))).collect();
        reporting.chars().map(|own| (own, row(own))).collect()
    }

    fn broken_links(table: &LinkTable<char>) -> String {
        let links = table.broken_links('a', &['a', 'b', 'c', 'd', 'e']).into_iter();
        let texts = links.map(|BrokenLink { from, to, fault }| format!("{from}{to} {fault:?}"));
        texts.collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn a_link_is_broken_only_if_both_ends_are_reached() {
        for (reporting, cuts, expected) in [
            ("abcde", &[][..], ""),
            ("abcde", &["bc", "cb"], "bc Silent"),
            ("abcde", &["cb"], "cb OneWay"),
            ("abde", &["ac", "ca"], "ac Silent"),
            ("abde", &["ca"], "ac Silent"),
            ("abcde", &["ca"], "ca OneWay"),
            ("abde", &["c*", "*c"], ""),
            ("abcde", &["*c"], ""),
        ] {
            assert_eq!(broken_links(&table(reporting, cuts)), expected, "{cuts:?}");
        }
    }

    #[test]
    fn the_links_of_a_replica_that_has_just_started_are_unknown() {
        let mut table = table("abcde", &["bc", "cb"]);
        table.rows.get_mut(&'c').unwrap().remove(&'b');

        assert_eq!(table.link('b', 'c'), Link::Unknown);
        assert_eq!(table.members_lost_by('c', 'a'), 1, "a doubt suffices to choose another leader");
    }

    #[test]
    fn a_fault_that_only_the_sender_notices_breaks_a_link() {
        let mut table = table("abcde", &[]);
        table.rows.get_mut(&'c').unwrap().insert('b', Contact::OnlySmall);
        assert_eq!(broken_links(&table), "cb LargeMessages");
        table.rows.get_mut(&'c').unwrap().insert('b', Contact::OnlyEstablished);
        assert_eq!(broken_links(&table), "cb NewConnections");
    }

    #[test]
    fn a_voter_is_better_connected_only_if_it_reaches_more_members() {
        // `d` and `e` are observers.
        let voters = BTreeSet::from(['a', 'b', 'c']);
        for (reporting, cuts, expected) in [
            ("abcde", &[][..], false),
            ("abde", &["ac", "ca"], true),
            ("abce", &["ad", "da"], true),
            ("abde", &["c*", "*c"], false),
            ("abce", &["ad", "da", "be", "eb"], false),
            ("abc", &["ad", "da", "ae", "ea", "bc", "cb"], false),
        ] {
            let is_better = table(reporting, cuts).is_better_connected('b', 'a', &voters);
            assert_eq!(is_better, expected, "{cuts:?}");
        }
    }

    #[test]
    fn a_successor_loses_only_members_that_the_leader_reaches() {
        let table = table("abcd", &["bc", "e*", "*e"]);
        assert_eq!(
            ['b', 'c', 'd'].map(|successor| table.members_lost_by(successor, 'a')),
            [1, 1, 0]
        );
    }
}
