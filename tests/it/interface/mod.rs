//! What programs rely on. The fields of the API and the keys of JSON output are compared with their
//! lists in `tests/released/interface/`, and the metrics with their reference.

pub(crate) mod command_line;
mod json_output;
mod list;
mod metrics;
mod protocol;
mod sources;
