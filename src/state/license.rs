//! The stored license, and when it ends.

use std::sync::Arc;

use muster_log::{License, LicenseState, Rejection, RejectionKind};
use prost_types::Timestamp;

use crate::rejection;
use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct StoredLicense {
    record: Option<Arc<License>>,
}

impl StoredLicense {
    /// The stored license, expired or not.
    pub fn record(&self) -> Option<&Arc<License>> {
        self.record.as_ref()
    }

    /// NONE, ACTIVE or EXPIRED at `now`.
    pub fn state(&self, now: LogTime) -> LicenseState {
        match &self.record {
            None => LicenseState::None,
            Some(license) if is_expired(license, now) => LicenseState::Expired,
            Some(_) => LicenseState::Active,
        }
    }

    pub(super) fn require_active(&self, now: LogTime) -> Result<&Arc<License>, Rejection> {
        match &self.record {
            Some(license) if !is_expired(license, now) => Ok(license),
            _ => Err(Rejection {
                license_state: self.state(now).into(),
                ..rejection::new(RejectionKind::LicenseNotActive)
            }),
        }
    }

    pub(super) fn set(&mut self, license: Arc<License>) {
        self.record = Some(license);
    }

    pub(super) fn remove(&mut self) {
        self.record = None;
    }
}

pub fn is_encrypted(license: &License) -> bool {
    !license.activation_code_sealed.is_empty()
}

pub(super) fn is_expired(license: &License, now: LogTime) -> bool {
    effective_expiry(license).is_none_or(|end| now.is_after(&end))
}

/// Whether the license has expired but its grace period has not: all features stay active, and
/// users are warned.
pub fn is_in_grace(license: &License, now: LogTime) -> bool {
    license.expires.is_some_and(|expires| now.is_after(&expires)) && !is_expired(license, now)
}

pub fn effective_expiry(license: &License) -> Option<Timestamp> {
    let expires = license.expires?;
    let grace = i64::from(license.grace_days.unwrap_or(0)) * 24 * 60 * 60;
    if grace == 0 {
        return Some(expires);
    }
    Some(Timestamp { seconds: expires.seconds.saturating_add(grace).min(LAST_SECOND), ..expires })
}

/// End of the year 9999, the last second that all clients can display.
const LAST_SECOND: i64 = 253_402_300_799;
