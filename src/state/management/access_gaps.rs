//! Why the access report of a cluster is missing or may be wrong.

use muster_log::AccessReading;

use super::Agents;
use crate::LogTime;

const OLD_AGENT: &str = "its agent is too old: upgrade it";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapKind {
    Unmanaged,
    Stale,
    Pending,
    Partial,
}

impl<'a> Agents<'a> {
    pub fn access_reading(self, id: &str) -> Option<&'a AccessReading> {
        self.management.clusters.report(id)?.observation.as_ref()?.access.as_ref()
    }

    pub fn access_gap(self, id: &str, now: LogTime) -> Option<(GapKind, String)> {
        self.outdated_access(id, now).or_else(|| self.incomplete_access(id))
    }

    pub fn outdated_access(self, id: &str, now: LogTime) -> Option<(GapKind, String)> {
        let Some(conditions) = self.conditions(id, now) else {
            return Some((GapKind::Unmanaged, "it has no agent".to_owned()));
        };
        if let Some(failure) = conditions.basic_failure() {
            return Some((GapKind::Stale, failure.to_owned()));
        }
        let Some(reading) = self.access_reading(id) else {
            return Some((GapKind::Stale, OLD_AGENT.to_owned()));
        };
        if !reading.problem.is_empty() {
            return Some((GapKind::Stale, reading.problem.clone()));
        }

        let row = self.management.clusters.get(id)?;
        let report = self.management.access_reports.get(id);
        if row.access_request != reading.request
            || report.is_none_or(|it| it.digest() != reading.digest)
        {
            return Some((GapKind::Pending, "its agent has not answered yet".to_owned()));
        }
        None
    }

    pub fn incomplete_access(self, id: &str) -> Option<(GapKind, String)> {
        let report = self.management.access_reports.get(id)?.completeness();
        if !report.omission.is_empty() {
            return Some((GapKind::Partial, report.omission.clone()));
        }
        (!report.has_exact_groups).then(|| (GapKind::Stale, OLD_AGENT.to_owned()))
    }
}
