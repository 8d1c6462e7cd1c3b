//! Plays one seed, and compares what operators are told with the truth.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_cluster::links::pairs;
use muster_log::{Caller, Command, Internal, caller};
use muster_proto::v1::{GroupHealth, HealthLevel};
use muster_replica::health::{Delays, ProblemIncidents, RecordedProblem, links};
use muster_state::{LogTime, State, level};
use muster_views::group_health::findings::BROKEN_LINK;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::time::Instant;

use super::network::Network;
use super::observers::{id, name};

const CHANGES: usize = 8;
/// With this grace period, an incident opens after 10 seconds, and ends after at most 25.
const GRACE: Duration = Duration::from_secs(5);
const STEP: Duration = Duration::from_secs(10);
const STEPS_TO_OPEN: usize = 2;
const STEPS_TO_END: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    FalsePromise,
    DownAlthoughServing,
    ReplicasDisagree,
    NoIncident,
    FalseIncident,
    IncidentEndedEarly,
    IncidentNotEnded,
    WrongSuccessor,
    VoterLeftCutOff,
    LeadershipFlaps,
}

/// The violation comes with the situation.
type Verdict = Result<(), (Violation, String)>;

struct World {
    network: Network,
    state: State,
    now: Instant,
    /// The timers of the leader. In the worst case, the next one has none.
    incidents: ProblemIncidents,
}

pub(super) fn play(seed: u64) -> Verdict {
    let mut random = StdRng::seed_from_u64(seed);
    let mut state = State::default();
    state.raise_level(level::NEWEST);
    let network = Network::new(&mut random);
    let mut world =
        World { network, state, now: Instant::now(), incidents: ProblemIncidents::default() };

    for _ in 0..CHANGES {
        let leader = world.network.leader;
        world.network.change(&mut random);
        if world.network.leader != leader {
            world.incidents = ProblemIncidents::default();
        }

        world.check_statuses()?;
        world.check_successors()?;
        world.check_handovers()?;
        world.pass(STEPS_TO_OPEN)?;
        world.check_incidents_are_open()?;
    }

    world.network.repair();
    world.network.elect(&mut random);
    world.pass(STEPS_TO_END)?;
    world.require(world.open_cuts().is_empty(), Violation::IncidentNotEnded)
}

impl World {
    fn require(&self, holds: bool, violation: Violation) -> Verdict {
        if holds {
            return Ok(());
        }
        Err((violation, format!("{:?}, incidents {:?}", self.network, self.open_cuts())))
    }

    fn check_statuses(&self) -> Verdict {
        let network = &self.network;
        let mut claims = BTreeSet::new();
        for asked in network.voters().filter(|it| network.runs(*it)) {
            let health = network.health_at(asked);
            self.require(self.are_promises_true(&health), Violation::FalsePromise)?;

            if network.follows(asked) {
                self.require(health.level() != HealthLevel::Down, Violation::DownAlthoughServing)?;
                let survivable: Vec<bool> =
                    health.failure_domains.iter().map(|it| it.survivable).collect();
                claims.insert((self.named_links(&health), health.tolerated_failures, survivable));
            }
        }
        self.require(claims.len() <= 1, Violation::ReplicasDisagree)
    }

    fn are_promises_true(&self, health: &GroupHealth) -> bool {
        let network = &self.network;
        let tolerated = health.tolerated_failures();
        // Each bit of a number stands for a lost voter.
        let mut losses =
            (1..1_u32 << network.regions.len()).filter(|it| it.count_ones() == tolerated);
        let mut regions = health.failure_domains.iter().filter(|domain| domain.survivable);

        losses.all(|lost| network.survives(|voter| lost & (1 << voter) != 0))
            && regions.all(|region| network.survives(|voter| network.regions[voter] == region.name))
    }

    /// The two ends in each finding about a link. Any further voter is unreachable for all, although
    /// one replica may know more about its links.
    fn named_links(&self, health: &GroupHealth) -> BTreeSet<Vec<usize>> {
        let mut links = BTreeSet::new();
        for finding in health.findings.iter().filter(|it| it.kind == BROKEN_LINK) {
            let ends: Vec<usize> =
                self.network.voters().filter(|it| finding.text.contains(&name(*it))).collect();
            if ends.iter().all(|end| self.network.is_reached(*end)) {
                links.insert(ends);
            }
        }
        links
    }

