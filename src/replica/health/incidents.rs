//! Decides which problems of the members are incidents. The leader does that for all of them,
//! because a sick replica may be unable to write to the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_log::{IncidentKind, LastingProblem, RecordProblems, Severity};
use muster_state::State;
use tokio::time::Instant;

use super::rule::Alarm;
use super::{Concern, Delays, Episodes, HealthProblem, MemberHealth, ProblemKind, links};

/// The timers of one leader, by the subjects of incidents.
#[derive(Default)]
pub struct ProblemIncidents {
    /// When each incident that is not open was wanted.
    wanted: BTreeMap<(String, Severity), Episodes>,
    /// When each problem was present, for the end of its incident.
    present: BTreeMap<String, Episodes>,
}

/// An incident that opens if its problem is present for the delay, within one window.
struct WantedIncident {
    incident: LastingProblem,
    /// The subject that it would have if all replicas had the problem.
    common_subject: String,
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
                // A consequence ends a little later than its cause.
                let is_explained = problem.cause().is_some_and(|cause| {
                    member.has(&cause) || !self.has_settled(&cause.subject(None), delays, now)
                });
                if is_explained {
                    continue;
                }
                if let Some(new) = incident_for(problem, member, members, delays) {
                    present.insert(new.incident.subject.clone());
                    wanted.entry(new.incident.subject.clone()).or_insert(new);
                }
            }
        }

        let mut changes = RecordProblems::default();
        let mut remaining = Vec::new();
        for incident in state.incidents().open_of(IncidentKind::ReplicaProblem) {
            let subject = &incident.subject;
            let mut concerned =
                members.iter().filter(|member| HealthProblem::concerns(subject, &member.name));
            if concerned.clone().next().is_none() {
                changes.removed.push(subject.clone());
                continue;
            }

            // A replica that says nothing has not recovered. Nor is anything known after a start.
            let is_unknown = !concerned.any(|member| member.has_reported)
                || !self.present.contains_key(subject)
                || links::unproven_subjects(members).contains(subject);
            if is_unknown {
                present.insert(subject.clone());
            }
            remaining.push(subject);
        }

        observe(&mut self.present, &present, delays, now);
        changes.ended =
            remaining.into_iter().filter(|it| self.has_settled(it, delays, now)).cloned().collect();
        changes.lasting = self.due(wanted, state, delays, now);
        (changes != RecordProblems::default()).then_some(changes)
    }

    fn has_settled(&self, subject: &str, delays: Delays, now: Instant) -> bool {
        self.present.get(subject).is_none_or(|episodes| episodes.has_settled(now, delays))
    }

    /// The incidents that have been wanted for long enough, and are not open with their severity.
    fn due(
        &mut self,
        wanted: BTreeMap<String, WantedIncident>,
        state: &State,
        delays: Delays,
        now: Instant,
    ) -> Vec<LastingProblem> {
        let key_of =
            |wanted: &WantedIncident| (wanted.incident.subject.clone(), wanted.incident.severity());
        let keys = wanted.values().map(key_of).collect();
        observe(&mut self.wanted, &keys, delays, now);
        // Bad time that an incident has reported must not open the next one.
        self.wanted.retain(|(subject, severity), _| {
            let open = state.incidents().find_open(IncidentKind::ReplicaProblem, subject);
            open.is_none_or(|open| open.severity() != *severity)
        });

        let mut due = Vec::new();
        for wanted in wanted.into_values() {
            let Some(episodes) = self.wanted.get(&key_of(&wanted)) else { continue };
            // Replicas notice the start and the end of a common problem some seconds apart. Those
            // seconds must not add up to an incident about one of them.
            let may_be_common = wanted.incident.subject != wanted.common_subject
                && !self.has_settled(&wanted.common_subject, delays, now);
            let time = if may_be_common {
                episodes.unbroken_time()
            } else {
                episodes.bad_time(now, delays)
            };
            if time >= wanted.delay {
                due.push(wanted.incident);
            }
        }
        due
    }
}

/// Notes which problems are present now, and forgets those that have been absent for a whole window.
fn observe<K: Clone + Ord>(
    problems: &mut BTreeMap<K, Episodes>,
    present: &BTreeSet<K>,
    delays: Delays,
    now: Instant,
) {
    for key in present {
        problems.entry(key.clone()).or_default().note_present(now);
    }
    for (_, episodes) in problems.iter_mut().filter(|(key, _)| !present.contains(key)) {
        episodes.note_absent(now, delays);
    }
    problems.retain(|_, episodes| !episodes.is_empty());
}

