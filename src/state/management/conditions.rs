//! The conditions under which a managed cluster enforces locks and policies. They are computed from
//! the last report of its agent, the age of that report, and the current state. The conditions in
//! turn decide whether a lock is shown as "confirmed", and a policy as "applied".
//!
//! `checks.rs` has the rule of each condition, and `docs/reference/management.md` lists them.

use muster_log::{ConditionKind as Kind, SyncReport};

use super::checks::Checks;
use crate::monitoring::cluster_health::protection;
use crate::{LogTime, State};

pub(crate) const AGENT_SILENT: &str = "its agent does not report";

/// The name of each condition, and what an operator should do when it fails.
#[rustfmt::skip]
const CONDITIONS: [(Kind, &str, &str); 14] = [
    (Kind::Agent, "agent", "Start the agent with the credentials of the last enrollment, and read its log."),
    (Kind::Pachd, "pachd", "Check that pachd and its database run, and that the agent reaches pachd."),
    (Kind::Auth, "auth", "Give the agent a new enrollment token. If you have enrolled the cluster by hand, repeat that (with --force after a reinstallation), and give the agent the new credentials."),
    (Kind::Token, "token", "Give the agent a new enrollment token. If you have enrolled the cluster by hand, repeat that with its root token, and give the agent the new credentials."),
    (Kind::Deployment, "deployment", "Run only one agent with these credentials, and enroll a copy of the cluster with its own ID. If the cluster was reinstalled, give the agent a new enrollment token."),
    (Kind::License, "license", "Give the agent a new enrollment token, with which it registers pachd again. If you have enrolled the cluster by hand, repeat that."),
    (Kind::Restore, "restore", "Lock or unlock each user that muster user list-locks names as lost, and run muster policy confirm."),
    (Kind::Locks, "locks", "Read the log of the agent, and find out how locked users get tokens of the cluster."),
    (Kind::Policies, "policies", "Read the logs of the agent and of pachd."),
    (Kind::Login, "login", "Give the agent --replace-login (in Helm, enrollment.replaceLogin) and a new enrollment token. If you have enrolled the cluster by hand, repeat that with --replace-login."),
    (Kind::Client, "client", "Check that Muster's issuer is spelled correctly, and that pachd reaches it and trusts its CA; it reads a new CA only at a restart, so restart it. If that does not help, give the agent a new enrollment token, which repairs the login and its OIDC client. If you have enrolled the cluster by hand, repeat that."),
    (Kind::LicenseServer, "license-server", "Give the agent an address of Muster that pachd reaches. If you have enrolled the cluster by hand, repeat that with --enterprise-server-address."),
    (Kind::Roles, "roles", "Correct the policy or the role that muster cluster describe lists as drift."),
    (Kind::Settings, "settings", "Correct the addresses or the token that the agent was given, and check that the agent and pachd reach them."),
];

/// If one of these conditions fails, neither locks nor policies count as enforced.
const BASICS: [Kind; 5] = [Kind::Agent, Kind::Pachd, Kind::Auth, Kind::Token, Kind::Deployment];

pub fn name(kind: Kind) -> &'static str {
    CONDITIONS.iter().find(|(other, ..)| *other == kind).map_or("", |(_, name, _)| name)
}

