//! The commands with which the server registers in its own fleet, and sends itself heartbeats.

use std::sync::Arc;

use bytes::Bytes;
use muster_log::{
    ActivateEnterprise, Beat, BeatOutcome, BootstrapEnterprise, DeactivateEnterprise,
    EnterpriseState, HeartbeatEnterprise, License, Rejection, RejectionKind,
};
use muster_pachyderm::auth_v2::Permission;

use super::accept_heartbeats::record_heartbeat;
use super::clusters::check_registration;
use super::license::validated;
use super::own_entry::upsert;
use crate::access::AccessRule::{self, PermissionIfAuthOn};
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::enterprise::LicenseRegistration;
use crate::fleet::attributes::check_heartbeat;
use crate::license::StoredLicense;
use crate::quarantine::Quarantine;
use crate::rpcs::{self, Rpc};
use crate::time::LogTime;
use crate::{State, limits, owner, rejection, secret};

impl State {
    /// The server's own heartbeat, with its auth state.
    fn own_heartbeat(&self, heartbeat: Beat) -> Beat {
        let is_on = self.auth.is_on();
        let configuration = if is_on { self.auth.configuration() } else { None };
        let client_id = configuration.map(|it| it.client_id.clone());
        Beat { auth_enabled: is_on, client_id: client_id.unwrap_or_default(), ..heartbeat }
    }

    /// Whether the server's own registration changed, except for the time of its heartbeat.
    pub(super) fn registration_changed(&self, after: &State) -> bool {
        let own = |state: &State| {
            let registration = state.enterprise.registration().cloned();
            registration.map(|it| LicenseRegistration { last_heartbeat: LogTime::NEVER, ..it })
        };
        own(self) != own(after)
    }
}

/// Sends a first heartbeat with the given ID and secret, and stores the registration if it
/// succeeds.
impl ReplicatedCommand for ActivateEnterprise {
    type Owner = owner::License;
    type Reply = ();

    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterEnterpriseActivate);
    const RPC: Option<Rpc> = Some(rpcs::ENTERPRISE_ACTIVATE);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("enterprise".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let heartbeat = self.beat.as_ref();
        let heartbeat = heartbeat
            .ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "beat"))?;
        let heartbeat = state.own_heartbeat(heartbeat.clone());

        limits::check_text("license_server", &self.license_server, limits::TEXT_BYTES_MAX)?;
        let secret = secret::read("secret_digest", &heartbeat.secret_digest)?;
        if !state.fleet.accepts_secret(&heartbeat.id, &secret, state.time) {
            return Err(credentials_invalid(&state.quarantine, &heartbeat.id));
        }
        check_heartbeat(&heartbeat)?;
        let license = require_license(&state.licensing)?;

        record_heartbeat(state, &heartbeat);
        state.enterprise.set(LicenseRegistration {
            license_server: self.license_server.clone(),
            id: heartbeat.id.clone(),
            last_heartbeat: state.time,
            secret,
            license: Some(license),
            secret_sealed: Bytes::new(),
        });
        Ok(())
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.registration_changed(after)
    }
}

impl ReplicatedCommand for DeactivateEnterprise {
    type Owner = owner::License;
    type Reply = ();

    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterEnterpriseDeactivate);
    const RPC: Option<Rpc> = Some(rpcs::ENTERPRISE_DEACTIVATE);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("enterprise".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.enterprise.registration = None;
        Ok(())
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.registration_changed(after)
    }
}

/// The rejection for an ID and secret that are not in the fleet.
fn credentials_invalid(quarantine: &Quarantine, id: &str) -> Rejection {
    // The rejection contains the ID, which must be within its limits.
    if let Err(rejection) = limits::check_text("id", id, limits::TEXT_BYTES_MAX) {
        return rejection;
    }
    let kind = if quarantine.is_active() {
        RejectionKind::Quarantined
    } else {
        RejectionKind::IdOrSecretInvalid
    };
    rejection::with_subject(kind, id)
}

