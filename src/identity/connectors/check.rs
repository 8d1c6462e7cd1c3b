//! The result of checking a connector against its identity provider, without a login.

use super::{ConnectorError, ConnectorIdentity};

/// The steps up to and including the first one that failed.
#[derive(Debug, Default)]
pub struct CheckReport {
    pub steps: Vec<CheckStep>,
    /// The issuer of a connector for jobs. Several connectors may have the same one.
    pub token_issuer: Option<String>,
    /// The failed step has only examined a sample of entries, or cached keys make up for it.
    pub may_logins_work: bool,
    /// The user that the check was asked to find, as a login would return it.
    pub user: Option<ConnectorIdentity>,
    /// Problems that do not prevent logins.
    pub warnings: Vec<String>,
    /// When logins will fail because a certificate expires, in seconds since the Unix epoch.
    pub certificate_expires_at: Option<u64>,
}

#[derive(Debug)]
pub struct CheckStep {
    /// What was tried. Contains no secrets.
    pub action: String,
    pub error: Option<ConnectorError>,
}

impl CheckReport {
    pub fn failed(action: &str, error: ConnectorError) -> CheckReport {
        let mut report = CheckReport::default();
        report.record::<()>(action, Err(error));
        report
    }

    /// Adds a step. None if it failed.
    pub(super) fn record<T>(
        &mut self,
        action: impl Into<String>,
        result: Result<T, ConnectorError>,
    ) -> Option<T> {
        self.steps.push(CheckStep { action: action.into(), error: result.as_ref().err().cloned() });
        result.ok()
    }
}
