//! Compares what an agent has seen at its cluster with what this server expects there. Each
//! condition in `conditions.rs` has a method of the same name here, except `agent`.
//!
//! The *observation* is the part of a report that says what the agent has read from pachd.
//! `old_agents` has the checks for a report without one.
//!
//! The fields `policies`, `locks` and `license` of a report are numbers: the version of the
//! policies, and the revisions of the locks and of the license, that the cluster has.

mod old_agents;

use muster_log::{
    ClusterObservation, ConditionKind as Kind, LicenseState, ManagedCluster, SyncReport,
};
use muster_types::sync_report::ROLE_RETURNED;
use muster_types::v1::DriftKind;

use super::conditions::{ConditionOutcome, applied_locks};
use super::stored_report::stored_form;
use super::{Agents, policies};
use crate::LogTime;
use crate::fleet::Cluster;
use crate::level::Feature;
use crate::license::effective_expiry;
use crate::time::DurationExt as _;

/// After this many grace periods without the hourly heartbeat of pachd, the agent asks pachd for
/// one. A grace period is a minute by default, so the heartbeat is then five minutes late. The
/// agent does not ask regularly, because pachd never closes the connection of a heartbeat.
const PACHD_LATE_PERIODS: u64 = 65;

/// After this many grace periods without a heartbeat, pachd is taken to have another license
/// server. By default, the requested heartbeat has then had ten minutes to arrive.
const PACHD_MISSING_PERIODS: u64 = 75;

const NOT_OBSERVED: ConditionOutcome =
    ConditionOutcome::Unknown("the agent or a replica is of an earlier release");
const NOT_READABLE: ConditionOutcome = ConditionOutcome::Unknown("the agent cannot read it");

/// `Err` is the outcome of a condition that does not hold.
type Check = Result<(), ConditionOutcome>;

fn require<T: Into<String>>(holds: bool, detail: impl FnOnce() -> T) -> Check {
    if holds { Ok(()) } else { Err(ConditionOutcome::Failed(detail().into())) }
}

fn require_no_problem(problem: &str) -> Check {
    require(problem.is_empty(), || problem)
}

pub(super) struct Checks<'a> {
    agents: Agents<'a>,
    id: &'a str,
    cluster: &'a Cluster,
    row: &'a ManagedCluster,
    report: &'a SyncReport,
    now: LogTime,
}

