//! The fleet of registered clusters, outside the replicated state: evaluation, metrics and
//! notifications.

pub mod gauges;
pub mod notifications;
pub mod recurrence;
pub mod schedule;