fn require_license(licensing: &StoredLicense) -> Result<Arc<License>, Rejection> {
    licensing.record().map(Arc::clone).ok_or_else(|| rejection::new(RejectionKind::LicenseAbsent))
}

/// The server's heartbeat to itself. If a caller requests it and the fleet does not have this ID
/// and secret, the enterprise state becomes `HEARTBEAT_FAILED`. A heartbeat of the timer leaves the
/// state as it is, so that deleting the server's own entry by mistake locks no users out. So
/// does a missing license.
impl ReplicatedCommand for HeartbeatEnterprise {
    type Owner = owner::License;
    type Reply = EnterpriseState;

    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterEnterpriseHeartbeat);
    const RPC: Option<Rpc> = Some(rpcs::ENTERPRISE_HEARTBEAT);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const IS_PERIODIC: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("enterprise".to_owned())
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<EnterpriseState, Rejection> {
        let registration = state.enterprise.registration();
        let registration =
            registration.ok_or_else(|| rejection::new(RejectionKind::EnterpriseNotActivated))?;
        let heartbeat = state.own_heartbeat(Beat {
            id: registration.id.clone(),
            secret_digest: registration.secret.to_vec().into(),
            version: self.version.clone(),
            ..Beat::default()
        });

        // The server was connected to another license server after this command was proposed.
        if registration.is_remote() {
            return Ok(current_state(state));
        }
        check_heartbeat(&heartbeat)?;

        let mut registration = registration.clone();
        match record_heartbeat(state, &heartbeat) {
            BeatOutcome::Recorded => {
                registration.license = state.licensing.record().map(Arc::clone);
                registration.last_heartbeat = state.time;
            }
            BeatOutcome::IdOrSecretInvalid if state.quarantine.is_active() => {
                return Err(credentials_invalid(&state.quarantine, &heartbeat.id));
            }
            BeatOutcome::IdOrSecretInvalid if matches!(caller, Principal::Internal(_)) => (),
            BeatOutcome::IdOrSecretInvalid => registration.license = None,
            BeatOutcome::LicenseAbsent => {
                return Err(rejection::new(RejectionKind::LicenseAbsent));
            }
            BeatOutcome::FieldInvalid | BeatOutcome::Quarantined | BeatOutcome::Unspecified => {
                return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "beat"));
            }
        }
        state.enterprise.set(registration);
        Ok(current_state(state))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.registration_changed(after)
    }
}

fn current_state(state: &State) -> EnterpriseState {
    let state = state.enterprise.state(state.time).into();
    EnterpriseState { state }
}

/// Applies the license and the server's registration from the environment. Idempotent: each replica
/// does this at every start. An expired license is stored too.
impl ReplicatedCommand for BootstrapEnterprise {
    type Owner = owner::License;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("license, enterprise".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let license = validated(self.license.as_ref())?;
        let cluster = self.cluster.as_ref();
        let cluster = cluster
            .ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "cluster"))?;
        let secret = check_registration(cluster)?;
        limits::check_text("license_server", &self.license_server, limits::TEXT_BYTES_MAX)?;

        let license = match state.licensing.record() {
            Some(stored) if **stored == license => Arc::clone(stored),
            _ => Arc::new(license),
        };
        state.licensing.set(Arc::clone(&license));
        upsert(&mut state.monitor(), cluster, secret, &Principal::Unauthenticated);
        let last_heartbeat = match state.enterprise.registration() {
            Some(registration) if registration.id == cluster.id => registration.last_heartbeat,
            _ => LogTime::NEVER,
        };
        state.enterprise.set(LicenseRegistration {
            license_server: self.license_server.clone(),
            id: cluster.id.clone(),
            last_heartbeat,
            secret,
            license: Some(license),
            secret_sealed: Bytes::new(),
        });
        Ok(())
    }
}
