//! SAML assertions that were posted. An assertion answers one login, so its record only has to last
//! as long as a login can.

use muster_log::{AcceptAssertion, AssertionRecord, Grant, Rejection, reply};

use super::codes;
use super::grants::{grant_invalid, principal_of};
use super::sign_ins::require_feature;
use super::table::Row;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::time::LogTime;
use crate::{State, limits, rejection};

impl Row for AssertionRecord {
    const MAX: usize = limits::ASSERTIONS_MAX;
    const PER_OWNER_MAX: usize = limits::ASSERTIONS_PER_USER_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn ends(&self) -> LogTime {
        LogTime(self.ends_us)
    }

    fn owner(&self) -> Option<String> {
        Some(principal_of(self.person.as_ref()))
    }
}

/// Idempotent for one ticket, so that a replica can repeat it after a leader failure.
impl ReplicatedCommand for AcceptAssertion {
    const ACCESS: AccessRule = AccessRule::Internal;
    const NEEDS_ROLE: bool = false;

    /// The login is audited with its code.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        let ends_us = state.time.plus_seconds(limits::CODE_RETENTION_SECONDS).0;
        let assertion = AssertionRecord { ends_us, ..self.assertion.clone().unwrap_or_default() };
        codes::check(&Grant { person: assertion.person.clone(), ..Grant::default() })?;
        let assertions = &mut state.identity.sign_ins.assertions;
        if let Some(known) = assertions.get(&assertion.id, state.time) {
            let is_repeated = known.ticket_digest == assertion.ticket_digest;
            return is_repeated.then_some(DONE).ok_or_else(|| grant_invalid("assertion"));
        }
        // An assertion whose record is displaced would work again.
        if !assertions.has_room_for(&assertion) {
            return Err(rejection::too_many("logins", limits::ASSERTIONS_MAX));
        }

        assertions.set(assertion);
        Ok(DONE)
    }
}
