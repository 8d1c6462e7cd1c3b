//! Keeps a cluster enrolled when its deployment ID or the issuer of this server changes, and
//! notices a copy of the cluster.

use muster_log::{ClusterObservation, ManagedCluster};
use muster_types::v1::IssuerChange;

use super::reports::observed_name;
use super::rotation::agent_name;
use crate::{LogTime, State};

/// The agents that a cluster remembers. More copies than this could report in turn unnoticed.
const REPORTERS_MAX: usize = 8;

/// Each running agent reports at least twice in this many periods.
const SECOND_AGENT_PERIODS: u64 = 2;

impl State {
    /// Draws the conclusions from the stored report, which an agent has just sent or renewed.
    pub(super) fn follow_cluster(&mut self, id: &str) {
        let report = self.management.clusters.report(id);
        let Some(seen) = report.and_then(|report| report.observation.clone()) else { return };
        self.note_reporter(id, &seen);

        // Only a pachd with the enrolled database accepts the agent's token.
        if !seen.pachd_problem.is_empty() || seen.is_auth_off || seen.is_token_refused {
            return;
        }
        self.adopt_deployment(id, &seen.deployment_id);
        if self.uses_current_issuer(&seen) {
            self.note_current_issuer(id);
        }
    }

    /// An agent that has stopped never reports again, because each start has its own name.
    fn note_reporter(&mut self, id: &str, seen: &ClusterObservation) {
        let Some(row) = self.management.clusters.get(id) else { return };
        // The agents of earlier releases have no name, and can only be told apart by their pachd.
        let reporter =
            if seen.agent_instance.is_empty() { &seen.deployment_id } else { &seen.agent_instance };
        if reporter.is_empty() || row.reporters.last() == Some(reporter) {
            return;
        }

        let now = self.time;
        self.management.clusters.modify(id, |row| {
            if row.reporters.contains(reporter) {
                row.second_agent_seen_us = now.0;
                row.reporters.retain(|earlier| earlier != reporter);
            }
            if row.reporters.len() >= REPORTERS_MAX {
                row.reporters.remove(0);
            }
            row.reporters.push(reporter.clone());
        });
    }

    pub(super) fn has_second_agent(&self, row: &ManagedCluster, now: LogTime) -> bool {
        let age = now.0.saturating_sub(row.second_agent_seen_us);
        row.second_agent_seen_us != 0
            && age <= self.report_period().saturating_mul(SECOND_AGENT_PERIODS)
    }

    /// By default, Pachyderm's chart generates another deployment ID at each upgrade.
    fn adopt_deployment(&mut self, id: &str, current: &str) {
        let Some(cluster) = self.fleet.get(id) else { return };
        let Some(row) = self.management.clusters.get(id) else { return };
        let previous = observed_name(cluster.deployment_id());
        if current.is_empty() || current == previous || self.has_second_agent(row, self.time) {
            return;
        }

        self.fleet.modify(id, |cluster| cluster.set_addresses("", "", current));
        let change = format!("has the new deployment ID {current}");
        self.fleet.record_update(id, &agent_name(id), &change);
    }

    pub(super) fn uses_current_issuer(&self, seen: &ClusterObservation) -> bool {
        let Some(config) = self.identity.config() else { return false };
        !seen.has_local_issuer && observed_name(&config.issuer) == seen.issuer
    }

    pub(super) fn note_current_issuer(&mut self, id: &str) {
        let Some(config) = self.identity.config() else { return };
        if self.management.clusters.get(id).is_some_and(|row| row.issuer != config.issuer) {
            self.management.clusters.modify(id, |row| row.issuer.clone_from(&config.issuer));
        }
    }

    /// Present while a cluster uses the previous issuer of this server. Any other issuer was chosen
    /// at the cluster, so the agent must leave it.
    pub(super) fn issuer_change(&self, id: &str) -> Option<IssuerChange> {
        let row = self.management.clusters.get(id)?;
        let seen = row.report.as_ref()?.observation.as_ref()?;
        let current = &self.identity.config()?.issuer;

        let has_changed = !row.issuer.is_empty() && !current.is_empty() && row.issuer != *current;
        let uses_previous = !seen.has_local_issuer && seen.issuer == observed_name(&row.issuer);
        if !has_changed || !uses_previous {
            return None;
        }
        Some(IssuerChange { previous: row.issuer.clone(), current: current.clone() })
    }
}
