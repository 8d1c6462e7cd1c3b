//! What the server, the agent and the command line share, and what needs no replicated state.

pub mod calendar;
pub mod license;
pub mod net;
pub mod release;
pub mod runtime;
pub mod secrets;
