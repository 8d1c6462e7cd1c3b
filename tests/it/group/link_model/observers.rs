//! What a replica learns about the network, as the input of the real rules.

use muster_cluster::group::GroupMemberStatus;
use muster_cluster::links::Contact;
use muster_cluster::members::Placement;
use muster_cluster::types::{GroupMember, ReplicaId};
use muster_hooks::mutant;
use muster_proto::v1::{self, GroupHealth, GroupStatus, MemberStatus, ReplicaStatus, Report, Role};
use muster_replica::health::MemberHealth;
use muster_replica::health::links::{self, ContactReport};
use muster_views::group_health;

use super::network::Network;

pub(super) fn name(voter: usize) -> String {
    format!("r{voter}")
}

pub(super) fn id(voter: usize) -> ReplicaId {
    ReplicaId(voter.try_into().unwrap())
}

impl Network {
    fn contact(&self, observer: usize, peer: usize) -> Contact {
        if !self.arrives(peer, observer) {
            Contact::Silent
        } else if !self.arrives(observer, peer) {
            Contact::OnlyInbound
        } else if self.loses_large_messages(observer, peer) {
            Contact::OnlySmall
        } else if self.blocks_new_connections(observer, peer) && !mutant!(NewConnectionsUntested) {
            Contact::OnlyEstablished
        } else {
            Contact::BothWays
        }
    }

    /// The members with the health updates that reach the leader, and with the problems that it finds.
    pub(super) fn members_at(&self, leader: usize) -> Vec<MemberHealth> {
        let contacts = |observer| {
            let row = self.voters().map(|peer| (id(peer), Some(self.contact(observer, peer))));
            ContactReport::new(row)
        };
        let member = |voter| {
            let member = MemberHealth::new(&self.member(voter));
            if !self.arrives(voter, leader) {
                return member;
            }
            member.with_report(Vec::new(), contacts(voter))
        };

        let mut members: Vec<MemberHealth> = self.voters().map(member).collect();
        let problems = links::problems(&members, id(leader));
        members[leader] = member(leader).with_report(problems, contacts(leader));
        members
    }

    fn member(&self, voter: usize) -> GroupMemberStatus {
        GroupMemberStatus {
            member: GroupMember { id: id(voter), name: name(voter), address: String::new() },
            placement: Placement { region: self.regions[voter].to_owned(), ..Placement::default() },
            round_trip: None,
            is_voter: true,
            matched: None,
            contact_age: None,
            contact: None,
            promotion_blocker: None,
        }
    }

    /// The result of `muster status` at this replica.
    pub(super) fn health_at(&self, asked: usize) -> GroupHealth {
        let report = |voter| Report {
            id: name(voter),
            name: name(voter),
            voter: true,
            region: self.regions[voter].to_owned(),
            status: self.gets_status(asked, voter).then(|| self.status_of(voter)),
            ..Report::default()
        };
        let mut group =
            GroupStatus { replicas: self.voters().map(report).collect(), ..GroupStatus::default() };
        group.confirmed_leader = group_health::confirmed_leader(&group);
        group_health::evaluate(&group)
    }

    /// As the transport does it: directly, or through one peer. The model lets it pass firewalls.
    fn gets_status(&self, asked: usize, voter: usize) -> bool {
        let relays = |relay| {
            self.passes_small_messages(asked, relay) && self.passes_small_messages(relay, voter)
        };
        self.passes_small_messages(asked, voter)
            || (!mutant!(StatusNotRelayed) && self.voters().any(relays))
    }

    fn status_of(&self, voter: usize) -> ReplicaStatus {
        let member = |peer| {
            let contact = match self.contact(voter, peer) {
                Contact::BothWays => v1::Contact::BothWays,
                Contact::OnlySmall => v1::Contact::OnlySmall,
                Contact::OnlyEstablished => v1::Contact::OnlyEstablished,
                Contact::OnlyInbound => v1::Contact::OnlyInbound,
                Contact::Silent => v1::Contact::Silent,
            };
            MemberStatus {
                id: name(peer),
                voter: true,
                contact: contact.into(),
                ..MemberStatus::default()
            }
        };
        let role = if self.leader == Some(voter) { Role::Leader } else { Role::Follower };
        let leader = self.leader.filter(|leader| self.arrives(*leader, voter));
        ReplicaStatus {
            id: name(voter),
            role: role.into(),
            leader: leader.map_or_default(name),
            members: self.voters().map(member).collect(),
            ..ReplicaStatus::default()
        }
    }
}
