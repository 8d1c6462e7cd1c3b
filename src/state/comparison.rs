//! Lets the replicas notice that their states differ.
//!
//! Say that a bug has made replica `b` skip a write. The leader regularly appends [`CompareStates`], here
//! as entry 500. Each replica hashes its state as of exactly that entry, and `b` gets another digest.
//!
//! Hashing a large state would delay entry 501. So the command only keeps a copy, which is cheap because
//! the tables share their rows, and the replica hashes that copy in the background.

use std::sync::Arc;
use std::time::Duration;

use muster_log::{CompareStates, Rejection};

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::{State, owner};

/// The replica takes the copy within this time. While it exists, changed rows need memory twice.
const COPY_LIFETIME: Duration = Duration::from_secs(10);

impl ReplicatedCommand for CompareStates {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::ReplicaProblems)?;

        state.to_compare = Some(Arc::new(State { to_compare: None, ..state.clone() }));
        Ok(())
    }
}

impl State {
    /// The state as of a recent [`CompareStates`].
    pub fn to_compare(&self) -> Option<Arc<State>> {
        self.to_compare.clone()
    }

    pub(crate) fn release_compared_state(&mut self) {
        let now = self.time;
        self.to_compare.take_if(|copy| copy.time + COPY_LIFETIME < now);
    }
}
