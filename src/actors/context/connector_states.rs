//! What this replica knows of the identity providers of the connectors, from its last checks.
//!
//! A result is *doubted* if there is a sign that it may be out of date, such as a login with the
//! opposite outcome. The next check then comes early.
//!
//! A check is no real login, and some providers answer it with an error. Such an error is *disproved*
//! once a login succeeds despite it, here or at a peer, and until a login fails.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use muster_identity::connectors::{CheckReport, Connector, ConnectorOptions};
use muster_identity::connectors::{ConnectorError, ConnectorSet};
use muster_identity::validation::callback_url;
use muster_log as log;
use muster_replica::health::{Check, HealthProblem, ProblemKind};
use muster_state::secret::token_digest;
use muster_state::{LogTime, State};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::connector_cache::ConnectorCache;
use crate::context::ServerContext;

/// The time until the next check if a result is doubted.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub struct CheckResult {
    /// What failed and why; none if the connector works.
    pub error: Option<String>,
    /// The failure affects all users.
    prevents_logins: bool,
    token_issuer: Option<String>,
    pub checked: LogTime,
    /// In seconds since the Unix epoch.
    pub certificate_expires_at: Option<u64>,
}

struct Entry {
    /// The version of the connector's configuration.
    version: i64,
    /// When the connector was last checked, or else when it became known.
    since: Instant,
    is_doubted: bool,
    /// The number of peers at which the connector fails.
    failing_peers: usize,
    result: Option<CheckResult>,
    evidence: Evidence,
}

/// What logins have shown about the error of the last check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Evidence {
    #[default]
    None,
    Confirmed,
    Disproved,
}

impl Entry {
    fn failed_last_check(&self) -> bool {
        self.result.as_ref().is_some_and(|result| result.error.is_some())
    }

    fn error(&self) -> Option<&str> {
        self.result.as_ref()?.error.as_deref()
    }

    fn passed_last_check(&self) -> bool {
        self.result.as_ref().is_some_and(|result| result.error.is_none())
    }
}

/// The problem leaves out the error, which can name hosts and accounts of the directory.
fn failing_problem(connector: &str) -> HealthProblem {
    HealthProblem::about(ProblemKind::ConnectorFailing, connector, |id| {
        format!(
            "logins through the connector {id} fail: see \"connector fails\" in the log, and check \
             the connector and the route to its identity provider"
        )
    })
}

/// One problem for each failing issuer of job tokens. It is named after the first of its connectors,
/// because anybody can read a problem, and the issuer may be an internal host.
fn issuer_problems(entries: &BTreeMap<String, Entry>) -> impl Iterator<Item = HealthProblem> {
    let mut by_issuer = BTreeMap::new();
    for (id, entry) in entries.iter().filter(|(_, entry)| entry.failed_last_check()) {
        let Some(CheckResult { token_issuer: Some(issuer), prevents_logins, .. }) = &entry.result
        else {
            continue;
        };
        let (kind, effect) = if *prevents_logins {
            (ProblemKind::IssuerKeysMissing, "its jobs cannot sign in")
        } else {
            (ProblemKind::IssuerUnreachable, "its jobs sign in with cached keys for up to 6 hours")
        };
        let describe = |id: &str| {
            format!("the issuer of the connector {id} does not serve its keys, so {effect}")
        };
        by_issuer.entry(issuer).or_insert_with(|| HealthProblem::about(kind, id, describe));
    }
    by_issuer.into_values()
}

/// Its object has a digest of the error, so that it excuses only the same error at a peer.
fn disproved_problem(connector: &str, error: &str) -> HealthProblem {
    let digest = hex::encode(token_digest(error).get(..4).unwrap_or_default());
    HealthProblem::about(
        ProblemKind::ConnectorCheckUnreliable,
        &format!("{digest} {connector}"),
        |object| {
            let id = object.split_once(' ').map_or(object, |(_, id)| id);
            format!(
                "the periodic health check of the connector {id} fails, but logins through it work"
            )
        },
    )
}

pub struct ConnectorStates {
    pub cache: ConnectorCache,
    entries: Mutex<BTreeMap<String, Entry>>,
}

impl ConnectorStates {
    pub fn new(options: ConnectorOptions) -> ConnectorStates {
        ConnectorStates { cache: ConnectorCache::new(options), entries: Mutex::default() }
    }

    /// None if this version was not checked yet, or has nothing to check. A disproved error is left out.
    pub fn result(&self, connector: &log::Connector) -> Option<CheckResult> {
        let entries = self.entries.lock();
        let entry = entries.get(&connector.id).filter(|it| it.version == connector.version)?;
        let mut result = entry.result.clone()?;
        if entry.evidence == Evidence::Disproved {
            result.error = None;
        }
        Some(result)
    }

