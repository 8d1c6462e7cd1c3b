//! Reports the status of the license in metrics and in the log.

use muster_log::LicenseState;
use muster_state::license::is_in_grace;
use muster_state::{LogTime, State};

use crate::context::ServerContext;

#[derive(Debug, Default)]
pub(super) struct LicenseReport {
    /// The license status at the last check.
    last_status: Option<LicenseExpiryStatus>,
    /// Whether the code could not be decrypted at the last check.
    code_undecryptable: bool,
}

impl LicenseReport {
    /// Reports the license status in metrics, and its changes in the log.
    pub(super) fn check(&mut self, server: &ServerContext) {
        let state = server.reader.local();
        let now = server.now();
        let status = LicenseExpiryStatus::of(&state, now);

        for candidate in LicenseExpiryStatus::ALL {
            let gauge = metrics::gauge!("muster_license_state", "state" => candidate.name());
            gauge.set(if candidate == status { 1.0 } else { 0.0 });
        }
        self.report_decryption(server.replica.code_cipher().is_undecryptable(&state));

        let previous = self.last_status.replace(status);
        if previous == Some(status) {
            return;
        }
        match status {
            LicenseExpiryStatus::Expired => {
                tracing::error!("license expired, only administrators can sign in: renew it");
            }
            LicenseExpiryStatus::Grace => {
                tracing::warn!("license expired, in the grace period: renew it");
            }
            LicenseExpiryStatus::None => tracing::info!("no license activated"),
            LicenseExpiryStatus::Active => tracing::info!("license is active"),
        }
    }

    /// Reports whether the activation code is undecryptable, which the metric calls "closed". That
    /// happens if this replica lacks the data key with which the code was encrypted.
    fn report_decryption(&mut self, is_undecryptable: bool) {
        metrics::gauge!("muster_license_code_closed").set(if is_undecryptable { 1.0 } else { 0.0 });
        if is_undecryptable && !self.code_undecryptable {
            tracing::error!(
                "cannot decrypt the activation code of the license, so heartbeats fail: give this \
                 replica the same --data-key-file as the other replicas"
            );
        }
        self.code_undecryptable = is_undecryptable;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LicenseExpiryStatus {
    None,
    Active,
    /// Expired, but still valid for the days of grace.
    Grace,
    Expired,
}

impl LicenseExpiryStatus {
    const ALL: [LicenseExpiryStatus; 4] = [
        LicenseExpiryStatus::None,
        LicenseExpiryStatus::Active,
        LicenseExpiryStatus::Grace,
        LicenseExpiryStatus::Expired,
    ];

    fn of(state: &State, now: LogTime) -> LicenseExpiryStatus {
        let Some(license) = state.licensing().record() else { return LicenseExpiryStatus::None };
        if is_in_grace(license, now) {
            return LicenseExpiryStatus::Grace;
        }

        // A license exists, so its state is either expired or active.
        if state.license_state(now) == LicenseState::Expired {
            LicenseExpiryStatus::Expired
        } else {
            LicenseExpiryStatus::Active
        }
    }

    fn name(self) -> &'static str {
        match self {
            LicenseExpiryStatus::None => "none",
            LicenseExpiryStatus::Active => "active",
            LicenseExpiryStatus::Grace => "grace",
            LicenseExpiryStatus::Expired => "expired",
        }
    }
}
