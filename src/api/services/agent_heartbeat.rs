//! Heartbeats of `muster agent`: the report that they contain, and the interval that the server
//! recommends in its response.

use std::time::Duration;

use muster_base::release::Release;
use muster_log::{AgentKind, AgentReport, Label, ProbeResult};
use muster_proto::v1::{AgentReport as WireReport, AgentSetup};
use muster_replica::Reader;
use muster_state::fleet::Cluster;
use muster_state::fleet::attributes::check_report;
use muster_state::{State, limits};
use muster_system::saturating_cast;
use muster_types::component::Component;
use muster_types::probe_details;
use muster_types::v1::ProbeOutcome;
use tokio::time::Instant;
use tracing::debug;

/// Heartbeats per second of a fleet whose clusters all have agents: a replica with two cores
/// accepts far more.
const HEARTBEATS_PER_SECOND: usize = 50;

/// The shortest interval that is recommended, if operators do not configure another one.
const INTERVAL_MIN: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(crate) struct AgentHeartbeat {
    /// `None` if the report is invalid.
    pub(crate) report: Option<Box<AgentReport>>,
    pub(crate) kind: AgentKind,
    /// The recommended time until the next heartbeat.
    pub(crate) interval: Duration,
}

impl AgentHeartbeat {
    /// An invalid report is ignored, because a failed heartbeat could disable the cluster.
    pub(crate) async fn read(
        report: Result<WireReport, &str>,
        id: &str,
        reader: &Reader,
        deadline: Instant,
    ) -> Self {
        if !reader.has_caught_up() {
            // After a start, the local state may not have the cluster yet. Without a quorum, the
            // heartbeat fails, too. The future is boxed, because it is large and rare.
            drop(Box::pin(reader.read_linearizable(deadline)).await);
        }
        reader.with_local(|state| AgentHeartbeat::new(report, id, state))
    }

    fn new(report: Result<WireReport, &str>, id: &str, state: &State) -> Self {
        let interval = recommended_interval(state, id);
        let kind = agent_kind(report.as_ref().map_or(AgentSetup::Unspecified, WireReport::setup));
        let report = report
            .map_err(str::to_owned)
            .and_then(|report| checked(report, interval))
            .inspect_err(|reason| debug!(id, reason, "report of an agent ignored"));

        let report = report.ok().map(|mut report| {
            add_login_refusal(&mut report, id, state);
            omit_covered_problems(&mut report, id, state);
            Box::new(with_known_region(report, id, state))
        });
        AgentHeartbeat { report, kind, interval }
    }

    /// Adds a warning to the probes of an agent that is more than one release old.
    pub(crate) fn with_release(mut self, release: Option<Release>) -> Self {
        let server = Release::current();
        if let Some(agent) = release.filter(|agent| *agent < server && !agent.works_with(server))
            && let Some(report) = &mut self.report
            && report.probes.len() < limits::PROBES_MAX
        {
            report.probes.push(ProbeResult {
                name: "agent".to_owned(),
                outcome: ProbeOutcome::Warning.into(),
                detail: format!("the agent's release {agent} is too old: upgrade the agent"),
            });
        }
        self
    }
}

fn agent_kind(setup: AgentSetup) -> AgentKind {
    match setup {
        AgentSetup::Unspecified => AgentKind::Unknown,
        AgentSetup::EnrollmentToken => AgentKind::WithToken,
        AgentSetup::Credentials => AgentKind::WithCredentials,
        AgentSetup::Registration => AgentKind::Monitoring,
        AgentSetup::Activation => AgentKind::Unspecified,
    }
}

/// The probe `login` only starts a login. Whether pachd can complete one depends on its OIDC client, which
/// only this server knows.
fn add_login_refusal(report: &mut AgentReport, id: &str, state: &State) {
    let has_passed = |probe: &&mut ProbeResult| {
        probe.name == probe_details::LOGIN && probe.outcome == i32::from(ProbeOutcome::Passed)
    };
    let Some(probe) = report.probes.iter_mut().find(has_passed) else { return };
    let Some(refusal) = state.agents().login_refusal(id, state.time()) else { return };

    let mut problem = Component::OidcClient.problem("sign in", &refusal);
    problem.truncate(problem.floor_char_boundary(limits::AGENT_PROBLEM_BYTES_MAX));
    probe.outcome = ProbeOutcome::Failed.into();
    probe.detail.clone_from(&problem);
    if report.problem.is_empty() {
        report.problem = problem;
    }
}

/// Keeps a problem that has another incident from opening a second one.
fn omit_covered_problems(report: &mut AgentReport, id: &str, state: &State) {
    // A managed cluster has the condition `token`.
    let is_managed = state.fleet().get(id).is_some_and(|it| it.health.protection().is_some());
    for probe in &mut report.probes {
        if is_managed && probe.detail == probe_details::TOKEN_REJECTED {
            probe.outcome = ProbeOutcome::NotChecked.into();
        }
    }
}

