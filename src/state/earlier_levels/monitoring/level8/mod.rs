//! The rules of feature level 8, in which each failed heartbeat counts for a whole interval, and every
//! disruption is critical. The rules for disruptions also serve the levels 3 to 7.

mod alarm;
mod disruption;
mod events;
pub(crate) mod silences;
