//! Broken links as problems of the group. Any voter may become the leader, so only the links between two
//! observers do not matter.
//!
//! Each health update has its sender's row of the [`LinkTable`]. The leader hears the most replicas, so
//! it reports the problems. All links between the same two regions are one problem, because they usually
//! have one cause.

use std::collections::{BTreeMap, BTreeSet};

use muster_cluster::links::{Contact, Link, LinkFault, LinkTable, pairs};
use muster_cluster::types::ReplicaId;
use muster_hooks::mutant;

use super::{HealthProblem, MemberHealth, ProblemKind};

/// A replica's row in its health update. It omits the peers that respond, and so is usually empty.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ContactReport {
    #[prost(fixed64, repeated, tag = "1")]
    silent: Vec<u64>,
    #[prost(fixed64, repeated, tag = "2")]
    only_inbound: Vec<u64>,
    #[prost(fixed64, repeated, tag = "3")]
    only_small: Vec<u64>,
    #[prost(fixed64, repeated, tag = "4")]
    unjudged: Vec<u64>,
    #[prost(fixed64, repeated, tag = "5")]
    only_established: Vec<u64>,
}

impl ContactReport {
    pub fn new(contacts: impl IntoIterator<Item = (ReplicaId, Option<Contact>)>) -> ContactReport {
        let mut report = ContactReport::default();
        for (ReplicaId(id), contact) in contacts {
            match contact {
                Some(Contact::BothWays) => {}
                Some(Contact::Silent) => report.silent.push(id),
                Some(Contact::OnlyInbound) => report.only_inbound.push(id),
                Some(Contact::OnlySmall) => report.only_small.push(id),
                Some(Contact::OnlyEstablished) => report.only_established.push(id),
                None => report.unjudged.push(id),
            }
        }
        report
    }

    pub(super) fn contact_with(&self, ReplicaId(id): ReplicaId) -> Option<Contact> {
        let lists = [
            (&self.silent, Some(Contact::Silent)),
            (&self.only_inbound, Some(Contact::OnlyInbound)),
            (&self.only_small, Some(Contact::OnlySmall)),
            (&self.only_established, Some(Contact::OnlyEstablished)),
            (&self.unjudged, None),
        ];
        let listed = lists.into_iter().find(|(peers, _)| peers.contains(&id));
        listed.map_or(Some(Contact::BothWays), |(_, contact)| contact)
    }
}

/// One end of a link.
#[derive(Clone, Copy, Default)]
pub struct LinkEnd<'a> {
    pub name: &'a str,
    pub peer_address: &'a str,
}

/// What fails, and what to check.
pub fn describe(fault: LinkFault, from: LinkEnd<'_>, to: LinkEnd<'_>) -> String {
    let LinkEnd { name: from, peer_address: from_address } = from;
    let LinkEnd { name: to, peer_address: to_address } = to;
    match fault {
        LinkFault::Silent => format!(
            "{from} and {to} cannot exchange messages: check the network in both directions, to \
             {from_address} and to {to_address}"
        ),
        LinkFault::OneWay => format!(
            "messages from {from} do not reach {to}: check the network from {from} to {to_address}"
        ),
        LinkFault::NewConnections => format!(
            "{from} cannot open new connections to {to}, although the established ones work: check the \
             firewall from {from} to {to_address}"
        ),
        LinkFault::LargeMessages => format!(
            "large messages from {from} do not reach {to}, although small ones do: check the MTU of \
             the network from {from} to {to_address}"
        ),
    }
}

/// `members` includes this replica.
pub fn table(members: &[MemberHealth]) -> LinkTable {
    let row = |observer: &MemberHealth| {
        members.iter().filter_map(|peer| Some((peer.id, observer.contact_with(peer.id)?))).collect()
    };
    members.iter().filter(|it| it.has_reported).map(|it| (it.id, row(it))).collect()
}

