//! Counts wrong passwords across all replicas, for the lockout against brute force. There is one
//! row for each pair of a connector and a login name, and its ID is a digest of that pair.
//!
//! A row stores times instead of a number, as a token bucket does:
//!
//! - `forgotten` is when the count is back at zero. Each wrong password moves this time one
//!   interval further, and a replica locks the name out while the time is too far ahead.
//! - `unlocked` is when an administrator last ended the lockout.
//! - `ends` is when the row expires. After an unlock, this can be later than `forgotten`.

use std::time::Duration;

use muster_log::{CountWrongPassword, Rejection, UnlockPassword, WrongPasswords};
use muster_pachyderm::auth_v2::Permission;

use super::table::Row;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::time::LogTime;
use crate::{State, limits, owner, rejection};

/// How long the record of an unlock is kept. Each replica also counts attempts in memory,
/// and resets that count when it sees a new `unlocked`.
const UNLOCK_RETENTION: Duration = Duration::from_hours(24);

impl Row for WrongPasswords {
    const MAX: usize = limits::WRONG_PASSWORDS_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn kept_until(&self) -> LogTime {
        self.ends()
    }
}

impl ReplicatedCommand for CountWrongPassword {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    /// The rows expire, so the growth is not permanent. With `true`, a nearly full disk would
    /// reject this command, and wrong passwords would not be counted.
    const GROWS_STATE: bool = false;

    /// The replica that has checked the password audits the failed login.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::SignInRecords)?;
        limits::check_text("id", &self.id, limits::TEXT_BYTES_MAX)?;

        let table = &mut state.identity.sign_ins.wrong_passwords;
        let mut row = table.get(&self.id, state.time).cloned().unwrap_or_default();
        row.id.clone_from(&self.id);
        row.set_forgotten(row.forgotten().max(state.time) + self.interval());
        row.set_ends(row.ends().max(row.forgotten()));
        table.set(row);
        Ok(())
    }
}

/// Ends the lockout of a login name. `ids` names the rows to reset, one for each connector. `name`
/// is only for the audit log.
impl ReplicatedCommand for UnlockPassword {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityUpdateIdp);
    const RPC: Option<Rpc> = Some(rpcs::PROVIDER_UNLOCK_PASSWORD);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("wrong passwords of {}", self.name))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::SignInRecords)?;
        if self.ids.len() > limits::CONNECTORS_MAX {
            return Err(rejection::too_many("connectors", limits::CONNECTORS_MAX));
        }
        for text in self.ids.iter().chain([&self.name]) {
            limits::check_text("name", text, limits::TEXT_BYTES_MAX)?;
        }

        for id in &self.ids {
            let row = WrongPasswords { id: id.clone(), ..WrongPasswords::default() };
            state
                .identity
                .sign_ins
                .wrong_passwords
                .set(row.with_unlocked(state.time).with_ends(state.time + UNLOCK_RETENTION));
        }
        Ok(())
    }
}
