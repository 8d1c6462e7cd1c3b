//! The one rule for which voters count towards the redundancy of the group.
//!
//! The status, the console, the metric of the failure tolerance, the upgrade check and a stopping voter
//! all ask [`shortfalls`]. They differ only in where they get their evidence.

use std::collections::BTreeMap;

pub use muster_cluster::core::Contact;

use super::ProblemKind;

/// A voter with one of these acknowledges no entries, or will not much longer.
const DISQUALIFYING: [ProblemKind; 5] = [
    ProblemKind::Draining,
    ProblemKind::StateDiffers,
    ProblemKind::Superseded,
    ProblemKind::Unheard,
    ProblemKind::LogStuck,
];

/// What is known about one voter.
#[derive(Clone, Debug, Default)]
pub struct Voter {
    pub id: String,
    /// Without that, the further fields say nothing.
    pub responds: bool,
    pub leader: Option<String>,
    pub problems: Vec<ProblemKind>,
    /// Its own view of the other members, by their IDs. A release before 0.10.0 has none.
    pub contacts: BTreeMap<String, Contact>,
}

/// Why a voter does not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shortfall {
    Silent,
    BrokenLink(BrokenLink),
    NotFollowing,
    Problem(ProblemKind),
}

/// The messages of one voter do not reach another one. The fields have their IDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokenLink {
    pub from: String,
    pub to: String,
    /// The opposite direction fails, too.
    pub is_mutual: bool,
}

/// The voters that do not count, by their IDs. All others follow the `leader`, and exchange messages with
/// each other in both directions, so that any majority of the group among them could elect a new leader.
pub fn shortfalls(voters: &[Voter], leader: Option<&str>) -> BTreeMap<String, Shortfall> {
    let leading = voters.iter().find(|voter| Some(voter.id.as_str()) == leader);
    let mut found = BTreeMap::new();
    let mut followers = Vec::new();
    for voter in voters {
        let link = leading.and_then(|leading| broken_link_of_leader(leading, voter));
        if let Some(shortfall) = own_shortfall(voter, leader, link) {
            found.insert(voter.id.clone(), shortfall);
        } else if Some(voter.id.as_str()) != leader {
            followers.push(voter);
        }
    }

    // A broken link between followers goes unnoticed until the leader fails.
    while let Some((id, link)) = worst_connected(&followers) {
        followers.retain(|follower| follower.id != id);
        found.insert(id, Shortfall::BrokenLink(link));
    }
    found
}

fn own_shortfall(
    voter: &Voter,
    leader: Option<&str>,
    link: Option<BrokenLink>,
) -> Option<Shortfall> {
    if !voter.responds {
        // If the leader still hears it, it runs, and only the way to it fails.
        let inbound = link.filter(|link| link.to == voter.id);
        return Some(inbound.map_or(Shortfall::Silent, Shortfall::BrokenLink));
    }
    // It closes its connections on purpose.
    if voter.problems.contains(&ProblemKind::Draining) {
        return Some(Shortfall::Problem(ProblemKind::Draining));
    }
    if let Some(link) = link {
        return Some(Shortfall::BrokenLink(link));
    }
    if leader.is_none() || voter.leader.as_deref() != leader {
        return Some(Shortfall::NotFollowing);
    }
    let problem = voter.problems.iter().find(|kind| DISQUALIFYING.contains(kind));
    problem.map(|kind| Shortfall::Problem(*kind))
}

/// The leader sends heartbeats, so its view is the most recent one.
fn broken_link_of_leader(leader: &Voter, follower: &Voter) -> Option<BrokenLink> {
    let view = leader.contacts.get(&follower.id).or(follower.contacts.get(&leader.id))?;
    (*view != Contact::BothWays).then(|| failing_direction(follower, leader))
}

/// Followers only ping each other, so one of them may not have noticed yet that a link works again.
fn broken_link_of_followers(one: &Voter, other: &Voter) -> Option<BrokenLink> {
    let misses = |voter: &Voter, peer: &Voter| {
        voter.contacts.get(&peer.id).is_some_and(|contact| *contact != Contact::BothWays)
    };
    (misses(one, other) && misses(other, one)).then(|| failing_direction(one, other))
}

