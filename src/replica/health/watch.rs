//! The periodic step that finds the problems which take time or peers to notice, and that acts on
//! the whole list.

use std::sync::atomic::Ordering;
use std::time::Duration;

use muster_cluster::group::GroupStatus;
use muster_state::level::Feature;
use tokio::time::Instant;

use super::leadership::RecentProblems;
use super::settings::SettingsComparison;
use super::states::Verdict;
use super::{Check, Delays, MemberHealth, Problem, ProblemKind, SharedSettings, readiness};
use crate::Replica;

/// Election timeouts for which entries may wait while none is applied.
const STUCK_TIMEOUTS: u32 = 5;
const SECRETS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct HealthWatch {
    recent: RecentProblems,
    settings: SettingsComparison,
    verdict: Option<Verdict>,
    secrets_counted: Option<Instant>,
    applied: u64,
    /// Since when entries after `applied` have waited.
    waiting_since: Option<Instant>,
    /// Since when most voters have served more than this replica.
    outdone_since: Option<Instant>,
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
        replica.report(Check::Log, self.stuck_log(&status, now));
        if self.secrets_counted.is_none_or(|at| now - at >= SECRETS_INTERVAL) {
            self.secrets_counted = Some(now);
            replica.report(Check::Secrets, replica.secret_problems());
        }

        let mut members = replica.peers();
        let own = MemberHealth {
            name: replica.name().to_owned(),
            is_voter: status.members.iter().any(|own| own.member.id == status.me && own.is_voter),
            responds: true,
            has_reported: true,
            problems: replica.known_problems(&members),
            settings,
            digest: replica.state_digest(),
            api_port: replica.identity.api_port,
        };
        members.push(own.clone());
        replica.report(Check::Settings, self.settings.problems(&own, &members, delays, now));
        self.judge_state(replica, &own, &members);

        if readiness::most_do_better(&own, &members) {
            self.outdone_since.get_or_insert(now);
        } else {
            self.outdone_since = None;
        }
        let is_outdone = self.outdone_since.is_some_and(|since| now - since >= delays.readiness());
        replica.flags.health.is_outdone.store(is_outdone, Ordering::Relaxed);

        replica.group.set_impairment(self.recent.weigh(&own.problems, status.role, delays, now));
        // An older release would take a bulletin for a sign that Raft works.
        if replica.group.with_local(|state| state.has(Feature::ReplicaProblems)) {
            replica.group.publish_bulletin(own.bulletin());
        }
        members
    }

    fn stuck_log(&mut self, status: &GroupStatus, now: Instant) -> Option<Problem> {
        let has_progressed = std::mem::replace(&mut self.applied, status.applied) != status.applied;
        let is_waiting = status.missing_entries > 0 || status.last_index > status.applied;
        if has_progressed || !is_waiting || status.leader.is_none() {
            self.waiting_since = None;
            return None;
        }

        let waited = now - *self.waiting_since.get_or_insert(now);
        let text = "its log makes no progress: check that large packets pass between the replicas \
                    (MTU), and check its disk";
        (waited >= STUCK_TIMEOUTS * status.election_timeout)
            .then(|| Problem::new(ProblemKind::LogStuck, text))
    }

    fn judge_state(&mut self, replica: &Replica, own: &MemberHealth, members: &[MemberHealth]) {
        let was_suspended = replica.group.is_suspended();
        if members.len() == 1 {
            self.verdict = Some(Verdict::Equal);
        } else if let Some(verdict) = own.digest.as_ref().and_then(|own| Verdict::of(own, members))
        {
            // The loss of a voter does not make an overruled state right.
            if !(was_suspended && verdict == Verdict::NoMajority) {
                self.verdict = Some(verdict);
            }
        }

        let problem = match self.verdict {
            Some(verdict) => verdict.problem(),
            // After a restart, the incident stands until the next comparison.
            None => Verdict::DiffersFromMajority
                .problem()
                .filter(|problem| replica.has_incident(problem)),
        };
        let differs = problem.as_ref().is_some_and(|found| found.kind == ProblemKind::StateDiffers);
        if differs && !was_suspended {
            tracing::error!("serving no requests until the state equals that of the majority");
        }
        replica.group.set_suspended(differs);
        replica.report(Check::State, problem);
    }
}