pub fn remedy(name: &str) -> Option<&'static str> {
    CONDITIONS.iter().find(|(_, other, _)| *other == name).map(|(.., remedy)| *remedy)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConditionOutcome {
    Ok,
    /// The server has a change that the cluster has not applied yet.
    Pending(&'static str),
    Failed(String),
    /// The condition cannot be judged, for this reason. That is no failure.
    Unknown(&'static str),
}

#[derive(Clone, Debug)]
pub struct Condition {
    pub kind: Kind,
    pub outcome: ConditionOutcome,
}

#[derive(Clone, Debug)]
pub struct Conditions {
    /// All conditions, beginning with the most basic one.
    pub all: Vec<Condition>,
    /// The revision up to which the agent has applied locks and unlocks.
    pub applied_locks: u64,
}

impl Conditions {
    /// The detail of the first failure among the basic conditions and these further ones.
    fn failure_in_basics_or(&self, further: &[Kind]) -> Option<&str> {
        for Condition { kind, outcome } in &self.all {
            if let ConditionOutcome::Failed(detail) = outcome
                && (BASICS.contains(kind) || further.contains(kind))
            {
                return Some(detail.as_str());
            }
        }
        None
    }

    fn is_ok(&self, kind: Kind) -> bool {
        self.all
            .iter()
            .any(|condition| condition.kind == kind && condition.outcome == ConditionOutcome::Ok)
    }

    /// The failure that keeps all locks from being confirmed, even the locks that the agent has
    /// applied.
    pub fn lock_obstacle(&self) -> Option<&str> {
        self.failure_in_basics_or(&[Kind::Locks, Kind::Login])
    }

    /// The failure that keeps the agent from reading this cluster.
    pub fn basic_failure(&self) -> Option<&str> {
        self.failure_in_basics_or(&[])
    }

    pub fn are_locks_applied(&self) -> bool {
        self.is_ok(Kind::Locks) && self.lock_obstacle().is_none()
    }

    pub fn are_policies_applied(&self) -> bool {
        self.is_ok(Kind::Policies) && self.failure_in_basics_or(&[Kind::License]).is_none()
    }
}

/// The revision up to which the current agent has applied locks. `report.locks` never decreases, so
/// it may come from a previous agent, and counts only if the report has no observation.
pub(super) fn applied_locks(report: &SyncReport) -> u64 {
    report.observation.as_ref().map_or(report.locks, |observation| observation.locks)
}

impl State {
    /// The conditions of a cluster at the time `now`. Returns none unless the cluster is managed.
    pub fn conditions(&self, id: &str, now: LogTime) -> Option<Conditions> {
        let applied_locks = applied_locks(self.management.clusters.report(id)?);
        let mut all = self.reported_conditions(id, now)?;

        let agent_outcome = match self.fleet.get(id)?.health.protection() {
            // The time of the last report is stored only from feature level 4.
            None => ConditionOutcome::Unknown("not all replicas are upgraded"),
            Some(renewal) if renewal.is_superseded || protection::is_expired(renewal, now) => {
                for condition in &mut all {
                    condition.outcome = ConditionOutcome::Unknown("the last report is too old");
                }
                ConditionOutcome::Failed(AGENT_SILENT.to_owned())
            }
            Some(_) => ConditionOutcome::Ok,
        };

        // `Kind::Agent` is the first entry of `CONDITIONS`.
        all.first_mut()?.outcome = agent_outcome;
        Some(Conditions { all, applied_locks })
    }

    /// The conditions by the content of the last report, however old that report is.
    pub(super) fn reported_conditions(&self, id: &str, now: LogTime) -> Option<Vec<Condition>> {
        let checks = Checks::new(self, id, now)?;
        Some(CONDITIONS.map(|(kind, ..)| Condition { kind, outcome: checks.outcome(kind) }).into())
    }

    /// Why a login to a managed cluster cannot be completed, although pachd can start it. `None` also if
    /// the last report of the agent is too old to tell.
    pub fn login_refusal(&self, id: &str, now: LogTime) -> Option<String> {
        let renewal = self.fleet.get(id)?.health.protection()?;
        if renewal.is_superseded || protection::is_expired(renewal, now) {
            return None;
        }
        Checks::new(self, id, now)?.login_refusal()
    }

    /// Whether the agent should ask pachd for a heartbeat, whose arrival shows that pachd still
    /// gets its license from this server.
    pub(super) fn wants_heartbeat(&self, id: &str, now: LogTime) -> bool {
        Checks::new(self, id, now).is_some_and(|checks| checks.wants_heartbeat())
    }
}