fn incident_for(
    problem: &HealthProblem,
    member: &MemberHealth,
    members: &[MemberHealth],
    delays: Delays,
) -> Option<WantedIncident> {
    if is_consequence(problem.kind, member) {
        return None;
    }
    let common_subject = problem.subject(None);
    let voters = members.iter().filter(|member| member.is_voter && member.has_reported);
    let degrees: Option<Vec<&HealthProblem>> = voters
        .map(|voter| voter.problems.iter().find(|own| own.subject(None) == common_subject))
        .collect();
    let have_all = degrees.is_some();
    let is_outage = degrees.iter().flatten().all(|it| it.kind.rule().alarm != Alarm::Forecast);
    let is_common = degrees.is_some_and(|degrees| degrees.len() > 1);

    let delays = if problem.kind.wording().concern == Concern::Connector {
        delays.for_connectors()
    } else {
        delays
    };
    let own = Some(member.name.as_str());
    let (replica, severity, delay) = match problem.kind.rule().alarm {
        Alarm::Notice | Alarm::Status => return None,
        Alarm::WarningUnlessAll if have_all => return None,
        Alarm::Outage if have_all && is_outage => (None, Severity::Critical, delays.incident()),
        Alarm::Warning | Alarm::Forecast | Alarm::Outage if is_common => {
            (None, Severity::Warning, delays.incident())
        }
        Alarm::Warning | Alarm::Forecast | Alarm::WarningUnlessAll | Alarm::Outage => {
            (own, Severity::Warning, delays.incident())
        }
        Alarm::GroupOutage => (None, Severity::Critical, delays.incident()),
        Alarm::GroupRisk => (None, Severity::Warning, delays.incident()),
        Alarm::LateWarning => (own, Severity::Warning, 2 * delays.incident()),
        Alarm::Critical => (own, Severity::Critical, Duration::ZERO),
        Alarm::GroupCritical => (None, Severity::Critical, delays.leadership()),
        Alarm::GroupEvent => (None, Severity::Warning, Duration::ZERO),
        Alarm::GroupWarning => (None, Severity::Warning, delays.leadership()),
    };

    let is_about_group = matches!(
        problem.kind.rule().alarm,
        Alarm::GroupCritical
            | Alarm::GroupWarning
            | Alarm::GroupOutage
            | Alarm::GroupRisk
            | Alarm::GroupEvent
    );
    let place = if replica.is_none() && !is_about_group { "all replicas: " } else { "" };
    let mut incident = LastingProblem {
        subject: problem.subject(replica),
        replica: replica.unwrap_or_default().to_owned(),
        label: problem.kind.label().to_owned(),
        text: format!("{place}{}", problem.text),
        severity: severity.into(),
        connector: String::new(),
    };
    if problem.kind == ProblemKind::ConnectorFailing && replica.is_none() {
        incident.connector.clone_from(&problem.object);
    }
    Some(WantedIncident { incident, common_subject, delay })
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

    use super::ProblemKind::{
        ConnectorFailing, DiskFilling, DiskFull, DiskLow, DiskSlow, ReceiverUnreachable,
    };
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
                    self.state.apply(&command, self.state.index() + 1, LogTime::from_micros(1));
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
    fn a_problem_that_comes_and_goes_is_one_incident_until_it_stays_away() {
        const OPEN: &str = "1 Critical all replicas: connector_failing";
        let mut leader = Leader::new();
        let minute_of_failure = |leader: &mut Leader| {
            // The first replica notices both changes earlier, which is no problem of its own.
            leader.observe(15, &group(&[ConnectorFailing], &[]));
            leader.observe(45, &group(&[ConnectorFailing], &[ConnectorFailing]));
            leader.observe(15, &group(&[ConnectorFailing], &[]));
            leader.observe(45, &group(&[], &[]))
        };
        assert_eq!(minute_of_failure(&mut leader), "");
        assert_eq!(minute_of_failure(&mut leader), "");
        for _ in 0..20 {
            assert_eq!(minute_of_failure(&mut leader), OPEN);
        }

        assert_eq!(leader.observe(200, &group(&[], &[])), OPEN);
        assert_eq!(leader.observe(60, &group(&[], &[])), "");
        assert_eq!(minute_of_failure(&mut leader), "");
    }

    #[test]
    fn an_outage_of_a_directory_or_an_issuer_is_one_incident() {
        let ldap = [ConnectorFailing, ProblemKind::DirectoryFailing];
        let open = "1 Critical all replicas: connector_failing";
        let mut leader = Leader::new();
        assert_eq!(leader.observe(200, &group(&ldap, &ldap)), open);
        assert_eq!(leader.observe(25, &group(&ldap[1..], &ldap[1..])), open);

        let (cached, missing) =
            ([ProblemKind::IssuerUnreachable], [ProblemKind::IssuerKeysMissing]);
        let mut leader = Leader::new();
        assert_eq!(
            leader.observe(200, &group(&missing, &cached)),
            "1 Warning all replicas: issuer"
        );
        assert_eq!(
            leader.observe(200, &group(&missing, &missing)),
            "1 Critical all replicas: issuer"
        );
    }

    #[test]
    fn rare_and_short_problems_open_no_incident() {
        let mut leader = Leader::new();
        for _ in 0..20 {
            assert_eq!(leader.observe(30, &group(&[DiskSlow], &[])), "");
            leader.observe(240, &group(&[], &[]));
        }
    }

    #[test]
    fn disks_that_fill_together_are_one_warning_which_becomes_critical() {
        let mut leader = Leader::new();
        let warning = "1 Warning all replicas: disk_space";
        assert_eq!(leader.observe(121, &group(&[DiskFilling], &[DiskFilling])), warning);
        assert_eq!(leader.observe(300, &group(&[DiskLow], &[DiskFilling])), warning);
        let critical = "1 Critical all replicas: disk_space";
        assert_eq!(leader.observe(121, &group(&[DiskLow], &[DiskLow])), critical);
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