/// What the `leader` reports: one problem for each cut.
pub fn problems(members: &[MemberHealth], leader: ReplicaId) -> Vec<HealthProblem> {
    if mutant!(LinksUnreported) {
        return Vec::new();
    }
    let by_id: BTreeMap<ReplicaId, &MemberHealth> = members.iter().map(|it| (it.id, it)).collect();
    let ids: Vec<ReplicaId> = by_id.keys().copied().collect();

    let mut texts_by_cut = BTreeMap::<String, Vec<String>>::new();
    for link in table(members).broken_links(leader, &ids) {
        let (Some(from), Some(to)) = (by_id.get(&link.from), by_id.get(&link.to)) else {
            continue;
        };
        if !has_voter(from, to) {
            continue;
        }
        // A replica that stops closes its connections on purpose.
        if from.has_kind(ProblemKind::Draining) || to.has_kind(ProblemKind::Draining) {
            continue;
        }
        let text = describe(link.fault, from.link_end(), to.link_end());
        texts_by_cut.entry(cut_name(from, to)).or_default().push(text);
    }
    texts_by_cut.iter().map(|(cut, texts)| problem(cut, texts)).collect()
}

/// The subjects of the incidents that must not end, because a link of their cut is not known to work.
/// Otherwise the restart of one end would resolve an incident while the network is still broken.
pub(super) fn unproven_subjects(members: &[MemberHealth]) -> BTreeSet<String> {
    if mutant!(UnknownLinkWorks) {
        return BTreeSet::new();
    }
    let table = table(members);
    let members: Vec<&MemberHealth> = members.iter().collect();
    // It takes both ends, because only the sender knows whether its large messages arrive.
    let is_proven = |one: &MemberHealth, other: &MemberHealth| {
        one.has_reported && other.has_reported && table.link(one.id, other.id) == Link::Works
    };
    let unproven =
        pairs(&members).filter(|(one, other)| has_voter(one, other) && !is_proven(one, other));
    unproven.map(|(one, other)| problem(&cut_name(one, other), &[]).subject(None)).collect()
}

fn has_voter(one: &MemberHealth, other: &MemberHealth) -> bool {
    one.is_voter || other.is_voter
}

/// Such as `regions ap and eu`, or `replicas b and c` within one region.
fn cut_name(one: &MemberHealth, other: &MemberHealth) -> String {
    let has_regions = !one.region.is_empty() && !other.region.is_empty();
    let (noun, one, other) = if has_regions && one.region != other.region {
        ("regions", &one.region, &other.region)
    } else {
        ("replicas", &one.name, &other.name)
    };
    format!("{noun} {} and {}", one.min(other), one.max(other))
}

/// The text describes only one of the links, so that it stays short.
fn problem(cut: &str, texts: &[String]) -> HealthProblem {
    let first = texts.iter().min().cloned().unwrap_or_default();
    HealthProblem::about(ProblemKind::BrokenLink, cut, |cut| match texts.len() {
        0 | 1 => first.clone(),
        count => format!("{count} links between the {cut} are broken; for example, {first}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The problems of the voters 0 to 2 and the observers 3 and 4, if one link is cut.
    fn cuts(ends: [u64; 2]) -> Vec<String> {
        let member = |id: u64| {
            let contact = |peer: u64| {
                let is_cut = [id, peer] == ends || [peer, id] == ends;
                (ReplicaId(peer), Some(if is_cut { Contact::Silent } else { Contact::BothWays }))
            };
            MemberHealth {
                id: ReplicaId(id),
                is_voter: id < 3,
                contacts: Some(ContactReport::new((0..5).map(contact))),
                ..MemberHealth::voter(&format!("r{id}"), &[])
            }
        };
        let members: Vec<MemberHealth> = (0..5).map(member).collect();
        problems(&members, ReplicaId(0)).into_iter().map(|problem| problem.object).collect()
    }

    #[test]
    fn an_observer_needs_links_to_all_voters_but_not_to_other_observers() {
        assert_eq!(cuts([1, 3]), ["replicas r1 and r3"]);
        assert_eq!(cuts([3, 4]), Vec::<String>::new());
    }
}
