//! Helm, the `StatefulSet` controllers and the replicas, in steps of simulated time.

use muster_cli::{UpdateCheck, Verdict};
use muster_log::RestartLease;
use muster_proto::v1::{GroupHealth, GroupStatus};
use muster_replica::health::restarts::turns::{Rollout, Turns};
use muster_state::LogTime;
use muster_views::group_health::Redundancy;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::pod::{LEADER, Pod, Stop};
use super::scenario::{Breakage, Controller, Revision, Scenario};

/// All pods have run since second 0.
const START: u64 = 100_000;
const END: u64 = START + 4 * 3600;
const STEP: u64 = 2;
const CHECK_INTERVAL: u64 = 10;
// The defaults of the chart.
pub(super) const SHUTDOWN_WAIT: u64 = 120;
const CHECK_TIMEOUT: u64 = 240;
/// After a refusal, a person or a tool tries again.
const RETRY_DELAY: u64 = 60;
/// For this long, the lease outlasts a pod that returns without the revision of its rollout.
const LEASE_AFTER_RETURN: u64 = 90;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    TurnCostsQuorum,
    AvoidableOutage,
    SeveralReleasesBroken,
    CorrectionRefused,
    IdleUpgradeTimedOut,
    LeaseOutlastsRollout,
    NeverFinished,
    PodsStoppedTogether,
    RolloutOutrunsLinks,
}

struct Release {
    name: &'static str,
    /// Of its `StatefulSet`.
    template: Revision,
    /// The last one that Helm has applied.
    synced: Option<Revision>,
    sync: Sync,
}

enum Sync {
    Idle { until: u64 },
    Checking(Check),
    RunningHooks { revision: Revision, until: u64 },
}

struct Check {
    rule: UpdateCheck,
    revision: Revision,
    deadline: u64,
    next_look: u64,
    /// At every look, the release was broken, and the quorum would have survived its next pod.
    is_harmless_correction: bool,
}

pub(super) struct World {
    scenario: Scenario,
    rng: StdRng,
    now: u64,
    pods: Vec<Pod>,
    releases: Vec<Release>,
    lease: Option<RestartLease>,
    /// The only pod of a release was evicted long before its update, which the guide lists among
    /// the cases that the lease does not cover.
    has_uncovered_rollout: bool,
}

impl World {
    pub(super) fn new(scenario: Scenario) -> World {
        let mut rng = StdRng::seed_from_u64(!scenario.seed);
        let mut pods = Vec::new();
        let mut releases = Vec::new();
        for (release, (size, name)) in scenario.layout.iter().zip(["eu", "us", "ap"]).enumerate() {
            let sync = Sync::Idle { until: START + rng.random_range(0..20) };
            releases.push(Release { name, template: Revision::Old, synced: None, sync });
            pods.extend((0..*size).map(|ordinal| Pod {
                name: format!("{name}-{ordinal}"),
                release,
                ordinal,
                revision: Revision::Old,
                breakage: None,
                starts_at: 0,
                votes_at: 0,
                stop: None,
            }));
        }
        World {
            scenario,
            rng,
            now: START,
            pods,
            releases,
            lease: None,
            has_uncovered_rollout: false,
        }
    }

    pub(super) fn run(mut self) -> Result<(), Violation> {
        while !self.is_finished() && !self.needs_manual_repair() {
            if self.now > END {
                return Err(Violation::NeverFinished);
            }
            self.now += STEP;

            self.evict();
            for release in self.shuffled(self.releases.len()) {
                self.sync(release)?;
                self.roll_out(release)?;
            }
            for pod in self.shuffled(self.pods.len()) {
                self.continue_stop(pod)?;
                // No order could have prevented this outage, and the rules promise nothing after it.
                if self.voting() < self.quorum() {
                    return Ok(());
                }
            }

            self.note_unused_spare();
            let broken = (0..self.releases.len()).filter(|release| self.is_broken(*release));
            if broken.count() > 1 {
                if self.has_uncovered_rollout {
                    return Ok(());
                }
                return Err(Violation::SeveralReleasesBroken);
            }
        }
        Ok(())
    }