/// For a link that is known to be broken.
fn failing_direction(one: &Voter, other: &Voter) -> BrokenLink {
    let link = |from: &Voter, to: &Voter, is_mutual| BrokenLink {
        from: from.id.clone(),
        to: to.id.clone(),
        is_mutual,
    };
    match (one.contacts.get(&other.id), other.contacts.get(&one.id)) {
        (Some(Contact::Silent), Some(Contact::Silent)) => link(other, one, true),
        (Some(Contact::Silent), _) => link(other, one, false),
        (_, Some(Contact::Silent)) | (Some(Contact::OnlyInbound), _) => link(one, other, false),
        _ => link(other, one, false),
    }
}

/// The follower with the most broken links to the others, and one of these links. Of the two ends of a
/// link, that is the one that cannot be reached.
fn worst_connected(followers: &[&Voter]) -> Option<(String, BrokenLink)> {
    let with_links = followers.iter().map(|follower| {
        let links = followers.iter().filter_map(|other| broken_link_of_followers(follower, other));
        (&follower.id, links.collect::<Vec<_>>())
    });
    let (id, links) = with_links
        .max_by_key(|(id, links)| (links.len(), links.iter().any(|link| link.to == **id)))?;
    Some((id.clone(), links.into_iter().next()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Voters that follow `a`. Each pair in `cuts` is a direction in which no message arrives.
    fn voters(ids: &str, cuts: &[&str]) -> Vec<Voter> {
        let is_cut = |from: char, to: char| cuts.contains(&format!("{from}{to}").as_str());
        let contact = |own, peer| match (is_cut(own, peer), is_cut(peer, own)) {
            (_, true) => Contact::Silent,
            (true, false) => Contact::OnlyInbound,
            (false, false) => Contact::BothWays,
        };
        let voter = |own: char| Voter {
            id: own.to_string(),
            responds: true,
            leader: Some("a".to_owned()),
            problems: Vec::new(),
            contacts: ids.chars().map(|peer| (peer.to_string(), contact(own, peer))).collect(),
        };
        ids.chars().map(voter).collect()
    }

    fn describe(voters: &[Voter]) -> String {
        let lines =
            shortfalls(voters, Some("a")).into_iter().map(|(id, shortfall)| match shortfall {
                Shortfall::BrokenLink(BrokenLink { from, to, is_mutual }) => {
                    format!("{id}: {from}{}{to}", if is_mutual { "<>" } else { ">" })
                }
                Shortfall::Silent | Shortfall::NotFollowing | Shortfall::Problem(_) => {
                    format!("{id}: {shortfall:?}")
                }
            });
        lines.collect::<Vec<_>>().join(", ")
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
            assert_eq!(describe(&voters(ids, cuts)), expected, "{cuts:?}");
        }
    }

    #[test]
    fn one_view_suffices_only_for_a_link_of_the_leader() {
        let without_view_of = |at: usize, cuts| {
            let mut voters = voters("abc", cuts);
            voters[at].contacts.clear();
            describe(&voters)
        };
        assert_eq!(without_view_of(2, &["ac"]), "c: a>c");
        assert_eq!(without_view_of(2, &["ca"]), "c: c>a");
        assert_eq!(without_view_of(0, &["ac"]), "c: a>c");
        assert_eq!(without_view_of(0, &["ca"]), "c: c>a");
        assert_eq!(without_view_of(2, &["bc"]), "");
    }

    #[test]
    fn a_voter_without_a_status_may_still_be_heard() {
        for (cuts, expected) in [(&["ac"][..], "c: a>c"), (&["ac", "ca"], "c: Silent")] {
            let mut all = voters("abc", cuts);
            all[2] = Voter { id: "c".to_owned(), ..Voter::default() };
            assert_eq!(describe(&all), expected);
        }
    }

    #[test]
    fn a_voter_of_an_older_release_is_judged_by_its_own_status() {
        let mut all = voters("abcde", &[]);
        for voter in &mut all {
            voter.contacts.clear();
        }
        all[1].leader = None;
        all[2].problems = vec![ProblemKind::Unheard];
        all[3].problems = vec![ProblemKind::DiskLow];
        all[4].responds = false;
        assert_eq!(describe(&all), "b: NotFollowing, c: Problem(Unheard), e: Silent");
    }
}
