//! Decides which problems of the members are incidents. The leader does that for all of them,
//! because a sick replica may be unable to write to the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_log::{IncidentKind, LastingProblem, RecordProblems, Severity};
use muster_state::State;
use muster_state::incidents::IncidentExt as _;
use tokio::time::Instant;

use super::kinds::Alarm;
use super::{Delays, MemberHealth, Problem, ProblemKind};

/// The timers of one leader, by the subjects of incidents.
#[derive(Default)]
pub struct ProblemIncidents {
    wanted_since: BTreeMap<(String, Severity), Instant>,
    absent_since: BTreeMap<String, Instant>,
}

/// An incident that opens if its problem lasts for the delay.
struct Wanted {
    incident: LastingProblem,
    delay: Duration,
}

impl ProblemIncidents {
    /// What makes the open incidents equal to the lasting problems; `None` if they are equal.
    pub fn changes(
        &mut self,
        members: &[MemberHealth],
        state: &State,
        delays: Delays,
        now: Instant,
    ) -> Option<RecordProblems> {
        let mut wanted = BTreeMap::new();
        let mut present = BTreeSet::new();
        for member in members.iter().filter(|member| member.has_reported) {
            for problem in &member.problems {
                present.insert(problem.subject(Some(&member.name)));
                if let Some(new) = incident_for(problem, member, members, delays) {
                    present.insert(new.incident.subject.clone());
                    wanted.entry(new.incident.subject.clone()).or_insert(new);
                }
            }
        }

        let mut changes =
            RecordProblems { lasting: self.due(wanted, state, now), ..Default::default() };
        let absent_before = std::mem::take(&mut self.absent_since);
        for incident in state.incidents().open_of(IncidentKind::ReplicaProblem) {
            let subject = &incident.subject;
            let mut concerned =
                members.iter().filter(|member| Problem::concerns(subject, &member.name));
            if concerned.clone().next().is_none() {
                changes.removed.push(subject.clone());
                continue;
            }
            // A replica that says nothing has not recovered.
            if present.contains(subject) || !concerned.any(|member| member.has_reported) {
                continue;
            }

            let since = absent_before.get(subject).copied().unwrap_or(now);
            self.absent_since.insert(subject.clone(), since);
            if now - since >= delays.recovery() {
                changes.ended.push(subject.clone());
            }
        }
        (changes != RecordProblems::default()).then_some(changes)
    }

    /// The incidents that have been wanted for long enough, and are not open with their severity.
    fn due(
        &mut self,
        wanted: BTreeMap<String, Wanted>,
        state: &State,
        now: Instant,
    ) -> Vec<LastingProblem> {
        let wanted_before = std::mem::take(&mut self.wanted_since);
        let mut due = Vec::new();
        for (subject, Wanted { incident, delay }) in wanted {
            let open = state.incidents().find_open(IncidentKind::ReplicaProblem, &subject);
            if open.is_some_and(|open| open.severity() == incident.severity()) {
                continue;
            }

            let key = (subject, incident.severity());
            let since = wanted_before.get(&key).copied().unwrap_or(now);
            self.wanted_since.insert(key, since);
            if now - since >= delay {
                due.push(incident);
            }
        }
        due
    }
}

fn incident_for(
    problem: &Problem,
    member: &MemberHealth,
    members: &[MemberHealth],
    delays: Delays,
) -> Option<Wanted> {
    if is_consequence(problem.kind, member) {
        return None;
    }
    let mut voters = members.iter().filter(|member| member.is_voter && member.has_reported);
    let have_all = voters
        .all(|voter| voter.problems.iter().any(|own| own.subject(None) == problem.subject(None)));

    let delays = if problem.kind == ProblemKind::ConnectorFailing {
        delays.for_connectors()
    } else {
        delays
    };
    let own = Some(member.name.as_str());
    let (replica, severity, delay) = match problem.kind.rule().alarm {
        Alarm::Notice | Alarm::Status => return None,
        Alarm::WarningUnlessAll if have_all => return None,
        Alarm::Outage if have_all => (None, Severity::Critical, delays.incident()),
        Alarm::Warning | Alarm::WarningUnlessAll | Alarm::Outage => {
            (own, Severity::Warning, delays.incident())
        }
        Alarm::LateWarning => (own, Severity::Warning, 2 * delays.incident()),
        Alarm::Critical => (own, Severity::Critical, Duration::ZERO),
        Alarm::GroupCritical => (None, Severity::Critical, delays.leadership()),
        Alarm::GroupWarning => (None, Severity::Warning, delays.leadership()),
    };

    let mut incident = LastingProblem {
        subject: problem.subject(replica),
        replica: replica.unwrap_or_default().to_owned(),
        label: problem.kind.label().to_owned(),
        text: problem.text.clone(),
        severity: severity.into(),
        connector: String::new(),
    };
    if problem.kind == ProblemKind::ConnectorFailing && replica.is_none() {
        incident.connector.clone_from(&problem.object);
    }
    Some(Wanted { incident, delay })
}