    fn shuffled(&mut self, count: usize) -> Vec<usize> {
        let mut indexes: Vec<usize> = (0..count).collect();
        indexes.shuffle(&mut self.rng);
        indexes
    }

    /// What the values file says now.
    fn wanted(&self) -> Revision {
        let Scenario { update, corrected_at, correction, .. } = self.scenario;
        let is_corrected = update == Revision::Wrong && self.now >= START + corrected_at;
        if is_corrected { correction } else { update }
    }

    fn is_finished(&self) -> bool {
        let wanted = self.wanted();
        wanted != Revision::Wrong
            && self.scenario.evictions.iter().all(|(at, _)| START + at < self.now)
            && self.releases.iter().all(|release| release.synced == Some(wanted))
            && self
                .pods
                .iter()
                .all(|pod| pod.revision == wanted && pod.is_ready(self.now) && pod.stop.is_none())
    }

    /// Of three pods in one release, a lower one is lost, and the correction would first stop the highest.
    fn needs_manual_repair(&self) -> bool {
        let is_lost = |pod: &Pod| pod.breakage == Some(Breakage::NeverStarts) && pod.ordinal < 2;
        self.scenario.layout == [3]
            && self.wanted() != Revision::Wrong
            && self.pods.iter().any(is_lost)
    }

    fn pods_of(&self, release: usize) -> impl DoubleEndedIterator<Item = (usize, &Pod)> {
        self.pods.iter().enumerate().filter(move |(_, pod)| pod.release == release)
    }

    fn is_broken(&self, release: usize) -> bool {
        self.pods_of(release).any(|(_, pod)| pod.breakage.is_some())
    }

    fn quorum(&self) -> usize {
        self.pods.len() / 2 + 1
    }

    fn voting(&self) -> usize {
        self.pods.iter().filter(|pod| pod.votes(self.now)).count()
    }

    /// The number of voters that remain if this pod and those with a turn stop.
    fn remaining_without(&self, stopping: usize) -> usize {
        let others = self.pods.iter().enumerate().filter(|(index, _)| *index != stopping);
        others.filter(|(_, pod)| pod.votes(self.now) && !pod.has_turn()).count()
    }

    fn status(&self) -> GroupStatus {
        let leader = Some(LEADER.to_owned());
        GroupStatus {
            replicas: self.pods.iter().map(|pod| pod.report(self.now)).collect(),
            health: Some(GroupHealth { leader: leader.clone(), ..GroupHealth::default() }),
            confirmed_leader: leader,
            ..GroupStatus::default()
        }
    }

    fn turns<'a>(&'a self, group: &'a GroupStatus) -> Turns<'a> {
        Redundancy::of(group).into_turns(self.lease.as_ref(), LogTime::from_seconds(self.now))
    }

    fn grant(&mut self, lease: RestartLease) {
        let granted_us = LogTime::from_seconds(self.now).as_micros();
        self.lease = Some(RestartLease { granted_us, ..lease });
    }

    /// The disruption budget allows one unavailable pod in each release.
    fn evict(&mut self) {
        for (at, release) in self.scenario.evictions.clone() {
            let is_due = (self.now - STEP..self.now).contains(&(START + at));
            let is_whole =
                self.pods_of(release).all(|(_, pod)| pod.is_ready(self.now) && pod.stop.is_none());
            if is_due && is_whole {
                let ordinal = self.rng.random_range(0..self.scenario.layout[release]);
                let (index, _) = self.pods_of(release).nth(ordinal).unwrap();
                self.delete(index);
            }
        }
    }

    fn delete(&mut self, index: usize) {
        if !self.pods[index].runs(self.now) {
            return self.replace(index);
        }
        let waiting = Stop::Waiting { deadline: self.now + SHUTDOWN_WAIT, was_passed_over: false };
        self.pods[index].stop.get_or_insert(waiting);
    }

