//! Keeps a cluster enrolled when its deployment ID or the issuer of this server changes, and
//! notices a copy of the cluster.
//!
//! An *observation* is the part of a report that says what the agent has read from pachd. A
//! *reporter* is one run of an agent, from its start to its end.

use std::fmt;

use muster_log::ClusterObservation;
use muster_types::v1::IssuerChange;

use super::rotation::agent_name;
use super::stored_report::stored_form;
use super::{AgentHandler, Agents};
use crate::LogTime;
use crate::level::Feature;
use crate::time::DurationExt as _;

/// How many reporters are stored for a cluster. More copies than this could report in turn
/// unnoticed.
const REPORTERS_MAX: usize = 8;

/// For how many report periods a second agent counts as running after it was noticed. Each running
/// agent reports at least twice in that time.
const SECOND_AGENT_PERIODS: u64 = 2;

impl AgentHandler<'_> {
    /// Updates the reporters, the deployment ID and the issuer of a cluster from the report that
    /// its agent has just sent or renewed.
    pub(super) fn follow_cluster(&mut self, id: &str) {
        if !self.entry.has(Feature::LastingEnrollments) {
            return;
        }

        let report = self.management.clusters.report(id);
        let Some(observation) = report.and_then(|report| report.observation.clone()) else {
            return;
        };
        self.note_reporter(id, &observation);

        // Only a pachd with the enrolled database accepts the agent's token. Any other pachd may
        // belong to a different cluster.
        let accepts_agent = observation.pachd_problem.is_empty()
            && !observation.is_auth_off
            && !observation.is_token_refused;
        if !accepts_agent {
            return;
        }
        self.adopt_deployment(id, &observation.deployment_id);
        if self.agents().uses_current_issuer(&observation) {
            self.note_current_issuer(id);
        }
    }

    /// Records which agent has reported. An agent takes a new name at each start, so a name that
    /// returns after another one shows that two agents run at the same time.
    fn note_reporter(&mut self, id: &str, observation: &ClusterObservation) {
        let Some(row) = self.management.clusters.get(id) else { return };
        // The agents of earlier releases have no name, and can only be told apart by their pachd.
        let reporter = if observation.agent_instance.is_empty() {
            &observation.deployment_id
        } else {
            &observation.agent_instance
        };
        if reporter.is_empty() || row.reporters.last() == Some(reporter) {
            return;
        }

        let now = self.entry.time;
        self.management.clusters.modify(id, |row| {
            if row.reporters.contains(reporter) {
                row.set_second_agent_seen(now);
                row.reporters.retain(|earlier| earlier != reporter);
            }
            if row.reporters.len() >= REPORTERS_MAX {
                row.reporters.remove(0);
            }
            row.reporters.push(reporter.clone());
        });
    }

    /// Registers the deployment ID that the agent has observed, because Pachyderm's chart by
    /// default generates another ID at each upgrade. While two agents report, the ID may belong to
    /// a copy, and is not adopted.
    fn adopt_deployment(&mut self, id: &str, observed_id: &str) {
        let Some(cluster) = self.fleet.get(id) else { return };
        let registered_id = stored_form(cluster.deployment_id());
        if observed_id.is_empty()
            || observed_id == registered_id
            || self.agents().second_agent(id, self.entry.time).is_some()
        {
            return;
        }

        // The empty texts leave both addresses of the cluster unchanged.
        self.fleet.modify(id, |cluster| cluster.set_addresses("", "", observed_id));
        let change = format!("has the new deployment ID {observed_id}");
        self.events.record_update(self.entry, self.fleet, id, &agent_name(id), &change);
    }

    /// Records that the cluster uses this server's issuer, so that a later change can be
    /// recognized.
    pub(crate) fn note_current_issuer(&mut self, id: &str) {
        if !self.entry.has(Feature::LastingEnrollments) {
            return;
        }

        let Some(config) = self.identity.config() else { return };
        if self.management.clusters.get(id).is_some_and(|row| row.issuer != config.issuer) {
            self.management.clusters.modify(id, |row| row.issuer.clone_from(&config.issuer));
        }
    }
}

/// The names of two agents that report with the same credentials, as the copy of a cluster does. This
/// server cannot tell which one is the original.
#[derive(Clone, Copy, Debug)]
pub struct TwoAgents<'a>(&'a [String]);

impl fmt::Display for TwoAgents<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "two agents report with the same credentials: {}", self.0.join(", and "))
    }
}

impl<'a> Agents<'a> {
    /// Nothing that such an agent writes may replace what the other one needs.
    pub fn second_agent(self, id: &str, now: LogTime) -> Option<TwoAgents<'a>> {
        let row = self.management.clusters.get(id)?;
        let age_max = self.report_period().times(SECOND_AGENT_PERIODS);
        let (_, last_two) = row.reporters.split_at(row.reporters.len().saturating_sub(2));
        (now - row.second_agent_seen()? <= age_max).then_some(TwoAgents(last_two))
    }

    /// Whether the cluster logs users in at the issuer that this server has now.
    pub(super) fn uses_current_issuer(self, observation: &ClusterObservation) -> bool {
        let Some(config) = self.identity.config() else { return false };
        !observation.has_local_issuer && stored_form(&config.issuer) == observation.issuer
    }

    /// The request to an agent to move its cluster from this server's previous issuer to the
    /// current one. Any other issuer was chosen at the cluster, so the agent must not replace it.
    pub(super) fn issuer_change(self, id: &str) -> Option<IssuerChange> {
        let row = self.management.clusters.get(id)?;
        let observation = row.report.as_ref()?.observation.as_ref()?;
        let current = &self.identity.config()?.issuer;

        let has_issuer_changed =
            !row.issuer.is_empty() && !current.is_empty() && row.issuer != *current;
        let uses_previous =
            !observation.has_local_issuer && observation.issuer == stored_form(&row.issuer);
        if !has_issuer_changed || !uses_previous {
            return None;
        }
        Some(IssuerChange { previous: row.issuer.clone(), current: current.clone() })
    }
}
