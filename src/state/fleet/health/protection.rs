//! The *protection* of a managed cluster: when its agent last renewed its report, and which
//! conditions fail. The *cause* is the one condition that the incident of the cluster names.

use muster_hooks::mutant;
use muster_log::{ConditionKind, FailedCondition, Protection};

use super::conditions::AGENT_SILENT;
use super::record::ClusterHealth;
use crate::LogTime;
use crate::time::DurationExt as _;

/// For how many periods a report is believed.
const VALID_PERIODS: u64 = 2;

pub(crate) fn is_expired(protection: &Protection, now: LogTime) -> bool {
    let age = now - protection.renewed();
    age > protection.period().times(VALID_PERIODS) && !mutant!(ReportEverlasting)
}

impl ClusterHealth {
    pub fn protection(&self) -> Option<&Protection> {
        self.irregular.as_ref()?.protection.as_deref()
    }

    fn protection_mut(&mut self) -> Option<&mut Protection> {
        self.irregular.as_mut()?.protection.as_deref_mut()
    }

    pub(crate) fn set_protection(&mut self, protection: Protection) {
        self.irregular.get_or_insert_default().protection = Some(Box::new(protection));
    }

    /// The condition that makes the cluster unprotected, as of the last evaluation.
    pub fn unprotected_cause(&self) -> Option<ConditionKind> {
        let cause = self.protection()?.cause();
        if cause == ConditionKind::Unspecified { None } else { Some(cause) }
    }

    /// The detail of the condition that makes the cluster unprotected.
    pub(crate) fn unprotected_reason(&self) -> &str {
        let mut failures =
            self.protection().into_iter().flat_map(|protection| &protection.failures);
        failures
            .find(|failure| Some(failure.kind()) == self.unprotected_cause())
            .map_or("", |failure| &failure.detail)
    }

    /// Stores the cause that an evaluation has found. A new cause announces all current failures.
    pub(crate) fn record_unprotected_cause(&mut self, cause: Option<ConditionKind>) {
        let Some(protection) = self.protection_mut() else { return };
        if cause == Some(ConditionKind::Agent) && protection.cause() != ConditionKind::Agent {
            // The absence is stored as a failure, so that an outage cannot excuse it afterwards.
            let kind = ConditionKind::Agent.into();
            let detail = AGENT_SILENT.to_owned();
            protection
                .failures
                .insert(0, FailedCondition { kind, detail, ..FailedCondition::default() });
        }

        let cause = cause.unwrap_or_default();
        if cause != protection.cause() {
            // Failures that begin together have one incident, which names the most basic one.
            for failure in &mut protection.failures {
                failure.is_unannounced = false;
            }
        }
        protection.set_cause(cause);
    }
}
