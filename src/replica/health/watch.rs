//! The periodic step that finds the problems which take time or peers to notice, and that acts on
//! the whole list.

use std::sync::atomic::Ordering;
use std::time::Duration;

use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_cluster::group::{GroupStatus, RaftRole};
use muster_cluster::impairment::Impairment;
use tokio::time::Instant;

use super::certificates::ExpiringCertificate;
use super::clocks::{self, ClockReading, ClockReport, ClockWatch};
use super::leadership::RecentProblems;
use super::log_progress::LogProgress;
use super::member::Observations;
use super::reachability::Alternative;
use super::settings::SettingsComparison;
use super::states::DigestComparison;
use super::{Check, Delays, Episodes, MemberHealth, ProblemKind, SharedSettings, links, readiness};
use crate::Replica;

const SECRETS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct HealthWatch {
    recent: RecentProblems,
    settings: SettingsComparison,
    digest_comparison: Option<DigestComparison>,
    secrets_counted: Option<Instant>,
    log: LogProgress,
    /// Since when most voters have served more than this replica.
    outdone_since: Option<Instant>,
    clock: ClockWatch,
    /// The times without contact to the leader, or with a lasting broken link.
    link: Episodes,
    broken_link_since: Option<Instant>,
}

impl HealthWatch {
    /// Returns the health of all members, including this replica.
    pub fn step(
        &mut self,
        replica: &Replica,
        settings: SharedSettings,
        delays: Delays,
    ) -> Vec<MemberHealth> {
        let now = Instant::now();
        let status = replica.group.status();
        replica.report(Check::Log, self.log.problem(&status, now));
        if self.secrets_counted.is_none_or(|at| now - at >= SECRETS_INTERVAL) {
            self.secrets_counted = Some(now);
            replica.report(Check::Secrets, replica.secret_problems());
        }

        note_responses(replica, &status, delays, now);

        let mut members = replica.peers();
        let own = MemberHealth {
            settings,
            digest: replica.state_digest(),
            api_port: replica.identity.api_port,
            observations: Some(self.observations(replica, &members, delays, now)),
            ..replica.own_health(&status)
        };
        members.push(own.clone());
        judge_links(replica, &status, &members);
        replica.report(Check::PublicAddress, replica.public_address().problems(&members));

        replica.report(Check::Settings, self.settings.problems(&own, &members, delays, now));
        replica.report(Check::Clock, clocks::problem(&own, replica.clock_ahead(), &members));
        let is_outlier = clocks::is_outlier(&own, &members);
        replica.flags.health.is_clock_outlier.store(is_outlier, Ordering::Relaxed);
        self.judge_state(replica, &own, &members);
        self.judge_readiness(replica, &own, &members, delays, now);
        // The result must not depend on whether anybody probes this replica.
        let _reported_by_the_probe = replica.rollout_obstacle();

        let problems = self.recent.weigh(&own.problems, status.role, delays, now);
        let has_broken_link = links::table(&members).has_broken_link(status.me);
        let link = self.weigh_link(&own, has_broken_link, status.role, delays, now);
        replica.group.set_impairment([problems, link].into_iter().sum());
        replica.publish_health(own);
        members
    }

    fn observations(
        &mut self,
        replica: &Replica,
        peers: &[MemberHealth],
        delays: Delays,
        now: Instant,
    ) -> Observations {
        let mut clock = ClockReport::default();
        if replica.group.time().is_some() {
            let reading = ClockReading {
                wall_us: SystemClock.now().0,
                monotonic: now,
                ahead_of_group_ms: replica.clock_ahead(),
            };
            clock = self.clock.report(reading, peers);
        }

        let expiries = replica.certificate_expiries();
        Observations {
            clock,
            expiring: expiries.iter().filter_map(ExpiringCertificate::of).collect(),
            reaches_public_address: replica.public_address().is_reached
                || replica.has_public_clients(delays),
            alerted_receivers: replica.flags.health.alerted_receivers.lock().clone(),
            bundle: replica.flags.health.bundle.lock().clone(),
            holds_rollout: replica.rollout_obstacle().is_some(),
        }
    }

