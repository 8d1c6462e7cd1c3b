//! The command that stores a license.

use std::sync::Arc;

use muster_log::{
    ActivateLicense, FleetEventKind, License, LicenseActivated, Rejection, RejectionKind,
};
use muster_pachyderm::auth_v2::Permission;
use muster_system::saturating_cast;

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::events::Event;
use crate::fleet::OWN_ID;
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner, rejection};

/// Stores a license. The server's own enterprise state changes with this entry, not at the next
/// heartbeat.
impl ReplicatedCommand for ActivateLicense {
    type Owner = owner::License;
    type Reply = LicenseActivated;

    const ACCESS: AccessRule = AccessRule::PermissionIfAuthOn(Permission::ClusterLicenseActivate);
    const RPC: Option<Rpc> = Some(rpcs::LICENSE_ACTIVATE);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("license".to_owned())
    }

    fn execute(
        &self,
        state: &mut State,
        caller: &Principal,
    ) -> Result<LicenseActivated, Rejection> {
        let license = Arc::new(validated(self.license.as_ref())?);

        state.enterprise.update_license(&license);
        let expires = license.expires;
        // After `DeleteAll`, clients register the server themselves, which fails if the entry exists.
        let repairs =
            state.is_unregistered() || (state.auth.is_on() && state.licensing.record().is_some());
        state.licensing.set(license);
        if repairs {
            state.repair_own_registration(caller);
        }
        let event = Event::new(FleetEventKind::LicenseChanged).by(caller.name());
        state.events.record(state.entry(), event);
        Ok(LicenseActivated { expires })
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.licensing.record() != after.licensing.record()
            || before.cluster_changed(after, OWN_ID)
    }
}

pub(super) fn validated(license: Option<&License>) -> Result<License, Rejection> {
    let incomplete = |part| rejection::with_subject(RejectionKind::CommandIncomplete, part);
    let license = license.ok_or_else(|| incomplete("license"))?;
    let expires = license.expires.ok_or_else(|| incomplete("expires"))?;
    if !(0..1_000_000_000).contains(&expires.nanos) {
        return Err(incomplete("expires"));
    }
    check_activation_code(license)?;
    limits::check_text("customer", &license.customer, limits::CLAIM_BYTES_MAX)?;
    Ok(license.clone())
}

/// Exactly one of the two forms must be set: plaintext or encrypted. Plaintext may have line
/// breaks, so only its length is checked.
fn check_activation_code(license: &License) -> Result<(), Rejection> {
    let clear = &license.activation_code;
    let sealed = &license.activation_code_sealed;
    if clear.is_empty() && sealed.is_empty() {
        return Err(rejection::with_subject(RejectionKind::FieldEmpty, "activation_code"));
    }
    if !clear.is_empty() && !sealed.is_empty() {
        return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "activation_code"));
    }
    if clear.len() > limits::ACTIVATION_CODE_BYTES_MAX
        || sealed.len() > limits::ACTIVATION_CODE_BYTES_MAX + limits::ENCRYPTION_OVERHEAD_BYTES_MAX
    {
        return Err(Rejection {
            subject: "activation_code".to_owned(),
            ..rejection::limit_exceeded(
                RejectionKind::FieldTooLong,
                saturating_cast::<u64>(limits::ACTIVATION_CODE_BYTES_MAX),
            )
        });
    }
    Ok(())
}
