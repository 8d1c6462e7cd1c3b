//! Compares what an agent has seen at its cluster with what this server expects there.

use muster_log::{
    ClusterObservation, ConditionKind as Kind, LicenseState, ManagedCluster, SyncReport,
};
use muster_types::v1::DriftKind;

use super::conditions::{Verdict, applied_locks};
use super::policies;
use super::reports::observed_name;
use crate::fleet::Cluster;
use crate::level::Feature;
use crate::license::effective_expiry;
use crate::{LogTime, State};

/// Grace periods without the hourly heartbeat of pachd, until the agent asks it for one. It does not
/// ask regularly, because pachd never closes the connection of a heartbeat.
const PACHD_LATE: u64 = 65;

/// Grace periods until pachd is taken to have another license server.
const PACHD_MISSING: u64 = 75;

const NOT_OBSERVED: Verdict = Verdict::Unknown("the agent or a replica is of an earlier release");
const NOT_READABLE: Verdict = Verdict::Unknown("the agent cannot read it");

/// `Err` is the verdict of a condition that does not hold.
type Check = Result<(), Verdict>;

fn require<T: Into<String>>(holds: bool, detail: impl FnOnce() -> T) -> Check {
    if holds { Ok(()) } else { Err(Verdict::Failed(detail().into())) }
}

fn require_none(problem: &str) -> Check {
    require(problem.is_empty(), || problem)
}

pub(super) struct Checks<'a> {
    state: &'a State,
    cluster: &'a Cluster,
    row: &'a ManagedCluster,
    report: &'a SyncReport,
    now: LogTime,
}

impl<'a> Checks<'a> {
    /// None unless the cluster is managed.
    pub(super) fn new(state: &'a State, id: &str, now: LogTime) -> Option<Checks<'a>> {
        let row = state.management.clusters.get(id)?;
        Some(Checks {
            state,
            cluster: state.fleet.get(id)?,
            row,
            report: row.report.as_ref()?,
            now,
        })
    }

    pub(super) fn verdict(&self, kind: Kind) -> Verdict {
        let check = match kind {
            Kind::Unspecified | Kind::Agent => Ok(()),
            Kind::Pachd => self.pachd(),
            Kind::Auth => self.auth(),
            Kind::Token => self.token(),
            Kind::Deployment => self.deployment(),
            Kind::License => self.license(),
            Kind::Restore => self.restore(),
            Kind::Locks => self.locks(),
            Kind::Policies => self.policies(),
            Kind::Login => self.login(),
            Kind::Client => self.client(),
            Kind::LicenseServer => self.license_server(),
            Kind::Roles => self.roles(),
        };
        check.err().unwrap_or(Verdict::Ok)
    }

    /// The observation, if pachd has answered.
    fn seen(&self) -> Result<&'a ClusterObservation, Verdict> {
        let seen = self.report.observation.as_ref().ok_or(NOT_OBSERVED)?;
        if seen.pachd_problem.is_empty() { Ok(seen) } else { Err(NOT_READABLE) }
    }

    /// Passes if the agent can see what only an administrator of a running pachd can see.
    fn readable(&self) -> Check {
        let basics = [self.pachd(), self.auth(), self.token()];
        if basics.iter().any(|check| matches!(check, Err(Verdict::Failed(_)))) {
            Err(NOT_READABLE)
        } else {
            Ok(())
        }
    }

    fn pachd(&self) -> Check {
        match &self.report.observation {
            Some(seen) => require_none(&seen.pachd_problem),
            // The last heartbeat may be older than the report.
            None if self.report.problem.is_empty() => Ok(()),
            None => require_none(self.cluster.problem()),
        }
    }

    /// The agent of an earlier release tells of a failure only in the text of its problem.
    fn require_no_problem_with(&self, text: &str) -> Check {
        let SyncReport { observation, problem, .. } = self.report;
        require(observation.is_some() || !problem.contains(text), || problem)
    }

    fn auth(&self) -> Check {
        self.require_no_problem_with("the auth service is not activated")?;
        require(
            !self.seen()?.is_auth_off,
            || "auth is off, so everybody can read and change its data",
        )
    }

    fn token(&self) -> Check {
        self.require_no_problem_with("does not accept the agent")?;
        let seen = self.seen()?;
        if seen.is_auth_off {
            return Err(NOT_READABLE);
        }
        require(!seen.is_token_refused, || "pachd does not accept the agent as its administrator")
    }

    fn deployment(&self) -> Check {
        require(
            !self.state.has_second_agent(self.row, self.now),
            || "two agents report with its credentials, so a copy of the cluster or of its agent runs",
        )?;

        let seen = &self.seen()?.deployment_id;
        let enrolled = observed_name(self.cluster.deployment_id());
        require(enrolled.is_empty() || *seen == enrolled, || {
            format!("the agent manages the deployment {seen}, but {enrolled} is enrolled")
        })
    }

    fn license(&self) -> Check {
        match self.seen()?.license_state.as_str() {
            "" | "ACTIVE" => Ok(()),
            // The expiry of Muster's license is one incident for the whole fleet.
            "EXPIRED" if self.state.licensing.state(self.now) == LicenseState::Expired => {
                Err(Verdict::Unknown("the license of Muster has expired"))
            }
            state => Err(Verdict::Failed(format!(
                "pachd has no active license ({state}), so it refuses all users except administrators"
            ))),
        }
    }

