//! The one rule for which voters count towards the redundancy of the group.
//!
//! The status, the console, the metric of the failure tolerance and `muster upgrade run` ask [`shortfalls`].
//! A stopping voter, the upgrade check and `muster install` ask it through [`check_stop`]. They differ only
//! in where they get their evidence. [`start_shortfall`] is its stricter form for a voter that has just started.

use std::collections::BTreeMap;

pub use muster_cluster::links::{BrokenLink, Contact, Link, LinkFault, LinkTable};
use muster_hooks::mutant;

use crate::health::ProblemKind;

/// A voter with one of these acknowledges no entries, or will not much longer.
const DISQUALIFYING: [ProblemKind; 4] =
    [ProblemKind::Draining, ProblemKind::StateDiffers, ProblemKind::Unheard, ProblemKind::LogStuck];

/// What is known about one voter.
#[derive(Clone, Debug, Default)]
pub struct Voter<Id> {
    pub id: Id,
    /// Without that, the further fields say nothing.
    pub responds: bool,
    pub leader: Option<Id>,
    pub problems: Vec<ProblemKind>,
    /// It has not counted since its start.
    pub is_new: bool,
}

/// Why a voter does not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shortfall<Id> {
    Silent,
    BrokenLink(BrokenLink<Id>),
    /// It has not responded to another voter lately, but its link may work, as just after its start.
    Unconfirmed,
    NotFollowing,
    Problem(ProblemKind),
}

/// The voters that do not count, by their IDs. All others follow the `leader`, and exchange messages with
/// each other in both directions, so that any majority of the group among them could elect a new leader.
pub fn shortfalls<Id: Copy + Ord>(
    voters: &[Voter<Id>],
    leader: Option<Id>,
    links: &LinkTable<Id>,
) -> BTreeMap<Id, Shortfall<Id>> {
    let mut found = BTreeMap::new();
    let mut followers = Vec::new();
    for voter in voters {
        if let Some(shortfall) = own_shortfall(voter, leader, links) {
            found.insert(voter.id, shortfall);
        } else if Some(voter.id) != leader && !mutant!(FollowerLinksIgnored) {
            followers.push(voter.id);
        }
    }

    // A broken link between followers does no harm until the leader fails.
    let is_new = |id: Id| voters.iter().any(|voter| voter.id == id && voter.is_new);
    while let Some((id, link)) = worst_connected(&followers, is_new, links) {
        followers.retain(|follower| *follower != id);
        found.insert(id, Shortfall::BrokenLink(link));
    }

    // A follower that has just started cannot judge its links yet. It must not count meanwhile if a
    // peer misses it, or a rolling restart would go on across a broken link.
    for id in &followers {
        if followers.iter().any(|observer| is_missed_by(*observer, *id, links)) {
            found.insert(*id, Shortfall::Unconfirmed);
        }
    }
    found
}

/// Whether the quorum survives the stop of a voter. Returns the other voters that count, or fails with
/// those that do not. The links of the stopping voter do not matter.
pub fn check_stop<Id: Copy + Ord>(
    stopping: Id,
    voters: &[Voter<Id>],
    leader: Option<Id>,
    links: &LinkTable<Id>,
) -> Result<Vec<Id>, BTreeMap<Id, Shortfall<Id>>> {
    let others: Vec<Voter<Id>> = voters.iter().filter(|it| it.id != stopping).cloned().collect();
    let away = shortfalls(&others, leader, links);
    let remaining: Vec<Id> =
        others.iter().map(|it| it.id).filter(|id| !away.contains_key(id)).collect();
    if remaining.len() > voters.len() / 2 { Ok(remaining) } else { Err(away) }
}