    /// A replica that fails only some requests becomes unready if its clients get a better one.
    fn judge_readiness(
        &mut self,
        replica: &Replica,
        own: &MemberHealth,
        members: &[MemberHealth],
        delays: Delays,
        now: Instant,
    ) {
        let has_better_peers = readiness::most_do_better(own, members);
        let is_better = |name: &str| {
            members.iter().any(|other| other.name == name && readiness::does_better(other, own))
        };
        let alternative = replica.reachability().map(|found| found.alternative(is_better));

        if has_better_peers {
            self.outdone_since.get_or_insert(now);
        } else {
            self.outdone_since = None;
        }
        let has_lasted = self.outdone_since.is_some_and(|since| now - since >= delays.readiness());
        let is_outdone = has_lasted && alternative != Some(Alternative::None);

        let results = &replica.flags.health;
        results.has_better_peers.store(has_better_peers, Ordering::Relaxed);
        results.is_outdone.store(is_outdone, Ordering::Relaxed);
    }

    /// Keeps leadership away from a follower whose link has failed recently, even in a preferred region.
    fn weigh_link(
        &mut self,
        own: &MemberHealth,
        has_broken_link: bool,
        role: RaftRole,
        delays: Delays,
        now: Instant,
    ) -> Impairment {
        if has_broken_link {
            self.broken_link_since.get_or_insert(now);
        } else {
            self.broken_link_since = None;
        }
        let has_lasted =
            self.broken_link_since.is_some_and(|since| now - since >= delays.leadership());

        let is_cut_off = own.has_kind(ProblemKind::Unheard) || own.has_kind(ProblemKind::NoLeader);
        if has_lasted || (is_cut_off && !own.has_kind(ProblemKind::Starting)) {
            self.link.note_present(now);
        } else {
            self.link.note_absent(now, delays);
        }

        if role == RaftRole::Leader || self.link.has_settled(now, delays) {
            Impairment::NONE
        } else {
            Impairment::MINOR
        }
    }

    fn judge_state(&mut self, replica: &Replica, own: &MemberHealth, members: &[MemberHealth]) {
        let was_suspended = replica.group.is_suspended();
        if members.len() == 1 {
            self.digest_comparison = Some(DigestComparison::Equal);
        } else if let Some(digest_comparison) =
            own.digest.as_ref().and_then(|own| DigestComparison::of(own, members))
        {
            // The loss of a voter does not make an overruled state right.
            if !(was_suspended && digest_comparison == DigestComparison::NoMajority) {
                self.digest_comparison = Some(digest_comparison);
            }
        }

        let problem = match self.digest_comparison {
            Some(digest_comparison) => digest_comparison.problem(),
            // After a restart, the incident stands until the next comparison.
            None => DigestComparison::DiffersFromMajority
                .problem()
                .filter(|problem| replica.has_incident(problem)),
        };
        let differs = problem.as_ref().is_some_and(|found| found.kind == ProblemKind::StateDiffers);
        if differs && !was_suspended {
            tracing::error!(
                "rejecting requests until this replica's state matches that of the majority"
            );
        }
        replica.group.set_suspended(differs);
        replica.report(Check::State, problem);
    }
}

fn judge_links(replica: &Replica, status: &GroupStatus, members: &[MemberHealth]) {
    replica.group.set_links(links::table(members));
    if status.role == RaftRole::Leader {
        replica.report(Check::Links, links::problems(members, status.me));
    } else {
        replica.forget(Check::Links);
    }
}

fn note_responses(replica: &Replica, status: &GroupStatus, delays: Delays, now: Instant) {
    // Without a leader, this replica may be the one that is cut off.
    let Some(leader) = status.leader else { return };

    let peers = status.members.iter().filter(|it| it.member.id != status.me);
    let responses =
        peers.map(|it| (it.member.id, it.round_trip.is_some() || it.member.id == leader));
    replica.flags.health.absences.lock().note_responses(&responses.collect(), delays, now);
}
