//! Applies the rules for links, and for which voters count, to the status of a group.

use std::collections::BTreeMap;

use muster_proto::v1::{self, GroupStatus, MemberStatus, Report};
use muster_replica::health::ProblemKind;
use muster_replica::health::links::{self, LinkEnd};
use muster_replica::health::redundancy::{
    BrokenLink, Contact, Link, LinkFault, LinkTable, Shortfall, Voter, check_stop, shortfalls,
};

use super::{leader_id, voters};

/// Which links of a group work, and which voters count towards its redundancy.
pub struct Redundancy<'a> {
    group: &'a GroupStatus,
    leader: Option<&'a str>,
    voters: Vec<Voter<&'a str>>,
    links: LinkTable<&'a str>,
    shortfalls: BTreeMap<&'a str, Shortfall<&'a str>>,
}

impl<'a> Redundancy<'a> {
    pub fn of(group: &'a GroupStatus) -> Redundancy<'a> {
        let leader = leader_id(group);
        let links = link_table(group);
        let voters: Vec<_> = voters(group).map(evidence).collect();
        let shortfalls = shortfalls(&voters, leader, &links);
        Redundancy { group, leader, voters, links, shortfalls }
    }

    pub fn counts(&self, replica: &Report) -> bool {
        replica.voter && !self.shortfalls.contains_key(replica.id.as_str())
    }

    /// Whether the quorum survives the stop of the replica with this name. Returns the other voters that
    /// count, or fails with those that do not.
    pub fn check_stop(&self, name: &str) -> Result<Vec<&'a Report>, Vec<&'a Report>> {
        let stopping = voters(self.group).find(|voter| voter.name == name);
        let id = stopping.map_or("", |voter| voter.id.as_str());
        match check_stop(id, &self.voters, self.leader, &self.links) {
            Ok(remaining) => {
                Ok(voters(self.group).filter(|it| remaining.contains(&it.id.as_str())).collect())
            }
            Err(away) => {
                Err(voters(self.group).filter(|it| away.contains_key(it.id.as_str())).collect())
            }
        }
    }

    /// Why a voter does not count. `None` if it does, and for other members.
    pub fn shortfall(&self, replica: &Report) -> Option<String> {
        let name = &replica.name;
        Some(match self.shortfalls.get(replica.id.as_str())? {
            Shortfall::Silent => format!("{name} does not respond: {}", replica.silence),
            Shortfall::BrokenLink(link) => self.describe(*link)?,
            Shortfall::Unconfirmed => {
                format!("{name} has not responded to all other voters lately")
            }
            Shortfall::NotFollowing => format!("{name} does not follow the leader"),
            Shortfall::Problem(kind) => format!("{name} has the problem {}", kind.label()),
        })
    }

    /// The shortfall of a voter that no other finding explains.
    pub(super) fn unexplained_shortfall(&self, replica: &Report) -> Option<String> {
        if self.shortfalls.get(replica.id.as_str()) != Some(&Shortfall::Unconfirmed) {
            return None;
        }
        self.shortfall(replica)
    }

    /// Whether the voter reaches all members that the leader reaches.
    pub fn can_replace_leader(&self, replica: &'a Report) -> bool {
        self.leader.is_some_and(|leader| self.links.members_lost_by(&replica.id, leader) == 0)
    }

    /// The broken links of which at least one end votes.
    pub(super) fn broken_links(&self) -> Vec<String> {
        let Some(leader) = self.leader else { return Vec::new() };

        let members: Vec<&str> = self.group.replicas.iter().map(|it| it.id.as_str()).collect();
        let is_voter = |id: &str| self.report(id).is_some_and(|member| member.voter);
        let mut links = self.links.broken_links(leader, &members);
        links.retain(|link| is_voter(link.from) || is_voter(link.to));
        for member in &self.group.replicas {
            if let Link::Broken(link) = self.links.link(leader, &member.id)
                && !links.contains(&link)
            {
                links.push(link);
            }
        }

        links.retain(|link| !self.is_stopping(link.from) && !self.is_stopping(link.to));
        let mut texts: Vec<String> = links.into_iter().filter_map(|it| self.describe(it)).collect();
        texts.sort();
        texts
    }

    /// Peers notice the end of a replica a moment apart, which must not look like a broken link.
    fn is_stopping(&self, id: &'a str) -> bool {
        if let Some(status) = self.report(id).and_then(|report| report.status.as_ref()) {
            return status.draining;
        }
        // If it still ran, the leader would have relayed its status.
        self.leader.is_some_and(|leader| self.links.link(leader, id) == Link::Works)
    }

    fn report(&self, id: &str) -> Option<&'a Report> {
        self.group.replicas.iter().find(|replica| replica.id == id)
    }

    fn describe(&self, link: BrokenLink<&str>) -> Option<String> {
        let from = self.report(link.from)?;
        let to = self.report(link.to)?;

        // The finding about its missing status has the cause, which may be a new address.
        if link.fault == LinkFault::OneWay && to.status.is_none() {
            return Some(format!(
                "messages from {} do not reach {}, but the opposite direction works",
                from.name, to.name
            ));
        }
        let end =
            |report: &'a Report| LinkEnd { name: &report.name, peer_address: &report.peer_address };
        Some(links::describe(link.fault, end(from), end(to)))
    }
}

fn link_table(group: &GroupStatus) -> LinkTable<&str> {
    let rows = group.replicas.iter().filter_map(|report| {
        let members = &report.status.as_ref()?.members;
        Some((report.id.as_str(), members.iter().filter_map(contact).collect()))
    });
    rows.collect()
}

fn evidence(report: &Report) -> Voter<&str> {
    let id = report.id.as_str();
    let Some(status) = &report.status else { return Voter { id, ..Voter::default() } };

    let labels = status.problem_labels.iter();
    let mut problems: Vec<_> = labels.filter_map(|label| ProblemKind::with_label(label)).collect();
    // Early releases send no labels.
    if status.draining {
        problems.push(ProblemKind::Draining);
    }
    let leader = Some(status.leader.as_str()).filter(|leader| !leader.is_empty());
    Voter { id, responds: true, leader, problems, is_new: status.holds_rollout }
}

fn contact(member: &MemberStatus) -> Option<(&str, Contact)> {
    let contact = match member.contact() {
        v1::Contact::Unspecified => return None,
        v1::Contact::BothWays => Contact::BothWays,
        v1::Contact::OnlySmall => Contact::OnlySmall,
        v1::Contact::OnlyEstablished => Contact::OnlyEstablished,
        v1::Contact::OnlyInbound => Contact::OnlyInbound,
        v1::Contact::Silent => Contact::Silent,
    };
    Some((&member.id, contact))
}