    /// The pod exits, and Kubernetes creates it again from the current template.
    fn replace(&mut self, index: usize) {
        let scenario = &self.scenario;
        let pod = &mut self.pods[index];
        pod.revision = self.releases[pod.release].template;
        let broken_ordinal = scenario.broken_ordinal.min(scenario.layout[pod.release] - 1);
        let breaks = pod.revision == Revision::Wrong && pod.ordinal == broken_ordinal;
        pod.breakage = breaks.then_some(scenario.breakage);
        pod.starts_at = self.now + scenario.scheduling_time;
        pod.votes_at = pod.starts_at + scenario.start_time;
        pod.stop = None;

        if scenario.layout[pod.release] == 1
            && let Sync::RunningHooks { until, .. } = self.releases[pod.release].sync
        {
            self.has_uncovered_rollout |= until + STEP >= pod.votes_at + LEASE_AFTER_RETURN;
        }
    }

    fn roll_out(&mut self, release: usize) -> Result<(), Violation> {
        let deleted = self.pods_to_update(release);
        let ready = deleted.iter().filter(|index| self.pods[**index].is_ready(self.now));
        if ready.count() > 1 {
            return Err(Violation::PodsStoppedTogether);
        }
        for index in deleted {
            self.delete(index);
        }
        Ok(())
    }

    fn pods_to_update(&self, release: usize) -> Vec<usize> {
        let is_outdated = |pod: &Pod| pod.revision != self.releases[release].template;
        let is_available = |pod: &Pod| pod.is_ready(self.now) && pod.stop.is_none();
        let mut pods: Vec<(usize, &Pod)> = self.pods_of(release).rev().collect();

        if self.scenario.controller == Controller::UnavailableFirst
            && pods.iter().any(|(_, pod)| !is_available(pod))
        {
            pods.retain(|(_, pod)| !is_available(pod));
        } else {
            pods.retain(|(_, pod)| is_outdated(pod) || !is_available(pod));
            pods.truncate(1);
        }
        pods.into_iter().filter(|(_, pod)| is_outdated(pod)).map(|(index, _)| index).collect()
    }

    fn continue_stop(&mut self, index: usize) -> Result<(), Violation> {
        match self.pods[index].stop {
            Some(Stop::HasTurn { until }) if self.now >= until => self.replace(index),
            Some(Stop::Waiting { deadline, was_passed_over }) if self.now >= deadline => {
                self.replace(index);
                if was_passed_over && self.voting() < self.quorum() {
                    return Err(Violation::AvoidableOutage);
                }
            }
            Some(Stop::Waiting { deadline, .. }) => self.ask_for_turn(index, deadline)?,
            Some(Stop::HasTurn { .. }) | None => {}
        }
        Ok(())
    }

    fn ask_for_turn(&mut self, index: usize, deadline: u64) -> Result<(), Violation> {
        let group = self.status();
        let Ok(lease) = self.turns(&group).lease_for_stop(&self.pods[index].name) else {
            return Ok(());
        };
        let spare = self
            .remaining_without(index)
            .checked_sub(self.quorum())
            .ok_or(Violation::TurnCostsQuorum)?;

        let now = self.now;
        let is_ahead =
            |pod: &Pod| pod.votes(now) && pod.deadline().is_some_and(|other| other < deadline);
        if self.pods[index].votes(now)
            && self.pods.iter().filter(|pod| is_ahead(pod)).count() > spare
        {
            self.pods.iter_mut().filter(|pod| is_ahead(pod)).for_each(Pod::pass_over);
        }

        self.grant(lease);
        self.pods[index].stop =
            Some(Stop::HasTurn { until: now + self.rng.random_range(1..=2 * STEP) });
        Ok(())
    }

    /// All pods need equally long to return. So no order is better than one that lets the longest waiting
    /// voter stop whenever the group can do without it.
    fn note_unused_spare(&mut self) {
        let has_just_stopped =
            |pod: &Pod| pod.starts_at == self.now + self.scenario.scheduling_time;
        let is_changing = self.pods.iter().any(|pod| pod.has_turn() || has_just_stopped(pod));
        if self.voting() > self.quorum() && !is_changing {
            self.pods.iter_mut().for_each(Pod::pass_over);
        }
    }