impl<'a> Checks<'a> {
    /// Returns none unless the cluster is managed.
    pub(super) fn new(agents: Agents<'a>, id: &'a str, now: LogTime) -> Option<Checks<'a>> {
        let row = agents.management.clusters.get(id)?;
        Some(Checks {
            agents,
            id,
            cluster: agents.fleet.get(id)?,
            row,
            report: row.report.as_ref()?,
            now,
        })
    }

    pub(super) fn outcome(&self, kind: Kind) -> ConditionOutcome {
        self.check(kind).err().unwrap_or(ConditionOutcome::Ok)
    }

    fn check(&self, kind: Kind) -> Check {
        if self.report.observation.is_none()
            && let Some(check) = self.check_without_observation(kind)
        {
            return check;
        }

        match kind {
            // `Agents::conditions` judges the agent by the age of its report.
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
            Kind::Settings => self.settings(),
        }
    }

    /// The observation, if pachd has answered.
    fn observation(&self) -> Result<&'a ClusterObservation, ConditionOutcome> {
        let observation = self.report.observation.as_ref().ok_or(NOT_OBSERVED)?;
        if observation.pachd_problem.is_empty() { Ok(observation) } else { Err(NOT_READABLE) }
    }

    /// Gives the outcome `Unknown` if pachd is down, has auth off, or refuses the agent's token.
    /// The agent then cannot read tokens, roles or the login, and another condition shows the
    /// cause.
    fn require_admin_access(&self) -> Check {
        let basics = [Kind::Pachd, Kind::Auth, Kind::Token].map(|kind| self.check(kind));
        if basics.iter().any(|check| matches!(check, Err(ConditionOutcome::Failed(_)))) {
            Err(NOT_READABLE)
        } else {
            Ok(())
        }
    }

    fn pachd(&self) -> Check {
        require_no_problem(&self.report.observation.as_ref().ok_or(NOT_OBSERVED)?.pachd_problem)
    }

    fn auth(&self) -> Check {
        require(
            !self.observation()?.is_auth_off,
            || "auth is off, so everybody can read and change its data",
        )
    }

    fn token(&self) -> Check {
        let observation = self.observation()?;
        // Without auth, nobody can tell whether pachd would accept the agent's token.
        if observation.is_auth_off {
            return Err(NOT_READABLE);
        }
        require(
            !observation.is_token_refused,
            || "pachd does not accept the agent as its administrator",
        )
    }

    fn deployment(&self) -> Check {
        require(
            self.agents.second_agent(self.id, self.now).is_none(),
            || "two agents report with its credentials, so a copy of the cluster or of its agent runs",
        )?;

        let observed_id = &self.observation()?.deployment_id;
        let enrolled_id = stored_form(self.cluster.deployment_id());
        require(enrolled_id.is_empty() || *observed_id == enrolled_id, || {
            format!("the agent manages the deployment {observed_id}, but {enrolled_id} is enrolled")
        })
    }

    fn license(&self) -> Check {
        match self.observation()?.license_state.as_str() {
            // The state is empty if pachd needs no license.
            "" | "ACTIVE" => Ok(()),
            // The expiry of Muster's license is one incident for the whole fleet.
            "EXPIRED" if self.agents.licensing.state(self.now) == LicenseState::Expired => {
                Err(ConditionOutcome::Unknown("the license of Muster has expired"))
            }
            state => Err(ConditionOutcome::Failed(format!(
                "pachd has no active license ({state}), so it refuses all users except administrators"
            ))),
        }
    }

    /// Fails while the agent has locks or policies that a restore has discarded here.
    fn restore(&self) -> Check {
        if let Some(user) = self.agents.management.orphaned_locks_in(self.report).next() {
            if self.agents.entry.has(Feature::OwnRows) {
                return Err(ConditionOutcome::Failed(format!(
                    "its agent keeps locks that Muster lacks, such as that of {user}: run muster restore status"
                )));
            }
            let is_restored = self.agents.quarantine.is_active() || self.report.has_newer_state;
            if self.agents.entry.has(Feature::ExactIdentities) && !is_restored {
                return Err(ConditionOutcome::Failed(format!(
                    "its agent keeps locks from another Muster or from before a restore, such as that of {user}"
                )));
            }
            return Err(ConditionOutcome::Failed(format!(
                "Muster has lost locks, such as that of {user}"
            )));
        }
        require(
            !self.report.has_newer_state || self.has_current_policies(),
            || "its agent keeps policies that a restore has lost",
        )
    }

    fn locks(&self) -> Check {
        self.require_admin_access()?;
        require_no_problem(&self.observation()?.locks_problem)?;
        self.require_all_locks()
    }

    fn require_all_locks(&self) -> Check {
        let has_all =
            applied_locks(self.report) >= self.agents.management.lock_revision_for(&self.row.id);
        if has_all {
            Ok(())
        } else {
            Err(ConditionOutcome::Pending("its agent has not applied all locks"))
        }
    }

    fn has_current_policies(&self) -> bool {
        let applied_version = self.report.policies;
        let current_version =
            policies::version(self.agents.management.policies.of(self.id, self.cluster));
        applied_version == current_version
    }

    fn policies(&self) -> Check {
        self.require_admin_access()?;
        require_no_problem(&self.observation()?.policies_problem)?;
        self.require_current_policies()
    }

    fn require_current_policies(&self) -> Check {
        if self.has_current_policies() {
            Ok(())
        } else {
            Err(ConditionOutcome::Pending("its agent has not applied all policies"))
        }
    }

    /// Users must log in through this server or not at all, because a lock cannot block a login at
    /// another identity provider.
    fn login(&self) -> Check {
        self.require_admin_access()?;
        let observation = self.observation()?;
        // pachd still has the previous issuer URL of this server, which must not be mistaken for a
        // foreign provider. The condition `client` reports the outdated URL.
        if self.agents.issuer_change(&self.row.id).is_some() {
            return Ok(());
        }
        require(
            observation.issuer.is_empty() || self.agents.uses_current_issuer(observation),
            || {
                let provider = if observation.has_local_issuer {
                    "its own provider"
                } else {
                    &observation.issuer
                };
                format!("users log in at {provider}, where no lock blocks them")
            },
        )
    }

    /// A cluster that logs users in here needs an OIDC client that exists and is linked to it. The
    /// login must also work.
    fn client(&self) -> Check {
        self.require_admin_access()?;
        let observation = self.observation()?;
        self.usable_login(observation)?;
        if observation.issuer.is_empty() || !self.agents.uses_current_issuer(observation) {
            return Ok(());
        }

        let id = &observation.client_id;
        require(self.agents.identity.clients.get(id).is_some(), || {
            format!("its OIDC client {id} does not exist, so nobody can log in")
        })?;
        require(self.row.clients.contains(id), || {
            format!(
                "its OIDC client {id} is not linked, so changes of groups and rotations miss it"
            )
        })
    }

    /// Fails if nobody can log in, because of pachd's issuer, client secret or redirect URI.
    fn usable_login(&self, observation: &ClusterObservation) -> Check {
        if !self.agents.entry.has(Feature::CompleteConditions) {
            return Ok(());
        }

        let fail =
            |cause: &str| Err(ConditionOutcome::Failed(format!("{cause}, so nobody can log in")));
        let had_login = !self.row.clients.is_empty() && !self.row.issuer.is_empty();
        if had_login && observation.issuer.is_empty() {
            return fail("pachd has lost its login");
        }
        if let Some(change) = self.agents.issuer_change(&self.row.id) {
            return fail(&format!("pachd has not moved to Muster's new issuer {}", change.current));
        }
        if !observation.login_problem.is_empty() {
            return fail(&format!("pachd cannot use its issuer ({})", observation.login_problem));
        }
        self.client_mismatch(observation).map_or(Ok(()), |cause| fail(&cause))
    }

    /// How pachd's settings differ from those of its OIDC client.
    fn client_mismatch(&self, observation: &ClusterObservation) -> Option<String> {
        let id = &observation.client_id;
        let client = self.agents.identity.clients.get(id)?;
        if !self.agents.uses_current_issuer(observation) || !self.row.clients.contains(id) {
            return None;
        }
        if observation.has_wrong_client_secret {
            return Some(format!("pachd has a wrong secret of its OIDC client {id}"));
        }
        let redirect = &observation.redirect_uri;
        let is_registered = client.redirect_uris.iter().any(|uri| stored_form(uri) == *redirect);
        if !redirect.is_empty() && !is_registered {
            return Some(format!("its OIDC client {id} lacks pachd's redirect URI {redirect}"));
        }
        None
    }

    /// Why this server will refuse each login that pachd starts.
    pub(super) fn login_refusal(&self) -> Option<String> {
        self.require_admin_access().ok()?;
        let observation = self.observation().ok()?;
        let id = &observation.client_id;
        let uses_muster =
            !observation.issuer.is_empty() && self.agents.uses_current_issuer(observation);
        if uses_muster && self.agents.identity.clients.get(id).is_none() {
            return Some(format!("its OIDC client {id} does not exist"));
        }
        self.client_mismatch(observation)
    }

    /// Whether pachd has a license that may come from another server. There are two signs: the
    /// license expires at another time than this server's, or pachd has sent no heartbeat for more
    /// than `grace_periods`.
    fn is_license_source_in_doubt(
        &self,
        observation: &ClusterObservation,
        grace_periods: u64,
    ) -> bool {
        if observation.license_expires == 0 {
            return false;
        }

        let license = self.agents.licensing.record();
        let mut expiries = license
            .into_iter()
            .flat_map(|license| [license.expires, effective_expiry(license)])
            .flatten();
        let has_same_license = expiries.any(|expiry| expiry.seconds == observation.license_expires);

        let absence = self.now - self.row.pachd_seen();
        let absence_max = self.agents.monitoring.grace().times(grace_periods);
        !has_same_license || absence > absence_max
    }

    pub(super) fn wants_heartbeat(&self) -> bool {
        self.observation().is_ok_and(|observation| {
            self.is_license_source_in_doubt(observation, PACHD_LATE_PERIODS)
        })
    }

    fn license_server(&self) -> Check {
        let observation = self.observation()?;
        let has_license = observation.license_expires != 0;
        let needs_license = !observation.license_state.is_empty();
        // The license server is recognized by the expiry of the license, and there is none to read.
        if needs_license && !has_license {
            return Err(NOT_READABLE);
        }
        if has_license && self.report.license != self.agents.management.counters.license_revision {
            return Err(ConditionOutcome::Pending("pachd has not fetched the current license"));
        }
        require(
            !self.is_license_source_in_doubt(observation, PACHD_MISSING_PERIODS),
            || "pachd does not get its license from this Muster",
        )
    }

    /// The agent knows this without pachd.
    fn settings(&self) -> Check {
        require_no_problem(&self.report.observation.as_ref().ok_or(NOT_OBSERVED)?.settings_problem)
    }

    /// Fails if pachd has `Refused` a change of a role, if a withdrawn role has come back, or if
    /// the agent of an earlier release has `Kept` the last administrator after its policy ended.
    /// Other drift is no failure. For example, a role stays on purpose if the agent has not bound
    /// it itself.
    fn roles(&self) -> Check {
        self.require_admin_access()?;
        let failing_kinds = [DriftKind::Refused, DriftKind::Kept].map(i32::from);
        for drift in &self.report.drift {
            let has_returned =
                self.agents.entry.has(Feature::ExactIdentities) && drift.detail == ROLE_RETURNED;
            require(!has_returned && !failing_kinds.contains(&drift.kind), || {
                format!(
                    "the role {} of {} differs from the policies: {}",
                    drift.role, drift.principal, drift.detail
                )
            })?;
        }
        Ok(())
    }
}
