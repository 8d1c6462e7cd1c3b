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
        for one in LicenseExpiryStatus::ALL {
            let gauge = metrics::gauge!("muster_license_state", "state" => one.name());
            gauge.set(if one == status { 1.0 } else { 0.0 });
        }
        self.check_code(server.replica.code_cipher().is_undecryptable(&state));
        if self.last_status.replace(status) == Some(status) {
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

    /// Reports if this replica cannot decrypt the activation code, because it has no data key or
    /// another one than the replica that stored it.
    fn check_code(&mut self, is_undecryptable: bool) {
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
        match state.license_state(now) {
            LicenseState::Expired => LicenseExpiryStatus::Expired,
            LicenseState::None | LicenseState::Active | LicenseState::HeartbeatFailed => {
                LicenseExpiryStatus::Active
            }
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