/// Whether a wrong data key explains the problem. That incident has the right remedy.
fn is_consequence(kind: ProblemKind, member: &MemberHealth) -> bool {
    let needs_key = matches!(
        kind,
        ProblemKind::ConnectorFailing
            | ProblemKind::ReceiverUnreachable
            | ProblemKind::SecretsUndecryptable
            | ProblemKind::SettingsDiffer
    );
    needs_key && member.has_kind(ProblemKind::LicenseUndecryptable)
}

#[cfg(test)]
mod tests {
    use muster_log::{Caller, Command, Internal, caller, command};
    use muster_state::{LogTime, level};

    use super::ProblemKind::{DiskFull, DiskLow, ReceiverUnreachable};
    use super::*;

    struct Leader {
        incidents: ProblemIncidents,
        state: State,
        now: Instant,
    }

    impl Leader {
        fn new() -> Leader {
            let mut state = State::default();
            state.raise_level(level::NEWEST);
            Leader { incidents: ProblemIncidents::default(), state, now: Instant::now() }
        }

        /// Returns the open incidents after this time.
        fn observe(&mut self, seconds: u64, members: &[MemberHealth]) -> String {
            let delays = Delays::new(Duration::from_mins(1));
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                if let Some(changes) =
                    self.incidents.changes(members, &self.state, delays, self.now)
                {
                    let who = Some(caller::Who::Internal(Internal::LicenseServer.into()));
                    let kind = Some(command::Kind::RecordProblems(changes));
                    let command =
                        Command { caller: Some(Caller { who }), kind, ..Command::default() };
                    self.state.apply(&command, self.state.index() + 1, LogTime(1));
                }
            }
            let open = self.state.incidents().open();
            let open =
                open.map(|open| format!("{} {:?} {}", open.id, open.severity(), open.subject));
            open.collect::<Vec<_>>().join(", ")
        }
    }

    fn group(first: &[ProblemKind], others: &[ProblemKind]) -> [MemberHealth; 3] {
        [("a", first), ("b", others), ("c", others)]
            .map(|(name, kinds)| MemberHealth::voter(name, kinds))
    }

    #[test]
    fn a_lasting_problem_is_one_incident_until_its_replica_reports_the_end() {
        const OPEN: &str = "1 Warning a: disk_space";
        let mut leader = Leader::new();
        assert_eq!(leader.observe(120, &group(&[DiskLow], &[])), "");
        assert_eq!(leader.observe(1, &group(&[DiskLow], &[])), OPEN);
        assert_eq!(leader.observe(20, &group(&[], &[])), OPEN);
        assert_eq!(leader.observe(300, &group(&[DiskFull], &[])), OPEN);

        let mut silent = group(&[], &[]);
        silent[0].has_reported = false;
        leader.incidents = ProblemIncidents::default();
        assert_eq!(leader.observe(300, &silent), OPEN);
        assert_eq!(leader.observe(31, &group(&[], &[])), "");
    }

    #[test]
    fn the_incident_of_a_removed_replica_ends() {
        let mut leader = Leader::new();
        let members = group(&[ProblemKind::StateDiffers], &[]);
        assert_eq!(leader.observe(1, &members), "1 Critical a: state_differs");
        assert_eq!(leader.observe(1, &members[1..]), "");
    }

    #[test]
    fn a_common_problem_is_one_incident_or_that_of_its_destination() {
        let full = group(&[DiskLow], &[DiskFull]);
        assert_eq!(Leader::new().observe(200, &full), "1 Critical all replicas: disk_space");
        let down = group(&[ReceiverUnreachable], &[ReceiverUnreachable]);
        assert_eq!(Leader::new().observe(200, &down), "");
    }
}
