//! The monitoring of the fleet outside the replicated state: when clusters are evaluated, when a
//! silence recurs, what a request changes about it, and the metrics.

pub mod gauges;
pub mod recurrence;
pub mod schedule;
pub mod silences;
