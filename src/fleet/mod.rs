//! The fleet of registered clusters, outside the replicated state: evaluation, metrics and
//! notifications.

pub mod display;
pub mod gauges;
pub mod heartbeat_metadata;
pub mod management_display;
pub mod notifications;
pub mod recurrence;
pub mod schedule;
