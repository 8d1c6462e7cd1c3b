//! Gives the rules of `muster_replica::health::restarts` their evidence from the status of a group, and
//! puts their results into words.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_log::RestartLease;
use muster_proto::v1::{self, GroupStatus, MemberStatus, Report};
use muster_replica::health::ProblemKind;
use muster_replica::health::links::{self, LinkEnd};
use muster_replica::health::restarts::redundancy::{
    BrokenLink, Contact, Link, LinkFault, LinkTable, Shortfall, Voter, check_stop, shortfalls,
};
use muster_replica::health::restarts::turns::{self, Turns};
use muster_state::LogTime;

use super::{leader_id, voters};
use crate::silences::message::log_time;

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

    /// The evidence with which the replicas take turns to restart.
    pub fn into_turns(self, lease: Option<&'a RestartLease>, now: LogTime) -> Turns<'a> {
        let Redundancy { group, leader, voters, links, .. } = self;
        let replicas = group.replicas.iter().map(process_report).collect();
        Turns::new(lease, turns::Group { replicas, voters, leader, links }, now)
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
    if status.draining {
        problems.push(ProblemKind::Draining);
    }
    let leader = Some(status.leader.as_str()).filter(|leader| !leader.is_empty());
    Voter { id, responds: true, leader, problems, is_new: status.holds_rollout }
}

fn process_report(report: &Report) -> turns::Report<'_> {
    let status = report.status.as_ref();
    let uptime = status.and_then(|it| it.uptime_ms).map_or(Duration::MAX, Duration::from_millis);
    turns::Report {
        id: &report.id,
        name: &report.name,
        is_voter: report.voter,
        is_ready: status.is_some_and(|it| !it.unready),
        uptime,
        ready_time: status.and_then(|it| it.ready_ms).map_or(uptime, Duration::from_millis),
        revision: status.map_or("", |it| &it.pod_revision),
        stop_deadline: status.and_then(|it| it.stop_deadline).map(log_time),
    }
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

#[cfg(test)]
mod tests {
    use muster_replica::health::restarts::turns::Rollout;

    use super::*;

    fn turns<'a>(
        lease: Option<&'a RestartLease>,
        group: &'a GroupStatus,
        now: LogTime,
    ) -> Turns<'a> {
        Redundancy::of(group).into_turns(lease, now)
    }

    const OLD: Option<u64> = Some(86_400);
    const DOWN: Option<u64> = None;

    /// Five voters with these uptimes in seconds. Those that have restarted have the revision `new`, and have
    /// needed a minute to become ready.
    fn group(uptimes: [Option<u64>; 5]) -> GroupStatus {
        let names = ["eu-0", "eu-1", "us-0", "us-1", "ap-0"];
        let replicas = names.into_iter().zip(uptimes).map(|(name, uptime)| Report {
            id: name.to_owned(),
            name: name.to_owned(),
            voter: true,
            status: uptime.map(|seconds| v1::ReplicaStatus {
                leader: "leader".to_owned(),
                uptime_ms: Some(seconds * 1000),
                ready_ms: Some((seconds - 60) * 1000),
                pod_revision: if uptime == OLD { "old" } else { "new" }.to_owned(),
                ..v1::ReplicaStatus::default()
            }),
            ..Report::default()
        });
        let confirmed_leader = Some("leader".to_owned());
        GroupStatus { replicas: replicas.collect(), confirmed_leader, ..GroupStatus::default() }
    }

    fn request(release: &str, revision: &str) -> Rollout {
        Rollout {
            holder: release.to_owned(),
            replicas: ["0", "1", "removed"].map(|ordinal| format!("{release}-{ordinal}")).into(),
            pod_revision: revision.to_owned(),
        }
    }

    fn rollout_of_eu(revision: &str) -> RestartLease {
        turns(None, &group([OLD; 5]), LogTime::NEVER)
            .lease_for_rollout(&request("eu", revision))
            .unwrap()
    }

    #[test]
    fn a_rollout_holds_the_lease_until_it_is_done_idle_or_overdue() {
        for (situation, revision, seconds, first, second, is_held) in [
            ("further hooks run", "new", 590, OLD, OLD, true),
            ("cancelled", "new", 610, OLD, OLD, false),
            ("changes no pod", "old", 31, OLD, OLD, false),
            ("may still start", "", 80, OLD, OLD, true),
            ("has not started", "", 91, OLD, OLD, false),
            ("a pod is down", "old", 300, OLD, DOWN, true),
            ("a pod stays down", "new", 601, OLD, DOWN, false),
            ("a slow pod has become ready", "", 200, OLD, Some(140), true),
            ("abandoned", "", 200, OLD, Some(160), false),
            ("done", "", 200, Some(61), Some(130), false),
            ("done", "new", 200, Some(61), Some(130), false),
            ("both were evicted before their update", "newer", 200, Some(61), Some(130), true),
            ("one was evicted before its update", "newer", 500, OLD, Some(400), true),
            ("corrected without the lease", "wrong", 300, Some(151), Some(200), false),
        ] {
            let lease = rollout_of_eu(revision);
            let group = group([first, second, OLD, OLD, OLD]);
            let turns = turns(Some(&lease), &group, LogTime::from_seconds(seconds));
            assert_eq!(
                turns.lease_for_rollout(&request("us", "new")).is_err(),
                is_held,
                "{situation}"
            );
            assert!(turns.lease_for_rollout(&request("eu", "new")).is_ok(), "{situation}");
        }
    }

    #[test]
    fn a_rollout_waits_for_a_restarting_voter_of_another_release() {
        let turn = turns(None, &group([OLD; 5]), LogTime::NEVER).lease_for_stop("us-0").unwrap();
        let group = group([OLD, OLD, DOWN, OLD, OLD]);
        let rollout = |release, seconds| {
            turns(Some(&turn), &group, LogTime::from_seconds(seconds))
                .lease_for_rollout(&request(release, "new"))
        };

        assert_eq!(rollout("eu", 60).unwrap_err(), "us-0 holds the restart lease");
        assert!(rollout("us", 60).is_ok());
        assert!(rollout("eu", 601).is_ok());
    }

    #[test]
    fn voters_stop_one_at_a_time_during_a_rollout_and_leave_it_its_lease() {
        let now = LogTime::from_seconds(10);
        let stop =
            |name, lease, uptimes| turns(Some(lease), &group(uptimes), now).lease_for_stop(name);
        let rollout = rollout_of_eu("new");
        let turn = stop("us-0", &rollout, [OLD; 5]).unwrap();
        assert_eq!(turns(Some(&turn), &group([OLD; 5]), now).holder().unwrap(), "eu");

        assert_eq!(stop("ap-0", &turn, [OLD; 5]).unwrap_err(), "us-0 has its turn to stop");
        assert!(stop("ap-0", &turn, [OLD, OLD, DOWN, OLD, OLD]).is_ok());
        assert_eq!(
            stop("eu-0", &turn, [OLD, DOWN, DOWN, OLD, OLD]).unwrap_err(),
            "the quorum needs it while these voters are away: eu-1, us-0"
        );
    }
}
