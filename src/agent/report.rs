//! What the agent reports with its heartbeats.

use muster_types::heartbeat_metadata::REPORT_BYTES_MAX;
use muster_types::v1::{AgentReport, ProbeResult};
use prost::Message as _;

use super::pachd::Pachd;
use super::probes::Probes;
use super::record::PachdStatus;

/// The settings for the content of heartbeats.
#[derive(Debug)]
pub(super) struct ReportSettings {
    /// The reported version if there is no pachd, or until it has responded.
    pub(super) version: String,
    /// The part of the report that never changes. Each heartbeat adds the current problem.
    pub(super) report: AgentReport,
    pub(super) pachd: Option<Pachd>,
    pub(super) probes: Probes,
}

/// The content of one heartbeat, except for the credentials.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct HeartbeatContent {
    pub(super) version: String,
    pub(super) auth_enabled: bool,
    pub(super) report: AgentReport,
}

impl ReportSettings {
    /// `pachd` is the last known status. `problem` says why pachd cannot be used now, or is empty.
    pub(super) fn content(
        &self,
        pachd: Option<&PachdStatus>,
        problem: String,
        probes: Vec<ProbeResult>,
    ) -> HeartbeatContent {
        let mut report = AgentReport { problem, probes, ..self.report.clone() };
        // Many labels may leave no room, and the server would ignore the problem with the whole report.
        if report.encoded_len() > REPORT_BYTES_MAX {
            report.probes.clear();
        }
        HeartbeatContent {
            version: pachd.map_or(&self.version, |status| &status.version).clone(),
            auth_enabled: pachd.is_some_and(|status| status.auth_enabled),
            report,
        }
    }
}
