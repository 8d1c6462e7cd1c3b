//! The monitoring of the fleet outside the replicated state: when clusters are evaluated, when a
//! maintenance recurs, and the metrics.

pub mod gauges;
pub mod recurrence;
pub mod schedule;
