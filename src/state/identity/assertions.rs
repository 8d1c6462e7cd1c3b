//! SAML assertions that browsers have posted. The record of an assertion has two purposes:
//!
//! - No replica accepts the same assertion again.
//! - The record holds the verified user between two requests. The response to the post gives the
//!   browser a random *ticket*, with which its next request continues the login.

use muster_log::{AcceptAssertion, AssertionRecord, Grant, Rejection};

use super::codes;
use super::grants::{grant_invalid, principal_of};
use super::table::Row;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::time::LogTime;
use crate::{State, limits, owner, rejection};

impl Row for AssertionRecord {
    const MAX: usize = limits::ASSERTIONS_MAX;
    const PER_OWNER_MAX: usize = limits::ASSERTIONS_PER_USER_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn kept_until(&self) -> LogTime {
        self.ends()
    }

    fn owner(&self) -> Option<String> {
        Some(principal_of(self.person.as_ref()))
    }
}

/// Stores an assertion, and rejects one that was posted before. A retry with the same ticket
/// succeeds, so that a replica can repeat the command after a leader failure.
impl ReplicatedCommand for AcceptAssertion {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;
    /// A user needs no role to post an assertion.
    const NEEDS_ROLE: bool = false;

    /// The login is audited later, by `IssueCode`.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::SignInRecords)?;
        // The SAML connector accepts an assertion for less than this time, so an assertion cannot
        // be replayed after its record has expired.
        let ends = state.time + limits::CODE_RETENTION;
        let assertion = self.assertion.clone().unwrap_or_default().with_ends(ends);
        // The user becomes part of a grant later, so the limits of a grant apply.
        codes::check(&Grant { person: assertion.person.clone(), ..Grant::default() })?;

        let assertions = &mut state.identity.sign_ins.assertions;
        if let Some(known) = assertions.get(&assertion.id, state.time) {
            let is_retry = known.ticket_digest == assertion.ticket_digest;
            return if is_retry { Ok(()) } else { Err(grant_invalid("assertion")) };
        }
        // No record may be displaced, because its assertion could then be replayed.
        if !assertions.has_room_for(&assertion) {
            return Err(rejection::too_many("logins", limits::ASSERTIONS_MAX));
        }

        assertions.set(assertion);
        Ok(())
    }
}
