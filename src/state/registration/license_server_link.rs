//! Registration with another license server, whose responses determine the enterprise state.
//!
//! An actor sends the heartbeats and proposes a command for each response. While the license server
//! is unreachable, the last license stays valid until it expires (fail open).

use std::sync::Arc;

use muster_log::{
    EnterpriseState, JoinLicenseServer, LicenseServerTie, Rejection, RejectionKind,
    TakeLicenseServerAnswer,
};
use muster_pachyderm::auth_v2::Permission;

use crate::access::AccessRule::{self, PermissionIfAuthOn};
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::enterprise::LicenseRegistration;
use crate::rpcs::{self, Rpc};
use crate::secret::{self, Digest};
use crate::{State, limits, owner, rejection};

/// Stores the registration after the license server has accepted it and sent its license.
impl ReplicatedCommand for JoinLicenseServer {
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
        let (link, secret) = validated(self.tie.as_ref())?;
        let license = super::license::validated(self.license.as_ref())?;
        if self.secret_sealed.is_empty() {
            return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "secret_sealed"));
        }
        if self.secret_sealed.len() > limits::ENCRYPTED_BYTES_MAX {
            return Err(rejection::with_subject(RejectionKind::FieldTooLong, "secret_sealed"));
        }

        state.enterprise.set(LicenseRegistration {
            license_server: link.license_server.clone(),
            id: link.id.clone(),
            last_heartbeat: state.time,
            secret,
            license: Some(Arc::new(license)),
            secret_sealed: self.secret_sealed.clone(),
        });
        Ok(())
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.registration_changed(after)
    }
}

/// Applies a heartbeat response, unless the registration has changed since.
impl ReplicatedCommand for TakeLicenseServerAnswer {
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

    fn execute(&self, state: &mut State, _: &Principal) -> Result<EnterpriseState, Rejection> {
        let (link, secret) = validated(self.tie.as_ref())?;
        let license =
            self.license.is_some().then(|| super::license::validated(self.license.as_ref()));
        let license = license.transpose()?.map(Arc::new);

        let registration = state.enterprise.registration_mut().filter(|registration| {
            registration.is_remote()
                && registration.license_server == link.license_server
                && registration.id == link.id
                && registration.secret == secret
        });
        if let Some(registration) = registration {
            if license.is_some() {
                registration.last_heartbeat = state.time;
            }
            registration.license = license;
        }
        let state = state.enterprise.state(state.time).into();
        Ok(EnterpriseState { state })
    }
}

fn validated(link: Option<&LicenseServerTie>) -> Result<(&LicenseServerTie, Digest), Rejection> {
    let link =
        link.ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "tie"))?;
    if link.id.is_empty() {
        return Err(rejection::new(RejectionKind::ClusterIdEmpty));
    }
    limits::check_text("id", &link.id, limits::TEXT_BYTES_MAX)?;
    limits::check_text("license_server", &link.license_server, limits::TEXT_BYTES_MAX)?;
    Ok((link, secret::read("secret_digest", &link.secret_digest)?))
}
