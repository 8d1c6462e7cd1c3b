//! The group's count of wrong passwords for each login name. Each one adds an interval to the time
//! at which all are forgotten, as in a token bucket. Too many cause a lockout.

use muster_log::{CountWrongPassword, Rejection, UnlockPassword, WrongPasswords, reply};
use muster_pachyderm::auth_v2::Permission;

use super::sign_ins::require_feature;
use super::table::Row;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::time::LogTime;
use crate::{State, limits, rejection};

/// Seconds for which an unlock is kept. Replicas also count attempts in progress in memory, and
/// start again when they see it.
const UNLOCK_SECONDS: u64 = 24 * 60 * 60;

impl Row for WrongPasswords {
    const MAX: usize = limits::WRONG_PASSWORDS_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn ends(&self) -> LogTime {
        LogTime(self.ends_us)
    }
}

impl ReplicatedCommand for CountWrongPassword {
    const ACCESS: AccessRule = AccessRule::Internal;
    /// The table is small, and the limit must also hold while a disk fills up.
    const GROWS_STATE: bool = false;

    /// The replica that has checked the password audits it.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        limits::check_text("id", &self.id, limits::TEXT_BYTES_MAX)?;

        let table = &mut state.identity.sign_ins.wrong_passwords;
        let known = table.get(&self.id, state.time).cloned().unwrap_or_default();
        let forgotten_us = known.forgotten_us.max(state.time.0).saturating_add(self.interval_us);
        let ends_us = known.ends_us.max(forgotten_us);
        table.set(WrongPasswords { id: self.id.clone(), forgotten_us, ends_us, ..known });
        Ok(DONE)
    }
}

impl ReplicatedCommand for UnlockPassword {
    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityUpdateIdp);
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("wrong passwords of {}", self.name))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        if self.ids.len() > limits::CONNECTORS_MAX {
            return Err(rejection::too_many("connectors", limits::CONNECTORS_MAX));
        }
        for text in self.ids.iter().chain([&self.name]) {
            limits::check_text("name", text, limits::TEXT_BYTES_MAX)?;
        }

        for id in &self.ids {
            state.identity.sign_ins.wrong_passwords.set(WrongPasswords {
                id: id.clone(),
                forgotten_us: 0,
                unlocked_us: state.time.0,
                ends_us: state.time.plus_seconds(UNLOCK_SECONDS).0,
            });
        }
        Ok(DONE)
    }
}