/// The interval that operators configured for the cluster, or one that limits the heartbeats of the
/// whole fleet.
fn recommended_interval(state: &State, id: &str) -> Duration {
    let cluster = state.fleet().get(id);
    let configured = cluster.and_then(|it| it.attributes.as_ref()).map_or(0, |it| it.interval_ms);
    if configured > 0 {
        return Duration::from_millis(configured);
    }
    let seconds = state.fleet().len().div_ceil(HEARTBEATS_PER_SECOND);
    Duration::from_secs(saturating_cast::<u64>(seconds)).max(INTERVAL_MIN)
}

/// The report as it is stored, or why it is invalid.
fn checked(report: WireReport, recommended: Duration) -> Result<AgentReport, String> {
    let interval = match report.interval {
        None => recommended,
        Some(interval) => {
            Duration::try_from(interval).map_err(|_| "the interval is negative".to_owned())?
        }
    };
    let labels = report.labels.into_iter().map(|(key, value)| Label { key, value });
    let probes = report.probes.into_iter().map(|probe| ProbeResult {
        name: probe.name,
        outcome: probe.outcome,
        detail: probe.detail,
    });
    let report = AgentReport {
        probes: probes.collect(),
        region: report.region,
        labels: labels.collect(),
        interval_ms: saturating_cast::<u64>(interval.as_millis()),
        problem: report.problem,
        is_recommended: report.interval.is_none(),
    };
    check_report(&report).map_err(|rejection| rejection.subject)?;
    Ok(report)
}

/// Removes the region if there are too many already.
fn with_known_region(report: AgentReport, id: &str, state: &State) -> AgentReport {
    let tier = state.fleet().get(id).map_or("", Cluster::tier);
    if state.fleet().counts().check_group(&report.region, tier).is_ok() {
        return report;
    }
    debug!(
        id,
        region = report.region,
        "ignoring the region reported by an agent: too many regions"
    );
    AgentReport { region: String::new(), ..report }
}

#[cfg(test)]
mod tests {
    use muster_state::level;

    use super::*;

    fn monitored() -> State {
        let mut state = State::default();
        state.raise_level(level::NEWEST);
        state
    }

    fn report() -> WireReport {
        WireReport {
            probes: Vec::new(),
            region: "eu".to_owned(),
            labels: [("team".to_owned(), "data".to_owned())].into(),
            interval: Some(prost_types::Duration { seconds: 2, nanos: 0 }),
            problem: "pachd does not respond".to_owned(),
            ..WireReport::default()
        }
    }

    #[test]
    fn reports_are_stored() {
        let agent = AgentHeartbeat::new(Ok(report()), "a", &monitored());
        assert_eq!(agent.interval, INTERVAL_MIN);
        let stored = agent.report.unwrap();
        assert_eq!((stored.region.as_str(), stored.interval_ms), ("eu", 2000));
        assert_eq!(stored.problem, "pachd does not respond");
        let label = Label { key: "team".to_owned(), value: "data".to_owned() };
        assert_eq!(stored.labels, [label]);
    }

    #[test]
    fn agents_without_an_own_interval_use_the_recommended_one() {
        let report = WireReport { interval: None, ..report() };
        let agent = AgentHeartbeat::new(Ok(report), "a", &monitored());
        assert_eq!(agent.report.unwrap().interval_ms, 60_000);
    }

    #[test]
    fn an_old_agent_is_one_warning_in_a_valid_report() {
        let probes = |release| {
            let agent = AgentHeartbeat::new(Ok(report()), "a", &monitored());
            let stored = agent.with_release(release).report.unwrap();
            check_report(&stored).unwrap();
            stored.probes.into_iter().map(|probe| probe.detail).collect::<Vec<_>>()
        };
        let warning = "the agent's release 0.9 is too old: upgrade the agent";
        assert_eq!(probes(Release::parse("0.9.0")), [warning]);
        assert!(probes(Some(Release::current())).is_empty());
    }

    #[test]
    fn invalid_reports_are_ignored() {
        let negative = prost_types::Duration { seconds: -1, nanos: 0 };
        for invalid in [
            WireReport { region: "a b".to_owned(), ..report() },
            WireReport { labels: [("region".to_owned(), "eu".to_owned())].into(), ..report() },
            WireReport { interval: Some(negative), ..report() },
            WireReport { problem: "x".repeat(513), ..report() },
            WireReport { problem: "two\nlines".to_owned(), ..report() },
        ] {
            let agent = AgentHeartbeat::new(Ok(invalid.clone()), "a", &monitored());
            assert_eq!(agent.report, None, "{invalid:?}");
        }
        let agent = AgentHeartbeat::new(Err("it is too large"), "a", &monitored());
        assert_eq!((agent.report, agent.interval), (None, INTERVAL_MIN));
    }
}