    /// Keeps the result of a check of the stored connector.
    pub fn record(&self, connector: &log::Connector, report: &CheckReport, now: LogTime) {
        let failed = report.steps.iter().find_map(|it| Some((&it.action, it.error.as_ref()?)));
        let result = (!report.steps.is_empty()).then(|| CheckResult {
            error: failed.map(|(action, error)| format!("cannot {action}: {error}")),
            prevents_logins: failed.is_some() && !report.may_logins_work,
            token_issuer: report.token_issuer.clone(),
            checked: now,
            certificate_expires_at: report.certificate_expires_at,
        });

        let error = result.as_ref().and_then(|it| it.error.as_deref());
        let mut entries = self.entries.lock();
        let previous = entries.get(&connector.id);
        let previous_error = previous.and_then(Entry::error);
        match (previous_error, error) {
            (None, Some(error)) => tracing::warn!(id = connector.id, error, "connector fails"),
            (Some(_), None) => tracing::info!(id = connector.id, "connector works again"),
            _ => (),
        }

        let is_same_error = error.is_some() && error == previous_error;
        let entry = Entry {
            evidence: match previous {
                Some(previous) if is_same_error => previous.evidence,
                Some(_) | None => Evidence::None,
            },
            version: connector.version,
            since: Instant::now(),
            // One more check follows soon, so that a moment's failure has no consequences.
            is_doubted: error.is_some() && previous.is_some_and(Entry::passed_last_check),
            failing_peers: previous.map_or(0, |previous| previous.failing_peers),
            result,
        };
        entries.insert(connector.id.clone(), entry);
    }

    /// Reports the connectors through which nobody can sign in here. A connector that begins or ceases
    /// to fail elsewhere is checked soon, which shows whether the cause is a replica or the provider.
    pub fn report_problems(&self, server: &ServerContext) {
        // Without periodic checks, nothing would end a problem.
        if server.config.connector_check_interval.is_zero() {
            return;
        }

        let peers = server.replica.peers();
        let problems = self.problems(
            |problem| peers.iter().filter(|peer| peer.has(problem)).count(),
            |problem| server.replica.has_incident(problem),
        );
        server.replica.report(Check::Connectors, problems);
    }

    /// Also learns from the other replicas. `peers_with` counts those that report a problem.
    fn problems(
        &self,
        peers_with: impl Fn(&HealthProblem) -> usize,
        has_incident: impl Fn(&HealthProblem) -> bool,
    ) -> Vec<HealthProblem> {
        let mut problems = Vec::new();
        let mut entries = self.entries.lock();
        for (id, entry) in entries.iter_mut() {
            let problem = failing_problem(id);
            let failing_peers = peers_with(&problem);
            if entry.failing_peers != failing_peers {
                entry.failing_peers = failing_peers;
                entry.is_doubted = true;
            }

            let disproof = entry.error().map(|error| disproved_problem(id, error));
            if entry.evidence == Evidence::None
                && disproof.as_ref().is_some_and(|it| peers_with(it) > 0)
            {
                entry.evidence = Evidence::Disproved;
            }

            match &entry.result {
                Some(result) if result.token_issuer.is_some() => (),
                Some(_) if entry.evidence == Evidence::Disproved => problems.extend(disproof),
                Some(result) if result.prevents_logins => problems.push(problem),
                // An incident is open, as after a restart, and only a check shows if it still holds.
                None if has_incident(&problem) => entry.is_doubted = true,
                Some(_) | None => (),
            }
        }
        problems.extend(issuer_problems(&entries));
        problems
    }

    /// Brings the next check forward if the last one has failed.
    pub fn note_successful_login(&self, connector: &str) {
        if let Some(entry) = self.entries.lock().get_mut(connector) {
            if entry.result.as_ref().is_some_and(|result| result.prevents_logins) {
                entry.is_doubted |= entry.evidence != Evidence::Disproved;
                entry.evidence = Evidence::Disproved;
            } else {
                entry.is_doubted |= entry.failed_last_check();
            }
        }
    }

    /// Brings the next check forward unless the last one has failed too.
    pub fn note_failed_login(&self, connector: &str) {
        if let Some(entry) = self.entries.lock().get_mut(connector) {
            entry.is_doubted |= !entry.failed_last_check();
            entry.evidence = Evidence::Confirmed;
        }
    }

    /// Checks the connectors that are due, all at once.
    pub async fn check_due(&self, server: &ServerContext) {
        let state = server.reader.local();
        let interval = server.config.connector_check_interval;
        let Some(key) = server.data_key() else { return };
        let callback = state.identity().config().and_then(|config| callback_url(&config.issuer));

        let checks = self.due(&state, interval).into_iter().map(async |record| {
            let report = match self.cache.open(record, key) {
                Ok(connector) if server.admits_nobody(&state, &record.id, &connector) => {
                    CheckReport::failed("use the configuration", ConnectorError::AdmitsNobody)
                }
                Ok(connector) => connector.check(callback.as_deref(), None).await,
                Err(error) => CheckReport::failed("read the configuration", error),
            };
            self.record(record, &report, server.now());
        });
        join_all(checks).await;
    }