    fn restore(&self) -> Check {
        if let Some(user) = self.state.management.lost_locks_of(self.report).next() {
            return Err(Verdict::Failed(format!("Muster has lost locks, such as that of {user}")));
        }
        require(
            !self.report.has_newer_state || self.has_policies(),
            || "its agent keeps policies that a restore has lost",
        )
    }

    fn locks(&self) -> Check {
        self.readable()?;
        require_none(self.seen().map_or(&self.report.problem, |seen| &seen.locks_problem))?;
        let has_all = applied_locks(self.report) >= self.state.management.locks.revision();
        if has_all { Ok(()) } else { Err(Verdict::Pending("its agent has not applied all locks")) }
    }

    fn has_policies(&self) -> bool {
        self.report.policies == policies::version(self.state.management.policies.of(self.cluster))
    }

    fn policies(&self) -> Check {
        self.readable()?;
        require_none(self.seen().map_or(&self.report.problem, |seen| &seen.policies_problem))?;
        if self.has_policies() {
            Ok(())
        } else {
            Err(Verdict::Pending("its agent has not applied all policies"))
        }
    }

    fn login(&self) -> Check {
        self.readable()?;
        let client = self.cluster.client_id();
        if self.report.observation.is_none() && !client.is_empty() {
            require(self.state.identity.clients.get(client).is_some(), || {
                format!("users log in with the client {client}, which Muster does not have")
            })?;
        }
        if self.report.observation.is_none() && self.row.clients.is_empty() {
            require(
                !self.state.management.locks.outlast_id_tokens(self.now),
                || "it may have a login of its own, and its agent of an earlier release has stopped revoking",
            )?;
        }

        let seen = self.seen()?;
        if self.state.issuer_change(&self.row.id).is_some() {
            return Ok(());
        }
        require(seen.issuer.is_empty() || self.state.uses_current_issuer(seen), || {
            let provider = if seen.has_local_issuer { "its own provider" } else { &seen.issuer };
            format!("users log in at {provider}, where no lock blocks them")
        })
    }

    fn client(&self) -> Check {
        self.readable()?;
        let seen = self.seen()?;
        if self.state.has(Feature::CompleteConditions) {
            self.usable_login(seen)?;
        }
        if seen.issuer.is_empty() || !self.state.uses_current_issuer(seen) {
            return Ok(());
        }
        let id = &seen.client_id;
        require(self.state.identity.clients.get(id).is_some(), || {
            format!("its OIDC client {id} does not exist, so nobody can log in")
        })?;
        require(self.row.clients.contains(id), || {
            format!(
                "its OIDC client {id} is not linked, so changes of groups and rotations miss it"
            )
        })
    }

    fn usable_login(&self, seen: &ClusterObservation) -> Check {
        let fail = |cause: &str| Err(Verdict::Failed(format!("{cause}, so nobody can log in")));
        if seen.issuer.is_empty() && !self.row.clients.is_empty() && !self.row.issuer.is_empty() {
            return fail("pachd has lost its login");
        }
        if let Some(change) = self.state.issuer_change(&self.row.id) {
            return fail(&format!("pachd has not moved to Muster's new issuer {}", change.current));
        }
        if !seen.login_problem.is_empty() {
            return fail(&format!("pachd cannot use its issuer ({})", seen.login_problem));
        }

        let id = &seen.client_id;
        let Some(client) = self.state.identity.clients.get(id) else { return Ok(()) };
        if !self.state.uses_current_issuer(seen) || !self.row.clients.contains(id) {
            return Ok(());
        }
        if seen.has_wrong_client_secret {
            return fail(&format!("pachd has a wrong secret of its OIDC client {id}"));
        }
        let redirect = &seen.redirect_uri;
        let is_registered = client.redirect_uris.iter().any(|uri| observed_name(uri) == *redirect);
        if !redirect.is_empty() && !is_registered {
            return fail(&format!("its OIDC client {id} lacks pachd's redirect URI {redirect}"));
        }
        Ok(())
    }

    /// Whether pachd has another license than this server, or has been silent for these grace periods.
    fn has_other_server(&self, seen: &ClusterObservation, periods: u64) -> bool {
        let license = self.state.licensing.record();
        let mut ends = license
            .into_iter()
            .flat_map(|license| [license.expires, effective_expiry(license)])
            .flatten();
        let silence = self.now.0.saturating_sub(self.row.pachd_seen_us);
        seen.license_expires != 0
            && (!ends.any(|end| end.seconds == seen.license_expires)
                || silence > self.state.fleet.monitoring.grace().saturating_mul(periods))
    }

    pub(super) fn wants_heartbeat(&self) -> bool {
        self.seen().is_ok_and(|seen| self.has_other_server(seen, PACHD_LATE))
    }

    fn license_server(&self) -> Check {
        let seen = self.seen()?;
        if seen.license_expires == 0 && !seen.license_state.is_empty() {
            return Err(NOT_READABLE);
        }
        if seen.license_expires != 0
            && self.report.license != self.state.management.counters.license_revision
        {
            return Err(Verdict::Pending("pachd has not fetched the current license"));
        }
        require(
            !self.has_other_server(seen, PACHD_MISSING),
            || "pachd does not get its license from this Muster",
        )
    }

    fn roles(&self) -> Check {
        self.readable()?;
        let lasting = [DriftKind::Refused, DriftKind::Kept].map(i32::from);
        self.report.drift.iter().try_for_each(|drift| {
            require(!lasting.contains(&drift.kind), || {
                format!(
                    "the role {} of {} differs from the policies: {}",
                    drift.role, drift.principal, drift.detail
                )
            })
        })
    }
}