/// Why a voter that has just started must not let a rollout go on. It needs a proven link to every running
/// voter, because any of them may be the one that remains with it. `None` for other members.
pub fn start_shortfall<Id: Copy + Ord>(
    id: Id,
    voters: &[Voter<Id>],
    leader: Option<Id>,
    links: &LinkTable<Id>,
) -> Option<Shortfall<Id>> {
    let own = voters.iter().find(|voter| voter.id == id)?;
    if let Some(shortfall) = own_shortfall(own, leader, links) {
        return Some(shortfall);
    }
    let peers = voters.iter().filter(|it| it.id != id);
    // So a cold start makes at least one pod ready, whichever links are broken.
    let is_first = leader == Some(id) && peers.clone().all(|it| it.is_new || !it.responds);
    if is_first || mutant!(ReadyWithoutLinks) {
        return None;
    }

    // Only the rows of others show the running voters that this one does not hear.
    let has_row = |peer: Id| links.contact(peer, id).is_some();
    let is_informed = if leader == Some(id) {
        peers.clone().filter(|it| it.responds).all(|it| has_row(it.id))
    } else {
        leader.is_some_and(has_row)
    };
    if !is_informed {
        return Some(Shortfall::Unconfirmed);
    }

    let is_heard = |peer: Id| {
        voters
            .iter()
            .any(|it| it.id != peer && links.contact(it.id, peer).is_some_and(Contact::responds))
    };
    let mut running = peers.filter(|it| {
        (it.responds || (leader == Some(id) && is_heard(it.id)))
            && !it.problems.contains(&ProblemKind::Draining)
    });
    running.find_map(|peer| match links.link(id, peer.id) {
        Link::Broken(link) => Some(Shortfall::BrokenLink(link)),
        // The peer's row may be about the previous process.
        Link::Works if links.contact(id, peer.id) == Some(Contact::BothWays) => None,
        Link::Works | Link::Unknown => Some(Shortfall::Unconfirmed),
    })
}

fn is_missed_by<Id: Copy + Ord>(observer: Id, peer: Id, links: &LinkTable<Id>) -> bool {
    let lacks_response = links.contact(observer, peer).is_some_and(|contact| !contact.responds());
    lacks_response && links.link(observer, peer) == Link::Unknown
}

fn own_shortfall<Id: Copy + Ord>(
    voter: &Voter<Id>,
    leader: Option<Id>,
    links: &LinkTable<Id>,
) -> Option<Shortfall<Id>> {
    if !voter.responds {
        return Some(Shortfall::Silent);
    }
    // It closes its connections on purpose.
    if voter.problems.contains(&ProblemKind::Draining) {
        return Some(Shortfall::Problem(ProblemKind::Draining));
    }

    let Some(leader) = leader else { return Some(Shortfall::NotFollowing) };
    if let Link::Broken(link) = links.link(leader, voter.id) {
        return Some(Shortfall::BrokenLink(link));
    }
    if voter.leader != Some(leader) {
        return Some(Shortfall::NotFollowing);
    }
    // The leader sends heartbeats, so its view is the most recent one.
    let contact = links.contact(leader, voter.id).or(links.contact(voter.id, leader));
    if contact.is_some_and(|contact| !contact.responds()) {
        return Some(Shortfall::Unconfirmed);
    }

    let problem = voter.problems.iter().find(|kind| DISQUALIFYING.contains(kind));
    problem.map(|kind| Shortfall::Problem(*kind))
}

