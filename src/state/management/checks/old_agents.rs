//! The checks of a report without an observation, which an agent or a replica of an earlier release causes.
//!
//! If pachd refuses such an agent's token, for example, the report says so only in the text of its one
//! problem. What the rest of the report does not show has the outcome `Unknown`.

use muster_log::ConditionKind as Kind;

use super::{Check, Checks, NOT_OBSERVED, require, require_no_problem};

impl Checks<'_> {
    /// None if the ordinary check of this condition applies.
    pub(super) fn check_without_observation(&self, kind: Kind) -> Option<Check> {
        Some(match kind {
            Kind::Pachd => self.pachd_by_last_heartbeat(),
            Kind::Auth => self.fail_if_report_says("the auth service is not activated"),
            Kind::Token => self.fail_if_report_says("does not accept the agent"),
            Kind::Locks => self.require_working_agent().and_then(|()| self.require_all_locks()),
            Kind::Policies => {
                self.require_working_agent().and_then(|()| self.require_current_policies())
            }
            Kind::Login => self.login_without_observation(),
            _ => return None,
        })
    }

    /// The heartbeat may be outdated, so its problem counts only if the report has a problem too.
    fn pachd_by_last_heartbeat(&self) -> Check {
        if self.report.problem.is_empty() {
            return Ok(());
        }
        require_no_problem(self.cluster.problem())
    }

    fn fail_if_report_says(&self, text: &str) -> Check {
        let problem = &self.report.problem;
        require(!problem.contains(text), || problem)?;
        Err(NOT_OBSERVED)
    }

    fn require_working_agent(&self) -> Check {
        self.require_admin_access()?;
        require_no_problem(&self.report.problem)
    }

    /// Looks for signs of another identity provider in what this server itself knows of the
    /// cluster.
    fn login_without_observation(&self) -> Check {
        self.require_admin_access()?;
        let client = self.cluster.client_id();
        if !client.is_empty() {
            require(self.agents.identity.clients.get(client).is_some(), || {
                format!("users log in with the client {client}, which Muster does not have")
            })?;
        }
        // Without a linked client, the cluster may have a provider that gives locked users new
        // tokens. The agent of an earlier release revokes tokens only until the ID tokens from
        // before the lock have expired.
        if self.row.clients.is_empty() {
            require(
                !self.agents.management.locks.has_lock_older_than_id_tokens(self.now),
                || "it may have a login of its own, and its agent of an earlier release has stopped revoking",
            )?;
        }
        Err(NOT_OBSERVED)
    }
}
