//! Logins of devices without a browser (RFC 8628), from their start until a user has signed in.
//!
//! The device shows a short *user code*, which the user enters in a browser, and polls with a
//! secret *device code*. When the user has signed in, `IssueCode` deletes the row, and the device
//! code becomes an authorization code.

use muster_log::{DenyDeviceLogin, DeviceLogin, Rejection, StartDeviceLogin};
use prost::Message as _;

use super::grants::grant_invalid;
use super::table::Row;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::time::LogTime;
use crate::{State, limits, owner};

impl Row for DeviceLogin {
    const MAX: usize = limits::DEVICE_LOGINS_MAX;
    const PER_OWNER_MAX: usize = limits::DEVICE_LOGINS_PER_ADDRESS_MAX;

    fn id(&self) -> &str {
        &self.user_code
    }

    fn kept_until(&self) -> LogTime {
        self.ends()
    }

    /// The user is not known yet, so the limit applies to the network of the device.
    fn owner(&self) -> Option<String> {
        Some(self.address.clone())
    }
}

/// Stores a pending login. A retry succeeds, but another device with the same user code is
/// rejected.
impl ReplicatedCommand for StartDeviceLogin {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    /// The login is audited later, by `IssueCode`.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::SignInRecords)?;
        let ends = state.time + limits::DEVICE_LOGIN_LIFETIME;
        let login = self.login.clone().unwrap_or_default().with_ends(ends);
        limits::check_size("request", login.encoded_len(), limits::TEXT_BYTES_MAX)?;

        let logins = &mut state.identity.sign_ins.device_logins;
        if let Some(known) = logins.get(&login.user_code, state.time) {
            let is_retry = known.code_digest == login.code_digest;
            return if is_retry { Ok(()) } else { Err(grant_invalid("user_code")) };
        }

        logins.set(login);
        Ok(())
    }
}

/// Marks a login as denied. The row stays, so that the device gets this answer when it polls.
impl ReplicatedCommand for DenyDeviceLogin {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let logins = &mut state.identity.sign_ins.device_logins;
        let login = logins.get(&self.user_code, state.time).cloned();
        let login = login.ok_or_else(|| grant_invalid("user_code"))?;

        logins.set(DeviceLogin { is_denied: true, ..login });
        Ok(())
    }
}