/// The follower with the most broken links to the others, and one of these links. Of the two ends of a
/// link, that is the one that has just started, or else the one that cannot be reached.
fn worst_connected<Id: Copy + Ord>(
    followers: &[Id],
    is_new: impl Fn(Id) -> bool,
    links: &LinkTable<Id>,
) -> Option<(Id, BrokenLink<Id>)> {
    let broken_links_of = |id: Id| {
        let broken = followers.iter().filter_map(|other| match links.link(id, *other) {
            Link::Broken(link) => Some(link),
            Link::Works | Link::Unknown => None,
        });
        broken.collect::<Vec<_>>()
    };
    let (id, broken) =
        followers.iter().map(|id| (*id, broken_links_of(*id))).max_by_key(|(id, broken)| {
            (broken.len(), is_new(*id), broken.iter().any(|link| link.to == *id), *id)
        })?;
    Some((id, *broken.first()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Voters that follow `a`.
    fn voters(ids: &str) -> Vec<Voter<char>> {
        let voter = |id| Voter { id, responds: true, leader: Some('a'), ..Voter::default() };
        ids.chars().map(voter).collect()
    }

    /// Each cut is a direction in which no message arrives. The `old` voters judge no contacts.
    fn links(ids: &str, cuts: &[&str], old: &str) -> LinkTable<char> {
        let is_cut = |from: char, to: char| cuts.contains(&format!("{from}{to}").as_str());
        let contact = |own, peer| match (is_cut(own, peer), is_cut(peer, own)) {
            (_, true) => Contact::Silent,
            (true, false) => Contact::OnlyInbound,
            (false, false) => Contact::BothWays,
        };
        let row = |own: char| {
            let peers = ids.chars().filter(|_| !old.contains(own));
            peers.map(|peer| (peer, contact(own, peer))).collect()
        };
        ids.chars().map(|own| (own, row(own))).collect()
    }

    fn describe(voters: &[Voter<char>], links: &LinkTable<char>) -> String {
        let line = |(id, shortfall)| match shortfall {
            Shortfall::BrokenLink(BrokenLink { from, to, fault }) => {
                format!("{id}: {from}{}{to}", if fault == LinkFault::Silent { "<>" } else { ">" })
            }
            other => format!("{id}: {other:?}"),
        };
        shortfalls(voters, Some('a'), links).into_iter().map(line).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn a_voter_counts_only_if_messages_flow_in_both_directions() {
        for (ids, cuts, expected) in [
            ("abc", &[][..], ""),
            ("abc", &["ac", "bc"], "c: a>c"),
            ("abc", &["ca"], "c: c>a"),
            ("abc", &["ac", "ca"], "c: a<>c"),
            ("abc", &["cb"], "b: c>b"),
            ("abc", &["bc"], "c: b>c"),
            ("abcde", &["be", "eb", "ce", "ec"], "e: b<>e"),
            ("abcde", &["bc", "de"], "c: b>c, e: d>e"),
        ] {
            assert_eq!(describe(&voters(ids), &links(ids, cuts, "")), expected, "{cuts:?}");
        }
    }

    #[test]
    fn a_voter_that_cannot_judge_its_links_does_not_count_while_a_peer_misses_it() {
        for (old, cut, expected) in [
            ("c", "ac", "c: Unconfirmed"),
            ("c", "ca", "c: Unconfirmed"),
            ("a", "ac", "c: Unconfirmed"),
            ("a", "ca", "c: Unconfirmed"),
            ("c", "bc", "c: Unconfirmed"),
            ("c", "cb", "c: Unconfirmed"),
            ("c", "", ""),
        ] {
            assert_eq!(describe(&voters("abc"), &links("abc", &[cut], old)), expected, "{cut}");
        }
    }

    #[test]
    fn a_broken_link_counts_against_the_end_that_has_just_started() {
        let mut all = voters("abc");
        all[1].is_new = true;
        assert_eq!(describe(&all, &links("abc", &["bc", "cb"], "")), "b: b<>c");
    }

    #[test]
    fn either_end_of_a_broken_link_may_stop_but_not_the_voter_between_them() {
        let links = links("abc", &["bc", "cb"], "");
        let may_stop = |id| check_stop(id, &voters("abc"), Some('a'), &links).is_ok();
        assert_eq!(['a', 'b', 'c'].map(may_stop), [false, true, true]);
    }

    #[test]
    fn a_started_follower_needs_proven_links_to_all_running_voters() {
        let passes = |id, voters: &[Voter<char>], cuts: &[&str], old| {
            start_shortfall(id, voters, Some('a'), &links("abc", cuts, old)).is_none()
        };
        let mut all = voters("abc");
        assert!(passes('b', &all, &[], ""));
        assert!(!passes('b', &all, &[], "b"), "it has not judged its links");
        assert!(!passes('b', &all, &[], "a"), "it lacks the leader's row");
        assert!(!passes('b', &all, &["bc"], ""));
        assert!(!passes('b', &all, &["cb"], ""));
        assert!(passes('d', &all, &["bc"], ""), "an observer");

        all[2].responds = false;
        assert!(passes('b', &all, &["ac", "ca", "bc", "cb"], ""), "`c` is down");
    }

    #[test]
    fn a_started_leader_needs_its_links_unless_no_other_voter_counts() {
        let passes = |voters: &[Voter<char>], cuts: &[&str]| {
            start_shortfall('a', voters, Some('a'), &links("abc", cuts, "")).is_none()
        };
        let mut all = voters("abc");
        assert!(passes(&all, &[]));
        all[2].responds = false;
        assert!(!passes(&all, &["ac", "ca"]), "`b` hears `c`");
        assert!(passes(&all, &["ac", "ca", "bc", "cb"]), "`c` is down");
        all[1].is_new = true;
        assert!(passes(&all, &["ac", "ca"]), "a cold start");
    }

    #[test]
    fn a_voter_of_an_older_release_is_judged_by_its_own_status() {
        let mut all = voters("abcde");
        all[1].leader = None;
        all[2].problems = vec![ProblemKind::Unheard];
        all[3].problems = vec![ProblemKind::DiskLow];
        all[4].responds = false;
        assert_eq!(
            describe(&all, &links("abcde", &[], "abcde")),
            "b: NotFollowing, c: Problem(Unheard), e: Silent"
        );
    }
}
