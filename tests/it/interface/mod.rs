//! The released interface stays available. Each test derives one part of the interface from this
//! build, and compares it with its list in `tests/released/interface/`.

pub(crate) mod command_line;
mod json_output;
mod list;
mod metrics;
mod protocol;
mod routes;
mod sources;
