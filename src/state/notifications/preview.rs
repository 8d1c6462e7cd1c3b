//! The effect of a change of a receiver, without making it.

use std::sync::Arc;

use muster_log::{ReceiverRecord, Rejection, SetReceiver};

use crate::State;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand as _;

/// The receiver as the command would store it. The caller's permission is not checked.
pub fn preview(command: &SetReceiver, state: &State) -> Result<Arc<ReceiverRecord>, Rejection> {
    let mut copy = state.clone();
    command.execute(&mut copy, &Principal::Unauthenticated)?;
    copy.receivers.require(command.settings.as_ref().map_or("", |it| &it.name)).cloned()
}
