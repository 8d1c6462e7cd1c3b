//! What heartbeats and their absence prove: whether a cluster is up, down or unknown.

pub mod absence;
pub(crate) mod causes;
pub(super) mod liveness;
pub mod observe_heartbeat;
mod outage;
pub mod recent_heartbeats;
mod repetition;
