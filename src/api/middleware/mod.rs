//! What applies to all requests: limits, authorization, audit records and metrics.

pub(crate) mod admission;
pub(crate) mod audit;
pub(crate) mod before_auth;
pub(crate) mod body;
pub(crate) mod concurrency;
pub(crate) mod drill;
pub(crate) mod expected_auth;
pub(crate) mod field_limits;
pub(crate) mod metadata_size;
pub(crate) mod rate_limit;
pub(crate) mod release;
pub(crate) mod request_metrics;
pub(crate) mod size;
