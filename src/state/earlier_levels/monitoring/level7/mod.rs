//! The rules of feature levels 3 to 7, in which a reported failure counts as a missing heartbeat. A
//! group applies them until its upgrade is finalized, and a replica when it replays the log of that
//! time. They must not change.

mod downtime;
mod evaluation;
mod incidents;
