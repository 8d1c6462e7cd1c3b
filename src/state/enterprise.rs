//! The server's own registration, in its own fleet or with another license server
//! (`license_server_link`), and its enterprise state.

use std::sync::Arc;

use bytes::Bytes;
use muster_log::{License, LicenseState};

use crate::license;
use crate::secret::Digest;
use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct Enterprise {
    pub(crate) registration: Option<Arc<LicenseRegistration>>,
}

/// The server's registration with a license server, and the license from there.
#[derive(Clone, Debug, PartialEq)]
pub struct LicenseRegistration {
    /// Address of the license server; it may be this server itself.
    pub license_server: String,
    pub id: String,
    pub last_heartbeat: LogTime,
    pub(super) secret: Digest,
    /// Determines the enterprise state; none = the last heartbeat failed.
    pub(super) license: Option<Arc<License>>,
    /// Encrypted secret for another license server; empty if the server is its own license server.
    pub(super) secret_sealed: Bytes,
}

impl LicenseRegistration {
    /// Whether the license comes from another server.
    pub fn is_remote(&self) -> bool {
        !self.secret_sealed.is_empty()
    }

    pub fn secret_sealed(&self) -> &[u8] {
        &self.secret_sealed
    }
}

impl Enterprise {
    pub fn registration(&self) -> Option<&LicenseRegistration> {
        self.registration.as_deref()
    }

    pub fn license(&self) -> Option<&License> {
        self.registration.as_ref()?.license.as_deref()
    }

    pub fn state(&self, now: LogTime) -> LicenseState {
        match &self.registration {
            None => LicenseState::None,
            Some(registration) => match &registration.license {
                None => LicenseState::HeartbeatFailed,
                Some(license) if license::is_expired(license, now) => LicenseState::Expired,
                Some(_) => LicenseState::Active,
            },
        }
    }

    /// Applies a newly activated license, unless the last heartbeat failed or the license comes
    /// from another server.
    pub(super) fn update_license(&mut self, license: &Arc<License>) {
        let Some(registration) = &mut self.registration else {
            return;
        };
        if registration.license.is_some() && !registration.is_remote() {
            Arc::make_mut(registration).license = Some(Arc::clone(license));
        }
    }

    pub(super) fn set(&mut self, registration: LicenseRegistration) {
        self.registration = Some(Arc::new(registration));
    }

    pub(super) fn registration_mut(&mut self) -> Option<&mut LicenseRegistration> {
        self.registration.as_mut().map(Arc::make_mut)
    }
}