    fn due<'s>(&self, state: &'s State, interval: Duration) -> Vec<&'s log::Connector> {
        let stored = state.identity().connectors();
        let mut entries = self.entries.lock();
        entries.retain(|id, entry| stored.get(id).is_some_and(|it| it.version == entry.version));

        let mut due = Vec::new();
        for connector in stored.iter() {
            let version = connector.version;
            let since = Instant::now();
            let new = Entry {
                version,
                since,
                is_doubted: false,
                failing_peers: 0,
                result: None,
                evidence: Evidence::None,
            };
            let entry = entries.entry(connector.id.clone()).or_insert(new);

            let wait = if entry.is_doubted { RECHECK_INTERVAL.min(interval) } else { interval };
            if !interval.is_zero() && entry.since.elapsed() >= wait {
                due.push(connector);
            }
        }
        due
    }
}

impl ServerContext {
    /// None if this replica cannot decrypt the configuration, or finds it invalid.
    pub fn open_connector(&self, record: &log::Connector) -> Option<Connector> {
        self.connector_states.cache.open(record, self.data_key()?).ok()
    }

    /// The connectors for people that this replica can open.
    pub fn connector_set(&self, state: &State) -> ConnectorSet {
        let records = state.identity().connectors().for_people();
        records.filter_map(|it| Some((it.id.clone(), self.open_connector(it)?))).collect()
    }

    /// Whether a stored connector has a fault, alone or beside the others.
    pub fn admits_nobody(&self, state: &State, id: &str, connector: &Connector) -> bool {
        !self.connector_set(state).faults_of(id, connector).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use muster_base::net::client_tls::TrustedRoots;
    use muster_base::runtime::clock::SystemClock;
    use muster_identity::connectors::ConnectorError;

    use super::*;

    const ID: &str = "company";
    const FAILING: [ProblemKind; 1] = [ProblemKind::ConnectorFailing];
    const UNRELIABLE: [ProblemKind; 1] = [ProblemKind::ConnectorCheckUnreliable];

    fn connector(version: i64) -> log::Connector {
        log::Connector { id: ID.to_owned(), version, ..log::Connector::default() }
    }

    impl ConnectorStates {
        fn after_check(error: Option<&'static str>) -> ConnectorStates {
            let roots = TrustedRoots::load(&[]).unwrap();
            let options =
                ConnectorOptions { allow_mocks: false, roots, clock: Arc::new(SystemClock) };
            let states = ConnectorStates::new(options);
            states.check(error);
            states
        }

        fn check(&self, error: Option<&'static str>) {
            let mut report = CheckReport::failed("connect", ConnectorError::Unavailable(""));
            report.steps[0].error = error.map(ConnectorError::Unavailable);
            self.record(&connector(1), &report, LogTime::NEVER);
        }

        fn reported(&self, of_peers: &[HealthProblem]) -> Vec<ProblemKind> {
            let peers_with = |own: &HealthProblem| of_peers.iter().filter(|it| *it == own).count();
            self.problems(peers_with, |_| false).iter().map(|problem| problem.kind).collect()
        }

        fn is_checked_early(&self) -> bool {
            self.entries.lock()[ID].is_doubted
        }
    }

    #[test]
    fn a_new_failure_is_checked_early_once() {
        let states = ConnectorStates::after_check(None);
        assert!(states.reported(&[]).is_empty() && !states.is_checked_early());

        states.check(Some("refused"));
        assert_eq!(states.reported(&[]), FAILING);
        assert!(states.is_checked_early());

        states.check(Some("refused"));
        assert!(!states.is_checked_early());
        assert!(states.result(&connector(2)).is_none(), "a new version has no result");
    }

    #[test]
    fn a_login_disproves_an_error_until_the_error_changes_or_a_login_fails() {
        let states = ConnectorStates::after_check(Some("refused"));
        states.note_successful_login(ID);
        states.check(Some("refused"));
        assert_eq!(states.reported(&[]), UNRELIABLE);
        assert_eq!(states.result(&connector(1)).unwrap().error, None);

        states.check(Some("timed out"));
        assert_eq!(states.reported(&[]), FAILING);

        states.note_successful_login(ID);
        states.note_failed_login(ID);
        assert_eq!(states.reported(&[]), FAILING);
    }

    #[test]
    fn a_login_at_a_peer_disproves_only_the_same_unconfirmed_error() {
        let peer = ConnectorStates::after_check(Some("refused"));
        peer.note_successful_login(ID);
        let disproof = peer.problems(|_| 0, |_| false);

        assert_eq!(ConnectorStates::after_check(Some("timed out")).reported(&disproof), FAILING);

        let states = ConnectorStates::after_check(Some("refused"));
        assert_eq!(states.reported(&disproof), UNRELIABLE);
        states.note_failed_login(ID);
        assert_eq!(states.reported(&disproof), FAILING);
    }

    #[test]
    fn a_failed_login_or_a_failure_at_a_peer_brings_the_check_forward() {
        let states = ConnectorStates::after_check(None);
        states.note_failed_login(ID);
        assert!(states.is_checked_early());

        states.check(None);
        assert!(!states.is_checked_early());
        assert!(states.reported(&[failing_problem(ID)]).is_empty());
        assert!(states.is_checked_early());
    }
}