    fn sync(&mut self, release: usize) -> Result<(), Violation> {
        let idle = Sync::Idle { until: self.now };
        let next = match std::mem::replace(&mut self.releases[release].sync, idle) {
            Sync::Idle { until }
                if self.now >= until && self.releases[release].synced != Some(self.wanted()) =>
            {
                Sync::Checking(Check {
                    rule: UpdateCheck::new(
                        self.releases[release].name,
                        Some(format!("{:?}", self.wanted())),
                    ),
                    revision: self.wanted(),
                    deadline: self.now + CHECK_TIMEOUT,
                    next_look: self.now,
                    is_harmless_correction: self.wanted() != Revision::Wrong,
                })
            }
            Sync::Checking(check) if self.now >= check.next_look => self.look(release, check)?,
            Sync::RunningHooks { revision, until } if self.now >= until => {
                self.releases[release].template = revision;
                self.releases[release].synced = Some(revision);
                Sync::Idle { until: self.now }
            }
            unchanged @ (Sync::Idle { .. } | Sync::Checking(_) | Sync::RunningHooks { .. }) => {
                unchanged
            }
        };
        self.releases[release].sync = next;
        Ok(())
    }

    fn look(&mut self, release: usize, mut check: Check) -> Result<Sync, Violation> {
        check.next_look = self.now + CHECK_INTERVAL;
        let passed = Sync::RunningHooks {
            revision: check.revision,
            until: self.now + self.scenario.hook_time,
        };

        // Without a ready pod, the real check cannot reach the group, and passes. For an evicted pod, the guide
        // lists that among the cases that the lease does not cover.
        if !self.pods_of(release).any(|(_, pod)| pod.is_ready(self.now)) {
            return Ok(if self.is_broken(release) { passed } else { Sync::Checking(check) });
        }

        let (highest, _) = self.pods_of(release).next_back().unwrap();
        check.is_harmless_correction &=
            self.is_broken(release) && self.remaining_without(highest) >= self.quorum();

        let mut group = self.status();
        group.restart_lease_holder = self.turns(&group).holder().unwrap_or_default();
        if self.has_long_finished(&group.restart_lease_holder) {
            return Err(Violation::LeaseOutlastsRollout);
        }
        let is_time_over = self.now >= check.deadline;
        let may_start = match check.rule.judge(&group, is_time_over) {
            Verdict::Wait(_) => false,
            Verdict::RestartsNoPod(_) => true,
            Verdict::MayStart => self.take_lease(release, check.revision, &group),
            Verdict::MayStartWithoutLease => {
                self.take_lease(release, check.revision, &group);
                true
            }
        };

        if may_start {
            let wait = check.rule.time_until_available(&group).as_secs();
            let until = self.now + wait + self.scenario.hook_time;
            return Ok(Sync::RunningHooks { revision: check.revision, until });
        }
        if !is_time_over {
            return Ok(Sync::Checking(check));
        }
        if check.is_harmless_correction {
            return Err(Violation::CorrectionRefused);
        }
        if self.scenario.update == Revision::Old && self.scenario.evictions.is_empty() {
            return Err(Violation::IdleUpgradeTimedOut);
        }
        Ok(Sync::Idle { until: self.now + RETRY_DELAY })
    }

    /// Whether the release with this name has had nothing to do for longer than its lease may last.
    fn has_long_finished(&self, name: &str) -> bool {
        let Some(release) = self.releases.iter().position(|it| it.name == name) else {
            return false;
        };
        let Release { template, sync: Sync::Idle { until }, .. } = self.releases[release] else {
            return false;
        };

        let since = self.now - LEASE_AFTER_RETURN - STEP;
        let is_finished =
            |pod: &Pod| pod.revision == template && pod.is_ready(since) && pod.stop.is_none();
        self.scenario.evictions.is_empty()
            && until <= since
            && self.pods_of(release).all(|(_, pod)| is_finished(pod))
    }

    fn take_lease(&mut self, release: usize, revision: Revision, group: &GroupStatus) -> bool {
        let request = Rollout {
            holder: self.releases[release].name.to_owned(),
            replicas: self.pods_of(release).map(|(_, pod)| pod.name.clone()).collect(),
            pod_revision: format!("{revision:?}"),
        };
        let Ok(lease) = self.turns(group).lease_for_rollout(&request) else { return false };
        self.grant(lease);
        true
    }
}
