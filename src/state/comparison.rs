//! The log entry at which replicas compare their states.

use std::sync::Arc;
use std::time::Duration;

use muster_log::{CompareStates, Rejection};

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::{State, owner};

/// The replica takes the copy within this time. While it exists, changed rows need memory twice.
const COPY_LIFETIME: Duration = Duration::from_secs(10);

impl ReplicatedCommand for CompareStates {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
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
    /// The state as of a recent [`CompareStates`]. Hashing it there would delay all later entries.
    pub fn to_compare(&self) -> Option<Arc<State>> {
        self.to_compare.clone()
    }

    pub(crate) fn release_compared_state(&mut self) {
        let now = self.time;
        self.to_compare.take_if(|copy| copy.time + COPY_LIFETIME < now);
    }
}