    fn check_successors(&self) -> Verdict {
        let network = &self.network;
        let Some(leader) = network.leader else { return Ok(()) };
        let table = links::table(&network.members_at(leader));

        for successor in network.voters().filter(|it| network.passes_small_messages(leader, *it)) {
            let lost = network.voters().filter(|it| {
                (network.works(leader, *it) && !network.works(successor, *it))
                    || (network.passes_small_messages(leader, *it)
                        && !network.passes_small_messages(successor, *it))
            });
            let is_right = table.members_lost_by(id(successor), id(leader)) == lost.count();
            self.require(is_right, Violation::WrongSuccessor)?;
        }
        Ok(())
    }

    /// Lets one leader after the other hand over, until leadership settles.
    fn check_handovers(&self) -> Verdict {
        let network = &self.network;
        let Some(mut leader) = network.leader else { return Ok(()) };
        let voters: BTreeSet<_> = network.voters().map(id).collect();
        let followers = |leader: usize| {
            network.voters().filter(move |it| network.passes_small_messages(leader, *it))
        };

        let mut earlier_leaders = BTreeSet::new();
        loop {
            self.require(earlier_leaders.insert(leader), Violation::LeadershipFlaps)?;
            let table = links::table(&network.members_at(leader));
            let successor = followers(leader)
                .find(|it| table.is_better_connected(id(*it), id(leader), &voters));
            let Some(successor) = successor else { break };
            leader = successor;
        }

        let is_better = |voter: usize| {
            followers(voter).count() > followers(leader).count()
                && network.is_majority(|it| network.works(voter, it))
        };
        self.require(!followers(leader).any(is_better), Violation::VoterLeftCutOff)
    }

    /// Lets the leader open and end incidents.
    fn pass(&mut self, steps: usize) -> Verdict {
        let Some(leader) = self.network.leader else { return Ok(()) };
        let members = self.network.members_at(leader);
        let broken = self.cuts(|one, other| self.network.is_broken(one, other));

        for _ in 0..steps {
            self.now += STEP;
            let Some(changes) =
                self.incidents.changes(&members, &self.state, Delays::new(GRACE), self.now)
            else {
                continue;
            };
            let before = self.open_cuts();
            let who = Some(caller::Who::Internal(Internal::LicenseServer.into()));
            let command = Command {
                caller: Some(Caller { who }),
                kind: Some(changes.into()),
                ..Command::default()
            };
            self.state.apply(&command, self.state.index() + 1, LogTime::from_micros(1));

            let after = self.open_cuts();
            self.require((&after - &before).is_subset(&broken), Violation::FalseIncident)?;
            self.require((&before - &after).is_disjoint(&broken), Violation::IncidentEndedEarly)?;
        }
        Ok(())
    }

    /// A replica that the leader does not reach has the incident "replica unreachable". If a follower
    /// reaches it, its links have one too, which outlasts this leader.
    fn check_incidents_are_open(&self) -> Verdict {
        let network = &self.network;
        // Only the sender can tell the leader of lost large messages, and of blocked connections.
        let is_visible = |from, to| {
            let is_partial =
                network.loses_large_messages(from, to) || network.blocks_new_connections(from, to);
            !network.arrives(from, to) || (is_partial && network.follows(from))
        };

        let expected = self.cuts(|one, other| {
            let is_near = network.follows(one) || network.follows(other);
            let are_reached = network.is_reached(one) && network.is_reached(other);
            is_near && are_reached && (is_visible(one, other) || is_visible(other, one))
        });
        self.require(expected.is_subset(&self.open_cuts()), Violation::NoIncident)
    }

    /// The names that the incidents about these links should have.
    fn cuts(&self, includes: impl Fn(usize, usize) -> bool) -> BTreeSet<String> {
        let voters: Vec<usize> = self.network.voters().collect();
        let cut = |(one, other): (usize, usize)| match (
            self.network.regions[one],
            self.network.regions[other],
        ) {
            (first, second) if first == second => {
                format!("replicas {} and {}", name(one), name(other))
            }
            (first, second) => format!("regions {} and {}", first.min(second), first.max(second)),
        };
        pairs(&voters).filter(|(one, other)| includes(*one, *other)).map(cut).collect()
    }

    fn open_cuts(&self) -> BTreeSet<String> {
        let problems = self.state.incidents().open().filter_map(|it| RecordedProblem::of(it));
        problems.map(|problem| problem.object.to_owned()).collect()
    }
}
