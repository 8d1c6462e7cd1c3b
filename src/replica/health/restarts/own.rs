//! Applies the rules of [`redundancy`] to the health updates that this replica has, without a request to
//! any peer. So probes can use the results.

use std::sync::atomic::Ordering;

use muster_cluster::links::{Contact, LinkTable};
use muster_cluster::types::ReplicaId;
use tokio::time::Instant;

use super::redundancy::{self, Shortfall, Voter};
use crate::Replica;
use crate::health::{MemberHealth, links};

struct Evidence {
    me: ReplicaId,
    leader: Option<ReplicaId>,
    /// Includes this replica.
    members: Vec<MemberHealth>,
    voters: Vec<Voter<ReplicaId>>,
    links: LinkTable,
}

impl Evidence {
    fn of(replica: &Replica) -> Evidence {
        let status = replica.group.status();
        let mut members = replica.peers();
        members.push(replica.own_health(&status));
        let links = links::table(&members);

        let responds_to = |observer, id| links.contact(observer, id).is_some_and(Contact::responds);
        let voter = |member: &MemberHealth| Voter {
            id: member.id,
            responds: responds_to(status.me, member.id)
                || status.leader.is_some_and(|leader| responds_to(leader, member.id)),
            leader: status.leader,
            problems: member.problems.iter().map(|problem| problem.kind).collect(),
            is_new: member.observations.as_ref().is_some_and(|it| it.holds_rollout),
        };
        let voters = members.iter().filter(|member| member.is_voter).map(voter).collect();
        Evidence { me: status.me, leader: status.leader, members, voters, links }
    }

    fn describe(&self, id: ReplicaId, shortfall: &Shortfall<ReplicaId>) -> String {
        let end = |id: ReplicaId| {
            let member = self.members.iter().find(|member| member.id == id);
            member.map_or_default(MemberHealth::link_end)
        };
        let links::LinkEnd { name, peer_address } = end(id);
        match shortfall {
            Shortfall::Silent => format!("{name} does not respond at {peer_address}"),
            Shortfall::BrokenLink(link) => {
                links::describe(link.fault, end(link.from), end(link.to))
            }
            Shortfall::Unconfirmed => {
                format!("{name} has not exchanged messages with all other voters yet")
            }
            Shortfall::NotFollowing => format!("{name} does not follow the leader"),
            Shortfall::Problem(kind) => format!("{name} has the problem {}", kind.label()),
        }
    }
}

impl Replica {
    /// How many further voters can fail without a loss of the quorum. Only the leader hears enough
    /// replicas to know that exactly.
    pub fn failure_tolerance(&self) -> Option<usize> {
        let Evidence { me, leader, voters, links, .. } = Evidence::of(self);
        if leader != Some(me) {
            return None;
        }
        let counted = voters.len() - redundancy::shortfalls(&voters, leader, &links).len();
        Some(counted.saturating_sub(voters.len() / 2 + 1))
    }

    /// Why the group would lose its quorum if this replica stopped now.
    pub fn stop_obstacle(&self) -> Option<String> {
        let evidence = Evidence::of(self);
        let Evidence { me, leader, voters, links, .. } = &evidence;
        let is_in_quorum = leader.is_some() && voters.iter().any(|voter| voter.id == *me);
        // A single server has no quorum to protect.
        if !is_in_quorum || voters.len() == 1 {
            return None;
        }

        let away = redundancy::check_stop(*me, voters, *leader, links).err()?;
        if away.is_empty() {
            return Some("a group of two voters needs both for a quorum".to_owned());
        }
        let reasons: Vec<String> = away.iter().map(|(id, it)| evidence.describe(*id, it)).collect();
        Some(reasons.join("; "))
    }

    /// Why a rollout must wait for this replica after its start. Once there has been no reason, there is
    /// none until the next start, so a link that breaks later takes no pod out of service.
    pub fn rollout_obstacle(&self) -> Option<String> {
        if self.flags.health.has_counted.load(Ordering::Relaxed) {
            return None;
        }

        let obstacle = self.readiness_failure().or_else(|| self.start_shortfall());
        if obstacle.is_some() {
            *self.flags.health.last_unready.lock() = Some(Instant::now());
        } else {
            self.flags.health.has_counted.store(true, Ordering::Relaxed);
        }
        obstacle
    }

    fn start_shortfall(&self) -> Option<String> {
        let evidence = Evidence::of(self);
        let Evidence { me, leader, voters, links, .. } = &evidence;
        let shortfall = redundancy::start_shortfall(*me, voters, *leader, links)?;
        Some(evidence.describe(*me, &shortfall))
    }
}
